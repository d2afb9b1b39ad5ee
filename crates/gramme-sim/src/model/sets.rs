//! Walks over hashes, sets, sorted sets and lists. Clients add and remove members, increment a counter that is one of the elements, and
//! delete the whole collection. At the end, an added member must be present unless a client that had seen the addition removed it. The
//! counter must include each increment that no DEL has seen, exactly once, and no other. Each is a different power of 4.

use super::Invariant;
use super::check::ensure;
use super::step::Broken;
use super::world::{ClientContext, HOMES, WRITES_MAX, World};
use bytes::Bytes;
use gramme_core::collection::{self, Edit, EditOp, Edits, Horizon, Kind, Retention};
use gramme_core::counter::parse_integer;
use gramme_core::lww::{Operation, Write};
use gramme_core::{Context, Record, Stamp};
use std::rc::Rc;

const MEMBERS: i64 = 4;
/// The amount of the first increment. In `Write::adds`, smaller numbers stand for members.
const FIRST_SUM: i64 = 16;
const SUM: Bytes = Bytes::from_static(b"sum");

impl World<'_> {
    /// Lets a client add or remove a member, add to the counter, or delete the collection. Any node accepts this, however much of the
    /// collection it has.
    pub(super) fn change_set(&mut self, at: usize, key: usize) {
        if self.writes.len() == WRITES_MAX {
            return;
        }
        if self.kind == Kind::Stream {
            return self.change_stream(at, key);
        }
        let local = self.nodes[at].live.records[key].clone();
        let context =
            ClientContext { key, context: Rc::default(), past: self.past_of(&local), from_put: false };
        let member = 1 + self.rng.below(MEMBERS as u64) as i64;
        let last = self.writes.iter().filter(|write| write.key == key).map(|write| write.adds).max();
        let next = last.filter(|&last| last >= FIRST_SUM).map_or(Some(FIRST_SUM), |last| last.checked_mul(4));
        let adds = match self.rng.below(12) {
            0..=5 => member,
            6..=8 => -member,
            9 | 10 if matches!(self.kind, Kind::Set | Kind::List) => member,
            9 | 10 => next.filter(|&next| next < i64::MAX / 4).unwrap_or(member),
            _ => 0,
        };
        let number = self.begin(&context, adds == 0, adds, 0);
        let sibling = self.sibling(at, number);
        let (name, to) = match adds {
            FIRST_SUM.. => (SUM, EditOp::Sum(adds)),
            1.. => (name_of(member), EditOp::Value(Bytes::new())),
            _ => (name_of(member), EditOp::Remove),
        };
        let edits = Edits { kind: self.kind, clears: false, list: vec![Edit { name, to }] };
        let operation = match adds {
            0 => Operation::DeleteCollection,
            _ => Operation::Edit { edits: &edits, expiry: 0, sets_ttl: false },
        };
        let frontier = self.nodes[at].live.vouched();
        let retention =
            Retention { timed: Some(Horizon::new(&frontier, sibling.dot)), ..Retention::default() };
        let (now_ms, stamp) = (self.past(at), sibling.stamp);
        let write = Write { stored: &local, retention, now_ms, stamp, sibling, saw: Context::blind() };
        let (sibling, saw) = write.apply(operation).expect("every value is of this kind");
        self.coordinate(at, number, &local, &saw, sibling);
    }
}

fn name_of(member: i64) -> Bytes {
    Bytes::from(member.to_string())
}

/// Checks that all homes have the same members, and that they are the right ones.
pub(super) fn check(world: &World<'_>, key: usize) -> Result<(), Broken> {
    if world.kind == Kind::Stream {
        return super::streams::check(world, key);
    }
    let shown = |record: &Record| -> Vec<i64> {
        let members = collection::visible(record, 0);
        let names = members.iter().flat_map(|members| members.names()).filter(|name| **name != SUM);
        names
            .map(|name| std::str::from_utf8(name).ok().and_then(|text| text.parse().ok()).unwrap_or(0))
            .collect()
    };
    let sum = |record: &Record| -> i64 {
        let text = collection::visible(record, 0).and_then(|members| members.get(&SUM));
        text.map_or(0, |text| parse_integer(&text).expect("a number"))
    };
    let both = |record: &Record| (shown(record), sum(record));
    let all = both(&world.nodes[HOMES[0]].live.records[key]);
    let read = both(&world.read(key, &HOMES).0);
    for at in HOMES {
        let here = both(&world.nodes[at].live.records[key]);
        ensure(here == all && read == all, Invariant::Members, || {
            format!("key {key}: node {} shows {all:?}, node {at} {here:?}, a read {read:?}", HOMES[0])
        })?;
    }
    let (first, sum) = all;
    let in_key = || world.writes.iter().enumerate().filter(|(_, write)| write.key == key);
    let was_forgotten = HOMES.iter().any(|&at| world.nodes[at].live.reclaimed_stamp[key] > Stamp::default());
    for (number, write) in in_key().filter(|(_, write)| write.adds >= FIRST_SUM) {
        let is_deleted = in_key().any(|(_, by)| by.delete && by.past.has(number));
        let is_surely_deleted = in_key().any(|(_, by)| by.delete && by.acked && by.past.has(number));
        let most = i64::from(!is_surely_deleted || was_forgotten);
        let (times, least) = (sum / write.adds % 4, i64::from(write.acked && !is_deleted));
        ensure((least..=most).contains(&times), Invariant::CountsOnce, || {
            format!("key {key}: {sum} has write {number}, which added {}, {times} times", write.adds)
        })?;
    }
    for member in 1..=MEMBERS {
        let removed = |number: usize, acked: bool| {
            in_key().any(|(_, by)| {
                (by.adds == -member || by.delete) && (by.acked || !acked) && by.past.has(number)
            })
        };
        let added = || in_key().filter(|(_, write)| write.adds == member);
        let least = added().any(|(number, write)| write.acked && !removed(number, false));
        let most = added().any(|(number, _)| !removed(number, true)) || was_forgotten;
        let is_there = first.contains(&member);
        ensure(is_there >= least && is_there <= most, Invariant::Members, || {
            format!("key {key}: member {member} is present: {is_there}, expected: {least} to {most}")
        })?;
    }
    Ok(())
}

//! A replica that writes numbered items to one key of any type, and reads them back.

use crate::common::{dot, with_content};
use bytes::Bytes;
use gramme_core::bucket::Mode;
use gramme_core::codec::{decode_record, encode_record};
use gramme_core::collection::{
    self, Attempt, Edit, EditOp, Edits, Elements, Horizon, Kind, Rehearsal, Retention, elements_of,
};
use gramme_core::counter::{RUNS_KEPT, parse_integer};
use gramme_core::hyperloglog::{HyperLogLog, Union};
use gramme_core::lww::{self, Operation, Write};
use gramme_core::{Content, Context, Dot, Frontier, Record, RequestId, Sibling, Stamp, View};
use std::collections::BTreeSet;
use std::sync::Arc;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Type {
    /// Items are appended as bytes.
    String,
    /// Items are registers.
    HyperLogLog,
    /// Items are increments by powers of 4, so that one which counts twice shows.
    Counter,
    /// Like `Counter`, in one element.
    Totals(Kind),
    Small(Kind),
    /// Each element alone makes the collection large.
    Large(Kind),
}

pub(super) const TYPES: [Type; 15] = [
    Type::String,
    Type::HyperLogLog,
    Type::Counter,
    Type::Totals(Kind::Hash),
    Type::Totals(Kind::Sorted),
    Type::Small(Kind::Hash),
    Type::Small(Kind::Set),
    Type::Small(Kind::Sorted),
    Type::Small(Kind::List),
    Type::Small(Kind::Stream),
    Type::Large(Kind::Hash),
    Type::Large(Kind::Set),
    Type::Large(Kind::Sorted),
    Type::Large(Kind::List),
    Type::Large(Kind::Stream),
];
/// How many items fit into a counter.
pub(super) const ITEMS: u8 = 30;

#[derive(Clone)]
pub(super) struct Site {
    kind: Type,
    incarnation: u64,
    n: u64,
    pub(super) record: Record,
    /// `None` writes records without lifetimes, as releases up to 0.2.0 stored them.
    pub(super) frontier: Option<Frontier>,
    pub(super) keeps_attempts: bool,
    in_doubt: BTreeSet<Dot>,
    /// Makes the next write an attempt at this request.
    pub(super) attempt: Option<(RequestId, Attempt)>,
}

impl Site {
    /// Returns three sites that have the same writes of the first.
    pub(super) fn sharing(kind: Type, before: impl FnOnce(&mut Site)) -> [Site; 3] {
        let mut first = Site {
            kind,
            incarnation: 1,
            n: 0,
            record: Record::new(),
            frontier: Some(Frontier::none()),
            keeps_attempts: false,
            in_doubt: BTreeSet::new(),
            attempt: None,
        };
        before(&mut first);
        [1, 2, 3].map(|incarnation| Site { incarnation, ..first.clone() })
    }

    fn visible(&self, now_ms: u64) -> Option<Sibling> {
        let mut record = self.record.clone();
        record.resolve(now_ms);
        let View::One(sibling) = record.view(Mode::Lww, now_ms) else { return None };
        assert!(sibling.verifies() && sibling.meta.is_empty(), "{sibling:?}");
        assert!(self.record.expired(now_ms).is_none_or(|(dead, _)| !dead.clock.covers(sibling.dot)));
        assert_eq!(elements_of(sibling), self.elements(now_ms).as_ref());
        Some(sibling.clone())
    }

    pub(super) fn elements(&self, now_ms: u64) -> Option<Arc<Elements>> {
        collection::visible(&self.record, now_ms)
    }

    pub(super) fn expires_ms(&self, now_ms: u64) -> Option<u64> {
        self.visible(now_ms)?.expires_ms()
    }

    pub(super) fn items(&self, now_ms: u64) -> Vec<u8> {
        let summands = |text: &[u8]| {
            let sum = parse_integer(text).expect("a number");
            (0..ITEMS).flat_map(|item| vec![item; (sum >> (2 * item) & 3) as usize]).collect()
        };
        match (self.visible(now_ms).map(|sibling| sibling.content), self.kind) {
            (None | Some(Content::Tombstone), _) => Vec::new(),
            (Some(Content::Value(text)), Type::Counter) => summands(&text),
            (Some(Content::Value(value)), Type::HyperLogLog) => {
                let union =
                    Union::new(&HyperLogLog::parse(&value).expect("a header")).expect("sound registers");
                (0..ITEMS).filter(|&item| union.ranks()[usize::from(item)] > 0).collect()
            }
            (Some(Content::Value(value)), _) => value.to_vec(),
            (Some(Content::Elements(all)), Type::Totals(_)) => summands(&all.get(b"total").expect("a total")),
            (Some(Content::Elements(all)), _) => all.names().map(|name| name[0] - b'A').collect(),
        }
    }

    /// Adds an item, and keeps the TTL.
    pub(super) fn write(&mut self, now_ms: u64, item: u8) {
        let (by, name) = (1 << (2 * item), char::from(b'A' + item).to_string());
        let (value, operation) = match self.kind {
            Type::String => ([self.items(now_ms), vec![item]].concat().into(), Operation::Replace),
            Type::HyperLogLog => {
                let mut value = HyperLogLog::default();
                for item in self.items(now_ms).into_iter().chain([item]) {
                    value.raise(item.into(), 1).expect("sound registers");
                }
                (value.into_bytes(), Operation::AddRegisters)
            }
            Type::Counter => ("".into(), Operation::Add { by, name: None, expiry: 0, sets_ttl: false }),
            Type::Totals(_) => return self.edit(now_ms, false, [("total".to_string(), EditOp::Sum(by))]),
            Type::Small(_) => return self.edit(now_ms, false, [(name.repeat(16), EditOp::Value("".into()))]),
            Type::Large(_) => {
                return self.edit(now_ms, false, [(name.repeat(8200), EditOp::Value("".into()))]);
            }
        };
        let sibling = self.sibling(Content::Value(value), Stamp::from_ms(now_ms), self.expires_ms(now_ms));
        self.apply(now_ms, sibling, operation);
    }

    pub(super) fn edit(
        &mut self,
        now_ms: u64,
        clears: bool,
        list: impl IntoIterator<Item = (String, EditOp)>,
    ) {
        let (Type::Totals(kind) | Type::Small(kind) | Type::Large(kind)) = self.kind else {
            panic!("not a collection")
        };
        let list = list.into_iter().map(|(name, to)| Edit { name: name.into(), to }).collect();
        let sibling = self.sibling(Content::Tombstone, Stamp::from_ms(now_ms), None);
        self.apply(
            now_ms,
            sibling,
            Operation::Edit { edits: &Edits { kind, clears, list }, expiry: 0, sets_ttl: false },
        );
    }

    /// Runs EXPIRE or PERSIST, and returns whether the key exists.
    pub(super) fn set_ttl(&mut self, now_ms: u64, at_ms: Option<u64>) -> bool {
        let Some(visible) = self.visible(now_ms) else { return false };
        let value = visible.live_value(0).cloned().unwrap_or_default();
        let sibling = self.sibling(Content::Value(value), visible.stamp, at_ms);
        self.apply(now_ms, sibling, Operation::SetTtl(at_ms.unwrap_or(0)));
        true
    }

    pub(super) fn set(&mut self, now_ms: u64, value: &'static str, at_ms: Option<u64>) {
        let sibling = self.sibling(Content::Value(value.into()), Stamp::from_ms(now_ms), at_ms);
        self.apply(now_ms, sibling, Operation::Replace);
    }

    pub(super) fn set_with_meta(&mut self, now_ms: u64, meta: Vec<(Bytes, Bytes)>) {
        let sibling = self.sibling(Content::Value("".into()), Stamp::from_ms(now_ms), None);
        self.apply(now_ms, Sibling { meta, ..sibling }, Operation::Replace);
    }

    pub(super) fn delete(&mut self, now_ms: u64) {
        let sibling = self.sibling(Content::Tombstone, Stamp::from_ms(now_ms), None);
        self.apply(now_ms, sibling, Operation::Replace);
    }

    /// Replaces what has expired with a tombstone, as homes do in the background.
    pub(super) fn tombstone_expired(&mut self, now_ms: u64) {
        let Some((saw, stamp)) = self.record.expired(now_ms) else { return };
        let mut tombstone = self.sibling(Content::Tombstone, stamp, None);
        lww::tombstone_expired(&self.record, &mut tombstone, &self.frontier.clone().unwrap_or_default());
        self.record = self.record.put(&saw, tombstone);
    }

    /// Merges the siblings of a collection, as homes do in the background.
    pub(super) fn merge_siblings(&mut self) {
        self.n += 1;
        if let Some(merged) = collection::merge_siblings(&self.record, dot(self.incarnation, self.n)) {
            self.record = self.record.put(&Context::from_record(&self.record, None), merged);
        }
    }

    pub(super) fn receive(&mut self, other: &Site) {
        let sent = decode_record(&encode_record(&other.record)).expect("an intact record");
        self.record = self.record.join(&sent);
    }

    pub(super) fn next_request(&self) -> u128 {
        u128::from(self.incarnation) << 64 | u128::from(self.n + 1)
    }

    fn sibling(&mut self, content: Content, stamp: Stamp, expires_ms: Option<u64>) -> Sibling {
        let request = self.next_request();
        self.n += 1;
        let ttl_ms = expires_ms.map_or(0, |at| at - stamp.ms());
        Sibling { stamp, ttl_ms, ..with_content(dot(self.incarnation, self.n), request, content) }
    }

    /// Has the client of the last write get `maybe_applied`.
    pub(super) fn fail_last_write(&mut self) {
        self.in_doubt.insert(dot(self.incarnation, self.n));
    }

    fn apply(&mut self, now_ms: u64, mut sibling: Sibling, operation: Operation<'_>) {
        let timed = self.frontier.as_ref().map(|frontier| Horizon {
            frontier,
            dot: sibling.dot,
            keeps_attempts: self.keeps_attempts,
            in_doubt: &self.in_doubt,
        });
        let is_settled = matches!((self.record.siblings(), timed), ([only], Some(horizon)) if horizon.frontier.covers(only.dot));
        // Elements fold their runs as early as possible.
        let runs = is_settled.then_some(if self.kind == Type::Counter { RUNS_KEPT } else { 1 });
        let attempt = self.attempt.take().map(|(request, attempt)| {
            sibling.request = request;
            attempt
        });
        let (retention, saw) =
            (Retention { runs, timed, rehearsal: None, attempt }, Context::from_record(&self.record, None));
        let write =
            Write { stored: &self.record, retention, now_ms, stamp: Stamp::from_ms(now_ms), sibling, saw };
        assert_rehearsal_changes_nothing(&write, operation);
        let (sibling, saw) = write.apply(operation).expect("the key has one type");
        self.record = self.record.put(&saw, sibling);
    }
}

/// A rehearsal runs under another dot, and without knowing which runs may be folded.
fn assert_rehearsal_changes_nothing(write: &Write<'_>, operation: Operation<'_>) {
    let change_dot = match operation {
        Operation::Edit { edits, .. } if edits.list.iter().all(|edit| !matches!(edit.to, EditOp::Sum(_))) => {
            Some(dot(99, 1))
        }
        Operation::Replace | Operation::DeleteCollection => None,
        _ => return,
    };
    let run = |dot, retention| {
        let (sibling, saw) = (Sibling { dot, ..write.sibling.clone() }, write.saw.clone());
        Write { retention, sibling, saw, ..*write }
            .apply_as(operation, change_dot)
            .expect("the key has one type")
    };
    let (own, frontier) = (write.sibling.dot, Frontier::none());
    let other = Dot::new(own.incarnation, own.n + 7);
    let timed = Some(Horizon::new(&frontier, other));
    let rehearsal = Rehearsal::from_result(&run(other, Retention { timed, ..Retention::default() }).0);
    assert_eq!(
        run(own, Retention { rehearsal: Some(&rehearsal), ..write.retention }),
        run(own, write.retention)
    );
}

/// Returns the first site after it has received the records of all.
pub(super) fn merged(sites: &[Site]) -> Site {
    let mut first = sites[0].clone();
    sites[1..].iter().for_each(|other| first.receive(other));
    first
}

/// Gives every site all writes, and a frontier that covers them.
pub(super) fn settle(sites: &mut [Site]) {
    sites[0] = merged(sites);
    sites[0].merge_siblings();
    let record = sites[0].record.clone();
    let frontier = Frontier::from_bases(record.clock.intervals().iter().map(|own| (own.incarnation, own.hi)));
    sites.iter_mut().for_each(|site| (site.record, site.frontier) = (record.clone(), Some(frontier.clone())));
}

//! Walks over a stream with a consumer group. Clients add, read, claim, acknowledge and trim entries at any node. In half of the walks they
//! also move and destroy the group, and delete the key. In those walks a command may also read an old state of the stream and write to a
//! newer one.
//!
//! At the end, each entry must be unread or pending, unless a client acknowledged it, skipped it, or dropped it while it was pending.

use super::Invariant;
use super::check::ensure;
use super::step::Broken;
use super::world::{ClientContext, HOMES, World};
use bytes::Bytes;
use gramme_core::collection::entries::{self, Header, Id};
use gramme_core::collection::groups::{Group, Pending};
use gramme_core::collection::{self, Change, Edit, EditOp, Edits, Elements, Kind};
use gramme_core::{Context, Record};
use std::collections::BTreeSet;
use std::rc::Rc;
use std::sync::Arc;

const GROUP: Bytes = Bytes::from_static(b"workers");
const CONSUMERS: [&str; 2] = ["ann", "bob"];

/// What clients have done with the entries. An id's sequence number is that of the write that added the entry, so ids are unique.
#[derive(Default)]
pub(super) struct History {
    /// Whether clients also move and destroy the group, delete the key, and race with other writes.
    is_rough: bool,
    added: Vec<Id>,
    /// Each delivery, with the number of its write.
    delivered: Vec<(usize, Id)>,
    /// The entries that no longer have to reach a consumer.
    released: BTreeSet<Id>,
    removed: BTreeSet<Id>,
}

impl History {
    pub(super) fn new(is_rough: bool) -> History {
        History { is_rough, ..History::default() }
    }
}

impl World<'_> {
    pub(super) fn change_stream(&mut self, at: usize, key: usize) {
        let local = self.nodes[at].live.records[key].clone();
        let stored = stream_in(&local);
        let is_racing = self.streams.is_rough && self.rng.chance(300);
        let read = if is_racing { stream_in(&self.nodes[at].durable.records[key]) } else { stored.clone() };
        let deletes = self.streams.is_rough && self.rng.chance(30);
        let list = if deletes { Vec::new() } else { self.command(&read, &stored) };
        if deletes {
            self.streams.removed.extend(entries::ids_after(&stored, Id::ZERO));
            self.streams.released.extend(pending_in(&stored));
        }
        let context =
            ClientContext { key, context: Rc::default(), past: self.past_of(&local), from_put: false };
        let number = self.begin(&context, deletes, 0, 0);
        let mut sibling = self.sibling(at, number);
        let edits = Edits { kind: Kind::Stream, clears: false, list };
        let change =
            if deletes { Change::Replace } else { Change::Edit { edits: &edits, first: 0, expiry: None } };
        let written = collection::write(&local, &mut sibling, change, Default::default(), self.past(at));
        assert_eq!(written, Ok(true), "every value is a stream");
        self.coordinate(at, number, &local, &Context::from_record(&local, None), sibling);
    }

    /// Returns the edits of a random command that has read one state of a stream, and writes to another.
    fn command(&mut self, read: &Elements, stored: &Elements) -> Vec<Edit> {
        let (number, header) = (self.writes.len(), Header::read(read));
        let consumer = CONSUMERS[self.rng.index(CONSUMERS.len())].into();
        let pending = Pending { consumer, ..Pending::default() };
        let some_pending = pending_in(read).into_iter().nth(self.rng.index(2));
        match (self.rng.below(20), Group::find(read, &GROUP), some_pending) {
            (0..=5, Some(mut group), _) => {
                let ids: Vec<Id> = group.unread(read).take(1 + self.rng.index(3)).collect();
                self.streams.delivered.extend(ids.iter().map(|&id| (number, id)));
                let mut edits = group.deliver(read, &ids);
                edits.extend(ids.iter().map(|&id| group.set_pending(id, Some(&pending))));
                edits
            }
            (6 | 7, Some(group), Some(id)) => {
                self.streams.released.insert(id);
                vec![group.set_pending(id, None)]
            }
            (8, Some(group), Some(id)) => vec![group.set_pending(id, Some(&pending))],
            (9, ..) => {
                let first = entries::ids_after(read, Id::ZERO).next();
                self.streams.removed.extend(first);
                first
                    .map(|id| Edit { name: id.name(), to: EditOp::Remove })
                    .into_iter()
                    .chain([header.put()])
                    .collect()
            }
            (10, Some(group), _) if self.streams.is_rough => {
                self.streams.released.extend(pending_in(read).into_iter().chain(pending_in(stored)));
                group.clear(read).chain([header.put(), group.remove()]).collect()
            }
            (0..=8, None, _) | (11, ..) if self.streams.is_rough => {
                let position = if self.rng.chance(500) { header.last_id } else { Id::ZERO };
                self.streams
                    .released
                    .extend(entries::ids_after(stored, Id::ZERO).filter(|id| *id <= position));
                let group = Group { name: GROUP, position, entries_read: None, epoch: number as u32 };
                [header.put()].into_iter().chain(group.reset()).collect()
            }
            (0..=8, None, _) => {
                [header.put()].into_iter().chain(Group { name: GROUP, ..Group::default() }.reset()).collect()
            }
            _ => {
                // The clocks of the nodes differ.
                let ms = header.last_id.ms.max(number as u64 + self.rng.below(8));
                let id = Id { ms: ms.max(1), number: number as u64 };
                self.streams.added.push(id);
                vec![Edit { name: id.name(), to: EditOp::Value(Bytes::new()) }]
            }
        }
    }
}

fn stream_in(record: &Record) -> Arc<Elements> {
    collection::visible(record, 0).unwrap_or_else(|| Arc::new(Elements::new(Kind::Stream)))
}

fn pending_in(stream: &Elements) -> Vec<Id> {
    Group { name: GROUP, ..Group::default() }.pending_from(stream, Id::ZERO).map(|(id, _)| id).collect()
}

pub(super) fn check(world: &World<'_>, key: usize) -> Result<(), Broken> {
    let (history, stream) = (&world.streams, stream_in(&world.read(key, &HOMES).0));
    for at in HOMES {
        let is_same = stream_in(&world.nodes[at].live.records[key]).iter().eq(stream.iter());
        ensure(is_same, Invariant::Convergence, || {
            format!("key {key}: node {at} has a stream that differs from the result of a read")
        })?;
    }
    let is_acked = |number: usize| world.writes[number].key == key && world.writes[number].acked;
    for id in history.added.iter().filter(|id| is_acked(id.number as usize) && !history.removed.contains(id))
    {
        ensure(stream.contains(&id.name()), Invariant::Members, || format!("key {key}: entry {id} is lost"))?;
    }
    let Some(group) = Group::find(&stream, &GROUP) else { return Ok(()) };
    let (unread, pending): (BTreeSet<Id>, _) = (group.unread(&stream).collect(), pending_in(&stream));
    for id in entries::ids_after(&stream, Id::ZERO) {
        let is_safe = unread.contains(&id) || pending.contains(&id) || history.released.contains(&id);
        ensure(is_safe, Invariant::Delivery, || {
            format!("key {key}: entry {id} reaches no consumer of {group:?}")
        })?;
    }
    for (number, id) in history.delivered.iter().filter(|(number, _)| !history.is_rough && is_acked(*number))
    {
        let again = || format!("key {key}: entry {id} is unread, although write {number} has delivered it");
        ensure(!unread.contains(id), Invariant::Delivery, again)?;
    }
    let owned: usize = group.owners(&stream).map(|(_, count)| count).sum();
    ensure(owned == pending.len(), Invariant::Delivery, || {
        format!("key {key}: consumers own {owned} of {} pending entries", pending.len())
    })
}

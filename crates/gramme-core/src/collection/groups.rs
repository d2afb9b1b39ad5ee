//! The consumer groups of a stream (`docs/protocol/data-types.md#consumer-groups`). A group, each of its consumers and each pending entry
//! is an element of the stream, so a command writes only what it changes.
//!
//! A group's *position* is its last delivered id. Invariant: an entry at or before that position has been delivered, or skipped by a
//! client, unless it is marked as *late*. An entry is late if a merge put it behind the position before it was delivered.

mod merge;
mod names;
mod progress;
mod race;

pub(super) use merge::{mark_late_entries, resolve};
pub use names::exist_in;
pub(super) use race::RaceGuard;

use super::entries::{self, Id};
use super::{Edit, EditOp, Elements};
use crate::codec::{BadBytes, Reader, Writer};
use bytes::Bytes;
use names::Section;

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Group {
    pub name: Bytes,
    /// The highest id that the group has delivered or skipped.
    pub position: Id,
    /// Redis's `entries-read`: how many entries the group has delivered or skipped, including deleted ones. `None` if that is unknown.
    pub entries_read: Option<u64>,
    /// Chosen at random whenever a client sets the position. Within an epoch the position only advances.
    pub epoch: u32,
}

/// When a consumer last asked for entries, and when it last got one, in milliseconds since 1970.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Consumer {
    pub seen_ms: u64,
    pub active_ms: Option<u64>,
}

/// An entry that has been delivered and not yet acknowledged.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Pending {
    pub consumer: Bytes,
    pub delivered_ms: u64,
    pub deliveries: u64,
}

/// The key of a pending entry in a stream's `by_consumer` index: the group's name, the consumer's name, and the entry's id.
pub(super) type Assignment = (Bytes, Bytes, Id);

/// Returns an element's key in the `by_consumer` index, if the element is a pending entry.
pub(super) fn assignment(name: &Bytes, value: impl FnOnce() -> Option<Bytes>) -> Option<Assignment> {
    let (Section::Pending, group, id) = names::parse(name)? else { return None };
    Some((name.slice_ref(group), Pending::decode(&value()?).consumer, Id::from_name(id)?))
}

impl Group {
    pub fn find(stream: &Elements, name: &[u8]) -> Option<Group> {
        let element = names::group(name);
        let mut group = Group::decode(Bytes::copy_from_slice(name), &stream.get(&element)?);
        if merge::is_contested(stream.versions_of(&element)) {
            // Each side of a network partition has counted only its own deliveries, so recompute the count.
            group.entries_read = entries::added(stream).checked_sub(group.count_unread(stream));
        }
        Some(group)
    }

    /// Returns the groups of a stream in order of name.
    pub fn all(stream: &Elements) -> impl Iterator<Item = Group> {
        names::scan(stream, names::group(b""), b"").filter_map(|(name, _)| Group::find(stream, &name))
    }

    pub fn count(stream: &Elements) -> usize {
        names::count(stream, &names::group(b""))
    }

    pub fn consumer(&self, stream: &Elements, name: &[u8]) -> Option<Consumer> {
        stream.get(&self.element(Section::Consumer, name)).map(|value| Consumer::decode(&value))
    }

    /// Returns the consumers in order of name.
    pub fn consumers<'s>(&self, stream: &'s Elements) -> impl Iterator<Item = (Bytes, Consumer)> + use<'s> {
        let all = names::scan(stream, self.element(Section::Consumer, b""), b"");
        all.map(|(name, value)| (name, Consumer::decode(&value)))
    }

    pub fn count_consumers(&self, stream: &Elements) -> usize {
        names::count(stream, &self.element(Section::Consumer, b""))
    }

    pub fn pending(&self, stream: &Elements, id: Id) -> Option<Pending> {
        stream.get(&self.element(Section::Pending, &id.name())).map(|value| Pending::decode(&value))
    }

    /// Returns the pending entries from an id on.
    pub fn pending_from<'s>(
        &self,
        stream: &'s Elements,
        first: Id,
    ) -> impl Iterator<Item = (Id, Pending)> + use<'s> {
        let all = names::scan(stream, self.element(Section::Pending, b""), &first.name());
        all.filter_map(|(id, value)| Some((Id::from_name(&id)?, Pending::decode(&value))))
    }

    pub fn count_pending(&self, stream: &Elements) -> usize {
        names::count(stream, &self.element(Section::Pending, b""))
    }

    pub fn last_pending(&self, stream: &Elements) -> Option<Id> {
        let last = names::positions(stream, &self.element(Section::Pending, b"")).next_back()?;
        Id::from_name(names::parse(&stream.at(last)?.0)?.2)
    }

    /// Returns the pending entries of one consumer from an id on.
    pub fn pending_at<'s>(
        &'s self,
        stream: &'s Elements,
        consumer: &'s Bytes,
        first: Id,
    ) -> impl Iterator<Item = (Id, Pending)> {
        let index = stream.by_consumer();
        let from = index.iter_from(index.position(&(self.name.clone(), consumer.clone(), first)));
        let own = from.take_while(move |((group, owner, _), ())| *group == self.name && owner == consumer);
        own.filter_map(|((.., id), ())| Some((*id, self.pending(stream, *id)?)))
    }

    pub fn count_pending_at(&self, stream: &Elements, consumer: &[u8]) -> usize {
        let start = |consumer: Bytes| stream.by_consumer().position(&(self.name.clone(), consumer, Id::ZERO));
        start([consumer, &[0]].concat().into()) - start(Bytes::copy_from_slice(consumer))
    }

    /// Returns the consumers that have pending entries, each with its count.
    pub fn owners<'s>(&'s self, stream: &'s Elements) -> impl Iterator<Item = (Bytes, usize)> {
        let index = stream.by_consumer();
        let mut position = index.position(&(self.name.clone(), Bytes::new(), Id::ZERO));
        core::iter::from_fn(move || {
            let ((_, consumer, _), ()) =
                index.at(position).filter(|((group, ..), ())| *group == self.name)?;
            let count = self.count_pending_at(stream, consumer);
            position += count;
            Some((consumer.clone(), count))
        })
    }

    /// Returns the ids that are marked as late. Their entries may have been deleted since.
    pub fn late<'s>(&self, stream: &'s Elements) -> impl Iterator<Item = Id> + use<'s> {
        let (marks, position) = (names::scan(stream, self.element(Section::Late, b""), b""), self.position);
        marks.filter_map(|(id, _)| Id::from_name(&id)).take_while(move |id| *id <= position)
    }

    /// Returns the edit that stores the group. Use it directly only in a write that replaces the whole stream; otherwise use
    /// [`Group::reset`] or [`Group::deliver`].
    pub fn put(&self) -> Edit {
        Edit { name: names::group(&self.name), to: EditOp::Value(self.encode()) }
    }

    /// Returns the edits that store a position which a client has chosen. Entries before it are skipped.
    pub fn reset(&self) -> [Edit; 2] {
        [self.remove(), self.put()]
    }

    pub fn remove(&self) -> Edit {
        Edit { name: names::group(&self.name), to: EditOp::Remove }
    }

    /// Returns the edits that remove the group's consumers, pending entries and late marks.
    pub fn clear<'s>(&self, stream: &'s Elements) -> impl Iterator<Item = Edit> + use<'s> {
        let prefixes =
            [Section::Consumer, Section::Late, Section::Pending].map(|part| self.element(part, b""));
        let positions = prefixes.into_iter().flat_map(|prefix| names::positions(stream, &prefix));
        positions
            .filter_map(|position| stream.at(position))
            .map(|(name, _)| Edit { name, to: EditOp::Remove })
    }

    pub fn set_consumer(&self, name: &[u8], consumer: Option<Consumer>) -> Edit {
        let to = consumer.map_or(EditOp::Remove, |consumer| EditOp::Value(consumer.encode()));
        Edit { name: self.element(Section::Consumer, name), to }
    }

    pub fn set_pending(&self, id: Id, pending: Option<&Pending>) -> Edit {
        let to = pending.map_or(EditOp::Remove, |pending| EditOp::Value(pending.encode()));
        Edit { name: self.element(Section::Pending, &id.name()), to }
    }

    pub fn set_late(&self, id: Id, is_late: bool) -> Edit {
        Edit {
            name: self.late_mark(id),
            to: if is_late { EditOp::Value(Bytes::new()) } else { EditOp::Remove },
        }
    }

    fn late_mark(&self, id: Id) -> Bytes {
        self.element(Section::Late, &id.name())
    }

    fn element(&self, section: Section, rest: &[u8]) -> Bytes {
        names::member(section, &self.name, rest)
    }

    fn encode(&self) -> Bytes {
        let mut w = Writer::new();
        self.position.write(&mut w);
        w.varint(encode_option(self.entries_read));
        w.u32(self.epoch);
        w.into_bytes()
    }

    fn decode(name: Bytes, value: &[u8]) -> Group {
        let read = |r: &mut Reader<'_>| Ok((Id::read(r)?, r.varint()?.checked_sub(1), r.u32()?));
        let (position, entries_read, epoch) = decode(value, read);
        Group { name, position, entries_read, epoch }
    }
}

impl Consumer {
    fn encode(&self) -> Bytes {
        let mut w = Writer::new();
        w.varint(self.seen_ms);
        w.varint(encode_option(self.active_ms));
        w.into_bytes()
    }

    fn decode(value: &[u8]) -> Consumer {
        decode(value, |r| Ok(Consumer { seen_ms: r.varint()?, active_ms: r.varint()?.checked_sub(1) }))
    }
}

impl Pending {
    fn encode(&self) -> Bytes {
        let mut w = Writer::with_capacity(self.consumer.len() + 10);
        w.slice(&self.consumer);
        w.varint(self.delivered_ms);
        w.varint(self.deliveries);
        w.into_bytes()
    }

    fn decode(value: &Bytes) -> Pending {
        decode(value, |r| {
            Ok(Pending { consumer: r.bytes_of(value)?, delivered_ms: r.varint()?, deliveries: r.varint()? })
        })
    }
}

fn encode_option(number: Option<u64>) -> u64 {
    number.map_or(0, |number| number.saturating_add(1))
}

/// Decodes a value, or returns the default if it is malformed. That cannot happen to values that Gramme wrote, since the collection's
/// checksum covers them.
fn decode<T: Default>(value: &[u8], read: impl FnOnce(&mut Reader<'_>) -> Result<T, BadBytes>) -> T {
    read(&mut Reader::new(value)).unwrap_or_default()
}

#[cfg(test)]
mod tests;

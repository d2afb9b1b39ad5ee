//! The history of a collection's sibling: the writes to the key that it has seen, per coordinator. It is stored in the metadata.

use super::Kind;
use crate::clock::Clock;
use crate::codec::{BadBytes, Writer, read_clock, seal, unseal, write_clock};
use crate::id::Dot;
use crate::record::Sibling;
use bytes::Bytes;

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct History {
    /// `None` if the sibling is not a collection, but overwrote one.
    pub(super) kind: Option<Kind>,
    /// How often the TTL was changed. In a record without lifetimes, the higher version decides the TTL of two siblings.
    pub(super) ttl_version: u64,
    pub(super) writes: Clock,
}

impl History {
    pub(super) fn from_sibling(sibling: &Sibling) -> History {
        let mut history = sibling.meta(NAME).and_then(|bytes| History::read(bytes).ok()).unwrap_or_default();
        history.writes.add_dot(sibling.dot);
        history
    }

    fn read(bytes: &[u8]) -> Result<History, BadBytes> {
        let mut r = unseal(bytes, VERSION)?;
        let kind = match r.u8()? {
            0 => None,
            letter => Some(Kind::from_letter(letter)?),
        };
        let (ttl_version, writes) = (r.varint()?, read_clock(&mut r)?);
        r.end()?;
        Ok(History { kind, ttl_version, writes })
    }

    fn write(&self) -> Bytes {
        let mut w = Writer::new();
        w.u8(VERSION);
        w.u8(self.kind.map_or(0, Kind::letter));
        w.varint(self.ttl_version);
        write_clock(&mut w, &self.writes);
        seal(&mut w, 0);
        w.into_bytes()
    }

    pub(super) fn store_in(&self, sibling: &mut Sibling) {
        sibling.set_meta(NAME, Some(self.write()));
    }

    /// Adds a write to the history that its coordinator read from the stored record. If that history has any earlier write of the
    /// coordinator, it has all of them, so the gap up to the new dot is filled. Otherwise only the new dot is added, for example at a
    /// fallback that has already handed off its hint.
    pub(super) fn add_write(&mut self, dot: Dot) {
        let own = self.writes.last_of(dot.incarnation).map(|own| own.hi);
        self.writes.add(dot.incarnation, own.unwrap_or(dot.n.saturating_sub(1)), dot.n);
    }
}

/// Returns the number of the last write of an incarnation that a collection has seen.
pub fn last_included(sibling: &Sibling, incarnation: crate::Incarnation) -> Option<u64> {
    History::from_sibling(sibling).writes.last_of(incarnation).map(|interval| interval.hi)
}

/// Gives a new sibling its final dot, after its write has been applied under another one.
pub(crate) fn set_dot(sibling: &mut Sibling, dot: Dot) {
    if sibling.meta(NAME).is_some() {
        let mut history = History::from_sibling(sibling);
        history.add_write(dot);
        history.store_in(sibling);
    }
    sibling.dot = dot;
}

/// The name of the metadata entry that holds the history. It is not a valid HTTP header name, and clients never see it.
pub(super) const NAME: &[u8] = b"\0seen";
const VERSION: u8 = 1;

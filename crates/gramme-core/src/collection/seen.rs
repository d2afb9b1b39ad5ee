//! The history of a collection's sibling: the writes to the key that it has seen, per coordinator. It is stored in the metadata.

use super::Kind;
use crate::clock::Clock;
use crate::codec::{BadBytes, Writer, read_clock, seal, unseal, write_clock};
use crate::id::Dot;
use crate::record::Sibling;
use bytes::Bytes;

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Seen {
    /// `None` if the sibling is not a collection, but overwrote one.
    pub(super) kind: Option<Kind>,
    /// How often the TTL was changed. Between two siblings, the higher version decides the TTL.
    pub(super) turn: u64,
    pub(super) writes: Clock,
}

impl Seen {
    pub(super) fn of(sibling: &Sibling) -> Seen {
        let mut seen = sibling.meta(NAME).and_then(|bytes| Seen::read(bytes).ok()).unwrap_or_default();
        seen.writes.add_dot(sibling.dot);
        seen
    }

    fn read(bytes: &[u8]) -> Result<Seen, BadBytes> {
        let mut r = unseal(bytes, VERSION)?;
        let kind = match r.u8()? {
            0 => None,
            letter => Some(Kind::of_letter(letter)?),
        };
        let (turn, writes) = (r.varint()?, read_clock(&mut r)?);
        r.end()?;
        Ok(Seen { kind, turn, writes })
    }

    fn write(&self) -> Bytes {
        let mut w = Writer::new();
        w.u8(VERSION);
        w.u8(self.kind.map_or(0, Kind::letter));
        w.varint(self.turn);
        write_clock(&mut w, &self.writes);
        seal(&mut w, 0);
        w.into_bytes()
    }

    pub(super) fn keep_in(&self, sibling: &mut Sibling) {
        sibling.set_meta(NAME, Some(self.write()));
    }

    /// Adds a write to the history that its coordinator found. If that history has any of the coordinator's earlier writes, it has all of
    /// them. A fallback that has handed off its hint finds none, and has then seen only the new write.
    pub(super) fn write_after(&mut self, dot: Dot) {
        let own = self.writes.last_of(dot.incarnation).map(|own| own.hi);
        self.writes.add(dot.incarnation, own.unwrap_or(dot.n.saturating_sub(1)), dot.n);
    }
}

/// The name of the metadata entry. It is invalid in HTTP, and clients never see it.
pub(super) const NAME: &[u8] = b"\0seen";
const VERSION: u8 = 1;

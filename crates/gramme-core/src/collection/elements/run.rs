//! One coordinator's increments of one element. They share a single version, whose dot is that of the last increment. A concurrent removal
//! has seen only some of them, so the run keeps *checkpoints*: its totals at earlier increments.
//!
//! The version's value is the amount that counts, as text. A zero byte and the rest of the run may follow
//! (`docs/format/record.md#incremented-elements`).

use super::Version;
use crate::codec::{BadBytes, Reader, Writer};
use crate::collection::Horizon;
use crate::counter::parse_integer;
use crate::id::{Dot, Incarnation};
use alloc::string::ToString;
use alloc::vec::Vec;
use bytes::Bytes;
use xxhash_rust::xxh3::xxh3_64_with_seed;

/// The sum of a run's increments up to the one with this sequence number, modulo 2^64.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(in crate::collection) struct Checkpoint {
    pub(in crate::collection) n: u64,
    pub(in crate::collection) total: i64,
}

#[derive(Clone, Debug)]
pub(in crate::collection) struct Run {
    /// The dot of the first increment.
    pub(super) first: Dot,
    /// The last increment that was removed.
    pub(super) removed: Checkpoint,
    /// Some increments between `removed` and `last`, in ascending order. Each comes with the sequence number of a write that has stored it,
    /// in the incarnation of `stored_as`.
    checkpoints: Vec<(Checkpoint, u64)>,
    last: Checkpoint,
    /// The dot of the sibling that first stored the last increment.
    stored_as: Dot,
}

impl Run {
    /// Returns `None` unless the version is a well-formed increment.
    pub(in crate::collection) fn from_version(version: &Version) -> Option<Run> {
        let text = version.adds.then(|| text_of(version))?;
        let last = Checkpoint { n: version.dot.n, total: parse_integer(text)? };
        let run = Run {
            first: version.dot,
            removed: Checkpoint::default(),
            checkpoints: Vec::new(),
            last,
            stored_as: version.dot,
        };
        match version.value.get(text.len() + 1..) {
            None => Some(run),
            Some(rest) => run.read(&mut Reader::new(rest)).ok(),
        }
    }

    pub(in crate::collection) fn coordinator(&self) -> Incarnation {
        self.first.incarnation
    }

    /// Returns a hash that identifies the run within its collection.
    pub(in crate::collection) fn id(&self, name: &[u8]) -> u64 {
        xxh3_64_with_seed(name, xxh3_64_with_seed(&self.first.n.to_le_bytes(), self.first.incarnation.0))
    }

    pub(in crate::collection) fn last(&self) -> Checkpoint {
        self.last
    }

    pub(super) fn checkpoints(&self) -> impl Iterator<Item = Checkpoint> {
        self.checkpoints.iter().map(|&(checkpoint, _)| checkpoint)
    }

    /// Returns the sequence number after which the run's increments count.
    pub(in crate::collection) fn counts_after(&self) -> u64 {
        self.removed.n.max(self.first.n.saturating_sub(1))
    }

    /// Adds the increment with the sequence number `n`.
    pub(super) fn add(&mut self, n: u64, by: i64, horizon: Horizon<'_>) {
        if horizon.dot.incarnation != self.stored_as.incarnation {
            // Whoever has seen this write has also seen the earlier increments.
            self.checkpoints.iter_mut().for_each(|(_, stored_n)| *stored_n = horizon.dot.n);
            self.stored_as.n = if horizon.frontier.covers(self.stored_as) { 0 } else { horizon.dot.n };
        }
        if n > self.last.n {
            self.checkpoints.push((self.last, self.stored_as.n));
        }
        (self.last, self.stored_as) =
            (Checkpoint { n, total: self.last.total.wrapping_add(by) }, horizon.dot);
        // Any removal that is still to arrive has seen everything below the frontier.
        let base = horizon.frontier.base(horizon.dot.incarnation);
        let settled = self.checkpoints.iter().rposition(|&(_, stored_n)| stored_n <= base);
        self.checkpoints.drain(..settled.unwrap_or(0));
        // A node that is cut off has seen one of the oldest, and a node that merely lags, one of the newest.
        if self.checkpoints.len() > CHECKPOINTS_MAX {
            self.checkpoints.remove(CHECKPOINTS_MAX / 2);
        }
    }

    /// Removes the increments up to a checkpoint. Returns whether that changes the run.
    pub(super) fn remove_up_to(&mut self, removed: Checkpoint) -> bool {
        let is_new = self.removed.n < removed.n && removed.n < self.last.n;
        if is_new {
            self.removed = removed;
            self.checkpoints.retain(|(checkpoint, _)| checkpoint.n > removed.n);
        }
        is_new
    }

    /// Returns the value of the run's version.
    pub(super) fn encode(&self) -> Bytes {
        let mut w = Writer::with_capacity(48 + 6 * self.checkpoints.len());
        w.raw(self.last.total.wrapping_sub(self.removed.total).to_string().as_bytes());
        if self.first.n != self.last.n {
            w.raw(&[0, VERSION]);
            w.varint(self.first.n);
            w.u64(self.stored_as.incarnation.0);
            w.varint(self.stored_as.n);
            w.varint(self.removed.n);
            w.signed(self.removed.total);
            for (checkpoint, stored_n) in &self.checkpoints {
                w.varint(self.last.n.wrapping_sub(checkpoint.n));
                w.signed(self.last.total.wrapping_sub(checkpoint.total));
                w.varint(self.stored_as.n.wrapping_sub(*stored_n));
            }
        }
        w.into_stored()
    }

    fn read(mut self, r: &mut Reader<'_>) -> Result<Run, BadBytes> {
        if r.u8()? != VERSION {
            return Err(BadBytes::Malformed);
        }
        self.first.n = r.varint()?;
        self.stored_as = Dot::new(Incarnation(r.u64()?), r.varint()?);
        self.removed = Checkpoint { n: r.varint()?, total: r.signed()? };
        self.last.total = self.last.total.wrapping_add(self.removed.total);
        self.checkpoints.reserve(CHECKPOINTS_MAX + 1);
        while r.remaining() > 0 && self.checkpoints.len() < CHECKPOINTS_MAX {
            let (n, total) =
                (self.last.n.wrapping_sub(r.varint()?), self.last.total.wrapping_sub(r.signed()?));
            self.checkpoints.push((Checkpoint { n, total }, self.stored_as.n.wrapping_sub(r.varint()?)));
        }
        r.end()?;
        Ok(self)
    }
}

/// Returns a version's value without the rest of its run.
pub(super) fn text_of(version: &Version) -> &[u8] {
    let end = version.adds.then(|| version.value.iter().position(|&byte| byte == 0)).flatten();
    &version.value[..end.unwrap_or(version.value.len())]
}

const VERSION: u8 = 1;
const CHECKPOINTS_MAX: usize = 16;

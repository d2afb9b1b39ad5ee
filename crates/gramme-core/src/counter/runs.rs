//! The runs in a counter's metadata, and their encoding (`docs/format/record.md#counters`).

use super::{IncrementError, NAME};
use crate::codec::{BadBytes, Writer, seal, unseal};
use crate::id::{Dot, Incarnation, RequestId};
use crate::limits::SPENT_MS_MAX;
use crate::record::Sibling;
use alloc::collections::BTreeMap;
use alloc::vec::Vec;
use bytes::Bytes;

/// One coordinator's consecutive increments, identified by the dot of the first. A named increment gets its own run, identified by its
/// request id, so that it counts once even if it is retried at another coordinator.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct Run {
    /// The sequence number of the last increment, and the sum so far.
    pub(super) n: u64,
    total: i64,
    /// The last increment that a SET or DEL has replaced, and the sum up to it.
    pub(super) replaced_n: u64,
    pub(super) replaced: i64,
    /// When a named increment was made, in seconds since 1970; 0 for other runs.
    named_s: u64,
}

impl Run {
    /// Whether the client may still retry this increment.
    pub(super) fn may_be_retried(&self, now_ms: u64) -> bool {
        self.named_s > 0 && self.named_s * 1000 + SPENT_MS_MAX > now_ms
    }
}

/// What a sibling remembers about the increments of its key.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Runs {
    pub(super) all: BTreeMap<Dot, Run>,
    /// Whether the counter was created by increments alone. If so, it disappears once a DEL has replaced all of its increments.
    pub(super) increments_only: bool,
    /// Whether the value was set without a majority of its homes: see [`super::sloppy_mark`].
    pub(super) is_sloppy: bool,
    /// How often the TTL was changed. In a record without lifetimes, the higher version decides the TTL of two siblings with the same stamp.
    pub(super) ttl_version: u64,
}

impl Runs {
    pub(super) fn from_sibling(sibling: &Sibling) -> Option<Runs> {
        let (_, bytes) = sibling.meta.iter().find(|(name, _)| name == NAME)?;
        Runs::read(bytes).ok()
    }

    pub(super) fn read(bytes: &[u8]) -> Result<Runs, BadBytes> {
        let mut r = unseal(bytes, VERSION)?;
        let (origin, ttl_version, count) = (r.u8()?, r.varint()?, r.count_of(RUN_BYTES_MIN)?);
        let (increments_only, is_sloppy) = match origin {
            0..=SLOPPY => (origin == INCREMENTS_ONLY, origin == SLOPPY),
            _ => return Err(BadBytes::Malformed),
        };
        let all = r.list(count, |r| {
            let id = Dot::new(Incarnation(r.u64()?), r.varint()?);
            let (n, total, replaced_n, replaced) = (r.varint()?, r.signed()?, r.varint()?, r.signed()?);
            Ok((id, Run { n, total, replaced_n, replaced, named_s: r.varint()? }))
        })?;
        r.end()?;
        Ok(Runs { all: all.into_iter().collect(), increments_only, is_sloppy, ttl_version })
    }

    pub(super) fn write(&self) -> Bytes {
        let mut w = Writer::new();
        w.u8(VERSION);
        w.u8(match (self.increments_only, self.is_sloppy) {
            (true, _) => INCREMENTS_ONLY,
            (false, true) => SLOPPY,
            (false, false) => 0,
        });
        w.varint(self.ttl_version);
        w.varint(self.all.len() as u64);
        for (id, run) in &self.all {
            w.u64(id.incarnation.0);
            w.varint(id.n);
            w.varint(run.n);
            w.signed(run.total);
            w.varint(run.replaced_n);
            w.signed(run.replaced);
            w.varint(run.named_s);
        }
        seal(&mut w, 0);
        w.into_bytes()
    }

    pub(super) fn join(&mut self, other: &Runs) {
        for (id, theirs) in &other.all {
            let mine = self.all.entry(*id).or_default();
            if theirs.n > mine.n {
                (mine.n, mine.total) = (theirs.n, theirs.total);
            }
            if theirs.replaced_n > mine.replaced_n {
                (mine.replaced_n, mine.replaced) = (theirs.replaced_n, theirs.replaced);
            }
            mine.named_s = mine.named_s.max(theirs.named_s);
        }
    }

    /// Like [`Runs::join`], for increments that came before this value. A run that also adds to this value is not one of them.
    pub(super) fn join_as_replaced(&mut self, mut earlier: Runs) {
        earlier.all.retain(|id, _| !self.all.get(id).is_some_and(|run| self.is_live(id, run)));
        earlier.mark_replaced();
        self.join(&earlier);
    }

    /// Whether a run has increments that no SET or DEL has replaced. Each increment has seen all earlier ones of its coordinator, so a SET
    /// or DEL that replaced it has replaced those too, even in other runs.
    pub(super) fn is_live(&self, id: &Dot, run: &Run) -> bool {
        let same_coordinator = Dot::new(id.incarnation, 0)..=Dot::new(id.incarnation, u64::MAX);
        let others =
            self.all.range(same_coordinator).filter(|(_, other)| run.named_s == 0 && other.named_s == 0);
        run.n > others.map(|(_, other)| other.replaced_n).max().unwrap_or(run.replaced_n)
    }

    /// Returns the sum of the increments that no SET or DEL has replaced.
    pub(super) fn live(&self) -> i128 {
        let live = self.all.iter().filter(|(id, run)| self.is_live(id, run));
        live.map(|(_, run)| i128::from(run.total) - i128::from(run.replaced)).sum()
    }

    /// Drops a replaced run if its coordinator has begun a later run. The later run then records up to which increment the replacement
    /// reached.
    fn fold(&mut self) {
        let ids: Vec<Dot> = self.all.iter().filter(|(_, run)| run.named_s == 0).map(|(id, _)| *id).collect();
        for pair in ids.windows(2).filter(|pair| pair[0].incarnation == pair[1].incarnation) {
            let earlier = self.all[&pair[0]];
            if !self.is_live(&pair[0], &earlier)
                && let Some(later) = self.all.get_mut(&pair[1])
            {
                if earlier.replaced_n > later.replaced_n {
                    (later.replaced_n, later.replaced) = (earlier.replaced_n, 0);
                }
                self.all.remove(&pair[0]);
            }
        }
    }

    /// Adds to the run of the dot's coordinator, or begins a new run. A replaced run is never continued: after a DEL this home may have
    /// forgotten the run, and a late message may have brought back only part of it.
    pub(super) fn add(&mut self, dot: Dot, by: i64) -> Result<(), IncrementError> {
        let is_own = |(id, run): &(&Dot, &Run)| {
            id.incarnation == dot.incarnation && run.named_s == 0 && self.is_live(id, run)
        };
        let own =
            self.all.iter().rev().find(is_own).and_then(|(id, run)| Some((*id, run.total.checked_add(by)?)));
        // If the sum of a run would exceed 64 bits, another one begins.
        let (id, total) = own.unwrap_or((dot, by));
        let run = self.all.entry(id).or_default();
        (run.n, run.total) = (dot.n, total);
        self.fold();
        if self.all.len() > RUNS_MAX { Err(IncrementError::Full) } else { Ok(()) }
    }

    /// Adds a run for one named increment.
    pub(super) fn add_named(&mut self, name: RequestId, by: i64, now_ms: u64) -> Result<(), IncrementError> {
        let run = Run { n: 1, total: by, named_s: now_ms / 1000 + 1, ..Run::default() };
        self.all.insert(id_of(name), run);
        let names = self.all.values().filter(|run| run.named_s > 0).count();
        if names > NAMES_MAX || self.all.len() > RUNS_MAX {
            Err(IncrementError::TooManyNames)
        } else {
            Ok(())
        }
    }

    /// Marks all increments so far as replaced.
    pub(super) fn mark_replaced(&mut self) {
        self.all.values_mut().for_each(|run| (run.replaced_n, run.replaced) = (run.n, run.total));
    }

    /// Drops the increments that no SET or DEL has replaced. A merge with a sibling that still has them restores them.
    pub(super) fn forget_live(&mut self) {
        self.all.retain(|_, run| run.replaced_n > 0);
        self.all.values_mut().for_each(|run| (run.n, run.total) = (run.replaced_n, run.replaced));
    }
}

pub(super) fn id_of(name: RequestId) -> Dot {
    Dot::new(Incarnation((name.0 >> 64) as u64), name.0 as u64)
}

const VERSION: u8 = 1;
/// The values of the byte that says where a counter's value comes from.
const INCREMENTS_ONLY: u8 = 1;
const SLOPPY: u8 = 2;
/// The fewest bytes that a run can take.
const RUN_BYTES_MIN: usize = 14;
/// With more runs than this, no further coordinator can add to a key until all homes have seen its record.
const RUNS_MAX: usize = 256;
/// The limit on named increments, which leaves the rest of [`RUNS_MAX`] to other runs.
const NAMES_MAX: usize = 200;

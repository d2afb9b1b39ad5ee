//! The reclaim frontier: for each incarnation, the number up to which every home of a partition has durably
//! merged every write (`docs/protocol/deletes.md`).
//!
//! If a replica lacks a sibling whose dot lies below its frontier, the sibling is obsolete: the replica has merged that write or one that
//! replaced it, and has since dropped the sibling as overwritten or reclaimed. Every record that a node sends carries the sender's
//! frontier, called its *stamp* (not a timestamp). From the stamp, the receiver can tell a delayed copy from one that repairs its own
//! record.
//!
//! A frontier has one entry for each incarnation that ever wrote in the partition, up to [`FRONTIER_ENTRIES_MAX`]. Further incarnations are
//! left out. The only effect is that the homes cannot reclaim those incarnations' tombstones.
//!
//! Invariant: entries ascend by incarnation, each incarnation occurs once, no number is 0, and there are at most
//! [`FRONTIER_ENTRIES_MAX`] entries.
//!
//! A frontier is never estimated: it is the minimum of what members have reported as durable.

use crate::clock::Clock;
use crate::codec::{BadBytes, Reader, Writer};
use crate::id::{Dot, Incarnation};
use crate::limits::FRONTIER_ENTRIES_MAX;
use alloc::sync::Arc;
use alloc::vec::Vec;

/// The frontier of one partition. Clones share their memory.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Frontier {
    bases: Arc<[(Incarnation, u64)]>,
}

impl Frontier {
    /// Returns a frontier that covers nothing, as used by fallbacks, joining replicas and restored replicas.
    pub fn none() -> Frontier {
        Frontier::default()
    }

    /// Returns a frontier of these bases, which may come in any order. If an incarnation occurs twice, the greater number counts. If there
    /// are too many bases, those with the lowest incarnation ids are kept, so that replicas that have seen the same writes have the same
    /// frontier.
    pub fn from_bases(bases: impl IntoIterator<Item = (Incarnation, u64)>) -> Frontier {
        let mut bases: Vec<(Incarnation, u64)> = bases.into_iter().filter(|base| base.1 > 0).collect();
        bases.sort_unstable();
        bases.reverse();
        bases.dedup_by_key(|base| base.0);
        bases.reverse();
        bases.truncate(FRONTIER_ENTRIES_MAX);
        Frontier { bases: bases.into() }
    }

    /// Returns the bases in ascending order of incarnation. Each number is at least 1.
    pub fn bases(&self) -> &[(Incarnation, u64)] {
        &self.bases
    }

    /// Whether the frontier is more than half full. Then an administrator should find out why so many incarnations
    /// wrote in this partition.
    pub fn is_crowded(&self) -> bool {
        self.bases.len() > FRONTIER_ENTRIES_MAX / 2
    }

    /// Whether the frontier has reached its size limit. If so, it may lack incarnations that every home knows.
    pub fn is_full(&self) -> bool {
        self.bases.len() == FRONTIER_ENTRIES_MAX
    }

    /// Whether the frontier covers nothing.
    pub fn is_none(&self) -> bool {
        self.bases.is_empty()
    }

    /// Returns the number up to which all homes have seen this incarnation's writes; 0 if some home has not seen the
    /// first one.
    pub fn base(&self, incarnation: Incarnation) -> u64 {
        self.bases.binary_search_by_key(&incarnation, |base| base.0).map_or(0, |at| self.bases[at].1)
    }

    /// Whether all homes have seen this write.
    pub fn covers(&self, dot: Dot) -> bool {
        dot.n <= self.base(dot.incarnation)
    }

    /// Whether all homes have seen everything in a record's causal history.
    pub fn covers_clock(&self, clock: &Clock) -> bool {
        clock.intervals().iter().all(|interval| interval.hi <= self.base(interval.incarnation))
    }

    /// Whether this frontier is at least as far as `other` for every incarnation.
    pub fn reaches(&self, other: &Frontier) -> bool {
        Arc::ptr_eq(&self.bases, &other.bases) || other.bases.iter().all(|base| self.base(base.0) >= base.1)
    }

    /// Returns the pointwise maximum. It keeps all entries of this frontier, and adds as many new ones from `other` as fit.
    pub fn join(&self, other: &Frontier) -> Frontier {
        if self.reaches(other) {
            return self.clone();
        }
        let raised = self.bases.iter().map(|&(incarnation, n)| (incarnation, n.max(other.base(incarnation))));
        let new = other.bases.iter().copied().filter(|base| self.base(base.0) == 0);
        let capacity = FRONTIER_ENTRIES_MAX - self.bases.len();
        Frontier::from_bases(raised.chain(new.take(capacity)))
    }

    /// Returns the pointwise minimum.
    pub fn meet(&self, other: &Frontier) -> Frontier {
        let lower = |&(incarnation, n): &(Incarnation, u64)| (incarnation, n.min(other.base(incarnation)));
        Frontier::from_bases(self.bases.iter().map(lower))
    }
}

pub fn write_frontier(w: &mut Writer, frontier: &Frontier) {
    w.varint(frontier.bases.len() as u64);
    for &(incarnation, n) in frontier.bases.iter() {
        w.u64(incarnation.0);
        w.varint(n);
    }
}

pub fn read_frontier(r: &mut Reader<'_>) -> Result<Frontier, BadBytes> {
    let count = r.count_of(BASE_BYTES_MIN)?;
    if count > FRONTIER_ENTRIES_MAX {
        return Err(BadBytes::Malformed);
    }
    let bases = r.list(count, |r| Ok((Incarnation(r.u64()?), r.varint()?)))?;
    let is_valid = bases.windows(2).all(|pair| pair[0].0 < pair[1].0) && bases.iter().all(|base| base.1 > 0);
    if is_valid { Ok(Frontier { bases: bases.into() }) } else { Err(BadBytes::Malformed) }
}

/// The fewest bytes that one base can take.
const BASE_BYTES_MIN: usize = 9;

#[cfg(test)]
mod tests {
    use super::*;

    fn frontier_of(bases: &[(u64, u64)]) -> Frontier {
        Frontier::from_bases(bases.iter().map(|&(incarnation, n)| (Incarnation(incarnation), n)))
    }

    #[test]
    fn it_covers_what_lies_below_its_bases_and_nothing_of_strangers() {
        let frontier = frontier_of(&[(1, 5), (2, 0)]);
        assert!(frontier.covers(Dot::new(Incarnation(1), 5)));
        assert!(!frontier.covers(Dot::new(Incarnation(1), 6)));
        assert!(!frontier.covers(Dot::new(Incarnation(2), 1)));
        assert_eq!(frontier.bases().len(), 1, "a base of 0 says nothing");
    }

    #[test]
    fn reaching_is_pointwise() {
        assert!(frontier_of(&[(1, 5), (2, 1)]).reaches(&frontier_of(&[(1, 4)])));
        assert!(!frontier_of(&[(1, 5)]).reaches(&frontier_of(&[(1, 4), (2, 1)])));
        assert!(frontier_of(&[]).reaches(&Frontier::none()));
    }

    #[test]
    fn join_is_the_further_and_meet_the_nearer() {
        let (a, b) = (frontier_of(&[(1, 5), (2, 1)]), frontier_of(&[(1, 3), (3, 9)]));
        assert_eq!(a.join(&b), frontier_of(&[(1, 5), (2, 1), (3, 9)]));
        assert_eq!(a.meet(&b), frontier_of(&[(1, 3)]));
        assert!(a.join(&b).reaches(&a) && a.reaches(&a.meet(&b)));
    }

    #[test]
    fn one_that_is_full_keeps_what_it_has_said_and_takes_no_further_lives() {
        let many = |incarnations: core::ops::Range<u64>| {
            Frontier::from_bases(incarnations.map(|id| (Incarnation(id), 3)))
        };
        let max = FRONTIER_ENTRIES_MAX as u64;
        assert!(!many(0..max / 2).is_crowded() && many(0..max / 2 + 1).is_crowded());
        let old = many(max..2 * max - 1);
        let full = old.join(&many(0..max));
        assert!(full.reaches(&old), "a frontier never moves back");
        assert_eq!((full.bases().len(), full.base(Incarnation(0))), (FRONTIER_ENTRIES_MAX, 3));
        assert_eq!(full.join(&many(0..2 * max)), full);
        assert_eq!(
            full.join(&frontier_of(&[(max, 9)])).base(Incarnation(max)),
            9,
            "existing entries still advance"
        );
        let mut w = Writer::new();
        write_frontier(&mut w, &many(0..4 * max));
        let read = read_frontier(&mut Reader::new(&w.into_bytes()));
        assert_eq!(read, Ok(many(0..max)), "whatever is written can be read back");
    }

    #[test]
    fn it_reads_as_it_was_written_and_refuses_disorder() {
        let mut w = Writer::new();
        write_frontier(&mut w, &frontier_of(&[(7, 300), (2, 1)]));
        let bytes = w.into_bytes();
        assert_eq!(read_frontier(&mut Reader::new(&bytes)), Ok(frontier_of(&[(2, 1), (7, 300)])));
        let swapped = [&bytes[..1], &bytes[10..], &bytes[1..10]].concat();
        assert_eq!(read_frontier(&mut Reader::new(&swapped)), Err(BadBytes::Malformed));
    }
}

//! Tracks the holes that a shard has found in the seen clocks of its replicas.

use crate::env::Mono;
use gramme_core::limits::{RESTORE_PAUSE_MS, SURVEY_MAX};
use gramme_core::{Incarnation, NodeId, PartitionId};
use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

/// The holes in all partitions of a shard, and the unresponsive nodes that prevent closing them.
#[derive(Debug, Default)]
pub(crate) struct Holes {
    holes: RefCell<BTreeMap<PartitionId, BTreeMap<Incarnation, Hole>>>,
    /// The nodes that did not reply when this home last tried to close the holes of a partition.
    waits_for: RefCell<BTreeMap<PartitionId, BTreeSet<NodeId>>>,
    /// When this node last sent a backup's record to each partition's homes.
    restored_at: RefCell<BTreeMap<PartitionId, Mono>>,
}

/// A hole in the dots of one incarnation, as the last round found it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Hole {
    base: u64,
    /// For how many rounds the hole has been the same.
    age: u32,
}

impl Holes {
    /// How many holes have lasted for more than one round.
    pub(crate) fn count(&self) -> usize {
        self.holes.borrow().values().flat_map(BTreeMap::values).filter(|hole| hole.age > 0).count()
    }

    /// Whether a partition has holes that have lasted for more than one round.
    pub(crate) fn are_in(&self, partition: PartitionId) -> bool {
        self.holes.borrow().get(&partition).is_some_and(|holes| holes.values().any(|hole| hole.age > 0))
    }

    /// Records which nodes did not reply when this home tried to close the holes of a partition.
    pub(crate) fn set_waits_for(&self, partition: PartitionId, waits_for: BTreeSet<NodeId>) {
        self.waits_for.borrow_mut().insert(partition, waits_for);
    }

    /// The nodes that did not reply when this home last tried to close the partition's holes.
    pub(crate) fn waits_for(&self, partition: PartitionId) -> BTreeSet<NodeId> {
        self.waits_for.borrow().get(&partition).cloned().unwrap_or_default()
    }

    pub(crate) fn note_restore(&self, partition: PartitionId, now: Mono) {
        self.restored_at.borrow_mut().insert(partition, now);
    }

    /// Whether this node is restoring a backup into a partition, so that its holes may be writes that are still to come.
    pub(crate) fn is_restoring(&self, partition: PartitionId, now: Mono) -> bool {
        let is_recent = |&at: &Mono| now.since(at) < Duration::from_millis(RESTORE_PAUSE_MS);
        self.restored_at.borrow().get(&partition).is_some_and(is_recent)
    }

    /// Records the current holes of a partition. Returns those that have been unchanged for `min_age` rounds.
    pub(crate) fn update(
        &self,
        partition: PartitionId,
        current: BTreeMap<Incarnation, u64>,
        min_age: u32,
    ) -> Vec<Incarnation> {
        let mut all = self.holes.borrow_mut();
        let before = all.remove(&partition).unwrap_or_default();
        let aged = |(incarnation, base): (Incarnation, u64)| {
            let same = before.get(&incarnation).filter(|hole| hole.base == base);
            (incarnation, Hole { base, age: same.map_or(0, |hole| hole.age.saturating_add(1)) })
        };
        let holes: BTreeMap<Incarnation, Hole> = current.into_iter().map(aged).collect();
        let persistent = holes.iter().filter(|(_, hole)| hole.age >= min_age);
        let persistent = persistent.map(|(&incarnation, _)| incarnation).take(SURVEY_MAX).collect();
        if !holes.is_empty() {
            all.insert(partition, holes);
        }
        persistent
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const P: PartitionId = PartitionId(3);

    fn holes(bases: &[(u64, u64)]) -> BTreeMap<Incarnation, u64> {
        bases.iter().map(|&(incarnation, base)| (Incarnation(incarnation), base)).collect()
    }

    #[test]
    fn a_hole_is_looked_into_once_it_has_stayed() {
        let known = Holes::default();
        assert_eq!(known.update(P, holes(&[(1, 5), (2, 7)]), 1), []);
        assert_eq!(known.count(), 0, "under load there are always some");
        assert_eq!(known.update(P, holes(&[(1, 5), (2, 9)]), 1), [Incarnation(1)], "the other moves on");
        assert_eq!(known.count(), 1);
        assert!(known.are_in(P));
        assert_eq!(known.update(P, holes(&[]), 1), []);
        assert!(!known.are_in(P), "it is gone");
    }

    #[test]
    fn a_home_that_is_not_the_first_leaves_a_hole_to_those_before_it_for_a_while() {
        let known = Holes::default();
        let update = || known.update(P, holes(&[(1, 5)]), 3);
        assert_eq!([update(), update(), update()], [[], [], []]);
        assert_eq!(update(), [Incarnation(1)], "nobody has closed it");
    }
}

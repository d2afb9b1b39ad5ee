//! Decides what a home may forget when its cluster is linked with other regions (`docs/protocol/regions.md`).
//!
//! Invariant: a home's frontier covers only writes that all homes of all linked regions have durably seen. The rules of [`crate::reclaim`]
//! then hold across regions.
//!
//! A region that was parked, or has lost data, was not waited for. The other region may then have forgotten deletes that this one has never
//! seen, and a pull would not bring them. So before a home counts another region's writes as seen, it must have seen everything below that
//! region's frontier. Otherwise it first finds out which of its own values are [`doubtful`], asks that region about them, and
//! [removes](without_deleted) those that the region no longer has.
//!
//! A region that pulls from that home next takes over its seen clock, and verifies nothing. So the home must also verify the values of
//! [third regions](third_regions_to_verify). While it cannot fetch those, it counts only the writes above the frontier as seen.

use crate::codec::Writer;
use crate::frontier::{Frontier, write_frontier};
use crate::id::{Dot, RegionId};
use crate::lifetime;
use crate::limits::CLOCK_INTERVALS_MAX;
use crate::reclaim::{furthest, stable};
use crate::record::{Content, Record, Sibling};
use alloc::collections::BTreeSet;
use alloc::vec::Vec;

/// What a group of homes has durably seen. Both frontiers come from the same reports, as [`crate::reclaim::Settling`] requires.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Report {
    /// What all of them have seen.
    pub all: Frontier,
    /// The most that any of them has seen.
    pub any: Frontier,
}

impl Report {
    /// Combines the reports of a partition's homes in one region. `None` stands for a home that has not reported.
    pub fn of_homes(homes: &[Option<&Frontier>]) -> Report {
        Report { all: stable(homes.iter().copied()), any: furthest(homes.iter().copied()) }
    }

    /// Adds the homes of a linked region. `None` stands for a region that has not reported.
    pub fn with_region(self, region: Option<&Report>) -> Report {
        match region {
            Some(region) => Report {
                all: self.all.meet(&region.all),
                any: furthest([Some(&self.any), Some(&region.any)]),
            },
            None => Report { all: Frontier::none(), ..self },
        }
    }

    /// Returns a hash of this report, of the frontier of the home that makes it, and of the regions that are behind that frontier.
    pub fn digest(&self, frontier: &Frontier, behind: &[RegionId]) -> u64 {
        let mut w = Writer::new();
        [&self.all, &self.any, frontier].into_iter().for_each(|frontier| write_frontier(&mut w, frontier));
        behind.iter().for_each(|region| w.u64(region.0));
        xxhash_rust::xxh3::xxh3_64(w.as_slice())
    }
}

/// Returns the regions that may still have a value whose delete the source of a pull has forgotten.
///
/// `current` are the other regions that this one has linked or parked. `linked` are those that the source has linked, and `behind` those
/// that it has linked or parked, and that it does not know to have seen everything below its frontier.
pub fn third_regions_to_verify<R: Ord + Copy>(
    (own, source): (R, R),
    current: impl IntoIterator<Item = R>,
    linked: &[R],
    behind: &[R],
) -> BTreeSet<R> {
    let not_awaited = current.into_iter().filter(|region| !linked.contains(region));
    not_awaited.chain(behind.iter().copied()).filter(|&region| region != own && region != source).collect()
}

/// Whether a changed record's clock may be [pruned](crate::reclaim::strip_clock) in a cluster with regions: not while it keeps a sibling
/// below the frontier. A region that has missed that sibling counts it as seen once it merges the record, and may then verify nothing. So
/// the clock must still cover the values that the sibling replaced.
///
/// Nor while a region is parked, which may have values below the frontier. A client may take its context there, to replace them.
pub fn may_prune(record: &Record, frontier: &Frontier, has_parked_region: bool) -> bool {
    // Otherwise a sibling that stays forever, or a long parking, could make the key unwritable.
    let is_huge = record.clock.intervals().len() > CLOCK_INTERVALS_MAX / 16;
    is_huge || !has_parked_region && !record.siblings().iter().any(|sibling| frontier.covers(sibling.dot))
}

/// Returns the siblings of a record that a region with this frontier may have deleted or overwritten, and then forgotten. That includes
/// tombstones, since a pull may put a newer value beside them.
pub fn doubtful(record: &Record, frontier: &Frontier) -> Vec<Dot> {
    let dots = record.siblings().iter().map(|sibling| sibling.dot);
    dots.filter(|&dot| frontier.covers(dot)).collect()
}

/// Returns a record without the siblings that another region has deleted, or `None` if it has none of them. The removal is a new event, so
/// that anti-entropy spreads it: `tombstone` has its dot, and is stored if no other sibling remains. It takes the latest stamp of the
/// removed siblings, so in an `lww` bucket it hides nothing that they did not. A record of tombstones stays as it is, since it shows nothing
/// either way.
pub fn without_deleted(record: &Record, deleted: &[Dot], tombstone: Sibling) -> Option<Record> {
    if record.siblings().iter().all(|sibling| sibling.content == Content::Tombstone) {
        return None;
    }
    let (gone, mut kept): (Vec<Sibling>, Vec<Sibling>) =
        record.siblings().iter().cloned().partition(|sibling| deleted.contains(&sibling.dot));
    let (stamp, mut clock) = (gone.iter().map(|sibling| sibling.stamp).max()?, record.clock.clone());
    clock.add_dot(tombstone.dot);
    if kept.is_empty() {
        kept.push(Sibling { stamp, ..tombstone });
    }
    Some(record.join(&Record::from_parts(clock, kept, Vec::new()).expect("the clock covers the siblings")))
}

/// Whether these siblings are tombstones that hide nothing, because all values of the record were created later. If another region lacks
/// them, it has reclaimed them or their successors. So an audit removes them here, instead of sending them back.
pub fn are_obsolete_tombstones(record: &Record, dots: &[Dot]) -> bool {
    let values = record.siblings().iter().filter(|sibling| sibling.content != Content::Tombstone);
    let Some(created_ms) = values.map(lifetime::created_ms).min() else { return false };
    let is_obsolete =
        |sibling: &Sibling| sibling.content == Content::Tombstone && lifetime::ended_ms(sibling) < created_ms;
    // The tombstone of a CRDT subtracts the old content from concurrent changes.
    !record.is_crdt() && dots.iter().all(|&dot| record.sibling(dot).is_some_and(is_obsolete))
}

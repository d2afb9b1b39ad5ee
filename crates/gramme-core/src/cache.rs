//! Lets the homes of a cache remove tombstones that an absent home has not seen (`docs/protocol/deletes.md#caches`).
//!
//! A home that does so keeps a [`CacheFrontier`] for the bucket. For the bucket's keys, it takes the place of the reclaim frontier in the
//! rules of [`crate::reclaim`], so the home refuses late copies of what it has removed, and reads omit them.
//!
//! Invariant: a home counts the writes below another home's cache frontier as seen only after it has [purged](stale) its own copy of the
//! bucket, or has received each of those writes. Having purged, it adopts that frontier.
//!
//! A tombstone also hides, or subtracts from, concurrent values that only the absent home has. No frontier covers those, so a cache frontier
//! has a *cutoff* too: a home evicts any value that it [cannot tell](cut_off) from one whose tombstone it has removed. That may cause a miss,
//! but never an old value. Such an eviction is a write, so all homes agree on it.
//!
//! A flush uses a cache frontier too, in any bucket (`docs/protocol/deletes.md#flushes`). That one has no cutoff, so it evicts nothing.

mod absence;

pub use absence::Absence;

use crate::bucket::Evict;
use crate::clock::Clock;
use crate::codec::{BadBytes, Reader, Writer};
use crate::context::Context;
use crate::frontier::{Frontier, read_frontier, write_frontier};
use crate::hlc::Stamp;
use crate::id::{Dot, Incarnation, check_bucket};
use crate::lifetime;
use crate::record::{Content, Record, Sibling};
use alloc::borrow::ToOwned;
use alloc::collections::BTreeMap;
use alloc::string::String;
use alloc::vec::Vec;

/// Up to where a home may have removed the tombstones of one bucket. The home has seen all writes below it.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct CacheFrontier {
    pub frontier: Frontier,
    /// All evicted keys were created before this time, in milliseconds since 1970; 0 if there is no cutoff.
    pub cutoff_ms: u64,
}

impl CacheFrontier {
    /// Returns the frontier that applies to the bucket's keys, at a home with this `reclaim` frontier. It carries the cutoff as the base of
    /// a reserved incarnation, which says to which values the cutoff applies: those that the bucket's `policy` allows to be evicted.
    pub fn joined_with(&self, reclaim: &Frontier, policy: Evict) -> Frontier {
        let cutoff = match policy {
            Evict::None => None,
            Evict::Lru => Some((CUTOFF_OF_ALL, self.cutoff_ms)),
            Evict::VolatileLru => Some((CUTOFF_OF_VOLATILE, self.cutoff_ms)),
        };
        let cutoff = cutoff.filter(|_| self.cutoff_ms > 0).unwrap_or((NO_CUTOFF, 1));
        reclaim.join(&Frontier::from_bases(self.frontier.bases().iter().copied().chain([cutoff])))
    }

    /// Returns the cache frontier that a result of [`CacheFrontier::joined_with`] amounts to, or `None` for a plain reclaim frontier.
    pub fn from_joined(joined: &Frontier) -> Option<CacheFrontier> {
        let cutoff_ms = joined.base(CUTOFF_OF_ALL).max(joined.base(CUTOFF_OF_VOLATILE));
        let bases = joined.bases().iter().copied().filter(|base| base.0 < NO_CUTOFF);
        is_joined(joined).then(|| CacheFrontier { frontier: Frontier::from_bases(bases), cutoff_ms })
    }

    /// Whether merging `incoming` into `local` may bring back what a purge up to this frontier has removed, or would have removed.
    pub fn is_undone_by(
        &self,
        incoming: &Record,
        local: &Record,
        sender_frontier: &Frontier,
        past_ms: u64,
    ) -> bool {
        let is_stale = |value: &Sibling| self.frontier.covers(value.dot) && !local.clock.covers(value.dot);
        // Under another policy, this at worst repeats a purge needlessly.
        let is_cut_off = || {
            let none = Frontier::none();
            !evicted_on_arrival(incoming, local, &self.joined_with(&none, Evict::Lru), &none, past_ms)
                .is_empty()
        };
        !sender_frontier.reaches(&self.frontier) && (incoming.values(0).any(is_stale) || is_cut_off())
    }
}

/// The cache frontiers of one replica, by bucket. It has none unless a home is absent, or has yet to catch up.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct CacheFrontiers(BTreeMap<String, CacheFrontier>);

impl CacheFrontiers {
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    pub fn get(&self, bucket: &str) -> Option<&CacheFrontier> {
        self.0.get(bucket)
    }

    /// Returns the frontier that applies to a bucket's keys; see [`CacheFrontier::joined_with`].
    pub fn joined_with(&self, bucket: &str, reclaim: &Frontier, policy: impl FnOnce() -> Evict) -> Frontier {
        self.get(bucket).map_or_else(|| reclaim.clone(), |cache| cache.joined_with(reclaim, policy()))
    }

    /// Advances a bucket's frontier. Returns whether it has changed.
    pub fn advance(&mut self, bucket: &str, to: &CacheFrontier) -> bool {
        let known = self.get(bucket).cloned().unwrap_or_default();
        let joined = CacheFrontier {
            frontier: known.frontier.join(&to.frontier),
            cutoff_ms: known.cutoff_ms.max(to.cutoff_ms),
        };
        let has_changed = joined != known;
        if has_changed {
            self.0.insert(bucket.to_owned(), joined);
        }
        has_changed
    }

    /// Advances all frontiers to those of another home.
    pub fn join(&mut self, other: &CacheFrontiers) {
        other.0.iter().for_each(|(bucket, cache)| _ = self.advance(bucket, cache));
    }

    /// Returns the frontiers that `seen` does not reach. A home that has seen only that much must purge these buckets. If all homes have
    /// seen that much, the other frontiers are no longer needed.
    pub fn beyond(&self, seen: &Frontier) -> CacheFrontiers {
        let beyond = self.0.iter().filter(|(_, cache)| !seen.reaches(&cache.frontier));
        CacheFrontiers(beyond.map(|(bucket, cache)| (bucket.clone(), cache.clone())).collect())
    }
}

/// What a home must know of another home's record to find its own stale values.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Outline {
    /// The dots of its siblings.
    pub dots: Vec<Dot>,
    /// Since when the record has had a value without a break, in milliseconds since 1970; `None` if it has no value.
    pub created_ms: Option<u64>,
}

impl Outline {
    /// A value that has expired by `past_ms` counts as a tombstone. It survives a purge, so it may be stale itself.
    pub fn from_record(record: &Record, past_ms: u64) -> Outline {
        let dots = record.siblings().iter().map(|sibling| sibling.dot).collect();
        Outline { dots, created_ms: record.values(past_ms).map(lifetime::created_ms).min() }
    }

    /// For a purge after a read, which has not stored its `result` yet. The values of `mine` that the result has overwritten count as kept,
    /// so they go only when their successors arrive. Otherwise an older sibling would show, and this home would pass that state on.
    pub fn after_read(theirs: &Record, mine: &Record, result: &Record, past_ms: u64) -> Outline {
        let mut outline = Outline::from_record(theirs, past_ms);
        let is_overwritten = |&dot: &Dot| result.clock.covers(dot) && result.sibling(dot).is_none();
        outline.dots.extend(mine.siblings().iter().map(|sibling| sibling.dot).filter(is_overwritten));
        outline
    }
}

/// Returns the values of `copy` that a tombstone may have hidden, which the home with this `frontier` and this record has removed. The home
/// has removed nothing that matters to a value which continues its own, or was created after the cutoff.
pub fn cut_off(copy: &Record, home: &Outline, frontier: &Frontier) -> Vec<Dot> {
    let is_cut_off = |sibling: &&Sibling| {
        let of_volatile = if sibling.ttl_ms > 0 { frontier.base(CUTOFF_OF_VOLATILE) } else { 0 };
        let (cutoff_ms, created_ms) =
            (frontier.base(CUTOFF_OF_ALL).max(of_volatile), lifetime::created_ms(sibling));
        created_ms < cutoff_ms && home.created_ms.is_none_or(|since_ms| created_ms < since_ms)
    };
    let is_unknown =
        |sibling: &&Sibling| sibling.content != Content::Tombstone && !home.dots.contains(&sibling.dot);
    copy.siblings().iter().filter(is_unknown).filter(is_cut_off).map(|sibling| sibling.dot).collect()
}

/// Returns the values of `incoming` that a home with this `frontier` must evict when it merges them into `local`.
pub fn evicted_on_arrival(
    incoming: &Record,
    local: &Record,
    frontier: &Frontier,
    sender_frontier: &Frontier,
    past_ms: u64,
) -> Vec<Dot> {
    if !has_cutoff(frontier) || sender_frontier.reaches(frontier) {
        return Vec::new();
    }
    let cut_off = cut_off(incoming, &Outline::from_record(local, past_ms), frontier);
    cut_off.into_iter().filter(|&dot| !local.clock.covers(dot)).collect()
}

/// Whether a frontier is a result of [`CacheFrontier::joined_with`].
pub fn is_joined(frontier: &Frontier) -> bool {
    frontier.bases().last().is_some_and(|base| base.0 >= NO_CUTOFF)
}

/// Whether a frontier has a cutoff. If not, [`cut_off`] finds nothing.
pub fn has_cutoff(frontier: &Frontier) -> bool {
    frontier.bases().last().is_some_and(|base| base.0 >= CUTOFF_OF_VOLATILE)
}

/// What a home must do to its record of a key, to purge it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Stale {
    Nothing,
    /// It replaces the record with this one, which may be empty.
    Forgotten(Record),
    /// It evicts these values.
    CutOff(Vec<Dot>),
}

/// Compares the record of a home that was absent with that of a home which has this `frontier` for the key.
pub fn stale(mine: &Record, theirs: &Outline, frontier: &Frontier, past_ms: u64) -> Stale {
    // Dead siblings stay: this home needs them until it has adopted the frontier.
    let values = mine.values(past_ms).map(|value| value.dot);
    let forgotten: Vec<Dot> =
        values.filter(|&dot| frontier.covers(dot) && !theirs.dots.contains(&dot)).collect();
    let mut cut_off = cut_off(mine, theirs, frontier);
    cut_off.retain(|&dot| !frontier.covers(dot));
    match forgotten.len() {
        _ if !cut_off.is_empty() => Stale::CutOff([forgotten, cut_off].concat()),
        0 => Stale::Nothing,
        all if all == mine.siblings().len() && frontier.covers_clock(&mine.clock) => {
            Stale::Forgotten(Record::new())
        }
        // The clock has events that only this home may know, and needs a sibling to carry it.
        all if all == mine.siblings().len() => Stale::CutOff(forgotten),
        // An older value would show without the forgotten ones, so a tombstone must go on hiding it.
        _ if has_cutoff(frontier) && hides_another(mine, &forgotten, past_ms) => Stale::CutOff(forgotten),
        _ => Stale::Forgotten(mine.without(&forgotten)),
    }
}

/// Whether one of these siblings has a later stamp than a value that is not among them.
fn hides_another(record: &Record, dots: &[Dot], past_ms: u64) -> bool {
    let latest = latest_stamp(record, dots);
    record.values(past_ms).any(|value| !dots.contains(&value.dot) && value.stamp < latest)
}

fn latest_stamp(record: &Record, dots: &[Dot]) -> Stamp {
    dots.iter().filter_map(|&dot| record.sibling(dot)).map(|sibling| sibling.stamp).max().unwrap_or_default()
}

/// Replaces these values of a record with `tombstone`. It takes their latest stamp, and so goes on hiding what they have hidden.
///
/// Unlike other writes, it does not cover the home's events since its previous write in the record. One of those may be a later tombstone
/// that the home has removed, and that still hides a value at another home.
pub fn evict(record: &Record, dots: &[Dot], tombstone: Sibling) -> Record {
    let stamp = latest_stamp(record, dots);
    let evicted = Clock::from_intervals(dots.iter().map(|&dot| dot.into()));
    let mut clock = record.clock.clone();
    clock.add_dot(tombstone.dot);
    record
        .put(&Context { clock: evicted, ..Context::blind() }, Sibling { stamp, ..tombstone })
        .with_clock(clock)
}

pub fn write_cache_frontiers(w: &mut Writer, frontiers: &CacheFrontiers) {
    w.varint(frontiers.0.len() as u64);
    for (bucket, cache) in &frontiers.0 {
        w.slice(bucket.as_bytes());
        w.varint(cache.cutoff_ms);
        write_frontier(w, &cache.frontier);
    }
}

pub fn read_cache_frontiers(r: &mut Reader<'_>) -> Result<CacheFrontiers, BadBytes> {
    let mut frontiers = BTreeMap::new();
    for _ in 0..r.count_of(ENTRY_BYTES_MIN)? {
        let (bucket, cutoff_ms) = (r.text()?, r.varint()?);
        let is_in_order =
            frontiers.last_key_value().is_none_or(|(last, _): (&String, _)| last.as_str() < bucket);
        if check_bucket(bucket).is_err() || !is_in_order {
            return Err(BadBytes::Malformed);
        }
        frontiers.insert(bucket.to_owned(), CacheFrontier { frontier: read_frontier(r)?, cutoff_ms });
    }
    Ok(CacheFrontiers(frontiers))
}

/// The reserved incarnations whose base is a cutoff: for all values, and for those with a TTL.
const CUTOFF_OF_ALL: Incarnation = Incarnation(u64::MAX);
const CUTOFF_OF_VOLATILE: Incarnation = Incarnation(u64::MAX - 1);
/// The reserved incarnation that marks a cache frontier without a cutoff.
const NO_CUTOFF: Incarnation = Incarnation(u64::MAX - 2);
const ENTRY_BYTES_MIN: usize = 4;

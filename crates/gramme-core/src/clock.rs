//! A record's clock: the events in the causal history of its key.
//!
//! For each incarnation, the clock holds intervals `(lo, hi]`. An interval means that the history includes every write *of this key* that
//! the incarnation numbered within that range. A node numbers events per partition, not per key, so most numbers in an interval belong to
//! other keys. Covering those is harmless, because no sibling of this key has such a dot.
//!
//! Invariant: the intervals are sorted by (incarnation, lo), are not empty, do not overlap and do not touch.
//!
//! If a coordinator has no record of the key, the interval for its write n starts at n-1, not at 0. The clock then does not cover earlier
//! writes of the key, which the coordinator may have lost (`docs/protocol.md#versions-and-contexts`).

use crate::id::{Dot, Incarnation};
use alloc::collections::BTreeMap;
use smallvec::SmallVec;

/// A range of events: the numbers `lo + 1 ..= hi` of `incarnation`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Interval {
    /// The incarnation whose events these are.
    pub incarnation: Incarnation,
    /// The exclusive lower bound.
    pub lo: u64,
    /// The inclusive upper bound; greater than `lo`.
    pub hi: u64,
}

impl From<Dot> for Interval {
    /// The interval of one event. Events are numbered from 1, so a dot with number 0 gives an empty interval.
    fn from(dot: Dot) -> Interval {
        Interval { incarnation: dot.incarnation, lo: dot.n.saturating_sub(1), hi: dot.n }
    }
}

/// A set of events, stored as intervals.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Clock {
    intervals: SmallVec<Interval, 1>,
}

impl Clock {
    pub const fn new() -> Clock {
        Clock { intervals: SmallVec::new() }
    }

    /// Returns a clock of these intervals, which may come in any order and overlap. Empty ones are dropped.
    pub fn from_intervals(intervals: impl IntoIterator<Item = Interval>) -> Clock {
        let mut intervals: SmallVec<Interval, 4> = intervals.into_iter().collect();
        // Sorted, so that `add` appends each interval at the end instead of inserting it.
        intervals.sort_unstable();
        let mut clock = Clock { intervals: SmallVec::with_capacity(intervals.len()) };
        intervals.iter().for_each(|interval| clock.add(interval.incarnation, interval.lo, interval.hi));
        clock
    }

    /// Returns the smallest clock that covers these intervals with one interval per incarnation.
    pub(crate) fn hull(intervals: impl IntoIterator<Item = Interval>) -> Clock {
        let mut hulls = BTreeMap::new();
        for interval in intervals {
            let hull = hulls.entry(interval.incarnation).or_insert(interval);
            (hull.lo, hull.hi) = (hull.lo.min(interval.lo), hull.hi.max(interval.hi));
        }
        Clock::from_intervals(hulls.into_values())
    }

    /// Returns the intervals in ascending order. They do not overlap or touch.
    #[inline]
    pub fn intervals(&self) -> &[Interval] {
        &self.intervals
    }

    /// Whether the clock covers nothing.
    pub fn is_empty(&self) -> bool {
        self.intervals.is_empty()
    }

    /// Whether the event is in the clock's causal history.
    #[inline]
    pub fn covers(&self, dot: Dot) -> bool {
        self.index_of(dot).is_some()
    }

    /// Whether this clock covers everything that `other` covers.
    pub fn contains(&self, other: &Clock) -> bool {
        other.intervals.iter().all(|wanted| {
            let index = self.index_of(Dot::new(wanted.incarnation, wanted.lo + 1));
            index.is_some_and(|at| wanted.hi <= self.intervals[at].hi)
        })
    }

    /// Returns the index of the interval that holds this event.
    fn index_of(&self, dot: Dot) -> Option<usize> {
        let after = self.intervals.partition_point(|i| (i.incarnation, i.lo) < (dot.incarnation, dot.n));
        let at = after.checked_sub(1)?;
        let interval = self.intervals[at];
        (interval.incarnation == dot.incarnation && dot.n <= interval.hi).then_some(at)
    }

    /// Returns how many numbers the clock covers. If a clock contains another and is not equal to it, its span is
    /// greater.
    pub fn span(&self) -> u64 {
        self.intervals.iter().fold(0, |span, interval| span.saturating_add(interval.hi - interval.lo))
    }

    /// Returns the last interval of an incarnation, if it has any.
    pub fn last_of(&self, incarnation: Incarnation) -> Option<Interval> {
        let after = self.intervals.partition_point(|i| i.incarnation <= incarnation);
        self.intervals[..after].last().copied().filter(|i| i.incarnation == incarnation)
    }

    /// Adds the events `lo + 1 ..= hi` of an incarnation; an empty range adds nothing.
    pub fn add(&mut self, incarnation: Incarnation, lo: u64, hi: u64) {
        if lo >= hi {
            return;
        }
        let at = self.intervals.partition_point(|i| (i.incarnation, i.hi) < (incarnation, lo));
        let end = at + self.intervals[at..].partition_point(|i| (i.incarnation, i.lo) <= (incarnation, hi));
        let touched = &self.intervals[at..end];
        let lo = touched.first().map_or(lo, |interval| interval.lo.min(lo));
        let hi = touched.last().map_or(hi, |interval| interval.hi.max(hi));
        if at == end {
            return self.intervals.insert(at, Interval { incarnation, lo, hi });
        }
        self.intervals[at] = Interval { incarnation, lo, hi };
        self.intervals.drain(at + 1..end);
    }

    /// Adds a coordinator's new write. Its interval reaches back to the coordinator's previous write of the key, if this clock has one.
    pub(crate) fn add_write(&mut self, dot: Dot) {
        self.add(dot.incarnation, self.start_of_write(dot), dot.n);
    }

    /// Returns the exclusive lower bound of the interval that [`Clock::add_write`] adds.
    pub(crate) fn start_of_write(&self, dot: Dot) -> u64 {
        self.last_of(dot.incarnation).map_or(dot.n.saturating_sub(1), |previous| previous.hi)
    }

    /// Adds one event. Events are numbered from 1, so a dot with number 0 adds nothing.
    pub fn add_dot(&mut self, dot: Dot) {
        self.add(dot.incarnation, dot.n.saturating_sub(1), dot.n);
    }

    /// Removes these events, which must be in ascending order, and splits their intervals if necessary. A home that drops a sibling as a
    /// late copy uses this to remove the sibling's dot from the incoming clock (`docs/protocol/deletes.md#late-copies`).
    pub fn subtract(&mut self, dots: &[Dot]) {
        let intervals = core::mem::take(&mut self.intervals);
        self.intervals.reserve(intervals.len() + dots.len());
        let mut dots = dots.iter().peekable();
        for mut interval in intervals {
            while let Some(dot) = dots.next_if(|dot| **dot <= Dot::new(interval.incarnation, interval.hi)) {
                if *dot > Dot::new(interval.incarnation, interval.lo) {
                    self.intervals.extend(
                        Some(Interval { hi: dot.n - 1, ..interval }).filter(|part| part.lo < part.hi),
                    );
                    interval.lo = dot.n;
                }
            }
            self.intervals.extend(Some(interval).filter(|rest| rest.lo < rest.hi));
        }
    }

    /// Removes the events of an interval.
    pub(crate) fn remove(&mut self, gap: Interval) {
        let around_gap = |&own: &Interval| {
            let cut =
                |n: u64| if own.incarnation == gap.incarnation { n.clamp(own.lo, own.hi) } else { own.hi };
            [Interval { hi: cut(gap.lo), ..own }, Interval { lo: cut(gap.hi), ..own }]
        };
        *self = Clock::from_intervals(self.intervals().iter().flat_map(around_gap));
    }

    /// Whether `other` knows of a later event of this incarnation than this clock does.
    pub fn is_behind_on(&self, incarnation: Incarnation, other: &Clock) -> bool {
        let last = |clock: &Clock| clock.last_of(incarnation).map_or(0, |interval| interval.hi);
        last(other) > last(self)
    }

    /// Returns a clock with only the intervals that contain any of these events. Use it for contexts only: a context may cover less than
    /// its reader has seen. If a *record's* clock lost an interval, overwritten values would come back.
    pub fn intervals_containing(&self, dots: impl IntoIterator<Item = Dot>) -> Clock {
        let indexes = dots.into_iter().filter_map(|dot| self.index_of(dot));
        Clock::from_intervals(indexes.map(|at| self.intervals[at]))
    }

    /// Adds everything that `other` covers. Joining is commutative, associative and idempotent.
    pub fn join(&mut self, other: &Clock) {
        if self.intervals == other.intervals {
            return;
        }
        if other.intervals.len() > ADDED_SINGLY_MAX {
            *self = Clock::from_intervals(self.intervals.iter().chain(&other.intervals).copied());
            return;
        }
        for i in &other.intervals {
            self.add(i.incarnation, i.lo, i.hi);
        }
    }
}

/// Inserting an interval may shift all later ones. So a join inserts at most this many one by one; with more, it sorts both lists together.
pub(crate) const ADDED_SINGLY_MAX: usize = 8;

//! A log of recent dots and their rows. If the receiver of a pull session lacks only recent dots, the sender reads just their rows
//! instead of the whole partition.
//!
//! Every write appends to the log, and few sessions read it. So it has no index: a session searches it from the newest entry backward.
//!
//! Invariant: every dot in the log maps to its own row. The oldest dots are evicted, and if the receiver lacks one of those, the sender
//! reads its list of missed keys, or else scans the whole partition.

use bytes::Bytes;
use gramme_core::limits::RECENT_DOTS_MAX;
use gramme_core::{Clock, Dot, Interval, SmallBytes};
use std::collections::{BTreeSet, VecDeque};
use std::task::{Context, Poll, Waker};

/// Recent dots and their rows, oldest first. The dots are stored separately, so that a search reads little memory.
#[derive(Debug)]
pub(crate) struct Recent {
    dots: VecDeque<Dot>,
    rows: VecDeque<SmallBytes>,
    /// The total length of the rows that are too long to be stored inline, and its limit.
    long_bytes: usize,
    long_bytes_max: usize,
    pub(crate) dots_max: usize,
    /// How many entries have been evicted.
    evicted: u64,
    /// The task that waits for the next entry.
    reader: Option<Waker>,
}

impl Recent {
    pub(crate) fn new(long_bytes_max: usize) -> Recent {
        let (dots, rows) = Default::default();
        Recent {
            dots,
            rows,
            long_bytes: 0,
            long_bytes_max,
            dots_max: RECENT_DOTS_MAX,
            evicted: 0,
            reader: None,
        }
    }

    /// Records the row of a dot that this node has assigned or merged.
    pub(crate) fn note(&mut self, dot: Dot, row: &[u8]) {
        let long_bytes = |row: &[u8]| if row.len() >= size_of::<SmallBytes>() { row.len() } else { 0 };
        self.long_bytes += long_bytes(row);
        while (self.dots.len() >= self.dots_max || self.long_bytes > self.long_bytes_max)
            && let Some(oldest) = self.rows.pop_front()
        {
            self.dots.pop_front();
            self.long_bytes -= long_bytes(&oldest);
            self.evicted += 1;
        }
        self.dots.push_back(dot);
        self.rows.push_back(SmallBytes::new(row));
        if let Some(reader) = self.reader.take() {
            reader.wake();
        }
    }

    /// Is ready once there is an entry at `position`. Only one task may wait.
    pub(crate) fn poll_entry(&mut self, position: u64, cx: &Context<'_>) -> Poll<()> {
        if self.end() > position {
            return Poll::Ready(());
        }
        self.reader = Some(cx.waker().clone());
        Poll::Pending
    }

    /// The position of the next entry. Positions only grow.
    pub(crate) fn end(&self) -> u64 {
        self.evicted + self.dots.len() as u64
    }

    pub(crate) fn len(&self) -> u64 {
        self.dots.len() as u64
    }

    /// Estimates how many entries fit, if their rows are as long as today's.
    pub(crate) fn capacity(&self) -> u64 {
        let fitting = self.dots.len().saturating_mul(self.long_bytes_max).checked_div(self.long_bytes);
        fitting.unwrap_or(usize::MAX).min(self.dots_max) as u64
    }

    /// Returns the entries from an earlier [`Recent::end`] on, as far as they have not been evicted.
    pub(crate) fn since(&self, position: u64) -> impl Iterator<Item = (Dot, &[u8])> {
        let first = position.saturating_sub(self.evicted) as usize;
        self.dots.range(first..).copied().zip(self.rows.range(first..).map(|row| &row[..]))
    }

    /// Returns the rows of all `lacking` dots, in order. Returns `None` if one of the dots is not remembered, if its
    /// row does not begin with `prefix`, or if there are more than `max` dots.
    pub(crate) fn rows_of(
        &self,
        lacking: impl Iterator<Item = Interval>,
        prefix: &[u8],
        max: usize,
    ) -> Option<BTreeSet<Bytes>> {
        let lacking = Clock::from_intervals(lacking);
        let count =
            usize::try_from(lacking.span()).ok().filter(|&count| count <= max.min(self.dots.len()))?;
        let (mut found, mut rows) = (BTreeSet::new(), BTreeSet::new());
        let mut matches = self.dots.iter().zip(&self.rows).rev().filter(|(dot, _)| lacking.covers(**dot));
        while found.len() < count {
            let (dot, row) = matches.next().filter(|(_, row)| row.starts_with(prefix))?;
            found.insert(dot);
            rows.insert(Bytes::copy_from_slice(row));
        }
        Some(rows)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use gramme_core::Incarnation;

    fn run(lo: u64, hi: u64) -> Interval {
        Interval { incarnation: Incarnation(1), lo, hi }
    }

    #[test]
    fn all_or_nothing_is_found() {
        let mut recent = Recent::new(1000);
        for n in 1..=4 {
            recent.note(Dot::new(Incarnation(1), n), &Bytes::from(format!("row {}", n % 2)));
        }
        let rows = |runs: &[Interval]| recent.rows_of(runs.iter().copied(), b"row", 100);
        assert_eq!(rows(&[run(0, 4)]).map(|rows| rows.len()), Some(2));
        assert_eq!(rows(&[run(0, 5)]), None, "the fifth is not known");
        assert_eq!(recent.rows_of([run(0, 4)].into_iter(), b"row", 3), None, "too many to be worth it");
        assert_eq!(recent.rows_of([run(0, 4)].into_iter(), b"other", 9), None, "of another partition");
    }

    #[test]
    fn the_oldest_are_forgotten() {
        let mut recent = Recent::new(1000);
        for n in 1..=RECENT_DOTS_MAX as u64 + 10 {
            recent.note(Dot::new(Incarnation(1), n), &Bytes::from_static(b"row"));
        }
        assert_eq!(recent.rows.len(), RECENT_DOTS_MAX);
        assert_eq!(recent.rows_of([run(0, 1)].into_iter(), b"", 9), None);
    }

    /// Long keys used to take a seventh of a small node's memory here, at the expense of its caches.
    #[test]
    fn fewer_long_rows_are_remembered() {
        let mut recent = Recent::new(1000);
        (1..=50).for_each(|n| recent.note(Dot::new(Incarnation(1), n), &[b'x'; 100]));
        assert_eq!((recent.since(0).count(), recent.end()), (10, 50));
    }

    #[test]
    fn dots_are_found_in_whatever_order_they_came() {
        let mut recent = Recent::new(1000);
        for n in [3, 1, 4, 2, 2] {
            recent.note(Dot::new(Incarnation(1), n), &Bytes::from(format!("row {n}")));
        }
        assert_eq!(recent.rows_of([run(0, 4)].into_iter(), b"row", 9).map(|rows| rows.len()), Some(4));
        recent.note(Dot::new(Incarnation(1), 6), &Bytes::from_static(b"row 6"));
        assert_eq!(recent.rows_of([run(3, 6)].into_iter(), b"row", 9), None, "the fifth is not known");
    }
}

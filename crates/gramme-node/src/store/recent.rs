//! An index from recent dots to their rows. If the receiver of a pull session lacks only recent dots, the sender reads just their rows
//! instead of the whole partition.
//!
//! Invariant: every dot in the index maps to its own row. The oldest dots are evicted, and if the receiver lacks one of those, the sender
//! scans the whole partition.

use bytes::Bytes;
use foldhash::fast::FixedState;
use gramme_core::limits::RECENT_DOTS_MAX;
use gramme_core::{Dot, Incarnation, Interval};
use hashbrown::HashMap;
use std::collections::{BTreeSet, VecDeque};

/// Recent dots with their rows.
#[derive(Debug, Default)]
pub(crate) struct Recent {
    /// The numbers and rows of each incarnation's dots, in order. Nearly all dots arrive in order, so they go to the end.
    rows: HashMap<Incarnation, VecDeque<(u64, Bytes)>, FixedState>,
    /// The incarnations of all remembered dots, in the order in which the dots came.
    order: VecDeque<Incarnation>,
}

impl Recent {
    /// Records the row of a dot that this node has assigned or merged. Ignores a dot that arrives far out of order.
    pub(crate) fn note(&mut self, dot: Dot, row: &Bytes) {
        let rows = self.rows.entry(dot.incarnation).or_default();
        let later = rows.iter().rev().take(LATE_MAX + 1).take_while(|(n, _)| *n >= dot.n).count();
        let index = rows.len() - later;
        if later > LATE_MAX || rows.get(index).is_some_and(|(n, _)| *n == dot.n) {
            return;
        }
        rows.insert(index, (dot.n, row.clone()));
        self.order.push_back(dot.incarnation);
        if self.order.len() > RECENT_DOTS_MAX {
            self.forget_oldest();
        }
    }

    fn forget_oldest(&mut self) {
        let Some(incarnation) = self.order.pop_front() else { return };
        let rows = self.rows.get_mut(&incarnation).expect("its dots are remembered");
        rows.pop_front();
        if rows.is_empty() {
            self.rows.remove(&incarnation);
        }
    }

    /// Returns the rows of all `lacking` dots, in order. Returns `None` if one of the dots is not remembered, if its
    /// row does not begin with `prefix`, or if there are more than `max` dots.
    pub(crate) fn rows_of(
        &self,
        lacking: impl Iterator<Item = Interval>,
        prefix: &[u8],
        max: usize,
    ) -> Option<BTreeSet<Bytes>> {
        let mut result = BTreeSet::new();
        let mut dots = 0;
        for run in lacking {
            dots += run.hi - run.lo;
            if dots > max as u64 {
                return None;
            }
            let rows = self.rows.get(&run.incarnation)?;
            let first = rows.partition_point(|(n, _)| *n <= run.lo);
            for (n, index) in (run.lo + 1..=run.hi).zip(first..) {
                let (_, row) =
                    rows.get(index).filter(|(stored_n, row)| *stored_n == n && row.starts_with(prefix))?;
                result.insert(row.clone());
            }
        }
        Some(result)
    }
}

/// How far out of order a dot may arrive and still be recorded, in dots of its incarnation.
const LATE_MAX: usize = 1024;

#[cfg(test)]
mod tests {
    use super::*;

    fn run(lo: u64, hi: u64) -> Interval {
        Interval { incarnation: Incarnation(1), lo, hi }
    }

    #[test]
    fn all_or_nothing_is_found() {
        let mut recent = Recent::default();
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
        let mut recent = Recent::default();
        for n in 1..=RECENT_DOTS_MAX as u64 + 10 {
            recent.note(Dot::new(Incarnation(1), n), &Bytes::from_static(b"row"));
        }
        assert_eq!(recent.rows.values().map(VecDeque::len).sum::<usize>(), RECENT_DOTS_MAX);
        assert_eq!(recent.rows_of([run(0, 1)].into_iter(), b"", 9), None);
    }

    #[test]
    fn dots_are_found_in_whatever_order_they_came() {
        let mut recent = Recent::default();
        for n in [3, 1, 4, 2, 2] {
            recent.note(Dot::new(Incarnation(1), n), &Bytes::from(format!("row {n}")));
        }
        assert_eq!(recent.rows_of([run(0, 4)].into_iter(), b"row", 9).map(|rows| rows.len()), Some(4));
        recent.note(Dot::new(Incarnation(1), 6), &Bytes::from_static(b"row 6"));
        assert_eq!(recent.rows_of([run(3, 6)].into_iter(), b"row", 9), None, "the fifth is not known");
    }
}

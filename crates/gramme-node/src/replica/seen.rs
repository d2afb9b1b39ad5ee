//! The seen clock of a replica: the dots of all writes that the replica has merged. It is kept in memory, and on the
//! disk in one row for each incarnation.

use crate::replica::{Replica, Role};
use crate::store::rows::{self, KIND_SEEN};
use bytes::Bytes;
use gramme_core::limits::SEEN_RANGES_MAX;
use gramme_core::seen::SeenRow;
use gramme_core::{Dot, Incarnation, Record, Seen};

impl Replica {
    /// Replaces the seen clock.
    pub(crate) fn set_seen(&self, seen: Seen) {
        *self.seen.borrow_mut() = seen;
    }

    /// Returns how many runs of consecutive writes the seen clock has, over all incarnations.
    pub(crate) fn seen_runs(&self) -> usize {
        self.seen.borrow().rows().map(|(_, row)| row.ranges().len()).sum()
    }

    /// Returns a 64-bit hash of all writes that this replica has merged.
    pub(crate) fn seen_digest(&self) -> u64 {
        self.seen.borrow().digest()
    }

    /// Adds the dots of a record's siblings to the seen clock.
    pub(crate) fn note_all(&self, record: &Record) {
        let mut seen = self.seen.borrow_mut();
        record.siblings().iter().for_each(|sibling| _ = seen.add(sibling.dot));
    }

    /// Adds dots to the seen clock. Returns the incarnations whose rows have changed.
    pub(crate) fn note_seen(&self, dots: impl IntoIterator<Item = Dot>) -> Vec<Incarnation> {
        let mut seen = self.seen.borrow_mut();
        let mut changed = Vec::new();
        for dot in dots {
            if seen.add(dot) && changed.last() != Some(&dot.incarnation) {
                changed.push(dot.incarnation);
            }
        }
        changed.sort_unstable();
        changed.dedup();
        // Only a home forgets dots. If a fallback forgot some, its hint store could be removed while a home still lacks
        // those writes.
        for &incarnation in changed.iter().filter(|_| self.role == Role::Home) {
            forget_oldest_exceptions(&mut seen, incarnation);
        }
        changed
    }

    /// Adds one dot to a home's seen clock. Returns whether it was new.
    pub(super) fn note_dot(&self, dot: Dot) -> bool {
        let mut seen = self.seen.borrow_mut();
        let is_new = seen.add(dot);
        forget_oldest_exceptions(&mut seen, dot.incarnation);
        is_new
    }

    /// Asserts that the seen clock has a dot that is being stored: otherwise no other home would ever pull that write. A home may have
    /// [forgotten](forget_oldest_exceptions) the dot at once, if its incarnation has very many gaps.
    pub(super) fn assert_seen(&self, dot: Dot) {
        let may_be_shortened =
            |row: &SeenRow| self.role == Role::Home && row.ranges().len() > SEEN_RANGES_MAX / 2;
        let is_seen =
            self.seen().row(dot.incarnation).is_some_and(|row| row.has(dot.n) || may_be_shortened(row));
        // The number 0 names no event, and only a faulty peer can send it.
        assert!(is_seen || dot.n == 0, "the stored dot {dot} is in the seen clock");
    }

    /// The key of the row that stores one incarnation's part of the seen clock.
    pub(crate) fn seen_row_key(&self, incarnation: Incarnation) -> Bytes {
        rows::seen_row(self.partition, KIND_SEEN, incarnation)
    }

    /// The row that stores one incarnation's part of the seen clock.
    pub(crate) fn seen_row(&self, incarnation: Incarnation) -> (Bytes, Bytes) {
        let seen = self.seen.borrow();
        let empty = SeenRow::default();
        let value = rows::encode_seen(seen.row(incarnation).unwrap_or(&empty), self.hlc.borrow().last());
        (self.seen_row_key(incarnation), value)
    }
}

/// Shortens a row that has more than [`SEEN_RANGES_MAX`] runs: keeps the first run, which is the base, and the newest
/// [`SEEN_RANGES_MAX`] / 2 runs.
pub(crate) fn forget_oldest_exceptions(seen: &mut Seen, incarnation: Incarnation) {
    let Some(runs) = seen.row(incarnation).map(SeenRow::ranges).filter(|runs| runs.len() > SEEN_RANGES_MAX)
    else {
        return;
    };
    let newer = &runs[runs.len() - SEEN_RANGES_MAX / 2..];
    let kept = SeenRow::from_ranges(runs[..1].iter().chain(newer).copied());
    seen.set_row(incarnation, kept);
}

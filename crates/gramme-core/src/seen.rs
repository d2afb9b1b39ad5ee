//! The seen clock of one partition replica: the dots of all writes that the replica has merged.
//!
//! For each incarnation it has a row of ranges of sequence numbers. Usually this is a single range from 0, the *base*. Ranges above a hole
//! are *exceptions*. When a node merges data, it stores the changed row in the same batch. So a dot is in the seen clock if and only if the
//! store has a state with that dot in its causal history (`docs/protocol/deletes.md` builds on this).
//!
//! A replica adds a dot only when it has merged the write or a state that replaced it.

use crate::clock::{ADDED_SINGLY_MAX, Clock, Interval};
use crate::codec::{BadBytes, Reader, Writer};
use crate::frontier::Frontier;
use crate::id::{Dot, Incarnation};
use alloc::collections::BTreeMap;
use alloc::vec::Vec;

/// The dots that a partition replica has merged.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Seen {
    rows: BTreeMap<Incarnation, SeenRow>,
}

/// The sequence numbers of one incarnation: disjoint ascending ranges `(lo, hi]` that do not touch.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct SeenRow {
    ranges: Vec<(u64, u64)>,
}

impl SeenRow {
    /// Returns a row of these ranges, which may come in any order.
    pub fn from_ranges(ranges: impl IntoIterator<Item = (u64, u64)>) -> SeenRow {
        let mut ranges: Vec<(u64, u64)> = ranges.into_iter().collect();
        // Sorted, so that `add` appends each range at the end instead of inserting it.
        ranges.sort_unstable();
        let mut row = SeenRow { ranges: Vec::with_capacity(ranges.len()) };
        ranges.iter().for_each(|&(lo, hi)| _ = row.add(lo, hi));
        row
    }

    /// Returns the ranges in ascending order.
    pub fn ranges(&self) -> &[(u64, u64)] {
        &self.ranges
    }

    /// Returns the greatest number up to which nothing is missing; 0 if number 1 is missing.
    pub fn base(&self) -> u64 {
        self.ranges.first().filter(|range| range.0 == 0).map_or(0, |range| range.1)
    }

    pub fn top(&self) -> u64 {
        self.ranges.last().map_or(0, |range| range.1)
    }

    pub fn has(&self, n: u64) -> bool {
        let after = self.ranges.partition_point(|range| range.0 < n);
        after > 0 && n <= self.ranges[after - 1].1
    }

    /// Whether this row has every number from `first` to `last`, both included.
    pub fn has_all(&self, first: u64, last: u64) -> bool {
        self.ranges.iter().any(|&(lo, hi)| lo < first && last <= hi)
    }

    /// Whether this row has everything that `other` has.
    pub fn contains(&self, other: &SeenRow) -> bool {
        other.ranges.iter().all(|&(lo, hi)| {
            let after = self.ranges.partition_point(|range| range.0 <= lo);
            after > 0 && hi <= self.ranges[after - 1].1
        })
    }

    /// Adds everything that `other` has.
    pub fn join(&mut self, other: &SeenRow) {
        if other.ranges.len() > ADDED_SINGLY_MAX {
            *self = SeenRow::from_ranges(self.ranges.iter().chain(&other.ranges).copied());
            return;
        }
        for &(lo, hi) in &other.ranges {
            self.add(lo, hi);
        }
    }

    /// Adds `lo + 1 ..= hi`, and returns whether anything was new.
    pub fn add(&mut self, lo: u64, hi: u64) -> bool {
        if lo >= hi {
            return false;
        }
        let at = self.ranges.partition_point(|range| range.1 < lo);
        let end = at + self.ranges[at..].partition_point(|range| range.0 <= hi);
        if at == end {
            self.ranges.insert(at, (lo, hi));
            return true;
        }
        let merged = (lo.min(self.ranges[at].0), hi.max(self.ranges[end - 1].1));
        if end == at + 1 && merged == self.ranges[at] {
            return false;
        }
        self.ranges[at] = merged;
        self.ranges.drain(at + 1..end);
        true
    }

    /// Returns the ranges `(lo, hi]` of `other` that this row lacks.
    pub fn lacking<'a>(&'a self, other: &'a SeenRow) -> impl Iterator<Item = (u64, u64)> + 'a {
        other.ranges.iter().flat_map(move |&(lo, hi)| {
            let from = self.ranges.partition_point(|range| range.1 <= lo);
            let mine = self.ranges[from..].iter().copied().take_while(move |range| range.0 < hi);
            let mut at = lo;
            mine.chain([(hi, hi)]).filter_map(move |(from, to)| {
                let gap = (at, from.min(hi));
                at = at.max(to);
                (gap.0 < gap.1).then_some(gap)
            })
        })
    }
}

impl SeenRow {
    pub(crate) fn hash_into(&self, incarnation: Incarnation, hash: &mut xxhash_rust::xxh3::Xxh3) {
        hash.update(&incarnation.0.to_le_bytes());
        hash.update(&(self.ranges.len() as u64).to_le_bytes());
        for (lo, hi) in &self.ranges {
            hash.update(&lo.to_le_bytes());
            hash.update(&hi.to_le_bytes());
        }
    }
}

impl Seen {
    /// Returns the seen clock of a replica that has merged nothing.
    pub const fn new() -> Seen {
        Seen { rows: BTreeMap::new() }
    }

    /// Whether the replica has merged the write with this dot.
    pub fn has(&self, dot: Dot) -> bool {
        self.rows.get(&dot.incarnation).is_some_and(|row| row.has(dot.n))
    }

    /// Adds a dot, and returns whether it was new. Events are numbered from 1, so a dot with number 0 adds nothing.
    pub fn add(&mut self, dot: Dot) -> bool {
        self.rows.entry(dot.incarnation).or_default().add(dot.n.saturating_sub(1), dot.n)
    }

    /// Adds everything that `other` has.
    pub fn join(&mut self, other: &Seen) {
        for (incarnation, row) in &other.rows {
            self.rows.entry(*incarnation).or_default().join(row);
        }
    }

    pub fn row(&self, incarnation: Incarnation) -> Option<&SeenRow> {
        self.rows.get(&incarnation)
    }

    pub fn set_row(&mut self, incarnation: Incarnation, row: SeenRow) {
        self.rows.insert(incarnation, row);
    }

    /// Returns all rows in ascending order of incarnation.
    pub fn rows(&self) -> impl Iterator<Item = (Incarnation, &SeenRow)> {
        self.rows.iter().map(|(incarnation, row)| (*incarnation, row))
    }

    /// Returns the base of each incarnation as a frontier. The replica reports this frontier to the other homes once
    /// all of it is durable.
    pub fn bases(&self) -> Frontier {
        Frontier::from_bases(self.rows.iter().map(|(&incarnation, row)| (incarnation, row.base())))
    }

    /// Whether the replica has merged nothing.
    pub fn is_empty(&self) -> bool {
        self.rows.values().all(|row| row.ranges.is_empty())
    }

    /// Whether this clock has everything that `other` has.
    pub fn contains(&self, other: &Seen) -> bool {
        self.lacking(other).next().is_none()
    }

    /// Returns the intervals that `other` has and this clock lacks.
    pub fn lacking<'a>(&'a self, other: &'a Seen) -> impl Iterator<Item = Interval> + 'a {
        static NOTHING: SeenRow = SeenRow { ranges: Vec::new() };
        other.rows.iter().flat_map(move |(&incarnation, row)| {
            let mine = self.rows.get(&incarnation).unwrap_or(&NOTHING);
            mine.lacking(row).map(move |(lo, hi)| Interval { incarnation, lo, hi })
        })
    }

    /// Returns how many dots `other` has and this clock lacks, or `u64::MAX` if there are more.
    pub fn count_lacking(&self, other: &Seen) -> u64 {
        self.lacking(other).fold(0, |count, interval| count.saturating_add(interval.hi - interval.lo))
    }

    /// Removes everything that the clock of a record covers. This is for a record that arrived damaged: the replica has
    /// not merged the writes that the record should have shown.
    pub fn remove(&mut self, clock: &Clock) {
        for intervals in clock.intervals().chunk_by(|one, next| one.incarnation == next.incarnation) {
            if let Some(row) = self.rows.get_mut(&intervals[0].incarnation) {
                let gone =
                    SeenRow { ranges: intervals.iter().map(|interval| (interval.lo, interval.hi)).collect() };
                row.ranges = gone.lacking(row).collect();
            }
        }
    }

    /// Returns this clock without the dots that a frontier covers.
    pub fn above(mut self, frontier: &Frontier) -> Seen {
        let covered = frontier.bases().iter().map(|&(incarnation, hi)| Interval { incarnation, lo: 0, hi });
        self.remove(&Clock::from_intervals(covered));
        self.rows.retain(|_, row| !row.ranges.is_empty());
        self
    }

    /// Returns a 64-bit hash of all dots in the clock. Two clocks with different dots almost never have the same hash.
    pub fn digest(&self) -> u64 {
        let mut hash = xxhash_rust::xxh3::Xxh3::new();
        for (incarnation, row) in self.rows.iter().filter(|(_, row)| !row.ranges.is_empty()) {
            row.hash_into(*incarnation, &mut hash);
        }
        hash.digest()
    }
}

/// Appends a seen clock.
pub fn write_seen(w: &mut Writer, seen: &Seen) {
    let rows = || seen.rows().filter(|(_, row)| !row.ranges.is_empty());
    w.varint(rows().count() as u64);
    for (incarnation, row) in rows() {
        w.u64(incarnation.0);
        write_row(w, row);
    }
}

/// Appends the row of one incarnation.
pub fn write_row(w: &mut Writer, row: &SeenRow) {
    w.varint(row.ranges.len() as u64);
    let mut at = 0;
    for &(lo, hi) in &row.ranges {
        w.varint(lo - at);
        w.varint(hi - lo);
        at = hi;
    }
}

pub fn read_seen(r: &mut Reader<'_>) -> Result<Seen, BadBytes> {
    let count = r.count_of(ROW_BYTES_MIN)?;
    let rows = r.list(count, |r| Ok((Incarnation(r.u64()?), read_row(r)?)))?;
    let is_valid =
        rows.windows(2).all(|pair| pair[0].0 < pair[1].0) && rows.iter().all(|row| row.1.top() > 0);
    if is_valid { Ok(Seen { rows: rows.into_iter().collect() }) } else { Err(BadBytes::Malformed) }
}

pub fn read_row(r: &mut Reader<'_>) -> Result<SeenRow, BadBytes> {
    let count = r.count_of(RANGE_BYTES_MIN)?;
    let mut at = 0u64;
    let ranges = r.list(count, |r| {
        let lo = at.checked_add(r.varint()?).ok_or(BadBytes::Malformed)?;
        let hi = lo.checked_add(r.varint()?).ok_or(BadBytes::Malformed)?;
        let is_apart = lo > at || at == 0;
        at = hi;
        if is_apart && lo < hi { Ok((lo, hi)) } else { Err(BadBytes::Malformed) }
    })?;
    Ok(SeenRow { ranges })
}

/// The minimum encoded sizes of one incarnation's row, and of one range.
const ROW_BYTES_MIN: usize = 11;
const RANGE_BYTES_MIN: usize = 2;

#[cfg(test)]
mod tests {
    use super::*;

    fn seen_of(rows: &[(u64, &[(u64, u64)])]) -> Seen {
        let mut seen = Seen::new();
        for &(incarnation, ranges) in rows {
            seen.set_row(Incarnation(incarnation), SeenRow::from_ranges(ranges.iter().copied()));
        }
        seen
    }

    /// WAIT once counted a home that had missed a write but received the next one.
    #[test]
    fn the_number_just_below_a_range_is_missing() {
        let row = SeenRow::from_ranges([(0, 4), (5, 9)]);
        assert!(row.has_all(1, 4) && row.has_all(6, 9));
        assert!(!row.has_all(5, 5) && !row.has_all(5, 6) && !row.has_all(4, 6) && !row.has_all(9, 10));
    }

    #[test]
    fn what_one_lacks_of_another_is_exact() {
        let (mine, theirs) =
            (seen_of(&[(1, &[(0, 5), (7, 9)])]), seen_of(&[(1, &[(0, 12)]), (2, &[(3, 4)])]));
        let lacking: Vec<(u64, u64, u64)> = mine
            .lacking(&theirs)
            .map(|interval| (interval.incarnation.0, interval.lo, interval.hi))
            .collect();
        assert_eq!(lacking, [(1, 5, 7), (1, 9, 12), (2, 3, 4)]);
        assert_eq!((mine.count_lacking(&theirs), theirs.count_lacking(&mine)), (6, 0));
        assert!(theirs.contains(&mine) && !mine.contains(&theirs));
    }

    #[test]
    fn every_pair_of_small_rows_agrees_with_counting() {
        let row = |bits: u32| SeenRow::from_ranges((0..6).filter(|n| bits >> n & 1 == 1).map(|n| (n, n + 1)));
        for (a, b) in (0..64u32).flat_map(|a| (0..64u32).map(move |b| (a, b))) {
            let (mut mine, mut theirs) = (Seen::new(), Seen::new());
            mine.set_row(Incarnation(1), row(a));
            theirs.set_row(Incarnation(1), row(b));
            assert_eq!(mine.count_lacking(&theirs), u64::from((b & !a).count_ones()), "{a:b} and {b:b}");
            let gone =
                row(b).ranges.into_iter().map(|(lo, hi)| Interval { incarnation: Incarnation(1), lo, hi });
            mine.remove(&Clock::from_intervals(gone));
            assert_eq!(mine.row(Incarnation(1)), Some(&row(a & !b)), "{a:b} without {b:b}");
        }
    }

    #[test]
    fn digests_are_equal_exactly_when_the_dots_are() {
        let seen = seen_of(&[(1, &[(0, 5)]), (2, &[])]);
        assert_eq!(seen.digest(), seen_of(&[(1, &[(0, 5)])]).digest(), "an empty row says nothing");
        assert_ne!(seen.digest(), seen_of(&[(1, &[(0, 6)])]).digest());
        assert_ne!(seen.digest(), seen_of(&[(2, &[(0, 5)])]).digest());
    }

    #[test]
    fn it_reads_as_it_was_written_and_refuses_disorder() {
        let seen = seen_of(&[(3, &[(0, 5), (7, 300)]), (9, &[(1, 2)]), (10, &[])]);
        let mut w = Writer::new();
        write_seen(&mut w, &seen);
        let bytes = w.into_bytes();
        let read = read_seen(&mut Reader::new(&bytes)).expect("what was written reads");
        assert!(read.contains(&seen) && seen.contains(&read));
        for cut in 0..bytes.len() {
            assert!(read_seen(&mut Reader::new(&bytes[..cut])).is_err(), "cut at {cut}");
        }
        let twice = [&[2], &bytes[1..14], &bytes[1..14]].concat();
        assert!(read_seen(&mut Reader::new(&twice)).is_err(), "an incarnation must not occur twice");
    }

    #[test]
    fn bases_are_what_is_contiguous_from_the_first() {
        let seen = seen_of(&[(1, &[(0, 5), (7, 9)]), (2, &[(1, 3)])]);
        assert_eq!(seen.bases(), Frontier::from_bases([(Incarnation(1), 5)]));
    }
}

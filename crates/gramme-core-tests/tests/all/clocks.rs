//! Tests clocks and seen clocks against the simplest model: a set of dots.

use crate::common::{cases, clock_of, dot};
use gramme_core::seen::SeenRow;
use gramme_core::{Clock, Dot, Incarnation, Interval, Seen};
use proptest::prelude::*;
use std::collections::BTreeSet;

const INCARNATIONS: u64 = 3;
const EVENTS: u64 = 24;

fn ranges() -> impl Strategy<Value = Vec<(u64, u64, u64)>> {
    proptest::collection::vec(
        (1..=INCARNATIONS, 0..EVENTS, 0..6u64).prop_map(|(i, lo, len)| (i, lo, lo + len)),
        0..12,
    )
}

fn oracle(ranges: &[(u64, u64, u64)]) -> BTreeSet<Dot> {
    ranges.iter().flat_map(|&(i, lo, hi)| (lo + 1..=hi).map(move |n| dot(i, n))).collect()
}

fn all_dots() -> impl Iterator<Item = Dot> {
    (0..=INCARNATIONS + 1).flat_map(|i| (0..EVENTS + 8).map(move |n| dot(i, n)))
}

fn clock(ranges: &[(u64, u64, u64)]) -> Clock {
    let mut clock = Clock::new();
    for &(i, lo, hi) in ranges {
        clock.add(Incarnation(i), lo, hi);
    }
    clock
}

fn seen(ranges: &[(u64, u64, u64)]) -> Seen {
    let mut seen = Seen::new();
    for dot in oracle(ranges) {
        seen.add(dot);
    }
    seen
}

fn assert_normal(clock: &Clock) {
    assert!(clock.intervals().iter().all(|i| i.lo < i.hi), "no empty run: {clock:?}");
    let apart = |a: &Interval, b: &Interval| {
        a.incarnation < b.incarnation || a.incarnation == b.incarnation && a.hi < b.lo
    };
    assert!(clock.intervals().windows(2).all(|w| apart(&w[0], &w[1])), "ascending and apart: {clock:?}");
}

proptest! {
    #![proptest_config(cases(2000))]

    #[test]
    fn a_clock_is_a_set_of_events(mine in ranges(), theirs in ranges()) {
        let (mut a, b) = (clock(&mine), clock(&theirs));
        let (mut set, other) = (oracle(&mine), oracle(&theirs));
        assert_normal(&a);
        for d in all_dots() {
            prop_assert_eq!(a.covers(d), set.contains(&d), "{:?} in {:?}", d, a);
        }
        prop_assert_eq!(a.contains(&b), other.is_subset(&set));
        prop_assert_eq!(a.is_empty(), set.is_empty());
        for i in 0..=INCARNATIONS + 1 {
            let last = set.iter().filter(|d| d.incarnation.0 == i).map(|d| d.n).max();
            prop_assert_eq!(a.last_of(Incarnation(i)).map(|interval| interval.hi), last);
            let theirs = other.iter().filter(|d| d.incarnation.0 == i).map(|d| d.n).max();
            prop_assert_eq!(a.is_behind_on(Incarnation(i), &b), theirs > last);
        }
        let intervals = mine.iter().map(|&(i, lo, hi)| Interval { incarnation: Incarnation(i), lo, hi });
        prop_assert_eq!(&Clock::from_intervals(intervals), &a, "however it was built");
        let dots: Vec<Dot> = other.iter().copied().collect();
        let mut difference = a.clone();
        difference.subtract(&dots);
        assert_normal(&difference);
        for d in all_dots() {
            prop_assert_eq!(difference.covers(d), set.contains(&d) && !other.contains(&d), "{:?} in {:?}", d, difference);
        }
        let mut ba = b.clone();
        ba.join(&a);
        a.join(&b);
        set.extend(other);
        assert_normal(&a);
        prop_assert_eq!(&a, &ba, "commutative");
        prop_assert_eq!(&a, &clock(&[mine, theirs].concat()));
        for d in all_dots() {
            prop_assert_eq!(a.covers(d), set.contains(&d));
        }
    }

    #[test]
    fn a_seen_clock_is_a_set_of_events(mine in ranges(), theirs in ranges()) {
        let (mut a, b) = (seen(&mine), seen(&theirs));
        let (mut set, other) = (oracle(&mine), oracle(&theirs));
        let mut ba = b.clone();
        ba.join(&a);
        a.join(&b);
        set.extend(other);
        prop_assert_eq!(&a, &ba);
        for d in all_dots() {
            prop_assert_eq!(a.has(d), set.contains(&d));
            prop_assert_eq!(a.clone().add(d), d.n > 0 && !set.contains(&d), "says whether it was new");
        }
        for i in 1..=INCARNATIONS {
            let base = (1..).take_while(|&n| set.contains(&dot(i, n))).last().unwrap_or(0);
            let top = set.iter().filter(|d| d.incarnation.0 == i).map(|d| d.n).max().unwrap_or(0);
            let row = a.row(Incarnation(i)).cloned().unwrap_or_default();
            prop_assert_eq!((row.base(), row.top()), (base, top));
            prop_assert!(row.ranges().windows(2).all(|w| w[0].1 < w[1].0), "runs do not touch: {:?}", row);
            prop_assert_eq!(a.bases().base(Incarnation(i)), base);
            let mut backwards = row.ranges().to_vec();
            backwards.reverse();
            prop_assert_eq!(SeenRow::from_ranges(backwards), row);
        }
    }
}

#[test]
fn a_seen_row_put_back_from_the_store_is_the_row_that_it_was() {
    let seen = seen(&[(1, 0, 5), (1, 8, 9), (2, 3, 4)]);
    let mut back = Seen::new();
    for (incarnation, row) in seen.rows() {
        back.set_row(incarnation, SeenRow::from_ranges(row.ranges().iter().copied()));
    }
    assert_eq!(back, seen);
}

/// Every third number, plus a range over some of them. This covers both kinds of join: few ranges are inserted one by one, many are sorted.
#[test]
fn long_clocks_join_to_what_their_runs_add_up_to() {
    let every_third =
        |first: u64, count: u64| (0..count).map(move |n| (1 + n % 2, first + 3 * n, first + 3 * n + 1));
    for (count, begin) in [(0, 0), (1, 4), (8, 3), (9, 2), (40, 1), (70, 0)] {
        let mine: Vec<_> = every_third(0, 50).collect();
        let theirs: Vec<_> = every_third(begin, count).chain([(1, 20, 20 + count)]).collect();
        let all = [mine.clone(), theirs.clone()].concat();
        let mut joined = clock(&mine);
        joined.join(&clock(&theirs));
        assert_normal(&joined);
        assert_eq!(joined, clock(&all), "{count} runs from {begin}");
        let mut joined = seen(&mine);
        joined.join(&seen(&theirs));
        assert_eq!(joined, seen(&all), "{count} runs from {begin}");
    }
}

/// Two peers have each seen every other write. A join that inserts range by range shifts all later ranges each time, and would take many
/// seconds here.
#[test]
fn a_peer_with_very_many_holes_costs_no_more_than_reading_its_clock() {
    const HOLES: u64 = 1 << 17;
    let row = |first: u64| SeenRow::from_ranges((0..HOLES).rev().map(|n| (first + 2 * n, first + 2 * n + 1)));
    let (mut mine, theirs) = (row(0), row(1));
    mine.join(&theirs);
    assert_eq!(mine.ranges(), [(0, 2 * HOLES)]);
    let clock = |first: u64| {
        let interval = |n| Interval { incarnation: Incarnation(1), lo: first + 4 * n, hi: first + 4 * n + 1 };
        Clock::from_intervals((0..HOLES / 4).map(interval))
    };
    let (mut mine, theirs) = (clock(0), clock(2));
    mine.join(&theirs);
    assert_eq!((mine.intervals().len() as u64, mine.span()), (HOLES / 2, HOLES / 2));
    let dots: Vec<Dot> =
        theirs.intervals().iter().map(|interval| Dot::new(interval.incarnation, interval.hi)).collect();
    mine.subtract(&dots);
    assert_eq!(mine, clock(0));
}

#[test]
fn number_0_names_no_event() {
    let mut clock = Clock::new();
    clock.add_dot(dot(1, 0));
    assert!(clock.is_empty() && clock_of(dot(1, 0)).is_empty() && !clock.covers(dot(1, 0)));
    assert!(!Seen::new().add(dot(1, 0)));
}

#[test]
fn the_greatest_numbers_overflow_nothing() {
    let last = dot(u64::MAX, u64::MAX);
    let mut clock = clock_of(last);
    clock.add(last.incarnation, 0, u64::MAX);
    assert!(clock.covers(last) && clock.covers(dot(u64::MAX, 1)));
    assert_eq!(clock.intervals().len(), 1);
    let mut seen = Seen::new();
    assert!(seen.add(last) && seen.has(last));
    for incarnation in 1..=2 {
        seen.set_row(Incarnation(incarnation), SeenRow::from_ranges([(0, u64::MAX)]));
    }
    assert_eq!(Seen::new().count_lacking(&seen), u64::MAX, "more than can be counted");
}

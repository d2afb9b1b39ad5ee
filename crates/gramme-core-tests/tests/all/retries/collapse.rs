//! Compares `collapse_retries` with a naive implementation of its rule.

use crate::common::{dot, sibling};
use gramme_core::record::Spent;
use gramme_core::{Clock, Dot, Incarnation, Record, Sibling, Stamp};

/// Returns the dots of the siblings that stay, found by comparing every sibling with every other.
fn kept_by_naive_rule(record: &Record) -> Vec<Dot> {
    let (siblings, spent) = (record.siblings(), record.spent().iter().collect::<Vec<Spent>>());
    let is_attempt_at = |s: &Sibling, p: &Spent| (s.request, s.checksum) == (p.request, p.checksum);
    let last_copy = |(at, s): &(usize, &Sibling)| {
        !siblings[at + 1..].iter().any(|later| is_attempt_at(later, &s.spent()))
    };
    let writes: Vec<&Sibling> = siblings.iter().enumerate().filter(last_copy).map(|(_, s)| s).collect();
    let overwrite_of =
        |s: &Sibling| spent.iter().filter(|p| is_attempt_at(s, p)).max_by_key(|p| (p.was_read, p.stamp));
    let is_present = |stamp: Stamp| writes.iter().any(|s| overwrite_of(s).is_none() && s.stamp == stamp);
    let has_replaced_what_is_gone = |s: &Sibling| {
        let is_gone = |p: &Spent| !writes.iter().any(|other| is_attempt_at(other, p));
        spent.iter().any(|p| !p.was_read && p.stamp == s.stamp && is_gone(p))
    };
    let stays = |s: &&&Sibling| {
        overwrite_of(s).is_none_or(|by| !by.was_read && !is_present(by.stamp)) || has_replaced_what_is_gone(s)
    };
    let kept: Vec<Dot> = writes.iter().filter(stays).map(|s| s.dot).collect();
    let last =
        writes.iter().max_by_key(|s| (overwrite_of(s).map(|by| by.stamp), s.stamp, s.dot)).map(|s| s.dot);
    if kept.is_empty() { last.into_iter().collect() } else { kept }
}

#[test]
fn the_quick_way_to_collapse_keeps_what_the_plain_rule_keeps() {
    let mut seed = 1u64;
    let mut below = move |end: u64| {
        seed = seed.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1_442_695_040_888_963_407);
        (seed >> 33) % end
    };
    let mut removals = 0;
    for _ in 0..4_000 {
        let (writes, stamps) = (1 + below(12), 1 + below(12));
        let siblings: Vec<Sibling> = (1..=below(9))
            .map(|n| Sibling { stamp: Stamp(below(stamps)), ..sibling(dot(1, n), below(writes).into(), "v") })
            .collect();
        let spent =
            |write: Sibling, stamp, was_read| Spent { stamp: Stamp(stamp), was_read, ..write.spent() };
        let spent: Vec<Spent> = (0..below(9))
            .map(|_| spent(sibling(dot(1, 1), below(writes).into(), "v"), below(stamps), below(2) == 0))
            .collect();
        let mut clock = Clock::new();
        clock.add(Incarnation(1), 0, 9);
        let mut record = Record::from_parts(clock, siblings, spent).expect("sound parts");
        let (before, kept) = (record.siblings().len(), kept_by_naive_rule(&record));
        let has_removed = record.collapse_retries();
        assert_eq!(has_removed, record.siblings().len() < before);
        assert_eq!(record.siblings().iter().map(|s| s.dot).collect::<Vec<Dot>>(), kept);
        removals += u32::from(has_removed);
    }
    assert!(removals > 1_000, "{removals} records had something to remove");
}

/// A peer may send a record with any number of siblings. Comparing all pairs would take minutes.
#[test]
fn a_record_with_very_many_siblings_collapses_as_one_with_few() {
    const SIBLINGS: u64 = 50_000;
    let mut clock = Clock::new();
    clock.add(Incarnation(1), 0, SIBLINGS);
    let twice = |n: u64| sibling(dot(1, n), (n % (SIBLINGS / 2)).into(), "v");
    let mut record =
        Record::from_parts(clock, (1..=SIBLINGS).map(twice).collect(), Vec::new()).expect("sound parts");
    assert!(record.collapse_retries());
    let dots: Vec<u64> = record.siblings().iter().map(|s| s.dot.n).collect();
    assert_eq!(
        dots,
        (SIBLINGS / 2 + 1..=SIBLINGS).collect::<Vec<u64>>(),
        "of two copies the later one stays"
    );
}

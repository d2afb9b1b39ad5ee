//! Increments of an element that is concurrently removed.

use super::site::{Site, Type, merged, settle};
use crate::common::{cases, plant_requested_fault};
use gramme_core::collection::{EditOp, Kind};
use gramme_core::counter::parse_integer;
use proptest::prelude::*;
use std::collections::BTreeSet;

#[derive(Clone, Copy, Debug)]
enum Step {
    /// Adds this amount, this many times.
    Add(i64, usize),
    Remove,
    Delete,
    /// Replaces the whole collection, as RENAME or ZUNIONSTORE do.
    Clear,
    Receive(usize),
    MergeSiblings,
    Settle,
}

fn step() -> impl Strategy<Value = Step> {
    prop_oneof![
        6 => (-999..999_i64, prop_oneof![Just(1), Just(20)]).prop_map(|(by, times)| Step::Add(by, times)),
        3 => prop_oneof![Just(Step::Remove), Just(Step::Delete), Just(Step::Clear)],
        6 => (0..3_usize).prop_map(Step::Receive),
        1 => Just(Step::MergeSiblings),
        2 => Just(Step::Settle),
    ]
}

fn add(site: &mut Site, fields: std::ops::Range<usize>, by: i64) {
    site.edit(10, false, fields.map(|field| (field.to_string(), EditOp::Sum(by))));
}

fn total(site: &Site, field: usize) -> Option<i64> {
    Some(parse_integer(&site.elements(1000)?.get(field.to_string().as_bytes())?).expect("a number"))
}

proptest! {
    #![proptest_config(cases(64))]

    /// The total is the sum of exactly those increments that no removal has seen.
    #[test]
    fn a_removed_total_does_not_return(
        kind in prop_oneof![Just(Kind::Hash), Just(Kind::Sorted)],
        is_large in prop::bool::weighted(0.1),
        base in prop::option::of(0..999_i64),
        steps in prop::collection::vec((0..3_usize, step()), 1..40),
    ) {
        plant_requested_fault();
        let other = ("x".repeat(if is_large { 8200 } else { 1 }), EditOp::Value("0".into()));
        let set = base.map(|base| ("0".to_string(), EditOp::Value(base.to_string().into())));
        let mut sites = Site::sharing(Type::Totals(kind), |site| site.edit(5, false, set.into_iter().chain([other.clone()])));
        let mut live: BTreeSet<(usize, i64)> = base.map(|base| (0, base)).into_iter().collect();
        let mut seen = [(); 3].map(|()| live.clone());
        for (number, (at, step)) in (1..).zip(steps) {
            match step {
                Step::Add(by, times) => {
                    (0..times).for_each(|_| add(&mut sites[at], 0..1, by));
                    live.insert((number, by * times as i64));
                    seen[at].insert((number, by * times as i64));
                }
                Step::Remove => sites[at].edit(10, false, [("0".to_string(), EditOp::Remove)]),
                Step::Delete => sites[at].delete(10),
                Step::Clear => sites[at].edit(10, true, [other.clone()]),
                Step::Receive(from) => {
                    sites[at] = merged(&[sites[at].clone(), sites[from].clone()]);
                    seen[at] = &seen[at] | &seen[from];
                }
                Step::MergeSiblings => sites[at].merge_siblings(),
                Step::Settle => {
                    settle(&mut sites);
                    seen.fill(live.clone());
                }
            }
            if matches!(step, Step::Remove | Step::Delete | Step::Clear) {
                live = &live - &seen[at];
            }
            let expected = live.iter().map(|&(_, amount)| amount).reduce(|sum, amount| sum + amount);
            prop_assert_eq!(total(&merged(&sites), 0), expected, "step {}", number);
        }
    }
}

/// A delete cannot remember every total, so most must be found among the checkpoints.
#[test]
fn no_total_of_a_large_leaderboard_returns() {
    plant_requested_fault();
    let mut sites =
        Site::sharing(Type::Totals(Kind::Sorted), |site| (0..20).for_each(|_| add(site, 0..300, 50)));
    settle(&mut sites);
    let [mut eu, mut us, _] = sites;
    (0..20).for_each(|_| add(&mut eu, 0..100, 7));
    us.receive(&eu);
    us.delete(20);
    assert!(us.record.content_bytes() < 4000);
    (0..20).for_each(|_| add(&mut eu, 0..300, 1));
    let all = merged(&[us, eu]).elements(30).expect("a sorted set");
    assert_eq!((all.below(20.0, false), all.below(20.0, true), all.len()), (0, 300, 300));
}

#[test]
fn a_busy_total_that_has_expired_does_not_return() {
    for buries in [false, true] {
        let [mut eu, mut us, _] =
            Site::sharing(Type::Totals(Kind::Hash), |site| (0..20).for_each(|_| add(site, 0..1, 50)));
        us.set_ttl(20, Some(100));
        us.tombstone_expired(if buries { 100 } else { 99 });
        (0..20).for_each(|_| eu.edit(200, false, [("0".to_string(), EditOp::Sum(1))]));
        assert_eq!(total(&merged(&[us, eu]), 0), Some(20));
    }
}

#[test]
fn removed_totals_are_forgotten_once_all_homes_have_seen_the_removal() {
    let mut sites = Site::sharing(Type::Totals(Kind::Hash), |site| add(site, 0..100, 1));
    sites[1].delete(20);
    add(&mut sites[1], 0..1, 1);
    assert!(sites[1].record.content_bytes() > 1000);
    settle(&mut sites);
    add(&mut sites[1], 0..1, 1);
    assert!(sites[1].record.content_bytes() < 100);
}

#[test]
fn folding_runs_loses_no_concurrent_increment_and_undoes_no_delete() {
    plant_requested_fault();
    let mut sites = Site::sharing(Type::Totals(Kind::Hash), |_| {});
    sites.iter_mut().for_each(|site| add(site, 0..1, 1000));
    settle(&mut sites);
    let [mut folding, mut deleting, mut adding] = sites;
    adding.frontier = Some(Default::default());
    add(&mut folding, 0..1, 1);
    assert!(folding.elements(20).expect("a hash").versions().all(|(_, versions)| versions.len() == 2));
    add(&mut adding, 0..1, 10);
    deleting.delete(20);
    let both = merged(&[folding, adding]);
    assert_eq!((total(&both, 0), total(&merged(&[both, deleting]), 0)), (Some(3011), Some(11)));
}

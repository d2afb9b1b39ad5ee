//! The law of a write that several coordinators apply (`docs/protocol/data-types.md#removals`).

use super::site::{Site, Type, merged};
use crate::common::cases;
use gramme_core::collection::{Attempt, EditOp, Kind};
use gramme_core::{Frontier, Incarnation, RequestId};
use proptest::prelude::*;

fn add(site: &mut Site, now_ms: u64, name: &str, request: u128, attempt: Attempt) {
    site.attempt = Some((RequestId(request), attempt));
    site.edit(now_ms, false, [(name.to_string(), EditOp::Value("1".into()))]);
}

fn has(sites: &[Site], name: &str) -> bool {
    merged(sites).elements(1000).is_some_and(|all| all.contains(name.as_bytes()))
}

/// Returns a collection with the marks of two attempts, and of a deleted field.
pub(crate) fn record_with_marks() -> gramme_core::Record {
    let mut sites = Site::sharing(Type::Small(Kind::Hash), |_| {});
    add(&mut sites[0], 10, "pen", 7, Attempt::First);
    add(&mut sites[1], 20, "pen", 7, Attempt::Retry);
    sites[1].edit(30, false, [("pen".to_string(), EditOp::Remove)]);
    merged(&sites).record
}

#[test]
fn a_reused_request_id_removes_nothing() {
    let mut sites = Site::sharing(Type::Small(Kind::Hash), |_| {});
    add(&mut sites[0], 10, "pen", 7, Attempt::First);
    add(&mut sites[1], 20, "ink", 7, Attempt::Retry);
    assert!(has(&sites, "pen") && has(&sites, "ink"));
}

#[test]
fn a_late_attempt_does_not_undo_the_removal_that_its_coordinator_has_seen() {
    let mut sites = Site::sharing(Type::Small(Kind::Hash), |_| {});
    add(&mut sites[0], 10, "pen", 7, Attempt::First);
    sites[0].delete(20);
    add(&mut sites[0], 30, "ink", 8, Attempt::First);
    add(&mut sites[0], 40, "pen", 7, Attempt::Retry);
    assert!(!has(&sites, "pen") && has(&sites, "ink"));
}

fn add_many(site: &mut Site, requests: std::ops::Range<u64>, attempt: Attempt) {
    requests.for_each(|request| add(site, request, &format!("{}", request % 50), request.into(), attempt));
}

/// The marks of first attempts used to be dropped oldest first, although the oldest are the ones that were retried elsewhere.
#[test]
fn an_addition_from_the_beginning_of_a_long_outage_does_not_return_after_its_removal() {
    let mut sites = Site::sharing(Type::Small(Kind::Hash), |_| {});
    add_many(&mut sites[0], 1..100, Attempt::First);
    add(&mut sites[0], 100, "pen", 100, Attempt::First);
    add(&mut sites[1], 101, "pen", 100, Attempt::Retry);
    add_many(&mut sites[0], 101..120, Attempt::First);
    add_many(&mut sites[0], 120..500, Attempt::FirstDuringOutage);
    sites[0].edit(500, false, [("pen".to_string(), EditOp::Remove)]);
    add_many(&mut sites[0], 501..600, Attempt::First);
    assert!(!has(&sites, "pen"));
}

/// Its mark used to be pushed out by those of the coordinator that had taken over.
#[test]
fn the_last_addition_of_a_failed_coordinator_does_not_return_after_its_removal() {
    let mut sites = Site::sharing(Type::Small(Kind::Hash), |_| {});
    add_many(&mut sites[2], 1..100, Attempt::FirstDuringOutage);
    add(&mut sites[2], 100, "pen", 100, Attempt::FirstDuringOutage);
    add(&mut sites[1], 101, "pen", 100, Attempt::Retry);
    sites[0].record = sites[2].record.clone();
    add_many(&mut sites[0], 101..200, Attempt::FirstDuringOutage);
    sites[0].edit(200, false, [("pen".to_string(), EditOp::Remove)]);
    assert!(!has(&sites, "pen"));
}

/// Its mark used to be dropped with those of the additions around it, which nobody retries.
#[test]
fn an_addition_that_failed_in_the_middle_of_a_long_outage_does_not_return_after_its_removal() {
    for next_coordinator in [2, 0] {
        let mut sites = Site::sharing(Type::Small(Kind::Hash), |_| {});
        add_many(&mut sites[2], 1..100, Attempt::FirstDuringOutage);
        add(&mut sites[2], 100, "pen", 100, Attempt::FirstDuringOutage);
        sites[2].fail_last_write();
        add(&mut sites[1], 101, "pen", 100, Attempt::Retry);
        add_many(&mut sites[2], 101..200, Attempt::FirstDuringOutage);
        sites[next_coordinator].record = sites[2].record.clone();
        add_many(&mut sites[next_coordinator], 200..300, Attempt::FirstDuringOutage);
        sites[next_coordinator].edit(300, false, [("pen".to_string(), EditOp::Remove)]);
        assert!(!has(&sites, "pen"));
    }
}

/// Those beyond the limit of their own kind keep their place among the first attempts.
#[test]
fn none_of_eighty_failed_additions_in_a_row_returns_after_its_removal() {
    for retried in 1..=80 {
        let mut sites = Site::sharing(Type::Small(Kind::Hash), |_| {});
        for request in 1..=80 {
            add(&mut sites[0], request, &request.to_string(), request.into(), Attempt::FirstDuringOutage);
            sites[0].fail_last_write();
        }
        add(&mut sites[1], 90, &retried.to_string(), retried, Attempt::Retry);
        sites[0].edit(100, false, [(retried.to_string(), EditOp::Remove)]);
        assert!(!has(&sites, &retried.to_string()), "addition {retried}");
    }
}

#[test]
fn the_mark_of_a_failed_attempt_outlasts_the_frontier_only_while_a_peer_is_missed() {
    for keeps_retries in [true, false] {
        let mut sites = Site::sharing(Type::Small(Kind::Hash), |_| {});
        add(&mut sites[0], 10, "pen", 7, Attempt::First);
        sites[0].fail_last_write();
        add(&mut sites[1], 20, "pen", 7, Attempt::Retry);
        (sites[0].frontier, sites[0].keeps_retries) =
            (Some(Frontier::from_bases([(Incarnation(1), 1)])), keeps_retries);
        add(&mut sites[0], 30, "ink", 8, Attempt::First);
        sites[0].edit(40, false, [("pen".to_string(), EditOp::Remove)]);
        assert_eq!(has(&sites, "pen"), !keeps_retries);
    }
}

/// The frontier does not wait for a fallback of whose hints no home knows.
#[test]
fn the_mark_of_a_retry_outlasts_the_frontier_only_while_a_peer_is_missed() {
    for keeps_retries in [true, false] {
        let mut sites = Site::sharing(Type::Small(Kind::Hash), |_| {});
        add(&mut sites[1], 10, "pen", 7, Attempt::First);
        add(&mut sites[0], 20, "pen", 7, Attempt::Retry);
        (sites[0].frontier, sites[0].keeps_retries) =
            (Some(Frontier::from_bases([(Incarnation(1), 1)])), keeps_retries);
        add(&mut sites[0], 30, "ink", 8, Attempt::First);
        sites[0].edit(40, false, [("pen".to_string(), EditOp::Remove)]);
        assert_eq!(has(&sites, "pen"), !keeps_retries);
    }
}

proptest! {
    #![proptest_config(cases(256))]

    /// An element is there until a site removes one of its copies, however busy the second coordinator is.
    #[test]
    fn removing_one_copy_of_an_addition_removes_all(
        kind in prop::sample::select(&[Kind::Hash, Kind::Set, Kind::Sorted, Kind::List][..]),
        remover in 0..3_usize,
        is_whole_key in any::<bool>(),
        later_writes in [0..20_u64, 0..60_u64],
    ) {
        let mut sites = Site::sharing(Type::Small(kind), |site| add(site, 5, "old", 1, Attempt::First));
        add(&mut sites[0], 10, "pen", 2, Attempt::First);
        add(&mut sites[1], 20, "pen", 2, Attempt::Retry);
        sites[2] = merged(&[sites[2].clone(), sites[1].clone()]);
        prop_assert!(has(&sites, "pen"));
        match is_whole_key {
            true => sites[remover].delete(30),
            false => sites[remover].edit(30, false, [("pen".to_string(), EditOp::Remove)]),
        }
        for (at, count) in later_writes.into_iter().enumerate() {
            for number in 0..count {
                add(&mut sites[at], 40 + number, &format!("{at}.{number}"), (100 * at as u64 + 100 + number).into(), Attempt::First);
            }
        }
        prop_assert!(!has(&sites, "pen"));
        add(&mut sites[0], 200, "pen", 3, Attempt::First);
        prop_assert!(has(&sites, "pen"));
    }
}

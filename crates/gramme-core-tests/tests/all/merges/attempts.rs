//! The law of a write that several coordinators apply (`docs/protocol/data-types.md#removals`).

use super::site::{Site, Type, merged, settle};
use crate::common::{cases, dot};
use gramme_core::collection::{Attempt, EditOp, Kind};
use gramme_core::limits::META_ENTRIES_MAX;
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

#[test]
fn a_change_that_was_resent_without_its_id_is_removed_at_either_primary() {
    for remover in [None, Some(0), Some(1)] {
        let mut sites = Site::sharing(Type::Small(Kind::Sorted), |_| {});
        sites[0].edit(10, false, [("pen".to_string(), EditOp::Value("1".into()))]);
        add(&mut sites[1], 10, "pen", 7, Attempt::Resent(dot(1, 1)));
        if let Some(remover) = remover {
            sites[remover].edit(20, false, [("pen".to_string(), EditOp::Remove)]);
        }
        assert_eq!(has(&sites, "pen"), remover.is_none(), "{remover:?}");
    }
}

#[test]
fn the_mark_of_a_change_id_goes_once_the_frontier_covers_its_retry() {
    let mut sites = Site::sharing(Type::Small(Kind::Hash), |_| {});
    let has_marks = |site: &Site| site.record.siblings()[0].meta.iter().any(|(name, _)| name == "\0sums");
    add(&mut sites[0], 10, "pen", 7, Attempt::Resent(dot(99, 1)));
    assert!(has_marks(&sites[0]));
    settle(&mut sites);
    sites[0].edit(20, false, [("ink".to_string(), EditOp::Value("1".into()))]);
    assert!(!has_marks(&sites[0]));
}

/// Makes additions that nobody retries.
fn add_many(site: &mut Site, count: u64, attempt: Attempt) {
    for number in 0..count {
        add(site, 100, &format!("{}", number % 5), site.next_request(), attempt);
    }
}

/// More additions than a collection has marks.
const BEYOND_LIMITS: u64 = 2600;

/// Has the second site retry the next addition of the first, which then removes it. Returns the element's name.
fn double_and_remove(sites: &mut [Site; 3], attempt: Attempt, is_in_doubt: bool) -> String {
    let (request, name) = (sites[0].next_request(), format!("pen {}", sites[0].next_request()));
    add(&mut sites[0], 100, &name, request, attempt);
    if is_in_doubt {
        sites[0].fail_last_write();
    }
    add(&mut sites[1], 100, &name, request, Attempt::Retry);
    sites[0].edit(100, false, [(name.clone(), EditOp::Remove)]);
    name
}

/// A coordinator cannot know of a reply that the network has lost silently. Such an attempt used to lose its mark after 64 others.
#[test]
fn no_addition_of_an_outage_with_two_thousand_returns_after_its_removal() {
    let (mut sites, mut removed) = (Site::sharing(Type::Small(Kind::Hash), |_| {}), Vec::new());
    for _ in 0..200 {
        removed.push(double_and_remove(&mut sites, Attempt::FirstDuringOutage, false));
        add_many(&mut sites[0], 9, Attempt::FirstDuringOutage);
    }
    let fields = merged(&sites).elements(1000).unwrap();
    removed.retain(|name| fields.contains(name.as_bytes()));
    assert_eq!(removed, [""; 0]);
}

#[test]
fn the_marks_of_a_busy_collection_take_6_kib_and_26_during_an_outage() {
    let [mut site, ..] = Site::sharing(Type::Small(Kind::Set), |_| {});
    for (attempt, bytes_max) in [(Attempt::First, 6 << 10), (Attempt::FirstDuringOutage, 26 << 10)] {
        add_many(&mut site, BEYOND_LIMITS, attempt);
        assert!(site.record.content_bytes() < bytes_max, "{}", site.record.content_bytes());
    }
}

/// They used to share one limit.
#[test]
fn deleted_fields_do_not_push_out_the_marks_of_additions() {
    let mut sites = Site::sharing(Type::Small(Kind::Hash), |site| {
        site.edit(
            10,
            false,
            [("a".to_string(), EditOp::Value("1".into())), ("a".to_string(), EditOp::Expire(5000))],
        );
    });
    let name = double_and_remove(&mut sites, Attempt::FirstDuringOutage, false);
    add_many(&mut sites[0], 63, Attempt::FirstDuringOutage);
    add_many(&mut sites[0], 30, Attempt::Retry);
    sites[0].edit(100, false, (0..60).map(|number| (format!("old {number}"), EditOp::Remove)));
    assert!(!has(&sites, &name));
}

/// Decoders refuse a sibling with more entries than a client's, plus one of each internal name.
#[test]
fn a_value_with_all_the_metadata_that_a_client_may_send_has_no_internal_name_twice() {
    for (entries, expected) in [(META_ENTRIES_MAX - 1, 2), (META_ENTRIES_MAX, 1)] {
        let [mut site, ..] = Site::sharing(Type::Small(Kind::Hash), |site| add_many(site, 1, Attempt::First));
        site.set_with_meta(200, (0..entries).map(|number| (number.to_string().into(), "".into())).collect());
        assert_eq!(
            site.record.siblings()[0].meta.iter().filter(|(name, _)| name == "\0sums").count(),
            expected
        );
    }
}

/// The marks of first attempts used to be dropped oldest first, although the oldest are the ones that were retried elsewhere.
#[test]
fn an_addition_from_the_beginning_of_a_long_outage_does_not_return_after_its_removal() {
    let mut sites = Site::sharing(Type::Small(Kind::Hash), |_| {});
    add_many(&mut sites[0], 600, Attempt::First);
    add(&mut sites[0], 100, "pen", 100, Attempt::First);
    add(&mut sites[1], 101, "pen", 100, Attempt::Retry);
    add_many(&mut sites[0], 511, Attempt::First);
    add_many(&mut sites[0], BEYOND_LIMITS, Attempt::FirstDuringOutage);
    sites[0].edit(500, false, [("pen".to_string(), EditOp::Remove)]);
    add_many(&mut sites[0], 600, Attempt::First);
    assert!(!has(&sites, "pen"));
}

/// Its mark used to be pushed out by those of the coordinator that had taken over.
#[test]
fn the_last_addition_of_a_failed_coordinator_does_not_return_after_its_removal() {
    let mut sites = Site::sharing(Type::Small(Kind::Hash), |_| {});
    add_many(&mut sites[2], BEYOND_LIMITS, Attempt::FirstDuringOutage);
    add(&mut sites[2], 100, "pen", 100, Attempt::FirstDuringOutage);
    add(&mut sites[1], 101, "pen", 100, Attempt::Retry);
    sites[0].record = sites[2].record.clone();
    add_many(&mut sites[0], 600, Attempt::FirstDuringOutage);
    sites[0].edit(200, false, [("pen".to_string(), EditOp::Remove)]);
    assert!(!has(&sites, "pen"));
}

/// Its mark used to be dropped with those of the additions around it, which nobody retries.
#[test]
fn an_addition_that_failed_in_the_middle_of_a_long_outage_does_not_return_after_its_removal() {
    let mut busy = Site::sharing(Type::Small(Kind::Hash), |_| {});
    add_many(&mut busy[2], BEYOND_LIMITS, Attempt::FirstDuringOutage);
    for next_coordinator in [2, 0] {
        let mut sites = busy.clone();
        add(&mut sites[2], 100, "pen", 100, Attempt::FirstDuringOutage);
        sites[2].fail_last_write();
        add(&mut sites[1], 101, "pen", 100, Attempt::Retry);
        add_many(&mut sites[2], 600, Attempt::FirstDuringOutage);
        sites[next_coordinator].record = sites[2].record.clone();
        add_many(&mut sites[next_coordinator], 600, Attempt::FirstDuringOutage);
        sites[next_coordinator].edit(300, false, [("pen".to_string(), EditOp::Remove)]);
        assert!(!has(&sites, "pen"));
    }
}

/// Those beyond the limit of their own kind keep their place among the first attempts.
#[test]
fn none_of_five_hundred_failed_additions_in_a_row_returns_after_its_removal() {
    let mut sites = Site::sharing(Type::Small(Kind::Hash), |site| {
        add_many(site, BEYOND_LIMITS, Attempt::FirstDuringOutage)
    });
    let mut removed = Vec::new();
    for _ in 0..250 {
        add_many(&mut sites[0], 1, Attempt::FirstDuringOutage);
        sites[0].fail_last_write();
        removed.push(double_and_remove(&mut sites, Attempt::FirstDuringOutage, true));
    }
    let fields = merged(&sites).elements(1000).unwrap();
    removed.retain(|name| fields.contains(name.as_bytes()));
    assert_eq!(removed, [""; 0]);
}

/// The retry may be at a fallback that is cut off, whether or not the first coordinator knows that its reply was lost.
#[test]
fn the_mark_of_a_first_attempt_outlasts_the_frontier_only_while_a_peer_is_missed() {
    for (keeps_attempts, is_in_doubt) in [(true, true), (true, false), (false, true), (false, false)] {
        let mut sites = Site::sharing(Type::Small(Kind::Hash), |_| {});
        add(&mut sites[0], 10, "pen", 7, Attempt::First);
        if is_in_doubt {
            sites[0].fail_last_write();
        }
        add(&mut sites[1], 20, "pen", 7, Attempt::Retry);
        (sites[0].frontier, sites[0].keeps_attempts) =
            (Some(Frontier::from_bases([(Incarnation(1), 1)])), keeps_attempts);
        add(&mut sites[0], 30, "ink", 8, Attempt::First);
        sites[0].edit(40, false, [("pen".to_string(), EditOp::Remove)]);
        assert_eq!(has(&sites, "pen"), !keeps_attempts);
    }
}

/// The frontier does not wait for a fallback of whose hints no home knows.
#[test]
fn the_mark_of_a_retry_outlasts_the_frontier_only_while_a_peer_is_missed() {
    for keeps_attempts in [true, false] {
        let mut sites = Site::sharing(Type::Small(Kind::Hash), |_| {});
        add(&mut sites[1], 10, "pen", 7, Attempt::First);
        add(&mut sites[0], 20, "pen", 7, Attempt::Retry);
        (sites[0].frontier, sites[0].keeps_attempts) =
            (Some(Frontier::from_bases([(Incarnation(1), 1)])), keeps_attempts);
        add(&mut sites[0], 30, "ink", 8, Attempt::First);
        sites[0].edit(40, false, [("pen".to_string(), EditOp::Remove)]);
        assert_eq!(has(&sites, "pen"), !keeps_attempts);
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

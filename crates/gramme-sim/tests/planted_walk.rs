//! Checks that the random walk finds every planted fault of the versioning rules within a stated number of walks.
//!
//! A planted fault is active in the whole process, so this file has a single test.
#![cfg(planted)]

use gramme_core::closed::agreed;
use gramme_core::planted::{Bug, with};
use gramme_core::reclaim::{Admission, admit};
use gramme_core::record::checksum;
use gramme_core::seen::SeenRow;
use gramme_core::{Content, Context, Dot, Frontier, Incarnation, NodeId, Record, RequestId, Sibling};
use gramme_sim::model::{Options, campaign};

const STEPS: usize = 160;

const PLAIN: Options =
    Options { silent_loss: false, calm: false, counts: false, sets: false, regions: false, caches: false };
/// One key is also lost silently.
const SILENT: Options = Options { silent_loss: true, ..PLAIN };
const CALM: Options = Options { calm: true, ..PLAIN };
/// Clients add to counters.
const COUNTS: Options = Options { counts: true, ..PLAIN };
const CALM_COUNTS: Options = Options { counts: true, ..CALM };
/// Clients change sets.
const SETS: Options = Options { sets: true, ..PLAIN };
const REGIONS: Options = Options { regions: true, ..PLAIN };
const CACHES: Options = Options { caches: true, ..PLAIN };
/// Tombstones need more steps to go in several regions.
const REGION_STEPS: usize = 400;

#[test]
fn every_planted_fault_is_found_within_its_budget() {
    // The fault, the kind of walk, and the number of walks within which it must be found: about ten times the mean.
    let budgets = [
        (Bug::PerKeyCounter, PLAIN, 50),
        (Bug::IncarnationReused, PLAIN, 20),
        (Bug::AnswerRecordClock, PLAIN, 50),
        (Bug::OverwriteOnMerge, PLAIN, 10),
        (Bug::PutDropsAll, PLAIN, 10),
        (Bug::RetryForgotten, PLAIN, 50),
        (Bug::LowZero, SILENT, 300),
        (Bug::NoTripwire, SILENT, 6_000),
        (Bug::StaleTaken, PLAIN, 50),
        (Bug::ReadNotFilled, PLAIN, 200),
        (Bug::ReclaimOnOwnBase, CALM, 8_000),
        (Bug::ReclaimOnDotOnly, PLAIN, 20_000),
        (Bug::StampIgnored, CALM, 3_000),
        (Bug::StaleBySeen, SILENT, 1_600),
        (Bug::SessionJoinedEarly, PLAIN, 50),
        (Bug::RestoredTrusted, PLAIN, 8_000),
        (Bug::RefillNotPurged, PLAIN, 8_000),
        (Bug::CloseNotFrozen, PLAIN, 20_000),
        (Bug::VoidSiblingCut, PLAIN, 15_000),
        (Bug::ConflictByVote, SILENT, 1_600),
        (Bug::FrontierUnsettled, CALM, 2_000),
        (Bug::CutUnseen, CALM, 500),
        (Bug::AdditionTakesStamp, COUNTS, 100),
        (Bug::SumOutlivesDelete, COUNTS, 20),
        (Bug::RunNamedByNode, COUNTS, 6_000),
        (Bug::DeletedNumberStays, COUNTS, 200),
        (Bug::RepeatedAdditionCounts, COUNTS, 150),
        (Bug::OneVersionOfMember, SETS, 400),
        (Bug::RemovalForgotten, SETS, 100),
        (Bug::RunsForgottenEarly, CALM_COUNTS, 600),
        (Bug::RegionUncounted, REGIONS, 50),
        (Bug::RegionOneHome, REGIONS, 500),
        (Bug::RegionUnsettled, REGIONS, 20_000),
        (Bug::LinkEarly, REGIONS, 20_000),
        (Bug::ParkedTrusted, REGIONS, 30_000),
        (Bug::CutoffIgnored, CACHES, 50),
        (Bug::PurgeUndone, CACHES, 20_000),
    ];
    // The same walks pass without a fault, so a violation is due to the fault.
    let counted = |seed: u64, runs: u64, options: Options| {
        campaign(seed, runs, if options.regions || options.caches { REGION_STEPS } else { STEPS }, options)
            .violations()
    };
    for options in [PLAIN, SILENT, CALM, COUNTS, CALM_COUNTS, SETS, REGIONS, CACHES] {
        let longest = budgets.iter().filter(|it| it.1 == options).map(|it| it.2).max().unwrap_or(0);
        assert_eq!(counted(1, longest, options), 0, "{options:?}");
    }
    for (bug, options, budget) in budgets {
        let found = with(bug, || (1..=budget).any(|seed| counted(seed, 1, options) > 0));
        assert!(found, "{bug:?} was not found in {budget} walks");
    }
    the_faults_that_no_walk_shows_fail_a_case_each();
}

/// In nearly every walk, another rule masks these faults. The strict form of their rules rests on an argument, so each fault is tested with the
/// case from that argument. The tests of `gramme-core` and of the walk's world check the same cases without a fault.
fn the_faults_that_no_walk_shows_fail_a_case_each() {
    let value_at = |incarnation: u64, n: u64| {
        let content = Content::Value(Default::default());
        let sibling = Sibling {
            dot: Dot::new(Incarnation(incarnation), n),
            checksum: checksum(&content),
            content,
            stamp: Default::default(),
            request: RequestId(u128::from(n)),
            author: NodeId(1),
            ttl_ms: 0,
            content_type: Default::default(),
            meta: Vec::new(),
        };
        Record::new().put(&Context::blind(), sibling)
    };
    let of = |bases: &[(u64, u64)]| Frontier::from_bases(bases.iter().map(|&(i, n)| (Incarnation(i), n)));
    // The sender's frontier is as far in the dot's incarnation, but not in another: it may have missed the delete.
    let stamp_per_dot = || {
        let late = value_at(1, 1);
        admit(&Record::new(), &late, &of(&[(1, 1), (2, 1)]), &of(&[(1, 1)]), 0) == Admission::Stale
    };
    // A receiver that claimed the refused dot would make the one home that still has it drop it.
    let stale_dots_kept = || {
        let mixed = value_at(1, 1).join(&value_at(3, 1));
        match admit(&Record::new(), &mixed, &of(&[(1, 1)]), &Frontier::none(), 0) {
            Admission::Join(taken) => !taken.clock.covers(Dot::new(Incarnation(1), 1)),
            Admission::Stale => false,
        }
    };
    // A write that only a hint holder has seen may be one of the two copies of an acknowledged write.
    let close_without_hints = || {
        let row = |n| SeenRow::from_ranges([(0, n)]);
        agreed(&[row(1), row(1)], &[row(2)]).is_none()
    };
    let cases: [(Bug, &dyn Fn() -> bool); 6] = [
        (Bug::StampPerDot, &stamp_per_dot),
        (Bug::StaleDotsKept, &stale_dots_kept),
        (Bug::CloseWithoutHints, &close_without_hints),
        (Bug::BaseBeforeSync, &gramme_sim::model::reports_only_what_is_durable),
        (Bug::HintClockKept, &gramme_sim::model::drops_its_hint_store_whole),
        (Bug::PrunedBesideOldSibling, &gramme_sim::model::returning_region_drops_overwritten_value),
    ];
    for (bug, is_sound) in cases {
        assert!(is_sound(), "{bug:?} is not planted, and its case fails");
        assert!(!with(bug, is_sound), "{bug:?} passes its case");
    }
}

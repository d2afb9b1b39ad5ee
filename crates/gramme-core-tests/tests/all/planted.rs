//! Checks that each planted fault in Paxos or in merges makes its test fail. A fault applies to the whole process, so each test runs in its own.

use gramme_core::planted::{Bug, named, plant};
use std::process::Command;

/// The environment variable that tells a child process which fault to plant.
const PLANT: &str = "GRAMME_PLANT";

/// Faults, and tests that must fail with them.
const FOUND_BY: [(Bug, &str); 15] = [
    (Bug::PromiseForgotten, "paxos::an_acceptor_holds_to_what_it_promised"),
    (Bug::AcceptedIgnored, "paxos::who_comes_second_finishes_what_the_first_has_half_done"),
    (Bug::MajorityOfAnswers, "paxos::a_minority_chooses_nothing_and_says_what_may_still_come"),
    (Bug::SettledReopened, "paxos::only_the_decree_after_the_last_settled_is_open"),
    (Bug::LowestAccepted, "paxos::no_order_of_two_proposers_and_three_acceptors_chooses_two"),
    (
        Bug::BallotReused,
        "paxos::a_proposer_that_crashed_and_begins_again_with_another_proposal_chooses_no_second",
    ),
    (Bug::TtlChangesCounted, "merges::ttls::the_later_ttl_change_wins"),
    (Bug::DeleteKeepsTtl, "merges::ttls::the_later_ttl_change_wins"),
    (Bug::ExpiryTakesLaterWrites, "merges::ttls::an_expiry_removes_nothing_that_was_written_after_it"),
    (Bug::NewKeyRevivesOld, "merges::ttls::the_ttl_of_a_new_key_does_not_revive_an_expired_one"),
    (Bug::ExpiryNotUndone, "merges::ttls::an_extension_undoes_the_expiry_at_another_site"),
    (Bug::ExpiredBaseReturns, "merges::ttls::what_has_expired_does_not_return_with_a_later_write"),
    (Bug::RemovedTotalForgotten, "merges::totals::a_removed_total_does_not_return"),
    (Bug::CheckpointsDropped, "merges::totals::no_total_of_a_large_leaderboard_returns"),
    (
        Bug::FoldLooksRemoved,
        "merges::totals::folding_runs_loses_no_concurrent_increment_and_undoes_no_delete",
    ),
];

/// Plants the fault that this process is to run with.
pub(crate) fn plant_what_is_asked_for() {
    plant(std::env::var(PLANT).ok().and_then(|name| named(&name)));
}

#[test]
fn every_planted_fault_is_found_by_its_test() {
    let this = std::env::current_exe().expect("this program has a path");
    for (bug, test) in FOUND_BY {
        let run = |planted: &str| {
            let mut command = Command::new(&this);
            // A failure is expected, so it is neither shrunk nor saved as a regression.
            command.env("PROPTEST_MAX_SHRINK_ITERS", "0").env("PROPTEST_DISABLE_FAILURE_PERSISTENCE", "1");
            let output = command.args(["--exact", test]).env(PLANT, planted).output().expect("it starts");
            String::from_utf8_lossy(&output.stdout).into_owned()
        };
        assert!(run("").contains("1 passed"), "{test} holds");
        assert!(run(&format!("{bug:?}")).contains("1 failed"), "{test} must not hold with {bug:?}");
    }
}

//! The protocol passes, its hard cases occur, and no rule is superfluous.

use gramme_model::{Case, Coverage, Mutation, Violation, simulate, trace};
use serde_json::Value;
use std::process::Command;

#[test]
fn the_protocol_passes_and_reaches_every_hard_case() {
    let mut coverage = Coverage::default();
    for seed in 0..400 {
        let outcome = simulate(seed, None);
        assert_eq!(outcome.violation, None, "run gramme-model --trace {seed}");
        coverage.add(&outcome.coverage);
    }
    for &case in Case::ALL {
        assert!(coverage.count(case) > 0, "never reached: {}", case.description());
    }
}

/// Where the search for a mutation begins, or `None` if a script in `scenarios.rs` finds it. A change to the model moves the failing seeds;
/// `gramme-model --seeds 5000 --mutation NAME` lists the new ones.
fn first_seed(mutation: Mutation) -> Option<u64> {
    use Mutation::*;
    Some(match mutation {
        TrustTentativeAbort | TermsWithoutView | LeaveForgetsPromise => return None,
        RejoinSameTerm | RefillInOldView | RefillFromOneHome => return None,
        CountBeforeSync | FillFromLostHome => return None,
        TermsOnlyInMemory => 884,
        RecoverBeforeSync => 3219,
        AdoptOldEntries => 45,
        InstallShortens => 509,
        DoneWithoutTerm => 297,
        SnapshotWithoutRecords => 93,
        ConfirmByAnyDoor => 530,
        DenyInAnyTerm => 213,
        DenyAndKeepLocks => 320,
        VoteInLogOrder => 2358,
        IgnoreFloor => 56,
        RepeatFirstSend => 161,
        OneLayout => 605,
        RetireEarly => 46,
        RefillForgetsPromises => 683,
        _ => 0,
    })
}

#[test]
fn every_mutation_is_found() {
    let is_found = |mutation, seed| {
        let is_about_liveness = matches!(mutation, Mutation::VoteInLogOrder | Mutation::AlwaysNeedVoters);
        let violation = simulate(seed, Some(mutation)).violation;
        violation.is_some_and(|it| matches!(it, Violation::Stuck(_)) == is_about_liveness)
    };
    let is_missed = |&mutation: &Mutation| {
        first_seed(mutation).is_some_and(|it| !(it..it + 100).any(|seed| is_found(mutation, seed)))
    };
    let missed: Vec<_> = Mutation::all().iter().copied().filter(is_missed).collect();
    assert_eq!(missed, []);
}

#[test]
fn a_seed_always_has_the_same_events() {
    assert_eq!(trace(7, None).1, trace(7, None).1);
}

#[test]
fn the_readme_names_every_mutation() {
    for mutation in Mutation::all() {
        assert!(include_str!("../README.md").contains(&format!("`{mutation:?}`")), "{mutation:?}");
    }
}

#[test]
fn the_binary_reports_failures_in_its_exit_code_and_as_json() {
    let run = |args: &[&str]| {
        let output =
            Command::new(env!("CARGO_BIN_EXE_gramme-model")).arg("--json").args(args).output().unwrap();
        (output.status.code(), serde_json::from_slice(&output.stdout).unwrap_or(Value::Null))
    };
    let (code, report) = run(&["--first", "5", "--seeds", "3"]);
    assert_eq!((code, &report["seeds"], &report["failed"]), (Some(0), &3.into(), &0.into()));
    let (code, report) = run(&["--seeds", "3", "--mutation", "NoRunIds"]);
    assert_eq!(code, Some(1));
    assert!(report["first_failures"][0]["violation"].is_string());
    assert!(run(&["--trace", "1"]).1["events"][0].is_string());
    assert_eq!(run(&["--mutation", "Unknown"]).0, Some(2));
}

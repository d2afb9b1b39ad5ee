//! A few runs of the real nodes, in every build. With an optimised simulator, the gate runs hundreds, plus all scenarios and all saved
//! failures; the campaign runs thousands.

#![allow(clippy::unwrap_used)] // a test's unwrap is its assertion

use gramme_sim::harness::batch;
use gramme_sim::harness::batch::Seeds;
use gramme_sim::harness::run::Plan;
use gramme_sim::harness::{meta, regression};
use gramme_sim::workload::options::Healer;
use std::path::Path;

#[test]
fn ten_seeds_break_no_rule() {
    let seeds = Seeds { first: 0, count: 10, threads: 2, until_failure: false };
    let outcome = batch::run(seeds, || false, |_| {});
    let failed: Vec<_> = outcome.failed.iter().map(|f| (f.seed, &f.violations[0])).collect();
    assert!(failed.is_empty(), "{failed:#?}");
    assert!(!outcome.is_vacuous(), "{:?}", outcome.vacuous);
    assert!(outcome.operations.1 > 1_000, "{:?}", outcome.operations);
}

#[test]
fn a_cluster_without_anti_entropy_serves_reads_from_the_start() {
    let mut plan = Plan::from_seed(3);
    plan.knobs.healer = Healer::Reads;
    plan.faults.clear();
    let verdict = batch::run_one(&plan, gramme_sim::world::log::Trace::Off);
    assert!(verdict.violations.is_empty(), "{:?}", verdict.violations);
    assert!(verdict.counts["get answered"] > 50, "{:?}", verdict.counts);
    assert_eq!(verdict.counts.get("get failed"), None);
}

#[test]
fn a_seed_runs_the_same_twice_and_in_a_child() {
    let program = Path::new(env!("CARGO_BIN_EXE_gramme-sim"));
    let differences = meta::check(0..2, Some(program));
    assert!(differences.is_empty(), "{differences:#?}");
}

#[test]
fn a_plan_is_data_and_runs_the_same_when_read_back() {
    let plan = Plan::from_seed(11);
    let read: Plan = serde_json::from_str(&serde_json::to_string(&plan).unwrap()).unwrap();
    assert_eq!(read, plan);
    let digest = |plan: &Plan| batch::run_one(plan, gramme_sim::world::log::Trace::Off).digest;
    assert_eq!(digest(&read), digest(&plan));
}

#[test]
fn every_kept_failure_can_be_read() {
    let kept = regression::all(&regression::directory()).unwrap();
    assert!(kept.len() >= 3, "the directory of regressions was found");
}

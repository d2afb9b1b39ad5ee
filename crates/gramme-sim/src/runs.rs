//! The commands that run, shrink and replay seeds and scenarios.

use super::{ExtraCheck, Run};
use gramme_sim::check::exemption;
use gramme_sim::harness::batch::{Failed, Kind, Outcome, Seeds};
use gramme_sim::harness::regression::Regression;
use gramme_sim::harness::run::Plan;
use gramme_sim::harness::{batch, meta, regression, shrink};
use gramme_sim::scenarios::{self, Scenario};
use gramme_sim::world::log::Trace;
use serde_json::json;
use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::{Duration, Instant};

pub(super) fn run_many(run: &Run) -> bool {
    #[allow(clippy::disallowed_methods, reason = "the rate of runs is real time, outside every world")]
    let began = Instant::now();
    let limit = run.seconds.map(Duration::from_secs);
    let unbounded = if run.seconds.is_some() { u64::MAX } else { 1000 };
    let count = run.seeds.unwrap_or(unbounded);
    let seeds = Seeds { first: run.first, count, threads: run.threads, until_failure: false };
    let stop = || limit.is_some_and(|limit| began.elapsed() >= limit);
    let reported = AtomicUsize::new(0);
    let progress = |so_far: &Outcome| {
        let (runs, failed) = (so_far.runs, so_far.failed.len());
        if run.json {
            return;
        }
        // Print each failure at once, so that it can be investigated while the batch continues.
        if reported.swap(failed, Ordering::Relaxed) < failed
            && let Some(Failed { seed, violations }) = so_far.failed.last()
        {
            eprintln!("\rseed {seed}: {}: {}", violations[0].rule, violations[0].text);
        }
        if runs.is_multiple_of(200) {
            eprint!("\r{runs} runs, {failed} failed ");
        }
    };
    let outcome = batch::run(seeds, stop, progress);
    let wall = began.elapsed().as_secs_f64() * run.threads as f64;
    let cpu_minutes = cpu_seconds().unwrap_or(wall).max(1e-3) / 60.0;
    let rate = outcome.runs as f64 / cpu_minutes;
    let (operations, succeeded) = outcome.operations;
    if run.json {
        let text = json!({
            "runs": outcome.runs, "failed": failures_json(&outcome), "vacuous": outcome.vacuous.len(), "runs_per_cpu_minute": rate as u64,
            "operations": operations, "answered": succeeded, "polls_most": outcome.most.0, "events_most": outcome.most.1,
            "missing": outcome.missing(), "counts": outcome.counts, "exemptions": exemption::counts(&outcome.counts),
            "good": outcome.is_good(),
        });
        println!("{text}");
        return outcome.is_good();
    }
    eprint!("\r");
    println!(
        "{} runs, {} failed, {} prove too little; {rate:.0} runs per minute of CPU",
        outcome.runs,
        outcome.failed.len(),
        outcome.vacuous.len()
    );
    println!(
        "{operations} operations, {:.1} % answered as asked; at most {} polls and {} events in one run",
        succeeded as f64 * 100.0 / (operations as f64).max(1.0),
        outcome.most.0,
        outcome.most.1
    );
    let is_exemption =
        |event: &str| exemption::Exemption::ALL.iter().any(|exemption| exemption.event() == event);
    for (event, count) in outcome.counts.iter().filter(|(event, _)| !is_exemption(event)) {
        println!("  {count:>12} {event}");
    }
    print_exemptions(&outcome.counts);
    for event in outcome.missing() {
        println!("never seen: {event}");
    }
    print_vacuous(&outcome);
    for failed in outcome.failed.iter().take(20) {
        for violation in failed.violations.iter().take(3) {
            println!("seed {}: {}: {}", failed.seed, violation.rule, violation.text);
        }
        println!(
            "  options: {}",
            serde_json::to_string(&Plan::from_seed(failed.seed).knobs).unwrap_or_default()
        );
        println!("  again: {RERUN_COMMAND} --seed {} --log", failed.seed);
    }
    outcome.is_good()
}

fn failures_json(outcome: &Outcome) -> Vec<serde_json::Value> {
    let to_json = |failed: &Failed| {
        let violations: Vec<_> =
            failed.violations.iter().map(|v| json!({"rule": v.rule, "text": v.text})).collect();
        json!({"seed": failed.seed, "violations": violations})
    };
    outcome.failed.iter().map(to_json).collect()
}

/// Prints how often each exemption has applied. `scripts/campaign.py` adds up these lines.
fn print_exemptions(events: &BTreeMap<&'static str, u64>) {
    for (name, count) in exemption::counts(events) {
        println!("  {count:>12} excused: {name}");
    }
}

/// Returns the CPU time that this process has used, in seconds, if the system reports it.
fn cpu_seconds() -> Option<f64> {
    let stat = std::fs::read_to_string("/proc/self/stat").ok()?;
    // User and system time are fields 14 and 15; the name, field 2, may hold spaces and ends with the last ')'.
    let mut fields = stat.rsplit_once(')')?.1.split_whitespace().skip(11);
    let ticks: f64 = fields.next()?.parse::<f64>().ok()? + fields.next()?.parse::<f64>().ok()?;
    Some(ticks / TICKS_PER_SECOND)
}

/// Returns the plan of a seed, and the additional checker of its scenario. Prints an error if there is no such
/// scenario.
pub(super) fn plan_of(scenario: Option<&str>, seed: u64) -> Option<(Plan, ExtraCheck)> {
    let Some(id) = scenario else { return Some((Plan::from_seed(seed), batch::RANDOM.extra_check)) };
    match Scenario::find(id) {
        Some(scenario) => Some((scenario.plan(seed), scenario.extra_check)),
        None => {
            eprintln!("there is no scenario {id}: `gramme-sim scenario` lists them");
            None
        }
    }
}

pub(super) fn run_scenarios(id: Option<&str>, seeds: Seeds, json: bool) -> bool {
    let Some(id) = id else {
        scenarios::every().for_each(|scenario| println!("{:<10} {}", scenario.id, scenario.about));
        return true;
    };
    let wanted: Vec<Scenario> = match id {
        "all" => scenarios::ALL.to_vec(),
        id => Scenario::family(id),
    };
    if wanted.is_empty() {
        eprintln!("there is no scenario {id}: `gramme-sim scenario` lists them");
    }
    let (mut are_all_good, mut events, mut reports) = (!wanted.is_empty(), BTreeMap::new(), Vec::new());
    for scenario in &wanted {
        let plan = |seed| scenario.plan(seed);
        let kind = Kind { plan: &plan, extra_check: scenario.extra_check };
        let outcome = batch::run_until_covered(kind, seeds, scenario.must_cover, scenarios::BATCH);
        let unseen = outcome.unseen(scenario.must_cover);
        let is_good = outcome.failed.is_empty() && !outcome.is_vacuous() && unseen.is_empty();
        are_all_good &= is_good;
        outcome.counts.iter().for_each(|(&event, count)| *events.entry(event).or_default() += count);
        if json {
            reports.push(json!({
                "id": scenario.id, "runs": outcome.runs, "failed": failures_json(&outcome), "vacuous": outcome.vacuous.len(),
                "missing": unseen, "good": is_good,
            }));
        } else {
            print_scenario(scenario, &outcome, &unseen);
        }
    }
    if json {
        println!(
            "{}",
            json!({"scenarios": reports, "exemptions": exemption::counts(&events), "good": are_all_good})
        );
    } else if !wanted.is_empty() {
        print_exemptions(&events);
    }
    are_all_good
}

fn print_vacuous(outcome: &Outcome) {
    for (seed, reason) in outcome.vacuous.iter().filter(|_| outcome.is_vacuous()).take(10) {
        println!("  seed {seed} proves too little: {reason}");
    }
}

fn print_scenario(scenario: &Scenario, outcome: &Outcome, unseen: &[&str]) {
    let (operations, succeeded) = outcome.operations;
    println!(
        "{:<10} {} runs, {} failed, {} prove too little, {:.1} % answered, converged in {} ms at most, {} events at most",
        scenario.id,
        outcome.runs,
        outcome.failed.len(),
        outcome.vacuous.len(),
        succeeded as f64 * 100.0 / (operations as f64).max(1.0),
        outcome.slowest_ms,
        outcome.most.1
    );
    unseen.iter().for_each(|event| println!("  never seen: {event}"));
    print_vacuous(outcome);
    for failed in outcome.failed.iter().take(20) {
        let violation = &failed.violations[0];
        println!("  seed {}: {}: {}", failed.seed, violation.rule, violation.text);
        let (id, seed) = (scenario.id, failed.seed);
        println!("  again: {RERUN_COMMAND} --scenario {id} --seed {seed} --log");
    }
}

pub(super) fn run_one(plan: &Plan, extra_check: ExtraCheck, log: bool) -> bool {
    println!("{}", serde_json::to_string(&plan.knobs).unwrap_or_default());
    for timed in &plan.faults {
        println!("{:>7} ms {:?}", timed.at_ms, timed.fault);
    }
    let trace = if log { Trace::Print } else { Trace::Off };
    let verdict = batch::run_one_with(plan, trace, extra_check);
    let (operations, succeeded) = verdict.operations;
    println!(
        "{succeeded} of {operations} operations answered as asked; {} polls, {} events; hash {:x}",
        verdict.polls, verdict.events, verdict.digest
    );
    for (event, count) in &verdict.counts {
        println!("  {count:>8} {event}");
    }
    if let Some(reason) = &verdict.vacuous {
        println!("proves too little: {reason}");
    }
    verdict.story.iter().for_each(|line| println!("{line}"));
    for violation in &verdict.violations {
        println!("{}: {}", violation.rule, violation.text);
    }
    verdict.violations.is_empty()
}

pub(super) fn check_determinism(first: u64, seeds: u64) -> bool {
    let program = std::env::current_exe().ok();
    let differences = meta::check(first..first + seeds, program.as_deref());
    for difference in &differences {
        println!("{difference}");
    }
    println!("{seeds} seeds, each twice here and once in a child: {} differences", differences.len());
    differences.is_empty()
}

pub(super) fn shrink_one(plan: &Plan, budget: u64, keep: Option<PathBuf>, note: String) -> bool {
    let progress = |plan: &Plan, runs: u64| {
        let steps: usize = plan.clients.iter().map(Vec::len).sum();
        eprintln!("{runs} runs: {} faults, {steps} steps", plan.faults.len());
    };
    let Some(shrunk) = shrink::shrink(plan, budget, progress) else {
        println!("this plan breaks no rule");
        return false;
    };
    println!("{}: {}", shrunk.rule, shrunk.text);
    for timed in &shrunk.plan.faults {
        println!("{:>7} ms {:?}", timed.at_ms, timed.fault);
    }
    for (client, steps) in shrunk.plan.clients.iter().enumerate() {
        steps.iter().for_each(|step| println!("client {client}: {step:?}"));
    }
    let Some(directory) = keep else { return true };
    let commit = std::process::Command::new("git").args(["rev-parse", "--short", "HEAD"]).output();
    let commit = commit.map(|output| String::from_utf8_lossy(&output.stdout).trim().to_string());
    let regression =
        Regression { note, expect: shrunk.rule, commit: commit.unwrap_or_default(), plan: shrunk.plan };
    match regression.write(&directory) {
        Ok(path) => println!("kept as {}", path.display()),
        Err(error) => eprintln!("{error}"),
    }
    true
}

pub(super) fn replay(files: Vec<PathBuf>, orders: u64, log: bool) -> bool {
    let kept = if files.is_empty() {
        regression::all(&regression::directory())
    } else {
        files.iter().map(|path| Regression::read(path).map(|kept| (path.clone(), kept))).collect()
    };
    let kept = match kept {
        Ok(kept) => kept,
        Err(error) => {
            eprintln!("{error}");
            return false;
        }
    };
    let mut good = true;
    for (path, regression) in kept {
        if log {
            good &= run_one(&regression.plan, batch::RANDOM.extra_check, true);
            continue;
        }
        match regression.replay(orders) {
            None => println!("{}: holds under {orders} orders", path.display()),
            Some((order, violation)) => {
                good = false;
                println!("{}, order {order}: {}: {}", path.display(), violation.rule, violation.text);
            }
        }
    }
    good
}

/// The command that repeats a run.
const RERUN_COMMAND: &str = "cargo run -p gramme-sim --release -- one";
/// Linux counts CPU time for user space in hundredths of a second on every architecture.
const TICKS_PER_SECOND: f64 = 100.0;

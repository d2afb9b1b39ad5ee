//! The commands that run, shrink and replay seeds and scenarios.

use super::{ExtraCheck, Replay, Run, Scenarios};
use gramme_sim::check::exemption;
use gramme_sim::harness::batch::{Failed, Outcome, Seeds};
use gramme_sim::harness::parallel::{self, describe_seeds};
use gramme_sim::harness::regression::Regression;
use gramme_sim::harness::run::Plan;
use gramme_sim::harness::{batch, coverage, meta, regression, shrink, turns};
use gramme_sim::scenarios::{self, Scenario};
use gramme_sim::world::log::Trace;
use serde_json::json;
use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::time::Instant;

pub(super) fn run_many(run: &Run) -> bool {
    #[allow(clippy::disallowed_methods, reason = "the rate of runs is real time, outside every world")]
    let began = Instant::now();
    let count = run.effort.count(run.seeds, 1000);
    let seeds = Seeds { first: run.first, count, threads: run.effort.threads, until_failure: false };
    let progress = Progress::new(1, run.json);
    let outcome = batch::run(seeds, run.effort.deadline(), |so_far| progress.show(0, "", so_far));
    progress.end();
    let wall = began.elapsed().as_secs_f64() * seeds.threads as f64;
    let cpu_minutes = cpu_seconds().unwrap_or(wall).max(1e-3) / 60.0;
    let rate = outcome.runs as f64 / cpu_minutes;
    let (operations, succeeded) = outcome.operations;
    if run.json {
        let text = json!({
            "first": run.first, "runs": outcome.runs, "failed": failures_json(&outcome), "vacuous": outcome.vacuous.len(),
            "runs_per_cpu_minute": rate as u64,
            "operations": operations, "answered": succeeded, "polls_most": outcome.most.0, "events_most": outcome.most.1,
            "missing": outcome.missing(), "counts": outcome.counts, "exemptions": exemption::counts(&outcome.counts),
            "good": outcome.is_good(),
        });
        println!("{text}");
        return outcome.is_good();
    }
    println!("{}", describe_seeds(run.first, outcome.runs));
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
    if outcome.runs < coverage::BATCH {
        println!("only a batch of at least {} runs has to reach every event", coverage::BATCH);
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

/// Counts the runs on stderr. It prints each failure at once, so that it can be investigated while the batches continue.
struct Progress {
    is_quiet: bool,
    runs: AtomicUsize,
    /// How many failures of each batch have been printed.
    printed: Vec<AtomicUsize>,
}

impl Progress {
    fn new(batches: usize, is_quiet: bool) -> Progress {
        let printed = (0..batches).map(|_| AtomicUsize::new(0)).collect();
        Progress { is_quiet, runs: AtomicUsize::new(0), printed }
    }

    fn show(&self, batch: usize, prefix: &str, so_far: &Outcome) {
        if self.is_quiet {
            return;
        }
        let printed = self.printed[batch].swap(so_far.failed.len(), Ordering::Relaxed);
        for Failed { seed, violations } in &so_far.failed[printed..] {
            eprintln!("\r{prefix}seed {seed}: {}: {}", violations[0].rule, violations[0].text);
        }
        let runs = self.runs.fetch_add(1, Ordering::Relaxed) + 1;
        if runs.is_multiple_of(PROGRESS_RUNS) {
            let failed: usize = self.printed.iter().map(|count| count.load(Ordering::Relaxed)).sum();
            eprint!("\r{runs} runs, {failed} failed ");
        }
    }

    fn end(&self) {
        if self.runs.load(Ordering::Relaxed) >= PROGRESS_RUNS {
            eprintln!();
        }
    }
}

fn failures_json(outcome: &Outcome) -> Vec<serde_json::Value> {
    let to_json = |failed: &Failed| {
        let violations: Vec<_> =
            failed.violations.iter().map(|v| json!({"rule": v.rule, "text": v.text})).collect();
        json!({"seed": failed.seed, "violations": violations})
    };
    outcome.failed.iter().map(to_json).collect()
}

/// Prints how often each exemption has applied. The campaign adds up these lines.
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

/// Returns the scenarios that these ids and families name, each once. Prints an error if one of them names none.
fn select(ids: &[String]) -> Option<Vec<Scenario>> {
    let mut selected: Vec<Scenario> = Vec::new();
    for id in ids {
        let mut named = if id == "all" { scenarios::ALL.to_vec() } else { Scenario::family(id) };
        if named.is_empty() {
            eprintln!("there is no scenario {id}: `gramme-sim scenario` lists them");
            return None;
        }
        named.retain(|scenario| selected.iter().all(|earlier| earlier.id != scenario.id));
        selected.extend(named);
    }
    Some(selected)
}

pub(super) fn run_scenarios(arguments: &Scenarios) -> bool {
    let Scenarios { ref ids, seeds, first, effort, json } = *arguments;
    if ids.is_empty() {
        scenarios::every().for_each(|scenario| println!("{:<10} {}", scenario.id, scenario.about));
        return true;
    }
    let Some(wanted) = select(ids) else { return false };
    let count = effort.count(seeds, turns::USUAL_RUNS);
    let seeds = Seeds { first, count, threads: effort.threads, until_failure: false };
    let progress = Progress::new(wanted.len(), json);
    let show =
        |index: usize, so_far: &Outcome| progress.show(index, &format!("{}, ", wanted[index].id), so_far);
    let outcomes = batch::run_scenarios(&wanted, seeds, effort.deadline(), show);
    progress.end();
    let (mut are_all_good, mut events, mut reports) = (true, BTreeMap::new(), Vec::new());
    for (scenario, outcome) in wanted.iter().zip(&outcomes) {
        let unseen = outcome.unseen(scenario.must_cover);
        let is_good = outcome.failed.is_empty() && !outcome.is_vacuous() && unseen.is_empty();
        are_all_good &= is_good;
        outcome.counts.iter().for_each(|(&event, count)| *events.entry(event).or_default() += count);
        if json {
            reports.push(json!({
                "id": scenario.id, "runs": outcome.runs, "failed": failures_json(outcome), "vacuous": outcome.vacuous.len(),
                "missing": unseen, "good": is_good,
            }));
        } else {
            print_scenario(scenario, first, outcome, &unseen);
        }
    }
    if json {
        println!(
            "{}",
            json!({"first": first, "scenarios": reports, "exemptions": exemption::counts(&events), "good": are_all_good})
        );
    } else {
        let runs = || outcomes.iter().map(|outcome| outcome.runs);
        let (fewest, all) = (runs().min().unwrap_or_default(), runs().sum::<u64>());
        println!("{} of every scenario, {all} runs in all", describe_seeds(first, fewest));
        print_exemptions(&events);
    }
    are_all_good
}

fn print_vacuous(outcome: &Outcome) {
    for (seed, reason) in outcome.vacuous.iter().filter(|_| outcome.is_vacuous()).take(10) {
        println!("  seed {seed} proves too little: {reason}");
    }
}

fn print_scenario(scenario: &Scenario, first: u64, outcome: &Outcome, unseen: &[&str]) {
    let (operations, succeeded) = outcome.operations;
    println!(
        "{:<10} {}: {} runs, {} failed, {} prove too little, {:.1} % answered, converged in {} ms at most, {} events at most",
        scenario.id,
        describe_seeds(first, outcome.runs),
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

pub(super) fn replay(arguments: &Replay) -> bool {
    let Replay { ref files, orders, first, threads, log } = *arguments;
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
    let good = AtomicBool::new(true);
    // The logs of several plans would mix.
    let threads = if log { 1 } else { threads };
    parallel::for_each(kept.into_iter(), threads, |(path, mut regression)| {
        regression.plan.schedule = regression.plan.schedule.wrapping_add(first);
        if log {
            good.fetch_and(run_one(&regression.plan, batch::RANDOM.extra_check, true), Ordering::Relaxed);
            return;
        }
        match regression.replay(orders) {
            None => println!("{}: holds under {orders} orders", path.display()),
            Some((offset, violation)) => {
                good.store(false, Ordering::Relaxed);
                let order = first.wrapping_add(offset);
                println!("{}, order {order}: {}: {}", path.display(), violation.rule, violation.text);
            }
        }
    });
    good.into_inner()
}

/// After how many runs the count on stderr is updated.
const PROGRESS_RUNS: usize = 200;
/// The command that repeats a run.
const RERUN_COMMAND: &str = "cargo run -p gramme-sim --release -- one";
/// Linux counts CPU time for user space in hundredths of a second on every architecture.
const TICKS_PER_SECOND: f64 = 100.0;

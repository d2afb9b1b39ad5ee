//! The command line of the simulator. `docs/simulator.md` explains how to use it.

mod tripwire;

use clap::{Args, Parser, Subcommand};
use gramme_sim::check::evidence::{Evidence, Violation};
use gramme_sim::harness::batch;
use gramme_sim::harness::batch::{Failed, Kind, Outcome, Seeds};
use gramme_sim::harness::course::Facts;
use gramme_sim::harness::regression;
use gramme_sim::harness::regression::Regression;
use gramme_sim::harness::run::Plan;
use gramme_sim::harness::{meta, shrink};
use gramme_sim::scenarios::{self, Scenario};
use gramme_sim::studies::{balance, placement, plans, scale};
use gramme_sim::world::log::Trace;
use serde_json::json;
use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::{Duration, Instant};

/// Runs the real node code in a simulated world, seed by seed.
#[derive(Parser)]
#[command(name = "gramme-sim", version, after_help = "Example: gramme-sim run --seeds 10000 --threads 2")]
struct Cli {
    #[command(subcommand)]
    command: Command,
}

/// Options of the commands that draw a figure.
#[derive(clap::Args)]
struct Figure {
    /// The seed
    #[arg(long, default_value_t = 0)]
    first: u64,
    /// Print one JSON object
    #[arg(long)]
    json: bool,
    /// Also write the figure to this SVG file
    #[arg(long)]
    out: Option<PathBuf>,
}

#[derive(Subcommand)]
enum Command {
    /// Run many seeds.
    Run(Run),
    /// Run one seed and print everything about it.
    One {
        /// The seed
        #[arg(long)]
        seed: u64,
        /// The scenario; without one, an ordinary run
        #[arg(long)]
        scenario: Option<String>,
        /// Print every event as it happens
        #[arg(long)]
        log: bool,
    },
    /// Run scenarios by id, each with its own faults and rules.
    Scenario {
        /// A scenario's id, such as D5, a family such as `redis`, or `all` for all but the family `huge`; without one, the command lists them
        id: Option<String>,
        /// How many seeds to run of each scenario; more follow, up to 20, until its required events have occurred
        #[arg(long, default_value_t = 50)]
        seeds: u64,
        /// The first seed
        #[arg(long, default_value_t = 0)]
        first: u64,
        /// How many threads to use
        #[arg(long, default_value_t = 2)]
        threads: usize,
    },
    /// Check determinism: run each seed twice in this process and once in a child process.
    Meta {
        /// How many seeds to run
        #[arg(long, default_value_t = 50)]
        seeds: u64,
        /// The first seed
        #[arg(long, default_value_t = 0)]
        first: u64,
    },
    /// Print the hash of one seed's run.
    Digest {
        /// The seed
        seed: u64,
    },
    /// Shrink a failing plan, and save it to a file.
    Shrink {
        /// The seed that fails
        #[arg(long, conflicts_with = "file")]
        seed: Option<u64>,
        /// The scenario of the seed; without one, an ordinary run
        #[arg(long, requires = "seed")]
        scenario: Option<String>,
        /// The file of the plan that fails, instead of a seed
        #[arg(long)]
        file: Option<PathBuf>,
        /// How many runs the search may take
        #[arg(long, default_value_t = 2000)]
        budget: u64,
        /// The directory to write the shrunk plan to
        #[arg(long)]
        keep: Option<PathBuf>,
        /// What went wrong, in one sentence
        #[arg(long, default_value = "")]
        note: String,
    },
    /// Replay the plans of saved failures.
    Replay {
        /// The files; without any, all plans of this crate
        files: Vec<PathBuf>,
        /// How many event orders to try for each plan
        #[arg(long, default_value_t = 50)]
        orders: u64,
        /// Print every event of the first order as it happens
        #[arg(long)]
        log: bool,
    },
    /// Test the versioning rules with a random walk over the production functions.
    Walk(gramme_sim::model::WalkArguments),
    /// Reproduce the paper's Figure 8: how evenly its three strategies and Gramme place keys on nodes.
    Placement {
        /// How many runs for each point; points with 4,000 or more units of metadata get a quarter as many
        #[arg(long, default_value_t = 200)]
        runs: usize,
        #[command(flatten)]
        figure: Figure,
    },
    /// Reproduce the paper's Figure 6: how many nodes are out of balance while the load rises and falls over a day.
    Balance {
        /// How many runs to average
        #[arg(long, default_value_t = 40)]
        runs: usize,
        #[command(flatten)]
        figure: Figure,
    },
    /// Measure how traffic, and the time that a change of membership takes to spread, grow with the number of nodes.
    Scale {
        /// The sizes of the clusters; the first is the baseline
        #[arg(long, value_delimiter = ',', default_value = "10,25,50,100,200", value_parser = clap::value_parser!(u16).range(3..1024))]
        nodes: Vec<u16>,
        #[command(flatten)]
        figure: Figure,
    },
    /// Measure the latency of clients in linked regions, with a core for each node.
    Regions(gramme_sim::studies::regions::RegionArguments),
    /// Measure how long it takes to plan ring changes in a large cluster.
    Plans {
        /// The number of members
        #[arg(long, default_value_t = 1024, value_parser = clap::value_parser!(u16).range(24..=1024))]
        nodes: u16,
        /// Print the result as JSON
        #[arg(long)]
        json: bool,
    },
    /// Serve one kind of request repeatedly, for a profiler.
    Cost(gramme_sim::studies::cost::CostArguments),
    /// Plant each deliberate fault in turn; the simulator must find each within its budget.
    #[cfg(planted)]
    Planted {
        /// Search only for these faults
        #[arg(long, value_delimiter = ',')]
        bug: Vec<String>,
        /// How many seeds to run for each fault, instead of its own budget
        #[arg(long)]
        budget: Option<u64>,
        /// The first seed
        #[arg(long, default_value_t = 0)]
        first: u64,
        /// How many threads to use
        #[arg(long, default_value_t = 2)]
        threads: usize,
    },
}

#[derive(Args)]
struct Run {
    /// How many seeds to run at most; 1000 if you give neither this nor a time
    #[arg(long)]
    seeds: Option<u64>,
    /// The first seed
    #[arg(long, default_value_t = 0)]
    first: u64,
    /// Stop after this many seconds
    #[arg(long)]
    seconds: Option<u64>,
    /// How many threads to use
    #[arg(long, default_value_t = 2)]
    threads: usize,
    /// Print the result as one JSON object
    #[arg(long)]
    json: bool,
}

fn main() -> ExitCode {
    tripwire::install();
    #[cfg(planted)]
    if let Err(what) = gramme_sim::harness::planted::plant_what_is_asked_for() {
        eprintln!("{what}");
        return ExitCode::from(2);
    }
    let good = match Cli::parse().command {
        Command::Run(run) => run_many(&run),
        Command::One { seed, scenario, log } => match plan_of(scenario.as_deref(), seed) {
            Some((plan, extra_check)) => run_one(&plan, extra_check, log),
            None => false,
        },
        Command::Scenario { id, seeds, first, threads } => {
            run_scenarios(id.as_deref(), Seeds { first, count: seeds, threads, until_failure: false })
        }
        Command::Meta { seeds, first } => check_determinism(first, seeds),
        Command::Digest { seed } => {
            let digest = meta::digest(seed);
            println!("{}", digest.as_ref().map_or_else(String::clone, |digest| format!("{digest:x}")));
            digest.is_ok()
        }
        Command::Shrink { seed, scenario, file, budget, keep, note } => {
            let plan = match file.as_deref().map(Regression::read) {
                Some(Ok(regression)) => Some(regression.plan),
                Some(Err(error)) => {
                    eprintln!("{error}");
                    None
                }
                None => plan_of(scenario.as_deref(), seed.unwrap_or_default()).map(|(plan, _)| plan),
            };
            plan.is_some_and(|plan| shrink_one(&plan, budget, keep, note))
        }
        Command::Replay { files, orders, log } => replay(files, orders, log),
        Command::Walk(arguments) => return gramme_sim::model::run_cli(&arguments),
        Command::Regions(arguments) => return gramme_sim::studies::regions::run_cli(&arguments),
        Command::Cost(arguments) => return gramme_sim::studies::cost::run_cli(&arguments),
        Command::Placement { runs, figure: Figure { first, json, out } } => {
            show_placement(&placement::figure(first, runs), json, out.as_deref())
        }
        Command::Balance { runs, figure: Figure { first, json, out } } => {
            let day = balance::day(first, runs);
            if json {
                println!("{}", balance::as_json(&day));
            } else {
                print!("{}", balance::table(&day));
            }
            out.is_none_or(|path| draw(&path, &balance::svg(&day)))
        }
        Command::Scale { nodes, figure } => show_scale(&nodes, &figure),
        Command::Plans { nodes, json } => show_plans(nodes, json),
        #[cfg(planted)]
        Command::Planted { bug, budget, first, threads } => {
            gramme_sim::harness::planted::run_all(&bug, budget, first, threads)
        }
    };
    if good { ExitCode::SUCCESS } else { ExitCode::FAILURE }
}

/// Prints the points of the figure. Returns whether the results of all strategies agree with the paper.
fn show_placement(points: &[placement::Point], json: bool, out: Option<&Path>) -> bool {
    if json {
        println!("{}", placement::as_json(points));
    } else {
        print!("{}", placement::table(points));
    }
    if out.is_some_and(|path| !draw(path, &placement::svg(points))) {
        return false;
    }
    let off = placement::outliers(points);
    for (strategy, metadata) in &off {
        let tolerance = placement::TOLERANCE;
        eprintln!("strategy {strategy} at {metadata} is more than {tolerance} off the paper's figure");
    }
    off.is_empty()
}

/// Measures clusters of these sizes, and prints the results. Returns whether all are within their bounds.
fn show_scale(sizes: &[u16], figure: &Figure) -> bool {
    let measure = |&nodes: &u16| {
        eprintln!("simulating {nodes} nodes");
        scale::measure(figure.first, nodes.into()).map_err(|error| eprintln!("{nodes} nodes: {error}"))
    };
    let Ok(points) = sizes.iter().map(measure).collect::<Result<Vec<_>, ()>>() else { return false };
    if figure.json {
        println!("{}", scale::report::as_json(&points));
    } else {
        print!("{}", scale::report::table(&points));
    }
    let misses = scale::misses(&points);
    misses.iter().for_each(|miss| eprintln!("{miss}"));
    figure.out.as_ref().is_none_or(|path| draw(path, &scale::report::svg(&points))) && misses.is_empty()
}

fn show_plans(members: u16, json: bool) -> bool {
    let timings = plans::measure(members.into());
    match &timings {
        Ok(timings) if json => println!("{}", json!(timings)),
        Ok(timings) => print!("{}", plans::table(timings)),
        Err(error) => eprintln!("{error}"),
    }
    timings.is_ok()
}

fn draw(path: &Path, picture: &str) -> bool {
    let written = std::fs::write(path, picture);
    if let Err(error) = &written {
        eprintln!("{} cannot be written: {error}", path.display());
    }
    written.is_ok()
}

fn run_many(run: &Run) -> bool {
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
        let failed: Vec<_> = outcome
            .failed
            .iter()
            .map(|failed| {
                let violations: Vec<_> =
                    failed.violations.iter().map(|v| json!({"rule": v.rule, "text": v.text})).collect();
                json!({"seed": failed.seed, "violations": violations})
            })
            .collect();
        let text = json!({
            "runs": outcome.runs, "failed": failed, "vacuous": outcome.vacuous.len(), "runs_per_cpu_minute": rate as u64,
            "operations": operations, "answered": succeeded, "polls_most": outcome.most.0, "events_most": outcome.most.1,
            "missing": outcome.missing(), "counts": outcome.counts, "good": outcome.is_good(),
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
    for (event, count) in &outcome.counts {
        println!("  {count:>12} {event}");
    }
    for event in outcome.missing() {
        println!("never seen: {event}");
    }
    if outcome.is_vacuous() {
        for (seed, reason) in outcome.vacuous.iter().take(10) {
            println!("seed {seed} proves too little: {reason}");
        }
    }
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

/// The command that repeats a run.
const RERUN_COMMAND: &str = "cargo run -p gramme-sim --release -- one";

/// Returns the CPU time that this process has used, in seconds, if the system reports it.
fn cpu_seconds() -> Option<f64> {
    let stat = std::fs::read_to_string("/proc/self/stat").ok()?;
    // User and system time are fields 14 and 15; the name, field 2, may hold spaces and ends with the last ')'.
    let mut fields = stat.rsplit_once(')')?.1.split_whitespace().skip(11);
    let ticks: f64 = fields.next()?.parse::<f64>().ok()? + fields.next()?.parse::<f64>().ok()?;
    Some(ticks / TICKS_PER_SECOND)
}

/// Linux counts CPU time for user space in hundredths of a second on every architecture.
const TICKS_PER_SECOND: f64 = 100.0;

/// Returns the plan of a seed, and the additional checker of its scenario. Prints an error if there is no such
/// scenario.
fn plan_of(scenario: Option<&str>, seed: u64) -> Option<(Plan, ExtraCheck)> {
    let Some(id) = scenario else { return Some((Plan::from_seed(seed), batch::RANDOM.extra_check)) };
    match Scenario::find(id) {
        Some(scenario) => Some((scenario.plan(seed), scenario.extra_check)),
        None => {
            eprintln!("there is no scenario {id}: `gramme-sim scenario` lists them");
            None
        }
    }
}

fn run_scenarios(id: Option<&str>, seeds: Seeds) -> bool {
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
    wanted.iter().fold(!wanted.is_empty(), |good, scenario| run_scenario(scenario, seeds) && good)
}

fn run_scenario(scenario: &Scenario, seeds: Seeds) -> bool {
    let plan = |seed| scenario.plan(seed);
    let kind = Kind { plan: &plan, extra_check: scenario.extra_check };
    let outcome = batch::run_until_covered(kind, seeds, scenario.must_cover, scenarios::BATCH);
    let unseen = outcome.unseen(scenario.must_cover);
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
    for failed in outcome.failed.iter().take(20) {
        let violation = &failed.violations[0];
        println!("  seed {}: {}: {}", failed.seed, violation.rule, violation.text);
        let (id, seed) = (scenario.id, failed.seed);
        println!("  again: {RERUN_COMMAND} --scenario {id} --seed {seed} --log");
    }
    outcome.failed.is_empty() && !outcome.is_vacuous() && unseen.is_empty()
}

/// An additional checker for the runs of a scenario.
type ExtraCheck = fn(&Evidence, &Facts) -> Vec<Violation>;

fn run_one(plan: &Plan, extra_check: ExtraCheck, log: bool) -> bool {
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

fn check_determinism(first: u64, seeds: u64) -> bool {
    let program = std::env::current_exe().ok();
    let differences = meta::check(first..first + seeds, program.as_deref());
    for difference in &differences {
        println!("{difference}");
    }
    println!("{seeds} seeds, each twice here and once in a child: {} differences", differences.len());
    differences.is_empty()
}

fn shrink_one(plan: &Plan, budget: u64, keep: Option<PathBuf>, note: String) -> bool {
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

fn replay(files: Vec<PathBuf>, orders: u64, log: bool) -> bool {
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

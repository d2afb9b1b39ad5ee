//! The command `gramme-sim walk`.

use super::{Options, Report, SHOWN_MAX, campaign, trace};
use crate::harness::parallel::{self, Effort, describe_seeds, lock};
use clap::Args;
use std::process::ExitCode;
use std::sync::Mutex;

/// Test the versioning rules with a random walk over the production functions.
///
/// Example: gramme-sim walk --runs 100000 --steps 160
#[derive(Args, Clone, Debug)]
pub struct WalkArguments {
    /// How many walks to run at most; 20000 if you give neither this nor a time
    #[arg(long)]
    pub runs: Option<u64>,
    #[command(flatten)]
    pub effort: Effort,
    /// How many steps each walk has
    #[arg(long, default_value_t = 160)]
    pub steps: usize,
    /// The seed of the first walk; the others count up from it
    #[arg(long, default_value_t = 1)]
    pub first_seed: u64,
    /// Let one home lose a key without noticing it
    #[arg(long)]
    pub silent: bool,
    /// Never crash a node, so that homes remove more tombstones while writes are in flight
    #[arg(long)]
    pub calm: bool,
    /// Let clients add to counters
    #[arg(long)]
    pub counts: bool,
    /// Let clients change sets
    #[arg(long, conflicts_with = "counts")]
    pub sets: bool,
    /// Walk over two or three regions that are linked and parked
    #[arg(long, conflicts_with_all = ["counts", "sets", "silent", "calm"])]
    pub regions: bool,
    /// Walk over a cache whose homes remove tombstones without each other
    #[arg(long, conflicts_with_all = ["counts", "sets", "silent", "calm", "regions"])]
    pub caches: bool,
    /// Print every step; meant for a single walk
    #[arg(long)]
    pub trace: bool,
}

/// Runs the command and prints the results. Fails if a walk broke an invariant.
pub fn run_cli(arguments: &WalkArguments) -> ExitCode {
    let WalkArguments { silent: silent_loss, calm, counts, sets, regions, caches, .. } = *arguments;
    let options = Options { silent_loss, calm, counts, sets, regions, caches };
    if arguments.trace {
        let (outcome, lines) = trace(arguments.first_seed, arguments.steps, options);
        lines.iter().for_each(|line| println!("{line}"));
        println!("{outcome:?}");
    }
    let report = walk_all(arguments, options);
    let runs = report.tally.runs + report.violations();
    println!("{}", describe_seeds(arguments.first_seed, runs));
    println!("{}", summary(runs, arguments.steps, &report));
    report.first.iter().for_each(|violation| println!("{violation}"));
    if let Some(seed) = report.tripped.filter(|_| !arguments.silent) {
        println!("a tripwire fired without a silent loss: first in seed {seed}");
    }
    if report.violations() == 0 { ExitCode::SUCCESS } else { ExitCode::FAILURE }
}

/// Runs the walks on all threads. The report is the same as that of one thread for the same seeds.
fn walk_all(arguments: &WalkArguments, options: Options) -> Report {
    let WalkArguments { first_seed, runs, steps, effort, .. } = *arguments;
    let is_late = effort.deadline();
    let seeds = parallel::seeds(first_seed, effort.count(runs, 20_000))
        .take_while(|&seed| seed == first_seed || !is_late());
    let total = Mutex::new(Report::default());
    parallel::for_each(seeds, effort.threads, |seed| {
        let report = campaign(seed, 1, steps, options);
        add(&mut lock(&total), report);
    });
    std::mem::take(&mut lock(&total))
}

fn add(total: &mut Report, report: Report) {
    total.tally += report.tally;
    for (invariant, count) in report.broken {
        *total.broken.entry(invariant).or_default() += count;
    }
    total.first.extend(report.first);
    total.first.sort_by_key(|violation| violation.seed);
    total.first.truncate(SHOWN_MAX);
    total.tripped = total.tripped.into_iter().chain(report.tripped).min();
}

fn summary(runs: u64, steps: usize, report: &Report) -> String {
    format!(
        "{runs} walks of {steps} steps: {} violations {:?}; {:?}",
        report.violations(),
        report.broken,
        report.tally
    )
}

//! The command `gramme-sim walk`.

use super::{Options, Report, campaign, trace};
use clap::Args;
use std::process::ExitCode;

/// Test the versioning rules with a random walk over the production functions.
///
/// Example: gramme-sim walk --runs 100000 --steps 160
#[derive(Args, Clone, Debug)]
pub struct WalkArguments {
    /// How many walks to run
    #[arg(long, default_value_t = 20_000)]
    pub runs: u64,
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
    let report = campaign(arguments.first_seed, arguments.runs, arguments.steps, options);
    println!("{}", summary(arguments, &report));
    report.first.iter().for_each(|violation| println!("{violation}"));
    if let Some(seed) = report.tripped.filter(|_| !arguments.silent) {
        println!("a tripwire fired without a silent loss: first in seed {seed}");
    }
    if report.violations() == 0 { ExitCode::SUCCESS } else { ExitCode::FAILURE }
}

fn summary(arguments: &WalkArguments, report: &Report) -> String {
    format!(
        "{} walks of {} steps: {} violations {:?}; {:?}",
        arguments.runs,
        arguments.steps,
        report.violations(),
        report.broken,
        report.tally
    )
}

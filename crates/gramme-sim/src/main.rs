//! The command line of the simulator. `docs/simulator.md` explains how to use it.

mod runs;
#[cfg(target_os = "linux")]
mod tripwire;

use clap::{Args, Parser, Subcommand};
use gramme_sim::check::evidence::{Evidence, Violation};
use gramme_sim::harness::meta;
use gramme_sim::harness::parallel::Effort;
use gramme_sim::harness::regression::Regression;
use gramme_sim::harness::simulation::Facts;
use gramme_sim::studies::{balance, placement, plans, scale};
use runs::{check_determinism, plan_of, replay, run_many, run_one, run_scenarios, shrink_one};
use serde_json::{Value, json};
use std::path::PathBuf;
use std::process::ExitCode;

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

impl Figure {
    /// Prints the results, and writes the picture if there is a file for it. Returns whether that has succeeded.
    fn show(&self, json: &Value, table: &str, picture: &str) -> bool {
        if self.json {
            println!("{json}");
        } else {
            print!("{table}");
        }
        let Some(path) = &self.out else { return true };
        let written = std::fs::write(path, picture);
        written.inspect_err(|error| eprintln!("{} cannot be written: {error}", path.display())).is_ok()
    }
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
    Scenario(Scenarios),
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
    Replay(Replay),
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
    Overload(gramme_sim::studies::overload::OverloadArguments),
    /// Count the messages, socket writes, wake-ups and syncs of Redis commands.
    Counts(gramme_sim::studies::counts::CountsArguments),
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
    #[command(flatten)]
    effort: Effort,
    /// Print the result as one JSON object
    #[arg(long)]
    json: bool,
}

#[derive(Args)]
struct Scenarios {
    /// Ids such as D5, families such as `redis`, or `all` for all but the family `huge` and some of `safe`; without any, the command lists them
    ids: Vec<String>,
    /// How many seeds to run of each scenario; 50 if you give neither this nor a time. More follow, up to 20, until its required events
    /// have occurred
    #[arg(long)]
    seeds: Option<u64>,
    /// The first seed
    #[arg(long, default_value_t = 0)]
    first: u64,
    #[command(flatten)]
    effort: Effort,
    /// Print the result as one JSON object
    #[arg(long, requires = "ids")]
    json: bool,
}

#[derive(Args)]
struct Replay {
    /// The files; without any, all plans of this crate
    files: Vec<PathBuf>,
    /// How many event orders to try for each plan
    #[arg(long, default_value_t = 50)]
    orders: u64,
    /// The first order; 0 is the one that was saved
    #[arg(long, default_value_t = 0)]
    first: u64,
    /// How many plans to replay at once
    #[arg(long, default_value_t = 2)]
    threads: usize,
    /// Print every event of the first order as it happens
    #[arg(long)]
    log: bool,
}

fn main() -> ExitCode {
    #[cfg(target_os = "linux")]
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
        Command::Scenario(scenarios) => run_scenarios(&scenarios),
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
        Command::Replay(arguments) => replay(&arguments),
        Command::Walk(arguments) => return gramme_sim::model::run_cli(&arguments),
        Command::Regions(arguments) => return gramme_sim::studies::regions::run_cli(&arguments),
        Command::Cost(arguments) => return gramme_sim::studies::cost::run_cli(&arguments),
        Command::Overload(arguments) => return gramme_sim::studies::overload::run_cli(&arguments),
        Command::Counts(arguments) => return gramme_sim::studies::counts::run_cli(&arguments),
        Command::Placement { runs, figure } => {
            show_placement(&placement::figure(figure.first, runs), &figure)
        }
        Command::Balance { runs, figure } => {
            let day = balance::day(figure.first, runs);
            figure.show(&balance::as_json(&day), &balance::table(&day), &balance::svg(&day))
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
fn show_placement(points: &[placement::Point], figure: &Figure) -> bool {
    if !figure.show(&placement::as_json(points), &placement::table(points), &placement::svg(points)) {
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
    let (json, table) = (scale::report::as_json(&points), scale::report::table(&points));
    let is_shown = figure.show(&json, &table, &scale::report::svg(&points));
    let misses = scale::misses(&points);
    misses.iter().for_each(|miss| eprintln!("{miss}"));
    is_shown && misses.is_empty()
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

/// An additional checker for the runs of a scenario.
type ExtraCheck = fn(&Evidence, &Facts) -> Vec<Violation>;

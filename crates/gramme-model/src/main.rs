//! The command line of the model.

use clap::Parser;
use gramme_model::{Case, Coverage, Mutation, Violation, simulate, trace};
use serde_json::{Map, Value, json};
use std::io::{self, Write};
use std::process::ExitCode;

/// How many failures are listed.
const LISTED: usize = 10;

/// Runs the model of the commit protocol, seed by seed. Exits with 1 if a seed fails.
#[derive(Parser)]
#[command(
    name = "gramme-model",
    version,
    after_help = "Example: gramme-model --seeds 10000 --mutation AdoptGap"
)]
struct Cli {
    /// How many seeds to run
    #[arg(long, default_value_t = 1000, value_parser = clap::value_parser!(u64).range(1..))]
    seeds: u64,
    /// The first seed
    #[arg(long, default_value_t = 0)]
    first: u64,
    /// Drop one rule of the protocol
    #[arg(long, ignore_case = true)]
    mutation: Option<Mutation>,
    /// Run only this seed, and print its events
    #[arg(long, value_name = "SEED", conflicts_with_all = ["seeds", "first"])]
    trace: Option<u64>,
    /// Print one JSON object
    #[arg(long)]
    json: bool,
}

#[derive(Default)]
struct Report {
    seeds: u64,
    failures: Vec<(u64, Violation)>,
    coverage: Coverage,
    events: Vec<String>,
}

impl Report {
    fn of(cli: &Cli) -> Self {
        let mut report = Self::default();
        let (first, seeds) = cli.trace.map_or((cli.first, cli.seeds), |seed| (seed, 1));
        for seed in (0..seeds).map(|offset| first.wrapping_add(offset)) {
            let outcome;
            (outcome, report.events) = match cli.trace {
                Some(_) => trace(seed, cli.mutation),
                None => (simulate(seed, cli.mutation), Vec::new()),
            };
            report.seeds += 1;
            report.failures.extend(outcome.violation.map(|violation| (seed, violation)));
            report.coverage.add(&outcome.coverage);
        }
        report
    }

    fn to_json(&self) -> Value {
        let failure =
            |(seed, violation): &(u64, Violation)| json!({"seed": seed, "violation": violation.to_string()});
        let count = |&case: &Case| (format!("{case:?}"), self.coverage.count(case).into());
        json!({
            "seeds": self.seeds,
            "failed": self.failures.len(),
            "first_failures": self.failures.iter().take(LISTED).map(failure).collect::<Vec<_>>(),
            "cases": Case::ALL.iter().map(count).collect::<Map<_, _>>(),
            "events": self.events,
        })
    }

    fn write_text(&self, out: &mut impl Write) -> io::Result<()> {
        for event in &self.events {
            writeln!(out, "{event}")?;
        }
        for &case in Case::ALL {
            writeln!(out, "{:>12}  {}", self.coverage.count(case), case.description())?;
        }
        for (seed, violation) in self.failures.iter().take(LISTED) {
            writeln!(out, "seed {seed}: {violation}")?;
        }
        writeln!(out, "{} of {} seeds failed", self.failures.len(), self.seeds)
    }
}

fn main() -> ExitCode {
    let cli = Cli::parse();
    let report = Report::of(&cli);
    let out = &mut io::stdout().lock();
    let written = if cli.json { writeln!(out, "{}", report.to_json()) } else { report.write_text(out) };
    match written {
        Err(error) if error.kind() != io::ErrorKind::BrokenPipe => {
            eprintln!("The report cannot be written: {error}");
            ExitCode::from(2)
        }
        _ => ExitCode::from(u8::from(!report.failures.is_empty())),
    }
}

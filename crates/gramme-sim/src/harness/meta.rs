//! Tests that the simulator itself is deterministic. It runs each seed twice in one process, on fresh threads, and
//! once in a child process. The hashes of everything that happened must be equal.

use crate::harness::run::Plan;
use crate::scenarios::Scenario;
use crate::world::log::Trace;
use std::process::Command;

/// Every fifth seed has a strict bucket, since the Raft library must be deterministic too.
fn plan(seed: u64) -> Plan {
    match seed % 5 {
        4 => Scenario::find("strict-elections").expect("this scenario exists").plan(seed),
        _ => Plan::from_seed(seed),
    }
}

/// Returns the hash of one run. The run gets a new thread, so that thread-local state such as the seeds of hash maps is fresh. Fails if the
/// run breaks a rule, for example by reading a real clock.
pub fn digest(seed: u64) -> Result<u64, String> {
    let run = move || crate::harness::batch::run_one(&plan(seed), Trace::Off);
    let verdict = std::thread::scope(|scope| scope.spawn(run).join());
    let verdict = verdict.map_err(|_| "the run's thread panicked".to_string())?;
    match verdict.violations.first() {
        None => Ok(verdict.digest),
        Some(violation) => Err(format!("{}: {}", violation.rule, violation.text)),
    }
}

/// Runs a seed twice, and returns the first line in which the two logs differ, if they do.
pub fn divergence(seed: u64) -> Option<(String, String)> {
    let lines = || crate::harness::batch::run_one(&plan(seed), Trace::Keep(Vec::new())).lines;
    let (first, second) = (lines(), lines());
    first.into_iter().zip(second).find(|(a, b)| a != b)
}

/// Checks that these seeds run deterministically, and returns one line for each difference. `program` is the path of this binary, which is
/// started as a child process with `digest SEED`.
pub fn check(seeds: impl Iterator<Item = u64>, program: Option<&std::path::Path>) -> Vec<String> {
    let mut differences = Vec::new();
    for seed in seeds {
        let child = program.map_or(digest(seed), |program| in_child(program, seed));
        match (digest(seed), digest(seed), child) {
            (Ok(first), Ok(second), Ok(child)) if first == second && first == child => {}
            (Ok(first), Ok(second), _) if first != second => {
                let place = match divergence(seed) {
                    Some((a, b)) => format!("first at\n  {a}\n  {b}"),
                    None => "but the logs agree".to_string(),
                };
                differences.push(format!("seed {seed}: two runs in one process differ, {place}"));
            }
            (Ok(_), Ok(_), Ok(_)) => {
                differences.push(format!("seed {seed}: a child process runs it differently"));
            }
            (Err(error), _, _) | (_, Err(error), _) | (_, _, Err(error)) => {
                differences.push(format!("seed {seed}: {error}"));
            }
        }
    }
    differences
}

fn in_child(program: &std::path::Path, seed: u64) -> Result<u64, String> {
    let output = Command::new(program)
        .args(["digest", &seed.to_string()])
        .output()
        .map_err(|error| error.to_string())?;
    let text = String::from_utf8_lossy(&output.stdout).trim().to_string();
    u64::from_str_radix(&text, 16).map_err(|_| format!("in a child process: {text}"))
}

//! The report of a run: one line for each round and one for all, as text or as JSON.

use super::load::{Class, ClientLog};
use super::settle::Settled;
use super::verdict::{Grade, Verdict};
use gramme_check::{Promise, Violation};
use gramme_cli::failure::Failure;
use gramme_cli::output::{counted, grouped, lines, print_json, print_line, print_text, table};
use serde_json::{Value as Json, json};
use std::collections::BTreeMap;
use std::time::Duration;

#[derive(Debug, Default)]
pub(super) struct Round {
    pub(super) description: String,
    pub(super) fault: &'static str,
    pub(super) requests: u64,
    pub(super) acknowledged: u64,
    pub(super) refused: u64,
    pub(super) failed: Vec<String>,
    pub(super) gaps: BTreeMap<Class, Duration>,
    pub(super) siblings_max: usize,
    pub(super) started_in: Option<Duration>,
    pub(super) converged_in: Option<Duration>,
    pub(super) healthy_in: Option<Duration>,
    pub(super) problems: Vec<String>,
    pub(super) differ: usize,
    pub(super) violations: Vec<Violation>,
    pub(super) died: Vec<String>,
    /// The latency of each request, in microseconds, sorted.
    pub(super) latencies: Vec<u32>,
    /// The change of the ring, if the round made one.
    pub(super) changed: Option<RingChange>,
}

/// A change of the ring during which nodes were killed.
#[derive(Clone, Debug, Default)]
pub(super) struct RingChange {
    /// The number of replicas that moved from one node to another.
    pub(super) moved: u64,
    /// The number of layouts through which the change went.
    pub(super) layouts: usize,
    /// The time from the commit until all nodes read from the last layout.
    pub(super) took: Duration,
    /// The nodes that were killed in the middle of a transfer.
    pub(super) killed: Vec<String>,
}

impl RingChange {
    /// Returns the change in words, for the table.
    pub(super) fn describe(&self) -> String {
        let killed = if self.killed.is_empty() { "nobody".to_string() } else { self.killed.join(", ") };
        format!("{} replicas in {:.1} s, killed {killed}", self.moved, self.took.as_secs_f64())
    }

    fn json(&self) -> Json {
        json!({
            "moved": self.moved,
            "layouts": self.layouts,
            "took_ms": millis(self.took),
            "killed": self.killed,
        })
    }
}

impl Round {
    /// Adds the results of one client.
    pub(super) fn add(&mut self, log: &ClientLog) {
        self.requests += log.served + log.failed.len() as u64 + log.refused;
        self.refused += log.refused;
        self.acknowledged += log.writes.iter().filter(|write| write.is_acknowledged()).count() as u64;
        self.failed.extend(log.failed.iter().cloned());
        let gap = self.gaps.entry(log.class).or_default();
        *gap = log.gap.0.max(*gap);
        let shown = log.reads.iter().map(|read| read.shown.len()).max().unwrap_or(0);
        self.siblings_max = self.siblings_max.max(shown);
        self.latencies.extend(&log.latencies);
        self.latencies.sort_unstable();
    }

    /// Records how and when the cluster converged.
    pub(super) fn settled(&mut self, settled: &Settled) {
        self.converged_in = settled.converged;
        self.healthy_in = settled.healthy;
        self.problems = settled.problems.clone();
        self.differ = settled.differ.len();
    }

    fn count(&self, promise: Promise) -> usize {
        self.violations.iter().filter(|violation| violation.promise == promise).count()
    }

    pub(super) fn gap(&self) -> Duration {
        self.gaps.values().max().copied().unwrap_or_default()
    }

    fn p99(&self) -> Duration {
        let at = self.latencies.len() * 99 / 100;
        Duration::from_micros(self.latencies.get(at).copied().unwrap_or_default().into())
    }

    /// Returns the round's verdict.
    pub(super) fn verdict(&self) -> Verdict {
        let mut verdict = Verdict::default();
        for (count, one, many) in [
            (self.lost(), "acknowledged write was lost", "acknowledged writes were lost"),
            (self.resurrected(), "replaced value came back", "replaced values came back"),
            (self.ghosts(), "write showed that should not exist", "writes showed that should not exist"),
            (self.failed.len(), "request failed", "requests failed"),
        ] {
            verdict.add(count > 0, Grade::Broken, counted(count as u64, one, many));
        }
        self.died.iter().for_each(|death| verdict.add(true, Grade::Crashed, death));
        let gap =
            format!("a client had no success for {} ms (allowed: {})", millis(self.gap()), millis(GAP_MAX));
        verdict.add(self.gap() >= GAP_MAX, Grade::Slow, gap);
        let unhealthy = "the cluster did not become healthy in time (--settle-secs)";
        verdict.add(self.healthy_in.is_none(), Grade::Slow, unhealthy);
        let few = format!(
            "only {} acknowledged, which proves little (wanted: {ACKNOWLEDGED_MIN})",
            counted(self.acknowledged, "write was", "writes were")
        );
        verdict.add(self.acknowledged < ACKNOWLEDGED_MIN, Grade::Slow, few);
        let spared = self.changed.as_ref().is_some_and(|changed| changed.killed.is_empty());
        verdict.add(spared, Grade::Slow, "no transfer was seen in time to kill a node in the middle of it");
        verdict
    }

    fn lost(&self) -> usize {
        self.count(Promise::Lost) + self.count(Promise::Shrunk)
    }

    fn resurrected(&self) -> usize {
        self.count(Promise::Resurrected) + self.count(Promise::Unseen)
    }

    fn ghosts(&self) -> usize {
        self.count(Promise::LateGhost) + self.count(Promise::Phantom)
    }

    fn json(&self) -> Json {
        let verdict = self.verdict();
        let gaps: serde_json::Map<String, Json> =
            self.gaps.iter().map(|(class, gap)| (class.as_str().into(), millis(*gap).into())).collect();
        json!({
            "fault": self.fault,
            "what": self.description,
            "kept": verdict.grade == Grade::Kept,
            "verdict": verdict.grade.as_str().to_lowercase(),
            "why": verdict.reasons,
            "requests": self.requests,
            "acknowledged": self.acknowledged,
            "refused": self.refused,
            "failed": self.failed.len(),
            "lost": self.lost(),
            "resurrected": self.resurrected(),
            "phantoms": self.count(Promise::Phantom),
            "late_ghosts": self.count(Promise::LateGhost),
            "siblings_max": self.siblings_max,
            "gap_ms": gaps,
            "p99_us": self.p99().as_micros() as u64,
            "started_ms": self.started_in.map(millis),
            "whole_ms": self.converged_in.map(millis),
            "healthy_ms": self.healthy_in.map(millis),
            "homes_differ": self.differ,
            "amiss": self.problems,
            "died": self.died,
            "changed": self.changed.as_ref().map(RingChange::json),
        })
    }

    fn row(&self, number: &str) -> [String; 14] {
        let after =
            |took: Option<Duration>| took.map_or("no".into(), |took| format!("{:.1} s", took.as_secs_f64()));
        let gap = |class| self.gaps.get(&class).map_or("-".to_string(), |gap| millis(*gap).to_string());
        [
            number.to_string(),
            self.description.clone(),
            grouped(self.requests),
            grouped(self.acknowledged),
            self.lost().to_string(),
            self.resurrected().to_string(),
            self.ghosts().to_string(),
            self.failed.len().to_string(),
            gap(Class::Sticky),
            gap(Class::Roaming),
            format!("{:.0}", self.p99().as_secs_f64() * 1000.0),
            self.siblings_max.to_string(),
            after(self.converged_in),
            after(self.healthy_in),
        ]
    }
}

/// Adds up all rounds. `last` holds the violations from the final check of all keys, which count only here because they belong to no single
/// round.
fn total(rounds: &[Round], last: Vec<Violation>) -> Round {
    let mut total = Round { description: "all".into(), fault: "all", ..Round::default() };
    (total.converged_in, total.healthy_in) = (Some(Duration::ZERO), Some(Duration::ZERO));
    for round in rounds {
        total.requests += round.requests;
        total.acknowledged += round.acknowledged;
        total.refused += round.refused;
        total.failed.extend(round.failed.iter().cloned());
        total.died.extend(round.died.iter().cloned());
        total.problems.extend(round.problems.iter().cloned());
        total.differ += round.differ;
        total.siblings_max = total.siblings_max.max(round.siblings_max);
        total.converged_in = total.converged_in.zip(round.converged_in).map(|(a, b)| a.max(b));
        total.healthy_in = total.healthy_in.zip(round.healthy_in).map(|(a, b)| a.max(b));
        total.latencies.extend(&round.latencies);
        for (class, gap) in &round.gaps {
            let most = total.gaps.entry(*class).or_default();
            *most = (*most).max(*gap);
        }
        for violation in &round.violations {
            if !last.contains(violation) {
                total.violations.push(violation.clone());
            }
        }
    }
    total.latencies.sort_unstable();
    total.violations.extend(last);
    total
}

/// Prints the report, and returns the grade of the run.
pub(super) fn print(rounds: &[Round], last: Vec<Violation>, as_json: bool) -> Result<Grade, Failure> {
    let total = total(rounds, last);
    let verdict = Verdict::overall(total.verdict(), &rounds.iter().map(Round::verdict).collect::<Vec<_>>());
    if as_json {
        let violations: Vec<String> = total.violations.iter().map(render).collect();
        print_json(&json!({
            "kept": verdict.grade == Grade::Kept,
            "verdict": verdict.grade.as_str().to_lowercase(),
            "why": verdict.reasons,
            "rounds": rounds.iter().map(Round::json).collect::<Vec<_>>(),
            "total": total.json(),
            "violations": violations,
            "failures": total.failed,
        }))?;
        return Ok(verdict.grade);
    }
    let mut shown = table([
        "",
        "FAULT",
        "REQUESTS",
        "WRITTEN",
        "LOST",
        "BACK",
        "GHOSTS",
        "FAILED",
        "GAP ONE NODE",
        "GAP ALL NODES",
        "P99",
        "SIBLINGS",
        "WHOLE AFTER",
        "HEALTHY AFTER",
    ]);
    for (at, round) in rounds.iter().enumerate() {
        shown.add_row(round.row(&(at + 1).to_string()));
    }
    let mut last = total.row("all");
    last[1].clear();
    shown.add_row(last);
    print_line(&lines(&shown))?;
    print_text(
        "\nWRITTEN  acknowledged writes\n\
         BACK     replaced or deleted values that came back\n\
         GHOSTS   writes that appeared, but should not exist\n\
         GAP      the longest time without a success, in ms, for clients that prefer one node, and for those that ask all in turn\n\
         P99      latency in ms",
    )?;
    for line in total
        .violations
        .iter()
        .map(render)
        .chain(total.failed.clone())
        .chain(total.died.clone())
        .take(PROBLEMS_SHOWN_MAX)
    {
        print_text(&format!("! {line}"))?;
    }
    for (at, round) in
        rounds.iter().enumerate().filter(|(_, round)| !round.problems.is_empty() || round.differ > 0)
    {
        let problems = round.problems.join("; ");
        print_text(&format!("round {}: the homes of {} keys differ; {problems}", at + 1, round.differ))?;
    }
    print_text(&match verdict.grade {
        Grade::Kept => "KEPT: every promise".to_string(),
        _ => verdict.to_string(),
    })?;
    Ok(verdict.grade)
}

fn render(violation: &Violation) -> String {
    format!(
        "{}: {}: {}",
        violation.promise.as_str(),
        super::load::place(violation.key).1,
        violation.description
    )
}

fn millis(time: Duration) -> u64 {
    time.as_millis() as u64
}

/// The longest time that a client may go without a successful request.
const GAP_MAX: Duration = Duration::from_secs(1);
const ACKNOWLEDGED_MIN: u64 = 50;
const PROBLEMS_SHOWN_MAX: usize = 40;

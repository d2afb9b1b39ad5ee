//! One row for each event, with its verdict, as a Markdown table or as JSON.

use super::Event;
use crate::redis::clients::History;
use crate::report::Round;
use crate::verdict::{Grade, Verdict};
use gramme_check::Violation;
use gramme_check::redis::{AnomalyKind, Mix};
use gramme_cli::failure::Failure;
use gramme_cli::output::{counted, grouped, print_json, print_line};
use serde::Serialize;
use serde_json::{Value as Json, json};
use std::collections::BTreeMap;

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(rename_all = "snake_case")]
pub(super) enum Kind {
    LostWrite,
    /// A lost write whose only copies may have been unreachable when it was overwritten.
    ExcusedWrite,
    LostJob,
    DoubledJob,
    TornTransaction,
    /// A group of keys whose history no single Redis server could have produced.
    NotSerializable,
    /// A group of keys for which the search for a serial order gave up.
    Undecided,
    /// A command that was applied twice or despite `not_applied`, or an error that Redis would not give.
    Other,
    /// Any violation of the guarantees to HTTP clients.
    Http,
}

impl Kind {
    fn counted(self, count: usize) -> String {
        let (one, many) = match self {
            Kind::LostWrite => ("lost write", "lost writes"),
            Kind::ExcusedWrite => ("write lost while unreachable", "writes lost while unreachable"),
            Kind::LostJob => ("lost job", "lost jobs"),
            Kind::DoubledJob => ("doubled job", "doubled jobs"),
            Kind::TornTransaction => ("torn transaction", "torn transactions"),
            Kind::NotSerializable => ("history not serializable", "histories not serializable"),
            Kind::Undecided => ("history undecided", "histories undecided"),
            Kind::Other => ("wrong result", "wrong results"),
            Kind::Http => ("HTTP anomaly", "HTTP anomalies"),
        };
        counted(count as u64, one, many)
    }

    fn is_forbidden(self, event: Event) -> bool {
        match self {
            Kind::LostWrite | Kind::LostJob | Kind::TornTransaction | Kind::Other | Kind::Http => true,
            Kind::ExcusedWrite | Kind::DoubledJob | Kind::NotSerializable | Kind::Undecided => {
                event.forbids_anomalies()
            }
        }
    }
}

#[derive(Serialize)]
pub(super) struct Finding {
    pub(super) kind: Kind,
    pub(super) description: String,
}

/// How the clients of one protocol fared.
#[derive(Serialize)]
struct Traffic {
    requests: u64,
    errors: u64,
    first_error: Option<String>,
    /// The longest time that one client went without a success.
    longest_gap_ms: u64,
}

pub(super) struct Row {
    event: Event,
    times: usize,
    redis: Traffic,
    http: Traffic,
    pub(super) findings: Vec<Finding>,
    pub(super) died: Vec<String>,
}

impl Row {
    pub(super) fn new(event: Event, times: usize, redis: &[&History], http: &Round) -> Row {
        let operations = || redis.iter().flat_map(|history| &history.operations);
        let failed = || operations().filter(|operation| operation.has_failed());
        let first_error = redis.iter().find_map(|history| history.failure(&[]));
        let redis = Traffic {
            requests: operations().count() as u64,
            errors: failed().count() as u64,
            first_error: first_error.or_else(|| failed().next().map(ToString::to_string)),
            longest_gap_ms: redis.iter().copied().map(longest_gap_ms).max().unwrap_or(0),
        };
        let http = Traffic {
            requests: http.requests,
            errors: http.failed.len() as u64,
            first_error: http.failed.first().cloned(),
            longest_gap_ms: http.gap().as_millis() as u64,
        };
        Row { event, times, redis, http, findings: Vec::new(), died: Vec::new() }
    }

    pub(super) fn add_redis(&mut self, verdict: gramme_check::redis::Verdict) {
        let mut add = |kind, description| self.findings.push(Finding { kind, description });
        for anomaly in verdict.anomalies {
            let is_queue = anomaly.group.contains(Mix::Queue.as_str());
            let kind = match anomaly.kind {
                AnomalyKind::Lost if is_queue => Kind::LostJob,
                AnomalyKind::Lost => Kind::LostWrite,
                AnomalyKind::Duplicated if is_queue => Kind::DoubledJob,
                AnomalyKind::NotSerializable => Kind::NotSerializable,
                AnomalyKind::Duplicated | AnomalyKind::Phantom | AnomalyKind::UnexpectedError => Kind::Other,
            };
            add(kind, anomaly.description);
        }
        verdict.torn.into_iter().for_each(|description| add(Kind::TornTransaction, description));
        verdict
            .undecided
            .into_iter()
            .for_each(|group| add(Kind::Undecided, format!("the checker gave up on the keys {group}")));
    }

    pub(super) fn add_http(&mut self, violations: Vec<Violation>) {
        self.findings.extend(
            violations
                .into_iter()
                .map(|violation| Finding { kind: Kind::Http, description: violation.description }),
        );
    }

    pub(super) fn verdict(&self) -> Verdict {
        let mut verdict = Verdict::default();
        for (kind, count) in self.counts() {
            let grade = if kind == Kind::Undecided { Grade::Slow } else { Grade::Broken };
            verdict.add(kind.is_forbidden(self.event), grade, kind.counted(count));
        }
        for (protocol, traffic) in [("Redis", &self.redis), ("HTTP", &self.http)] {
            if let Some(first) = &traffic.first_error {
                let errors = counted(traffic.errors, "error", "errors");
                verdict.add(
                    self.event.forbids_errors(),
                    Grade::Broken,
                    format!("{errors} over {protocol}, first {first}"),
                );
            }
            let successes = traffic.requests - traffic.errors;
            verdict.add(
                successes < SUCCESSES_MIN,
                Grade::Slow,
                format!("only {successes} {protocol} requests succeeded"),
            );
        }
        self.died.iter().for_each(|death| verdict.add(true, Grade::Crashed, death));
        verdict
    }

    fn counts(&self) -> BTreeMap<Kind, usize> {
        let mut counts = BTreeMap::new();
        self.findings.iter().for_each(|finding| *counts.entry(finding.kind).or_default() += 1);
        counts
    }

    /// Returns the first finding of each kind.
    fn examples(&self) -> impl Iterator<Item = &Finding> {
        self.counts().into_keys().filter_map(|kind| self.findings.iter().find(|finding| finding.kind == kind))
    }

    fn json(&self) -> Json {
        json!({
            "event": self.event.name(),
            "times": self.times,
            "redis": self.redis,
            "http": self.http,
            "anomalies": self.counts(),
            "examples": self.examples().collect::<Vec<_>>(),
            "died": self.died,
            "verdict": self.verdict().to_string(),
        })
    }

    fn cells(&self) -> [String; HEADINGS.len()] {
        let errors =
            |traffic: &Traffic| format!("{} of {}", grouped(traffic.errors), grouped(traffic.requests));
        let gap = |traffic: &Traffic| format!("{:.2} s", traffic.longest_gap_ms as f64 / 1e3);
        let anomalies: Vec<String> =
            self.counts().into_iter().map(|(kind, count)| kind.counted(count)).collect();
        [
            self.event.description(),
            self.times.to_string(),
            errors(&self.redis),
            gap(&self.redis),
            errors(&self.http),
            gap(&self.http),
            if anomalies.is_empty() { "none".to_owned() } else { anomalies.join(", ") },
        ]
    }
}

fn longest_gap_ms(history: &History) -> u64 {
    let mut last_successes: BTreeMap<usize, u64> = BTreeMap::new();
    let gaps = history.operations.iter().map(|operation| {
        let last_success = last_successes.entry(operation.client).or_insert(operation.invoked);
        let gap = operation.returned - *last_success;
        if !operation.has_failed() {
            *last_success = operation.returned;
        }
        gap
    });
    gaps.max().unwrap_or(0) / 1000
}

/// Prints the report, and returns the grade of the run.
pub(super) fn print(rows: &[Row], as_json: bool) -> Result<Grade, Failure> {
    let mut overall = Verdict::default();
    for row in rows {
        let Verdict { grade, reasons } = row.verdict();
        reasons.iter().for_each(|reason| overall.add(true, grade, format!("{}: {reason}", row.event.name())));
    }
    if as_json {
        let events: Vec<Json> = rows.iter().map(Row::json).collect();
        print_json(
            &json!({ "kept": overall.grade == Grade::Kept, "verdict": overall.to_string(), "events": events }),
        )?;
        return Ok(overall.grade);
    }
    let mut text = markdown(rows);
    for row in rows {
        let forbidden = row.examples().filter(|finding| finding.kind.is_forbidden(row.event));
        text.extend(forbidden.map(|finding| format!("\n{}: {}\n", row.event.name(), finding.description)));
    }
    print_line(&format!("{text}\n{overall}"))?;
    Ok(overall.grade)
}

/// Returns the table, with all columns aligned but the last.
fn markdown(rows: &[Row]) -> String {
    let mut lines = vec![HEADINGS.map(str::to_owned), HEADINGS.map(|_| "---".to_owned())];
    lines.extend(rows.iter().map(Row::cells));
    for column in 0..HEADINGS.len() - 1 {
        let width = lines.iter().map(|cells| cells[column].len()).max().unwrap_or(0);
        lines.iter_mut().for_each(|cells| cells[column] = format!("{:width$}", cells[column]));
    }
    lines.iter().map(|cells| format!("| {} |\n", cells.join(" | "))).collect()
}

const HEADINGS: [&str; 7] =
    ["event", "times", "Redis errors", "Redis gap", "HTTP errors", "HTTP gap", "anomalies"];
/// A row with fewer successful requests proves too little.
const SUCCESSES_MIN: u64 = 50;

#[cfg(test)]
mod tests {
    use super::*;
    use clap::ValueEnum;

    #[test]
    fn no_event_may_lose_anything_and_some_allow_no_anomaly() {
        let broken_by = |kind| {
            let is_broken = |event: &&Event| {
                let mut row = Row::new(**event, 1, &[], &Round::default());
                row.findings.push(Finding { kind, description: String::new() });
                row.verdict().grade == Grade::Broken
            };
            Event::value_variants().iter().filter(is_broken).map(|event| event.name()).collect::<Vec<_>>()
        };
        for kind in [Kind::LostWrite, Kind::LostJob] {
            assert_eq!(broken_by(kind).len(), Event::value_variants().len());
        }
        for kind in [Kind::DoubledJob, Kind::NotSerializable] {
            assert_eq!(
                broken_by(kind),
                ["healthy", "restart", "restart-two", "slow-disk", "broken-link", "packet-loss"]
            );
        }
    }
}

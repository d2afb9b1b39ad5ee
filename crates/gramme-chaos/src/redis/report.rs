//! The statistics and the verdict of a run with Redis clients, as a table or as JSON.

use super::clients::History;
use crate::verdict::{Grade, Verdict};
use gramme_cli::failure::Failure;
use gramme_cli::output::{counted, grouped, lines, print_json, print_text, table};
use serde_json::{Value as Json, json};
use std::time::Duration;

/// A phase with fewer successful requests proves too little.
const SUCCESSES_MIN: usize = 50;
/// The longest that a client of an unaffected node should wait for a reply.
const WAIT_MAX: Duration = Duration::from_secs(1);
const ANOMALIES_SHOWN: usize = 3;

/// Which rules a phase is checked against.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Rules {
    Strict,
    WithFaults,
}

impl Rules {
    fn as_str(self) -> &'static str {
        match self {
            Rules::Strict => "strict",
            Rules::WithFaults => "faults",
        }
    }
}

pub(super) struct Phase {
    pub(super) name: String,
    rules: Rules,
    pub(super) requests: usize,
    succeeded: usize,
    failed: usize,
    first_failure: Option<String>,
    unanswered: usize,
    /// The longest wait for a reply at the nodes that had no fault.
    longest_wait: Duration,
    pub(super) checked: gramme_check::redis::Verdict,
}

impl Phase {
    pub(super) fn new(name: String, rules: Rules, history: &History, faulty_nodes: &[usize]) -> Phase {
        let waits = history.longest_waits.iter().enumerate().filter(|(node, _)| !faulty_nodes.contains(node));
        Phase {
            name,
            rules,
            requests: history.operations.len(),
            succeeded: history.operations.iter().filter(|operation| !operation.has_failed()).count(),
            failed: history.failed,
            first_failure: history.failure(if rules == Rules::Strict { faulty_nodes } else { &[] }),
            unanswered: history.unanswered,
            longest_wait: waits.map(|(_, wait)| *wait).max().unwrap_or_default(),
            checked: Default::default(),
        }
    }

    pub(super) fn verdict(&self) -> Verdict {
        let mut verdict = Verdict::default();
        let anomalies = self.checked.anomalies.len() as u64;
        verdict.add(anomalies > 0, Grade::Broken, counted(anomalies, "anomaly", "anomalies"));
        if let Some(failure) = self.first_failure.as_ref().filter(|_| self.rules == Rules::Strict) {
            let requests = counted(self.failed as u64, "request", "requests");
            verdict.add(
                true,
                Grade::Broken,
                format!("{requests} failed, one at a node without a fault: {failure}"),
            );
        }
        let (wait, allowed) = (self.longest_wait.as_millis(), WAIT_MAX.as_millis());
        verdict.add(wait >= allowed, Grade::Slow, format!("a reply took {wait} ms (allowed: {allowed})"));
        let too_few = format!("only {} requests succeeded", self.succeeded);
        verdict.add(self.succeeded < SUCCESSES_MIN, Grade::Slow, too_few);
        for group in &self.checked.undecided {
            verdict.add(true, Grade::Slow, format!("the checker gave up on the keys {group}"));
        }
        verdict
    }

    fn json(&self) -> Json {
        let anomalies = self.checked.anomalies.iter().map(|anomaly| {
            json!({ "kind": anomaly.kind.as_str(), "keys": anomaly.group, "description": anomaly.description })
        });
        json!({
            "phase": self.name,
            "rules": self.rules.as_str(),
            "requests": self.requests,
            "succeeded": self.succeeded,
            "failed": self.failed,
            "first_failure": self.first_failure,
            "unanswered": self.unanswered,
            "longest_wait_ms": self.longest_wait.as_millis() as u64,
            "torn": self.checked.torn.len(),
            "anomalies": anomalies.collect::<Vec<_>>(),
            "undecided": self.checked.undecided,
            "verdict": self.verdict().to_string(),
        })
    }
}

#[derive(Default)]
pub(super) struct Report {
    pub(super) phases: Vec<Phase>,
}

impl Report {
    /// Prints the report and returns the grade of the run. `dead` lists the nodes that exited unexpectedly.
    pub(super) fn print(&self, dead: Vec<(usize, String)>, json: bool) -> Result<Grade, Failure> {
        let mut overall = Verdict::default();
        for (index, verdict) in self.phases.iter().map(Phase::verdict).enumerate() {
            for reason in verdict.reasons {
                overall.add(true, verdict.grade, format!("phase {}: {reason}", index + 1));
            }
        }
        let died: Vec<String> = dead.iter().map(|(node, log)| format!("node {node} died: {log}")).collect();
        died.iter().for_each(|death| overall.add(true, Grade::Crashed, death));
        if json {
            let phases: Vec<Json> = self.phases.iter().map(Phase::json).collect();
            let kept = overall.grade == Grade::Kept;
            print_json(
                &json!({ "kept": kept, "verdict": overall.to_string(), "died": died, "phases": phases }),
            )?;
        } else {
            print_text(&format!("{}\n\n{overall}", self.text()))?;
        }
        Ok(overall.grade)
    }

    fn text(&self) -> String {
        let mut rows = table([
            "PHASE",
            "RULES",
            "REQUESTS",
            "FAILED",
            "UNANSWERED",
            "TORN",
            "ANOMALIES",
            "LONGEST WAIT",
        ]);
        for phase in &self.phases {
            let checked = &phase.checked;
            let counts =
                [phase.requests, phase.failed, phase.unanswered, checked.torn.len(), checked.anomalies.len()];
            let cells = [phase.name.clone(), phase.rules.as_str().to_owned()].into_iter();
            let wait = format!("{} ms", phase.longest_wait.as_millis());
            rows.add_row(cells.chain(counts.map(|count| grouped(count as u64))).chain([wait]));
        }
        let mut text = lines(&rows);
        for (index, phase) in self.phases.iter().enumerate() {
            for anomaly in phase.checked.anomalies.iter().take(ANOMALIES_SHOWN) {
                text += &format!("\n\nphase {}, keys {}: {anomaly}", index + 1, anomaly.group);
            }
        }
        text
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_failed_request_breaks_the_promise_only_without_a_fault() {
        let history = History {
            failed: 1,
            first_failures: vec![None, Some("GET k: TRYAGAIN".into())],
            ..History::default()
        };
        let verdict = |rules, faulty| {
            Phase { succeeded: 99, ..Phase::new(String::new(), rules, &history, &[faulty]) }.verdict()
        };
        assert_eq!(verdict(Rules::WithFaults, 0).to_string(), "kept");
        assert_eq!(verdict(Rules::Strict, 1).to_string(), "kept");
        assert_eq!(
            verdict(Rules::Strict, 0).to_string(),
            "BROKEN: 1 request failed, one at a node without a fault: GET k: TRYAGAIN"
        );
    }
}

//! What scenarios check beyond the usual rules: latency, throughput, and how soon tombstones are removed. All times are simulated, and so
//! the same on every machine.

use crate::check::evidence::{Evidence, Violation};
use crate::harness::simulation::Facts;
use gramme_core::{NodeId, Outcome};
use std::ops::Range;

/// One client operation: the client and the node, its start and duration in milliseconds, and whether it succeeded.
struct Sample {
    client: usize,
    node: Option<NodeId>,
    at_ms: u64,
    took_ms: f64,
    succeeded: bool,
}

fn collect_samples(evidence: &Evidence) -> Vec<Sample> {
    let sample = |client, node, invoked: u64, returned: u64, succeeded| Sample {
        client,
        node,
        at_ms: invoked / 1_000_000,
        took_ms: returned.saturating_sub(invoked) as f64 / 1e6,
        succeeded,
    };
    let history = &evidence.history;
    let gets = history.gets.iter().map(|get| {
        let coordinator = get.found.as_ref().and_then(|found| found.coordinator).map(|(node, ..)| node);
        sample(get.client, coordinator, get.invoked, get.returned, get.found.is_some())
    });
    let puts = history.puts.iter().map(|op| {
        let succeeded = op.outcome == Outcome::Applied || op.failed_condition();
        let first = op.attempts.first().map(|attempt| attempt.node);
        sample(op.client, first, op.invoked, op.returned.unwrap_or(op.invoked), succeeded)
    });
    gets.chain(puts).collect()
}

fn p99_ms(sample: &[Sample], within: Range<u64>, excluded: NodeId) -> f64 {
    let selected =
        sample.iter().filter(|sample| within.contains(&sample.at_ms) && sample.node != Some(excluded));
    let mut took: Vec<f64> = selected.map(|sample| sample.took_ms).collect();
    took.sort_by(f64::total_cmp);
    let at = (took.len() * 99 / 100).min(took.len().saturating_sub(1));
    took.get(at).copied().unwrap_or_default()
}

/// D8: the other nodes have fifteen seconds to notice the slow node. After that, p99 latency may be at most three times what it was before.
/// Requests that the slow node itself coordinates do not count, because they wait for its disk.
pub fn slow_node(evidence: &Evidence, facts: &Facts, slow: NodeId, slow_ms: u64) -> Vec<Violation> {
    let samples = collect_samples(evidence);
    let worked_ms = facts.worked_until / 1_000_000;
    let healthy = p99_ms(&samples, 2_000..slow_ms, slow);
    let degraded = p99_ms(&samples, slow_ms + 15_000..worked_ms, slow);
    let mut violations = Vec::new();
    if degraded > 3.0 * healthy {
        let text = format!("clients wait {degraded:.1} ms beside a slow disk, and {healthy:.1} ms without");
        violations.push(Violation::new("patience", text));
    }
    if !facts.counts.contains_key("peer_degraded") && !facts.counts.contains_key("disk_stalled") {
        violations.push(Violation::new("patience", "the slow disk was not detected".to_string()));
    }
    violations
}

/// D23: checks that throughput recovers within five seconds after an overload. The steady clients must then complete at least 95 % as many
/// operations as before the overload.
pub fn goodput(evidence: &Evidence, overload_ms: Range<u64>) -> Vec<Violation> {
    let sample = collect_samples(evidence);
    let successes = |within: Range<u64>| {
        let selected =
            sample.iter().filter(|sample| sample.client < STEADY_CLIENTS && within.contains(&sample.at_ms));
        selected.filter(|sample| sample.succeeded).count() as f64
    };
    let began = overload_ms.end + RECOVERY_MS;
    let lasts_ms = BEFORE_MS.end - BEFORE_MS.start;
    let before = successes(BEFORE_MS);
    let after = successes(began..began + lasts_ms);
    if after >= 0.95 * before {
        return Vec::new();
    }
    let (before, after) = (before / lasts_ms as f64, after / lasts_ms as f64);
    let text = format!(
        "{:.0} operations per second succeed after the overload, compared with {:.0} before",
        after * 1000.0,
        before * 1000.0
    );
    vec![Violation::new("goodput", text)]
}

/// Checks that homes removed every tombstone within this many milliseconds after the faults and the clients' requests
/// ended.
pub fn tombstones_gone(facts: &Facts, within_ms: u64) -> Vec<Violation> {
    let wrong = match facts.converged_ms {
        Some(took) if took <= within_ms => return Vec::new(),
        Some(took) => format!("it took {took} ms: at most {within_ms} are allowed"),
        None => "they are still there".to_string(),
    };
    vec![Violation::new(
        "tombstones",
        format!("tombstones must be reclaimed once all nodes have seen the deletes: {wrong}"),
    )]
}

/// Checks that tombstones were kept while a home was away.
pub fn tombstones_stayed(facts: &Facts) -> Vec<Violation> {
    let text = || "a node was away, and no tombstone was kept for it".to_string();
    (facts.tombstones == 0).then(|| Violation::new("tombstones", text())).into_iter().collect()
}

/// The period before the overload. Its throughput is the baseline for the period after the overload.
pub const BEFORE_MS: Range<u64> = 1_000..11_000;
/// The time after an overload within which throughput must recover.
pub const RECOVERY_MS: u64 = 5_000;
/// The number of clients that send requests during the whole run.
pub const STEADY_CLIENTS: usize = 4;

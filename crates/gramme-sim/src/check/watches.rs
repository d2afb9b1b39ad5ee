//! Checks that a watch waits until its timeout unless the key changes, and does not miss a write that all homes have.

use crate::check::evidence::{Evidence, Violation};
use crate::check::exemption::Exemption;
use crate::check::history::PutOp;
use crate::workload::watcher::{IdleWatch, WATCH_MS};

pub const RULE: &str = "watches";

pub fn check(evidence: &Evidence) -> Vec<Violation> {
    let violation = |watch: &IdleWatch| {
        let waits_until = watch.invoked + (WATCH_MS - MARGIN_MS) * 1_000_000;
        let what = match missed_write(evidence, watch, waits_until) {
            Some(op) => format!("missed {}", op.name()),
            None if watch.returned < waits_until => "ended early without a change".to_string(),
            None => return None,
        };
        let (from, to) = (watch.invoked / 1_000_000, watch.returned / 1_000_000);
        Some(Violation::for_key(
            RULE,
            &watch.key,
            format!("a watch of {:?} from {from} to {to} ms {what}", watch.key),
        ))
    };
    evidence
        .history
        .idle_watches
        .iter()
        .filter(|watch| !evidence.remote_nodes.contains(&watch.node))
        .filter_map(violation)
        .collect()
}

/// Returns a write that began after the watch, and that every home had on disk while the watch was waiting.
fn missed_write<'e>(evidence: &'e Evidence, watch: &IdleWatch, waits_until: u64) -> Option<&'e PutOp> {
    // If the ring has changed or a disk was lost, the watching home may not be among the homes that have the write.
    let has_same_homes = evidence.layout == evidence.ring.first && !evidence.claims.disk_lost;
    let is_everywhere = |op: &PutOp| {
        op.done
            .as_ref()
            .is_some_and(|done| usize::from(done.acks.homes) == evidence.layout.n() && !done.buffered)
    };
    let is_within = |op: &PutOp| watch.invoked < op.invoked && op.returned.is_some_and(|at| at < waits_until);
    let mut puts = evidence.history.puts.iter().filter(|op| evidence.is_local(op));
    let missed = puts.find(|op| op.key == watch.key && is_within(op) && is_everywhere(op));
    missed.filter(|_| !evidence.excuse(Exemption::WatchAtOtherHome, !has_same_homes))
}

/// A home ends a watch a little before the timeout, so that its reply arrives in time.
const MARGIN_MS: u64 = 100;

//! The events that a batch of runs must cover to prove anything, and the name of every probe (an event that a node reports).

use gramme_node::{Operation, Probe};
use std::collections::BTreeMap;

/// Returns the name under which a probe is counted.
pub fn name_of(probe: &Probe) -> &'static str {
    match probe {
        Probe::Coordinated { operation: Operation::Get, ok: true, .. } => "get answered",
        Probe::Coordinated { operation: Operation::Get, ok: false, .. } => "get failed",
        Probe::Coordinated { operation: Operation::Put, ok: true, .. } => "put answered",
        Probe::Coordinated { operation: Operation::Put, ok: false, .. } => "put failed",
        Probe::Coordinated { operation: Operation::List, ok: true, .. } => "list answered",
        Probe::Coordinated { operation: Operation::List, ok: false, .. } => "list failed",
        Probe::Buffered { .. } => "buffered",
        Probe::Found { versions: 1 } => "one version read",
        Probe::Found { .. } => "several versions read",
        Probe::Slice { .. } => "slice",
        Probe::Budget(_) => "budget",
        _ => probe.event_name().expect("every other probe is an event"),
    }
}

/// The events that a batch of at least [`BATCH`] runs must cover.
pub const MUST_BE_SEEN: [&str; 61] = [
    "get answered",
    "put answered",
    "list answered",
    "forwarded",
    "forwarded_again",
    "hint_asked",
    "hint_stored",
    "read_repair",
    "late_answer",
    "siblings_joined",
    "retry_adopted",
    "stamp_ahead",
    "thawed",
    "store_broken",
    "session_waited",
    "both shards",
    "wiped",
    "power lost",
    "drained",
    "disk_full",
    "disk_has_room",
    "disk_stalled",
    "disk read-only",
    "rotted",
    "element rotted",
    "hint rotted",
    "row_mended",
    "elements_fetched",
    "lost in silence",
    "lied",
    "hint_store_destroyed",
    "pull_served_by_keys",
    "pull_broken",
    "refilled",
    "fallback_coordinated",
    "pull_whole",
    "reclaimed",
    "clock_stripped",
    "audit_verified",
    "audit_differed",
    "audit_repaired",
    "condition refused",
    "condition held",
    "tag matched",
    "tag differed",
    "addition repeated",
    "item popped",
    "pop refused",
    "entry appended",
    "entry refused",
    "watch woken",
    "watch timed out",
    "incarnation_closed",
    "node_fact_taken",
    "voted",
    "layout_taken",
    "ring changed",
    "ring aborted",
    "home_came",
    "home_left",
    "left_wiped",
];

/// The events that a batch of at least [`LARGE_BATCH`] runs must also cover.
pub const SELDOM_SEEN: [&str; 1] = ["stale_ignored"];

/// The minimum number of runs for [`MUST_BE_SEEN`].
pub const BATCH: u64 = 500;
/// The minimum number of runs for [`SELDOM_SEEN`].
pub const LARGE_BATCH: u64 = 3_000;

/// Returns the events that a batch of this size should have covered, but did not.
pub fn missing(runs: u64, counts: &BTreeMap<&'static str, u64>) -> Vec<&'static str> {
    let usual = MUST_BE_SEEN.into_iter().filter(|_| runs >= BATCH);
    let seldom = SELDOM_SEEN.into_iter().filter(|_| runs >= LARGE_BATCH);
    usual.chain(seldom).filter(|event| !counts.contains_key(event)).collect()
}

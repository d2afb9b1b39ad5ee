//! Safety must not be bought with refusals. Once the nodes have noticed a fault, a node accepts a write if it can reach W nodes and one of
//! the key's homes, or a majority of them if the write reads in a safe bucket. And one slow disk does not slow down the clients of other nodes.

use super::missed::summary;
use super::reach::{DISCOVERY_US, Reach, relays};
use crate::workload::redis::RedisHistory;
use crate::workload::redis::tracer::{KeyKind, TracedCommand};
use crate::world::{name, node_id};
use gramme_core::Layout;
use std::ops::Range;

/// Describes the first write that failed or hung although its side could have accepted it. The ring must not have changed.
pub(super) fn refused_write(history: &RedisHistory, layout: &Layout) -> Option<String> {
    let refusal = |write: &TracedCommand| {
        let operation = &write.operation;
        let deadline = operation.invoked + PATIENCE_US;
        if !operation.has_failed() && operation.returned <= deadline {
            return None;
        }
        let span = operation.invoked.saturating_sub(DISCOVERY_US)..=operation.returned.min(deadline);
        let mut changes =
            history.truth.outages.iter().flat_map(|outage| [outage.span.start, outage.span.end]);
        let is_steady = !changes.any(|at| span.contains(&at));
        let relays = relays(history, write);
        let reach = Reach::new(&history.truth, &relays, write.door, operation.invoked)?;
        let side: Vec<usize> = (0..history.hosts).filter(|&host| reach.includes(host)).collect();
        let home = side.iter().find(|&&host| write.key.homes(layout).contains(&node_id(host)))?;
        let homes = side.iter().filter(|&&host| write.key.homes(layout).contains(&node_id(host))).count();
        let needs_homes = history.is_safe && write.key.kind != KeyKind::Register;
        (is_steady && if needs_homes { homes } else { side.len() } > layout.n() / 2).then(|| {
            let side: Vec<String> = side.iter().map(|&host| name(host)).collect();
            format!(
                "the side of {}, with the home {}, did not accept a write in time:\n  {}",
                side.join(" "),
                name(*home),
                write.failure.clone().unwrap_or_else(|| summary(write))
            )
        })
    };
    history.traced.iter().filter(|command| command.written.is_some()).find_map(refusal)
}

/// Compares the throughput before a fault with that from five seconds after it. Throughput is computed from the mean latency and the mean
/// pause between requests, because a count would vary with the random pauses.
pub(super) fn lost_throughput(history: &RedisHistory, fault_ms: u64, think_us: u64) -> Option<String> {
    let rate = |span_ms: Range<u64>| {
        let operations =
            history.work.operations.iter().filter(|operation| span_ms.contains(&(operation.returned / 1000)));
        let cycles: Vec<u64> =
            operations.map(|operation| think_us + operation.returned - operation.invoked).collect();
        1e6 * cycles.len() as f64 / cycles.iter().sum::<u64>().max(1) as f64
    };
    let recovered_ms = fault_ms + RECOVERY_MS;
    let (before, after) = (rate(0..fault_ms), rate(recovered_ms..u64::MAX));
    (after > 0.0 && after < THROUGHPUT_SHARE_MIN * before).then(|| {
        format!("a client completed {before:.1} requests a second before {fault_ms} ms, and {after:.1} after {recovered_ms} ms")
    })
}

/// A write that takes longer than this counts as refused.
const PATIENCE_US: u64 = 1_400_000;
const RECOVERY_MS: u64 = 5_000;
const THROUGHPUT_SHARE_MIN: f64 = 0.8;

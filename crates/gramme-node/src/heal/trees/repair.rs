//! The `gramme repair` commands: report how each replica compares with the other homes, compare everything now, and verify one bucket or
//! all data by rereading it.
//!
//! A command only starts the work. The work runs at the pace of all background work, and the status shows its progress.

use crate::env::Mono;
use crate::heal::{Healer, exchange, runner, scrub};
use crate::probe::Work;
use crate::replica::AuditState;
use crate::request::{AuditsStatus, Findings, PartitionRepair, PeerRepair, RepairStatus, Verify};
use crate::shard::Layer;
use crate::store::rows;
use crate::strict;
use gramme_core::{Key, NodeId, PartitionId};
use gramme_wire::Failure;

/// Returns how this shard's home partitions compare with the other homes, and the progress of the last verification.
pub(crate) fn status(node: &Healer) -> RepairStatus {
    let trees = &node.trees;
    let now = node.env.now();
    let lags = exchange::behind(node);
    let ms = |at: Mono| u64::try_from(now.since(at).as_millis()).unwrap_or(u64::MAX);
    let partition_status = |partition: PartitionId| {
        let replica = node.home(partition)?;
        let peer = |peer: NodeId| {
            let AuditState { verified_at, differs_since } = trees.audited(partition, peer);
            let lag = lags.iter().find(|lag| (lag.partition, lag.peer) == (partition, peer));
            PeerRepair {
                node: peer,
                verified_ms: verified_at.map(ms),
                differs_ms: differs_since.map(ms),
                unseen: lag.map_or(0, |lag| lag.unseen),
                unseen_ms: lag.map(|lag| u64::try_from(lag.known_for.as_millis()).unwrap_or(u64::MAX)),
            }
        };
        let (scanned_at, corrupt) =
            trees.with(partition, |watched| (watched.scanned_at, watched.corrupt)).unwrap_or_default();
        Some(PartitionRepair {
            partition,
            complete: node.is_complete(&replica),
            keys: trees.tree(partition, |tree| tree.keys()),
            scanned_ms: scanned_at.map(ms),
            corrupt,
            peers: node.co_homes(partition).into_iter().map(peer).collect(),
        })
    };
    RepairStatus {
        partitions: trees.partitions().into_iter().filter_map(partition_status).collect(),
        audits_waiting: node.audits.waiting(),
        damaged_rows: node.store.damaged_count(),
        damaged_keys: node
            .store
            .damaged_rows(DAMAGED_KEYS_SHOWN)
            .iter()
            .filter_map(|row| Key::from_joined(rows::rest(row)).ok())
            .collect(),
        asked_ms: node.audits.asked_at.get().map(ms),
        verify: node.verify.borrow().clone(),
        tasks: runner::status(node),
    }
}

/// Returns how long ago this shard's partitions were last found equal to the other homes' copies, and how many differ.
pub(crate) fn audits(node: &Healer) -> AuditsStatus {
    let trees = &node.trees;
    let now = node.env.now();
    let mut status = AuditsStatus { interval_ms: node.options.upkeep.audit_ms, ..AuditsStatus::default() };
    for partition in trees.partitions() {
        for peer in node.co_homes(partition) {
            let AuditState { verified_at, differs_since } = trees.audited(partition, peer);
            let age = now.since(verified_at.unwrap_or_default()).as_millis();
            let age = u64::try_from(age).unwrap_or(u64::MAX);
            status.pairs += 1;
            status.oldest_ms = status.oldest_ms.max(age);
            status.verified_ms = status.verified_ms.max(verified_at.map(|_| age));
            status.missing += usize::from(verified_at.is_none());
            status.different += usize::from(differs_since.is_some());
        }
    }
    status
}

/// Compares seen clocks and Merkle trees with every other home as soon as possible.
pub(crate) fn now(node: &Healer) -> RepairStatus {
    exchange::compare_now(node);
    node.audits.want_now(node.env.now());
    status(node)
}

/// Rereads a bucket, or rereads everything and builds every tree again. Only one verification runs at a time.
pub(crate) fn verify(node: &Healer, bucket: Option<String>) -> Result<RepairStatus, Failure> {
    if let Some(bucket) = &bucket {
        gramme_core::id::check_bucket(bucket).map_err(Failure::invalid)?;
    }
    if node.verify.borrow().as_ref().is_some_and(|verify| verify.running) {
        return Err(Failure::invalid(
            "this node is already verifying: see `gramme repair status`".to_string(),
        ));
    }
    let partitions: Vec<PartitionId> =
        node.options.own_partitions().filter(|&partition| scrub::has_data(node, partition)).collect();
    let mut strict_buckets = strict::replicated_here(node);
    strict_buckets.retain(|name| bucket.as_ref().is_none_or(|bucket| bucket == name));
    let total = partitions.len() + strict_buckets.len();
    node.verify.replace(Some(Verify { bucket: bucket.clone(), running: true, total, ..Verify::default() }));
    let before = mismatches(node);
    node.spawn("verify", async move |node| {
        let note = |findings: Findings, is_complete: bool| {
            update_progress(&node, |verify| {
                verify.done += 1;
                verify.failed += usize::from(!is_complete);
                verify.keys += findings.keys;
                verify.corrupt += findings.corrupt;
                verify.mismatches = mismatches(&node).saturating_sub(before);
            });
        };
        for partition in partitions {
            let findings = scrub::scrub(&node, partition, bucket.as_deref(), Work::Rebuild).await.ok();
            note(findings.unwrap_or_default(), findings.is_some());
        }
        for name in strict_buckets {
            let (findings, is_complete) = strict::verify(&node, &name).await;
            note(findings, is_complete);
        }
        update_progress(&node, |verify| verify.running = false);
    });
    Ok(status(node))
}

/// Counts this shard's scans whose rebuilt tree differed from the incrementally updated one.
fn mismatches(node: &Healer) -> u64 {
    let trees = &node.trees;
    trees.partitions().into_iter().filter_map(|p| trees.with(p, |watched| watched.mismatches)).sum()
}

fn update_progress(node: &Healer, change: impl FnOnce(&mut Verify)) {
    if let Some(verify) = node.verify.borrow_mut().as_mut() {
        change(verify);
    }
}

/// The maximum number of damaged keys listed in the status.
const DAMAGED_KEYS_SHOWN: usize = 16;

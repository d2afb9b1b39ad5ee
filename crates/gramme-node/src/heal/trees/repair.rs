//! The `gramme repair` commands: report how each replica compares with the other homes, compare everything now, and verify one bucket or
//! all data by rereading it.
//!
//! A command only starts the work. The work runs at the pace of all background work, and the status shows its progress.

use crate::env::Mono;
use crate::heal::trees::scan;
use crate::heal::{exchange, runner};
use crate::probe::Work;
use crate::replica::AuditState;
use crate::request::{AuditsStatus, PartitionRepair, PeerRepair, RepairStatus, Verify};
use crate::shard::Node;
use crate::store::rows::{self, KIND_DATA};
use gramme_core::{Key, NodeId, PartitionId};
use gramme_wire::Failure;
use std::time::Duration;

/// Returns how this shard's home partitions compare with the other homes, and the progress of the last verification.
pub(crate) fn status(node: &Node) -> RepairStatus {
    let trees = &node.0.trees;
    let now = node.0.env.now();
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
        audits_waiting: node.0.audits.waiting(),
        damaged_rows: node.0.store.damaged_count(),
        damaged_keys: node
            .0
            .store
            .damaged_rows(DAMAGED_KEYS_SHOWN)
            .iter()
            .filter_map(|row| Key::from_joined(rows::rest(row)).ok())
            .collect(),
        asked_ms: node.0.audits.asked_at.get().map(ms),
        verify: node.0.verify.borrow().clone(),
        tasks: runner::status(node),
    }
}

/// Returns how long ago this shard's partitions were last found equal to the other homes' copies, and how many differ.
pub(crate) fn audits(node: &Node) -> AuditsStatus {
    let trees = &node.0.trees;
    let now = node.0.env.now();
    let mut status = AuditsStatus { interval_ms: node.0.options.upkeep.audit_ms, ..AuditsStatus::default() };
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
pub(crate) fn now(node: &Node) -> RepairStatus {
    exchange::compare_now(node);
    node.0.audits.want_now(node.0.env.now());
    status(node)
}

/// Rereads a bucket, or rereads everything and builds every tree again. Only one verification runs at a time.
pub(crate) fn verify(node: &Node, bucket: Option<String>) -> Result<RepairStatus, Failure> {
    if let Some(bucket) = &bucket {
        gramme_core::id::check_bucket(bucket).map_err(Failure::invalid)?;
    }
    {
        let mut verify = node.0.verify.borrow_mut();
        if verify.as_ref().is_some_and(|verify| verify.running) {
            return Err(Failure::invalid(
                "this node is already verifying: see `gramme repair status`".to_string(),
            ));
        }
        let total = node.0.trees.partitions().len();
        *verify = Some(Verify { bucket: bucket.clone(), running: true, total, ..Verify::default() });
    }
    let before = mismatches(node);
    if bucket.is_none() {
        // All partitions are marked at once, so that the scan goes from one to the next without a pause.
        for partition in node.0.trees.partitions() {
            node.0.trees.with(partition, |watched| watched.scan_wanted = true);
        }
    }
    node.spawn("verify", async move |verifier| {
        for partition in verifier.0.trees.partitions() {
            let succeeded = match &bucket {
                Some(bucket) => verify_bucket(&verifier, partition, bucket).await,
                None => verify_partition(&verifier, partition).await,
            };
            update_progress(&verifier, |verify| {
                verify.done += 1;
                verify.failed += usize::from(!succeeded);
                verify.mismatches = mismatches(&verifier).saturating_sub(before);
            });
        }
        update_progress(&verifier, |verify| verify.running = false);
    });
    Ok(status(node))
}

/// Counts this shard's scans whose rebuilt tree differed from the incrementally updated one.
fn mismatches(node: &Node) -> u64 {
    let trees = &node.0.trees;
    trees.partitions().into_iter().filter_map(|p| trees.with(p, |watched| watched.mismatches)).sum()
}

fn update_progress(node: &Node, change: impl FnOnce(&mut Verify)) {
    if let Some(verify) = node.0.verify.borrow_mut().as_mut() {
        change(verify);
    }
}

async fn verify_bucket(node: &Node, partition: PartitionId, bucket: &str) -> bool {
    let prefix = [&[bucket.len() as u8], bucket.as_bytes()].concat();
    let prefix = rows::row(partition.0, KIND_DATA, &prefix);
    let mut after = None;
    loop {
        let Ok(page) = scan::page_within(node, prefix.clone(), after.take()).await else { return false };
        update_progress(node, |verify| {
            verify.keys += page.rows.len() as u64;
            // A damaged page counts as at least one corrupt row, since it may lack rows whose keys nobody knows.
            verify.corrupt += (page.corrupt.len() as u64).max(u64::from(!page.is_intact));
        });
        if page.next.is_none() {
            return true;
        }
        after = page.next;
        node.admission().slice(Work::Rebuild, page.cost).await;
    }
}

/// Waits until a partition that was marked for a scan has been read. Returns `false` if that takes too long.
async fn verify_partition(node: &Node, partition: PartitionId) -> bool {
    let trees = &node.0.trees;
    let deadline = node.0.env.now() + SCAN_TIMEOUT;
    while trees.with(partition, |watched| watched.scan_wanted) == Some(true) {
        if node.0.env.now() >= deadline || node.0.store.broken().is_some() {
            return false;
        }
        node.0.env.sleep_until(node.0.env.now() + POLL_INTERVAL).await;
    }
    let read =
        trees.with(partition, |watched| (watched.tree().map_or(0, |tree| tree.keys()), watched.corrupt));
    let (keys, corrupt) = read.unwrap_or_default();
    update_progress(node, |verify| {
        verify.keys += keys;
        verify.corrupt += corrupt;
    });
    true
}

/// The maximum number of damaged keys listed in the status.
const DAMAGED_KEYS_SHOWN: usize = 16;
/// How often to check whether a partition has been scanned.
const POLL_INTERVAL: Duration = Duration::from_millis(200);
/// How long the scan of a partition may take. After that the verification counts it as failed.
const SCAN_TIMEOUT: Duration = Duration::from_secs(3600);

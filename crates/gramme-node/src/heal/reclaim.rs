//! Reclaims tombstones and expired values. Every few seconds a home computes the frontier up to which all homes have durably seen every
//! write, and removes the records below it that have no live value (`docs/protocol/deletes.md`; [`gramme_core::reclaim`] has the rules).
//!
//! ```text
//! F      the frontier up to which every home reports that it has durably seen all writes
//! R      this home's frontier. It grows to R ∨ F once all homes have also seen whatever any of them had seen when F was
//!        computed. It applies immediately to reads, to late copies and to outgoing records. It is durable no later than
//!        the removals that it allows
//! queue  the reclaim queue: the candidate records, in the order in which they are checked ([`crate::replica`], `due`)
//! ```
//!
//! Invariant: the frontier that allows a row's removal is written in the same batch as the removal, or in an
//! earlier one.
//!
//! In a cluster with [regions], "every home" includes the homes of all linked regions.
//!
//! While a home is down or refilling, or a fallback has hints, the frontier of the partition does not advance, and `gramme status` names the
//! node. Only caches [go on without it](gramme_core::cache). Nothing is reclaimed while a pull session reads from this home: the receiver
//! would miss a removed record, but still count its writes as seen.

use crate::heal::runner::{Step, Task};
use crate::heal::{Healer, closing, exchange, expiry, regions, retention};
use crate::probe::{Probe, Work};
use crate::replica::{EntryOutcome, Replica};
use crate::store::rows::{self, KIND_DATA};
use crate::store::{DueEntry, Pages};
use crate::{caches, transact};
use futures_util::future::join_all;
use gramme_core::limits::{
    COLLECTION_IDLE_MS, RECLAIM_MS, RECLAIM_QUIET_ROUNDS, RECLAIM_SLICE_BYTES, RECLAIM_URGENT_MS,
    ROW_COST_BYTES,
};
use gramme_core::reclaim::stable;
use gramme_core::region::rules::Report;
use gramme_core::{Frontier, NodeId, PartitionId, Seen};
use gramme_storage::EngineError;
use std::collections::BTreeSet;
use std::rc::Rc;

/// Reclaims tombstones and expired values, forever. The same rounds evict idle large collections from memory.
pub(crate) async fn run_loop(node: Healer) {
    let wait = async || match node.eviction.is_enabled() || caches::is_half_full(&node.env.memory()) {
        true => hurry_while_needed(&node).await,
        false => node.sleep_with_jitter(RECLAIM_MS).await,
    };
    let mut round = 0;
    let step = async |()| {
        round += 1;
        let mut errors = retention::follow_feeds(&node, round).await;
        node.store.expire_states();
        if round % (COLLECTION_IDLE_MS / RECLAIM_MS) as u32 == 0 {
            node.store.age_collections();
        }
        for (partition, replica) in node.homes().into_iter().take_while(|_| !is_urgent(&node)) {
            let result = pass(&node, partition, &replica, round % RECLAIM_QUIET_ROUNDS == 0).await;
            errors.extend(result.err().map(|error| (partition, error.to_string())));
        }
        Step::Round(errors)
    };
    Task::new("reclaim").run(&node, wait, step).await;
}

/// Whether the node needs the memory of its tombstones or expired values for new keys.
pub(super) fn is_urgent(node: &Healer) -> bool {
    let has_garbage = |home: &Rc<Replica>| home.tombstones() > 0 || expiry::is_wanted_early(node, home);
    caches::is_near_target(&node.env.memory()) && node.homes.borrow().values().any(has_garbage)
}

/// Spends the time between two rounds. While reclaiming is urgent, asks for the other homes' reports and checks all partitions several
/// times a second.
async fn hurry_while_needed(node: &Healer) {
    for _ in 0..RECLAIM_MS / RECLAIM_URGENT_MS {
        node.sleep_with_jitter(RECLAIM_URGENT_MS).await;
        if is_urgent(node) {
            // Partitions that are checked together share their syncs.
            for homes in node.homes().chunks(PARTITIONS_TOGETHER) {
                join_all(
                    homes.iter().map(|(partition, home)| pass(node, *partition, home, home.tombstones() > 0)),
                )
                .await;
            }
            exchange::request_reports(node).await;
        }
    }
}

/// Returns the nodes that block a partition's frontier, as far as this node knows. The list is empty if there are no tombstones. A node
/// blocks the frontier if it is:
///
/// - a home that is disconnected, or has not reported in its current generation;
/// - this node, while its replica is incomplete;
/// - a disconnected fallback that may have hints;
/// - a node that must reply before a hole can be closed.
pub(crate) fn blocked_by(node: &Healer, partition: PartitionId, replica: &Replica) -> Vec<NodeId> {
    if replica.due().tombstones() == 0 {
        return Vec::new();
    }
    let silent = |home: &NodeId| {
        replica.members().get(*home).is_none_or(|known| known.bases.is_none()) || !node.is_connected(*home)
    };
    let mut blocking: Vec<NodeId> = node.co_homes(partition).into_iter().filter(silent).collect();
    if !node.is_complete(replica) {
        blocking.push(node.id());
    }
    let holders = replica.hint_holders().into_iter().map(|(holder, _)| holder);
    blocking.extend(holders.filter(|&holder| !node.is_connected(holder)));
    blocking.extend(closing::waits_for(node, partition));
    blocking
}

/// Returns the distinct nodes that block the frontier of any partition of this shard.
pub(crate) fn all_blocked_by(node: &Healer) -> Vec<NodeId> {
    let blockers = |(partition, replica): (PartitionId, Rc<Replica>)| blocked_by(node, partition, &replica);
    let members: BTreeSet<NodeId> = node.homes().into_iter().flat_map(blockers).collect();
    members.into_iter().collect()
}

/// Computes the frontier up to which all homes have durably seen every write, from their reports and this home's seen clock. Returns an
/// earlier such frontier whose delay is over ([`gramme_core::reclaim::Settling`]). The result is empty if there is none, or if this home's
/// copy is incomplete.
async fn settled(node: &Healer, partition: PartitionId, replica: &Replica) -> Result<Frontier, EngineError> {
    let (generation, seen) = replica.durably_seen(node.directory.get()).await?;
    if !generation.complete {
        return Ok(Frontier::none());
    }
    if node.eviction.is_enabled() {
        update_absence(node, replica, &seen);
    }
    let Report { all, any } = regions::with_regions(node, partition, report_of_homes(node, replica, &seen));
    Ok(replica.reclaim().settle(all, any).unwrap_or_default())
}

/// Finds out which homes and regions are absent. Their purge costs a scan, so a brief absence or a few tombstones do not justify it.
fn update_absence(node: &Healer, replica: &Replica, seen: &Seen) {
    let partition = replica.partition();
    let report_of = |home: NodeId| {
        let bases = replica.members().get(home).filter(|_| node.reaches(home))?.bases.clone();
        Some(Report { all: bases.clone(), any: bases })
    };
    let homes = node.co_homes(partition).into_iter().map(report_of);
    // A cache does not wait for the holders of hints either.
    let awaits_handoff = |home: NodeId| replica.members().awaits_handoff(home);
    let holders = (replica.awaits_handoff() || node.co_homes(partition).into_iter().any(awaits_handoff))
        .then_some(None);
    let others = Vec::from_iter(homes.chain(regions::current_reports(node, partition)).chain(holders));
    let keys = replica.with_lru(|lru| lru.evictable().keys).unwrap_or(0);
    let is_short =
        node.is_short_of_space() && replica.tombstones() > keys / caches::KEYS_PER_WAITING_TOMBSTONE;
    replica.update_absence(&replica.bases_of(seen), &others, is_short);
}

/// Combines what this home has `seen` with the reports of the partition's other homes in this region.
pub(super) fn report_of_homes(node: &Healer, replica: &Replica, seen: &Seen) -> Report {
    let (own, partition) = (replica.bases_of(seen), replica.partition());
    if !replica.awaits_handoff() {
        replica.members_mut().release_own(node.id(), own.clone());
    }
    let (members, co_homes) = (replica.members(), node.co_homes(partition));
    let reported = co_homes.iter().map(|&home| members.get(home).map(|known| &known.bases));
    let Report { all, any } = Report::of_homes(&Vec::from_iter(reported.chain([Some(&own)])));
    let released = stable(co_homes.into_iter().chain([node.id()]).map(|home| members.released(home)));
    // What lies below the frontier was released before, perhaps before a restart.
    Report { all: all.meet(&released.join(&replica.frontier())), any }
}

/// Checks a partition's records that are due for reclaiming. If none is due, the frontier advances only if `even_if_quiet` is set.
async fn pass(
    node: &Healer,
    partition: PartitionId,
    replica: &Rc<Replica>,
    even_if_quiet: bool,
) -> Result<(), EngineError> {
    if !replica.due().is_complete() {
        rebuild_queue(node, partition, replica).await?;
    }
    let now_s = (node.env.time_ms() / 1000) as u32;
    let due = replica.due();
    let is_paused = || !node.is_complete(replica) || replica.is_serving_session(node.env.now());
    let removes_early = expiry::is_wanted_early(node, replica);
    if is_paused() || !(due.has_due(now_s) || removes_early || even_if_quiet) {
        return Ok(());
    }
    let all = settled(node, partition, replica).await?;
    // Check again after the wait. If the replica has lost data in the meantime, it has begun a new generation, and `all` no longer applies.
    if is_paused() {
        return Ok(());
    }
    replica.advance_frontier(&all)?;
    if replica.frontier().is_crowded() {
        node.env.probe(Probe::FrontierCrowded);
    }
    if removes_early {
        expiry::remove_early(node, replica).await?;
    }
    let Some(after) = due.begin(node.env.now(), now_s, &replica.frontier()) else { return Ok(()) };
    // Wait until all pending entries are durable, so that a scan of the engine returns them.
    let next_s = match node.store.wait_all().await {
        Ok(()) => check_due(node, partition, replica, after, now_s).await,
        Err(cause) => Err(cause),
    };
    due.end(*next_s.as_ref().unwrap_or(&0));
    next_s.map(drop)
}

/// Checks the queue entries after `after`, up to the time `until_s`. Returns the time of the next entry.
async fn check_due(
    node: &Healer,
    partition: PartitionId,
    replica: &Replica,
    after: Option<bytes::Bytes>,
    until_s: u32,
) -> Result<u32, EngineError> {
    let mut entries = node.store.due_entries(partition, after, until_s);
    while let Some(page) = entries.next_page().await? {
        let (cost, mut hashes) = (page.len() as u64 * ROW_COST_BYTES, Vec::new());
        for DueEntry { row: ref entry, key, .. } in page {
            if expiry::awaits_conversion(node, replica, &key).await {
                replica.dequeue(
                    entry,
                    Some((&key, (node.env.time_ms() / 1000) as u32 + expiry::CONVERSION_RECHECK_S)),
                )?;
                continue;
            }
            match replica.check_entry(entry, key).await? {
                EntryOutcome::Removed | EntryOutcome::Deferred => {}
                EntryOutcome::HasExpiredFields(key) => hashes.push(key),
                EntryOutcome::Expired { key, expired_ms, is_dead } => {
                    expiry::replace(node, partition, replica, entry, key, expired_ms, is_dead).await?;
                }
            }
        }
        join_all(hashes.iter().map(|key| transact::remove_expired_fields(node, replica, key))).await;
        if let Some(next_s) = entries.next_s {
            return Ok(next_s);
        }
        match is_urgent(node) {
            true => node.env.yield_now().await,
            false => node.admission().slice(Work::Reclaim, cost).await,
        }
    }
    Ok(u32::MAX)
}

/// Rebuilds the reclaim queue by scanning all records of a partition. A home does this once after data loss, or if its directory comes from
/// a release that kept no queue.
async fn rebuild_queue(
    node: &Healer,
    partition: PartitionId,
    replica: &Rc<Replica>,
) -> Result<(), EngineError> {
    let generation = replica.generation(node.directory.get());
    let mut pages = Pages::new(rows::row(partition.0, KIND_DATA, &[]), 256, RECLAIM_SLICE_BYTES as usize);
    node.store.wait_all().await?;
    while let Some(page) = pages.next(|scan| node.store.scan(scan)).await? {
        replica.enqueue_all(&page.rows)?;
        if page.more {
            node.admission().slice(Work::Reclaim, RECLAIM_SLICE_BYTES).await;
        }
    }
    // If the replica has lost data in the meantime, the next round starts over.
    if replica.generation(node.directory.get()) == generation {
        replica.mark_queue_complete()
    } else {
        Ok(())
    }
}

const PARTITIONS_TOGETHER: usize = 32;

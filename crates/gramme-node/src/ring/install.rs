//! Switches a shard to new layouts. The shard first opens its new replicas, durably, and then swaps its layouts and replicas atomically. If
//! the node is no longer a home of a partition, the shard keeps the data until all homes have it ([`super::leave`]).
//!
//! Invariant: whichever layouts a request uses, the replicas that they assign to this shard are open. While the disk is full or unreadable,
//! the shard waits.

pub(super) mod switch;

use crate::env::Fact;
use crate::heal::exchange;
use crate::live::{LiveLayouts, NewLayouts};
use crate::probe::Probe;
use crate::replica::Replica;
use crate::ring::Membership;
use crate::shard::state::FormerHome;
use crate::strict;
use gramme_core::PartitionId;
use gramme_core::limits::FULL_RETRY_MS;
use gramme_storage::EngineError;
use std::rc::Rc;
use std::time::Duration;

/// Installs each set of layouts that the shard receives, in order.
pub(crate) async fn run_loop(node: Membership) {
    let switch = &node.layout_switch;
    loop {
        let installing = switch.next().await;
        node.opens_homes.set(true);
        let Ok(()) = install(&node, &installing).await else {
            // This fails only if the store is broken, and then the process is about to end.
            return;
        };
        node.opens_homes.set(false);
        report(&node);
    }
}

async fn install(node: &Membership, installing: &NewLayouts) -> Result<(), EngineError> {
    let live = Rc::new(installing.live.clone());
    let me = node.id();
    let before = node.live();
    let mut fresh = Vec::new();
    for partition in node.own_partitions().filter(|&partition| live.is_home(partition, me)) {
        match node.home(partition) {
            None => fresh.push((partition, retry_on_disk_error(node, || acquire(node, partition)).await?)),
            Some(replica) if !live.is_home_since(&before, partition, me) => {
                retry_on_disk_error(node, || async { restart_fill(node, &replica) }).await?;
            }
            Some(_) => {}
        }
    }
    retry_on_disk_error(node, || node.store.wait_all()).await?;
    let (added, removed) = switch_over(node, live, fresh);
    node.layout_switch.epoch.set(installing.epoch);
    node.startup.news.notify();
    (0..added).for_each(|_| node.env.probe(Probe::HomeCame));
    (0..removed).for_each(|_| node.env.probe(Probe::HomeLeft));
    // The homes to pull from may have changed even where this node got no new partition.
    exchange::fill(node);
    Ok(())
}

/// Repeats an attempt while the disk is full or cannot be read. Fails only if the store is broken.
async fn retry_on_disk_error<T>(
    node: &Membership,
    attempt: impl AsyncFn() -> Result<T, EngineError>,
) -> Result<T, EngineError> {
    loop {
        match attempt().await {
            Err(_) if node.store.broken().is_none() => {
                let env = &node.env;
                env.sleep_until(env.now() + Duration::from_millis(FULL_RETRY_MS)).await;
            }
            done => return done,
        }
    }
}

/// Makes a replica that has missed writes pull everything again, and drops its Merkle tree. The replica's own row is written first, so that
/// a crash never leaves a tree without a replica.
fn restart_fill(node: &Membership, replica: &Replica) -> Result<(), EngineError> {
    replica.begin_filling()?;
    node.store.append_raw([node.trees.forget(replica.partition())]).map(drop)
}

/// Opens the home replica of a partition of which this node becomes a home, for the first time or again.
async fn acquire(node: &Membership, partition: PartitionId) -> Result<Rc<Replica>, EngineError> {
    node.trees.watch(&node.env, partition).await?;
    let former = node.former_homes.borrow_mut().remove(&partition);
    let replica = match &former {
        Some(former) => former.take_back(&node.env).await,
        None => node.open_home(partition).await?,
    };
    // The replica is empty, or lacks the writes made since this node was last a home.
    let begun = restart_fill(node, &replica);
    if let (Err(_), Some(former)) = (&begun, former) {
        node.former_homes.borrow_mut().insert(partition, former);
    }
    begun.map(|()| replica)
}

/// Swaps the layouts and the replicas atomically. Returns how many replicas were added and how many removed.
fn switch_over(
    node: &Membership,
    live: Rc<LiveLayouts>,
    fresh: Vec<(PartitionId, Rc<Replica>)>,
) -> (usize, usize) {
    let (me, added) = (node.id(), fresh.len());
    node.homes.borrow_mut().extend(fresh);
    node.layout_switch.retire(node.live.replace(live.clone()));
    if *node.strict_buckets() != *live.strict_buckets() {
        node.layout_switch.retire(node.strict_buckets.replace(Rc::new(live.strict_buckets().clone())));
        super::strict_buckets::follow_layouts(node);
    }
    let is_removed = |partition: &PartitionId| !live.is_home(*partition, me);
    let removed: Vec<PartitionId> = node.homes.borrow().partitions().filter(is_removed).collect();
    for &partition in &removed {
        let Some(replica) = node.homes.borrow_mut().remove(partition) else { continue };
        node.trees.unwatch(partition);
        node.former_homes.borrow_mut().insert(partition, Rc::new(FormerHome::new(replica)));
    }
    node.homes().iter().for_each(|(_, replica)| replica.follow_layouts(&live));
    let known = live.members().iter().filter_map(|&id| live.member(id));
    node.detector.borrow_mut().set_members(known.filter(|member| member.id != me));
    (added, removed.len())
}

/// Reports this shard's progress with the new layouts to shard 0, if it has changed.
pub(crate) fn report(node: &Membership) {
    let switch = &node.layout_switch;
    let live = node.live();
    let me = node.id();
    let holds_all = |(partition, replica): (PartitionId, Rc<Replica>)| {
        let hints = node.hints.get(partition);
        // Any hints that this node kept as a fallback must have been merged into its home replica. A partition's only home has nothing to
        // wait for.
        let has_taken_over = hints.is_none_or(|store| store.not_covered(&[me]).is_empty());
        let is_complete = node.generation_of(&replica).complete && has_taken_over;
        let is_alone = node.co_homes(partition).is_empty() && !replica.is_filling();
        match live.newest().is_home(partition, me) {
            true => is_complete || is_alone,
            false => super::copies::unconfirmed(node, &live, partition).is_empty(),
        }
    };
    let filled = node.homes().into_iter().all(holds_all) && strict::has_joined_all(node);
    // A damaged hint outlives its store, and needs the other members for its repair.
    let has_hints = !node.hints.is_empty() || node.store.has_damaged_hints();
    let empty = node.former_homes.borrow().is_empty()
        && !has_hints
        && strict::has_left_all(node)
        && !crate::transact::has_stored_copies(node);
    let Some(report) = switch.report(node.options.shard, filled, empty) else { return };
    if node.options.shard == 0 {
        super::steps::on_report(node, report);
    } else {
        node.env.notify_shards(Fact::Report(report));
    }
}

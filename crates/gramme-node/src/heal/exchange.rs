//! Anti-entropy: brings the replicas of a partition in sync without client requests. Every few seconds the homes compare their seen clocks,
//! and each pulls the writes that it lacks (`docs/protocol/repair.md#anti-entropy`).
//!
//! ```text
//! compare   sends each peer one small message with digests of the seen clocks of all shared partitions. The reply has
//!           the clocks that differ, and what the peer remembers about this node
//! receive   the receiver's side of a pull session. It gets every record with a write that it has not seen, page by
//!           page. Once all are durable, it adds the sender's seen clock to its own
//! pages     how the receiver merges a page
//! purge     what the receiver does besides, if the sender has removed tombstones of caches that it has not seen
//! send      the sender's side of a pull session
//! missed    lists the keys that an absent node misses, so that the sender need not scan for them
//! refill    after data loss, a home pulls everything from every other home until its replica is complete again
//! ```
//!
//! Invariant: a home adds a sender's seen clock to its own only when the entire session is durable. If the session is interrupted, the home
//! keeps the records that arrived, but does not count the sender's writes as seen.
//!
//! Seen clocks cannot reveal a record that a disk has silently lost. Merkle trees find those ([`crate::heal::trees`]).

mod compare;
pub(crate) mod missed;
mod pages;
mod purge;
mod receive;
pub(crate) mod refill;
mod send;
pub(super) mod state;
pub(super) mod transfers;

pub(crate) use compare::{on_digests, on_reply};
pub(super) use pages::PullReceiver;
pub(crate) use receive::pull;
pub(super) use receive::waits_for_memory;
pub(crate) use send::{begin, begin_for_region, more};

use crate::heal::Healer;
use crate::heal::runner::{Step, Task};
use crate::replica::Replica;
use crate::request::{Lag, Refilling};
use crate::shard::Layer;
use gramme_core::limits::EXCHANGE_MS;
use gramme_core::{NodeId, PartitionId, Seen};
use state::{Behind, Purpose};
use std::collections::BTreeMap;
use std::rc::Rc;

/// Compares seen clocks with every peer now.
pub(crate) fn compare_now(node: &Healer) {
    node.spawn("compare", async |node| {
        let peers: Vec<NodeId> = node.peers().collect();
        compare::compare(&node, &peers, Purpose::Regular).await;
    });
}

/// Asks the other homes what they have seen, between the regular rounds. Skips peers that have yet to reply, since a new round would make
/// their reply void.
pub(crate) async fn request_reports(node: &Healer) {
    let peers: Vec<NodeId> = node.peers().filter(|&peer| !node.exchange.awaits_reply(peer)).collect();
    compare::compare(node, &peers, Purpose::Reclaim).await;
}

/// Compares seen clocks with every peer every few seconds, forever.
pub(crate) async fn run_loop(node: Healer) {
    let step = async || {
        let peers: Vec<NodeId> = node.peers().collect();
        compare::compare(&node, &peers, Purpose::Regular).await;
        refill::continue_all(&node);
        refill::end_without_others(&node);
        save_reports(&node);
        node.admission().set_backlog(backlog(&node));
        Step::DONE
    };
    Task::new("exchange").every(&node, EXCHANGE_MS, step).await;
}

/// Starts pulling the partitions of which this node has become a home, without waiting for the next round.
pub(crate) fn fill(node: &Healer) {
    if node.options.exchange {
        refill::continue_all(node);
    }
}

/// Compares seen clocks with a peer that has just connected, and pulls what this shard has missed.
pub(crate) fn connected(node: &Healer, peer: NodeId) {
    node.spawn("compare", async move |node| {
        compare::compare(&node, &[peer], Purpose::First).await;
        refill::continue_all(&node);
    });
}

/// Ends the pull sessions with a peer that has disconnected.
pub(crate) fn disconnected(node: &Healer, peer: NodeId) {
    node.exchange.disconnected(peer);
}

/// Returns the partitions of this shard whose copies are being refilled after a loss, each with the peers from which it
/// still has to pull.
pub(crate) fn refilling(node: &Healer) -> Vec<Refilling> {
    let status = |(partition, replica): (PartitionId, Rc<Replica>)| {
        let from = replica.awaited(&node.co_homes(partition));
        let has_lost = replica.is_incomplete() && !replica.is_filling();
        has_lost.then_some(Refilling { partition, from })
    };
    node.homes().into_iter().filter_map(status).collect()
}

/// For each partition and peer, returns how many of the writes that the peer had seen at the last comparison are still missing at this
/// home.
pub(crate) fn behind(node: &Healer) -> Vec<Lag> {
    let (now, live) = (node.env.now(), node.live());
    let behind = node.exchange.behind.borrow();
    let lag = |(&(partition, peer), behind): (&(PartitionId, NodeId), &Behind)| {
        let replica = node.home(partition).filter(|_| live.is_counted_home(partition, peer))?;
        let unseen = replica.seen().count_lacking(&behind.theirs);
        let is_backlog = behind.is_backlog && !replica.is_incomplete();
        (unseen > 0).then(|| Lag { partition, peer, unseen, known_for: now.since(behind.since), is_backlog })
    };
    behind.iter().filter_map(lag).collect()
}

/// Counts the writes that complete replicas have missed, and are catching up on.
fn backlog(node: &Healer) -> u64 {
    let (lags, now) = (behind(node), node.env.now());
    // A catch-up with another region keeps its own pace.
    let partitions = lags
        .chunk_by(|one, next| one.partition == next.partition)
        .filter(|_| !node.regions.pulls.is_catching_up(now));
    let most =
        partitions.filter_map(|lags| lags.iter().filter(|lag| lag.is_backlog).map(|lag| lag.unseen).max());
    most.fold(0, u64::saturating_add)
}

/// Counts the writes that this shard is [`behind`] by. One that several peers have counts once.
pub(crate) fn unseen(node: &Healer) -> u64 {
    let (live, mut all) = (node.live(), BTreeMap::<PartitionId, Seen>::new());
    for (&(partition, peer), behind) in node.exchange.behind.borrow().iter() {
        if live.is_counted_home(partition, peer) {
            all.entry(partition).or_default().join(&behind.theirs);
        }
    }
    let count = |(partition, theirs)| Some(node.home(partition)?.seen().count_lacking(&theirs));
    all.into_iter().filter_map(count).fold(0, u64::saturating_add)
}

/// Periodically persists what the other homes have reported as durably seen. If a crash loses recent reports, tombstones just stay longer.
fn save_reports(node: &Healer) {
    if !node.exchange.is_save_due(node.env.now()) {
        return;
    }
    let rows: Vec<_> = node.homes().iter().filter_map(|(_, replica)| replica.members_to_save()).collect();
    if !rows.is_empty() {
        // The store reports errors itself.
        let _ = node.store.append_raw(rows);
    }
}

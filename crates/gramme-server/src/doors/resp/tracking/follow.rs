//! Follows the changes of all nodes while clients of this one track keys, and tells those clients to drop everything whenever a change may
//! have gone unnoticed. It runs on shard 0, which is connected to every peer.

use crate::doors::resp::{RespShard, Shared};
use crate::keys::ShardHandle;
use gramme_core::NodeId;
use gramme_core::paxos::majority;
use gramme_wire::pubsub::ChangeCursor;
use std::cell::Cell;
use std::collections::BTreeMap;
use std::rc::{Rc, Weak};
use std::sync::Arc;
use std::time::Duration;
use tokio::task::spawn_local;
use tokio::time::{Instant, sleep};

/// The outcome of the last poll of a node.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Contact {
    Unknown,
    Replied,
    Silent,
}

/// Runs forever, but does nothing until a client tracks.
pub(crate) async fn follow_changes(shard: ShardHandle, redis: Arc<Shared>) {
    let shard = RespShard { shard, redis };
    loop {
        shard.redis.tracking.demand.notified().await;
        if shard.redis.tracking.is_used() {
            follow_while_used(&shard).await;
        }
    }
}

async fn follow_while_used(shard: &RespShard) {
    let (service, tracking) = (&shard.service, &shard.redis.tracking);
    let mut contacts: BTreeMap<NodeId, Rc<Cell<Contact>>> = BTreeMap::new();
    let (mut used_at, mut flushed_at) = (Instant::now(), Instant::now());
    loop {
        let ring = service.cluster.ring();
        contacts.retain(|node, _| *node == service.node() || ring.peers.contains_key(node));
        for node in ring.peers.keys().copied().chain([service.node()]) {
            contacts.entry(node).or_insert_with(|| {
                let contact = Rc::new(Cell::new(Contact::Unknown));
                spawn_local(poll_loop(shard.clone(), node, Rc::downgrade(&contact)));
                contact
            });
        }
        let count = |wanted| contacts.values().filter(|contact| contact.get() == wanted).count();
        // Every home reports a write, so only a quorum of silent nodes can hide one.
        let is_blind = count(Contact::Silent) >= majority(ring.reads.n()) || lacks_strict_region(shard);
        if is_blind && flushed_at.elapsed() >= FLUSH_INTERVAL {
            tracking.invalidate_all();
            flushed_at = Instant::now();
        }
        let is_following = *tracking.is_following.borrow() || count(Contact::Unknown) == 0;
        tracking.is_following.send_if_modified(|was| std::mem::replace(was, is_following) != is_following);
        if tracking.is_used() {
            used_at = Instant::now();
        } else if used_at.elapsed() >= LINGER {
            // From now on new clients wait, but one may just have begun.
            tracking.is_following.send_replace(false);
            if !tracking.is_used() {
                return;
            }
            tracking.is_following.send_replace(true);
        }
        sleep(if is_following { CHECK_INTERVAL } else { BATCH_PAUSE }).await;
    }
}

/// Whether a strict bucket runs in a region from which no changes arrive.
fn lacks_strict_region(shard: &RespShard) -> bool {
    let ring = shard.service.cluster.ring();
    ring.strict
        .all()
        .iter()
        .filter_map(|bucket| bucket.region())
        .any(|region| !shard.node.reaches_region(region))
}

/// Polls a node until its contact is dropped.
async fn poll_loop(shard: RespShard, node: NodeId, contact: Weak<Cell<Contact>>) {
    let (tracking, limit) = (&shard.redis.tracking, shard.service.cluster.timeouts.scale(POLL_TIMEOUT));
    let mut cursor = ChangeCursor::default();
    loop {
        let polled = shard.relay.poll_changes(node, cursor, limit).await;
        let outcome = if polled.is_some() { Contact::Replied } else { Contact::Silent };
        let Some(before) = contact.upgrade().map(|contact| contact.replace(outcome)) else { return };
        let (next, changes) = polled.unwrap_or((cursor, Vec::new()));
        let may_have_missed =
            next.epoch != cursor.epoch || outcome == Contact::Silent && before != Contact::Silent;
        if may_have_missed && *tracking.is_following.borrow() {
            tracking.invalidate_all();
        }
        tracking.invalidate(&changes);
        cursor = next;
        match outcome {
            Contact::Silent => sleep(CHECK_INTERVAL).await,
            _ if changes.len() < FULL_BATCH => sleep(BATCH_PAUSE).await,
            _ => tokio::task::yield_now().await,
        }
    }
}

/// A node replies at least five times a second.
const POLL_TIMEOUT: Duration = Duration::from_millis(700);
/// The pause after a poll with fewer changes than [`FULL_BATCH`].
const BATCH_PAUSE: Duration = Duration::from_millis(2);
const FULL_BATCH: usize = 200;
const CHECK_INTERVAL: Duration = Duration::from_millis(100);
const FLUSH_INTERVAL: Duration = Duration::from_secs(1);
/// How long the polls go on after the last client has gone, in case another comes.
const LINGER: Duration = Duration::from_secs(10);

//! Gossip for bucket settings. Every second a node sends a digest to one random peer, and the two exchange their full maps if they differ.
//! A change is pushed to all peers immediately. Maps merge in any order. Shard 0 does this for its process, and notifies the other shards.

use crate::env::Fact;
use crate::ring::Membership;
use crate::shard::state::bucket_row;
use crate::store::disk;
use gramme_core::bucket::{BucketFact, BucketSettings};
use gramme_core::limits::{BUCKETS_MAX, GOSSIP_MS, N_MAX};
use gramme_core::{NodeId, Stamp};
use gramme_wire::{Failure, Message, PeerRequest};
use std::time::Duration;

/// Sends a peer the digest of this node's bucket settings.
pub(crate) fn send_digest(node: &Membership, peer: NodeId) {
    let digest = node.buckets.borrow().digest();
    send_gossip(node, peer, PeerRequest::BucketsDigest { digest });
}

/// Handles a peer's digest. If it differs from this node's, the two exchange all settings.
pub(crate) fn compare(node: &Membership, peer: NodeId, digest: u64) {
    if node.buckets.borrow().digest() != digest {
        send_all(node, peer, true);
    }
}

/// Merges the settings that a peer has sent.
pub(crate) fn receive(node: &Membership, from: NodeId, facts: Vec<(String, BucketFact)>, reply: bool) {
    merge(node, facts);
    if reply {
        send_all(node, from, false);
    }
}

/// Merges and stores settings from another node, and gives them to all shards.
pub(crate) fn merge(node: &Membership, facts: Vec<(String, BucketFact)>) {
    let changed: Vec<(String, BucketFact)> = {
        let mut buckets = node.buckets.borrow_mut();
        let try_merge = |(name, fact): &(String, BucketFact)| {
            // The settings may have been made under another N.
            fact.settings.check(N_MAX).is_ok()
                && buckets.has_capacity_for(name)
                && buckets.merge_one(name, fact.clone())
        };
        facts.into_iter().filter(try_merge).collect()
    };
    for (_, fact) in &changed {
        // The settings are accepted even if their timestamp is too far ahead for this node's hybrid clock to follow.
        node.hlc.borrow_mut().observe(fact.stamp, node.env.time_ms());
    }
    if !changed.is_empty() {
        // The error is ignored: if the store refuses this write, it will refuse the next one too. The new settings then apply only until
        // the process ends.
        let _ = node.store.append_raw(changed.iter().map(|(name, fact)| bucket_row(name, fact)));
        node.env.notify_shards(Fact::Buckets(node.buckets.borrow().clone()));
    }
}

/// Sets a bucket's settings durably, and sends them to all shards and peers.
pub(crate) async fn set_bucket(
    node: &Membership,
    name: &str,
    settings: BucketSettings,
) -> Result<BucketSettings, Failure> {
    // The node that last set this bucket may have had a clock far ahead. Without a later stamp, its settings would win forever.
    let before = node.buckets.borrow().facts().find(|fact| fact.0 == name).map(|fact| fact.1.stamp);
    store_and_send(node, name, settings, node.stamp_after(before.unwrap_or_default())).await
}

/// Like [`set_bucket`], unless the bucket has settings. The stamp is the earliest possible, so these lose every merge.
pub(crate) async fn set_default(
    node: &Membership,
    name: &str,
    settings: BucketSettings,
) -> Result<BucketSettings, Failure> {
    if node.buckets.borrow().is_configured(name) {
        return Ok(node.settings(name));
    }
    store_and_send(node, name, settings, Stamp::default()).await
}

/// Returns the buckets whose settings do not come from [`set_default`].
pub(crate) fn configured(node: &Membership) -> Vec<String> {
    let buckets = node.buckets.borrow();
    buckets
        .facts()
        .filter(|(_, fact)| fact.stamp != Stamp::default())
        .map(|(name, _)| name.to_owned())
        .collect()
}

async fn store_and_send(
    node: &Membership,
    name: &str,
    settings: BucketSettings,
    stamp: Stamp,
) -> Result<BucketSettings, Failure> {
    gramme_core::id::check_bucket(name).map_err(Failure::invalid)?;
    settings.check(node.layout().n()).map_err(Failure::invalid)?;
    if let Some(region) =
        node.strict_buckets().get(name).map(|bucket| bucket.region().unwrap_or(node.region_id()))
    {
        settings.check_strict().map_err(Failure::invalid)?;
        if settings.commands_in.is_some_and(|wanted| wanted != region) {
            return Err(Failure::invalid(
                "a strict bucket stays in the region that has made it strict, which `gramme status` shows: leave commands_in out",
            ));
        }
    }
    if !node.buckets.borrow().has_capacity_for(name) {
        return Err(Failure::invalid(format!(
            "{BUCKETS_MAX} buckets already have settings, which is the maximum"
        )));
    }
    let fact = BucketFact { settings, stamp, author: node.id() };
    let appended = node.store.append_raw([bucket_row(name, &fact)]);
    let batch = appended.map_err(|cause| Failure::not_applied(disk(cause)))?;
    // Merge in memory before waiting for the sync, so that merges happen in the same order as appends. Settings that a peer sends during
    // the sync are then compared with these.
    node.buckets.borrow_mut().merge_one(name, fact);
    node.store.wait(batch).await.map_err(|cause| Failure::maybe_applied(disk(cause)))?;
    node.env.notify_shards(Fact::Buckets(node.buckets.borrow().clone()));
    for peer in node.peers().collect::<Vec<_>>() {
        send_all(node, peer, false);
    }
    Ok(node.settings(name))
}

fn send_all(node: &Membership, peer: NodeId, reply: bool) {
    let buckets = node.buckets.borrow().clone();
    let facts = buckets.facts().map(|(name, fact)| (name.to_string(), fact.clone())).collect();
    send_gossip(node, peer, PeerRequest::Buckets { facts, reply });
}

/// Sends a peer a message that may be lost, because a later exchange makes up for it.
pub(crate) fn send_gossip(node: &Membership, peer: NodeId, request: PeerRequest) {
    let deadline = node.env.now() + Duration::from_millis(GOSSIP_MS);
    // A message to a disconnected peer is lost, but the peer catches up when it reconnects.
    let _ = node.routes.send(peer, Message::NO_PARTITION, request, deadline);
}

//! Gossip for bucket settings. Every second a node sends a digest to one random peer, and the two exchange their full maps if they differ.
//! A change is pushed to all peers immediately. Maps merge in any order. Shard 0 does this for its process, and notifies the other shards.

use crate::env::Fact;
use crate::shard::Node;
use crate::shard::state::bucket_row;
use crate::store::disk;
use gramme_core::bucket::{BucketFact, BucketSettings, Evict};
use gramme_core::gossip::level::{EVICTION_FROM, REGIONS_FROM};
use gramme_core::limits::{BUCKETS_MAX, GOSSIP_MS, N_MAX};
use gramme_core::{NodeId, Stamp};
use gramme_wire::{Failure, Message, PeerRequest};
use std::time::Duration;

/// Sends a peer the digest of this node's bucket settings.
pub(crate) fn send_digest(node: &Node, peer: NodeId) {
    let digest = node.0.buckets.borrow().digest();
    send_gossip(node, peer, PeerRequest::BucketsDigest { digest });
}

/// Handles a peer's digest. If it differs from this node's, the two exchange all settings.
pub(crate) fn compare(node: &Node, peer: NodeId, digest: u64) {
    if node.0.buckets.borrow().digest() != digest {
        send_all(node, peer, true);
    }
}

/// Merges the settings that a peer has sent.
pub(crate) fn receive(node: &Node, from: NodeId, facts: Vec<(String, BucketFact)>, reply: bool) {
    merge(node, facts);
    if reply {
        send_all(node, from, false);
    }
}

/// Merges and stores settings from another node, and gives them to all shards.
pub(crate) fn merge(node: &Node, facts: Vec<(String, BucketFact)>) {
    let changed: Vec<(String, BucketFact)> = {
        let mut buckets = node.0.buckets.borrow_mut();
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
        node.0.hlc.borrow_mut().observe(fact.stamp, node.0.env.time_ms());
    }
    if !changed.is_empty() {
        // The error is ignored: if the store refuses this write, it will refuse the next one too. The new settings then apply only until
        // the process ends.
        let _ = node.0.store.append_raw(changed.iter().map(|(name, fact)| bucket_row(name, fact)));
        node.0.env.notify_shards(Fact::Buckets(node.0.buckets.borrow().clone()));
    }
}

/// Sets a bucket's settings durably, and sends them to all shards and peers.
pub(crate) async fn set_bucket(
    node: &Node,
    name: &str,
    settings: BucketSettings,
) -> Result<BucketSettings, Failure> {
    // The node that last set this bucket may have had a clock far ahead. Without a later stamp, its settings would win forever.
    let before = node.0.buckets.borrow().facts().find(|fact| fact.0 == name).map(|fact| fact.1.stamp);
    store_and_send(node, name, settings, node.stamp_after(before.unwrap_or_default())).await
}

/// Like [`set_bucket`], unless the bucket has settings. The stamp is the earliest possible, so these lose every merge.
pub(crate) async fn set_default(
    node: &Node,
    name: &str,
    settings: BucketSettings,
) -> Result<BucketSettings, Failure> {
    if node.0.buckets.borrow().is_configured(name) {
        return Ok(node.settings(name));
    }
    store_and_send(node, name, settings, Stamp::default()).await
}

/// Returns the buckets whose settings do not come from [`set_default`].
pub(crate) fn configured(node: &Node) -> Vec<String> {
    let buckets = node.0.buckets.borrow();
    buckets
        .facts()
        .filter(|(_, fact)| fact.stamp != Stamp::default())
        .map(|(name, _)| name.to_owned())
        .collect()
}

async fn store_and_send(
    node: &Node,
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
    if settings.evict != Evict::None && node.0.cluster.known().level() < EVICTION_FROM {
        return Err(Failure::invalid(
            "older releases cannot evict keys: once all nodes are up and run this release, run `gramme cluster upgrade`",
        ));
    }
    if settings.uses_regions() && node.0.cluster.known().level() < REGIONS_FROM {
        return Err(Failure::invalid(
            "older releases know no regions: once all nodes are up and run this release, run `gramme cluster upgrade`",
        ));
    }
    if settings.feed_s > 0 && node.0.cluster.known().level() < gramme_core::gossip::level::FEED_FROM {
        return Err(Failure::invalid(
            "older releases have no change feed: once all nodes are up and run this release, run `gramme cluster upgrade`",
        ));
    }
    if !node.0.buckets.borrow().has_capacity_for(name) {
        return Err(Failure::invalid(format!(
            "{BUCKETS_MAX} buckets already have settings, which is the maximum"
        )));
    }
    let fact = BucketFact { settings, stamp, author: node.id() };
    let appended = node.0.store.append_raw([bucket_row(name, &fact)]);
    let batch = appended.map_err(|cause| Failure::not_applied(disk(cause)))?;
    // Merge in memory before waiting for the sync, so that merges happen in the same order as appends. Settings that a peer sends during
    // the sync are then compared with these.
    node.0.buckets.borrow_mut().merge_one(name, fact);
    node.0.store.wait(batch).await.map_err(|cause| Failure::maybe_applied(disk(cause)))?;
    node.0.env.notify_shards(Fact::Buckets(node.0.buckets.borrow().clone()));
    for peer in node.peers().collect::<Vec<_>>() {
        send_all(node, peer, false);
    }
    Ok(node.settings(name))
}

fn send_all(node: &Node, peer: NodeId, reply: bool) {
    let buckets = node.0.buckets.borrow().clone();
    let facts = buckets.facts().map(|(name, fact)| (name.to_string(), fact.clone())).collect();
    send_gossip(node, peer, PeerRequest::Buckets { facts, reply });
}

/// Sends a peer a message that may be lost, because a later exchange makes up for it.
pub(crate) fn send_gossip(node: &Node, peer: NodeId, request: PeerRequest) {
    let deadline = node.0.env.now() + Duration::from_millis(GOSSIP_MS);
    // A message to a disconnected peer is lost, but the peer catches up when it reconnects.
    let _ = node.0.routes.send(peer, Message::NO_PARTITION, request, deadline);
}

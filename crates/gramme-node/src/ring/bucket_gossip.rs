//! Gossip for bucket settings. Every second a node sends a digest to one random peer, and the two exchange their full maps if they differ.
//! A change goes to all peers immediately. Maps merge in any order. Shard 0 does this for its process, and notifies the other shards.

use crate::env::Fact;
use crate::ring::{Membership, share};
use crate::shard::state::bucket_row;
use crate::store::disk;
use gramme_core::bucket::{BucketFact, BucketSettings, SETTINGS};
use gramme_core::limits::{BUCKETS_MAX, GOSSIP_MS, N_MAX};
use gramme_core::{NodeId, Stamp};
use gramme_wire::{Failure, Message, PeerRequest, Reason, Topic};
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
    let mut rows = Vec::new();
    for (name, fact) in facts {
        let (mut buckets, stamp) = (node.buckets.borrow_mut(), fact.stamp());
        // The settings may have been made under another N.
        if fact.effective().check(N_MAX).is_ok()
            && buckets.has_capacity_for(&name)
            && buckets.merge_one(&name, fact)
        {
            rows.extend(buckets.get(&name).map(|merged| bucket_row(&name, merged)));
            // The settings are accepted even if their timestamp is too far ahead for this node's hybrid clock to follow.
            node.hlc.borrow_mut().observe(stamp, node.env.time_ms());
        }
    }
    if !rows.is_empty() {
        // Settings that the store refuses apply all the same, but this node does not confirm them.
        let batch = node.store.append_raw(rows).ok();
        node.buckets_batch.set(node.buckets_batch.get().and(batch));
        node.env.notify_shards(Fact::Buckets(node.buckets.borrow().clone()));
    }
}

/// Resolves once the settings of all buckets are on disk.
pub(super) async fn make_durable(node: &Membership) -> Result<(), Reason> {
    let batch = match node.buckets_batch.get() {
        Some(batch) => batch,
        None => {
            let rows =
                Vec::from_iter(node.buckets.borrow().facts().map(|(name, fact)| bucket_row(name, fact)));
            node.store.append_raw(rows).map_err(disk)?
        }
    };
    node.buckets_batch.set(Some(batch));
    node.store.wait(batch).await.map_err(disk)
}

/// Sets the settings in `names` as they are in `wanted`, at a majority of the members.
pub(crate) async fn change(
    node: &Membership,
    name: &str,
    wanted: &BucketSettings,
    names: &[&str],
) -> Result<BucketSettings, Failure> {
    let unset = || BucketFact::new(BucketSettings::default_for(name), Stamp::default(), node.id());
    let before = node.buckets.borrow().get(name).cloned().unwrap_or_else(unset);
    // The node that last set this bucket may have had a clock far ahead. Without a later stamp, its settings would win forever.
    let fact = before.changed(wanted, names, node.stamp_after(before.stamp()), node.id());
    store(node, name, wanted, fact).await?;
    share::spread(node, Topic::Bucket(name.to_owned())).await?;
    Ok(node.settings(name))
}

/// Like [`change`], for all settings.
pub(crate) async fn set_bucket(
    node: &Membership,
    name: &str,
    settings: BucketSettings,
) -> Result<BucketSettings, Failure> {
    change(node, name, &settings, &SETTINGS).await
}

/// Gives a bucket settings, unless it has some. Their stamp is the earliest possible, so they lose to those of any administrator, and need
/// no majority.
pub(crate) async fn set_default(
    node: &Membership,
    name: &str,
    settings: BucketSettings,
) -> Result<BucketSettings, Failure> {
    if !node.buckets.borrow().is_configured(name) {
        store(node, name, &settings, BucketFact::new(settings.clone(), Stamp::default(), node.id())).await?;
        node.peers().for_each(|peer| send_all(node, peer, false));
    }
    Ok(node.settings(name))
}

/// Returns the buckets whose settings do not come from [`set_default`].
pub(crate) fn configured(node: &Membership) -> Vec<String> {
    let buckets = node.buckets.borrow();
    buckets
        .facts()
        .filter(|(_, fact)| fact.stamp() != Stamp::default())
        .map(|(name, _)| name.to_owned())
        .collect()
}

/// Checks the settings that were requested and the fact that follows from them, and stores that durably.
async fn store(
    node: &Membership,
    name: &str,
    settings: &BucketSettings,
    fact: BucketFact,
) -> Result<(), Failure> {
    gramme_core::id::check_bucket(name).map_err(Failure::invalid)?;
    settings.check(node.layout().n()).and(fact.settings.check(N_MAX)).map_err(Failure::invalid)?;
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
    let appended = node.store.append_raw([bucket_row(name, &fact)]);
    let batch = appended.map_err(|cause| Failure::not_applied(disk(cause)))?;
    // Merge in memory before waiting for the sync, so that merges happen in the same order as appends. Settings that a peer sends during
    // the sync are then compared with these.
    node.buckets.borrow_mut().merge_one(name, fact);
    node.buckets_batch.set(node.buckets_batch.get().and(Some(batch)));
    node.store.wait(batch).await.map_err(|cause| Failure::maybe_applied(disk(cause)))?;
    node.env.notify_shards(Fact::Buckets(node.buckets.borrow().clone()));
    Ok(())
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

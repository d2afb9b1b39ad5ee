//! Shares an administrator's changes with a majority of the members (`docs/protocol/membership.md#users-and-settings`). Before a change, a
//! node catches up with a majority. It reports the change as done once a majority has it on disk. Any two majorities overlap, so a change
//! builds on all that were done before it began. Gossip brings it to the other nodes. All functions run on shard 0.

use crate::peers::{PeerOutcome, Step};
use crate::ring::{Membership, bucket_gossip, cluster_gossip};
use futures_util::future::join_all;
use gramme_core::gossip::user::User;
use gramme_core::gossip::{Entry, Name};
use gramme_core::{NodeId, PartitionId};
use gramme_wire::{Failure, Message, PeerReply, PeerRequest, Reason, RegionRequest, Topic, Versions};
use std::collections::BTreeSet;
use std::slice;
use std::time::Duration;

/// Learns what a majority knows about a topic, and about the administrators. Afterwards a majority has this node's version of the topic, so
/// a change that turns out to change nothing is done.
pub(crate) async fn catch_up(node: &Membership, topic: Topic) -> Result<(), Reason> {
    if node.cluster.rejected.get() || super::stage::head(node).1.removed().contains(&node.id()) {
        return Err(Reason::WrongNode);
    }
    let before = versions(node, slice::from_ref(&topic));
    let wanted = administrators(node).into_iter().chain([topic.clone()]).collect();
    let mut learned = Versions::default();
    for Versions { buckets, entries } in ask_majority(node, wanted, before.clone(), Duration::ZERO).await? {
        learned.buckets.extend(buckets);
        learned.entries.extend(entries);
    }
    learned.entries.sort();
    learned.entries.dedup();
    store(node, learned).await?;
    let after = versions(node, &[topic]);
    if after != before {
        ask_majority(node, Vec::new(), after, Duration::ZERO).await?;
    }
    Ok(())
}

/// Sends the members a change that this node has stored. Also waits a little for all members and linked regions that can be reached, so
/// that the client's next request finds the change in force at any of them.
pub(crate) async fn spread(node: &Membership, topic: Topic) -> Result<(), Failure> {
    let regions = if topic == Topic::Notifications { Vec::new() } else { node.connected_regions() };
    let versions = versions(node, &[topic]);
    to_members(node, versions.clone()).await.map_err(Failure::maybe_applied)?;
    let deadline = node.env.now() + timeout(node);
    let remotes =
        Vec::from_iter(regions.into_iter().filter_map(|region| node.remote_home(region, PartitionId(0))));
    let send = |remote| {
        node.call_region(remote, Message::NO_PARTITION, RegionRequest::Settings(versions.clone()), deadline)
    };
    // A region that fails to store the change gets it after a later greeting.
    join_all(remotes.iter().map(send)).await;
    Ok(())
}

/// Has a majority of the members store these versions, and waits a little for the others that can be reached.
pub(super) async fn to_members(node: &Membership, versions: Versions) -> Result<(), Reason> {
    ask_majority(node, Vec::new(), versions, node.timeouts().request()).await.map(drop)
}

/// Serves a member's request.
pub(crate) async fn serve(
    node: &Membership,
    mut wanted: Vec<Topic>,
    given: Versions,
) -> Result<PeerReply, Reason> {
    if node.options.shard != 0 {
        return Err(Reason::WrongNode);
    }
    store(node, given.clone()).await?;
    if lacking(node, given) != Versions::default() {
        return Err(Reason::Invalid("this node cannot accept the change".to_owned()));
    }
    if !wanted.is_empty() {
        let others = Vec::from_iter(administrators(node).into_iter().filter(|topic| !wanted.contains(topic)));
        wanted.extend(others);
    }
    Ok(PeerReply::Shared(Box::new(versions(node, &wanted))))
}

/// Merges another region's bucket settings and users, and shares those that are new.
pub(crate) async fn serve_region(node: &Membership, mut given: Versions) -> Result<PeerReply, Reason> {
    given.entries.retain(|(name, _)| matches!(name, Name::User(_)));
    let mut new = lacking(node, given);
    store(node, new.clone()).await?;
    let refused = lacking(node, new.clone());
    new.buckets.retain(|bucket| !refused.buckets.contains(bucket));
    new.entries.retain(|entry| !refused.entries.contains(entry));
    if new != Versions::default() {
        to_members(node, new).await?;
    }
    Ok(PeerReply::Merge)
}

/// Whether these nodes are a majority of the members in every live layout. Members that were declared lost do not count.
pub(super) fn is_majority(node: &Membership, is_in: impl Fn(NodeId) -> bool) -> bool {
    let live = node.live();
    live.layouts().all(|(_, layout)| {
        let members = || layout.members().iter().map(|member| member.id).filter(|&id| !live.is_lost(id));
        2 * members().filter(|&id| is_in(id)).count() > members().count()
    })
}

/// Asks all peers until a majority has confirmed, and returns their replies. Waits for the other reachable ones up to `patience`.
async fn ask_majority(
    node: &Membership,
    wanted: Vec<Topic>,
    versions: Versions,
    patience: Duration,
) -> Result<Vec<Versions>, Reason> {
    let request = PeerRequest::Share { wanted, versions: Box::new(versions) };
    let began = node.env.now();
    let mut gather = node.routes.fan_out(
        &Vec::from_iter(node.peers()),
        Message::NO_PARTITION,
        request.clone(),
        began + timeout(node),
    );
    let (mut confirmed, mut replies, mut ask_at) =
        (BTreeSet::from([node.id()]), Vec::new(), began + RETRY_PAUSE);
    let has_majority = |confirmed: &BTreeSet<NodeId>| is_majority(node, |id| confirmed.contains(&id));
    loop {
        let now = node.env.now();
        if now >= ask_at {
            // A peer that has failed may be connecting, as in a cluster that has just started.
            if !has_majority(&confirmed) {
                let is_due = |peer: &NodeId| !confirmed.contains(peer) && !gather.has_asked(*peer);
                node.peers().filter(is_due).for_each(|peer| gather.ask(peer, request.clone()));
            }
            ask_at = now + RETRY_PAUSE;
        }
        if has_majority(&confirmed)
            && (now >= began + patience || !gather.awaited().into_iter().any(|peer| node.reaches(peer)))
        {
            return Ok(replies);
        }
        if now >= gather.deadline() {
            return Err(Reason::NoMajority);
        }
        match gather.next(ask_at).await {
            Step::Outcome(from, PeerOutcome::Replied(PeerReply::Shared(theirs))) => {
                confirmed.insert(from);
                replies.push(*theirs);
            }
            Step::Exhausted => node.env.sleep_until(ask_at).await,
            Step::Outcome(..) | Step::Timeout => {}
        }
    }
}

/// Merges the versions that this node can accept, and resolves once they and all its own are durable.
async fn store(node: &Membership, Versions { buckets, mut entries }: Versions) -> Result<(), Reason> {
    bucket_gossip::merge(node, buckets);
    entries.retain(|(name, entry)| {
        matches!(name, Name::User(_) | Name::Notifications | Name::Staged(_))
            && node.cluster.known().is_newer(name, entry)
            && node.cluster.is_acceptable(name, entry, node.env.time_ms())
    });
    cluster_gossip::publish(node, entries).await.map_err(Reason::Disk)?;
    bucket_gossip::make_durable(node).await
}

/// Returns those of these versions that this node has not merged.
fn lacking(node: &Membership, mut versions: Versions) -> Versions {
    let (buckets, known) = (node.buckets.borrow(), node.cluster.known());
    versions.buckets.retain(|(name, fact)| !buckets.includes(name, fact));
    versions.entries.retain(|(name, entry)| !known.includes(name, entry));
    versions
}

fn versions(node: &Membership, topics: &[Topic]) -> Versions {
    let (buckets, known, mut versions) = (node.buckets.borrow(), node.cluster.known(), Versions::default());
    let entry = |name: Name| known.get(&name).cloned().map(|entry| (name, entry));
    for topic in topics {
        match topic {
            Topic::Bucket(name) => {
                versions.buckets.extend(buckets.get(name).map(|fact| (name.clone(), fact.clone())))
            }
            Topic::User(name) => versions.entries.extend(entry(Name::User(name.clone().into()))),
            Topic::Notifications => versions.entries.extend(entry(Name::Notifications)),
        }
    }
    versions
}

/// They decide whether the client may make its change, and whether that would lock everybody out.
fn administrators(node: &Membership) -> Vec<Topic> {
    let is_admin =
        |entry: &Entry| User::read(entry).is_ok_and(|user| user.is_some_and(|user| user.is_admin()));
    let topic = |(name, entry): (&Name, &Entry)| match name {
        Name::User(user) if is_admin(entry) => Some(Topic::User(String::from_utf8_lossy(user).into_owned())),
        _ => None,
    };
    node.cluster.known().entries().filter_map(topic).collect()
}

fn timeout(node: &Membership) -> Duration {
    2 * node.timeouts().request()
}

const RETRY_PAUSE: Duration = Duration::from_millis(50);

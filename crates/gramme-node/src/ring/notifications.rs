//! Changes the cluster's setting for keyspace notifications. It is an entry of gossip, so the later of two changes counts.

use crate::peers::Step;
use crate::ring::cluster_gossip;
use crate::shard::Node;
use gramme_core::NodeId;
use gramme_core::gossip::level::GROUPS_FROM;
use gramme_core::gossip::{Entry, Name};
use gramme_core::limits::REQUEST_MS;
use gramme_core::notifications::{Flags, Notifications};
use gramme_wire::{Message, PeerReply, PeerRequest};
use std::time::Duration;

/// Sets the flags durably. Waits for the peers in reach, so that the client's next write has its events at any node.
pub(crate) async fn set(node: &Node, flags: Flags) -> Result<(), String> {
    if node.0.cluster.known().level() < GROUPS_FROM {
        return match flags == Flags::default() {
            true => Ok(()),
            false => Err("older releases have no keyspace notifications: once all nodes are up and run this release, run `gramme cluster upgrade`".to_string()),
        };
    }
    let before = node.0.cluster.known().get(&Name::Notifications).map(|entry| entry.stamp);
    let setting = known(node).with_flags(flags, node.0.env.time_ms());
    let (name, entry) = setting.entry(node.stamp_after(before.unwrap_or_default()), node.id());
    cluster_gossip::publish(node, vec![(name, entry.clone())]).await?;
    let peers: Vec<NodeId> = node.peers().filter(|&peer| node.reaches(peer)).collect();
    let deadline = node.0.env.now() + Duration::from_millis(REQUEST_MS);
    let mut gather =
        node.0.routes.fan_out(&peers, Message::NO_PARTITION, PeerRequest::Notify { entry }, deadline);
    // A peer that does not answer learns the setting by gossip.
    while let Step::Answer(..) = gather.next(deadline).await {}
    Ok(())
}

/// Takes the setting from a peer, and answers once it is in force here.
pub(crate) async fn adopt(node: &Node, entry: Entry) -> PeerReply {
    let is_believable = node.0.options.shard == 0
        && node.0.cluster.is_believable(&Name::Notifications, &entry, node.0.env.time_ms());
    let is_durable =
        is_believable && cluster_gossip::publish(node, vec![(Name::Notifications, entry)]).await.is_ok();
    PeerReply::Confirmed { is_durable }
}

/// Tells the runtime the stored setting.
pub(crate) fn tell_runtime(node: &Node) {
    node.0.env.notifications_are(known(node));
}

fn known(node: &Node) -> Notifications {
    let gossip = node.0.cluster.known();
    gossip.get(&Name::Notifications).and_then(|entry| Notifications::read(entry).ok()).unwrap_or_default()
}

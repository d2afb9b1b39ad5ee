//! Changes the cluster's keyspace notification setting. It is a gossip entry, so the last write wins.

use crate::peers::Step;
use crate::ring::{Membership, cluster_gossip};
use gramme_core::NodeId;
use gramme_core::gossip::{Entry, Name};
use gramme_core::notifications::{Flags, Notifications};
use gramme_wire::{Message, PeerReply, PeerRequest};

/// Sets the flags durably. Waits for all reachable peers, so that the client's next write publishes its events whichever node coordinates
/// it.
pub(crate) async fn set(node: &Membership, flags: Flags) -> Result<(), String> {
    let before = node.cluster.known().get(&Name::Notifications).map(|entry| entry.stamp);
    let setting = current_setting(node).with_flags(flags, node.reading_ms());
    let (name, entry) = setting.entry(node.stamp_after(before.unwrap_or_default()), node.id());
    cluster_gossip::publish(node, vec![(name, entry.clone())]).await?;
    let peers: Vec<NodeId> = node.peers().filter(|&peer| node.reaches(peer)).collect();
    let deadline = node.env.now() + node.timeouts().request();
    let mut gather =
        node.routes.fan_out(&peers, Message::NO_PARTITION, PeerRequest::Notify { entry }, deadline);
    // A peer that does not reply learns the setting by gossip.
    while let Step::Outcome(..) = gather.next(deadline).await {}
    Ok(())
}

/// Accepts the setting from a peer, and replies once it is in effect here.
pub(crate) async fn adopt(node: &Membership, entry: Entry) -> PeerReply {
    let is_valid = node.options.shard == 0
        && node.cluster.is_acceptable(&Name::Notifications, &entry, node.env.time_ms());
    let is_durable =
        is_valid && cluster_gossip::publish(node, vec![(Name::Notifications, entry)]).await.is_ok();
    PeerReply::Confirmed { is_durable }
}

/// Passes the stored setting to the runtime.
pub(crate) fn update_runtime(node: &Membership) {
    node.env.set_notifications(current_setting(node));
}

fn current_setting(node: &Membership) -> Notifications {
    let gossip = node.cluster.known();
    gossip.get(&Name::Notifications).and_then(|entry| Notifications::read(entry).ok()).unwrap_or_default()
}

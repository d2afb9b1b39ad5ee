//! Changes the cluster's keyspace notification setting. It is a gossip entry, so the last write wins.

use crate::ring::{Membership, cluster_gossip, share};
use gramme_core::gossip::Name;
use gramme_core::notifications::{Flags, Notifications};
use gramme_wire::{Failure, Reason, Topic};

/// Sets the flags at a majority of the members.
pub(crate) async fn set(node: &Membership, flags: Flags) -> Result<(), Failure> {
    let before = node.cluster.known().get(&Name::Notifications).map(|entry| entry.stamp);
    let setting = current_setting(node).with_flags(flags, node.reading_ms());
    let entry = setting.entry(node.stamp_after(before.unwrap_or_default()), node.id());
    cluster_gossip::publish(node, vec![entry])
        .await
        .map_err(|cause| Failure::maybe_applied(Reason::Disk(cause)))?;
    share::spread(node, Topic::Notifications).await
}

/// Passes the stored setting to the runtime.
pub(crate) fn update_runtime(node: &Membership) {
    node.env.set_notifications(current_setting(node));
}

fn current_setting(node: &Membership) -> Notifications {
    let gossip = node.cluster.known();
    gossip.get(&Name::Notifications).and_then(|entry| Notifications::read(entry).ok()).unwrap_or_default()
}

//! Notices that this node is no member, and that the cluster has removed it.

use crate::net::Phase;
use crate::peers::ClusterState;
use crate::runtime::mailbox::Shards;
use gramme_core::limits::REQUEST_MS;
use gramme_node::request::{AdminRequest, Call, Response};
use std::time::Duration;
use tokio::sync::watch;

/// Keeps the phase in step with the ring, forever. A node drops out of the layout for reads before its shards refuse requests.
pub(super) async fn follow_ring(cluster: &ClusterState, phase: watch::Sender<Phase>) {
    let mut rings = cluster.rings();
    while rings.changed().await.is_ok() {
        let (ring, node) = (rings.borrow_and_update().clone(), cluster.hello.node);
        let new = if ring.reads.member(node).or(ring.newest.member(node)).is_some() {
            Phase::Serving
        } else {
            Phase::NoMember
        };
        phase.send_if_modified(|phase| !phase.is_stopping() && std::mem::replace(phase, new) != new);
    }
}

/// Returns once the node has handed over all its data, and has had time to tell the members so.
pub(super) async fn wait(shards: &Shards) {
    let mut polls = 0;
    while polls < POLLS {
        tokio::time::sleep(POLL_INTERVAL).await;
        let response = shards.call(Call::new(REQUEST_MS, AdminRequest::Ring.into())).await;
        polls =
            if matches!(response, Response::Ring(ring) if ring.is_decommissioned) { polls + 1 } else { 0 };
    }
}

const POLL_INTERVAL: Duration = Duration::from_secs(2);
const POLLS: u32 = 3;

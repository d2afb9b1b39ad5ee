//! Decides when a node with a new data directory stops waiting for the other members. [`gramme_node::data_state`] has the rules.

use super::ClusterState;
use crate::os::clock::boot_time;
use crate::runtime::mailbox::Shards;
use gramme_core::limits::BEGIN_WITHOUT_MS;
use gramme_node::data_state::Hearsay;
use gramme_node::{DataState, Fact};
use std::sync::Arc;
use std::time::Duration;

/// Checks after a ring change whether this node's store can now be marked as complete. That depends on which members have confirmed the
/// store's id, and a new ring can change the set of members and what is known about them. Shortly after startup, the node still waits for
/// members that no node has ever heard from, because they may be about to connect.
pub(crate) async fn verify_by_ring(cluster: Arc<ClusterState>, shards: Shards, start: Duration) {
    let uptime = boot_time().saturating_sub(start);
    let remaining = Duration::from_millis(BEGIN_WITHOUT_MS).saturating_sub(uptime);
    if !remaining.is_zero() {
        check_members(&cluster, &shards, Occasion::Starting).await;
        tokio::time::sleep(remaining).await;
    }
    check_members(&cluster, &shards, Occasion::Running).await;
}

/// Stops waiting for the members that nobody has heard from, if the others are a majority. Returns whether the node no longer waits.
pub(crate) async fn bootstrap(cluster: &ClusterState, shards: &Shards) -> bool {
    check_members(cluster, shards, Occasion::Bootstrap).await != DataState::Unverified
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Occasion {
    Starting,
    Running,
    Bootstrap,
}

async fn check_members(cluster: &ClusterState, shards: &Shards, occasion: Occasion) -> DataState {
    let mut identity = cluster.identity.lock().await;
    let ring = cluster.ring();
    let members = ring.newest.members();
    let unheard =
        members.iter().filter(|member| occasion != Occasion::Starting && ring.unheard.contains(&member.id));
    let hearsay = Hearsay {
        unheard: unheard
            .map(|member| (member.id, format!("{} at {}", member.name, member.address)))
            .collect(),
        agreeing: ring.agreeing.clone(),
    };
    let members = Vec::from_iter(members.iter().map(|member| member.id));
    let changed = match occasion {
        Occasion::Bootstrap => identity.bootstrap(members, hearsay).await,
        Occasion::Starting | Occasion::Running => identity.update_members(members, hearsay).await,
    };
    match changed {
        Ok(Some(state)) => shards.broadcast(&Fact::Directory(state), None),
        Ok(None) => {}
        Err(e) => {
            tracing::warn!("this node could not record that its store is complete, and will retry: {e}")
        }
    }
    identity.state()
}

//! Chooses the peers that a shard *monitors*: pings whenever they are quiet, and asks for their clocks every second.
//!
//! In a small cluster these are all peers. In a large one they are a few, so that an idle node costs little however many members there
//! are. Failures of the others show when a request to them goes unanswered, or at the next slow clock poll (the paper, 4.8.3). Some peers
//! must still be heard constantly, because that is how a paused virtual machine notices its pause.

use gramme_core::NodeId;
use gramme_core::limits::SMALL_CLUSTER_PEERS_MAX;
use std::collections::BTreeSet;

/// Returns the peers to monitor. `connected` are the connected peers, in order of id.
///
/// They are the nearest ids on both sides, so two nodes usually monitor each other, and one ping serves both.
pub(crate) fn choose(me: NodeId, connected: &[NodeId]) -> BTreeSet<NodeId> {
    if connected.len() <= SMALL_CLUSTER_PEERS_MAX {
        return connected.iter().copied().collect();
    }
    let first = connected.partition_point(|&peer| peer < me) + connected.len() - PER_SIDE;
    (first..first + 2 * PER_SIDE).map(|position| connected[position % connected.len()]).collect()
}

const PER_SIDE: usize = 2;

#[cfg(test)]
mod tests {
    use super::*;

    fn monitored(me: u64, nodes: u64) -> Vec<u64> {
        let peers: Vec<NodeId> = (0..nodes).filter(|&id| id != me).map(NodeId).collect();
        choose(NodeId(me), &peers).into_iter().map(|peer| peer.0).collect()
    }

    #[test]
    fn a_small_cluster_monitors_everyone() {
        assert_eq!(monitored(0, 1), [0; 0]);
        assert_eq!(monitored(3, 10), [0, 1, 2, 4, 5, 6, 7, 8, 9]);
    }

    #[test]
    fn in_a_large_cluster_each_node_monitors_the_four_that_monitor_it() {
        assert_eq!(monitored(0, 200), [1, 2, 198, 199]);
        for me in 0..11 {
            let peers = monitored(me, 11);
            assert!(peers.len() == 4 && peers.iter().all(|&peer| monitored(peer, 11).contains(&me)));
        }
    }
}

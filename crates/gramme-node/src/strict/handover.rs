//! Hands the leadership to another replica, if this one's node is stopping, or its disk is full, stalled or damaged. That is quicker than
//! an election, which a leader with a working network would not even let begin.

use super::describe;
use super::replica::Replica;
use crate::probe::Probe;
use crate::shard::Node;
use futures_util::future::join_all;
use std::time::Duration;

pub(super) fn is_fit(node: &Node, replica: &Replica) -> bool {
    node.is_fit() && !replica.parts.disk.has_damaged_rows.get()
}

/// Does nothing if this replica does not lead, or no other is fit to. Otherwise waits for the successor's election.
pub(super) async fn hand_over(node: &Node, replica: &Replica) {
    let (consensus, group) = (&replica.consensus, replica.parts.disk.group);
    if consensus.leading_term().is_none() {
        return;
    }
    let voters = replica.other_voters();
    let responsive = voters.iter().filter(|voter| !node.is_silent(voter.node));
    let described = join_all(responsive.map(|voter| describe(node, voter.node, group))).await;
    let fit =
        described.into_iter().flatten().flatten().filter(|other| other.is_fit && voters.contains(&other.id));
    // A leader can repair damaged rows as it meets them, so those are better than a full disk.
    let better = fit.filter(|other| !other.has_damaged_rows || !node.is_fit());
    if let Some(successor) = better.max_by_key(|other| (!other.has_damaged_rows, other.last)) {
        consensus.transfer_leadership(successor.id).await;
        let timeout = node.0.env.sleep_until(node.0.env.now() + ELECTION_TIMEOUT);
        if consensus.leading_term().is_none() || consensus.while_leader_stays(timeout).await.is_none() {
            node.0.env.probe(Probe::StrictHandedOver);
        }
    }
}

const ELECTION_TIMEOUT: Duration = Duration::from_millis(500);

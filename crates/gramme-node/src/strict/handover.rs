//! Hands the leadership to another replica, if this one's node is stopping or no longer a home, or its disk is full, stalled or damaged.
//! That is quicker than an election, which a leader with a working network would not even let begin. It happens between two rounds, so no
//! round loses its messages.

use super::replica::Replica;
use super::{describe, is_responsive};
use crate::env::Mono;
use crate::probe::Probe;
use crate::strict::Strict;
use crate::transact::unless_lost;
use futures_util::future::{join_all, pending};
use gramme_core::NodeId;
use gramme_wire::strict::{Description, ReplicaId};
use std::time::Duration;

/// How well a replica is suited to lead. A leader can repair damaged rows as it meets them, so those are better than a full disk.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct Suitability {
    is_fit: bool,
    is_intact: bool,
    is_home: bool,
}

impl Suitability {
    const BEST: Suitability = Suitability { is_fit: true, is_intact: true, is_home: true };

    fn own(node: &Strict, replica: &Replica) -> Suitability {
        let is_intact = !replica.parts.disk.has_damaged_rows.get();
        Suitability { is_fit: node.is_fit(), is_intact, is_home: is_home(node, replica, node.id()) }
    }

    fn described(node: &Strict, replica: &Replica, other: &Description) -> Suitability {
        Suitability {
            is_fit: other.is_fit,
            is_intact: !other.has_damaged_rows,
            is_home: is_home(node, replica, other.id.node),
        }
    }
}

fn is_home(node: &Strict, replica: &Replica, member: NodeId) -> bool {
    node.live().newest().is_home(replica.placement, member)
}

/// A leader's attempts to hand over. After one that has found no successor, it serves as well as it can for a while.
#[derive(Default)]
pub(super) struct Attempts {
    /// The term, the leader's suitability and the time at the end of the last one.
    last: Option<(u64, Suitability, Mono)>,
}

impl Attempts {
    /// Hands over if that is needed, unless it has just failed and nothing has become worse since.
    pub(super) async fn try_if_due(
        &mut self,
        node: &Strict,
        replica: &Replica,
        may_rebalance: impl FnOnce() -> bool,
    ) {
        let Some(term) = replica.consensus.leading_term() else { return };
        let own = Suitability::own(node, replica);
        let has_just_failed = |(last_term, last, at): &(u64, Suitability, Mono)| {
            *last_term == term && own >= *last && node.env.now().since(*at) < RETRY_INTERVAL
        };
        if own < Suitability::BEST && !self.last.as_ref().is_some_and(has_just_failed) {
            hand_over(node, replica).await;
            self.last = Some((term, Suitability::own(node, replica), node.env.now()));
        } else if let Some(preferred) = replica.successor.get()
            && may_rebalance()
        {
            replica.successor.take();
            transfer(node, replica, preferred).await;
        }
    }
}

/// Does nothing if this replica does not lead, or no other is better suited to. Otherwise waits for the successor's election.
pub(super) async fn hand_over(node: &Strict, replica: &Replica) {
    let (consensus, group) = (&replica.consensus, replica.parts.disk.group);
    if consensus.leading_term().is_none() {
        return;
    }
    let voters = replica.other_voters();
    let responsive = voters.iter().filter(|voter| !node.is_silent(voter.node));
    let described = join_all(responsive.map(|voter| describe(node, voter.node, group))).await;
    // A leader takes no writes once it has named a successor, and one that needs a snapshot may take long to stand.
    let is_candidate = |other: &Description| {
        other.is_fit && voters.contains(&other.id) && replica.parts.log.continues(other.last)
    };
    let fit = described.into_iter().flatten().flatten().filter(is_candidate);
    let best = fit.map(|other| (Suitability::described(node, replica, &other), other.last, other.id)).max();
    if let Some((_, _, successor)) = best.filter(|(other, ..)| *other > Suitability::own(node, replica)) {
        transfer(node, replica, successor).await;
    }
}

/// A leader cannot take its offer back, and refuses other candidates. So if the successor is lost meanwhile, it names another.
async fn transfer(node: &Strict, replica: &Replica, successor: ReplicaId) {
    let (consensus, mut next) = (&replica.consensus, Some(successor));
    for _ in 0..consensus.voter_count() {
        let Some(successor) = next else { return };
        consensus.transfer_leadership(successor).await;
        let deadline = node.env.now() + node.timeouts().scale(ELECTION_TIMEOUT);
        let timeout = unless_lost(node, successor.node, deadline, pending::<()>());
        if consensus.leading_term().is_none() || consensus.while_leader_stays(timeout).await.is_none() {
            return node.env.probe(Probe::StrictHandedOver);
        }
        let is_stand_in =
            |voter: &ReplicaId| !node.reaches(successor.node) && is_responsive(node, voter.node);
        next = replica.other_voters().into_iter().find(is_stand_in);
    }
}

const RETRY_INTERVAL: Duration = Duration::from_secs(1);
const ELECTION_TIMEOUT: Duration = Duration::from_millis(500);

//! Makes a group follow the ring (`docs/strict-design.md#ring-changes`). Its voters should be the replicas at the bucket's homes in the
//! newest layout. Safety never depends on that layout.

use super::describe;
use super::raft::MembershipChange;
use super::replica::Replica;
use crate::probe::Probe;
use crate::strict::Strict;
use futures_util::future::join_all;
use gramme_core::NodeId;
use gramme_wire::strict::{Description, Membership, ReplicaId};

/// At the leader, takes the next step towards the voters that the ring wants. Returns whether more may be needed.
pub(super) async fn follow_ring(node: &Strict, replica: &Replica) -> bool {
    let (consensus, parts) = (&replica.consensus, &replica.parts);
    let last_index = parts.log.last().map_or(0, |last| last.index);
    let id_at = async |home: NodeId| match home == node.id() {
        true => (home, Some(replica.id())),
        false => (home, describe(node, home, parts.disk.group).await.flatten().map(|replica| replica.id)),
    };
    let homes = join_all(node.strict_homes(&replica.bucket.name).into_iter().map(id_at)).await;
    let has_caught_up =
        |id| consensus.matched_index(id).is_some_and(|index| index + LAG_ENTRIES_MAX >= last_index);
    let Some(change) =
        next_change(&consensus.membership(), &homes, &parts.remote_learners.ids(), has_caught_up)
    else {
        return !is_settled(node, replica);
    };
    let changes_voters = matches!(change, MembershipChange::SetVoters(_));
    if consensus.change_membership(change).await && changes_voters {
        node.env.probe(Probe::StrictVotersChanged);
    }
    true
}

/// `homes` has the id of each home's replica, if the home has replied with one. The replicas of other regions, `remote`, never vote.
fn next_change(
    membership: &Membership,
    homes: &[(NodeId, Option<ReplicaId>)],
    remote: &[ReplicaId],
    has_caught_up: impl Fn(ReplicaId) -> bool,
) -> Option<MembershipChange> {
    let voters = match &membership.voters[..] {
        [voters] => voters,
        // An earlier leader has left this change unfinished.
        joint => return joint.last().cloned().map(MembershipChange::SetVoters),
    };
    let voter_at = |home: NodeId| voters.iter().copied().find(|voter| voter.node == home);
    let mut wanted: Vec<ReplicaId> =
        homes.iter().filter_map(|&(home, id)| id.or_else(|| voter_at(home))).collect();
    wanted.sort_unstable();
    let new: Vec<ReplicaId> =
        wanted.iter().chain(remote).copied().filter(|&id| !membership.contains(id)).collect();
    let unwanted: Vec<ReplicaId> = membership
        .learners
        .iter()
        .copied()
        .filter(|id| !wanted.contains(id) && !remote.contains(id))
        .collect();
    if !new.is_empty() {
        Some(MembershipChange::AddLearners(new))
    } else if wanted.len() < homes.len() {
        None
    } else if !unwanted.is_empty() {
        Some(MembershipChange::RemoveLearners(unwanted))
    } else {
        let is_ready = wanted.iter().all(|&id| voters.contains(&id) || has_caught_up(id));
        (is_ready && wanted != *voters).then_some(MembershipChange::SetVoters(wanted))
    }
}

/// Whether this replica has applied a membership in which it votes, together with one replica at each other home.
pub(super) fn is_settled(node: &Strict, replica: &Replica) -> bool {
    let (membership, mut homes) =
        (replica.parts.state_machine.applied().membership, node.strict_homes(&replica.bucket.name));
    homes.sort_unstable();
    matches!(&membership.voters[..], [voters] if voters.contains(&replica.id()) && voters.iter().map(|voter| voter.node).eq(homes))
}

/// Whether this node is no longer a home, and the group no longer needs its replica.
pub(super) async fn is_removed(node: &Strict, replica: &Replica) -> bool {
    let homes = node.strict_homes(&replica.bucket.name);
    if homes.contains(&node.id()) {
        return false;
    }
    let replies =
        join_all(homes.into_iter().map(|home| describe(node, home, replica.parts.disk.group))).await;
    let own_last = replica.parts.log.last();
    let proves = |Description { last, applied, .. }: Description| match replica.bucket.remote {
        // This region must keep every entry that it has confirmed.
        Some(_) => last >= own_last,
        // An older membership proves nothing: the group may have added this replica since, and counted its entries.
        None => {
            applied.last.is_some_and(|applied| Some(applied.index) >= own_last.map(|last| last.index))
                && !applied.membership.contains(replica.id())
        }
    };
    replies.into_iter().flatten().flatten().any(proves)
}

/// A learner may become a voter once it lacks at most this many entries.
const LAG_ENTRIES_MAX: u64 = 16;

#[cfg(test)]
mod tests {
    use super::*;
    use MembershipChange::{AddLearners, RemoveLearners, SetVoters};

    const fn id(node: u64, disk: u64) -> ReplicaId {
        ReplicaId { node: NodeId(node), disk }
    }

    const A: ReplicaId = id(1, 7);
    const B: ReplicaId = id(2, 7);
    const C: ReplicaId = id(3, 7);
    const NEW_C: ReplicaId = id(3, 8);

    fn change(
        voters: &[&[ReplicaId]],
        learners: &[ReplicaId],
        third: Option<ReplicaId>,
        is_caught_up: bool,
    ) -> Option<MembershipChange> {
        let membership = Membership {
            voters: voters.iter().map(|set| set.to_vec()).collect(),
            learners: learners.to_vec(),
        };
        next_change(&membership, &[(C.node, third), (A.node, Some(A)), (B.node, None)], &[], |_| is_caught_up)
    }

    #[test]
    fn a_new_disk_learns_first_and_votes_once_it_has_caught_up() {
        assert_eq!(change(&[&[A, B, C]], &[], Some(NEW_C), true), Some(AddLearners(vec![NEW_C])));
        assert_eq!(change(&[&[A, B, C]], &[NEW_C], Some(NEW_C), false), None);
        assert_eq!(change(&[&[A, B, C]], &[NEW_C], Some(NEW_C), true), Some(SetVoters(vec![A, B, NEW_C])));
        assert_eq!(change(&[&[A, B, NEW_C]], &[], Some(NEW_C), true), None);
    }

    #[test]
    fn a_silent_home_keeps_its_vote_and_a_silent_new_home_holds_up_the_change() {
        assert_eq!(change(&[&[A, B, C]], &[], None, true), None);
        assert_eq!(change(&[&[A, B, id(4, 7)]], &[C], None, true), None);
    }

    #[test]
    fn a_replica_of_another_region_stays_a_learner() {
        let (homes, remote) = ([(A.node, Some(A))], id(9, 7));
        let change = |learners: &[ReplicaId]| {
            let membership = Membership { voters: vec![vec![A]], learners: learners.to_vec() };
            next_change(&membership, &homes, &[remote], |_| true)
        };
        assert_eq!(change(&[]), Some(AddLearners(vec![remote])));
        assert_eq!(change(&[remote]), None);
    }

    #[test]
    fn a_joint_configuration_is_completed_and_an_unwanted_learner_is_removed() {
        assert_eq!(change(&[&[A, B, C], &[A, B]], &[], Some(C), true), Some(SetVoters(vec![A, B])));
        assert_eq!(change(&[&[A, B, C]], &[id(4, 7)], Some(C), true), Some(RemoveLearners(vec![id(4, 7)])));
    }
}

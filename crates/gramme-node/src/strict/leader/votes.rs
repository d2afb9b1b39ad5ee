//! Confirms a leader's reads with the votes that doors have sent along.

use super::Leader;
use crate::strict::queue::Job;
use crate::strict::replica::Replica;
use gramme_core::paxos::majority;
use gramme_wire::strict::{Membership, ReplicaId, Vote};

impl Leader<'_> {
    /// Whether the votes that came with the jobs make a ReadIndex unnecessary.
    pub(super) fn is_confirmed_by_doors(&self, base: u64, jobs: &[Job]) -> bool {
        let Replica { parts, consensus, .. } = self.replica;
        let Some(followers) = jobs.iter().map(|job| job.follower).collect::<Option<Vec<_>>>() else {
            return false;
        };
        let own_vote = Vote { term: self.term, candidate: self.replica.id(), is_committed: true };
        let membership = consensus.membership();
        !followers.is_empty()
            && parts.log.replica().vote == Some(own_vote)
            && parts.log.last().is_some_and(|last| last.index == base)
            && followers.iter().all(|&follower| confirms(follower, own_vote, &membership))
    }
}

/// Whether a follower's vote and the leader's own are those of a majority. No other leader was then elected before the follower sent it.
fn confirms((follower, vote): (ReplicaId, Vote), leader: Vote, membership: &Membership) -> bool {
    let is_majority = |voters: &Vec<ReplicaId>| {
        voters.iter().filter(|&&voter| voter == follower || voter == leader.candidate).count()
            >= majority(voters.len())
    };
    vote == leader && membership.voters.iter().all(is_majority)
}

#[cfg(test)]
mod tests {
    use super::*;
    use gramme_core::NodeId;

    #[test]
    fn a_follower_confirms_only_its_current_leader_and_only_as_part_of_a_majority() {
        let [a, b, c, d] = [1, 2, 3, 4].map(|node| ReplicaId { node: NodeId(node), disk: 7 });
        let leader = Vote { term: 4, candidate: a, is_committed: true };
        let confirms = |follower, vote, voters: &[&[ReplicaId]]| {
            let voters = voters.iter().map(|set| set.to_vec()).collect();
            confirms((follower, vote), leader, &Membership { voters, learners: vec![d] })
        };
        assert!(confirms(b, leader, &[&[a, b, c]]));
        assert!(!confirms(b, Vote { term: 5, candidate: c, is_committed: false }, &[&[a, b, c]]));
        assert!(!confirms(b, Vote { term: 3, ..leader }, &[&[a, b, c]]));
        assert!(!confirms(a, leader, &[&[a, b, c]]), "the leader counts once");
        assert!(!confirms(d, leader, &[&[a, b, c]]), "a learner does not count");
        assert!(!confirms(ReplicaId { disk: 8, ..b }, leader, &[&[a, b, c]]), "nor does a new disk");
        assert!(!confirms(b, leader, &[&[a, b, c, d]]));
        assert!(!confirms(b, leader, &[&[a, b, c], &[a, c, d]]));
    }
}

//! Converts between openraft's types and ours, which alone are sent and stored.

use super::runtime::Runtime;
use gramme_wire::strict::{Applied, LogEntry, LogId, Membership, Payload, ReplicaId, Round, Vote};
use openraft::EntryPayload;
use openraft::impls::leader_id_std::LeaderId;
use openraft::storage::SnapshotMeta;
use openraft::type_config::alias::{EntryOf, LogIdOf, SnapshotMetaOf, StoredMembershipOf, VoteOf};
use openraft::vote::leader_id_std::CommittedLeaderId;
use std::fmt;
use std::hash::{Hash, Hasher};
use std::sync::Arc;

openraft::declare_raft_types!(
    /// The response to a write says whether its round has taken effect.
    pub(super) Types: D = Proposal, R = bool, NodeId = Id, Node = (), LeaderId = LeaderId<u64, Id>, AsyncRuntime = Runtime
);

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Id(pub(super) ReplicaId);

impl Hash for Id {
    fn hash<H: Hasher>(&self, hasher: &mut H) {
        hasher.write_u64(self.0.disk);
    }
}

impl fmt::Display for Id {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}/{:x}", self.0.node, self.0.disk)
    }
}

#[derive(Clone)]
pub(super) struct Proposal(pub(super) Arc<Round>);

/// Omits the rows, so that the library never logs a client's data.
impl fmt::Debug for Proposal {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} rows after entry {}", self.0.rows.len(), self.0.base)
    }
}

impl fmt::Display for Proposal {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Debug::fmt(self, f)
    }
}

/// One of our types that has a counterpart in the library.
pub(super) trait Mirror {
    type Raft;

    fn into_raft(self) -> Self::Raft;
    fn from_raft(raft: &Self::Raft) -> Self;
}

impl<T: Mirror> Mirror for Option<T> {
    type Raft = Option<T::Raft>;

    fn into_raft(self) -> Self::Raft {
        self.map(T::into_raft)
    }

    fn from_raft(raft: &Self::Raft) -> Self {
        raft.as_ref().map(T::from_raft)
    }
}

impl<T: Mirror> Mirror for Vec<T> {
    type Raft = Vec<T::Raft>;

    fn into_raft(self) -> Self::Raft {
        self.into_iter().map(T::into_raft).collect()
    }

    fn from_raft(raft: &Self::Raft) -> Self {
        raft.iter().map(T::from_raft).collect()
    }
}

impl Mirror for LogId {
    type Raft = LogIdOf<Types>;

    fn into_raft(self) -> Self::Raft {
        Self::Raft::new(CommittedLeaderId::new(self.term), self.index)
    }

    fn from_raft(raft: &Self::Raft) -> LogId {
        LogId { term: raft.leader_id.term, index: raft.index }
    }
}

impl Mirror for Vote {
    type Raft = VoteOf<Types>;

    fn into_raft(self) -> Self::Raft {
        let leader_id = LeaderId { term: self.term, voted_for: Id(self.candidate) };
        Self::Raft { leader_id, committed: self.is_committed }
    }

    fn from_raft(raft: &Self::Raft) -> Vote {
        Vote {
            term: raft.leader_id.term,
            candidate: raft.leader_id.voted_for.0,
            is_committed: raft.committed,
        }
    }
}

impl Mirror for Membership {
    type Raft = openraft::Membership<Id, ()>;

    fn into_raft(self) -> Self::Raft {
        let voters = self.voters.into_iter().map(|voters| voters.into_iter().map(Id).collect());
        Self::Raft::new_with_defaults(voters.collect(), self.learners.into_iter().map(Id))
    }

    fn from_raft(raft: &Self::Raft) -> Membership {
        let voters = raft.get_joint_config().iter().map(|voters| voters.iter().map(|id| id.0).collect());
        Membership { voters: voters.collect(), learners: raft.non_write_voter_ids().map(|id| id.0).collect() }
    }
}

impl Mirror for LogEntry {
    type Raft = EntryOf<Types>;

    fn into_raft(self) -> Self::Raft {
        let payload = match self.payload {
            Payload::Blank => EntryPayload::Blank,
            Payload::Round(round) => EntryPayload::Normal(Proposal(round)),
            Payload::Membership(membership) => EntryPayload::Membership(membership.into_raft()),
        };
        Self::Raft { log_id: self.id.into_raft(), payload }
    }

    fn from_raft(raft: &Self::Raft) -> LogEntry {
        let payload = match &raft.payload {
            EntryPayload::Blank => Payload::Blank,
            EntryPayload::Normal(proposal) => Payload::Round(proposal.0.clone()),
            EntryPayload::Membership(membership) => Payload::Membership(Mirror::from_raft(membership)),
        };
        LogEntry { id: LogId::from_raft(&raft.log_id), payload }
    }
}

impl Mirror for Applied {
    type Raft = SnapshotMetaOf<Types>;

    fn into_raft(self) -> Self::Raft {
        let last_membership = match self.membership_id {
            Some(id) => StoredMembershipOf::<Types>::new(Some(id.into_raft()), self.membership.into_raft()),
            None => Default::default(),
        };
        SnapshotMeta { last_log_id: self.last.into_raft(), last_membership }
    }

    fn from_raft(raft: &Self::Raft) -> Applied {
        Applied {
            last: Mirror::from_raft(&raft.last_log_id),
            membership_id: Mirror::from_raft(raft.last_membership.log_id()),
            membership: Mirror::from_raft(raft.last_membership.membership()),
        }
    }
}

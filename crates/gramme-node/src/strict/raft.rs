//! Runs openraft for one replica. The library's types stay in this folder.
//!
//! ```text
//! runtime   its clock, tasks and randomness, on `Env` (`channels`: its channels)
//! pace      slows that clock on slow disks and networks
//! types     converts its types to ours and back
//! storage   its log storage and state machine
//! network   its requests to other replicas (`contacts`: when each has replied)
//! ```

mod channels;
mod contacts;
mod network;
mod pace;
mod runtime;
mod storage;
#[cfg(test)]
mod tests;
mod types;

pub(super) use contacts::Contacts;
pub(super) use runtime::{Scope, Scoped, current_scope, enter};

use super::replica::Parts;
use crate::Timeouts;
use crate::strict::Strict;
use futures_util::future::{Either, select};
use gramme_wire::strict::{Membership, RaftRequest, ReplicaId, Round, StrictReply};
use network::Network;
use openraft::async_runtime::WatchReceiver;
use openraft::metrics::RaftServerMetrics;
use openraft::{ChangeMembers, Config, ReadPolicy, SnapshotPolicy};
use std::collections::BTreeSet;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;
use storage::{RaftLog, RaftRows};
use types::{Id, Mirror, Proposal, Types};

type Raft = openraft::Raft<Types, RaftRows>;

/// A handle to the library. Its async methods must run within a [`Scoped`] future.
pub(super) struct Consensus(Raft);

/// A step of a membership change.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum MembershipChange {
    AddLearners(Vec<ReplicaId>),
    RemoveLearners(Vec<ReplicaId>),
    /// Goes through a joint configuration, and removes the former voters.
    SetVoters(Vec<ReplicaId>),
}

impl Consensus {
    /// Returns `None` if the log cannot be read.
    pub(super) async fn start(node: &Strict, parts: &Parts) -> Option<Consensus> {
        let (id, network) =
            (Id(parts.log.replica().id), Network { node: node.clone(), parts: parts.clone() });
        let (log, rows) = (RaftLog(parts.log.clone()), RaftRows(parts.state_machine.clone()));
        Raft::new(id, Arc::new(config(node.timeouts())), network, log, rows).await.ok().map(Consensus)
    }

    /// Founds the group, unless this replica has voted or has a log.
    pub(super) async fn initialize(&self, founders: &[ReplicaId]) {
        let _ = self.0.initialize(BTreeSet::from_iter(founders.iter().copied().map(Id))).await;
    }

    /// Resolves once the library has stopped because of an error, and describes it.
    pub(super) async fn failure(&self) -> String {
        let mut metrics = self.0.server_metrics();
        while metrics.changed().await.is_ok() {}
        format!("{:?}", self.0.metrics().borrow_watched().running_state)
    }

    pub(super) async fn stop(&self) {
        let _ = self.0.shutdown().await;
    }

    pub(super) async fn serve(&self, parts: &Parts, request: RaftRequest) -> Option<StrictReply> {
        let is_pre_vote = matches!(request, RaftRequest::Vote { is_pre_vote: true, .. });
        let (reply, scope) = (network::serve(&self.0, request).await?, current_scope());
        match reply {
            StrictReply::Appended(_) | StrictReply::Conflict { .. } => scope.pace.follow(scope.env.now()),
            StrictReply::Voted { is_granted: true, .. } if is_pre_vote => {
                parts.contacts.supported_at.set(Some(scope.env.now()))
            }
            _ => {}
        }
        Some(reply)
    }

    /// The leader, as far as this replica knows.
    pub(super) fn leader(&self) -> Option<ReplicaId> {
        self.0.server_metrics().borrow_watched().current_leader.map(|id| id.0)
    }

    /// The current term, if this replica believes that it leads.
    pub(super) fn leading_term(&self) -> Option<u64> {
        self.0.is_leader().then(|| self.0.server_metrics().borrow_watched().vote.leader_id.term)
    }

    pub(super) async fn wait_until_leading(&self) {
        let mut metrics = self.0.server_metrics();
        while !self.0.is_leader() {
            if metrics.changed().await.is_err() {
                std::future::pending::<()>().await;
            }
        }
    }

    /// Runs `work`, but gives up once there is another leader or term.
    pub(super) async fn while_leader_stays<T>(&self, work: impl Future<Output = T>) -> Option<T> {
        let mut metrics = self.0.server_metrics();
        let leadership = |metrics: &RaftServerMetrics<Types>| (metrics.current_leader, metrics.vote);
        let first = leadership(&metrics.borrow_and_update());
        let change = async {
            while metrics.changed().await.is_ok() && leadership(&metrics.borrow_and_update()) == first {}
        };
        match select(pin!(work), pin!(change)).await {
            Either::Left((done, _)) => Some(done),
            Either::Right(_) => None,
        }
    }

    /// Appends a round, and returns whether it has taken effect. With `false`, it may still do so later.
    pub(super) async fn write(&self, round: Arc<Round>) -> bool {
        let written = self.while_leader_stays(self.0.client_write(Proposal(round))).await;
        matches!(written, Some(Ok(response)) if response.data)
    }

    /// Has a majority confirm that this replica leads, and returns the last committed index once it is applied.
    pub(super) async fn read_index(&self) -> Option<u64> {
        let confirmed = self.while_leader_stays(self.0.ensure_linearizable(ReadPolicy::ReadIndex)).await;
        Some(confirmed?.ok()?.index())
    }

    /// At the leader, tells the followers at once what is committed.
    pub(super) async fn send_heartbeats(&self) {
        let _ = self.0.trigger().heartbeat().await;
    }

    /// Sends the heartbeats that a slowed clock would leave out, forever.
    pub(super) async fn keep_heartbeats_on_time(&self, node: &Strict) {
        let (scope, interval) = (current_scope(), node.timeouts().scale(HEARTBEAT_INTERVAL));
        loop {
            self.wait_until_leading().await;
            scope.pace.wait_until_slowed().await;
            self.send_heartbeats().await;
            scope.env.sleep_until(scope.env.now() + interval).await;
        }
    }

    /// Refuses writes from now on, and asks `successor` to begin an election once it has the whole log.
    pub(super) async fn transfer_leadership(&self, successor: ReplicaId) {
        let _ = self.0.trigger().transfer_leader(Id(successor)).await;
    }

    /// The latest membership in this replica's log, which may not be committed yet.
    pub(super) fn membership(&self) -> Membership {
        Mirror::from_raft(self.0.server_metrics().borrow_watched().membership_config.membership())
    }

    /// The voters in that membership. During a change, these are the future ones.
    pub(super) fn voters(&self) -> Vec<ReplicaId> {
        self.membership().voters.pop().unwrap_or_default()
    }

    pub(super) fn voter_count(&self) -> usize {
        let metrics = self.0.server_metrics();
        metrics
            .borrow_watched()
            .membership_config
            .membership()
            .get_joint_config()
            .last()
            .map_or(0, BTreeSet::len)
    }

    /// At the leader, the index up to which a member has the log.
    pub(super) fn matched_index(&self, member: ReplicaId) -> Option<u64> {
        let matched = *self.0.metrics().borrow_watched().replication.as_ref()?.get(&Id(member))?;
        matched.map(|id| id.index)
    }

    /// Resolves once `is_done`, which may depend on the progress of any member.
    pub(super) async fn wait_for_progress(&self, is_done: impl Fn() -> bool) {
        let mut metrics = self.0.metrics();
        while !is_done() && metrics.changed().await.is_ok() {}
    }

    /// Returns whether the change is committed.
    pub(super) async fn change_membership(&self, change: MembershipChange) -> bool {
        let ids = |ids: Vec<ReplicaId>| ids.into_iter().map(Id);
        let change = match change {
            MembershipChange::AddLearners(learners) => {
                ChangeMembers::AddNodes(ids(learners).map(|id| (id, ())).collect())
            }
            MembershipChange::RemoveLearners(learners) => ChangeMembers::RemoveNodes(ids(learners).collect()),
            MembershipChange::SetVoters(voters) => ChangeMembers::ReplaceAllVoters(ids(voters).collect()),
        };
        matches!(self.while_leader_stays(self.0.change_membership(change, false)).await, Some(Ok(_)))
    }

    /// Asks the library to remove the log up to this index. It keeps what lies beyond its last snapshot, so this may take two calls.
    pub(super) async fn purge_log(&self, last: u64) {
        // These fail only once the library has stopped, which `failure` reports.
        let _ = self.0.trigger().snapshot().await;
        let _ = self.0.trigger().purge_log(last).await;
    }
}

fn config(timeouts: Timeouts) -> Config {
    let scaled = |ms| timeouts.scale(Duration::from_millis(ms)).as_millis() as u64;
    let config = Config {
        // This is also how long the library waits for the reply to a heartbeat.
        heartbeat_interval: timeouts.scale(HEARTBEAT_INTERVAL).as_millis() as u64,
        election_timeout_min: scaled(120),
        election_timeout_max: scaled(220),
        // A learner in another region gets one append per round trip.
        max_payload_entries: 4096,
        enable_pre_vote: Some(true),
        // A follower may return with an old copy of its disk.
        allow_log_reversion: Some(true),
        // A leader that has restarted may have lost entries that it had sent, so it needs a new term.
        enable_leader_restore: Some(false),
        // The log is purged by its size in bytes, which only we know.
        snapshot_policy: SnapshotPolicy::Never,
        max_in_snapshot_log_to_keep: u64::MAX,
        ..Config::default()
    };
    config.validate().expect("these settings are valid")
}

const HEARTBEAT_INTERVAL: Duration = Duration::from_millis(50);

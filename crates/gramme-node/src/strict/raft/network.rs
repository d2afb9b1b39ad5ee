//! Sends openraft's requests to other replicas, and hands it theirs.

use super::runtime::current_scope;
use super::types::{Id, Mirror, Types};
use super::{HEARTBEAT_INTERVAL, Raft};
use crate::coordinate::within;
use crate::env::Mono;
use crate::strict::replica::Parts;
use crate::strict::{Strict, copy, is_responsive};
use futures_util::future::{Either, ready, select};
use futures_util::stream::FuturesUnordered;
use futures_util::{Stream, StreamExt};
use gramme_core::paxos::majority;
use gramme_wire::strict::{Applied, LogEntry, RaftRequest, ReplicaId, StrictReply, StrictRequest};
use openraft::base::{BoxFuture, BoxStream};
use openraft::errors::{RPCError, ReplicationClosed, StreamingError, Unreachable};
use openraft::network::{Backoff, RPCOption, stream_append_sequential};
use openraft::raft::{
    AppendEntriesRequest, AppendError, AppendResult, ConflictHint, SnapshotResponse, TransferLeaderRequest,
    TransferLeaderResponse, VoteRequest, VoteResponse,
};
use openraft::storage::Snapshot;
use openraft::type_config::alias::{SnapshotOf, VoteOf};
use openraft::{RaftNetworkFactory, RaftNetworkV2};
use std::io;
use std::iter::repeat_with;
use std::pin::pin;
use std::time::Duration;

#[derive(Clone)]
pub(super) struct Network {
    pub(super) node: Strict,
    pub(super) parts: Parts,
}

impl RaftNetworkFactory<Types> for Network {
    type Network = Link;

    async fn new_client(&mut self, to: Id, (): &()) -> Link {
        Link { network: self.clone(), to: to.0, last_heartbeat: None, append_time: Duration::ZERO }
    }
}

/// The way to one other replica.
pub(super) struct Link {
    network: Network,
    to: ReplicaId,
    /// The last request without entries to another region, and when it was sent.
    last_heartbeat: Option<(RaftRequest, Mono)>,
    /// How long this follower has last needed to store entries.
    append_time: Duration,
}

impl Link {
    async fn ask(&self, request: RaftRequest, timeout: Duration) -> Option<StrictReply> {
        let (Network { node, parts }, to) = (&self.network, self.to);
        let request = StrictRequest::Raft { to, request };
        let storing = Duration::from_millis(request.row_bytes() as u64 / SLOW_BYTES_PER_MS);
        let expected = current_scope().pace.election_time(node.env.now()).max(self.append_time);
        parts.ask(node, to, request, node.timeouts().scale(timeout).max(3 * expected) + storing).await
    }

    /// Also measures the request for the [pace](super::pace), unless a majority was quicker. One faulty follower must not slow its leader.
    async fn ask_timed(&self, request: RaftRequest, timeout: Duration) -> Option<StrictReply> {
        let Network { node, parts } = &self.network;
        let began = node.env.now();
        let reply = self.ask(request, timeout).await;
        let now = node.env.now();
        let was_quicker =
            |voter: ReplicaId| voter.node == node.id() || parts.contacts.has_round_trip_since(voter, began);
        let is_straggler =
            now.since(began) > HEARTBEAT_INTERVAL && self.has_majority(was_quicker) == Some(true);
        if !is_straggler && is_responsive(node, self.to.node) {
            current_scope().pace.record_reply(began, now);
        }
        if let Some(StrictReply::Appended(_)) = reply {
            parts.contacts.record_accepted(self.to, began, now);
        }
        reply
    }

    /// A follower that answers heartbeats meanwhile is only slow, so its next append gets more time.
    async fn send_entries(&mut self, append: RaftRequest) -> Option<StrictReply> {
        let Network { node, parts } = &self.network;
        let began = node.env.now();
        let reply = self.ask_timed(append, APPEND_TIMEOUT).await;
        if parts.contacts.has_accepted_since(self.to, began) {
            self.append_time = node.env.now().since(began).min(SYNC_TIMEOUT);
        }
        reply
    }

    /// The library sends the next heartbeat only after the reply. So this repeats the heartbeat meanwhile, or the follower would begin an
    /// election.
    async fn send_heartbeat(&self, heartbeat: RaftRequest) -> Option<StrictReply> {
        let (node, mut pending) = (&self.network.node, FuturesUnordered::new());
        while !self.is_cut_off() {
            pending.push(self.ask_timed(heartbeat.clone(), SYNC_TIMEOUT));
            let next_at = node.env.now() + node.timeouts().scale(HEARTBEAT_INTERVAL) * 3 / 2;
            if let Some(reply) = within(node, next_at, pending.next()).await {
                return reply?;
            }
            // A leader that can only send delays the election until it has noticed that.
            node.detect_silence();
            self.ping_if_quiet();
        }
        None
    }

    fn ping_if_quiet(&self) {
        let node = &self.network.node;
        if node.live().participants().contains(&self.to.node) {
            node.ping_if_quiet(self.to.node);
        }
    }

    /// Whether a heartbeat has no news for another region. Its learners begin no election, so they need few.
    fn is_redundant(&mut self, heartbeat: &RaftRequest) -> bool {
        let now = self.network.node.env.now();
        let is_same = |(last, at): &(RaftRequest, Mono)| {
            last == heartbeat && now.since(*at) < REMOTE_HEARTBEAT_INTERVAL
        };
        let is_redundant = self.last_heartbeat.as_ref().is_some_and(is_same);
        if !is_redundant {
            self.last_heartbeat = Some((heartbeat.clone(), now));
        }
        is_redundant
    }

    /// Whether this leader hears neither the receiver nor a majority. If it can still send, its heartbeats would prevent an election.
    fn is_cut_off(&self) -> bool {
        let is_heard = |voter: ReplicaId| is_responsive(&self.network.node, voter.node);
        !is_heard(self.to) && self.has_majority(is_heard) == Some(false)
    }

    /// Whether a majority of the voters meets a condition; `None` until the first entry is applied.
    fn has_majority(&self, counts: impl Fn(ReplicaId) -> bool) -> Option<bool> {
        let configurations = self.network.parts.state_machine.applied().membership.voters;
        let suffices = |voters: &Vec<ReplicaId>| {
            voters.iter().filter(|&&voter| counts(voter)).count() >= majority(voters.len())
        };
        (!configurations.is_empty()).then(|| configurations.iter().all(suffices))
    }

    fn is_remote(&self) -> bool {
        self.network.parts.remote_learners.address(self.to).is_some()
    }

    async fn request_vote(
        &self,
        request: VoteRequest<Types>,
        is_pre_vote: bool,
    ) -> Result<VoteResponse<Types>, RPCError<Types>> {
        let (vote, last) = (Mirror::from_raft(&request.vote), Mirror::from_raft(&request.last_log_id));
        // A leader that has announced long work may miss heartbeats.
        let Network { node, parts } = &self.network;
        let is_busy = is_pre_vote && node.reach.borrow().is_busy(node.env.now());
        // Two candidates at once would split the vote.
        let (now, scope) = (node.env.now(), current_scope());
        let is_recent = |at| now.since(at) < 2 * scope.pace.election_time(now);
        let has_rival = is_pre_vote && parts.contacts.supported_at.get().is_some_and(is_recent);
        if is_busy || has_rival || parts.disk.has_damaged_log.get() || !parts.startup.may_support(last) {
            return Err(no_reply().into());
        }
        scope.pace.stop_following(now);
        let transferred_from = Mirror::from_raft(&request.leadership_transfer_from);
        let request = RaftRequest::Vote { vote, last, is_pre_vote, transferred_from };
        match self.ask_timed(request, SYNC_TIMEOUT).await {
            Some(StrictReply::Voted { vote, is_granted, last }) => {
                Ok(VoteResponse::new(vote.into_raft(), last.into_raft(), is_granted))
            }
            _ => Err(no_reply().into()),
        }
    }
}

impl RaftNetworkV2<Types> for Link {
    type SnapshotData = ();

    /// Retries in real time, so that a returning follower need not wait for a slowed clock.
    fn backoff(&self) -> Option<Backoff> {
        Some(Backoff::new(repeat_with(|| RETRY_AFTER / current_scope().pace.slowdown())))
    }

    async fn append_entries(
        &mut self,
        request: AppendEntriesRequest<Types>,
        _: RPCOption,
    ) -> Result<AppendResult<Types>, RPCError<Types>> {
        let is_remote = self.is_remote();
        if !is_remote && self.is_cut_off() {
            self.ping_if_quiet();
            return Err(no_reply().into());
        }
        let entries: Vec<LogEntry> = Mirror::from_raft(&request.entries);
        let is_heartbeat = entries.is_empty();
        let append = RaftRequest::Append {
            vote: Mirror::from_raft(&request.vote),
            previous: Mirror::from_raft(&request.prev_log_id),
            entries,
            committed: Mirror::from_raft(&request.leader_commit),
        };
        if is_remote && is_heartbeat && self.is_redundant(&append) {
            return Err(no_reply().into());
        }
        let reply = match (is_remote, is_heartbeat) {
            (true, _) => self.ask(append, APPEND_TIMEOUT).await,
            (false, true) => self.send_heartbeat(append).await,
            (false, false) => self.send_entries(append).await,
        };
        match reply {
            Some(StrictReply::Appended(matched)) => Ok(Ok(matched.into_raft())),
            Some(StrictReply::Conflict { previous, samples }) => {
                let hint = samples.into_raft().map(ConflictHint::new);
                Ok(Err(AppendError::Conflict { log_id: previous.into_raft(), hint }))
            }
            Some(StrictReply::HigherVote(vote)) => Ok(Err(AppendError::HigherVote(vote.into_raft()))),
            _ => Err(no_reply().into()),
        }
    }

    /// Leaves out the requests that only announce a commit, which would double the messages of a lone client. The next append or heartbeat
    /// has that news too. A stream's first request is always sent, so every heartbeat is.
    fn stream_append<'s, S>(
        &'s mut self,
        requests: S,
        option: RPCOption,
    ) -> BoxFuture<'s, Result<BoxStream<'s, Result<AppendResult<Types>, RPCError<Types>>>, RPCError<Types>>>
    where
        S: Stream<Item = AppendEntriesRequest<Types>> + Unpin + 'static,
    {
        let mut sent = None;
        let is_needed = move |request: &AppendEntriesRequest<Types>| {
            let last = request.entries.last().map(|entry| entry.log_id).or(request.prev_log_id);
            ready(sent.replace(last) != Some(last))
        };
        stream_append_sequential(self, requests.filter(is_needed), option)
    }

    async fn vote(
        &mut self,
        request: VoteRequest<Types>,
        _: RPCOption,
    ) -> Result<VoteResponse<Types>, RPCError<Types>> {
        self.request_vote(request, false).await
    }

    async fn pre_vote(
        &mut self,
        request: VoteRequest<Types>,
        _: RPCOption,
    ) -> Result<VoteResponse<Types>, RPCError<Types>> {
        self.request_vote(request, true).await
    }

    async fn full_snapshot(
        &mut self,
        vote: VoteOf<Types>,
        snapshot: SnapshotOf<Types, ()>,
        cancelled: impl Future<Output = ReplicationClosed> + 'static,
        _: RPCOption,
    ) -> Result<SnapshotResponse<Types>, StreamingError<Types>> {
        let (Network { node, parts }, applied) = (&self.network, Applied::from_raft(&snapshot.meta));
        // If the first page were lost, a follower that returns would have to wait for its long timeout.
        let lately = node.env.now() - 2 * node.timeouts().scale(HEARTBEAT_INTERVAL);
        if !self.is_remote() && !parts.contacts.has_accepted_since(self.to, lately) {
            return Err(no_reply().into());
        }
        let index = applied.last.map_or(0, |last| last.index);
        match select(pin!(copy::send(node, parts, self.to, index)), pin!(cancelled)).await {
            Either::Left((copied, _)) => copied.ok_or_else(no_reply)?,
            Either::Right((closed, _)) => return Err(closed.into()),
        }
        match self.ask(RaftRequest::Install { vote: Mirror::from_raft(&vote), applied }, SYNC_TIMEOUT).await {
            Some(StrictReply::Installed(vote)) => Ok(SnapshotResponse::new(vote.into_raft())),
            _ => Err(no_reply().into()),
        }
    }

    async fn transfer_leader(
        &mut self,
        request: TransferLeaderRequest<Types>,
        _: RPCOption,
    ) -> Result<TransferLeaderResponse<Types>, RPCError<Types>> {
        let (vote, last) =
            (Mirror::from_raft(request.from_leader()), Mirror::from_raft(&request.last_log_id().copied()));
        match self
            .ask(RaftRequest::Transfer { vote, successor: request.to_node_id().0, last }, SYNC_TIMEOUT)
            .await
        {
            Some(StrictReply::Transferred) => Ok(Ok(())),
            _ => Err(no_reply().into()),
        }
    }
}

/// Serves another replica's request. Returns `None` if the library has stopped, or declines a transfer.
pub(super) async fn serve(raft: &Raft, request: RaftRequest) -> Option<StrictReply> {
    Some(match request {
        RaftRequest::Append { vote, previous, entries, committed } => {
            let request = AppendEntriesRequest {
                vote: vote.into_raft(),
                prev_log_id: previous.into_raft(),
                entries: entries.into_raft(),
                leader_commit: committed.into_raft(),
            };
            match raft.append_entries(request).await.ok()? {
                Ok(matched) => StrictReply::Appended(Mirror::from_raft(&matched)),
                Err(AppendError::Conflict { log_id, hint }) => {
                    let samples = hint.map(|hint| Mirror::from_raft(&hint.log_ids));
                    StrictReply::Conflict { previous: Mirror::from_raft(&log_id), samples }
                }
                Err(AppendError::HigherVote(vote)) => StrictReply::HigherVote(Mirror::from_raft(&vote)),
            }
        }
        RaftRequest::Vote { vote, last, is_pre_vote, transferred_from } => {
            let request = VoteRequest {
                vote: vote.into_raft(),
                last_log_id: last.into_raft(),
                leadership_transfer_from: transferred_from.into_raft(),
            };
            let response = if is_pre_vote { raft.pre_vote(request).await } else { raft.vote(request).await };
            let VoteResponse { vote, vote_granted: is_granted, last_log_id } = response.ok()?;
            StrictReply::Voted {
                vote: Mirror::from_raft(&vote),
                is_granted,
                last: Mirror::from_raft(&last_log_id),
            }
        }
        RaftRequest::Transfer { vote, successor, last } => {
            let request = TransferLeaderRequest::new(vote.into_raft(), Id(successor), last.into_raft());
            raft.handle_transfer_leader(request).await.ok()?.ok()?;
            StrictReply::Transferred
        }
        RaftRequest::Install { vote, applied } => {
            let snapshot = Snapshot { meta: applied.into_raft(), snapshot: () };
            let response = raft.install_full_snapshot(vote.into_raft(), snapshot).await.ok()?;
            StrictReply::Installed(Mirror::from_raft(&response.vote))
        }
    })
}

fn no_reply() -> Unreachable<Types> {
    Unreachable::new(&io::Error::other("the replica has not replied"))
}

const RETRY_AFTER: Duration = Duration::from_millis(50);
/// A lost append delays its follower by this long.
const APPEND_TIMEOUT: Duration = Duration::from_millis(250);
/// The time for a request whose receiver must sync before it replies.
const SYNC_TIMEOUT: Duration = Duration::from_secs(2);
/// How fast a slow follower receives and stores entries.
const SLOW_BYTES_PER_MS: u64 = 4 << 10;
const REMOTE_HEARTBEAT_INTERVAL: Duration = Duration::from_secs(1);

//! Sends openraft's requests to other replicas, and hands it theirs.

use super::runtime::{Scope, current_scope};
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
use openraft::network::{RPCOption, stream_append_sequential};
use openraft::raft::{
    AppendEntriesRequest, AppendError, AppendResult, ConflictHint, SnapshotResponse, TransferLeaderRequest,
    TransferLeaderResponse, VoteRequest, VoteResponse,
};
use openraft::storage::Snapshot;
use openraft::type_config::alias::{SnapshotOf, VoteOf};
use openraft::{RaftNetworkFactory, RaftNetworkV2};
use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::io;
use std::pin::pin;
use std::rc::Rc;
use std::time::Duration;

#[derive(Clone)]
pub(super) struct Network {
    pub(super) node: Strict,
    pub(super) parts: Parts,
}

/// A replica's latest exchanges with the others.
#[derive(Default)]
pub(in crate::strict) struct Contacts {
    /// When each has last accepted an append.
    pub(in crate::strict) accepted_at: RefCell<BTreeMap<ReplicaId, Mono>>,
    /// The vote of a leader whose history [contradicts](crate::strict::compare) this replica's.
    pub(in crate::strict) rejected_leader: Cell<Option<gramme_wire::strict::Vote>>,
    /// When this one has last granted a pre-vote.
    pub(super) supported_at: Cell<Option<Mono>>,
}

/// Measures a request for the [pace](super::pace), even if the library gives up on it.
struct Stopwatch<'s> {
    link: &'s Link,
    scope: Rc<Scope>,
    began: Mono,
    has_ended: bool,
}

impl Drop for Stopwatch<'_> {
    fn drop(&mut self) {
        let (now, Link { network, to, .. }) = (self.scope.env.now(), self.link);
        if network.parts.remote_learners.address(*to).is_none() && is_responsive(&network.node, to.node) {
            self.scope.pace.record_reply(now.since(self.began) * if self.has_ended { 1 } else { 2 }, now);
        }
    }
}

impl RaftNetworkFactory<Types> for Network {
    type Network = Link;

    async fn new_client(&mut self, to: Id, (): &()) -> Link {
        Link { network: self.clone(), to: to.0, last_heartbeat: None }
    }
}

/// The way to one other replica.
pub(super) struct Link {
    network: Network,
    to: ReplicaId,
    /// The last request without entries to another region, and when it was sent.
    last_heartbeat: Option<(RaftRequest, Mono)>,
}

impl Link {
    async fn ask(&self, request: RaftRequest, timeout: Duration) -> Option<StrictReply> {
        let (Network { node, parts }, to) = (&self.network, self.to);
        let request = StrictRequest::Raft { to, request };
        let storing = Duration::from_millis(request.row_bytes() as u64 / SLOW_BYTES_PER_MS);
        let election_time = current_scope().pace.election_time(node.env.now());
        parts.ask(node, to, request, node.timeouts().scale(timeout).max(3 * election_time) + storing).await
    }

    async fn timed<T>(&self, request: impl Future<Output = T>) -> T {
        let scope = current_scope();
        let mut stopwatch = Stopwatch { link: self, began: scope.env.now(), scope, has_ended: false };
        let reply = request.await;
        stopwatch.has_ended = true;
        reply
    }

    /// The library sends the next heartbeat only after the reply or its slowed timeout. So this repeats the heartbeat meanwhile, or the
    /// follower would begin an election.
    async fn send_heartbeat(&self, heartbeat: RaftRequest) -> Option<StrictReply> {
        let (node, mut pending) = (&self.network.node, FuturesUnordered::new());
        while !self.is_cut_off() {
            pending.push(self.ask(heartbeat.clone(), APPEND_TIMEOUT));
            let next_at = node.env.now() + node.timeouts().scale(HEARTBEAT_INTERVAL) * 3 / 2;
            if let Some(reply) = within(node, next_at, pending.next()).await {
                return reply?;
            }
        }
        None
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
        let Network { node, parts } = &self.network;
        let lacks_majority = |voters: &Vec<ReplicaId>| {
            voters.iter().filter(|voter| is_responsive(node, voter.node)).count() < majority(voters.len())
        };
        !is_responsive(node, self.to.node)
            && parts.state_machine.applied().membership.voters.iter().any(lacks_majority)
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
        scope.pace.set_following(false, now);
        let transferred_from = Mirror::from_raft(&request.leadership_transfer_from);
        let request = RaftRequest::Vote { vote, last, is_pre_vote, transferred_from };
        match self.timed(self.ask(request, SYNC_TIMEOUT)).await {
            Some(StrictReply::Voted { vote, is_granted, last }) => {
                Ok(VoteResponse::new(vote.into_raft(), last.into_raft(), is_granted))
            }
            _ => Err(no_reply().into()),
        }
    }
}

impl RaftNetworkV2<Types> for Link {
    type SnapshotData = ();

    async fn append_entries(
        &mut self,
        request: AppendEntriesRequest<Types>,
        _: RPCOption,
    ) -> Result<AppendResult<Types>, RPCError<Types>> {
        let is_remote = self.network.parts.remote_learners.address(self.to).is_some();
        if !is_remote && self.is_cut_off() {
            if self.network.node.live().participants().contains(&self.to.node) {
                self.network.node.ping_if_quiet(self.to.node);
            }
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
        let reply = match is_heartbeat && !is_remote {
            true => self.timed(self.send_heartbeat(append)).await,
            false => self.timed(self.ask(append, APPEND_TIMEOUT)).await,
        };
        match reply {
            Some(StrictReply::Appended(matched)) => {
                let Network { node, parts } = &self.network;
                parts.contacts.accepted_at.borrow_mut().insert(self.to, node.env.now());
                Ok(Ok(matched.into_raft()))
            }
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

/// A lost append delays its follower by this long.
const APPEND_TIMEOUT: Duration = Duration::from_millis(250);
/// The time for a request whose receiver must sync before it replies.
const SYNC_TIMEOUT: Duration = Duration::from_secs(2);
/// How fast a slow follower receives and stores entries.
const SLOW_BYTES_PER_MS: u64 = 4 << 10;
const REMOTE_HEARTBEAT_INTERVAL: Duration = Duration::from_secs(1);

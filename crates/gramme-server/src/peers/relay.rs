//! Node-to-node traffic on behalf of Redis clients: relays published messages, queries subscribers, and shares scripts. It also
//! carries operators' questions about the activity of other nodes.
//! Each shard has a relay, which uses the shard's connections. In a large cluster, only
//! shard 0 is connected to all peers, so the other relays pass their messages and queries to it.
//!
//! A message goes only to the nodes that may have a subscriber for it ([`super::interests`]).
//! Messages are never resent: if a connection breaks or its queue is full, that node's subscribers miss the message.

use super::connection::Connection;
use super::interests::Slot;
use super::{ClusterState, Links};
use crate::runtime::mailbox::Outbound;
use crate::telemetry::metrics::ShardMetrics;
use bytes::Bytes;
use gramme_commands::glob::Pattern;
use gramme_commands::script::Text;
use gramme_core::NodeId;
use gramme_core::limits::{PUBSUB_REPLY_MS, REQUEST_MS};
use gramme_wire::pubsub::{ChangeCursor, KeyChange, PubSub, Subject};
use std::cell::{Cell, RefCell};
use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::oneshot;
use tokio::task::spawn_local;
use tokio::time::timeout;

pub(crate) struct Relay {
    cluster: Arc<ClusterState>,
    links: Rc<Links>,
    metrics: Rc<ShardMetrics>,
    /// The number of the last query. Its top byte is the shard, since shard 0 may collect the replies for all.
    last: Cell<u64>,
    open: RefCell<BTreeMap<u64, PendingQuery>>,
    /// Nodes that did not reply in time. Queries do not wait for them until they reply again.
    silent: RefCell<BTreeSet<NodeId>>,
}

/// A query to other nodes that is still collecting replies.
struct PendingQuery {
    missing: BTreeSet<NodeId>,
    replies: Vec<PubSub>,
    done: Option<oneshot::Sender<()>>,
}

impl Relay {
    pub(crate) fn new(
        cluster: Arc<ClusterState>,
        shard: usize,
        links: Rc<Links>,
        metrics: Rc<ShardMetrics>,
    ) -> Rc<Relay> {
        let (last, open, silent) = (Cell::new((shard as u64) << 56), RefCell::default(), RefCell::default());
        Rc::new(Relay { cluster, links, metrics, last, open, silent })
    }

    /// Sends a message to its subscribers at all nodes. Returns how many clients received it, counting the nodes that reply in time.
    pub(crate) async fn publish(&self, subject: Subject, channel: &Bytes, message: &Bytes) -> u64 {
        let own = self.cluster.channels.publish(subject, channel, message);
        if !self.may_be_wanted(subject, channel) {
            return own;
        }
        let (channel, message) = (channel.clone(), message.clone());
        let replies = self.query(|number| PubSub::Publish { number, subject, channel, message }).await;
        let clients = |reply| if let PubSub::Received { clients, .. } = reply { clients } else { 0 };
        replies.into_iter().map(clients).fold(own, u64::saturating_add)
    }

    /// Sends a script's message or a keyspace notification to its subscribers at all nodes, without waiting for replies.
    pub(crate) fn publish_for_script(&self, subject: Subject, channel: &Bytes, message: &Bytes) {
        self.cluster.channels.publish_relayed(subject, channel, message);
        if !self.may_be_wanted(subject, channel) {
            return;
        }
        // Number 0 means that no reply is expected.
        let frame =
            PubSub::Publish { number: 0, subject, channel: channel.clone(), message: message.clone() };
        if self.links.uses_trunks() {
            self.links.trunks.post(Outbound::Broadcast(frame));
        } else {
            self.broadcast(&frame);
        }
    }

    /// Returns `false` if no other node wants the messages of a channel. In a small cluster, [`Relay::broadcast`] finds that out as fast.
    fn may_be_wanted(&self, subject: Subject, channel: &Bytes) -> bool {
        !self.links.is_large()
            || self.cluster.audience.wants(&Slot::of_message(subject, channel)) != Some(false)
    }

    /// Queues a message for the nodes that may have a subscriber, or any other frame for all nodes that support it. Returns those nodes.
    fn broadcast(&self, frame: &PubSub) -> BTreeSet<NodeId> {
        let PubSub::Publish { subject, channel, .. } = frame else {
            return self.links.multicast(frame, |_| true);
        };
        let slots = Slot::of_message(*subject, channel);
        let recipients =
            self.links.multicast(frame, |connection| connection.interests.peer_wants(connection, &slots));
        self.metrics.relayed.inc_by(recipients.len() as u64);
        if self.links.is_large() && self.cluster.audience.wants(&[]).is_none() {
            self.cluster.audience.compute(&self.links.best_connections());
        }
        recipients
    }

    /// Sends something for another shard. Only shard 0 does this.
    pub(crate) fn send_outbound(self: &Rc<Self>, outbound: Outbound) {
        match outbound {
            Outbound::Message(to, message) => {
                if !self.links.send(to, &message) {
                    self.metrics.dropped.inc();
                }
            }
            Outbound::Broadcast(frame) => _ = self.broadcast(&frame),
            Outbound::Query { number, frame, limit, replies } => {
                let (relay, all_replied) = (self.clone(), self.begin_query(number, &frame));
                // Ignores an error: the client may have disconnected.
                spawn_local(
                    async move { _ = replies.send(relay.end_query(number, all_replied, limit).await) },
                );
            }
            Outbound::Question { node, json, limit, answer } => {
                let relay = self.clone();
                spawn_local(async move {
                    let reply = relay.ask(node, limit, |number| PubSub::Question { number, json }).await;
                    _ = answer.send(if let Some(PubSub::Answer { json, .. }) = reply {
                        Some(json)
                    } else {
                        None
                    });
                });
            }
            Outbound::Flush(done) => {
                spawn_local(async move {
                    tokio::task::yield_now().await;
                    _ = done.send(());
                });
            }
        }
    }

    /// Returns how many clients have subscribed to these names.
    pub(crate) async fn count(&self, subject: Subject, names: &[Bytes]) -> BTreeMap<Bytes, u64> {
        let own = self.cluster.channels.count(subject, names);
        let names = names.to_vec();
        joined(own, self.query(|number| PubSub::Count { number, subject, names }).await)
    }

    /// Returns the names that match a pattern and have subscribers.
    pub(crate) async fn list(&self, subject: Subject, pattern: Bytes) -> BTreeMap<Bytes, u64> {
        let own = self.cluster.channels.list(subject, &pattern);
        joined(own, self.query(|number| PubSub::List { number, subject, pattern }).await)
    }

    /// Returns how many clients of all nodes would get a message of this channel.
    pub(crate) async fn receivers(&self, subject: Subject, channel: &Bytes) -> u64 {
        let exact = self.count(subject, std::slice::from_ref(channel));
        let (exact, patterns) = match subject {
            Subject::Channel => tokio::join!(exact, self.list(Subject::Pattern, Bytes::from_static(b"*"))),
            _ => (exact.await, BTreeMap::new()),
        };
        let matches = |pattern: &Bytes| Pattern::parse(pattern).is_ok_and(|pattern| pattern.matches(channel));
        let matching = patterns.into_iter().filter(|(pattern, _)| matches(pattern));
        exact.into_iter().chain(matching).map(|(_, clients)| clients).fold(0, u64::saturating_add)
    }

    /// Asks a node which keys have changed there. Returns `None` if it is not connected, or does not reply in time. Only shard 0 does this.
    pub(crate) async fn poll_changes(
        &self,
        node: NodeId,
        after: ChangeCursor,
        limit: Duration,
    ) -> Option<(ChangeCursor, Vec<KeyChange>)> {
        if node == self.cluster.hello.node {
            return Some(self.cluster.changes.poll(after).await);
        }
        match self.ask(node, limit, |number| PubSub::PollChanges { number, after }).await? {
            PubSub::Changes { next, changes, .. } => Some((next, changes)),
            _ => None,
        }
    }

    /// Sends a query to one node, and returns its reply.
    async fn ask(
        &self,
        node: NodeId,
        limit: Duration,
        request: impl FnOnce(u64) -> PubSub,
    ) -> Option<PubSub> {
        let (number, (done, replied)) = (self.next_number(), oneshot::channel());
        self.links.send_pubsub(node, &request(number)).then_some(())?;
        let pending = PendingQuery { missing: BTreeSet::from([node]), replies: Vec::new(), done: Some(done) };
        self.open.borrow_mut().insert(number, pending);
        self.end_query(number, Some(replied), limit).await.pop()
    }

    /// Loads a script on all nodes.
    pub(crate) async fn load_script(&self, text: &Text) {
        self.cluster.scripts.load(text);
        let flushed_ms = self.cluster.scripts.flushed_ms();
        self.query(|number| PubSub::LoadScript { number, flushed_ms, source: text.source.clone() }).await;
    }

    pub(crate) async fn flush_scripts(&self) {
        let flushed_ms = self.cluster.time_ms().max(self.cluster.scripts.flushed_ms().saturating_add(1));
        self.cluster.scripts.flush(flushed_ms);
        self.query(|number| PubSub::FlushScripts { number, flushed_ms }).await;
    }

    /// Fetches these scripts from the nodes that have them. The timeout is longer than for other queries, since a client may be unable to
    /// resend a script.
    pub(crate) async fn fetch_scripts(&self, names: Vec<Bytes>) {
        let request =
            |number| PubSub::FindScripts { number, flushed_ms: self.cluster.scripts.flushed_ms(), names };
        for reply in self.query_within(Duration::from_millis(REQUEST_MS), request).await {
            if let PubSub::Scripts { sources, .. } = reply {
                sources.into_iter().for_each(|source| self.cluster.scripts.keep(&Text::new(source)));
            }
        }
    }

    /// Sends a digest of this node's loaded scripts to a node that has just connected. If that node's digest differs, it replies with its
    /// scripts.
    pub(super) fn compare_scripts(&self, connection: &Connection) {
        let (flushed_ms, digest) = (self.cluster.scripts.flushed_ms(), self.cluster.scripts.digest());
        connection.queue_pubsub(&PubSub::CompareScripts { number: 0, flushed_ms, digest });
    }

    /// Sends a query to all nodes, and collects the replies that arrive in time.
    async fn query(&self, request: impl FnOnce(u64) -> PubSub) -> Vec<PubSub> {
        self.query_within(REPLY_TIMEOUT, request).await
    }

    async fn query_within(&self, limit: Duration, request: impl FnOnce(u64) -> PubSub) -> Vec<PubSub> {
        let (number, limit) = (self.next_number(), self.cluster.timeouts.scale(limit));
        let frame = request(number);
        if !self.links.uses_trunks() {
            return self.end_query(number, self.begin_query(number, &frame), limit).await;
        }
        let (replies, collected) = oneshot::channel();
        self.links.trunks.post(Outbound::Query { number, frame, limit, replies });
        collected.await.unwrap_or_default()
    }

    fn next_number(&self) -> u64 {
        self.last.set(self.last.get() + 1);
        self.last.get()
    }

    /// Sends a query. Returns a channel that reports when all nodes have replied, or `None` if there are none to wait for.
    fn begin_query(&self, number: u64, frame: &PubSub) -> Option<oneshot::Receiver<()>> {
        let mut missing = self.broadcast(frame);
        missing.retain(|node| !self.silent.borrow().contains(node));
        if missing.is_empty() {
            return None;
        }
        let (done, all_replied) = oneshot::channel();
        let pending = PendingQuery { missing, replies: Vec::new(), done: Some(done) };
        self.open.borrow_mut().insert(number, pending);
        Some(all_replied)
    }

    async fn end_query(
        &self,
        number: u64,
        all_replied: Option<oneshot::Receiver<()>>,
        limit: Duration,
    ) -> Vec<PubSub> {
        let Some(all_replied) = all_replied else { return Vec::new() };
        // On timeout, use the replies that have arrived so far.
        let _ = timeout(limit, all_replied).await;
        let Some(pending) = self.open.borrow_mut().remove(&number) else { return Vec::new() };
        self.silent.borrow_mut().extend(pending.missing);
        pending.replies
    }

    /// Handles a frame from another node.
    pub(super) fn receive(&self, connection: &Rc<Connection>, frame: PubSub) {
        let (channels, scripts) = (&self.cluster.channels, &self.cluster.scripts);
        let reply = match frame {
            PubSub::Publish { number: 0, subject, channel, message } => {
                channels.publish_relayed(subject, &channel, &message);
                return;
            }
            PubSub::Publish { number, subject, channel, message } => {
                PubSub::Received { number, clients: channels.publish_relayed(subject, &channel, &message) }
            }
            PubSub::WatchInterests { .. } => {
                return connection.interests.start_announcing(connection, &self.cluster.interests);
            }
            PubSub::Interests { number, filter } => {
                connection.interests.set_peer_filter(&filter);
                if !self.links.uses_trunks() {
                    self.cluster.audience.widen(connection);
                }
                // The node is responsive, so PUBLISH must count its new subscribers.
                self.silent.borrow_mut().remove(&connection.peer);
                PubSub::InterestsApplied { number }
            }
            PubSub::InterestsApplied { number } => {
                return connection.interests.record_acknowledgement(number);
            }
            PubSub::Count { number, subject, names } => {
                PubSub::Subscribed { number, names: channels.count(subject, &names) }
            }
            PubSub::List { number, subject, pattern } => {
                PubSub::Subscribed { number, names: channels.list(subject, &pattern) }
            }
            PubSub::LoadScript { number, flushed_ms, source } => {
                if scripts.catch_up(flushed_ms) {
                    scripts.load(&Text::new(source));
                }
                PubSub::Received { number, clients: 0 }
            }
            PubSub::FlushScripts { number, flushed_ms } => {
                scripts.flush(flushed_ms);
                PubSub::Received { number, clients: 0 }
            }
            PubSub::FindScripts { number, flushed_ms, names } => {
                scripts.catch_up(flushed_ms);
                PubSub::Scripts { number, sources: scripts.sources_of(&names) }
            }
            PubSub::CompareScripts { number, flushed_ms, digest } => {
                if !scripts.catch_up(flushed_ms) || digest != scripts.digest() {
                    let flushed_ms = scripts.flushed_ms();
                    for source in scripts.loaded_sources() {
                        connection.queue_pubsub(&PubSub::LoadScript { number, flushed_ms, source });
                    }
                }
                return;
            }
            PubSub::PollChanges { number, after } => {
                let (cluster, connection) = (self.cluster.clone(), connection.clone());
                spawn_local(async move {
                    let (next, changes) = cluster.changes.poll(after).await;
                    connection.queue_pubsub(&PubSub::Changes { number, next, changes });
                });
                return;
            }
            PubSub::Question { number, json } => {
                PubSub::Answer { number, json: self.metrics.activity.answer(&json).unwrap_or_default() }
            }
            PubSub::Received { number, .. }
            | PubSub::Answer { number, .. }
            | PubSub::Changes { number, .. }
            | PubSub::Subscribed { number, .. }
            | PubSub::Scripts { number, .. } => {
                return self.record_reply(connection.peer, number, frame);
            }
        };
        // If the queue is full the reply is dropped, and the requester soon times out.
        connection.queue_pubsub(&reply);
    }

    fn record_reply(&self, node: NodeId, number: u64, reply: PubSub) {
        self.silent.borrow_mut().remove(&node);
        let mut open = self.open.borrow_mut();
        let Some(pending) = open.get_mut(&number) else { return };
        if pending.missing.remove(&node) {
            pending.replies.push(reply);
        }
        if pending.missing.is_empty()
            && let Some(done) = pending.done.take()
        {
            // Ignores an error: the client may have disconnected.
            let _ = done.send(());
        }
    }
}

/// Sums the subscribers of each name over all nodes.
fn joined(own: Vec<(Bytes, u64)>, replies: Vec<PubSub>) -> BTreeMap<Bytes, u64> {
    let others = replies.into_iter().flat_map(|reply| match reply {
        PubSub::Subscribed { names, .. } => names,
        _ => Vec::new(),
    });
    own.into_iter().chain(others).fold(BTreeMap::new(), |mut all, (name, clients)| {
        let sum: &mut u64 = all.entry(name).or_default();
        *sum = sum.saturating_add(clients);
        all
    })
}

const REPLY_TIMEOUT: Duration = Duration::from_millis(PUBSUB_REPLY_MS);

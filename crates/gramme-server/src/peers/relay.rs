//! Node-to-node traffic on behalf of Redis clients: relays published messages, queries subscribers, shares scripts, and reports blocking
//! pops in flight ([`super::deliveries`]). Each shard has a relay, which uses the shard's connections.
//!
//! A message goes only to the nodes that may have a subscriber for it ([`super::interests`]).
//! Messages are never resent: if a connection breaks or its queue is full, that node's subscribers miss the message.

use super::connection::Connection;
use super::deliveries::{Deliveries, Delivery};
use super::interests::Slot;
use super::{ClusterState, Links};
use crate::telemetry::metrics::ShardMetrics;
use bytes::Bytes;
use gramme_commands::script::Text;
use gramme_core::NodeId;
use gramme_core::limits::{PUBSUB_REPLY_MS, REQUEST_MS};
use gramme_wire::pubsub::{PubSub, Subject};
use gramme_wire::transact::Taken;
use std::cell::{Cell, RefCell};
use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::mpsc::UnboundedSender;
use tokio::sync::oneshot;
use tokio::time::timeout;

pub(crate) struct Relay {
    cluster: Arc<ClusterState>,
    links: Rc<Links>,
    metrics: Rc<ShardMetrics>,
    /// The number of the last query.
    last: Cell<u64>,
    open: RefCell<BTreeMap<u64, PendingQuery>>,
    /// Nodes that did not reply in time. Queries do not wait for them until they reply again.
    silent: RefCell<BTreeSet<NodeId>>,
    deliveries: Rc<Deliveries>,
}

/// A query to other nodes that is still collecting replies.
struct PendingQuery {
    missing: BTreeSet<NodeId>,
    replies: Vec<PubSub>,
    done: Option<oneshot::Sender<()>>,
}

impl Relay {
    /// `overdue` receives the elements that other nodes popped but did not deliver in time.
    pub(crate) fn new(
        cluster: Arc<ClusterState>,
        links: Rc<Links>,
        metrics: Rc<ShardMetrics>,
        overdue: UnboundedSender<Taken>,
    ) -> Rc<Relay> {
        let (last, open, silent) = (Cell::new(0), RefCell::default(), RefCell::default());
        let deliveries = Deliveries::new(links.clone(), overdue);
        Rc::new(Relay { cluster, links, metrics, last, open, silent, deliveries })
    }

    /// Sends another node a copy of the elements that this one is about to pop for a client. Returns `None` if no other node is available.
    pub(crate) fn deliver(&self, taken: Taken) -> Option<Delivery> {
        self.deliveries.begin(taken)
    }

    /// Sends a message to its subscribers at all nodes. Returns how many clients received it, counting the nodes that reply in time.
    pub(crate) async fn publish(&self, subject: Subject, channel: &Bytes, message: &Bytes) -> u64 {
        let own = self.cluster.channels.publish(subject, channel, message);
        let number = self.next_number();
        let recipients = self.send_message(number, subject, channel, message);
        let replies = self.collect_replies(REPLY_TIMEOUT, number, recipients).await;
        let clients = |reply| if let PubSub::Received { clients, .. } = reply { clients } else { 0 };
        replies.into_iter().map(clients).fold(own, u64::saturating_add)
    }

    /// Sends a script's message or a keyspace notification to its subscribers at all nodes, without waiting for replies.
    pub(crate) fn publish_for_script(&self, subject: Subject, channel: &Bytes, message: &Bytes) {
        self.cluster.channels.publish_relayed(subject, channel, message);
        // Number 0 means that no reply is expected.
        self.send_message(0, subject, channel, message);
    }

    /// Queues a message for the nodes that may have a subscriber, and returns them.
    fn send_message(
        &self,
        number: u64,
        subject: Subject,
        channel: &Bytes,
        message: &Bytes,
    ) -> BTreeSet<NodeId> {
        let slots = Slot::of_message(subject, channel);
        let frame = PubSub::Publish { number, subject, channel: channel.clone(), message: message.clone() };
        let recipients =
            self.links.multicast(&frame, |connection| connection.interests.peer_wants(connection, &slots));
        self.metrics.relayed.inc_by(recipients.len() as u64);
        recipients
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

    /// Loads a script on all nodes.
    pub(crate) async fn load_script(&self, text: &Text) {
        self.cluster.scripts.load(text);
        self.query(|number| PubSub::LoadScript { number, source: text.source.clone() }).await;
    }

    pub(crate) async fn flush_scripts(&self) {
        self.cluster.scripts.flush();
        self.query(|number| PubSub::FlushScripts { number }).await;
    }

    /// Fetches these scripts from the nodes that have them. The timeout is longer than for other queries, since a client may be unable to
    /// resend a script.
    pub(crate) async fn fetch_scripts(&self, names: Vec<Bytes>) {
        let request = |number| PubSub::FindScripts { number, names };
        for reply in self.query_within(Duration::from_millis(REQUEST_MS), request).await {
            if let PubSub::Scripts { sources, .. } = reply {
                sources.into_iter().for_each(|source| self.cluster.scripts.keep(&Text::new(source)));
            }
        }
    }

    /// Sends a digest of this node's loaded scripts to a node that has just connected. If that node's digest differs, it replies with its
    /// scripts.
    pub(super) fn compare_scripts(&self, connection: &Connection) {
        connection.queue_pubsub(&PubSub::CompareScripts { number: 0, digest: self.cluster.scripts.digest() });
    }

    /// Sends a query to all nodes that support it, and collects the replies that arrive in time.
    async fn query(&self, request: impl FnOnce(u64) -> PubSub) -> Vec<PubSub> {
        self.query_within(REPLY_TIMEOUT, request).await
    }

    async fn query_within(&self, limit: Duration, request: impl FnOnce(u64) -> PubSub) -> Vec<PubSub> {
        let number = self.next_number();
        let recipients = self.links.multicast(&request(number), |_| true);
        self.collect_replies(limit, number, recipients).await
    }

    fn next_number(&self) -> u64 {
        self.last.set(self.last.get() + 1);
        self.last.get()
    }

    async fn collect_replies(
        &self,
        limit: Duration,
        number: u64,
        mut missing: BTreeSet<NodeId>,
    ) -> Vec<PubSub> {
        missing.retain(|node| !self.silent.borrow().contains(node));
        if missing.is_empty() {
            return Vec::new();
        }
        let (done, all_replied) = oneshot::channel();
        let pending = PendingQuery { missing, replies: Vec::new(), done: Some(done) };
        self.open.borrow_mut().insert(number, pending);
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
            PubSub::LoadScript { number, source } => {
                scripts.load(&Text::new(source));
                PubSub::Received { number, clients: 0 }
            }
            PubSub::FlushScripts { number } => {
                scripts.flush();
                PubSub::Received { number, clients: 0 }
            }
            PubSub::FindScripts { number, names } => {
                PubSub::Scripts { number, sources: scripts.sources_of(&names) }
            }
            PubSub::CompareScripts { digest, .. } if digest == scripts.digest() => return,
            PubSub::CompareScripts { number, .. } => {
                let all = scripts.loaded_sources().into_iter();
                return all
                    .for_each(|source| _ = connection.queue_pubsub(&PubSub::LoadScript { number, source }));
            }
            PubSub::Received { number, .. }
            | PubSub::Subscribed { number, .. }
            | PubSub::Scripts { number, .. } => {
                return self.record_reply(connection.peer, number, frame);
            }
            PubSub::Taken { number, key, kind, elements } => {
                return self.deliveries.keep(connection.peer, number, Taken { key, kind, elements });
            }
            PubSub::Delivered { number } => return self.deliveries.end(connection.peer, number),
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

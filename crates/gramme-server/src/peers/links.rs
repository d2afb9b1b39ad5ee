//! One shard's connections to its peers. Chooses the connection for each message, decides which connections to open and close, and reports
//! when a peer connects or disconnects.
//!
//! A peer counts as connected while this shard has a connection to it, or in a large cluster a [trunk](super::trunks).

use super::ClusterState;
use super::connection::{Connection, Origin};
use super::trunks::Trunks;
use crate::runtime::inbox::Inbox;
use crate::runtime::mailbox::Shards;
use gramme_core::NodeId;
use gramme_core::limits::PEER_QUEUE_BYTES_MAX;
use gramme_node::Event;
use gramme_wire::Message;
use gramme_wire::pubsub::PubSub;
use std::cell::{Cell, RefCell};
use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use tokio::sync::Notify;

pub(crate) struct Links {
    inbox: Rc<Inbox>,
    shard: usize,
    /// The connections to each peer, with the one to send on first. No list is empty.
    by_peer: RefCell<BTreeMap<NodeId, Vec<Rc<Connection>>>>,
    pub(super) trunks: Trunks,
    is_large: Cell<bool>,
    /// Wakes each peer's dial task: when a connection may be needed, when the peer has connected to this node, since dialling back is then
    /// likely to succeed, and when the peer leaves the ring.
    pub(super) dial_wakeups: RefCell<BTreeMap<NodeId, Rc<Notify>>>,
    /// Provides the node names for logging connects and disconnects. Only one shard per process has it.
    names: Option<Arc<ClusterState>>,
    queue_bytes_max: Cell<usize>,
}

impl Links {
    /// Starts without connections. When a peer connects or disconnects, an event is put into `inbox`.
    pub(crate) fn new(
        inbox: Rc<Inbox>,
        shard: usize,
        shards: Shards,
        names: Option<Arc<ClusterState>>,
    ) -> Rc<Links> {
        Rc::new(Links {
            inbox,
            shard,
            by_peer: RefCell::default(),
            trunks: Trunks::new(shards),
            is_large: Cell::new(false),
            dial_wakeups: RefCell::default(),
            names,
            queue_bytes_max: Cell::new(PEER_QUEUE_BYTES_MAX),
        })
    }

    /// Sets how many bytes may wait on each connection that is added from now on.
    pub(crate) fn limit_queues(&self, bytes_max: usize) {
        self.queue_bytes_max.set(bytes_max);
    }

    pub(super) fn is_large(&self) -> bool {
        self.is_large.get()
    }

    /// Whether this shard sends through shard 0 when it has no connection of its own.
    pub(super) fn uses_trunks(&self) -> bool {
        self.is_large() && self.shard != 0
    }

    /// Switches to the rules of a large cluster.
    pub(super) fn become_large(&self) {
        let new = self.trunks.peers().into_iter().filter(|&peer| !self.is_connected(peer));
        new.for_each(|peer| self.inbox.push(Event::PeerUp(peer)));
        self.is_large.set(true);
    }

    /// Queues a message. Returns `false` if there is no connection, its queue is full, or the peer runs a release that would misread the
    /// message.
    pub(crate) fn send(&self, to: NodeId, message: &Message) -> bool {
        if let Some(connection) = self.by_peer.borrow().get(&to).and_then(|all| best_of(all)) {
            return connection.queue(message);
        }
        let is_sent = self.uses_trunks() && self.trunks.send(to, message.clone());
        if self.trunks.has_become_busy(to) {
            self.wake_dialer(to);
        }
        is_sent
    }

    /// Whether shard 0 may still have messages of this shard to send.
    pub(crate) fn needs_flush(&self) -> bool {
        !self.trunks.is_flushed()
    }

    /// See [`Trunks::flush`].
    pub(crate) async fn flush(&self) {
        self.trunks.flush().await;
    }

    /// Gives the last replies of a node that stops time to arrive. Closing a socket with unread data discards what it has not sent.
    pub(crate) async fn wait_until_sent(&self) {
        for _ in 0..LINGER_STEPS_MAX {
            let is_sent = self.waiting_bytes() == 0;
            tokio::time::sleep(LINGER_STEP).await;
            if is_sent {
                return;
            }
        }
    }

    /// Queues a pub/sub frame for each peer whose connection passes `is_wanted`. Returns those for which it was queued.
    pub(super) fn multicast(
        &self,
        frame: &PubSub,
        is_wanted: impl Fn(&Connection) -> bool,
    ) -> BTreeSet<NodeId> {
        let by_peer = self.by_peer.borrow();
        let best = by_peer.values().filter_map(|all| best_of(all));
        best.filter(|connection| is_wanted(connection) && connection.queue_pubsub(frame))
            .map(|connection| connection.peer)
            .collect()
    }

    /// Returns the connection that this shard sends on, for each peer to which it has one.
    pub(super) fn best_connections(&self) -> Vec<Rc<Connection>> {
        self.by_peer.borrow().values().filter_map(|all| best_of(all)).cloned().collect()
    }

    /// Queues a pub/sub frame on this shard's own connection to a peer. Returns whether it was queued.
    pub(super) fn send_pubsub(&self, peer: NodeId, frame: &PubSub) -> bool {
        let by_peer = self.by_peer.borrow();
        by_peer.get(&peer).and_then(|all| best_of(all)).is_some_and(|best| best.queue_pubsub(frame))
    }

    /// Adds a connection after its handshake. Of two connections that the same node has opened, the newer is preferred,
    /// since the older may be broken already.
    pub(super) fn add(&self, peer: NodeId, origin: Origin) -> Rc<Connection> {
        static NUMBER: AtomicU64 = AtomicU64::new(1);
        let number = NUMBER.fetch_add(1, Ordering::Relaxed);
        let mut connection = Connection::new(number, peer, origin);
        connection.queue_bytes_max = self.queue_bytes_max.get();
        let connection = Rc::new(connection);
        if !self.is_connected(peer) {
            self.report(peer, true);
        }
        let mut by_peer = self.by_peer.borrow_mut();
        let connections = by_peer.entry(peer).or_default();
        connections.insert(0, connection.clone());
        connections.sort_by_key(|c| Reverse((c.origin.is_trunk, c.origin.is_preferred)));
        connection
    }

    /// Removes a connection from which nothing more arrives.
    pub(super) fn remove(&self, connection: &Rc<Connection>) {
        connection.finish();
        connection.interests.stop();
        let peer = connection.peer;
        {
            let mut by_peer = self.by_peer.borrow_mut();
            let Some(connections) = by_peer.get_mut(&peer) else { return };
            connections.retain(|c| !Rc::ptr_eq(c, connection));
            if connections.is_empty() {
                by_peer.remove(&peer);
            }
        }
        if !self.is_connected(peer) {
            self.report(peer, false);
        }
        if self.is_large() {
            self.wake_dialer(peer);
        }
    }

    /// Records whether shard 0 is connected to a peer.
    pub(crate) fn set_trunk(&self, peer: NodeId, is_up: bool) {
        let was_connected = self.is_connected(peer);
        self.trunks.set(peer, is_up);
        if self.is_connected(peer) != was_connected {
            self.report(peer, is_up);
        }
        if self.is_large() {
            self.wake_dialer(peer);
        }
    }

    /// Reports that a peer has connected, or disconnected.
    fn report(&self, peer: NodeId, is_up: bool) {
        match (&self.names, is_up) {
            // Log only the name: a node that has moved may connect before it advertises its new address.
            (Some(names), true) => tracing::info!(%peer, "{} is connected", names.name_of(peer)),
            (Some(names), false) => {
                tracing::warn!(%peer, "{} is gone: no connection to it is open", names.describe(peer))
            }
            (None, _) => {}
        }
        self.inbox.push(if is_up { Event::PeerUp(peer) } else { Event::PeerDown(peer) });
        if self.shard == 0 {
            self.trunks.announce(peer, is_up);
        }
    }

    /// Whether this shard should dial a peer. In a small cluster it always does, so that there is a spare connection.
    pub(super) fn should_dial(&self, peer: NodeId) -> bool {
        let by_peer = self.by_peer.borrow();
        let best = by_peer.get(&peer).and_then(|all| best_lasting(all));
        match self.shard {
            _ if !self.is_large() => true,
            0 => best.is_none_or(|best| !best.origin.is_trunk),
            _ => best.is_none() && self.trunks.needs_connection(peer),
        }
    }

    /// Whether this shard can reach a peer without its retired connections.
    pub(super) fn has_replacement(&self, peer: NodeId) -> bool {
        self.by_peer.borrow().get(&peer).and_then(|all| best_lasting(all)).is_some()
            || self.uses_trunks() && self.trunks.contains(peer)
    }

    pub(super) fn wake_dialer(&self, peer: NodeId) {
        if let Some(wakeup) = self.dial_wakeups.borrow().get(&peer) {
            wakeup.notify_one();
        }
    }

    /// Closes the connections that have been idle since the last call, if a trunk can take their place.
    pub(super) fn close_idle(&self) {
        self.trunks.begin_interval();
        for (&peer, connections) in self.by_peer.borrow().iter() {
            let trunk = best_of(connections).filter(|best| best.origin.is_trunk);
            for connection in connections {
                let is_replaceable =
                    self.trunks.contains(peer) || trunk.is_some_and(|trunk| !Rc::ptr_eq(trunk, connection));
                if !connection.was_used.take() && is_replaceable && connection.may_finish() {
                    connection.finish();
                }
            }
        }
    }

    /// Closes all connections to a node that is no longer a peer.
    pub(super) fn sever(&self, peer: NodeId) {
        for connection in self.by_peer.borrow().get(&peer).into_iter().flatten() {
            connection.sever();
        }
    }

    pub(super) fn is_connected(&self, peer: NodeId) -> bool {
        self.by_peer.borrow().contains_key(&peer) || self.is_large() && self.trunks.contains(peer)
    }

    /// Returns how many peers are connected.
    pub(crate) fn connected(&self) -> usize {
        let by_peer = self.by_peer.borrow();
        let trunks = if self.is_large() { self.trunks.peers() } else { Vec::new() };
        by_peer.len() + trunks.iter().filter(|peer| !by_peer.contains_key(peer)).count()
    }

    /// Returns how many sockets this shard has to a peer.
    #[cfg(test)]
    pub(super) fn sockets(&self, peer: NodeId) -> usize {
        self.by_peer.borrow().get(&peer).map_or(0, Vec::len)
    }

    pub(crate) fn waiting_bytes(&self) -> usize {
        self.by_peer.borrow().values().flatten().map(|connection| connection.waiting_bytes()).sum()
    }
}

const LINGER_STEP: std::time::Duration = std::time::Duration::from_millis(20);
const LINGER_STEPS_MAX: usize = 10;

/// Returns the connection to send on.
fn best_of(connections: &[Rc<Connection>]) -> Option<&Rc<Connection>> {
    connections.iter().find(|connection| connection.is_open())
}

/// Returns the connection to send on once the retired ones have ended.
fn best_lasting(connections: &[Rc<Connection>]) -> Option<&Rc<Connection>> {
    connections.iter().find(|connection| connection.is_open() && !connection.is_retired.get())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_peer_is_up_from_its_first_connection_to_its_last() {
        let inbox = Rc::new(Inbox::default());
        let links = Links::new(inbox.clone(), 0, Shards::new(1, 1), None);
        let peer = NodeId(1);
        let spare = links.add(peer, Origin::default());
        let best = links.add(peer, Origin { is_preferred: true, ..Origin::default() });
        let newer = links.add(peer, Origin::default());
        let first = |links: &Links| links.by_peer.borrow()[&peer][0].number;
        assert_eq!(first(&links), best.number, "the one that the smaller id dialled carries everything");
        links.remove(&best);
        assert_eq!(first(&links), newer.number, "then the newest of the others");
        links.remove(&newer);
        links.remove(&newer);
        assert_eq!(links.connected(), 1);
        links.remove(&spare);
        assert_eq!(links.connected(), 0);
        let mut events = Vec::new();
        assert!(inbox.take(&mut events, 10));
        assert!(
            matches!(events[..], [Event::PeerUp(up), Event::PeerDown(down)] if up == peer && down == peer)
        );
    }
}

//! One shard's connections to its peers. Chooses the connection for each message, and reports when a peer connects or
//! disconnects.

use super::ClusterState;
use super::connection::Connection;
use crate::runtime::inbox::Inbox;
use gramme_core::NodeId;
use gramme_core::limits::PEER_QUEUE_BYTES_MAX;
use gramme_node::Event;
use gramme_wire::Message;
use gramme_wire::pubsub::PubSub;
use std::cell::{Cell, RefCell};
use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

pub(crate) struct Links {
    inbox: Rc<Inbox>,
    /// The connections to each peer, with the one to send on first. No list is empty.
    by_peer: RefCell<BTreeMap<NodeId, Vec<Rc<Connection>>>>,
    /// Provides the node names for logging connects and disconnects. Only one shard per process has it.
    names: Option<Arc<ClusterState>>,
    queue_bytes_max: Cell<usize>,
}

impl Links {
    /// Starts without connections. When a peer connects or disconnects, an event is put into `inbox`.
    pub(crate) fn new(inbox: Rc<Inbox>, names: Option<Arc<ClusterState>>) -> Rc<Links> {
        Rc::new(Links {
            inbox,
            by_peer: RefCell::default(),
            names,
            queue_bytes_max: Cell::new(PEER_QUEUE_BYTES_MAX),
        })
    }

    /// Sets how many bytes may wait on each connection that is added from now on.
    pub(crate) fn limit_queues(&self, bytes_max: usize) {
        self.queue_bytes_max.set(bytes_max);
    }

    /// Queues a message. Returns `false` if there is no connection, its queue is full, or the peer runs a release that would misread the
    /// message.
    pub(crate) fn send(&self, to: NodeId, message: &Message) -> bool {
        match self.by_peer.borrow().get(&to).and_then(|connections| connections.first()) {
            Some(connection) => connection.queue(message),
            None => false,
        }
    }

    /// Queues a pub/sub frame for each peer whose connection passes `is_wanted`. Returns those for which it was queued.
    pub(super) fn multicast(
        &self,
        frame: &PubSub,
        is_wanted: impl Fn(&Connection) -> bool,
    ) -> BTreeSet<NodeId> {
        let by_peer = self.by_peer.borrow();
        let best = by_peer.iter().filter_map(|(peer, connections)| Some((*peer, connections.first()?)));
        best.filter(|(_, connection)| is_wanted(connection) && connection.queue_pubsub(frame))
            .map(|(peer, _)| peer)
            .collect()
    }

    /// Queues a pub/sub frame for one peer. Returns whether it was queued.
    pub(super) fn send_pubsub(&self, peer: NodeId, frame: &PubSub) -> bool {
        let by_peer = self.by_peer.borrow();
        by_peer
            .get(&peer)
            .and_then(|connections| connections.first())
            .is_some_and(|best| best.queue_pubsub(frame))
    }

    /// Queues a pub/sub frame for one peer, chosen round-robin. Returns that peer, or `None` if no queue accepted the frame.
    pub(super) fn send_to_any(&self, round_robin: u64, frame: &PubSub) -> Option<NodeId> {
        let peers: Vec<NodeId> = self.by_peer.borrow().keys().copied().collect();
        let first = (round_robin % peers.len().max(1) as u64) as usize;
        peers[first..].iter().chain(&peers[..first]).copied().find(|&peer| self.send_pubsub(peer, frame))
    }

    /// Adds a connection after its handshake. Of two connections that the same node has opened, the newer is preferred,
    /// since the older may be broken already.
    pub(super) fn add(&self, peer: NodeId, features: u64, is_preferred: bool) -> Rc<Connection> {
        static NUMBER: AtomicU64 = AtomicU64::new(1);
        let number = NUMBER.fetch_add(1, Ordering::Relaxed);
        let mut connection = Connection::new(number, peer, features, is_preferred);
        connection.queue_bytes_max = self.queue_bytes_max.get();
        let connection = Rc::new(connection);
        let mut by_peer = self.by_peer.borrow_mut();
        let connections = by_peer.entry(peer).or_default();
        let at = if is_preferred { 0 } else { connections.iter().take_while(|c| c.is_preferred).count() };
        connections.insert(at, connection.clone());
        if connections.len() == 1 {
            if let Some(names) = &self.names {
                // Log only the name: a node that has moved may connect before it advertises its new address.
                tracing::info!(%peer, "{} is connected", names.name_of(peer));
            }
            self.inbox.push(Event::PeerUp(peer));
        }
        connection
    }

    pub(super) fn remove(&self, connection: &Rc<Connection>) {
        connection.close();
        connection.interests.stop();
        let peer = connection.peer;
        let mut by_peer = self.by_peer.borrow_mut();
        let Some(connections) = by_peer.get_mut(&peer) else { return };
        connections.retain(|c| !Rc::ptr_eq(c, connection));
        if connections.is_empty() {
            by_peer.remove(&peer);
            if let Some(names) = &self.names {
                tracing::warn!(%peer, "{} is gone: no connection to it is open", names.describe(peer));
            }
            self.inbox.push(Event::PeerDown(peer));
        }
    }

    /// Closes all connections to a node that is no longer a peer.
    pub(super) fn sever(&self, peer: NodeId) {
        for connection in self.by_peer.borrow().get(&peer).into_iter().flatten() {
            connection.sever();
        }
    }

    /// Returns whether there is a connection to this node.
    pub(super) fn is_connected(&self, peer: NodeId) -> bool {
        self.by_peer.borrow().contains_key(&peer)
    }

    /// Returns how many peers are connected.
    pub(crate) fn connected(&self) -> usize {
        self.by_peer.borrow().len()
    }

    pub(crate) fn waiting_bytes(&self) -> usize {
        self.by_peer.borrow().values().flatten().map(|connection| connection.waiting_bytes()).sum()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use gramme_core::Stamp;
    use gramme_core::gossip::level::USERS;
    use gramme_core::gossip::{Difference, Entry, Name};
    use gramme_wire::{PeerRequest, Reconcile};

    /// Entries of a newer format level go only to nodes that support it.
    #[test]
    fn a_peer_is_sent_nothing_that_it_cannot_read() {
        let links = Links::new(Rc::new(Inbox::default()), None);
        let (older, newer) = (NodeId(1), NodeId(2));
        links.add(older, 0, true);
        links.add(newer, USERS, true);
        for (name, to_older) in [(Name::Node(NodeId(7)), true), (Name::Level(1), false)] {
            let entry = Entry { stamp: Stamp(7), tie: 0, bytes: Default::default() };
            let entries = Difference { send: vec![(name, entry)], want: Vec::new() };
            let body = PeerRequest::Reconcile(Reconcile::Entries(entries)).into();
            let partition = Message::NO_PARTITION;
            let message = Message { correlation: 1, partition, remaining_us: 1, sent_ns: 1, body };
            assert_eq!(links.send(older, &message), to_older);
            assert!(links.send(newer, &message));
        }
    }

    #[test]
    fn a_peer_is_up_from_its_first_connection_to_its_last() {
        let inbox = Rc::new(Inbox::default());
        let links = Links::new(inbox.clone(), None);
        let peer = NodeId(1);
        let spare = links.add(peer, 0, false);
        let best = links.add(peer, 0, true);
        let newer = links.add(peer, 0, false);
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

//! Lets a shard send through shard 0. In a large cluster, only shard 0 stays connected to every peer. Its connection is the *trunk*: it
//! carries the messages of all shards that have no connection of their own, and the peer routes each to the right shard. So no message ever
//! waits for a dial. A shard that sends much to one peer dials it meanwhile, to take the load off shard 0.

use crate::runtime::mailbox::{Envelope, Outbound, Shards};
use gramme_core::NodeId;
use gramme_wire::{Body, Message, PeerRequest, Relayed};
use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use tokio::sync::oneshot;

/// What a shard knows of shard 0's connections. On shard 0 itself it is empty.
pub(super) struct Trunks {
    shards: Shards,
    open: RefCell<BTreeMap<NodeId, Trunk>>,
    /// How many messages this shard has passed to shard 0, and how many of them shard 0 is known to have sent.
    posted: Cell<u64>,
    flushed: Cell<u64>,
}

struct Trunk {
    /// How many messages about partitions this shard has sent on the trunk in the current interval.
    sent: u32,
}

impl Trunks {
    pub(super) fn new(shards: Shards) -> Trunks {
        Trunks { shards, open: RefCell::default(), posted: Cell::new(0), flushed: Cell::new(0) }
    }

    /// Tells the other shards whether shard 0 is connected to a peer.
    pub(super) fn announce(&self, peer: NodeId, is_up: bool) {
        (1..self.shards.count()).for_each(|shard| self.shards.post(shard, Envelope::Trunk { peer, is_up }));
    }

    /// Applies what shard 0 has announced.
    pub(super) fn set(&self, peer: NodeId, is_up: bool) {
        let mut open = self.open.borrow_mut();
        match is_up {
            true => open.insert(peer, Trunk { sent: 0 }),
            false => open.remove(&peer),
        };
    }

    pub(super) fn contains(&self, peer: NodeId) -> bool {
        self.open.borrow().contains_key(&peer)
    }

    pub(super) fn peers(&self) -> Vec<NodeId> {
        self.open.borrow().keys().copied().collect()
    }

    /// Passes a message to shard 0. Returns `false` if there is no trunk, or shard 0 is far behind.
    pub(super) fn send(&self, to: NodeId, message: Message) -> bool {
        let mut open = self.open.borrow_mut();
        let Some(trunk) = open.get_mut(&to) else { return false };
        if is_traffic(&message) {
            trunk.sent = trunk.sent.saturating_add(1);
        }
        self.post(Outbound::Message(to, message))
    }

    pub(super) fn post(&self, outbound: Outbound) -> bool {
        self.posted.set(self.posted.get() + 1);
        self.shards.post_outbound(outbound)
    }

    /// Whether this shard should have its own connection to a peer, because it sends much.
    pub(super) fn needs_connection(&self, peer: NodeId) -> bool {
        let open = self.open.borrow();
        open.get(&peer).is_some_and(|trunk| trunk.sent >= BUSY_MESSAGES)
    }

    /// Whether the last message was the one that made a connection necessary.
    pub(super) fn has_become_busy(&self, peer: NodeId) -> bool {
        self.open.borrow().get(&peer).is_some_and(|trunk| trunk.sent == BUSY_MESSAGES)
    }

    pub(super) fn begin_interval(&self) {
        self.open.borrow_mut().values_mut().for_each(|trunk| trunk.sent = 0);
    }

    pub(super) fn is_flushed(&self) -> bool {
        self.flushed.get() == self.posted.get()
    }

    /// Waits until shard 0 has had its turn to send all that this shard has passed to it.
    pub(super) async fn flush(&self) {
        let (posted, (sender, done)) = (self.posted.get(), oneshot::channel());
        self.shards.post(0, Envelope::Outbound(Box::new(Outbound::Flush(sender))));
        // An error means that the node is stopping.
        let _ = done.await;
        self.flushed.set(self.flushed.get().max(posted));
    }
}

/// Whether a message is a reason to open a connection, or to keep one open. Clock polls, gossip and digests are not: they never stop.
pub(super) fn is_traffic(message: &Message) -> bool {
    match &message.body {
        Body::Request(PeerRequest::Relay(relay)) => {
            matches!(&relay.content, Relayed::Message(inner) if is_traffic(inner))
        }
        _ => message.partition != Message::NO_PARTITION,
    }
}

/// A shard dials a peer once it has sent this many messages on the trunk in one interval. A few messages to every member, as after a
/// takeover, stay below it.
pub(super) const BUSY_MESSAGES: u32 = 20;

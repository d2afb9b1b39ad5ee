//! The path from a shard to each peer: the direct link, or a relay while that link is broken (`docs/protocol/membership.md#broken-links`).
//!
//! A link is known to be broken only after it has swallowed some messages. Other replicas make up for a lost read or merge, but a Redis
//! command has no substitute for its primary. So its messages are retained for a moment, and retransmitted when the path changes. A relay
//! is often the only other replica, and then fails along with the path. So relayed reads and merges are retained too.

mod retained;

use crate::env::{Mono, Runtime};
use gramme_core::locks::Address;
use gramme_core::{NodeId, PartitionId};
use gramme_wire::{Body, Message, PeerRequest, Relay, Relayed};
use retained::Retained;
use std::collections::BTreeMap;
use std::time::Duration;

/// The paths of one shard. Callers pass in the current time.
#[derive(Default)]
pub(crate) struct Paths {
    node: NodeId,
    shard: u8,
    /// See [`Relayed::Echo`].
    pub(crate) boot: u64,
    by_peer: BTreeMap<NodeId, Path>,
}

#[derive(Default)]
pub(crate) struct Path {
    /// Whether the direct link has a connection, which may be dead.
    pub(crate) is_connected: bool,
    /// The number in the peer's last echo.
    pub(crate) boot: Option<u64>,
    relay: Option<NodeId>,
    changed_at: Option<Mono>,
    /// Whether the shard has sent probes since the peer's last reply, so that the first echo chooses the path.
    pub(crate) is_searching: bool,
    /// Set from the loss of the last path until the relays have said whether they still reach the peer.
    pub(crate) interruption: Option<Interruption>,
    /// When the last interruption began.
    pub(crate) interrupted_at: Option<Mono>,
    retained: Retained,
}

#[derive(Default)]
pub(crate) struct Interruption {
    /// The relays that have not reported the peer as unreachable.
    pub(crate) awaited: Vec<NodeId>,
    /// Whether the peer's port has refused a connection meanwhile.
    pub(crate) is_refused: bool,
}

impl Paths {
    pub(crate) fn new(Address { node, shard }: Address, boot: u64) -> Paths {
        Paths { node, shard, boot, by_peer: BTreeMap::new() }
    }

    pub(crate) fn to(&mut self, peer: NodeId) -> &mut Path {
        self.by_peer.entry(peer).or_default()
    }

    pub(crate) fn relay(&self, peer: NodeId) -> Option<NodeId> {
        self.by_peer.get(&peer)?.relay
    }

    /// Whether a peer is reached through a relay.
    pub(crate) fn is_indirect(&self, peer: NodeId) -> bool {
        self.relay(peer).is_some()
    }

    /// Returns the peers that are reached through a relay, each with that relay.
    pub(crate) fn relayed(&self) -> Vec<(NodeId, NodeId)> {
        self.by_peer.iter().filter_map(|(&peer, path)| Some((peer, path.relay?))).collect()
    }

    pub(crate) fn send(&mut self, runtime: &dyn Runtime, to: NodeId, message: Message) -> bool {
        let (from, shard) = (self.node, self.shard);
        let path = self.to(to);
        let is_sent = match path.relay {
            Some(relay) => {
                let partition = match message.body {
                    Body::Request(_) => message.partition,
                    Body::Reply(_) => PartitionId((message.correlation >> 56) as u16),
                };
                let content = Relayed::Message(message.clone());
                runtime.send(relay, &envelope(partition, Relay { from, shard, to, content }, runtime.now()))
            }
            // If no relay turns up, the rounds learn that the peer is lost.
            None if path.interruption.is_some() => {
                matches!(message.body, Body::Request(PeerRequest::Transact { .. }) | Body::Reply(_))
            }
            None => runtime.send(to, &message),
        };
        if is_sent {
            path.retained.push(message, path.relay.is_some());
        }
        is_sent
    }

    /// Drops the retained messages that are too old to be of use.
    pub(crate) fn expire(&mut self, now: Mono) {
        self.by_peer.values_mut().for_each(|path| path.retained.drop_before(now - RETENTION));
    }

    pub(crate) fn forget(&mut self, peer: NodeId) {
        self.by_peer.remove(&peer);
    }
}

impl Path {
    /// Records a reply from the peer, which shows that the path worked a moment ago.
    pub(crate) fn replied(&mut self, now: Mono) {
        if self.interruption.is_none() {
            self.is_searching = false;
            self.retained.drop_before(now - REPLY_LAG);
        }
    }

    /// Records the reply to a request from `asked_at`. Earlier messages have arrived too, and dropping them early keeps their buffers in
    /// the CPU's cache.
    pub(crate) fn acknowledged(&mut self, asked_at: Mono) {
        self.retained.drop_before(asked_at);
    }

    /// Switches to a relay, or with `None` to the direct link. Returns the messages to retransmit.
    pub(crate) fn switch(&mut self, relay: Option<NodeId>, now: Mono) -> Vec<Message> {
        let has_failed = self.is_searching || relay.is_some();
        (self.is_searching, self.interruption) = (false, None);
        if std::mem::replace(&mut self.relay, relay) == relay {
            return Vec::new();
        }
        self.changed_at = Some(now);
        if has_failed { self.retained.take() } else { Vec::new() }
    }

    /// Records the number in an echo. Returns whether the peer is a new process, which must not get its predecessor's messages.
    pub(crate) fn note_boot(&mut self, boot: u64) -> bool {
        let has_restarted = self.boot.replace(boot).is_some_and(|known| known != boot);
        if has_restarted {
            self.retained = Retained::default();
        }
        has_restarted
    }

    /// Stops using a relay that has failed. Returns the messages to retransmit on the direct link, if that has a connection.
    pub(crate) fn drop_relay(&mut self) -> Vec<Message> {
        if self.relay.take().is_some() && self.is_connected { self.retained.take() } else { Vec::new() }
    }

    /// Whether to use the relay that the peer has chosen. Not just after a return to the direct link, or two nodes could keep each other
    /// on the relay.
    pub(crate) fn follows_peer(&self, now: Mono) -> bool {
        self.relay.is_none()
            && (!self.is_connected || self.changed_at.is_none_or(|at| now.since(at) >= HOLD_DOWN))
    }

    /// For how long the current relay has been in use.
    pub(crate) fn relayed_for(&self, now: Mono) -> Duration {
        self.relay.and(self.changed_at).map_or(Duration::ZERO, |at| now.since(at))
    }
}

/// Returns the message that carries an envelope over one hop, to the shard that owns `partition`.
pub(crate) fn envelope(partition: PartitionId, relay: Relay, now: Mono) -> Message {
    let body = PeerRequest::Relay(Box::new(relay)).into();
    Message { correlation: 0, partition, remaining_us: 0, sent_ns: now.0, body }
}

const RETENTION: Duration = Duration::from_secs(2);
/// A reply whose request is unknown vouches only for the messages that were sent at least this long before it arrived.
const REPLY_LAG: Duration = Duration::from_millis(50);
const HOLD_DOWN: Duration = Duration::from_millis(250);

//! Counts the messages that hosts send each other, by purpose, and what they would ask of their operating systems.

use gramme_wire::{Body, Message, PeerReply, PeerRequest};
use std::collections::BTreeSet;

/// What the hosts have done, with the times. All that a host does at one instant takes one wake-up, and one write to each peer.
#[derive(Default)]
pub(crate) struct Activity {
    pub(crate) wakeups: BTreeSet<(u64, usize)>,
    pub(crate) socket_writes: BTreeSet<(u64, usize, usize)>,
    pub(crate) syncs: u64,
}

/// What all hosts have sent. Bytes are those of whole frames, without the headers of TCP and TLS.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Traffic {
    /// Messages that serve the requests of clients.
    pub request_messages: u64,
    /// Messages of all other kinds.
    pub background_messages: u64,
    /// Bytes of failure detection and clock polls.
    pub ping_bytes: u64,
    /// Bytes of gossip, and of votes on layouts.
    pub gossip_bytes: u64,
    /// Bytes of anti-entropy and of all other background work.
    pub repair_bytes: u64,
}

impl Traffic {
    pub(super) fn count(&mut self, message: &Message, bytes: usize) {
        use PeerReply as Reply;
        use PeerRequest as Request;
        let total = match &message.body {
            Body::Request(
                Request::Read { .. }
                | Request::ReadPrimary { .. }
                | Request::Check { .. }
                | Request::Merge { .. }
                | Request::MergeBatch { .. }
                | Request::Forward { .. }
                | Request::Set { .. }
                | Request::Transact { .. },
            )
            | Body::Reply(
                Reply::Read { .. }
                | Reply::Same
                | Reply::Checked { .. }
                | Reply::Changed { .. }
                | Reply::Merge
                | Reply::Forward { .. }
                | Reply::Stored { .. },
            ) => return self.request_messages += 1,
            Body::Request(Request::Ping) | Body::Reply(Reply::Ping { .. }) => &mut self.ping_bytes,
            Body::Request(
                Request::Reconcile(_)
                | Request::BucketsDigest { .. }
                | Request::Buckets { .. }
                | Request::Share { .. }
                | Request::Paxos(_)
                | Request::Acceptor,
            )
            | Body::Reply(Reply::Paxos(_) | Reply::Acceptor(_) | Reply::Shared(_)) => &mut self.gossip_bytes,
            _ => &mut self.repair_bytes,
        };
        *total += bytes as u64;
        self.background_messages += 1;
    }

    pub fn background_bytes(&self) -> u64 {
        self.ping_bytes + self.gossip_bytes + self.repair_bytes
    }
}

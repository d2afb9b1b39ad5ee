//! The requests in flight to nodes of other regions, and what their replies have shown about those nodes.

use super::Remote;
use crate::env::Mono;
use crate::signal::Signal;
use gramme_core::limits::REGION_SILENCE_MS;
use gramme_wire::{PeerReply, Reason, RegionReply};
use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::rc::Rc;
use std::time::Duration;

#[derive(Default)]
pub(crate) struct Remotes {
    /// The requests that wait for a reply, by correlation id.
    calls: RefCell<BTreeMap<u64, Rc<PendingCall>>>,
    nodes: RefCell<BTreeMap<Rc<str>, RemoteNode>>,
}

#[derive(Default)]
pub(crate) struct PendingCall {
    pub(crate) reply: Cell<Option<PeerReply>>,
    pub(crate) replied: Signal,
}

#[derive(Default)]
struct RemoteNode {
    shards: u8,
    avoided_until: Mono,
}

/// Keeps a request registered for its reply.
pub(crate) struct CallGuard<'r> {
    remotes: &'r Remotes,
    correlation: u64,
    pub(crate) call: Rc<PendingCall>,
}

impl Remotes {
    pub(crate) fn register(&self, correlation: u64) -> CallGuard<'_> {
        let call = Rc::<PendingCall>::default();
        self.calls.borrow_mut().insert(correlation, call.clone());
        CallGuard { remotes: self, correlation, call }
    }

    /// Hands a reply to the request that waits for it.
    pub(crate) fn deliver(&self, correlation: u64, reply: PeerReply) {
        if let Some(call) = self.calls.borrow().get(&correlation) {
            call.reply.set(Some(reply));
            call.replied.notify();
        }
    }

    /// Whether other homes are preferred, because a request to this node has failed.
    pub(crate) fn is_avoided(&self, address: &str, now: Mono) -> bool {
        self.nodes.borrow().get(address).is_some_and(|node| now < node.avoided_until)
    }

    /// How many shards a node has, or 0 if it has not said.
    pub(crate) fn shards(&self, remote: &Remote) -> u8 {
        self.nodes.borrow().get(&remote.address).map_or(0, |node| node.shards)
    }

    pub(crate) fn note_reply(&self, remote: &Remote, reply: Option<&PeerReply>, now: Mono) {
        let mut nodes = self.nodes.borrow_mut();
        if nodes.len() > REMOTE_NODES_MAX {
            nodes.clear();
        }
        let node = nodes.entry(remote.address.clone()).or_default();
        match reply {
            Some(PeerReply::Region(reply)) => {
                if let RegionReply::Compared { shards, .. } | RegionReply::Pushed { shards, .. } = **reply {
                    node.shards = shards;
                }
            }
            Some(PeerReply::Refused { failure }) if failure.reason != Reason::WrongNode => {}
            None | Some(PeerReply::Refused { .. }) => {
                node.avoided_until = now + Duration::from_millis(2 * REGION_SILENCE_MS)
            }
            Some(_) => {}
        }
    }
}

impl Drop for CallGuard<'_> {
    fn drop(&mut self) {
        self.remotes.calls.borrow_mut().remove(&self.correlation);
    }
}

/// Beyond this many, a shard forgets what it has learned about remote nodes, most of which must be long gone.
const REMOTE_NODES_MAX: usize = 16 << 10;

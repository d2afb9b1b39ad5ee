//! Records which process of each node is connected, and at which addresses clients reach the node. All shards share the
//! roster.
//!
//! Invariant: at most one process per node id is registered at a time. Two processes may run with the same id if a data directory or
//! settings file was copied, and this node never talks to both.

use gramme_core::NodeId;
use gramme_wire::hello::Hello;
use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;
use tokio::sync::Notify;

#[derive(Default)]
pub(crate) struct Roster {
    present: Mutex<BTreeMap<NodeId, Present>>,
    /// The addresses at which clients reach the members that are, or were, connected.
    doors: Mutex<BTreeMap<NodeId, Doors>>,
    at_seeds: Mutex<BTreeMap<String, NodeId>>,
    disconnected: Notify,
}

struct Present {
    boot: u64,
    connections: usize,
    session: u64,
}

/// The addresses (`host:port`) at which clients reach a member. An address is empty if the member has no such door.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Doors {
    pub(crate) http: String,
    pub(crate) resp: String,
}

/// One connection's registration in the roster. It is dropped when the connection ends.
pub(crate) struct Registration {
    roster: Arc<Roster>,
    node: NodeId,
    /// A number that all connections to the peer share, until none of them is left.
    pub(crate) session: u64,
}

impl std::fmt::Debug for Registration {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "Registration({})", self.node)
    }
}

impl Roster {
    /// Registers a connection to the process that sent the handshake `peer`. If another process with the same node id is connected, waits
    /// briefly for its connections to close, since it may have just died. Returns `None` if they stay open.
    pub(crate) async fn register(self: &Arc<Self>, peer: &Hello) -> Option<Registration> {
        let deadline = tokio::time::sleep(DISCONNECT_TIMEOUT);
        tokio::pin!(deadline);
        loop {
            let disconnected = self.disconnected.notified();
            tokio::pin!(disconnected);
            disconnected.as_mut().enable();
            if let Some(registration) = self.try_register(peer) {
                return Some(registration);
            }
            tokio::select! {
                () = disconnected => {}
                () = &mut deadline => return None,
            }
        }
    }

    /// Returns the addresses at which clients reach a member, if it has ever been connected.
    pub(crate) fn doors(&self, node: NodeId) -> Option<Doors> {
        self.doors.lock().unwrap_or_else(PoisonError::into_inner).get(&node).cloned()
    }

    /// Returns the session of each connected peer. They change whenever a peer starts or stops.
    pub(crate) fn sessions(&self) -> Vec<u64> {
        self.present().values().map(|present| present.session).collect()
    }

    /// Records which node was reached at a seed address.
    pub(crate) fn met_at(&self, seed: &str, node: NodeId) {
        self.at_seeds.lock().unwrap_or_else(PoisonError::into_inner).insert(seed.to_owned(), node);
    }

    /// Returns the node that was last reached at a seed address.
    pub(crate) fn at_seed(&self, seed: &str) -> Option<NodeId> {
        self.at_seeds.lock().unwrap_or_else(PoisonError::into_inner).get(seed).copied()
    }

    /// Returns the seed address at which a node was last reached.
    pub(crate) fn seed_of(&self, node: NodeId) -> Option<String> {
        let at_seeds = self.at_seeds.lock().unwrap_or_else(PoisonError::into_inner);
        at_seeds.iter().find(|(_, met)| **met == node).map(|(seed, _)| seed.clone())
    }

    fn try_register(self: &Arc<Self>, peer: &Hello) -> Option<Registration> {
        let session = {
            let mut present = self.present();
            let first = || Present { boot: peer.boot, connections: 0, session: crate::os::random::word() };
            let entry = present.entry(peer.node).or_insert_with(first);
            if entry.boot != peer.boot {
                return None;
            }
            entry.connections += 1;
            entry.session
        };
        let doors = Doors { http: peer.http.clone(), resp: peer.resp.clone() };
        self.doors.lock().unwrap_or_else(PoisonError::into_inner).insert(peer.node, doors);
        Some(Registration { roster: self.clone(), node: peer.node, session })
    }

    fn present(&self) -> MutexGuard<'_, BTreeMap<NodeId, Present>> {
        self.present.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Drop for Registration {
    fn drop(&mut self) {
        let mut present = self.roster.present();
        if let Some(entry) = present.get_mut(&self.node) {
            entry.connections -= 1;
            if entry.connections == 0 {
                present.remove(&self.node);
                self.roster.disconnected.notify_waiters();
            }
        }
    }
}

/// How long this machine may take to notice that a dead process's connections have closed.
const DISCONNECT_TIMEOUT: Duration = Duration::from_secs(1);

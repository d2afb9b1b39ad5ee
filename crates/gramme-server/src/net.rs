//! Limits on connections and their memory, and other socket state.

pub(crate) mod caller;
pub(crate) mod client_state;
pub(crate) mod connection_limit;
pub(crate) mod memory_limit;
pub(crate) mod roster;
pub(crate) mod sending;
pub(crate) mod throttling;

pub(crate) use connection_limit::{ConnectionLimit, ConnectionPermit};
use std::net::SocketAddr;
use tokio::sync::watch;

/// The protocols that clients speak.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(crate) enum Door {
    Http,
    /// The Redis protocol.
    Resp,
}

/// A server's lifecycle phase.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Phase {
    Serving,
    /// The node has only asked to join, or has left the ring. It serves operators, but no data.
    NoMember,
    /// The server accepts no new clients or calls, and finishes those in flight.
    Draining,
    Stopped,
}

impl Phase {
    pub(crate) fn is_stopping(self) -> bool {
        matches!(self, Phase::Draining | Phase::Stopped)
    }
}

/// Follows the phase, and hands out only copies of it. A borrow that is held across an await would block the next change, and with it
/// every thread that reads the phase.
#[derive(Clone)]
pub(crate) struct WatchedPhase(watch::Receiver<Phase>);

impl WatchedPhase {
    pub(crate) fn new(sender: &watch::Sender<Phase>) -> WatchedPhase {
        WatchedPhase(sender.subscribe())
    }

    pub(crate) fn get(&self) -> Phase {
        *self.0.borrow()
    }

    pub(crate) async fn wait_for(&mut self, is_reached: fn(Phase) -> bool) {
        _ = self.0.wait_for(|phase| is_reached(*phase)).await;
    }
}

/// The addresses at which a server listens.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Addresses {
    pub http: SocketAddr,
    /// The Redis door.
    pub resp: SocketAddr,
    pub peer: SocketAddr,
}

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

/// The addresses at which a server listens.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Addresses {
    pub http: SocketAddr,
    /// The Redis door.
    pub resp: SocketAddr,
    pub peer: SocketAddr,
}

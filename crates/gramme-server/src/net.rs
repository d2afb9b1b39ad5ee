//! Limits on connections and their memory, and other state of sockets.

pub(crate) mod caller;
pub(crate) mod connection_limit;
pub(crate) mod emptied;
pub(crate) mod memory_limit;
pub(crate) mod roster;
pub(crate) mod sending;

//! Passes work between threads, and to the event loop of a shard.

pub(crate) mod inbox;
pub(crate) mod mailbox;

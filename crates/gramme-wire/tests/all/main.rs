//! What goes over the wire, byte by byte. One program, since linking each file alone cost more than running it.

#![allow(clippy::unwrap_used, reason = "a test that panics has failed")]

mod common;
mod damaged;
mod frames;
mod handshake;
mod messages;
mod operations;
mod pubsub;
mod resp;
mod rounds;

//! Byte-level tests of the wire formats. They form one binary, since linking each file separately took longer than running it.

#![allow(clippy::unwrap_used, reason = "a test that panics has failed")]

mod blocks;
mod bulk;
mod caches;
mod common;
mod damaged;
mod feed;
mod frames;
mod handoff;
mod handshake;
mod lost_votes;
mod messages;
mod operations;
mod pubsub;
mod queues;
mod quotas;
mod regions;
mod resp;
mod rounds;
mod snapshots;
mod strict;

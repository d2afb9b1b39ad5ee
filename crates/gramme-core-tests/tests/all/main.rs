//! Core's integration and property tests. They are one binary, since linking each file separately took longer than running it.
//! They are a package of their own, since test builds optimise `gramme-core`, and optimising its tests too would take seven times as long.

mod common;
#[path = "common/rings.rs"]
mod rings;

mod buckets;
mod change;
mod clocks;
mod closed;
mod codec;
mod collections;
mod contexts;
mod copies;
mod counters;
mod damaged;
mod exhaustive;
mod feed;
mod golden;
mod gossip;
mod hyperloglogs;
mod kv679;
mod large_collections;
mod large_rings;
mod layout;
mod merges;
mod names;
mod paxos;
mod peek;
mod plans;
#[cfg(planted)]
mod planted;
mod quorums;
mod reclaim;
mod regions;
mod retries;
mod skipping;
mod strict;
mod time;
mod trees;
mod users;
mod versions;
mod views;

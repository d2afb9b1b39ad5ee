//! Scripted tests of a single node. Each test plays the node's clients, peers, clock and disk. Tests that need several real nodes belong in
//! the simulator.
#![allow(clippy::unwrap_used, clippy::expect_used, unreachable_pub)] // a test's unwrap is its assertion

mod admission;
mod batches;
mod clocks;
mod closing;
mod cluster;
mod coalescing;
mod collections;
mod conditions;
mod deliveries;
mod disks;
mod eviction;
mod exchange;
mod expiry;
mod failover;
mod feed;
mod fences;
mod flushes;
mod gets;
mod grants;
mod handoff;
mod hints;
mod ledgers;
mod lists;
mod losses;
mod memory;
mod missed_keys;
mod new_keys;
mod orphans;
mod overload;
mod peers;
#[cfg(planted)]
mod planted;
mod puts;
mod quotas;
mod reads;
mod reclaim;
mod refusals;
mod regions;
mod restores;
mod ring;
mod rounds;
mod safe;
mod sets;
mod sharing;
mod silence;
mod sizes;
mod strict;
mod trees;
mod world;

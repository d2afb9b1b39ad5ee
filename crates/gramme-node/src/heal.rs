//! Background repair and cleanup, which keeps a node's replicas complete and in sync with the other homes.
//!
//! ```text
//! exchange        anti-entropy: homes compare seen clocks, and pull the writes that they lack
//! handoff         hinted handoff: a fallback delivers its hints to the homes
//! hint_holders    homes find out which fallbacks still have hints, which block reclaiming
//! trees           homes compare Merkle trees
//! scrub           rereads all rows, to find damage
//! repair_row      repairs unreadable rows from the other nodes
//! reclaim         removes tombstones and expired values that every home has seen
//! expiry          replaces expired values that cannot be reclaimed with tombstones
//! evict           evicts the least recently used keys of caches when memory or disk space runs short
//! merge_siblings  merges the siblings of a large collection into one
//! closing         closes the holes that crashes leave in seen clocks, which block reclaiming
//! regions         exchanges records and reports with other regions
//! runner          retries the steps of recurring tasks, and keeps their errors
//! ```

pub(crate) mod closing;
pub(crate) mod evict;
pub(crate) mod exchange;
pub(crate) mod expiry;
pub(crate) mod handoff;
pub(crate) mod hint_holders;
pub(crate) mod merge_siblings;
pub(crate) mod reclaim;
pub(crate) mod regions;
pub(crate) mod repair_row;
mod retention;
mod runner;
mod scrub;
pub(crate) mod trees;

//! The logic of one node, in layers. Each layer imports only from those below it:
//!
//! ```text
//! front       opens a shard, and dispatches client calls and peer requests
//! ring        ring changes, and gossip about nodes and bucket settings
//! heal        background repair and cleanup
//! snapshot    snapshots of the cluster, for backups
//! strict      strict buckets, on Raft
//! transact    runs Redis commands in rounds, with locks
//! coordinate  runs a get, put or listing across the replicas
//! shard       the state that all layers above share
//! peers       requests to other nodes, and failure detection
//! replica     all changes to a partition's durable state
//! store       write batches and the row cache
//! ```
//!
//! From `shard` upwards, a layer has a handle with its own state, which dereferences to the handle below: [`Node`], `Membership`,
//! `Healer`, `Snapshots`, `Strict`, `Transactor`, `Coordinator` and `Shard`.
//!
//! The other modules are basic types and clocks, which every layer may use.
//!
//! All access to the clock, network, disk and randomness goes through [`Env`]. The server runs this code on tokio, and the simulator runs
//! it with a simulated clock, network and disk. So this crate uses no runtime, socket, file, thread, std clock or random hasher.
#![forbid(unsafe_code)]

pub mod admission;
mod by_partition;
mod caches;
mod clocks;
mod coordinate;
pub mod data_state;
pub mod env;
pub mod feed;
mod front;
mod heal;
mod live;
mod memory;
mod observations;
mod paths;
mod peers;
pub mod probe;
mod quotas;
mod replica;
pub mod request;
mod ring;
pub mod saved;
mod shard;
mod signal;
mod snapshot;
mod store;
mod strict;
mod timeouts;
mod transact;
mod transit;
mod window;

pub use caches::CacheUsage;
pub use data_state::DataState;
pub use env::{Accounts, Env, Envelope, Event, Fact, Mono, Peer, Ring, Runtime, ShardTask};
pub use front::Node;
pub use memory::{Memory, MemoryLimits, Pressure};
pub use observations::Observations;
pub use probe::{Operation, Probe};
pub use quotas::{QuotaStatus, Total, Totals};
pub use request::{Call, Request, Response};
pub use shard::{LIMIT_AT_REST, Options, Upkeep};
pub use store::{outline, rows};
pub use timeouts::Timeouts;
pub use transact::{Delivery, Popped};

//! The server: the threads and sockets around [`gramme_node`], which has no threads or sockets of its own.
//!
//! Each module imports only from those below it, which `tests/server/layers.rs` enforces.
//!
//! ```text
//! run        starts and stops the server
//! shard      one thread's event loop, and the `Env` that its node runs in
//! doors      the HTTP and Redis listeners
//! keys       reads, writes and lists keys for both doors
//! service    the state that all shards share; readiness
//! peers      connections to other nodes; pub/sub channels
//! runtime    mailboxes between threads
//! users      authentication and permissions
//! telemetry  metrics, logs and health
//! net        limits on connections and their memory
//! config     settings, cluster file, identity, TLS and the store
//! os         clocks, random numbers and open files
//! ```
//!
//! Invariant: only a shard's own thread touches its state. Other threads reach it through its mailbox, in batches.
#![forbid(unsafe_code)]

/// Rewrites the store of a stopped node for another engine.
pub mod convert {
    pub use gramme_node::outline;
    pub use gramme_storage::convert::{Converted, convert};
    pub use gramme_storage::directory::Kind;
}
mod config;
#[cfg(test)]
mod damaged;
mod doors;
mod keys;
mod net;
mod os;
mod peers;
pub mod run;
mod runtime;
mod service;
mod shard;
mod telemetry;
mod users;

pub use config::members_file::note_members;
pub use config::{cluster_file, identity, origin, partitions, seed_file, settings};
pub use gramme_storage::delay_syncs;
pub use gramme_storage::directory::has_store;
pub use os::panics::exit_on_shard_panic;
pub use telemetry::{load, logs};
pub use users::tokens::hash_of_own_token;

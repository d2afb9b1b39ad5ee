//! The code of one node, in folders that are called rooms. A room imports only from those below it:
//!
//! ```text
//! front       opens a shard, and answers clients' calls and peers' messages
//! ring        commits layouts and moves to them, and gossips about nodes and bucket settings
//! heal        makes the copies of a partition complete and equal again, in the background
//! transact    runs Redis commands in rounds, with locks
//! coordinate  runs a client's get, put or list, with the answers of several nodes
//! shard       holds the state of one shard, also what its background tasks keep between their rounds
//! peers       asks other nodes, and judges which of them answer
//! replica     makes every change of a partition's durable state
//! store       writes rows to the engine in batches, and caches them
//! ```
//!
//! The other modules are plain types and clocks, which every room may use.
//!
//! All this code reaches the clock, the network, the disk and randomness through an [`Env`] alone. The server runs it
//! on tokio, and the simulator runs the same code with a simulated clock, network and disk. So this crate names no
//! runtime, socket, file, thread, std clock or random hasher.
#![forbid(unsafe_code)]

pub mod admission;
mod clocks;
mod coordinate;
pub mod data_state;
pub mod env;
mod front;
mod heal;
mod live;
mod memory;
mod peers;
pub mod probe;
mod replica;
pub mod request;
mod ring;
mod shard;
mod signal;
mod store;
mod transact;
mod window;

pub use data_state::DataState;
pub use env::{Accounts, Env, Event, Fact, Letter, Mono, Peer, Ring, Runtime};
pub use memory::{Memory, MemoryLimits, Pressure};
pub use probe::{Operation, Probe};
pub use request::{Call, Request, Response};
pub use shard::state::Guard;
pub use shard::{Node, Options, Upkeep};
pub use store::rows;

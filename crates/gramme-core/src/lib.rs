//! Gramme's core logic, as pure functions over values.
//!
//! Reading order, from the bottom up: [`id`] and [`limits`] (ids and bounds), [`ring`] and [`layout`] (which members store which data),
//! [`clock`], [`record`], [`context`], [`seen`] and [`frontier`] (versions: which write happened before which, and which writes all homes
//! have seen), [`merkle`] (Merkle trees over the data), [`hlc`] (time), [`quorum`] (counting replies), [`bucket`] (bucket settings),
//! [`admission`] (the budget for background work), and [`codec`] (encoding).
//!
//! After those: [`reclaim`], [`cache`] and [`closed`] (when homes remove tombstones, and which late writes they refuse); [`paxos`] (how
//! members choose the next layout) and [`gossip`] (the state that all nodes share); [`locks`] and [`terms`] (which Redis command may use a
//! key, and which node decides that); [`counter`], [`collection`] and [`hyperloglog`] (the CRDTs), and [`lww`] (how a write updates them).
//!
//! The crate has no clock, sockets, files, threads or randomness: it is `no_std` with `alloc`, and the compiler enforces that. If a
//! function needs the time or a random number, its caller passes one in.
#![no_std]
#![forbid(unsafe_code)]

extern crate alloc;
#[cfg(test)]
extern crate std;

pub mod admission;
pub mod backup;
pub mod bucket;
pub mod cache;
pub mod change;
pub mod clock;
pub mod closed;
pub mod codec;
pub mod collection;
pub mod context;
pub mod counter;
pub mod feed;
pub mod frontier;
pub mod gossip;
pub mod history;
pub mod hlc;
pub mod hyperloglog;
pub mod id;
pub mod layout;
mod lifetime;
pub mod limits;
pub mod locks;
pub mod lww;
pub mod merkle;
pub mod notifications;
pub mod outcome;
pub mod paxos;
pub mod quorum;
pub mod quota;
pub mod reclaim;
pub mod record;
pub mod region;
pub mod ring;
pub mod secrets;
pub mod seen;
pub mod size;
pub mod small_bytes;
pub mod strict;
pub mod terms;
pub mod view;
pub mod watch;

pub use clock::{Clock, Interval};
pub use context::Context;
pub use frontier::Frontier;
pub use hlc::{Hlc, Stamp};
pub use id::{ClusterId, Dot, Incarnation, Key, NodeId, PartitionId, RegionId, RequestId, StoreId};
pub use layout::{Layout, LayoutHash, Member};
pub use outcome::Outcome;
pub use quorum::{Quorum, Verdict};
pub use record::{Content, Record, Sibling};
pub use seen::Seen;
pub use small_bytes::{SmallBytes, concat_bytes};
pub use view::View;

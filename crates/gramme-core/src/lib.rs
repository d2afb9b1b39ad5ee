//! The decisions of Gramme: pure functions over values.
//!
//! Reading order, from the bottom up: [`id`] and [`limits`] (names and bounds), [`ring`] and [`layout`] (which
//! members keep which data), [`clock`], [`record`], [`context`], [`seen`] and [`frontier`] (versions: which write
//! happened before which, and which writes all homes have seen), [`merkle`] (hash trees over the data), [`hlc`]
//! (time), [`quorum`] (counting answers), [`bucket`] (the settings of a bucket), [`admission`] (how much background
//! work there may be), and [`codec`] (how values become bytes).
//!
//! After those: [`reclaim`] and [`closed`] (when homes remove tombstones, and which late writes they refuse);
//! [`paxos`] (how members choose the next layout) and [`gossip`] (the state that all nodes share); [`locks`] and
//! [`terms`] (which Redis command may use a key, and which node decides that).
//!
//! The crate has no clock, socket, file, thread or randomness: it is `no_std` with `alloc`, and the compiler enforces
//! that. If a decision needs the time or a random number, its caller passes one in.
#![no_std]
#![forbid(unsafe_code)]

extern crate alloc;
#[cfg(test)]
extern crate std;

pub mod admission;
pub mod backup;
pub mod bucket;
pub mod change;
pub mod clock;
pub mod closed;
pub mod codec;
pub mod collection;
pub mod context;
pub mod counter;
pub mod frontier;
pub mod gossip;
pub mod hlc;
pub mod hyperloglog;
pub mod id;
pub mod layout;
pub mod limits;
pub mod locks;
pub mod merkle;
pub mod notifications;
pub mod outcome;
pub mod paxos;
pub mod quorum;
pub mod reclaim;
pub mod record;
pub mod ring;
pub mod seen;
pub mod terms;
pub mod view;

pub use clock::{Clock, Interval};
pub use context::Context;
pub use frontier::Frontier;
pub use hlc::{Hlc, Stamp};
pub use id::{ClusterId, Dot, Incarnation, Key, NodeId, PartitionId, RequestId, StoreId};
pub use layout::{Layout, LayoutHash, Member};
pub use outcome::Outcome;
pub use quorum::{Quorum, Verdict};
pub use record::{Content, Record, Sibling};
pub use seen::Seen;
pub use view::View;

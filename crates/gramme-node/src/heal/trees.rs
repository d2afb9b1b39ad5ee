//! Keeps a Merkle tree for each replica of this shard, updates it on every write, and compares it with the other homes every few minutes
//! (the paper, 4.7; `docs/protocol/repair.md#anti-entropy`). Seen clocks find writes that a replica never received. Trees find the rest: a
//! record that a disk has silently lost, a sibling that only one home has removed, or a corrupt value.
//!
//! The shard builds a tree by scanning the partition once, page by page ([`scan`]), and then updates it in memory together with each
//! record. To survive a restart, the tree is saved in a row, the *checkpoint*. The partition's next write adds its change to
//! a journal, or clears that row, in the same batch. A partition without a valid checkpoint is scanned again.
//!
//! Invariant: a tree is the XOR of the hashes ([`gramme_core::merkle::Item`]) of all records of its partition in their latest state,
//! durable or not. A wrong tree costs extra work, but cannot hide a difference forever, because the scrub rebuilds every tree and compares
//! it with the old one.
//!
//! A tree only shows which keys differ. The homes then read the records of these keys, and merge and verify them like
//! any other records from a peer.

pub(crate) mod audit;
mod checkpoint;
pub(super) mod queue;
pub(crate) mod repair;
pub(crate) mod roots;
pub(crate) mod scan;

pub(crate) use checkpoint::checkpoint_all;

use crate::heal::{Healer, scrub};
use futures_util::future::{FutureExt, join};

/// Starts the tasks of a shard that build, scrub, checkpoint and compare Merkle trees.
pub(crate) fn begin(node: &Healer) {
    let env = &node.env;
    env.spawn("trees", join(scan::run_loop(node.clone()), scrub::run_loop(node.clone())).map(drop));
    env.spawn("checkpoints", checkpoint::run_loop(node.clone()));
    env.spawn("audits", audit::run_loop(node.clone()));
}

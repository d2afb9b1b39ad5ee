//! Background work that makes a node's copies complete and equal to the copies of the other homes.
//!
//! ```text
//! exchange  homes of a partition compare what they have seen, and pull what they lack
//! handoff   a fallback hands its hints over to the homes
//! trees     homes compare hash trees and reread their rows
//! mend      a home overwrites rows that it cannot read with what the other nodes hold
//! reclaim   a home removes tombstones and expired values that every home has seen
//! expiry    a home replaces expired values that cannot be removed by tombstones
//! unite     a home replaces the siblings of a large collection with one
//! closing   homes close the holes that crashes leave, which keep tombstones from being removed
//! ```

pub(crate) mod closing;
pub(crate) mod exchange;
pub(crate) mod expiry;
pub(crate) mod handoff;
pub(crate) mod mend;
pub(crate) mod reclaim;
pub(crate) mod trees;
pub(crate) mod unite;

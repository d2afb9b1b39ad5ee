//! Checks whether a store kept its guarantees to clients. The checkers see only a history: writes with unique ids, what each writer had
//! read before, and the store's final state. They do not use the store's clocks, dots or tokens, so they also catch a store in which those
//! are wrong.
//!
//! Invariant: a checker reports a violation only if no order of events could explain the history.
//!
//! A history may come from real processes or from the simulator, or be written by hand. The [`redis`] module has a workload and checkers
//! for concurrent Redis clients.
#![forbid(unsafe_code)]

mod history;
mod judge;
pub mod redis;

pub use history::{Effect, FinalState, History, Key, Kind, Read, Write, WriteId};
pub use judge::{Promise, Violation, judge};

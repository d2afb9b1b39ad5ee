//! Checks whether a store kept its promises to clients. The checkers know only a history: writes with distinct names,
//! what each writer had read before, and what the store shows in the end. They do not use the store's clocks, dots or
//! tokens, so they also find a store in which these are wrong.
//!
//! Invariant: a checker reports a broken promise only if no order of events could excuse the store.
//!
//! A history may come from real processes, from the simulator, or from a person who wrote it by hand. The module
//! [`redis`] has a workload and checkers for concurrent Redis clients.
#![forbid(unsafe_code)]

mod history;
mod judge;
pub mod redis;

pub use history::{Effect, History, Key, Kind, Left, Name, Read, Write};
pub use judge::{Promise, Violation, judge};

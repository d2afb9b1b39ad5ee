//! Concurrent Redis clients and their checkers, for the simulator and for real processes.
//!
//! A [`Workload`] yields Redis requests. A driver sends them and records each as an [`Operation`]. [`check_strict`] then decides whether a
//! single Redis server could have given these replies. [`check_with_faults`] checks the weaker guarantees that hold during crashes, pauses
//! and network partitions.
//!
//! Keys with the same prefix up to their first `/` form a *group*. A request must stay within one group, so each group is checked
//! separately. All keys are absent when a history begins.

mod components;
mod durable;
mod effects;
mod exits;
mod faults;
mod history;
mod model;
mod scripts;
mod strict;
#[cfg(test)]
mod tests;
mod workload;

pub use durable::check_reads_durable;
pub use faults::{check_with_faults, final_reads};
pub use history::{Anomaly, AnomalyKind, Excuse, Operation, Reply, Request, Verdict, Words};
pub use scripts::Script;
pub use strict::check_strict;
pub use workload::{Mix, Workload};

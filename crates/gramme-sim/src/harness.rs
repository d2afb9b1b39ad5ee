//! Runs the simulation: one seed, batches of seeds, shrinking and replay.

pub mod batch;
pub mod cluster;
pub mod coverage;
pub mod meta;
pub mod parallel;
#[cfg(planted)]
pub mod planted;
pub mod regression;
pub mod run;
pub mod shrink;
pub mod simulation;
mod sizes;
pub mod turns;

//! Measurements that reproduce figures of the Dynamo paper, or serve a profiler.

pub mod balance;
pub mod cost;
pub mod placement;

//! Measurements that reproduce figures of the Dynamo paper, show what larger clusters and regions cost, or serve a profiler.

pub mod balance;
pub mod cost;
pub mod counts;
pub mod overload;
pub mod placement;
pub mod plans;
mod plot;
pub mod regions;
pub mod scale;

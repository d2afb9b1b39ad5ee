//! Measurements that reproduce figures of the Dynamo paper, show how costs grow with the cluster, or serve a profiler.

pub mod balance;
pub mod cost;
pub mod placement;
pub mod plans;
pub mod scale;

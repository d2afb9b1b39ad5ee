//! What a node reports about itself: metrics, logs and health.

pub(crate) mod activity;
pub(crate) mod audit;
pub(crate) mod feeds;
pub(crate) mod health;
pub(crate) mod host_report;
pub(crate) mod latencies;
pub mod load;
pub mod logs;
pub(crate) mod memory;
pub(crate) mod metrics;
pub(crate) mod outage;
pub(crate) mod recent;
pub(crate) mod redis;
pub(crate) mod restore_points;
pub(crate) mod tally;

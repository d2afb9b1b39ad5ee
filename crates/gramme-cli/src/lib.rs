//! Code that all commands share: errors, output, progress, and finding the nodes.
#![forbid(unsafe_code)]

pub mod api;
pub mod clock;
pub mod conversion;
pub mod failure;
mod fit;
pub mod keys;
pub mod natural;
pub mod new_cluster;
pub mod nodes;
pub mod output;
pub mod overview;
pub mod paths;
pub mod progress;
pub mod put;
pub mod resp_client;
pub mod ring_change;
pub mod snapshot;
pub mod tls;
pub mod wrap;

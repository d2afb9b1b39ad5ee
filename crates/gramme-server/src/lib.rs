//! The threads and sockets around [`gramme_node`], whose code uses neither.
//!
//! Reading order: [`settings`] (what an operator chooses), [`cluster_file`] and [`identity`] (which node this is),
//! [`run`] and `shard` (the threads and what they own), `tokio_env` and `peers` (the clock, network and disk that
//! a shard uses), `doors` (HTTP and RESP), `health` (what is wrong, and what to do), `metrics` and [`logs`].
//!
//! Invariant: only a shard's own thread touches its state. Everything that other threads send it goes through its
//! `mailbox`, in batches.
#![forbid(unsafe_code)]

pub mod cluster_file;
/// Rewrites the store of a stopped node for another engine.
pub mod convert {
    pub use gramme_storage::convert::{Converted, convert};
    pub use gramme_storage::directory::Kind;
}
#[cfg(test)]
mod damaged;
mod doors;
mod emptied;
pub mod escapes;
pub mod exact;
pub mod figures;
mod files;
mod health;
mod host_report;
pub mod identity;
mod inbox;
mod keys;
pub mod load;
pub mod logs;
mod mailbox;
mod memory;
mod metrics;
mod outage;
mod peers;
mod random;
mod readiness;
pub mod run;
mod script_timer;
mod sending;
mod service;
pub mod settings;
mod shard;
mod store;
mod tally;
pub mod time;
mod tls;
mod tokio_env;
mod users;

/// Returns the known word that is most similar to a mistyped one, or `None` if no known word is similar enough to be
/// the one that was meant.
pub(crate) fn nearest<'a>(word: &str, known: impl IntoIterator<Item = &'a str>) -> Option<&'a str> {
    known
        .into_iter()
        .map(|candidate| (strsim::jaro_winkler(word, candidate), candidate))
        .filter(|(likeness, _)| *likeness > 0.8)
        .max_by(|a, b| a.0.total_cmp(&b.0))
        .map(|(_, candidate)| candidate)
}

//! The threads and sockets around [`gramme_node`], whose code uses neither.
//!
//! Reading order: [`config::settings`] (what an operator chooses), [`config::cluster_file`] and [`config::identity`] (which node this is),
//! [`run`] and `shard` (the threads and what they own), `tokio_env` and `peers` (the clock, network and disk that
//! a shard uses), `doors` (HTTP and RESP), `health` (what is wrong, and what to do), `metrics` and [`telemetry::logs`].
//!
//! Invariant: only a shard's own thread touches its state. Everything that other threads send it goes through its
//! `mailbox`, in batches.
#![forbid(unsafe_code)]

/// Rewrites the store of a stopped node for another engine.
pub mod convert {
    pub use gramme_storage::convert::{Converted, convert};
    pub use gramme_storage::directory::Kind;
}
mod config;
#[cfg(test)]
mod damaged;
mod doors;
pub mod exact;
mod keys;
mod net;
mod os;
mod peers;
pub mod run;
mod runtime;
mod service;
mod shard;
mod telemetry;
mod text;
mod users;

pub use config::{cluster_file, identity, settings};
pub use telemetry::{load, logs};
pub use text::{escapes, figures, time};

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

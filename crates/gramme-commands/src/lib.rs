//! Redis's key commands as pure code: they run on a [`Draft`], and produce replies and changes.
//!
//! ```text
//! table    all commands: their arguments, keys and permissions
//! round    runs the commands of several clients together, on values that are locked
//! action   a command whose arguments are checked
//! types    the commands themselves, one file per data type
//! script   Lua
//! events   the keyspace notifications of each command
//! draft    what keys hold while commands run over them
//! current  the one value that a key shows, and how long it lives
//! ```
//!
//! This crate has no runtime, clock or randomness of its own. The time, a seed and the timer of scripts are arguments, so the
//! simulator runs the same code as the server.
#![forbid(unsafe_code)]

mod action;
mod current;
mod decimal;
mod draft;
pub mod errors;
mod events;
pub mod glob;
pub mod numbers;
pub mod round;
pub mod script;
pub mod table;
mod types;

pub use action::{Access, Action, KeyCommand, ReadMode, WRONG_TYPE, get_reply};
pub use current::{Current, Expiry};
pub use draft::{
    Budget, Change, Draft, Exceeded, Expires, Interrupt, Replaces, Source, Sum, command_seed, new_sibling,
};
pub use types::generic::type_name;
pub use types::sort::prefixes as sort_prefixes;
pub use types::streams::group_among;

/// The Redis release whose behaviour and error texts these commands copy.
pub const REDIS_VERSION: &str = "7.2.5";

/// Returns a word of a command in lower case, for comparisons.
pub fn word(arg: &bytes::Bytes) -> String {
    String::from_utf8_lossy(arg).to_ascii_lowercase()
}

/// Returns whether these are valid options for FLUSHDB, FLUSHALL or SCRIPT FLUSH: none, ASYNC or SYNC.
pub fn are_flush_options(options: &[bytes::Bytes]) -> bool {
    match options {
        [] => true,
        [mode] => matches!(&*word(mode), "async" | "sync"),
        _ => false,
    }
}

#[cfg(test)]
mod damaged;

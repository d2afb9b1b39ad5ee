//! The commands that work on one node and its files.

pub(crate) mod config;
pub(crate) mod convert;
mod live_settings;
mod own_files;
pub(crate) mod seeded;
pub(crate) mod server;

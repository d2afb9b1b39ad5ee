//! `gramme import` and `gramme export`: rows in files, and the keys of Redis servers and their dumps.
#![forbid(unsafe_code)]

mod export;
mod import;
mod rows;

pub use export::Export;
pub use import::Import;

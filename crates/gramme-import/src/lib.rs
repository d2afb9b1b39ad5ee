//! `gramme import`, `gramme export` and `gramme feed`: rows in files, the keys of Redis servers and their dumps, and changes.
#![forbid(unsafe_code)]

mod export;
mod feed;
mod import;
mod rows;

pub use export::Export;
pub use feed::Feed;
pub use import::Import;

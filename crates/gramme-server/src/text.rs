//! Parses and formats text that people read and write.

pub mod escapes;
pub mod figures;
pub(crate) mod options;
pub mod time;

//! The commands that read and write keys and buckets.

pub(crate) mod bucket;
pub(crate) mod del;
pub(crate) mod export;
pub(crate) mod get;
pub(crate) mod import;
pub(crate) mod keys;
pub(crate) mod ls;
pub(crate) mod put;
pub(crate) mod rows;

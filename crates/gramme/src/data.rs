//! The commands that read and write keys and buckets.

pub(crate) mod bucket;
pub(crate) mod del;
pub(crate) mod get;
pub(crate) mod ls;
pub(crate) mod put;

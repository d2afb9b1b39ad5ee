//! The data API: keys, the elements of collections, listings, conditional requests and long polling.

pub(crate) mod attributes;
pub(crate) mod conditions;
pub(crate) mod elements;
pub(crate) mod exact;
pub(crate) mod expiry;
pub(crate) mod feed;
pub(crate) mod fields;
pub(crate) mod kv;
pub(crate) mod list;
pub(crate) mod output;
pub(crate) mod waiting;

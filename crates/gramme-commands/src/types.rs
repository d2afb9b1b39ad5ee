//! The key commands, one file per data type. Each function parses the arguments other than keys, and returns an [`Action`](crate::Action)
//! that works on the keys in a draft.

pub(crate) mod bitmaps;
pub(crate) mod blocking;
pub(crate) mod collections;
pub(crate) mod dumps;
pub(crate) mod expiry;
pub(crate) mod generic;
pub(crate) mod hashes;
pub(crate) mod hyperloglogs;
pub(crate) mod lcs;
pub(crate) mod lists;
#[cfg(test)]
mod regressions;
pub(crate) mod sets;
pub(crate) mod sort;
pub(crate) mod sorted_sets;
pub(crate) mod streams;
pub(crate) mod strings;
#[cfg(test)]
mod transcript;

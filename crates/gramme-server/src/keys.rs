//! Reads, writes and changes keys for the doors, which turn bytes into requests and answers into bytes.
//!
//! ```text
//! call      has the shard that owns a key serve a request
//! client    the reads and writes of one command, with the options of its connection
//! current   the one value that a key shows, and how long it lives
//! draft     what keys hold while commands run over them
//! members   hashes and sets on a draft
//! commit    runs commands: reads, runs them on a draft, writes what they changed
//! delivery  brings back what was taken for a client that did not get it
//! arrivals  wakes clients that wait until a key changes
//! busy      lets commands wait for each other that rely on the same key
//! pages     lists the keys of a bucket            cursor     where a client goes on with a list
//! buckets   finds buckets, and empties them       databases  the buckets that Redis clients choose by number
//! turn      pauses of long work, for other clients
//! ```

mod arrivals;
pub(crate) mod buckets;
mod busy;
mod call;
mod client;
mod commit;
mod current;
mod cursor;
pub(crate) mod databases;
mod delivery;
mod draft;
mod members;
mod pages;
mod turn;

pub(crate) use arrivals::Arrivals;
pub(crate) use busy::BusyKeys;
pub(crate) use call::{ShardHandle, expiring_at, get, put};
pub(crate) use client::{KeyClient, needs_numbers};
pub(crate) use commit::{Refusal, TOGETHER, commit, commit_one};
pub(crate) use current::{Current, Expiry, unchanged, written_at};
pub(crate) use cursor::Cursor;
pub(crate) use delivery::put_back_for_ever;
#[cfg(test)]
pub(crate) use draft::written_by;
pub(crate) use draft::{Budget, Command, Draft, Exceeded, Found, Looks};
pub(crate) use members::ReliesOn;
pub(crate) use pages::Listing;
pub(crate) use turn::Turn;

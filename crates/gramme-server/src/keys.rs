//! Reads and writes keys on behalf of the doors, which only parse requests and encode replies.
//!
//! * `call`: sends a request to the shard that owns a key
//! * `client`: the reads and writes of one command, with its connection's options
//! * `current`: interprets the result of a read
//! * `arrivals`: wakes clients that are blocked on a key
//! * `pages`, `cursor`: list a bucket's keys, and resume a listing
//! * `buckets`: lists and empties buckets
//! * `databases`: the buckets that Redis clients select by number
//! * `lookalikes`: refuses names that only look like theirs
//! * `siblings`: finds the values that the mode `lww` would hide
//! * `receipts`: a connection's writes, for WAIT
//! * `unread`: limits the memory for replies that clients have not read
//! * `time_slice`: makes long tasks yield to other clients

mod arrivals;
pub(crate) mod buckets;
mod call;
mod client;
mod current;
mod cursor;
pub(crate) mod databases;
pub(crate) mod lookalikes;
mod pages;
mod receipts;
pub(crate) mod siblings;
pub(crate) mod sizes;
mod time_slice;
mod unread;

pub(crate) use arrivals::{AwaitedType, QueueEntry};
pub(crate) use call::{Route, ShardHandle, expiring_at, get, put, put_in_regions, unless_condition_failed};
pub(crate) use client::KeyClient;
pub(crate) use current::{current, unchanged, written_at};
pub(crate) use cursor::Cursor;
pub(crate) use pages::Listing;
pub(crate) use time_slice::TimeSlice;
pub(crate) use unread::SlowReader;

use crate::telemetry::memory::Budget;

/// The state of this module that all shards share.
#[derive(Default)]
pub(crate) struct Shared {
    pub(crate) arrivals: arrivals::Arrivals,
    pub(crate) unread: unread::Unread,
    openings: databases::Openings,
}

impl Shared {
    pub(crate) fn new(budget: &Budget) -> Shared {
        Shared { unread: unread::Unread::within(budget), ..Shared::default() }
    }
}

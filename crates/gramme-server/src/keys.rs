//! Reads, writes and changes keys for the doors, which turn bytes into requests and answers into bytes.
//!
//! ```text
//! call      has the shard that owns a key serve a request
//! client    the reads and writes of one command, with the options of its connection
//! current   what a read says of a key
//! legacy    runs commands without locks, in a cluster that has nodes of release 5ab0ddf3
//! delivery  brings back what was taken for a client that did not get it
//! arrivals  wakes clients that wait until a key changes
//! pages     lists the keys of a bucket            cursor     where a client goes on with a list
//! buckets   finds buckets, and empties them       databases  the buckets that Redis clients choose by number
//! receipts  the writes of a connection, for WAIT
//! unread    limits the memory for replies that clients have not read
//! turn      pauses of long work, for other clients
//! ```

mod arrivals;
pub(crate) mod buckets;
mod call;
mod client;
mod current;
mod cursor;
pub(crate) mod databases;
mod delivery;
mod legacy;
mod pages;
mod receipts;
mod turn;
mod unread;

pub(crate) use arrivals::{AwaitedType, Place};
pub(crate) use call::{ShardHandle, expiring_at, get, put};
pub(crate) use client::{KeyClient, needs_numbers};
pub(crate) use current::{current, unchanged, written_at};
pub(crate) use cursor::Cursor;
pub(crate) use delivery::put_back_for_ever;
pub(crate) use legacy::{Committed, Found, Refusal, TOGETHER, commit, commit_one};
pub(crate) use pages::Listing;
pub(crate) use turn::Turn;
pub(crate) use unread::SlowReader;

use crate::telemetry::memory::Budget;

/// The state of this module that all shards share.
#[derive(Default)]
pub(crate) struct Shared {
    pub(crate) arrivals: arrivals::Arrivals,
    pub(crate) unread: unread::Unread,
    busy: legacy::BusyKeys,
    openings: databases::Openings,
}

impl Shared {
    pub(crate) fn new(budget: &Budget) -> Shared {
        Shared { unread: unread::Unread::within(budget), ..Shared::default() }
    }
}

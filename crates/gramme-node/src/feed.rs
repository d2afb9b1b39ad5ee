//! The change feed (`docs/feed-design.md`). The cluster stores nothing about consumers: each request carries a cursor.
//!
//! ```text
//! reader   a consumer's progress in one partition, and its next request
//! door     finds a home that can serve the cursor, and waits until a majority has what the page shows
//! home     reads a page
//! ```

mod door;
mod home;
mod reader;

pub use crate::request::{Changes, Fed, FeedCall};
pub(crate) use door::{read, read_strict};
pub(crate) use home::serve;
pub use reader::{Batch, Reader};

use crate::strict::Strict;
use std::time::Duration;

/// Returns the refusal for a bucket without a feed.
pub fn no_feed(bucket: &str) -> String {
    format!(
        "the bucket {bucket} has no change feed: `gramme bucket set {bucket} feed=86400` starts one that keeps deletes for a day"
    )
}

/// Sleeps until the next tick. All partitions of a shard wake together, so that their messages share system calls.
async fn next_tick(node: &Strict) {
    let now = node.env.now();
    node.env.sleep_until(now + Duration::from_nanos(TICK_NS - now.0 % TICK_NS)).await;
}

/// The timeout of a call, which includes its wait for changes.
pub const CALL_MS: u64 = 8_000;
const TICK_NS: u64 = 500_000_000;
/// For how many ticks a home waits for changes. A paused home stalls its partition for about as long.
const WAIT_TICKS: u32 = 4;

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

pub(crate) use door::{read, read_strict};
pub(crate) use home::serve;
pub use reader::{Batch, Reader};

use crate::shard::Node;
use bytes::Bytes;
use gramme_core::bucket::Mode;
use gramme_core::feed::Cursor;
use gramme_core::{PartitionId, Record};
use gramme_wire::feed::PageRequest;
use std::time::Duration;

/// Asks for the next page of a partition.
#[derive(Clone, Debug)]
pub struct FeedCall {
    pub partition: PartitionId,
    pub page: PageRequest,
    /// Whether the pass must include every write that a majority of the homes has by now.
    pub catches_up: bool,
}

#[derive(Clone, Debug)]
pub enum Fed {
    Page(Changes),
    /// The changes do not fit into the small page of a consumer that waits.
    TooMany,
    /// The consumer has missed a delete, or the bucket was converted.
    Gap,
    /// All homes have replied, and none has all that the consumer was shown.
    Lost,
}

impl Fed {
    /// Whether the next call can follow without a pause.
    pub fn is_progress(&self) -> bool {
        !matches!(self, Fed::Lost)
    }
}

#[derive(Clone, Debug)]
pub struct Changes {
    /// Keys with their latest records. A large collection is a summary.
    pub entries: Vec<(Bytes, Record)>,
    pub cursor: Cursor,
    pub mode: Mode,
    pub now_ms: u64,
}

/// Returns the refusal for a bucket without a feed.
pub fn no_feed(bucket: &str) -> String {
    format!(
        "the bucket {bucket} has no change feed: `gramme bucket set {bucket} feed=86400` starts one that keeps deletes for a day"
    )
}

/// Sleeps until the next tick. All partitions of a shard wake together, so that their messages share system calls.
async fn next_tick(node: &Node) {
    let now = node.0.env.now();
    node.0.env.sleep_until(now + Duration::from_nanos(TICK_NS - now.0 % TICK_NS)).await;
}

/// The timeout of a call, which includes its wait for changes.
pub const CALL_MS: u64 = 8_000;
const TICK_NS: u64 = 500_000_000;
/// For how many ticks a home waits for changes. A paused home stalls its partition for about as long.
const WAIT_TICKS: u32 = 4;

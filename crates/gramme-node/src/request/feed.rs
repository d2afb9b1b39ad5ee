//! The request for a page of a change feed, and its results.

use bytes::Bytes;
use gramme_core::bucket::Mode;
use gramme_core::feed::Cursor;
use gramme_core::{PartitionId, Record};
use gramme_wire::feed::PageRequest;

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

//! The requests that read a partition page by page, and their results.

use bytes::Bytes;
use gramme_core::bucket::{Level, Mode};
use gramme_core::{Key, PartitionId, Record};

/// One page of one partition's keys. To list a whole bucket, a caller goes through all partitions in order. To
/// continue after a key, the caller begins with the partition of that key.
#[derive(Clone, Debug)]
pub struct ListPage {
    pub partition: PartitionId,
    pub bucket: String,
    /// Only keys that start with this.
    pub prefix: Bytes,
    /// Only keys greater than this.
    pub after: Option<Bytes>,
    pub keys_max: u32,
    /// Whether to return the records' values. If not, all values are empty.
    pub values: bool,
    /// How many homes must reply for each page; `None` uses the bucket's setting.
    pub r: Option<Level>,
}

/// One page of keys, each once, in ascending order; deleted and expired ones are left out.
#[derive(Clone, Debug)]
pub struct Listed {
    /// The keys within the bucket with their joined records.
    pub entries: Vec<(Bytes, Record)>,
    /// The `after` of the next page of this partition; `None` if this page is the last.
    pub next_after: Option<Bytes>,
    /// How the bucket shows siblings.
    pub mode: Mode,
    /// See [`Got::now_ms`](super::Got::now_ms).
    pub now_ms: u64,
    /// How many keys the bucket has in the whole partition, if a home has counted them. Includes expired ones until they are removed.
    pub stored_keys: Option<u64>,
}

/// One page of everything in one partition: all buckets, tombstones and expired values included.
#[derive(Clone, Debug)]
pub struct CopyPage {
    pub partition: PartitionId,
    /// Only keys greater than this one. A key here includes its bucket's name as a prefix.
    pub after: Option<Bytes>,
    /// The maximum number of keys in the page. With 0 the page has at most one key, perhaps without its values.
    pub keys_max: u32,
}

/// The result of a [`CopyPage`].
#[derive(Clone, Debug)]
pub struct Copied {
    /// Keys and their joined records, in order.
    pub entries: Vec<(Key, Record)>,
    /// The `after` of the next page; `None` if this page is the last.
    pub next_after: Option<Bytes>,
    /// A hash of the seen clock that the replying homes had before they read the page, or `None` if their clocks differed. If a later page
    /// has the same hash, nothing was written to the partition in between.
    pub seen: Option<u64>,
}

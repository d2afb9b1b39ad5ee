//! What a node tells its peers about its space, so that they can refuse a change before they commit it (`docs/storage.md#refused-writes`).

use gramme_core::quota::Usage;

/// What a bucket with a quota uses in the partitions that one node counts (`docs/quotas.md`).
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct BucketUsage {
    pub bucket: String,
    /// How many partitions these are. The leader of a strict bucket counts all.
    pub partitions: u64,
    pub used: Usage,
    /// The part of `used` that eviction can free.
    pub evictable: Usage,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Capacity {
    /// The most memory that one collection may take at this node.
    pub collection_bytes_max: u64,
    pub shortage: Shortage,
    pub caches: CacheRoom,
}

/// What writes to caches must do in the partitions of which a node is a home.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum CacheRoom {
    Enough,
    /// They wait for eviction.
    Behind,
    /// They must not add data.
    Full,
}

impl Capacity {
    pub fn is_short(&self) -> bool {
        self.shortage != Shortage::None || self.caches != CacheRoom::Enough
    }
}

/// What a node is short of, from the mildest. Each level refuses at least what the previous one does.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub enum Shortage {
    #[default]
    None,
    /// Refuses new data.
    MemoryFull,
    /// Also refuses moves between lists.
    MemoryCritical,
    DiskFull,
    /// Accepts only changes that shrink a collection.
    MemoryExhausted,
}

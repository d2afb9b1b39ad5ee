//! The sizes of buckets, as one home knows them.

/// What a home knows of the sizes of the buckets in one partition.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum PartitionSizes {
    /// This node is not a home of the partition, its replica is incomplete or behind, or it is still counting. Another home may know.
    Unknown,
    /// The partition has more than [`gramme_core::limits::SIZED_BUCKETS_MAX`] buckets.
    TooManyBuckets,
    Counted {
        /// The buckets that have keys, sorted by name.
        buckets: Vec<BucketSize>,
        /// Whether this node is the first home that is up and has data. While the nodes agree on that, each partition has one such home.
        is_first_home: bool,
    },
}

/// How many keys a bucket has, and how many bytes they and their values take. See [`gramme_core::size`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct BucketSize {
    pub bucket: String,
    pub keys: u64,
    pub bytes: u64,
}

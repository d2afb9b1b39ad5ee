//! Which buckets are strict, and where they lie on the ring.

use crate::shard::Shard;
use gramme_core::strict::{StrictBucket, StrictBuckets};
use gramme_core::{NodeId, PartitionId};
use std::rc::Rc;

impl Shard {
    /// The strict buckets of the last committed layout. A request that treats a bucket as an ordinary one must keep the result until it
    /// ends, so that a conversion can wait for it.
    pub(crate) fn strict_buckets(&self) -> Rc<StrictBuckets> {
        self.strict_buckets.borrow().clone()
    }

    pub fn is_strict(&self, bucket: &str) -> bool {
        self.strict_buckets.borrow().get(bucket).is_some()
    }

    /// The partition whose homes are a strict bucket's homes.
    pub(crate) fn strict_placement(&self, bucket: &str) -> PartitionId {
        self.partition_of(&StrictBucket::placement_key(bucket))
    }

    /// A strict bucket's homes in the newest layout.
    pub(crate) fn strict_homes(&self, bucket: &str) -> Vec<NodeId> {
        self.live().newest().homes(self.strict_placement(bucket)).to_vec()
    }
}

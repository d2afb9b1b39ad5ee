//! The definition of a strict bucket, and where it lies on the ring.

use super::Node;
use crate::store::rows::{self, FIRST_STRICT_PARTITION, KIND_RAFT_REPLICA};
use bytes::Bytes;
use gramme_core::bucket::{BucketSettings, Mode};
use gramme_core::{Incarnation, Key, NodeId, PartitionId};
use gramme_wire::strict::{ReplicaId, ReplicaRow, RowValue};

/// All nodes must have the same definition.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct StrictBucket {
    pub name: String,
    /// Unique among the cluster's strict buckets.
    pub number: u8,
    /// The incarnation in the dots of the bucket's writes.
    pub incarnation: Incarnation,
    /// The first voters. Each must have its [`StrictBucket::replica_row`] before any node uses this definition.
    pub founders: Vec<ReplicaId>,
}

impl StrictBucket {
    /// The partition of the bucket's rows and messages. It is not on the ring.
    pub fn partition(&self) -> PartitionId {
        PartitionId(FIRST_STRICT_PARTITION + u16::from(self.number))
    }

    /// The shard that serves the bucket, at a node with this many.
    pub fn shard(&self, shards: usize) -> usize {
        usize::from(self.partition().0) % shards
    }

    /// The key whose homes are the bucket's homes.
    pub fn placement_key(name: &str) -> Key {
        Key::new(name, name.as_bytes()).expect("a bucket's name is a valid key")
    }

    /// The only row of a new, empty replica.
    pub fn replica_row(&self, id: ReplicaId) -> (Bytes, Bytes) {
        (
            rows::row(self.partition().0, KIND_RAFT_REPLICA, &[]),
            ReplicaRow { id, vote: None, purged: None }.encode(),
        )
    }

    pub(crate) fn ring_partition(&self, node: &Node) -> PartitionId {
        node.partition_of(&StrictBucket::placement_key(&self.name))
    }

    /// The bucket's homes in the newest layout.
    pub(crate) fn homes(&self, node: &Node) -> Vec<NodeId> {
        node.live().newest().homes(self.ring_partition(node)).to_vec()
    }

    pub(crate) fn settings(&self, node: &Node) -> BucketSettings {
        BucketSettings { mode: Mode::Lww, ..node.settings(&self.name) }
    }
}

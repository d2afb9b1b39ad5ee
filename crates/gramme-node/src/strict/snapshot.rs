//! A strict bucket's part in a snapshot of the cluster: finds the replica whose rows are the bucket's state (`docs/snapshots.md#strict-buckets`).

use super::raft::Scoped;
use super::records::stored_bucket;
use super::replica::Replica;
use super::{Strict, own_groups};
use bytes::Bytes;
use futures_util::future::join_all;
use gramme_core::PartitionId;
use gramme_core::strict::GroupId;
use std::rc::Rc;

/// A replica that a snapshot may be read from.
pub(crate) struct Confirmed(Rc<Replica>);

impl Confirmed {
    /// Returns the group and the last applied entry, if the rows are exactly as of that entry.
    pub(crate) fn applied(&self) -> Option<(GroupId, u64)> {
        let state_machine = &self.0.parts.state_machine;
        let is_exact = state_machine.applying.try_lock().is_ok()
            && state_machine.copy.borrow().is_none()
            && state_machine.content_index() == state_machine.applied_index();
        is_exact.then(|| (self.0.bucket.group, state_machine.applied_index()))
    }
}

/// Returns this shard's leaders, once a majority has confirmed each, and its replicas of the buckets of other regions.
pub(crate) async fn confirm_replicas(node: &Strict) -> Vec<Confirmed> {
    let confirming = own_groups(node).into_iter().filter_map(|group| {
        let replica = group.replica()?;
        Some(Scoped::new(&group.scope, async move {
            if replica.bucket.remote.is_none() {
                replica.consensus.leading_term()?;
                replica.consensus.read_index().await?;
            }
            Some(Confirmed(replica))
        }))
    });
    join_all(confirming).await.into_iter().flatten().collect()
}

/// What a replica's rows have before the keys that belong to a partition of the ring, in place of the bucket's name.
pub(crate) fn stored_prefix(partition: PartitionId) -> Bytes {
    super::pages::KeyRange::new(&stored_bucket(partition)).start
}

//! Runs openraft's own tests of a storage against ours.

use super::runtime::current_scope;
use super::storage::{RaftLog, RaftRows};
use super::types::{Id, Types};
use crate::strict::testing::{empty_replica, run};
use gramme_core::NodeId;
use gramme_wire::strict::ReplicaId;
use openraft::StorageError;
use openraft::testing::log::{StoreBuilder, Suite};
use std::sync::atomic::AtomicU16;
use std::sync::atomic::Ordering::Relaxed;

#[test]
fn the_storage_passes_the_librarys_suite_with_its_log_in_memory_and_on_disk() {
    for tail_bytes_max in [0, u64::MAX] {
        let builder = Builder { tail_bytes_max, next_bucket: AtomicU16::new(0) };
        run(async |_| Suite::test_all(builder).await).expect("the suite passes");
    }
}

impl From<u64> for Id {
    fn from(node: u64) -> Id {
        Id(ReplicaId { node: NodeId(node), disk: 0 })
    }
}

struct Builder {
    tail_bytes_max: u64,
    next_bucket: AtomicU16,
}

impl StoreBuilder<Types, RaftLog, RaftRows> for Builder {
    async fn build(&self) -> Result<((), RaftLog, RaftRows), StorageError<Types>> {
        let parts =
            empty_replica(&current_scope().env, self.next_bucket.fetch_add(1, Relaxed), self.tail_bytes_max)
                .await;
        Ok(((), RaftLog(parts.log), RaftRows(parts.state_machine)))
    }
}

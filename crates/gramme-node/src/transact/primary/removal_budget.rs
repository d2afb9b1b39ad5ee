//! Limits the size of the values that a shard reads from other homes in order to expire or evict them. Hundreds of keys can be due at
//! once, and each home replies with its whole record.

use crate::store::StoredRecord;
use gramme_core::limits::COMMIT_BYTES_MAX;
use tokio::sync::{Semaphore, SemaphorePermit};

/// One permit for each byte.
pub(super) struct RemovalBudget(Semaphore);

impl Default for RemovalBudget {
    fn default() -> RemovalBudget {
        RemovalBudget(Semaphore::new(COMMIT_BYTES_MAX))
    }
}

impl RemovalBudget {
    /// Waits until a record of the same size as this node's own fits. One that exceeds the budget gets all of it.
    pub(super) async fn share_for(&self, own: &StoredRecord) -> SemaphorePermit<'_> {
        let bytes = (own.encoded.len() + own.omitted_bytes as usize).min(COMMIT_BYTES_MAX);
        self.0.acquire_many(bytes as u32).await.expect("the semaphore is never closed")
    }
}

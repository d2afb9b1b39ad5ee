//! The write with which a home merges the siblings of a collection: see [`crate::heal::merge_siblings`].

use super::Replica;
use super::put::StoredWrite;
use gramme_core::{Context, Key, RequestId, Sibling, collection};
use gramme_wire::Reason;

impl Replica {
    /// Coordinates a write that replaces a collection's siblings with their merge, which changes nothing for readers. Returns `None` if
    /// there are no siblings to merge.
    pub(crate) async fn merge_siblings(
        &self,
        key: &Key,
        request: RequestId,
    ) -> Result<Option<StoredWrite>, Reason> {
        self.check_capacity()?;
        let row = self.row(key);
        let _lock = self.store.lock(&row).await;
        let local = self.store.latest(&row).await.map_err(|cause| self.refusal(cause))?;
        let local = self.drop_if_void(&row, local).await.map_err(|cause| self.refusal(cause))?;
        if self.has_snapshot(key) {
            return Err(Reason::Locked);
        }
        let dot = self.next_dot();
        let Some(merged) = collection::merge_siblings(local.record(), dot) else { return Ok(None) };
        // An import recognises its keys by the first half of the request id, so that half is kept.
        let request = RequestId(merged.request.0 ^ request.0 >> 64);
        let saw = Context::from_record(local.record(), None);
        let record = local.record().put(&saw, Sibling { request, author: self.node, ..merged });
        self.mint(row, &local, record, Vec::new(), dot, saw).map(Some)
    }
}

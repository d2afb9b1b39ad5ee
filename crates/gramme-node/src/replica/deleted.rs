//! Removes values that another region has deleted and forgotten: see [`crate::heal::regions::verify`].

use super::Replica;
use gramme_core::region::rules::without_deleted;
use gramme_core::{Context, Dot, Key, RequestId, Sibling, Stamp};
use gramme_wire::Reason;

impl Replica {
    /// Removes these siblings from a key's record, in a write that this home coordinates. Returns its dot, or `None` if the
    /// record has none of them.
    pub(crate) async fn remove_deleted(
        &self,
        key: &Key,
        dots: &[Dot],
        request: RequestId,
    ) -> Result<Option<Dot>, Reason> {
        self.check_capacity()?;
        let row = self.row(key);
        let _lock = self.store.lock(&row).await;
        let local = self.store.latest(&row).await.map_err(|cause| self.refusal(cause))?;
        let dot = self.next_dot();
        let tombstone = Sibling::tombstone(dot, Stamp::default(), request, self.node);
        let Some(record) = without_deleted(local.record(), dots, tombstone) else { return Ok(None) };
        self.mint(row, &local, record, Vec::new(), dot, Context::blind()).map(|_| Some(dot))
    }
}

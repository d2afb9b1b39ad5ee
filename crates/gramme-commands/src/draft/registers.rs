//! Writes a HyperLogLog in a form that merges with concurrent additions, such as those from the other side of a network partition.

use super::{Draft, Replaces};
use bytes::Bytes;
use gramme_core::record::Content;

impl Draft<'_> {
    /// Like [`Draft::edit`], for a new HyperLogLog that includes all registers of the key's current one.
    pub(crate) fn add_registers(&mut self, at: usize, value: Bytes) {
        // After an earlier SET or DEL, the write must still replace what other clients added before.
        let only_adds = self.changed(at).is_none_or(|change| {
            matches!(change.replaces, Replaces::TtlOnly(_) | Replaces::Registers)
                && change.sibling.content != Content::Tombstone
        });
        self.edit(at, value);
        if only_adds && let Some(change) = self.keys[at].as_ref().and_then(|key| self.changes.get_mut(key)) {
            change.replaces = Replaces::Registers;
        }
    }
}

//! Changes a HyperLogLog so that it merges with what the other side of a network partition adds.

use super::{Draft, Over};
use bytes::Bytes;
use gramme_core::record::Content;

impl Draft<'_> {
    /// Like [`Draft::edit`], for a HyperLogLog that has all registers of the key's value.
    pub(crate) fn add_registers(&mut self, at: usize, value: Bytes) {
        // After a SET or DEL of an earlier command, the write must still replace what others have added before.
        let only_adds = self.changed(at).is_none_or(|change| {
            matches!(change.over, Over::Same(_) | Over::Registers)
                && change.sibling.content != Content::Tombstone
        });
        self.edit(at, value);
        if only_adds && let Some(change) = self.keys[at].as_ref().and_then(|key| self.changes.get_mut(key)) {
            change.over = Over::Registers;
        }
    }
}

//! Takes back the changes of a command that fails, and leaves those of earlier commands.

use super::{Change, Draft, Pending};
use gramme_core::Key;
use std::collections::BTreeMap;

/// A state to which a draft can return.
pub(super) struct Checkpoint {
    /// For each key that has changed since, its change before that.
    before: BTreeMap<Key, Option<Change>>,
    pending: Pending,
}

impl Draft<'_> {
    /// Sets a checkpoint. The caller must end it with [`Draft::undo`] or [`Draft::keep_changes`]. Checkpoints nest.
    pub(crate) fn begin_undo(&mut self) {
        self.checkpoints.push(Checkpoint { before: BTreeMap::new(), pending: self.pending });
    }

    /// Returns to the last checkpoint.
    pub(crate) fn undo(&mut self) {
        let checkpoint = self.checkpoints.pop().expect("the caller has set a checkpoint");
        self.pending = checkpoint.pending;
        for (key, before) in checkpoint.before {
            match before {
                Some(change) => self.changes.insert(key, change),
                None => self.changes.remove(&key),
            };
        }
    }

    /// Drops the last checkpoint.
    pub(crate) fn keep_changes(&mut self) {
        let checkpoint = self.checkpoints.pop().expect("the caller has set a checkpoint");
        let Some(outer) = self.checkpoints.last_mut() else { return };
        for (key, before) in checkpoint.before {
            outer.before.entry(key).or_insert(before);
        }
    }

    /// Called before each change of a key.
    pub(super) fn save_for_undo(&mut self, key: &Key) {
        if let Some(checkpoint) = self.checkpoints.last_mut()
            && !checkpoint.before.contains_key(key)
        {
            checkpoint.before.insert(key.clone(), self.changes.get(key).cloned());
        }
    }
}

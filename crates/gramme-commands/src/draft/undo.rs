//! Rolls back the changes of a failed command, and keeps those of earlier commands.

use super::{Budget, Change, Draft, Pending};
use gramme_core::Key;
use std::collections::BTreeMap;

/// A state to which a draft can roll back.
pub(super) struct Checkpoint {
    /// For each key that has changed since, its change before that.
    before: BTreeMap<Key, Option<Change>>,
    pending: Pending,
    messages: usize,
    events: usize,
}

impl Draft<'_> {
    /// Sets a checkpoint. The caller must end it with [`Draft::undo`] or [`Draft::keep_changes`]. Checkpoints nest.
    pub(crate) fn begin_undo(&mut self) {
        let (pending, messages, events) = (self.pending, self.messages.len(), self.events.list.len());
        self.checkpoints.push(Checkpoint { before: BTreeMap::new(), pending, messages, events });
    }

    /// Sets a checkpoint and starts a fresh budget, independent of what earlier commands have written.
    pub(crate) fn begin_with_budget(&mut self, budget: Budget) {
        (self.budget, self.pending) = (budget, Pending::default());
        self.begin_undo();
    }

    pub(crate) fn changed_since_checkpoint(&self) -> impl Iterator<Item = (&Key, &Change)> {
        let keys = self.checkpoints.last().into_iter().flat_map(|checkpoint| checkpoint.before.keys());
        keys.filter_map(|key| self.changes.get_key_value(key))
    }

    pub(crate) fn has_published_since_checkpoint(&self) -> bool {
        self.checkpoints.last().is_some_and(|checkpoint| self.messages.len() > checkpoint.messages)
    }

    /// Rolls back to the last checkpoint.
    pub(crate) fn undo(&mut self) {
        let checkpoint = self.checkpoints.pop().expect("the caller has set a checkpoint");
        self.pending = checkpoint.pending;
        self.messages.truncate(checkpoint.messages);
        self.events.list.truncate(checkpoint.events);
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

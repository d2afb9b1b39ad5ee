//! Rolls back the changes of a failed command, and keeps those of earlier commands.

use super::{Budget, Change, Draft, Pending};
use gramme_core::Key;
use gramme_core::collection::{Edit, Kind};
use std::collections::BTreeMap;

/// A state to which a draft can roll back.
pub(super) struct Checkpoint {
    /// For each key that has changed since the checkpoint, the pending change that it had at the checkpoint.
    before: BTreeMap<Key, Saved>,
    pending: Pending,
    messages: usize,
    events: usize,
}

struct Saved {
    change: Option<Change>,
    /// Set while later commands have only appended edits. The saved edits are then a prefix of the current ones, and this is its length.
    /// `change` holds no copy of them, because copying them for each command would take quadratic time.
    shared_edits: Option<usize>,
}

fn edit_list(change: Option<&mut Change>) -> &mut Vec<Edit> {
    &mut change.and_then(|change| change.edits.as_mut()).expect("only a change with edits shares them").0.list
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

    /// Returns how many keys have changed since the checkpoint.
    pub(crate) fn changed_count(&self) -> usize {
        self.checkpoints.last().map_or(0, |checkpoint| checkpoint.before.len())
    }

    /// Returns the pending change that a key had at the checkpoint, if it has changed since. Its list of edits may be missing.
    pub(crate) fn change_at_checkpoint(&self, key: &Key) -> Option<&Change> {
        self.checkpoints.last()?.before.get(key)?.change.as_ref()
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
        for (key, Saved { mut change, shared_edits }) in checkpoint.before {
            let mut undone = self.changes.remove(&key);
            if let Some(count) = shared_edits {
                let list = edit_list(undone.as_mut());
                list.truncate(count);
                std::mem::swap(list, edit_list(change.as_mut()));
            }
            self.changes.extend(change.map(|change| (key, change)));
        }
    }

    /// Drops the last checkpoint, and keeps the changes made since.
    pub(crate) fn keep_changes(&mut self) {
        let checkpoint = self.checkpoints.pop().expect("the caller has set a checkpoint");
        let Some(outer) = self.checkpoints.last_mut() else { return };
        for (key, before) in checkpoint.before {
            outer.before.entry(key).or_insert(before);
        }
    }

    /// Saves a key's pending change in the last checkpoint. Must be called before each change of a key.
    pub(super) fn save_for_undo(&mut self, key: &Key) {
        let current = self.changes.get(key);
        let edits = current.and_then(|change| Some(&change.edits.as_ref()?.0));
        // The current edits may be about to be replaced, so each checkpoint that shares them needs its own copy.
        if let Some(edits) = edits {
            for saved in self.checkpoints.iter_mut().filter_map(|checkpoint| checkpoint.before.get_mut(key)) {
                if let Some(count) = saved.shared_edits.take() {
                    *edit_list(saved.change.as_mut()) = edits.list[..count].to_vec();
                    self.copied_edits += count;
                }
            }
        }
        if let Some(checkpoint) = self.checkpoints.last_mut()
            && !checkpoint.before.contains_key(key)
        {
            self.copied_edits += edits.map_or(0, |edits| edits.list.len());
            checkpoint.before.insert(key.clone(), Saved { change: current.cloned(), shared_edits: None });
        }
    }

    /// Like [`Draft::take_change`], but avoids copying the change's edits. If it has edits of this `kind`, the caller may only append to
    /// them, and must put the change back.
    pub(super) fn take_change_to_append(&mut self, at: usize, kind: Kind) -> Option<Change> {
        let key = self.keys[at].clone()?;
        let has_edits = |change: &Change| change.edits.as_ref().is_some_and(|(edits, _)| edits.kind == kind);
        if !self.changes.get(&key).is_some_and(has_edits) {
            return self.take_change(at);
        }
        let mut change = self.changes.remove(&key);
        if let Some(checkpoint) = self.checkpoints.last_mut() {
            checkpoint.before.entry(key).or_insert_with(|| {
                let list = std::mem::take(edit_list(change.as_mut()));
                let saved = Saved { change: change.clone(), shared_edits: Some(list.len()) };
                *edit_list(change.as_mut()) = list;
                saved
            });
        }
        self.charge_replacement(change.as_ref(), 0);
        change
    }

    /// Returns how many edits have been copied for checkpoints since the last call.
    pub(crate) fn take_copied_edits(&mut self) -> usize {
        std::mem::take(&mut self.copied_edits)
    }
}

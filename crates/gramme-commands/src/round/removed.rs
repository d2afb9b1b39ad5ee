//! Finds what commands have removed: the keys for the audit log, and the elements that a blocking command pops.

use super::program::Step;
use super::{Program, Round};
use crate::new_sibling;
use gramme_core::collection::{self, EditOp, elements_of};
use gramme_core::{Content, Key, Sibling};
use gramme_wire::transact::Taken;

impl<P> Round<'_, '_, P> {
    /// Returns the keys of buckets with `audit=deletes` that have lost their value since the checkpoint.
    pub(super) fn audited_deletes(&self) -> impl Iterator<Item = &Key> {
        let now_ms = self.conditions.now_ms;
        let had_value = move |key: &Key| match self.draft.change_at_checkpoint(key) {
            Some(earlier) => earlier.sibling.is_live(now_ms),
            None => !self.values.was_missing(key, now_ms),
        };
        let is_audited = |key: &Key| self.conditions.settings_for(key).audits_deletes;
        let gone =
            self.draft.changed_since_checkpoint().filter(move |(_, change)| !change.sibling.is_live(now_ms));
        gone.map(|(key, _)| key).filter(move |key| is_audited(key) && had_value(key))
    }

    /// Returns the values of a blocking command's keys before it runs.
    pub(super) fn blocked_on(&mut self, program: &Program) -> Vec<(Key, Option<Sibling>)> {
        let keys = program.steps.iter().filter(|_| program.run().is_blocking).flat_map(Step::keys);
        let before = keys.map(|key| (key.clone(), self.draft.peek(key).cloned())).collect();
        self.values.take_failure();
        before
    }

    /// Returns the elements that were popped from these keys. Omits an element that was moved to another key, since it cannot get lost on
    /// its way to the client.
    pub(super) fn taken(&mut self, before: Vec<(Key, Option<Sibling>)>) -> Option<Taken> {
        let nothing = new_sibling(Content::Tombstone, 0, 0);
        let mut changed = before.into_iter().filter_map(|(key, before)| {
            let after = self.draft.change_of(&key)?;
            let edits = collection::difference(before.as_ref().unwrap_or(&nothing), &after.sibling)?;
            (!edits.list.is_empty()).then_some((key, before, edits))
        });
        let ((key, before, edits), None) = (changed.next()?, changed.next()) else { return None };
        let elements = elements_of(before.as_ref()?)?;
        let gone = edits.list.into_iter().map(|edit| {
            let value = elements.get(&edit.name).filter(|_| edit.to == EditOp::Remove)?;
            Some((edit.name, value))
        });
        Some(Taken { key, kind: edits.kind, elements: gone.collect::<Option<_>>()? })
    }
}

//! Reads and edits the elements of collections in a draft.

use super::{Change, Draft, Expires, Replaces, new_sibling};
use gramme_core::collection::{self, Edit, EditError, EditOp, Edits, Elements, Kind, elements_of};
use gramme_core::record::Content;
use gramme_core::{Dot, Stamp};
use std::sync::Arc;

impl Draft<'_> {
    /// Returns the elements of the collection at a key, which are empty if the key is missing.
    pub(crate) fn members(&self, at: usize, kind: Kind) -> Result<Arc<Elements>, EditError> {
        let Some(elements) = self.current(at).sibling() else { return Ok(Arc::new(Elements::new(kind))) };
        elements_of(elements).filter(|elements| elements.kind() == kind).cloned().ok_or(EditError::WrongKind)
    }

    /// Like [`Draft::edit_members`], for a command that in Redis leaves an element alone which already has its value.
    pub(crate) fn add_members(&mut self, at: usize, kind: Kind, list: Vec<Edit>) -> Result<(), EditError> {
        let members = self.members(at, kind)?;
        let is_present = |edit: &Edit| matches!(&edit.to, EditOp::Value(value) if members.get(&edit.name).as_ref() == Some(value));
        let has_changed = !list.iter().all(is_present);
        drop(members);
        self.rewrite(at, |draft| (draft.edit_members(at, kind, list), has_changed))
    }

    /// Edits elements of a collection, and keeps its other elements and its expiry.
    pub(crate) fn edit_members(&mut self, at: usize, kind: Kind, list: Vec<Edit>) -> Result<(), EditError> {
        let mut members = self.members(at, kind)?;
        if self.charge_edits(&list).is_err() {
            // The draft will be discarded.
            return Ok(());
        }
        let changed = Arc::make_mut(&mut members);
        for edit in &list {
            changed.edit(edit, Dot::default(), Stamp::default(), None).map_err(EditError::NoSum)?;
        }
        let existing = self.current(at).sibling().cloned();
        let before = self.take_change_to_append(at, kind);
        let exists = existing.is_some();
        let mut sibling =
            existing.unwrap_or_else(|| new_sibling(Content::Tombstone, self.now_ms(), self.ttl_ms));
        collection::fill(&mut sibling, members);
        let new = |list| Edits { kind, clears: false, list };
        let (replaces, edits, expires) = match before {
            None => (Replaces::ReadValue, new(list), Expires::AsBefore),
            Some(Change { edits: Some((mut edits, expires)), replaces, .. }) if edits.kind == kind => {
                edits.list.extend(list);
                // A collection that became empty starts afresh, and so does its TTL.
                (replaces, edits, if exists { expires } else { Expires::Changed })
            }
            // An earlier command has changed only the TTL.
            Some(Change { replaces: Replaces::TtlOnly(_), .. }) if exists => {
                (Replaces::ReadValue, new(list), Expires::Changed)
            }
            // An earlier command has deleted the key. Increments stay increments, so that concurrent ones add up with them.
            Some(Change { replaces, .. }) if !exists => {
                (replaces, Edits { kind, clears: true, list }, Expires::AsBefore)
            }
            // An earlier command has replaced the entire value.
            Some(Change { replaces, .. }) => {
                let list = collection::to_edits(&sibling).map_or_else(Vec::new, |all| all.list);
                (replaces, Edits { kind, clears: true, list }, Expires::AsBefore)
            }
        };
        self.change_members(at, sibling, replaces, (edits, expires));
        Ok(())
    }
}

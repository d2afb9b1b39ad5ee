//! Reads and edits the elements of collections in a draft.

use super::{Change, Draft, Expires, Precondition, new_sibling};
use gramme_core::collection::{self, Edit, EditError, Edits, Elements, Kind, elements_of};
use gramme_core::record::Content;
use gramme_core::{Dot, Stamp};
use std::sync::Arc;

/// The part of a collection that a command's edits depend on. The command reruns if another client changes that part concurrently.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum ReadSet {
    Nothing,
    /// The elements that the command changes.
    Named,
    /// The changed elements and their positions. The first is at this index, and the others follow it. With a negative index, positions
    /// count backwards from the end.
    Index(i64),
    All,
}

impl ReadSet {
    /// Returns `self` if the command found as many elements as it wanted. Otherwise returns `All`, because the result also depends on there
    /// being no further elements.
    pub(crate) fn if_found(self, found: usize, wanted: usize) -> ReadSet {
        if found == wanted { self } else { ReadSet::All }
    }
}

impl Draft<'_> {
    /// Returns the elements of the collection at a key, which are empty if the key is missing.
    pub(crate) fn members(&self, at: usize, kind: Kind) -> Result<Arc<Elements>, EditError> {
        let Some(elements) = self.current(at).sibling() else { return Ok(Arc::new(Elements::new(kind))) };
        elements_of(elements).filter(|elements| elements.kind() == kind).cloned().ok_or(EditError::WrongKind)
    }

    /// Edits elements of a collection, and keeps its other elements and its expiry.
    pub(crate) fn edit_members(
        &mut self,
        at: usize,
        kind: Kind,
        list: Vec<Edit>,
        read_set: ReadSet,
    ) -> Result<(), EditError> {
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
        let required = match read_set {
            _ if self.is_script => Precondition::Unchanged,
            ReadSet::Nothing => Precondition::Anything,
            ReadSet::Named if before.is_none() => Precondition::Elements(None),
            ReadSet::Index(index) if before.is_none() => Precondition::Elements(Some(index)),
            _ => Precondition::Unchanged,
        };
        let exists = existing.is_some();
        let uses_bucket_ttl = before.as_ref().map_or(existing.is_none(), |change| change.uses_bucket_ttl);
        let mut sibling =
            existing.unwrap_or_else(|| new_sibling(Content::Tombstone, self.now_ms(), self.ttl_ms));
        collection::fill(&mut sibling, members);
        let new = |list| Edits { kind, clears: false, list };
        let (precondition, edits, expires) = match before {
            None => (required, new(list), Expires::AsBefore),
            Some(Change { edits: Some((mut edits, expires)), precondition, .. }) if edits.kind == kind => {
                let has_read =
                    required != Precondition::Anything || matches!(precondition, Precondition::Elements(_));
                let precondition =
                    if has_read && !edits.clears { Precondition::Unchanged } else { precondition };
                edits.list.extend(list);
                // A collection that became empty starts afresh, and so does its TTL.
                (precondition, edits, if exists { expires } else { Expires::Changed })
            }
            // An earlier command has changed only the TTL.
            Some(Change { precondition: Precondition::TtlOnly(_), .. }) if exists => {
                (required, new(list), Expires::Changed)
            }
            // An earlier command has deleted the key. Increments stay increments, so that concurrent ones add up with them.
            Some(Change { precondition, .. }) if !exists => {
                (precondition, Edits { kind, clears: true, list }, Expires::AsBefore)
            }
            // An earlier command has replaced the entire value.
            Some(Change { precondition, .. }) => {
                let list = collection::to_edits(&sibling).map_or_else(Vec::new, |all| all.list);
                (precondition, Edits { kind, clears: true, list }, Expires::AsBefore)
            }
        };
        self.change_members(at, sibling, uses_bucket_ttl, precondition, (edits, expires));
        Ok(())
    }
}

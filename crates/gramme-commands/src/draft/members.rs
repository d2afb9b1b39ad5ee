//! Reads and edits the elements of collections in a draft.

use super::{Change, Draft, Expires, Over, new_sibling};
use gramme_core::collection::{self, Edit, Edits, Elements, Kind, Unchanged, elements_of};
use gramme_core::record::Content;
use gramme_core::{Dot, Stamp};
use std::sync::Arc;

/// What a command's edits of a collection depend on. It reruns if another client changes that concurrently.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum ReliesOn {
    Nothing,
    /// The elements that it changes.
    Named,
    /// Those elements and their positions: the first has this index, and the others follow. A negative index counts from the end,
    /// backwards.
    Index(i64),
    All,
}

impl ReliesOn {
    /// Returns `self` if the command found as many elements as it wanted. Otherwise it also depends on there being no more.
    pub(crate) fn if_found(self, found: usize, wanted: usize) -> ReliesOn {
        if found == wanted { self } else { ReliesOn::All }
    }
}

impl Draft<'_> {
    /// Returns the elements of the collection at a key, which are empty if the key is missing.
    pub(crate) fn members(&self, at: usize, kind: Kind) -> Result<Arc<Elements>, Unchanged> {
        let Some(held) = self.current(at).sibling() else { return Ok(Arc::new(Elements::new(kind))) };
        elements_of(held).filter(|held| held.kind() == kind).cloned().ok_or(Unchanged::WrongKind)
    }

    /// Edits elements of a collection. Its other elements and its expiry stay.
    pub(crate) fn edit_members(
        &mut self,
        at: usize,
        kind: Kind,
        list: Vec<Edit>,
        relies: ReliesOn,
    ) -> Result<(), Unchanged> {
        let mut members = self.members(at, kind)?;
        if self.charge_edits(&list).is_err() {
            // The draft will be discarded.
            return Ok(());
        }
        let changed = Arc::make_mut(&mut members);
        for edit in &list {
            changed.edit(edit, Dot::default(), Stamp::default(), None).map_err(Unchanged::NoSum)?;
        }
        let held = self.current(at).sibling().cloned();
        let before = self.take_change(at);
        let over_found = match relies {
            _ if self.is_script => Over::Unchanged,
            ReliesOn::Nothing => Over::Anything,
            ReliesOn::Named if before.is_none() => Over::Elements(None),
            ReliesOn::Index(index) if before.is_none() => Over::Elements(Some(index)),
            _ => Over::Unchanged,
        };
        let is_there = held.is_some();
        let by_bucket = before.as_ref().map_or(held.is_none(), |change| change.by_bucket);
        let mut sibling = held.unwrap_or_else(|| new_sibling(Content::Tombstone, self.now_ms(), self.ttl_ms));
        collection::fill(&mut sibling, members);
        let new = |list| Edits { kind, clears: false, list };
        let (over, edits, expires) = match before {
            None => (over_found, new(list), Expires::AsBefore),
            Some(Change { edits: Some((mut edits, expires)), over, .. }) if edits.kind == kind => {
                let relies = over_found != Over::Anything || matches!(over, Over::Elements(_));
                let over = if relies && !edits.clears { Over::Unchanged } else { over };
                edits.list.extend(list);
                // A collection that became empty starts afresh, and so does its TTL.
                (over, edits, if is_there { expires } else { Expires::Changed })
            }
            // An earlier command has changed only the TTL.
            Some(Change { over: Over::Same(_), .. }) if is_there => (over_found, new(list), Expires::Changed),
            // An earlier command has replaced the entire value.
            Some(Change { over, .. }) => {
                let list = collection::whole(&sibling).map_or_else(Vec::new, |whole| whole.list);
                (over, Edits { kind, clears: true, list }, Expires::AsBefore)
            }
        };
        self.change_members(at, sibling, by_bucket, over, (edits, expires));
        Ok(())
    }
}

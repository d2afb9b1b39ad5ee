//! What a write changes in a collection.

use super::{Elements, Kind, entries};
use alloc::vec::Vec;
use bytes::Bytes;

/// A change to one element.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Edit {
    /// The field, the member, or the name of an item.
    pub name: Bytes,
    pub to: EditOp,
}

impl Edit {
    /// Returns a deep copy. Otherwise an element that stays in memory would keep a whole socket buffer alive.
    pub(super) fn detached(&self) -> Edit {
        let copy = |bytes: &Bytes| Bytes::copy_from_slice(bytes);
        match &self.to {
            EditOp::Remove => self.clone(),
            EditOp::Value(value) => Edit { name: copy(&self.name), to: EditOp::Value(copy(value)) },
            EditOp::Sum(_) | EditOp::Expire(_) => Edit { name: copy(&self.name), to: self.to.clone() },
        }
    }
}

/// The new state of an element.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum EditOp {
    Value(Bytes),
    /// Adds this number to the value. Concurrent additions on several nodes all count.
    Sum(i64),
    /// Sets when a field of a hash expires, in Unix milliseconds; 0 means never.
    Expire(u64),
    Remove,
}

/// The edits of one write.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Edits {
    pub kind: Kind,
    /// Whether to clear the key first, whatever its type.
    pub clears: bool,
    /// In a hash, an edit first removes its field if that has expired, and an empty list removes all expired fields.
    pub list: Vec<Edit>,
}

impl Edits {
    /// Returns the edits that overwrite a key with a collection.
    pub fn replace_with(elements: &Elements) -> Edits {
        let values = elements.iter().map(|(name, value)| (name, EditOp::Value(value)));
        let ttls = elements.expiries().map(|(name, at_ms)| (name, EditOp::Expire(at_ms)));
        let list = values.chain(ttls).map(|(name, to)| Edit { name: name.clone(), to }).collect();
        Edits { kind: elements.kind(), clears: true, list }
    }

    /// Returns the edits that remove the expired fields of a hash.
    pub fn remove_expired() -> Edits {
        Edits { kind: Kind::Hash, clears: false, list: Vec::new() }
    }

    /// Whether the edits only remove elements. An edit of a stream's header is allowed too, because the header counts the removals.
    pub fn only_remove(&self) -> bool {
        self.list.iter().all(|edit| {
            edit.to == EditOp::Remove || self.kind == Kind::Stream && edit.name == entries::HEADER_NAME
        })
    }
}

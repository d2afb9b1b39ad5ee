//! The operation of a client's write, and what the coordinator must know about each kind.

use bytes::Bytes;
use gramme_core::collection::{EditOp, Edits, Kind};
use gramme_core::hlc::Stamp;
use gramme_core::record::Content;

/// What a [`Put`](crate::Put) does to its key.
///
/// `Add` and `Edit` apply the put's time to live if they create the key. An existing key keeps its own, unless
/// `sets_ttl` is true.
#[derive(Clone, Debug, PartialEq)]
pub enum Op {
    /// Stores a value.
    Set(Bytes),
    /// Stores a tombstone.
    Delete {
        /// The kind of collection that the client found under the key. The first home then coordinates the delete,
        /// because it has all elements that the client has seen.
        collection: Option<Kind>,
    },
    /// Changes only the time to live of the value that was written at `stamp`. The write takes the same stamp, so it
    /// hides no newer value.
    SetTtl {
        stamp: Stamp,
        /// The value as the client read it; empty for a collection.
        value: Bytes,
    },
    /// Immediately expires the value that was written at `stamp`, by storing a tombstone with that stamp.
    Expire { stamp: Stamp },
    /// Adds to a counter.
    Add {
        by: i64,
        /// Whether the addition is *named*: the counter remembers the put's request id, so that retries are deduplicated.
        named: bool,
        sets_ttl: bool,
        /// The result, if the sender has computed it. Without it, a retry of an unnamed addition cannot recognise its first attempt.
        expected_sum: Option<i64>,
    },
    /// Changes elements of a collection.
    Edit { edits: Edits, sets_ttl: bool },
    /// Stores a HyperLogLog that already includes the registers of the value in the put's context. Readers merge it with concurrent
    /// HyperLogLogs. Only rounds send this operation.
    AddRegisters(Bytes),
}

impl Op {
    /// Returns an unnamed addition that keeps the time to live.
    pub fn add(by: i64) -> Op {
        Op::Add { by, named: false, sets_ttl: false, expected_sum: None }
    }

    /// Returns a change of a collection that keeps the time to live.
    pub fn edit(edits: Edits) -> Op {
        Op::Edit { edits, sets_ttl: false }
    }

    /// Whether the operation goes to the key's first home, which applies such operations one at a time.
    pub fn needs_first_home(&self) -> bool {
        match self {
            Op::Set(_)
            | Op::AddRegisters(_)
            | Op::SetTtl { .. }
            | Op::Expire { .. }
            | Op::Delete { collection: None } => false,
            Op::Add { .. } | Op::Edit { .. } | Op::Delete { collection: Some(_) } => true,
        }
    }

    /// Whether the coordinator always reads a majority of the homes first, because the reply depends on earlier writes.
    pub fn reads_first(&self) -> bool {
        match self {
            Op::Add { .. } => true,
            Op::Set(_)
            | Op::AddRegisters(_)
            | Op::Delete { .. }
            | Op::SetTtl { .. }
            | Op::Expire { .. }
            | Op::Edit { .. } => false,
        }
    }

    /// Whether the operation may be sent to a second coordinator. An unnamed addition would count twice, and so would
    /// any addition to an element of a collection.
    pub fn is_repeatable(&self) -> bool {
        match self {
            Op::Set(_) | Op::AddRegisters(_) | Op::Delete { .. } | Op::SetTtl { .. } | Op::Expire { .. } => {
                true
            }
            Op::Add { named, .. } => *named,
            Op::Edit { edits, .. } => !edits.list.iter().any(|edit| matches!(edit.to, EditOp::Sum(_))),
        }
    }

    /// Whether the operation stores a tombstone.
    pub fn is_delete(&self) -> bool {
        match self {
            Op::Delete { .. } | Op::Expire { .. } => true,
            Op::Set(_) | Op::AddRegisters(_) | Op::SetTtl { .. } | Op::Add { .. } | Op::Edit { .. } => false,
        }
    }

    /// Whether the operation may need more space.
    pub fn may_grow(&self) -> bool {
        match self {
            Op::Edit { edits, .. } => edits.list.iter().any(|edit| edit.to != EditOp::Remove),
            Op::Set(_) | Op::AddRegisters(_) | Op::Add { .. } => true,
            Op::Delete { .. } | Op::SetTtl { .. } | Op::Expire { .. } => false,
        }
    }

    /// Whether the operation edits or deletes a collection.
    pub fn is_for_collection(&self) -> bool {
        matches!(self, Op::Edit { .. } | Op::Delete { collection: Some(_) })
    }

    /// Whether the operation removes elements that its client has seen in a collection.
    pub fn removes_elements(&self) -> bool {
        match self {
            Op::Delete { collection } => collection.is_some(),
            // A TTL replaces the earlier ones, and needs its field.
            Op::Edit { edits, .. } => {
                edits.list.iter().any(|edit| matches!(edit.to, EditOp::Remove | EditOp::Expire(_)))
            }
            Op::Set(_) | Op::AddRegisters(_) | Op::SetTtl { .. } | Op::Expire { .. } | Op::Add { .. } => {
                false
            }
        }
    }

    /// Whether the operation is known to drop all elements of a collection.
    pub fn clears_collection(&self) -> bool {
        match self {
            Op::Delete { collection } => collection.is_some(),
            Op::Edit { edits, .. } => edits.clears,
            Op::Set(_) | Op::AddRegisters(_) | Op::SetTtl { .. } | Op::Expire { .. } | Op::Add { .. } => {
                false
            }
        }
    }

    /// Returns the changes to a collection, if this is an `Edit`.
    pub fn edits(&self) -> Option<&Edits> {
        if let Op::Edit { edits, .. } = self { Some(edits) } else { None }
    }

    /// Returns the stamp that the write inherits from an earlier one. All other writes get a new stamp.
    pub fn kept_stamp(&self) -> Option<Stamp> {
        match self {
            Op::SetTtl { stamp, .. } | Op::Expire { stamp } => Some(*stamp),
            Op::Set(_) | Op::AddRegisters(_) | Op::Delete { .. } | Op::Add { .. } | Op::Edit { .. } => None,
        }
    }

    /// Returns the content that travels with the write. For `Add` and `Edit` the coordinator stores the result instead.
    pub fn content(&self) -> Content {
        match self {
            Op::Set(value) | Op::AddRegisters(value) | Op::SetTtl { value, .. } => {
                Content::Value(value.clone())
            }
            Op::Delete { .. } | Op::Expire { .. } => Content::Tombstone,
            Op::Add { expected_sum: Some(sum), .. } => Content::Value(sum.to_string().into()),
            Op::Add { expected_sum: None, .. } | Op::Edit { .. } => Content::Value(Bytes::new()),
        }
    }

    /// Returns the length of the value that the write stores verbatim.
    pub fn value_len(&self) -> usize {
        match self {
            Op::Set(value) | Op::AddRegisters(value) | Op::SetTtl { value, .. } => value.len(),
            Op::Add { expected_sum, .. } => expected_sum.map_or(0, |sum| sum.to_string().len()),
            Op::Delete { .. } | Op::Expire { .. } | Op::Edit { .. } => 0,
        }
    }
}

/// The operation that replaces whatever a key holds with this content.
impl From<Content> for Op {
    fn from(content: Content) -> Op {
        match content {
            Content::Value(value) => Op::Set(value),
            Content::Tombstone => Op::Delete { collection: None },
            Content::Elements(elements) => Op::edit(Edits::replace_with(&elements)),
        }
    }
}

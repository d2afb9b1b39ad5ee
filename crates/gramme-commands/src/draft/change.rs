//! The combined change that commands have made to one key.

use bytes::Bytes;
use gramme_core::collection::{Edit, EditOp, Edits};
use gramme_core::record::{Content, Sibling};
use gramme_core::{Clock, Context, Dot, Key, NodeId, RequestId, Stamp, counter, watch};
use gramme_wire::{Op, Put, Reason};

/// The new content of a key.
#[derive(Clone, Debug, PartialEq)]
pub struct Change {
    /// Only the content, TTL, content type and metadata matter. The TTL counts from the stamp.
    pub sibling: Sibling,
    pub replaces: Replaces,
    /// Set if the commands only add to a counter, and perhaps change its TTL.
    pub sum: Option<Sum>,
    /// Set if the commands have changed elements of a collection.
    pub edits: Option<(Edits, Expires)>,
    /// Whether the commands have only rewritten what the key had: see [`gramme_core::watch`].
    pub is_no_op: bool,
}

/// Whether commands have changed a collection's TTL.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Expires {
    AsBefore,
    Changed,
}

/// What commands have added to a counter.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Sum {
    pub by: i64,
    /// Whether the commands have also changed the counter's TTL.
    pub expires: bool,
}

impl Change {
    /// Checks the change against the bucket's value size limit and the limits on collections. Removing elements is always allowed.
    pub fn check_size(&self, max: u64) -> Result<(), Reason> {
        let check = |bytes: usize| match bytes as u64 {
            bytes if bytes > max => Err(Reason::ValueTooLarge { bytes, max }),
            _ => Ok(()),
        };
        let mut edits =
            self.edits.iter().flat_map(|(edits, _)| &edits.list).filter(|edit| edit.to != EditOp::Remove);
        let grows = self.edits.as_ref().is_some_and(|(edits, _)| !edits.only_remove());
        edits.try_for_each(|Edit { name, to }| match to {
            EditOp::Value(value) => check(name.len().max(value.len())),
            EditOp::Sum(_) | EditOp::Expire(_) | EditOp::Remove => check(name.len()),
        })?;
        match &self.sibling.content {
            Content::Value(value) => check(value.len()),
            Content::Elements(elements) if grows => elements
                .check_size()
                .map_err(|too_large| Reason::Invalid(format!("{too_large}: remove some elements"))),
            Content::Tombstone | Content::Elements(_) => Ok(()),
        }
    }

    /// Returns about how many edits the change's write has.
    pub fn edited_elements(&self) -> usize {
        match (&self.edits, &self.sibling.content) {
            (Some((edits, _)), _) => edits.list.len(),
            (None, Content::Elements(elements)) if !matches!(self.replaces, Replaces::TtlOnly(_)) => {
                elements.len()
            }
            (None, _) => 0,
        }
    }

    /// Returns the write that stores this change under the key's lock. `clock` covers what the commands have seen of the key.
    pub fn into_put(self, key: Key, request: RequestId, clock: Clock) -> Put {
        let Change { sibling, replaces, sum, edits, is_no_op } = self;
        let no_op = is_no_op.then_some((Bytes::from_static(watch::UNCHANGED), Bytes::new()));
        let value = if let Content::Value(value) = &sibling.content { value.clone() } else { Bytes::new() };
        let op = match (edits, &sibling.content, sum, replaces) {
            (Some((edits, expires)), ..) => Op::Edit { edits, sets_ttl: expires == Expires::Changed },
            (None, Content::Tombstone, ..) => Op::Delete { collection: None },
            (None, _, Some(Sum { by, expires }), _) => {
                Op::Add { by, named: false, sets_ttl: expires, expected_sum: counter::parse_integer(&value) }
            }
            (None, _, None, Replaces::TtlOnly(stamp)) => Op::SetTtl { stamp, value },
            (None, _, None, Replaces::Registers) => Op::AddRegisters(value),
            (None, content, None, _) => Op::from(content.clone()),
        };
        Put {
            ttl_ms: Some(sibling.ttl_ms),
            expires_ms: sibling.expires_ms().filter(|_| op.kept_stamp().is_none()),
            content_type: sibling.content_type,
            meta: sibling
                .meta
                .into_iter()
                .filter(|(name, _)| !name.starts_with(b"\0"))
                .chain(no_op)
                .collect(),
            context: (replaces != Replaces::Nothing).then(|| Context { clock, ..Context::blind() }),
            ..Put::with_op(key, op, request)
        }
    }
}

/// What a change replaces.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Replaces {
    /// No value: the change adds a sibling.
    Nothing,
    /// Any value.
    Anything,
    /// The value that was read. Concurrent writes survive.
    ReadValue,
    /// Changes only the TTL of the value with this stamp. The stamp stays the same, so a concurrent write is newer, and wins.
    TtlOnly(Stamp),
    /// Like `ReadValue`, but for a HyperLogLog whose new value includes all registers that were read, so that it can merge with concurrent
    /// additions.
    Registers,
}

/// Creates the sibling for a key's new content.
pub fn new_sibling(content: Content, now_ms: u64, ttl_ms: u64) -> Sibling {
    Sibling {
        dot: Dot::default(),
        checksum: 0,
        content,
        stamp: Stamp::from_ms(now_ms),
        request: RequestId::default(),
        author: NodeId::default(),
        ttl_ms,
        content_type: Bytes::new(),
        meta: Vec::new(),
    }
}

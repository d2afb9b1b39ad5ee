//! One version of a key: its content, and who wrote it when.

use super::Spent;
use crate::collection::Elements;
use crate::hlc::Stamp;
use crate::id::{Dot, NodeId, RequestId};
use alloc::sync::Arc;
use alloc::vec::Vec;
use bytes::Bytes;

/// What a write stored.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Content {
    /// A value: these bytes.
    Value(Bytes),
    /// No value. A delete is a write with a dot of its own.
    Tombstone,
    /// A collection with at least one element.
    Elements(Arc<Elements>),
}

impl Content {
    pub(super) fn bytes(&self) -> usize {
        match self {
            Content::Value(value) => value.len(),
            Content::Tombstone => 0,
            Content::Elements(elements) => elements.bytes() as usize,
        }
    }
}

/// One version of a key: the outcome of one write that no later write has replaced.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Sibling {
    /// The write's unique id.
    pub dot: Dot,
    pub content: Content,
    /// The hybrid time at which the coordinator accepted the write. A write that only changes a value's TTL, and the tombstone that
    /// replaces an expired value, keep the value's stamp. Dots, not stamps, decide which write replaced which.
    pub stamp: Stamp,
    /// The client's id for the write, which its retries share.
    pub request: RequestId,
    /// [`checksum`] of the content, made by the coordinator and checked by every reader and repairer.
    pub checksum: u64,
    /// The node that coordinated the write. It is informational; nodes never order writes by it.
    pub author: NodeId,
    /// Milliseconds after `stamp` at which a value expires and reads as a tombstone; 0 means never.
    pub ttl_ms: u64,
    /// The content type that the client gave; empty if it gave none.
    pub content_type: Bytes,
    /// The client's metadata: names and values, in its order.
    pub meta: Vec<(Bytes, Bytes)>,
}

/// Returns the checksum of a content. The coordinator computes it, and every reader checks it.
pub fn checksum(content: &Content) -> u64 {
    match content {
        Content::Value(value) => xxhash_rust::xxh3::xxh3_64(value),
        Content::Tombstone => 0,
        Content::Elements(elements) => elements.checksum(),
    }
}

impl Sibling {
    /// Returns a tombstone without metadata.
    pub fn tombstone(dot: Dot, stamp: Stamp, request: RequestId, author: NodeId) -> Sibling {
        Sibling {
            dot,
            checksum: checksum(&Content::Tombstone),
            content: Content::Tombstone,
            stamp,
            request,
            author,
            ttl_ms: 0,
            content_type: Bytes::new(),
            meta: Vec::new(),
        }
    }

    /// Returns the value, unless the sibling is a tombstone, a collection, or expired.
    pub fn live_value(&self, now_ms: u64) -> Option<&Bytes> {
        match &self.content {
            Content::Value(value) if !self.expired(now_ms) => Some(value),
            _ => None,
        }
    }

    /// Whether the sibling is an unexpired value or collection.
    pub fn is_live(&self, now_ms: u64) -> bool {
        self.content != Content::Tombstone && !self.expired(now_ms)
    }

    /// Returns when the sibling expires, in milliseconds since 1970.
    pub fn expires_ms(&self) -> Option<u64> {
        (self.ttl_ms > 0).then(|| self.stamp.ms().saturating_add(self.ttl_ms))
    }

    /// Whether the sibling has expired. That depends only on the stored stamp, so it is the same on every replica.
    pub fn expired(&self, now_ms: u64) -> bool {
        self.expires_ms().is_some_and(|at| at <= now_ms)
    }

    /// Whether homes may treat the sibling as deleted: it is a tombstone, or a value that expired at `past_ms` or
    /// earlier.
    pub fn is_dead(&self, past_ms: u64) -> bool {
        self.content == Content::Tombstone || self.expired(past_ms)
    }

    /// Returns what a record remembers of this write once it is overwritten.
    pub fn spent(&self) -> Spent {
        let Sibling { request, checksum, stamp, .. } = *self;
        Spent { request, checksum, stamp, sequence: 0, was_read: true }
    }

    /// Whether a record need not remember that this write has overwritten another. That holds for two blind SETs in the order of their
    /// stamps: a late copy of the older one loses to this write, and to all later ones. It also holds for a write with a change id.
    pub(crate) fn forgets(&self, overwritten: RequestId, stamp: Stamp) -> bool {
        overwritten.is_change()
            || self.request.is_blind_set() && overwritten.is_blind_set() && stamp < self.stamp
    }

    /// Whether the sibling comes from an attempt at this write.
    pub(crate) fn is_attempt_at(&self, request: RequestId, checksum: u64) -> bool {
        self.request == request && self.checksum == checksum
    }

    /// Whether the content is what its coordinator wrote.
    pub fn verifies(&self) -> bool {
        checksum(&self.content) == self.checksum
    }

    pub(crate) fn set_content(&mut self, content: Content) {
        self.checksum = checksum(&content);
        self.content = content;
    }

    /// Sets when the sibling expires, in milliseconds since 1970; 0 means never.
    pub(crate) fn set_expiry(&mut self, expiry: u64) {
        self.ttl_ms = if expiry == 0 { 0 } else { expiry.saturating_sub(self.stamp.ms()).max(1) };
    }

    /// Returns the metadata without the internal entries.
    pub(crate) fn client_meta(&self) -> impl Iterator<Item = &(Bytes, Bytes)> {
        self.meta.iter().filter(|(name, _)| !name.starts_with(b"\0"))
    }

    /// Replaces or removes an internal metadata entry.
    pub(crate) fn set_meta(&mut self, name: &'static [u8], value: Option<Bytes>) {
        self.meta.retain(|(other, _)| other != name);
        self.meta.extend(value.map(|value| (Bytes::from_static(name), value)));
    }

    pub(crate) fn meta(&self, name: &[u8]) -> Option<&Bytes> {
        self.meta.iter().find(|(other, _)| other == name).map(|(_, value)| value)
    }
}

//! Builds what a coordinator sends to the other homes after storing a write.

use crate::store::StoredRecord;
use bytes::Bytes;
use gramme_core::codec::{Mark, Writer, mark_of};
use gramme_core::collection::{Changes, Elements};
use gramme_core::limits::{BULK_FROM, COLLECTION_SENT_BYTES_MAX};
use gramme_core::{Frontier, Key, NodeId};
use gramme_wire::PeerRequest;
use std::sync::Arc;

/// A write in the form in which it is replicated.
#[derive(Clone)]
pub(crate) struct Sent {
    /// The record, with summaries in place of large collections. If the previous record had no large collection, the elements are included,
    /// up to a size limit.
    pub(crate) record: Bytes,
    /// The mark of the previous record, if that record had exactly one sibling.
    pub(crate) after: Option<Mark>,
    /// What the write has changed in a large collection, unless that is so much that the other homes should fetch it page by page.
    pub(crate) changes: Bytes,
}

impl Sent {
    pub(super) fn new(stored: &StoredRecord, before: &StoredRecord) -> Sent {
        let olds: Vec<&Arc<Elements>> = before.large_collections().collect();
        Sent { after: mark_of(&before.encoded), ..Sent::since(stored, &olds) }
    }

    /// Builds what a node needs that has these states of the key's large collections.
    pub(crate) fn since(stored: &StoredRecord, olds: &[&Arc<Elements>]) -> Sent {
        let mut changes = Writer::new();
        for new in stored.large_collections().filter(|new| !olds.contains(new)) {
            let nearest = match olds[..] {
                [] if new.len() >= BULK_FROM => None,
                [] => return Sent::without_delta(stored.encode_with_elements(COLLECTION_SENT_BYTES_MAX)),
                [only] => Some(only),
                _ => olds.iter().copied().min_by_key(|old| new.differences(old).count()),
            };
            nearest.into_iter().for_each(|old| Changes::write(&mut changes, old, new, BULK_FROM));
        }
        let changes =
            if changes.len() > COLLECTION_SENT_BYTES_MAX { Bytes::new() } else { changes.into_bytes() };
        Sent { record: stored.encoded.clone(), after: None, changes }
    }

    /// Returns the request to merge the record, for a home or for the fallback that takes the place of `hint_for`.
    pub(crate) fn into_merge(
        self,
        key: Key,
        hint_for: Option<NodeId>,
        sender_frontier: Frontier,
        buffered: bool,
        layout_version: u64,
    ) -> PeerRequest {
        let Sent { record, after, changes } = self;
        PeerRequest::Merge {
            key,
            record,
            hint_for,
            sender_frontier,
            buffered,
            layout_version,
            after,
            changes,
        }
    }

    /// Sends the record without a delta, so that it does not depend on what the other homes hold.
    pub(crate) fn without_delta(record: Bytes) -> Sent {
        Sent { record, after: None, changes: Bytes::new() }
    }
}

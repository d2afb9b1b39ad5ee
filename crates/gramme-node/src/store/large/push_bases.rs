//! Remembers which states of a large collection the other regions probably have, so that a push can carry a delta. Those are the states
//! of the last push, or else the ones before the first write since.
//!
//! Only their checksums are kept here. If a state has left memory, or the guess is wrong, the receiver fetches the elements instead.

use crate::env::Mono;
use crate::store::{Store, StoredRecord};
use bytes::Bytes;
use gramme_core::collection::Elements;
use gramme_core::limits::COLLECTION_STATE_MS;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

/// For each row: when the entry was made, and the checksums of the states.
#[derive(Default)]
pub(super) struct PushBases(BTreeMap<Bytes, (Mono, Vec<u64>)>);

impl PushBases {
    pub(super) fn expire(&mut self, now: Mono) {
        self.0.retain(|_, (at, _)| now.since(*at) < AGE_MAX);
    }
}

impl Store {
    /// Called for each write that this shard coordinates in a cluster with regions.
    pub(crate) fn note_push_base(&self, row: &Bytes, before: &StoredRecord, after: &StoredRecord) {
        if after.is_large {
            let (bases, now) = (&mut self.state.borrow_mut().large.push_bases, self.env.now());
            if bases.0.get(row).is_none_or(|(at, _)| now.since(*at) >= AGE_MAX) {
                bases.0.insert(row.clone(), (now, checksums(before)));
            }
        }
    }

    /// Notes that a record is about to be pushed, and keeps its states for the receiver's fetch. Returns the states on which its delta can
    /// build: none if the collection was small before, and `None` if they are unknown.
    pub(crate) fn replace_push_base(&self, row: &Bytes, pushed: &StoredRecord) -> Option<Vec<Arc<Elements>>> {
        pushed.large_collections().next()?;
        pushed.large_collections().for_each(|elements| self.keep_state(row, elements));
        let entry = (self.env.now(), checksums(pushed));
        let (_, before) = self.state.borrow_mut().large.push_bases.0.insert(row.clone(), entry)?;
        before.into_iter().map(|checksum| self.state(row, checksum)).collect()
    }
}

fn checksums(stored: &StoredRecord) -> Vec<u64> {
    stored.large_collections().map(|elements| elements.checksum()).collect()
}

/// Nodes keep a replaced state only briefly, so an older entry is useless.
const AGE_MAX: Duration = Duration::from_millis(COLLECTION_STATE_MS / 2);

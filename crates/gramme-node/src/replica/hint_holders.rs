//! The fallbacks that may have hints of a home's partition. The frontier waits until they have none (`docs/protocol/repair.md#hints`).
//!
//! A fallback that is cut off from the homes coordinates writes, and builds them on its hints. Such a write carries old elements, or an old
//! value, under a new dot. Only the tombstone can tell that they were deleted, so it must outlast the hint.

use crate::env::Mono;
use crate::replica::{Replica, Role};
use crate::store::rows::{self, KIND_HINT_HOLDERS};
use gramme_core::{NodeId, Record};
use std::collections::BTreeMap;

#[derive(Debug, Default)]
pub(super) struct HintHolders {
    /// For each holder, when it was last known to get or have a hint.
    noted_at: BTreeMap<NodeId, Mono>,
    /// All fallbacks of the partition.
    pub(super) fallbacks: Vec<NodeId>,
}

impl HintHolders {
    pub(super) fn loaded(holders: Vec<NodeId>, now: Mono) -> HintHolders {
        HintHolders {
            noted_at: holders.into_iter().map(|holder| (holder, now)).collect(),
            fallbacks: Vec::new(),
        }
    }
}

impl Replica {
    /// Whether any fallback may have hints of this partition, as far as this home knows. One that is being filled cannot know.
    pub(crate) fn awaits_handoff(&self) -> bool {
        !self.hint_holders.borrow().noted_at.is_empty() || self.is_incomplete()
    }

    /// Returns the fallbacks that may have hints, each with the last time that this was known.
    pub(crate) fn hint_holders(&self) -> Vec<(NodeId, Mono)> {
        self.hint_holders.borrow().noted_at.iter().map(|(&holder, &at)| (holder, at)).collect()
    }

    /// Notes that these fallbacks have hints, or are about to get one.
    pub(crate) fn note_hint_holders(&self, fallbacks: &[NodeId]) {
        if self.role != Role::Home {
            return;
        }
        let now = self.env.now();
        self.change_hint_holders(|noted_at| {
            noted_at.extend(fallbacks.iter().map(|&fallback| (fallback, now)))
        });
    }

    /// Notes the holders of a record that a fallback has coordinated. It may have sent the record to any other fallback.
    pub(super) fn note_fallback_writes(&self, incoming: &Record) {
        let is_from_fallback = {
            let (fallbacks, seen) = (&self.hint_holders.borrow().fallbacks, self.seen());
            incoming
                .siblings()
                .iter()
                .any(|sibling| fallbacks.contains(&sibling.author) && !seen.has(sibling.dot))
        };
        if is_from_fallback {
            self.suspect_all_fallbacks();
        }
    }

    pub(super) fn suspect_all_fallbacks(&self) {
        let fallbacks = self.hint_holders.borrow().fallbacks.clone();
        self.note_hint_holders(&fallbacks);
    }

    /// Forgets a holder that has no hints, unless it was noted again after `noted_at`.
    pub(crate) fn release_hint_holder(&self, holder: NodeId, noted_at: Mono) {
        self.change_hint_holders(|all| all.retain(|&other, &mut at| (other, at) != (holder, noted_at)));
    }

    /// Applies a change that only adds or only removes holders, and stores the result.
    fn change_hint_holders(&self, change: impl FnOnce(&mut BTreeMap<NodeId, Mono>)) {
        let noted_at = &mut self.hint_holders.borrow_mut().noted_at;
        let before = noted_at.len();
        change(noted_at);
        if noted_at.len() != before {
            let holders = Vec::from_iter(noted_at.keys().copied());
            let value = (!holders.is_empty()).then(|| rows::encode_hint_holders(&holders));
            // A write must not wait for this row, or fail for it. The holders count from memory until the node restarts.
            let _ = self.store.change_raw([(rows::row(self.partition.0, KIND_HINT_HOLDERS, &[]), value)]);
        }
    }
}

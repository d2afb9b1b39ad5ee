//! Tracks which writes each other home of a partition has reported as durably seen. The frontier is computed from these reports. Each peer
//! is also sent its own last report: if it has seen less than it once reported, it has lost data (`docs/protocol/deletes.md`,
//! `docs/protocol/repair.md#refill`).
//!
//! Invariant: within one generation the reported numbers only grow. A report from a greater generation replaces the
//! earlier ones.

use crate::store::rows;
use bytes::Bytes;
use gramme_core::{Frontier, NodeId};
use gramme_wire::{Generation, Remembered};
use std::collections::{BTreeMap, BTreeSet};

/// What a home remembers of the other homes of its partition.
#[derive(Debug, Default)]
pub(crate) struct Members {
    known: BTreeMap<NodeId, Remembered>,
    unsaved: bool,
    /// What each home, this one included, had seen when it last awaited no [handoff](super::hint_holders). Kept only in memory.
    released: BTreeMap<NodeId, Frontier>,
    /// The homes that awaited a handoff in their last report.
    awaiting: BTreeSet<NodeId>,
}

impl Members {
    /// Decodes the stored reports. Starts empty if the row is corrupt.
    pub(crate) fn read(row: Option<&Bytes>) -> Members {
        let known = row.and_then(|row| rows::decode_members(row).ok()).unwrap_or_default();
        Members { known, ..Members::default() }
    }

    /// Records what another home has reported as durably seen. If that home's replica is incomplete, only its generation is recorded,
    /// because it may have lost records that its seen clock covers.
    pub(crate) fn note(&mut self, member: NodeId, generation: Generation, seen: Frontier) {
        let bases = if generation.complete { seen } else { Frontier::none() };
        let known = self.known.entry(member).or_default();
        let before = known.clone();
        if generation.number > known.generation {
            *known = Remembered { generation: generation.number, bases };
            self.released.remove(&member);
        } else if generation.number == known.generation {
            known.bases = known.bases.join(&bases);
        }
        self.unsaved |= *known != before;
    }

    /// Like [`Members::note`], for a report that also says whether that home awaits a handoff. Only these count for the frontier.
    pub(crate) fn note_digest(
        &mut self,
        member: NodeId,
        generation: Generation,
        awaits_handoff: bool,
        seen: Frontier,
    ) {
        self.note(member, generation, seen.clone());
        if awaits_handoff {
            self.awaiting.insert(member);
        } else if generation.complete && self.known[&member].generation == generation.number {
            self.awaiting.remove(&member);
            let released = self.released.entry(member).or_default();
            *released = released.join(&seen);
        }
    }

    /// Records what this home has seen, at a time when it awaits no handoff.
    pub(crate) fn release_own(&mut self, node: NodeId, seen: Frontier) {
        self.released.insert(node, seen);
    }

    /// What a home had seen when it last awaited no handoff.
    pub(crate) fn released(&self, member: NodeId) -> Option<&Frontier> {
        self.released.get(&member)
    }

    pub(crate) fn awaits_handoff(&self, member: NodeId) -> bool {
        self.awaiting.contains(&member)
    }

    /// The generation and the bases that another home has reported, if it has reported any.
    pub(crate) fn get(&self, member: NodeId) -> Option<&Remembered> {
        self.known.get(&member)
    }

    /// Whether another home now reports a different generation than the remembered one, or has seen less than it once reported.
    pub(crate) fn contradicts(&self, member: NodeId, generation: Generation, bases: &Frontier) -> bool {
        self.known.get(&member).is_some_and(|known| {
            known.generation != generation.number || generation.complete && !bases.reaches(&known.bases)
        })
    }

    /// Returns the value of the row that stores the reports, if they have changed since the last call.
    pub(crate) fn take_unsaved(&mut self) -> Option<Bytes> {
        std::mem::take(&mut self.unsaved).then(|| rows::encode_members(&self.known))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use gramme_core::Incarnation;

    const PEER: NodeId = NodeId(3);

    fn generation(number: u64) -> Generation {
        Generation { number, complete: true }
    }

    fn base(n: u64) -> Frontier {
        Frontier::from_bases([(Incarnation(1), n)])
    }

    #[test]
    fn within_a_generation_bases_grow_and_a_greater_one_begins_anew() {
        let mut members = Members::default();
        members.note(PEER, generation(5), base(9));
        members.note(PEER, generation(5), base(4));
        assert_eq!(members.get(PEER), Some(&Remembered { generation: 5, bases: base(9) }));
        members.note(PEER, generation(4), base(100));
        assert_eq!(
            members.get(PEER),
            Some(&Remembered { generation: 5, bases: base(9) }),
            "an older copy spoke"
        );
        members.note(PEER, generation(6), base(1));
        assert_eq!(members.get(PEER), Some(&Remembered { generation: 6, bases: base(1) }));
    }

    #[test]
    fn who_proves_nothing_reports_nothing() {
        let mut members = Members::default();
        members.note(PEER, Generation { number: 5, complete: false }, base(9));
        assert_eq!(members.get(PEER), Some(&Remembered { generation: 5, bases: Frontier::none() }));
    }

    #[test]
    fn a_report_counts_for_the_frontier_only_if_its_home_awaits_no_handoff() {
        let mut members = Members::default();
        members.note_digest(PEER, generation(5), false, base(3));
        members.note_digest(PEER, generation(5), true, base(9));
        members.note(PEER, generation(5), base(12));
        assert_eq!((members.released(PEER), members.awaits_handoff(PEER)), (Some(&base(3)), true));
        members.note_digest(PEER, generation(5), false, base(12));
        assert_eq!((members.released(PEER), members.awaits_handoff(PEER)), (Some(&base(12)), false));
        members.note(PEER, generation(6), base(1));
        assert_eq!(members.released(PEER), None, "the home has lost data");
    }

    #[test]
    fn it_is_stored_only_when_it_has_changed() {
        let mut members = Members::default();
        assert_eq!(members.take_unsaved(), None);
        members.note(PEER, generation(5), base(9));
        let row = members.take_unsaved().expect("something is new");
        assert_eq!(members.take_unsaved(), None);
        assert_eq!(Members::read(Some(&row)).get(PEER), members.get(PEER));
        assert!(Members::read(Some(&row.slice(1..))).get(PEER).is_none(), "garbled");
    }
}

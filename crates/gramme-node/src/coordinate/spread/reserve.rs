//! Asks nodes that are short of space to store a committed change anyway. The change was admitted before its commit, so either they have
//! only just filled up, or it drains a queue. They are asked only if the quorum needs them, which keeps their reserve from being used up.

use super::Spread;
use crate::coordinate::quorums::Majority;
use crate::probe::Probe;
use crate::replica::Sent;
use gramme_core::{NodeId, Verdict};
use gramme_wire::{PeerRequest, Reason};

impl Spread {
    pub(super) fn note_refusal(&mut self, from: NodeId, reason: &Reason) {
        let lacks_space = matches!(reason, Reason::OutOfMemory(_) | Reason::Disk(_));
        if lacks_space && from != self.node.id() && !self.asked_for_reserve.contains(&from) {
            self.short_of_space.push(from);
        }
    }

    /// Returns the position of the next node whose reserve the write needs: for W, or for a majority of the homes.
    fn next_reserve(&self, majority: Majority) -> Option<usize> {
        let lacks_homes =
            || majority == Majority::Required && self.quorum.majority(&self.live) == Verdict::Impossible;
        let is_needed = |&peer: &NodeId| {
            !self.has_enough_candidates() || lacks_homes() && self.live.homes(self.partition).contains(&peer)
        };
        self.short_of_space.iter().position(is_needed)
    }

    pub(in crate::coordinate) fn ask_for_reserves(&mut self, majority: Majority) {
        while let Some(at) = self.next_reserve(majority) {
            let peer = self.short_of_space.remove(at);
            let homes = self.live.homes(self.partition);
            let missing = homes.iter().copied().find(|&home| !self.quorum.has_acked(home));
            let hint_for = missing.filter(|_| !homes.contains(&peer));
            let (key, sender_frontier, layout_version) =
                (self.key.clone(), self.sender_frontier.clone(), self.live.layout_version());
            let Sent { record, changes, .. } = self.sent.clone();
            self.node.env.probe(Probe::ReserveAsked);
            self.asked_for_reserve.push(peer);
            self.quorum.asked(peer);
            self.gather.ask(
                peer,
                PeerRequest::MergeCommitted {
                    key,
                    record,
                    hint_for,
                    sender_frontier,
                    layout_version,
                    changes,
                },
            );
        }
    }

    /// Whether the nodes that have the record, or are likely to take it, make a quorum.
    fn has_enough_candidates(&self) -> bool {
        self.quorum.verdict() != Verdict::Impossible
            && self.live.members().iter().filter(|&&id| self.may_ack(id)).count() >= self.quorum.need()
    }
}

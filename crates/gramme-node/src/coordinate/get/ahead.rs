//! Makes a read wait for every reachable member that may be ahead of its quorum.

use super::Reading;
use crate::coordinate::Coordinator;
use crate::env::Mono;
use crate::peers::PeerOutcome;
use crate::request::{Get, Got};
use gramme_core::limits::FALLBACK_AFTER_MS_MIN;
use gramme_core::{NodeId, PartitionId};
use gramme_wire::{Failure, PeerReply, Reason};
use std::time::Duration;

pub(in crate::coordinate) async fn get_as_primary(
    node: &Coordinator,
    partition: PartitionId,
    get: Get,
    deadline: Mono,
) -> Result<Got, Failure> {
    let began = node.env.now();
    let mut reading = Reading::begin(node, partition, get, Some(node.id()), deadline)?;
    reading.ask_members_ahead();
    reading.finish(began).await
}

impl Reading {
    pub(super) fn ask_members_ahead(&mut self) {
        self.ahead = self.node.members_ahead(self.partition);
        self.ask_awaited();
    }

    pub(super) fn ask_holders(&mut self) {
        self.ahead = self.node.awaited_holders(self.partition, &self.get);
        self.ask_awaited();
    }

    /// A primary that cannot read its own copy may be the only home with the latest write. Any other copy of that is a hint.
    pub(super) fn ask_all(&mut self) {
        let others = self.gather.awaited().into_iter().chain(self.not_asked.iter().copied());
        let is_new = |member: &NodeId| {
            *member != self.node.id() && self.node.reaches(*member) && !self.ahead.contains(member)
        };
        self.ahead.extend(Vec::from_iter(others.filter(is_new)));
        self.ask_awaited();
    }

    fn ask_awaited(&mut self) {
        for member in self.ahead.clone() {
            if !self.gather.has_asked(member) {
                self.not_asked.retain(|&other| other != member);
                self.not_asked.push_front(member);
                self.ask_next();
            }
        }
    }

    /// Stops waiting for a member that has replied, or cannot read its record. If it is merely busy, a primary's read fails, and is
    /// repeated.
    pub(super) fn note_member_ahead(&mut self, from: NodeId, outcome: &PeerOutcome) {
        let is_busy = match outcome {
            PeerOutcome::Replied(PeerReply::Refused { failure }) => {
                matches!(failure.reason, Reason::Overloaded | Reason::TooLate | Reason::OutOfMemory(_))
            }
            PeerOutcome::Replied(_) => false,
            PeerOutcome::Lost | PeerOutcome::Unsent => self.node.reaches(from),
        };
        self.ahead.retain(|&member| member != from || is_busy && self.primary.is_some());
    }

    /// Stops waiting for the members that are lost.
    pub(super) fn watch_members_ahead(&mut self) {
        let may_wait = self.primary.is_some() || self.node.env.now() < self.ahead_until;
        self.ahead.retain(|&member| may_wait && self.node.reaches(member));
        for &member in &self.ahead {
            self.node.probe(member);
            self.listen_at =
                self.listen_at.min(self.node.env.now() + Duration::from_millis(FALLBACK_AFTER_MS_MIN));
        }
    }
}

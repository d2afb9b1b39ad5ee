//! Holds an operation back until a quorum has confirmed the term, and until its keys are unlocked.
//!
//! That quorum meets every majority that had a successor's promise or a sloppy write when the run began. It must answer before the
//! operation runs: a takeover may adopt any entry that a home has stored, and cannot tell whether an absent home has objected to it.

use super::Turn;
use crate::case::Case;
use crate::history::{Kind, Time};
use crate::message::{Confirmation, Operation, Values};
use crate::mutation::Mutation;
use crate::ring::{MAX_NODES, Node};
use crate::set::Set;

/// An operation that has waited so long for a lock is dropped, and its door resends the run.
const LOCK_WAIT: Time = 15;

pub(super) struct Waiting {
    from: Node,
    operation: Operation,
    /// These homes have confirmed the term already. Others do so by answering `probe`.
    confirmed_by: Set,
    probe: u32,
    blocked_since: Option<Time>,
}

impl Turn<'_> {
    pub(super) fn enqueue(&mut self, from: Node, operation: Operation, confirmation: Option<Confirmation>) {
        if let Operation::Run(request) = operation
            && self.world.history.calls[request.run.number].command.partitions().len() > 1
        {
            if self.admit(request.run) {
                self.world.start_round(self.at.node, request, confirmation);
            }
            return;
        }
        let sender = confirmation.filter(|it| self.counts(it)).map(|it| it.home);
        let mut confirmed_by = sender.into_iter().collect::<Set>().with(self.at.node);
        if self.skips_probe(operation) {
            confirmed_by = self.world.all_nodes();
        }
        let needs_probe = !self.is_quorum(confirmed_by);
        self.world.coverage.note(Case::ConfirmedBySender, !needs_probe);
        self.primary.probe += u32::from(needs_probe);
        let probe = self.primary.probe;
        self.primary.waiting.push(Waiting { from, operation, confirmed_by, probe, blocked_since: None });
    }

    /// Whether the sender followed this term, and had merged nothing that this primary may lack.
    fn counts(&self, &Confirmation { home, term, merges }: &Confirmation) -> bool {
        (term == self.primary.term || self.world.mutated(Mutation::ConfirmByAnyDoor))
            && (merges <= self.primary.pulled[home] || self.world.mutated(Mutation::ConfirmDespiteMerges))
    }

    fn skips_probe(&self, operation: Operation) -> bool {
        self.world.mutated(match operation {
            Operation::Run(request) => match self.world.history.calls[request.run.number].command {
                command if command.kind == Kind::PlainSet => Mutation::SetWithoutProbe,
                command if command.may_write() => Mutation::UpdateWithoutProbe,
                _ => Mutation::NoProbe,
            },
            Operation::Lock(..) => Mutation::LockWithoutProbe,
            Operation::Confirm(..) => return false,
        })
    }

    /// The answer counts even if the home has merged more since, so a steady flow of sloppy writes starves nothing.
    pub(super) fn note_probed(&mut self, from: Node, probe: u32, merged: Option<(u32, Values)>) {
        if let Some((merges, records)) = merged {
            let before = self.replica().merges;
            self.world.write(self.at).merge_all(&records.0);
            self.world.coverage.note(Case::PulledByProbe, self.replica().merges > before);
            self.primary.pulled[from] = self.primary.pulled[from].max(merges);
        }
        self.primary.probed[from] = self.primary.probed[from].max(probe);
    }

    pub(super) fn serve_waiting(&mut self) {
        let mut waiting = std::mem::take(&mut self.primary.waiting);
        waiting.retain_mut(|it| !self.serve_or_drop(it));
        self.primary.waiting = waiting;
    }

    /// Returns false if the operation has to wait on.
    fn serve_or_drop(&mut self, waiting: &mut Waiting) -> bool {
        let probed = (0..MAX_NODES).filter(|&node| self.primary.probed[node] >= waiting.probe).collect();
        if !self.is_quorum(waiting.confirmed_by | probed) {
            return false;
        }
        let keys = match waiting.operation {
            Operation::Run(request) => self.world.history.calls[request.run.number].command.keys,
            Operation::Lock(_, keys) => keys,
            Operation::Confirm(..) => Set::default(),
        };
        if self.primary.is_locked(keys) {
            return *waiting.blocked_since.get_or_insert(self.world.now) + LOCK_WAIT <= self.world.now;
        }
        match waiting.operation {
            Operation::Run(request) => self.run(request),
            Operation::Lock(attempt, keys) => self.lock(waiting.from, attempt, keys),
            Operation::Confirm(attempt, grant) => self.confirm(waiting.from, attempt, grant),
        }
        true
    }
}

//! A door: it sends each run to the primary of its anchor until it has a reply.

use crate::case::Case;
use crate::history::{Call, Command, Time};
use crate::ledger::RunId;
use crate::message::{Operation, Reply, Request, ToPrimary};
use crate::mutation::Mutation;
use crate::ring::Node;
use crate::world::{Place, World};

pub(crate) struct Pending {
    number: usize,
    sends: u32,
    resend_at: Time,
    /// A reply that waits for the door's own sync.
    reply: Option<Reply>,
}

impl World {
    /// The numbers of a door's runs grow, also across its restarts.
    pub(crate) fn submit(&mut self, door: Node, command: Command) {
        let number = self.history.calls.len();
        self.note(format_args!("n{door} begins run {number}: {command:?}"));
        self.history.calls.push(Call { command, began: self.now, answer: None });
        self.nodes[door].pending.push(Pending { number, sends: 0, resend_at: self.now, reply: None });
        self.tick_door(door);
    }

    pub(crate) fn tick_door(&mut self, door: Node) {
        let Some(index) = self.nodes[door].pending.iter().position(|it| it.resend_at <= self.now) else {
            return;
        };
        if self.nodes[door].pending[index].sends > 0 && self.happens(self.faults.odds.door_gives_up) {
            self.coverage.note(Case::Unanswered, true);
            self.nodes[door].pending.remove(index);
            return;
        }
        let floor = self.nodes[door].pending[0].number;
        let pending = &mut self.nodes[door].pending[index];
        pending.sends += 1;
        if self.mutation != Some(Mutation::UnloggedReplyAfterResend) {
            pending.reply.take_if(|reply| !reply.is_logged);
        }
        pending.resend_at = self.now + self.rng.usize(4..40);
        let (run, is_resent) = (RunId { door, number: pending.number }, pending.sends > 1);
        let partition = self.history.calls[run.number].command.anchor;
        let confirmation = self.confirmation(Place { node: door, partition });
        let operation = Operation::Run(Request { run, floor, is_resent });
        self.send_to_primary(door, partition, ToPrimary::Serve(operation, confirmation));
    }

    pub(crate) fn receive_reply(&mut self, door: Node, reply: Reply) {
        let needs_entry = self.history.calls[reply.run.number].command.may_write()
            && !self.mutated(Mutation::UnloggedReplyAfterResend);
        if let Some(pending) = self.nodes[door].pending.iter_mut().find(|it| it.number == reply.run.number)
            && (reply.is_logged || pending.sends == 1 || !needs_entry)
        {
            pending.reply = Some(reply);
            self.release_replies(door);
        }
    }

    pub(crate) fn release_replies(&mut self, door: Node) {
        while let Some(reply) =
            self.nodes[door].pending.iter().filter_map(|it| it.reply).find(|it| self.is_due(it))
        {
            let Reply { run, attempt, awaits, .. } = reply;
            self.note(format_args!("n{door} answers run {} with attempt {attempt}", run.number));
            self.coverage.note(Case::Answered, true);
            self.coverage.note(Case::ReleasedByDoor, awaits.is_some());
            self.history.calls[run.number].answer = Some((attempt, self.now));
            self.nodes[door].pending.retain(|it| it.number != run.number);
        }
    }

    fn is_due(&self, reply: &Reply) -> bool {
        let partition = self.history.calls[reply.run.number].command.anchor;
        let disk = &self.home(Place { node: reply.run.door, partition }).disk;
        reply.awaits.is_none_or(|(term, position)| {
            (disk.installed == term || self.mutated(Mutation::DoorIgnoresTerm)) && disk.end() >= position
        })
    }
}

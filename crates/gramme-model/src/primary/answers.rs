//! Holds back what a primary says, until no takeover and no abort can make it false.

use super::Turn;
use crate::ledger::{Position, RunId};
use crate::message::{Message, Reply, ToExecutor, ToPrimary, Vote};
use crate::mutation::Mutation;
use crate::replica::Attempt;
use crate::ring::{Node, Partition};
use crate::set::Set;

/// Whoever waits for a dropped answer asks again.
const MAX_WAITING: usize = 16;

pub(super) enum Content {
    Reply(Reply),
    /// To the executor at this node.
    Confirmed(Node, Attempt),
    /// To the primary of this partition.
    Vote(Partition, Attempt, Vote),
}

pub(super) struct Answer {
    content: Content,
    /// It waits until this is chosen,
    position: Position,
    /// and until these open changes have taken effect.
    dependencies: Vec<Attempt>,
    is_at_door: bool,
}

impl Answer {
    pub(super) fn depends_on(&self, attempt: Attempt) -> bool {
        self.dependencies.contains(&attempt)
    }
}

impl Turn<'_> {
    /// For an answer about the entry at `position`.
    pub(super) fn answer(&mut self, content: Content, position: Position, dependencies: Vec<Attempt>) {
        let position = position.max(self.primary.aborted_at);
        self.primary.answers.push(Answer { content, position, dependencies, is_at_door: false });
    }

    pub(super) fn reply_from_log(&mut self, run: RunId, attempt: Attempt, position: Position) {
        let is_hasty = self.world.mutated(Mutation::ReplyBeforeDecision);
        let ledger = &self.primary.ledger;
        let open = ledger.index_of(attempt).filter(|&index| !is_hasty || ledger.open[index].1.is_round());
        let reply = Reply { run, attempt, is_logged: true, awaits: None };
        self.answer(Content::Reply(reply), position, open.map(|_| attempt).into_iter().collect());
    }

    /// For a read without an entry.
    pub(super) fn answer_read(&mut self, content: Content, keys: Set) {
        let written_at = keys.iter().map(|key| self.primary.written_at[key]).max();
        let position = written_at.filter(|_| !self.world.mutated(Mutation::ReplyBeforeChosen));
        let writers = self.primary.ledger.writers(keys);
        let dependencies = writers.filter(|_| !self.world.mutated(Mutation::ReplyBeforeDecision)).collect();
        self.answer(content, position.unwrap_or_default(), dependencies);
    }

    pub(super) fn send_due_answers(&mut self) {
        let mut answers = std::mem::take(&mut self.primary.answers);
        answers.retain_mut(|answer| !self.send_if_due(answer));
        self.primary.answers = answers;
    }

    fn send_if_due(&mut self, answer: &mut Answer) -> bool {
        if answer.dependencies.iter().any(|&it| self.primary.ledger.index_of(it).is_some()) {
            return false;
        }
        let (at, synced) = (self.at, self.primary.synced_through(answer.position));
        if !self.is_quorum(synced) {
            if let Content::Reply(reply) = answer.content
                && !answer.is_at_door
                && self.is_quorum(synced.with(reply.run.door))
            {
                answer.is_at_door = true;
                let awaits = Some((self.primary.term, answer.position));
                self.world.send(at, reply.run.door, Message::Reply(Reply { awaits, ..reply }));
            }
            return false;
        }
        match answer.content {
            Content::Reply(reply) => self.world.send(at, reply.run.door, Message::Reply(reply)),
            Content::Confirmed(to, attempt) => {
                self.world.send(at, to, Message::Executor(ToExecutor::Confirmed(attempt)));
            }
            Content::Vote(to, attempt, vote) => {
                self.world.send_to_primary(at.node, to, ToPrimary::Vote(attempt, at.partition, vote));
            }
        }
        true
    }

    pub(super) fn expire_answers(&mut self) {
        let excess = self.primary.answers.len().saturating_sub(MAX_WAITING);
        self.primary.answers.drain(..excess);
    }
}

//! Holds back what a primary says, until no takeover and no abort can make it false.

use super::Turn;
use crate::case::Case;
use crate::ledger::Position;
use crate::message::{Message, Reply, ToExecutor, ToPrimary, Vote};
use crate::mutation::Mutation;
use crate::replica::Attempt;
use crate::ring::{MAX_NODES, Node, Partition};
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
    /// until these open changes have taken effect,
    dependencies: Vec<Attempt>,
    /// and until a majority has answered this probe, or is among these homes.
    probe: Option<(u32, Set)>,
    is_at_door: bool,
}

impl Answer {
    pub(super) fn depends_on(&self, attempt: Attempt) -> bool {
        self.dependencies.contains(&attempt)
    }
}

impl Turn<'_> {
    /// For an answer about the entry at `position`. That the entry is chosen also confirms the term.
    pub(super) fn answer(&mut self, content: Content, position: Position, dependencies: Vec<Attempt>) {
        let position = position.max(self.primary.aborted_at);
        self.primary.answers.push(Answer { content, position, dependencies, probe: None, is_at_door: false });
    }

    /// For a read without an entry. `forwarder` is a home that followed this term after the client had sent the read.
    pub(super) fn answer_read(&mut self, content: Content, keys: Set, forwarder: Option<Node>) {
        let written_at = keys.iter().map(|key| self.primary.written_at[key]).max();
        let position = written_at.filter(|_| !self.world.mutated(Mutation::ReplyBeforeChosen));
        let dependencies = self.undecided_writers(keys);
        let needs_probe = !(self.world.mutated(Mutation::NoProbe) && matches!(content, Content::Reply(_)));
        self.answer(content, position.unwrap_or_default(), dependencies);
        let followers = forwarder.into_iter().collect::<Set>().with(self.at.node);
        let is_confirmed = self.is_quorum(followers);
        self.world.coverage.note(Case::ConfirmedByDoor, is_confirmed);
        if let Some(answer) = self.primary.answers.last_mut().filter(|_| needs_probe && !is_confirmed) {
            self.primary.probe += 1;
            answer.probe = Some((self.primary.probe, followers));
        }
    }

    pub(super) fn undecided_writers(&self, keys: Set) -> Vec<Attempt> {
        self.primary
            .ledger
            .writers(keys)
            .filter(|_| !self.world.mutated(Mutation::ReplyBeforeDecision))
            .collect()
    }

    pub(super) fn send_due_answers(&mut self) {
        let mut answers = std::mem::take(&mut self.primary.answers);
        answers.retain_mut(|answer| !self.send_if_due(answer));
        self.primary.answers = answers;
    }

    fn send_if_due(&mut self, answer: &mut Answer) -> bool {
        let is_confirmed = answer.probe.is_none_or(|(probe, followers)| {
            let probed = (0..MAX_NODES).filter(|&node| self.primary.probed[node] >= probe).collect();
            self.is_quorum(followers | probed)
        });
        if !is_confirmed || answer.dependencies.iter().any(|&it| self.primary.ledger.index_of(it).is_some()) {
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

//! Decides rounds by the votes of their partitions, without the executor, and forgets them.

use super::Turn;
use super::answers::Content;
use crate::case::Case;
use crate::ledger::{Change, Entry};
use crate::message::{ToPrimary, Vote};
use crate::mutation::Mutation;
use crate::replica::Attempt;
use crate::ring::{Partition, Term};
use std::rc::Rc;

impl Turn<'_> {
    /// Asks for the votes that it lacks to decide a round, or to forget one. It also asks itself.
    pub(super) fn ask_about_rounds(&mut self) {
        let ledger = &self.primary.ledger;
        let open = ledger.open.iter().map(|(_, change)| (change, Vote::Prepared));
        for (change, needed) in open.chain(ledger.committed.iter().map(|change| (change, Vote::Committed))) {
            for &(partition, granted_in) in &change.participants {
                if !self.primary.votes.contains(&(change.attempt, partition, needed)) {
                    let ask =
                        ToPrimary::Ask { attempt: change.attempt, asker: self.at.partition, granted_in };
                    self.world.send_to_primary(self.at.node, partition, ask);
                }
            }
        }
    }

    pub(super) fn answer_question(&mut self, attempt: Attempt, asker: Partition, granted_in: Term) {
        let is_stale = self.world.is_lower(self.primary.term, granted_in)
            && !self.world.mutated(Mutation::DenyInAnyTerm);
        if is_stale || self.vote_if_open(attempt, asker) {
            return;
        }
        if self.primary.ledger.has_committed(attempt) {
            // `Commit` is a fact as soon as it is appended, but a successor may have to find it out again until it is chosen.
            let is_chosen = self.replica().ledger.has_committed(attempt)
                || self.world.mutated(Mutation::ReportTentativeCommit);
            let vote = if is_chosen { Vote::Committed } else { Vote::Prepared };
            return self.answer(Content::Vote(asker, attempt, vote), 0, Vec::new());
        }
        if !self.world.mutated(Mutation::DenyAndKeepLocks) {
            self.primary.locks.retain(|lock| lock.attempt != attempt);
        }
        self.answer(Content::Vote(asker, attempt, Vote::Missing), 0, Vec::new());
    }

    pub(super) fn vote_if_open(&mut self, attempt: Attempt, to: Partition) -> bool {
        let ledger = &self.primary.ledger;
        let Some(index) = ledger.index_of(attempt) else { return false };
        let dependencies = match self.world.mutation {
            Some(Mutation::VoteBeforeDecision) => Vec::new(),
            Some(Mutation::VoteInLogOrder) => ledger.open[..index].iter().map(|(_, it)| it.attempt).collect(),
            _ => ledger.dependencies(index).collect(),
        };
        self.answer(Content::Vote(to, attempt, Vote::Prepared), ledger.open[index].0, dependencies);
        true
    }

    pub(super) fn count_vote(&mut self, attempt: Attempt, voter: Partition, vote: Vote) {
        let ledger = &self.primary.ledger;
        if let Some(index) = ledger.index_of(attempt) {
            let (position, change) = ledger.open[index].clone();
            if vote == Vote::Missing {
                self.world.coverage.note(Case::ChosenEntryAborted, position <= self.replica().applied);
                self.abort(attempt);
            } else if self.has_all(&change, voter, Vote::Prepared)
                || self.world.mutated(Mutation::CommitKeyByKey) && voter == self.at.partition
            {
                let is_own = change.participants.contains(&(self.at.partition, self.primary.term));
                self.world.coverage.note(Case::CommittedBySuccessor, !is_own);
                self.append(Entry::Commit(attempt));
            }
        } else if let Some(change) = ledger.committed.iter().find(|it| it.attempt == attempt).map(Rc::clone)
            // A partition that misses a committed round has forgotten it, so its own `Commit` is chosen.
            && vote != Vote::Prepared
            && (self.has_all(&change, voter, Vote::Committed)
                || self.world.mutated(Mutation::ForgetAtOnce) && voter == self.at.partition)
        {
            self.append(Entry::Forget(attempt));
            self.primary.votes.retain(|&(round, ..)| round != attempt);
        }
    }

    /// Notes a vote, and returns whether all partitions of the round have given it.
    fn has_all(&mut self, change: &Change, voter: Partition, vote: Vote) -> bool {
        let votes = &mut self.primary.votes;
        votes.push((change.attempt, voter, vote));
        change.participants.iter().all(|&(partition, _)| votes.contains(&(change.attempt, partition, vote)))
    }

    /// The abort is wrong if the round has committed and is forgotten. But then this primary is deposed, and the abort is never chosen.
    fn abort(&mut self, attempt: Attempt) {
        let open = self.primary.ledger.open.len();
        self.append(Entry::Abort(attempt));
        let committed_at =
            self.world.nodes_where(self.at.partition, |it| it.replica.ledger.has_committed(attempt));
        let is_wrong = committed_at.len() > 0 || self.world.history.has_answered(attempt);
        self.world.coverage.note(Case::AskedAboutForgotten, is_wrong);
        self.world.coverage.note(Case::CascadingAbort, self.primary.ledger.open.len() + 1 < open);
    }
}

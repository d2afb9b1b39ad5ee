//! Runs the commands of one partition, and locks keys for rounds.

use super::answers::Content;
use super::{Lock, Turn};
use crate::case::Case;
use crate::history::Time;
use crate::ledger::{Change, Entry, RunId};
use crate::message::{Grant, Message, Reply, Request, ToExecutor, Values};
use crate::mutation::Mutation;
use crate::replica::{Attempt, Versions};
use crate::ring::Node;
use crate::set::Set;
use std::rc::Rc;

const LOCK_TIMEOUT: Time = 25;

impl Turn<'_> {
    pub(super) fn run(&mut self, request: Request) {
        let (run, command) = (request.run, self.world.history.calls[request.run.number].command);
        if !self.admit(run) {
            return;
        }
        self.write_back(command.reads());
        let (attempt, keys) = (self.world.history.new_attempt(), command.keys);
        if let Some(writes) = self.world.execute(attempt, request, &self.values(keys)) {
            let run = Some((run, request.floor));
            let keys = keys.filter(|_| !self.world.mutated(Mutation::NoDependencies));
            self.append_change(Rc::new(Change { attempt, keys, writes, participants: Vec::new(), run }));
        } else {
            let reply = Reply { run, attempt, is_logged: false, awaits: None };
            self.answer_read(Content::Reply(reply), keys);
        }
    }

    /// Whether a run may get an entry. One that has an entry gets that entry's reply again.
    pub(super) fn admit(&mut self, run: RunId) -> bool {
        if self.primary.ledger.is_below_floor(run) && !self.world.mutated(Mutation::IgnoreFloor) {
            self.world.coverage.note(Case::BelowFloor, true);
            return false;
        }
        let earlier = self.primary.ledger.attempt_of(run).filter(|_| !self.world.mutated(Mutation::NoRunIds));
        if let Some(attempt) = earlier {
            self.world.coverage.note(Case::StoredReply, true);
            self.reply_from_log(run, attempt, self.replica().end());
        }
        earlier.is_none()
    }

    fn write_back(&mut self, keys: Set) {
        for key in keys.iter() {
            let record = self.replica().records[key];
            let is_needed = record.is_unlogged && record.version > self.primary.tentative[key];
            if is_needed && !self.world.mutated(Mutation::NoWriteBack) {
                self.world.coverage.note(Case::WriteBack, true);
                self.append(Entry::WriteBack(key, record.version));
            }
        }
    }

    fn values(&self, keys: Set) -> Versions {
        let mut values = Versions::default();
        keys.iter().for_each(|key| values[key] = self.primary.value(self.replica(), key));
        values
    }

    fn append_change(&mut self, change: Rc<Change>) {
        let is_tentative = |key: usize| self.primary.written_at[key] > self.replica().applied;
        let is_on_tentative = change.keys.iter().any(is_tentative);
        let is_on_undecided = !change.is_round() && self.primary.ledger.writers(change.keys).next().is_some();
        self.world.coverage.note(Case::BuiltOnTentative, is_on_tentative);
        self.world.coverage.note(Case::BuiltOnUndecided, is_on_undecided);
        let position = self.append(Entry::Change(change.clone()));
        if let Some((run, _)) = change.run {
            self.reply_from_log(run, change.attempt, position);
        }
        for &(partition, _) in &change.participants {
            self.vote_if_open(change.attempt, partition);
        }
    }

    pub(super) fn lock(&mut self, executor: Node, attempt: Attempt, keys: Set) {
        self.write_back(keys);
        self.primary.grants += 1;
        let grant = Grant { term: self.primary.term, number: self.primary.grants };
        self.primary.locks.push(Lock { attempt, keys, grant, since: self.world.now });
        let granted = ToExecutor::Granted(attempt, grant, Values(self.values(keys).into()));
        self.world.send(self.at, executor, Message::Executor(granted));
    }

    /// Releases a lock, and returns its keys if it has been held ever since the grant.
    fn unlock(&mut self, attempt: Attempt, grant: Grant) -> Option<Set> {
        let is_lax = self.world.mutated(Mutation::AnyGrant);
        let is_it = |lock: &Lock| lock.attempt == attempt && (lock.grant == grant || is_lax);
        let index = self.primary.locks.iter().position(is_it)?;
        Some(self.primary.locks.remove(index).keys)
    }

    pub(super) fn confirm(&mut self, executor: Node, attempt: Attempt, grant: Grant) {
        if let Some(keys) = self.unlock(attempt, grant) {
            self.answer_read(Content::Confirmed(executor, attempt), keys);
        }
    }

    pub(super) fn propose(&mut self, change: Rc<Change>, grant: Grant) {
        if self.unlock(change.attempt, grant).is_some() && change.run.is_none_or(|(run, _)| self.admit(run)) {
            self.append_change(change);
        }
    }

    pub(super) fn expire_locks(&mut self) {
        let world = &mut *self.world;
        let odds = world.faults.odds.lost_lock;
        self.primary.locks.retain(|lock| lock.since + LOCK_TIMEOUT > world.now && !world.happens(odds));
    }
}

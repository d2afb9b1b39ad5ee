//! A primary: its state in memory, and the log that it appends to and replicates.
//!
//! It serves as soon as it has adopted a log. Nothing that it says leaves it before a majority has installed that log.

mod admission;
mod answers;
mod commands;
mod decisions;

use crate::history::Time;
use crate::ledger::{Entry, Ledger, Position};
use crate::message::{Grant, Message, ToHome, ToPrimary, Vote};
use crate::mutation::Mutation;
use crate::replica::{Attempt, Replica, Version, Versions};
use crate::ring::{KEYS, Key, MAX_NODES, Node, Partition, Term};
use crate::set::Set;
use crate::world::{Place, World};
use admission::Waiting;
use answers::Answer;
use std::rc::Rc;

struct Lock {
    attempt: Attempt,
    keys: Set,
    grant: Grant,
    since: Time,
}

#[derive(Default)]
pub(crate) struct Primary {
    pub(crate) term: Term,
    /// The ledger at the end of the log.
    ledger: Ledger,
    /// The writes that have taken effect in that ledger.
    tentative: Versions,
    /// The last entry that writes each key.
    written_at: [Position; KEYS],
    /// The last abort. Every answer waits until it is chosen.
    aborted_at: Position,
    /// How far each home has synced the log, once it has installed it.
    synced: [Option<Position>; MAX_NODES],
    /// The end of the log and the last probe, when it last sent either.
    sent: (Position, u32),
    probe: u32,
    /// The last probe that each home has answered.
    probed: [u32; MAX_NODES],
    /// Each home's count of merges, as of the last records that it has sent in this term.
    pulled: [u32; MAX_NODES],
    waiting: Vec<Waiting>,
    locks: Vec<Lock>,
    grants: u32,
    votes: Vec<(Attempt, Partition, Vote)>,
    answers: Vec<Answer>,
}

impl Primary {
    pub(crate) fn new(replica: &Replica) -> Self {
        let (term, end) = (replica.installed, replica.end());
        let mut primary = Self { term, ledger: replica.ledger.clone(), sent: (end, 0), ..Self::default() };
        for (position, entry) in (replica.applied + 1..).zip(replica.entries_after(replica.applied)) {
            primary.apply(position, entry);
        }
        primary
    }

    /// Returns the keys whose values an abort has removed.
    fn apply(&mut self, position: Position, entry: &Entry) -> Set {
        match entry {
            Entry::Change(change) => change.written().iter().for_each(|key| self.written_at[key] = position),
            Entry::WriteBack(key, _) => self.written_at[*key] = position,
            Entry::Commit(_) | Entry::Abort(_) | Entry::Forget(_) => {}
        }
        let effects = self.ledger.apply(position, entry);
        for (key, version) in effects.writes {
            self.tentative[key] = self.tentative[key].max(version);
        }
        self.answers.retain(|answer| !effects.aborted.iter().any(|it| answer.depends_on(it.attempt)));
        effects.aborted.iter().fold(Set::default(), |keys, change| keys | change.written())
    }

    /// The value that a command sees: the greatest of the record, the tentative writes and the undecided ones.
    pub(crate) fn value(&self, replica: &Replica, key: Key) -> Version {
        let undecided = self.ledger.open.iter().flat_map(|(_, change)| &change.writes);
        let decided = replica.records[key].version.max(self.tentative[key]);
        undecided
            .filter(|(written, _)| *written == key)
            .map(|&(_, version)| version)
            .fold(decided, Version::max)
    }

    pub(crate) fn is_locked(&self, keys: Set) -> bool {
        self.locks.iter().any(|lock| lock.keys.intersects(keys))
    }

    /// The homes that have installed the term, and have synced its log up to `position`.
    pub(crate) fn synced_through(&self, position: Position) -> Set {
        (0..MAX_NODES).filter(|&node| self.synced[node] >= Some(position)).collect()
    }
}

/// A primary while it handles one event.
pub(crate) struct Turn<'a> {
    world: &'a mut World,
    at: Place,
    primary: &'a mut Primary,
}

impl World {
    pub(crate) fn as_primary(&mut self, at: Place, handle: impl FnOnce(&mut Turn<'_>)) {
        let Some(mut primary) = self.home_mut(at).primary.take() else { return };
        self.home_mut(at).is_in_turn = true;
        let mut turn = Turn { world: self, at, primary: &mut primary };
        handle(&mut turn);
        turn.serve_waiting();
        let has_new_entries = turn.send_new_entries();
        turn.send_due_answers();
        let home = self.home_mut(at);
        (home.primary, home.is_in_turn) = (Some(primary), false);
        if has_new_entries {
            self.strike_after_entry(at);
        }
    }
}

impl Turn<'_> {
    pub(crate) fn receive(&mut self, from: Node, message: ToPrimary) {
        let own = self.primary.term;
        match message {
            ToPrimary::Synced { term, end, probe, merged } if term == own => {
                self.note_synced(from, end);
                self.note_probed(from, probe, merged);
            }
            ToPrimary::NeedSnapshot(term) if term == own => self.send_log(from, true),
            ToPrimary::Synced { .. } | ToPrimary::NeedSnapshot(_) => {}
            ToPrimary::Serve(operation, confirmation) => self.enqueue(from, operation, confirmation),
            ToPrimary::Propose(change, grant) => self.propose(change, grant),
            ToPrimary::Ask { attempt, asker, granted_in } => self.answer_question(attempt, asker, granted_in),
            ToPrimary::Vote(attempt, voter, vote) => self.count_vote(attempt, voter, vote),
        }
    }

    pub(crate) fn tick(&mut self) {
        self.resend();
        self.ask_about_rounds();
        self.expire_locks();
        self.expire_answers();
    }

    fn replica(&self) -> &Replica {
        &self.world.home(self.at).replica
    }

    fn is_quorum(&self, nodes: Set) -> bool {
        self.world.is_quorum(self.at.partition, self.primary.term, nodes)
    }

    fn append(&mut self, entry: Entry) -> Position {
        let (at, position) = (self.at, self.replica().end() + 1);
        self.world.note(format_args!("{at} appends {position} in {:?}: {entry:?}", self.primary.term));
        let removed = self.primary.apply(position, &entry);
        if !self.world.mutated(Mutation::AbortAndKeepLocks) {
            self.primary.locks.retain(|lock| !lock.keys.intersects(removed));
        }
        if matches!(entry, Entry::Abort(_)) && !self.world.mutated(Mutation::TrustTentativeAbort) {
            self.primary.aborted_at = position;
        }
        self.world.store(at, entry);
        position
    }

    fn other_homes(&self) -> Set {
        self.world.rings[self.at.partition].homes(self.primary.term.view).without(self.at.node)
    }

    /// Also sends a new probe. Returns whether there were entries.
    fn send_new_entries(&mut self) -> bool {
        let latest = (self.replica().end(), self.primary.probe);
        let sent = std::mem::replace(&mut self.primary.sent, latest);
        if sent.0 < latest.0 {
            self.world.strike_before_entry(self.at);
            self.world.acknowledge(self.at);
        }
        if sent != latest {
            self.other_homes().iter().for_each(|to| self.send_entries(to, sent.0));
        }
        sent.0 < latest.0
    }

    /// Sends each home what it has not acknowledged. The primary keeps no entries for a home that is behind.
    pub(crate) fn resend(&mut self) {
        for to in self.other_homes().iter() {
            match self.primary.synced[to] {
                Some(synced) if synced >= self.replica().trimmed => self.send_entries(to, synced),
                _ => self.send_log(to, false),
            }
        }
    }

    fn send_entries(&mut self, to: Node, after: Position) {
        let (term, probe, replica) = (self.primary.term, self.primary.probe, self.replica());
        let (entries, chosen) = (replica.entries_after(after).to_vec(), replica.applied);
        let append = ToHome::Append { term, after, entries, chosen, probe, pulled: self.primary.pulled[to] };
        self.world.send(self.at, to, Message::Home(append));
    }

    fn send_log(&mut self, to: Node, snapshot: bool) {
        let (term, log) = (self.primary.term, Rc::new(self.replica().clone()));
        self.world.send(self.at, to, Message::Home(ToHome::Install { term, log, snapshot }));
    }

    fn note_synced(&mut self, from: Node, end: Position) {
        self.primary.synced[from] = self.primary.synced[from].max(Some(end));
        let positions = self.primary.synced.into_iter().flatten();
        if let Some(chosen) = positions.filter(|&it| self.is_quorum(self.primary.synced_through(it))).max() {
            self.world.apply_through(self.at, chosen);
        }
    }
}

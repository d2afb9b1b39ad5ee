//! The entries of a partition's log, and the state machine that they drive.
//!
//! A home applies entries once they are chosen. The primary also applies them at once to a tentative copy, on which it runs commands.

use crate::replica::{Attempt, Version};
use crate::ring::{Key, MAX_NODES, Node, Partition, Term};
use crate::set::Set;
use std::rc::Rc;

/// An entry's place in the log, from 1.
pub(crate) type Position = usize;

/// A door's name for a run, which stays the same when it resends the run.
#[derive(Clone, Copy, PartialEq, Debug)]
pub(crate) struct RunId {
    pub(crate) door: Node,
    pub(crate) number: usize,
}

/// One partition's share of an attempt.
#[derive(Debug)]
pub(crate) struct Change {
    pub(crate) attempt: Attempt,
    /// The keys of this partition that it has read or written.
    pub(crate) keys: Set,
    pub(crate) writes: Vec<(Key, Version)>,
    /// For a round, all its partitions and the terms of their grants. Otherwise empty.
    pub(crate) participants: Vec<(Partition, Term)>,
    /// At the anchor, the run and its door's floor. The attempt stands for the reply.
    pub(crate) run: Option<(RunId, usize)>,
}

impl Change {
    pub(crate) fn written(&self) -> Set {
        self.writes.iter().map(|&(key, _)| key).collect()
    }

    pub(crate) fn is_round(&self) -> bool {
        !self.participants.is_empty()
    }
}

#[derive(Clone, Debug)]
pub(crate) enum Entry {
    Change(Rc<Change>),
    /// Puts an unlogged version on a majority.
    WriteBack(Key, Version),
    Commit(Attempt),
    Abort(Attempt),
    Forget(Attempt),
}

/// What an entry has decided.
#[derive(Default)]
pub(crate) struct Effects {
    pub(crate) writes: Vec<(Key, Version)>,
    pub(crate) aborted: Vec<Rc<Change>>,
}

/// All that a partition must remember of its applied entries, apart from the records.
#[derive(Clone, Default)]
pub(crate) struct Ledger {
    /// Undecided rounds, and the changes that depend on them, in the order of the log.
    pub(crate) open: Vec<(Position, Rc<Change>)>,
    /// Committed rounds about which another partition may still ask.
    pub(crate) committed: Vec<Rc<Change>>,
    replies: Vec<(RunId, Attempt)>,
    /// For each door, the number below which it waits for no run.
    floors: [usize; MAX_NODES],
}

impl Ledger {
    pub(crate) fn apply(&mut self, position: Position, entry: &Entry) -> Effects {
        let mut effects = Effects::default();
        match *entry {
            Entry::Change(ref change) => {
                if let Some((run, floor)) = change.run {
                    self.floors[run.door] = self.floors[run.door].max(floor);
                    self.replies.retain(|(run, _)| run.number >= self.floors[run.door]);
                }
                self.open.push((position, change.clone()));
            }
            Entry::WriteBack(key, version) => effects.writes.push((key, version)),
            Entry::Commit(attempt) => {
                if let Some(index) = self.index_of(attempt) {
                    self.committed.push(self.open[index].1.clone());
                    self.take_effect(index, &mut effects);
                }
            }
            Entry::Abort(attempt) => effects.aborted = self.abort(attempt),
            Entry::Forget(attempt) => self.committed.retain(|change| change.attempt != attempt),
        }
        while let Some(index) = (0..self.open.len()).find(|&index| self.needs_no_decision(index)) {
            self.take_effect(index, &mut effects);
        }
        effects
    }

    fn needs_no_decision(&self, index: usize) -> bool {
        !self.open[index].1.is_round() && self.dependencies(index).next().is_none()
    }

    fn take_effect(&mut self, index: usize, effects: &mut Effects) {
        let (_, change) = self.open.remove(index);
        effects.writes.extend(&change.writes);
        self.replies.extend(change.run.map(|(run, _)| (run, change.attempt)));
    }

    /// Removes an open change, and all that depend on it, directly or not.
    fn abort(&mut self, attempt: Attempt) -> Vec<Rc<Change>> {
        let mut written = Set::default();
        let aborted = self.open.extract_if(.., |(_, change)| {
            let is_aborted = change.attempt == attempt || change.keys.intersects(written);
            if is_aborted {
                written = written | change.written();
            }
            is_aborted
        });
        aborted.map(|(_, change)| change).collect()
    }

    pub(crate) fn index_of(&self, attempt: Attempt) -> Option<usize> {
        self.open.iter().position(|(_, change)| change.attempt == attempt)
    }

    /// The earlier open changes that write a key of the open change at `index`.
    pub(crate) fn dependencies(&self, index: usize) -> impl Iterator<Item = Attempt> {
        writers(&self.open[..index], self.open[index].1.keys)
    }

    /// The open changes that write any of `keys`.
    pub(crate) fn writers(&self, keys: Set) -> impl Iterator<Item = Attempt> {
        writers(&self.open, keys)
    }

    pub(crate) fn has_committed(&self, attempt: Attempt) -> bool {
        self.committed.iter().any(|change| change.attempt == attempt)
    }

    /// The attempt of a run that is open or has taken effect.
    pub(crate) fn attempt_of(&self, run: RunId) -> Option<Attempt> {
        let open = self.open.iter().filter_map(|(_, change)| Some((change.run?.0, change.attempt)));
        self.replies.iter().copied().chain(open).find(|&(known, _)| known == run).map(|(_, attempt)| attempt)
    }

    pub(crate) fn is_below_floor(&self, run: RunId) -> bool {
        run.number < self.floors[run.door]
    }
}

fn writers(open: &[(Position, Rc<Change>)], keys: Set) -> impl Iterator<Item = Attempt> {
    open.iter().filter(move |(_, change)| change.written().intersects(keys)).map(|(_, change)| change.attempt)
}

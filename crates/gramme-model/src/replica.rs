//! The durable state of one partition at one node: its terms, its log and its records.

use crate::ledger::{Entry, Ledger, Position};
use crate::ring::{KEYS, Key, Term, View};
use std::fmt;

/// Identifies one execution of a run, or one sloppy write. It is also the value that either writes. 0 is the initial value of every key.
pub(crate) type Attempt = usize;

/// A value and its rank. The greater of two wins a merge.
#[derive(Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Version {
    /// The timestamp of the last write that did not read the key.
    pub(crate) time: usize,
    /// That write. It breaks ties of `time`.
    pub(crate) origin: Attempt,
    /// How many writes have built on it since.
    pub(crate) depth: usize,
    pub(crate) value: Attempt,
}

pub(crate) type Versions = [Version; KEYS];

impl Version {
    /// Of a write that has not read its key.
    pub(crate) fn blind(time: usize, value: Attempt) -> Self {
        Self { time, origin: value, depth: 0, value }
    }

    /// Of a write that has read `self`. No other blind write can rank between the two.
    pub(crate) fn successor(self, value: Attempt) -> Self {
        Self { depth: self.depth + 1, value, ..self }
    }
}

impl fmt::Debug for Version {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "a{}@{}+{}", self.value, self.time, self.depth)
    }
}

#[derive(Clone, Copy, Default)]
pub(crate) struct Record {
    pub(crate) version: Version,
    /// The version did not come from this home's log, so a majority may lack it.
    pub(crate) is_unlogged: bool,
}

impl Record {
    /// Takes a version from a chosen entry.
    pub(crate) fn apply(&mut self, version: Version) {
        if version >= self.version {
            *self = Self { version, is_unlogged: false };
        }
    }
}

#[derive(Clone, Copy, Default, PartialEq, Debug)]
pub(crate) enum Standing {
    #[default]
    Votes,
    /// It has lost its disk, and takes part in no term.
    Lost,
    /// It has been refilled, and votes again once it installs a term.
    Abstains,
}

#[derive(Clone, Default)]
pub(crate) struct Replica {
    pub(crate) standing: Standing,
    pub(crate) promised: Term,
    /// The log is a prefix of the log of this term's primary, and has all that the primary adopted.
    pub(crate) installed: Term,
    /// The entries up to here have been applied and dropped.
    pub(crate) trimmed: Position,
    pub(crate) entries: Vec<Entry>,
    /// The ledger and the records reflect the entries up to here. Later ones are tentative.
    pub(crate) applied: Position,
    pub(crate) ledger: Ledger,
    pub(crate) records: [Record; KEYS],
    /// How often a merge has changed a record.
    pub(crate) merges: u32,
    /// The last view in which it has pulled the records of all other homes.
    pub(crate) filled: View,
}

impl Replica {
    pub(crate) fn end(&self) -> Position {
        self.trimmed + self.entries.len()
    }

    pub(crate) fn entries_after(&self, position: Position) -> &[Entry] {
        self.entries.get(position - self.trimmed..).unwrap_or_default()
    }

    pub(crate) fn follows(&self, term: Term) -> bool {
        self.installed == term && self.promised == term
    }

    pub(crate) fn versions(&self) -> Versions {
        self.records.map(|record| record.version)
    }

    /// Takes a version from outside the log: a sloppy write, a hint, anti-entropy or a pull.
    pub(crate) fn merge(&mut self, key: Key, version: Version) {
        if version > self.records[key].version {
            self.records[key] = Record { version, is_unlogged: true };
            self.merges += 1;
        }
    }

    pub(crate) fn merge_all(&mut self, versions: &Versions) {
        (0..KEYS).for_each(|key| self.merge(key, versions[key]));
    }

    pub(crate) fn apply_through(&mut self, chosen: Position) {
        while self.applied < chosen.min(self.end()) {
            let entry = &self.entries[self.applied - self.trimmed];
            self.applied += 1;
            for (key, version) in self.ledger.apply(self.applied, entry).writes {
                self.records[key].apply(version);
            }
        }
    }

    pub(crate) fn trim(&mut self) {
        self.entries.drain(..self.applied - self.trimmed);
        self.trimmed = self.applied;
    }

    /// Whether `other` has dropped entries that this replica has not applied.
    pub(crate) fn is_far_behind(&self, other: &Self) -> bool {
        self.applied < other.trimmed
    }

    /// Replaces the tentative entries with those of `other`. A replica that is far behind must have merged the records of `other`.
    pub(crate) fn install(&mut self, term: Term, other: &Self) {
        if self.is_far_behind(other) {
            (self.trimmed, self.applied) = (other.trimmed, other.applied);
            (self.entries, self.ledger) = (other.entries.clone(), other.ledger.clone());
        } else {
            self.entries.truncate(self.applied - self.trimmed);
            self.entries.extend_from_slice(other.entries_after(self.applied));
            self.apply_through(other.applied);
        }
        (self.standing, self.promised, self.installed) = (Standing::Votes, term, term);
    }
}

impl fmt::Debug for Replica {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { standing, installed, trimmed, applied, .. } = self;
        write!(
            f,
            "[{standing:?}, log of {installed:?}: trimmed {trimmed}, applied {applied}, end {}]",
            self.end()
        )
    }
}

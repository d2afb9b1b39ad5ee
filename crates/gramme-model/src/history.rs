//! The clients' commands, what executing one means, and the account of both that the checker judges.

use crate::replica::{Attempt, Version, Versions};
use crate::ring::{Key, Partition, partition_of};
use crate::set::Set;

pub(crate) type Time = usize;

#[derive(Clone, Copy, PartialEq, Debug)]
pub(crate) enum Kind {
    /// Reads all its keys, and writes some or none.
    Update,
    /// Like `Update`, but writes only if its first key has an even value.
    Conditional,
    /// Writes one key without reading it.
    PlainSet,
}

#[derive(Clone, Copy, Debug)]
pub(crate) struct Command {
    pub(crate) kind: Kind,
    pub(crate) keys: Set,
    pub(crate) writes: Set,
    pub(crate) anchor: Partition,
}

impl Command {
    pub(crate) fn partitions(&self) -> Set {
        self.keys.iter().map(partition_of).collect()
    }

    pub(crate) fn may_write(&self) -> bool {
        self.writes != Set::default()
    }

    pub(crate) fn reads(&self) -> Set {
        if self.kind == Kind::PlainSet { Set::default() } else { self.keys }
    }

    pub(crate) fn writes_given(&self, values: &Versions) -> Set {
        let is_odd = self.keys.iter().next().is_some_and(|key| values[key].value % 2 == 1);
        if self.kind == Kind::Conditional && is_odd { Set::default() } else { self.writes }
    }
}

/// A run, as its client sees it.
pub(crate) struct Call {
    pub(crate) command: Command,
    pub(crate) began: Time,
    /// The attempt whose reply the client got, and when.
    pub(crate) answer: Option<(Attempt, Time)>,
}

pub(crate) struct Execution {
    /// The number of its run. A sloppy write has none.
    pub(crate) run: Option<usize>,
    /// When the client sent it.
    pub(crate) began: Time,
    pub(crate) reads: Vec<(Key, Version)>,
    pub(crate) writes: Vec<(Key, Version)>,
}

pub(crate) struct SloppyWrite {
    pub(crate) key: Key,
    pub(crate) version: Version,
    /// When it was first on the disks of a majority of the homes in each live layout. A greater version counts too.
    pub(crate) reached_majority: Option<Time>,
}

pub(crate) struct History {
    /// By the number of the run.
    pub(crate) calls: Vec<Call>,
    /// By attempt. An attempt that never got its locks has none.
    pub(crate) executions: Vec<Option<Execution>>,
    pub(crate) sloppy: Vec<SloppyWrite>,
    /// The values that anti-entropy has seen, and that a feed or a backup could have seen.
    pub(crate) exposed: Vec<Attempt>,
}

impl History {
    pub(crate) fn new() -> Self {
        Self { calls: Vec::new(), executions: vec![None], sloppy: Vec::new(), exposed: Vec::new() }
    }

    pub(crate) fn new_attempt(&mut self) -> Attempt {
        self.executions.push(None);
        self.executions.len() - 1
    }

    pub(crate) fn has_answered(&self, attempt: Attempt) -> bool {
        self.calls.iter().any(|call| call.answer.is_some_and(|(answered, _)| answered == attempt))
    }
}

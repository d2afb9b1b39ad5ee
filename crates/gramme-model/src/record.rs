//! What a home stores for a key, and how two copies merge.

use crate::ring::KEYS;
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

    /// Takes a version from anywhere else: a sloppy write, a hint or anti-entropy.
    pub(crate) fn merge(&mut self, version: Version) {
        if version > self.version {
            *self = Self { version, is_unlogged: true };
        }
    }
}

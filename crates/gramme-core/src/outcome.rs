//! The result of a write, and whether a failed one may have changed anything. Clients use it to decide whether they can safely retry
//! (`docs/protocol.md#retries`), so a wrong outcome is as bad as a lost write.

use core::fmt;

/// The result of a write.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Outcome {
    /// The write exists nowhere: the coordinator neither sent it nor tried to store it, or every node that received it has refused it.
    NotApplied,
    /// The write may exist on some nodes, and may become visible at any later time. Nothing is rolled back.
    MaybeApplied,
    /// The write is durable on the requested number of nodes, including the coordinator.
    Applied,
}

impl Outcome {
    /// Returns the name used in code, logs, metrics and responses.
    pub fn as_str(self) -> &'static str {
        match self {
            Outcome::NotApplied => "not_applied",
            Outcome::MaybeApplied => "maybe_applied",
            Outcome::Applied => "applied",
        }
    }
}

impl fmt::Display for Outcome {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.as_str())
    }
}

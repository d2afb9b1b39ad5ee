//! What happens to a command that an attempt has not completed.
//!
//! On the wire, [`Reason::Locked`] stands for a retry. Only this file translates between the two.

use gramme_core::Outcome;
use gramme_wire::{Failure, Reason};

/// The error of an attempt. A retry has the outcome so far, which a later failure must not understate.
#[derive(Clone, Debug)]
pub(in crate::transact) enum Next {
    /// A GET or SET runs in a round after all: the key is locked, another region runs it, or its primary is lost, deposed or unfit. A run
    /// is sent again by its door, or finished if the door has accepted the proposal.
    Retry(Outcome),
    Fail(Box<Failure>),
}

impl Next {
    /// Classifies the failure of a SET that has skipped the round.
    pub(in crate::transact) fn after_direct_set(failure: Failure) -> Next {
        let is_refused = failure.outcome == Outcome::NotApplied && failure.reason.retryable();
        match is_refused || matches!(failure.reason, Reason::Locked | Reason::ConditionFailed) {
            true => Next::Retry(failure.outcome),
            false => failure.into(),
        }
    }

    /// Whether a GET that has skipped the round must run in one. That includes a node that has just started, and has not contacted enough
    /// homes yet: in a round, the primary reads the key.
    pub(in crate::transact) fn get_needs_round(failure: &Failure, has_primary: bool) -> bool {
        failure.reason == Reason::Locked || has_primary && matches!(failure.reason, Reason::Unproven(_))
    }

    /// Whether the failure that an executor has sent asks for a retry.
    pub(in crate::transact) fn is_retry(failure: &Failure) -> bool {
        failure.reason == Reason::Locked
    }

    pub(in crate::transact) fn outcome(&self) -> Outcome {
        match self {
            Next::Retry(outcome) => *outcome,
            Next::Fail(failure) => failure.outcome,
        }
    }

    pub(in crate::transact) fn with_outcome(&self, outcome: Outcome) -> Next {
        match self {
            Next::Retry(_) => Next::Retry(outcome),
            Next::Fail(failure) => Failure { outcome, ..(**failure).clone() }.into(),
        }
    }

    /// Returns the failure for a command that cannot be retried any more.
    pub(in crate::transact) fn give_up(self) -> Box<Failure> {
        self.into_failure(Reason::Unavailable)
    }

    pub(in crate::transact) fn into_wire(self) -> Box<Failure> {
        self.into_failure(Reason::Locked)
    }

    fn into_failure(self, reason: Reason) -> Box<Failure> {
        match self {
            Next::Fail(failure) => failure,
            retry => Box::new(Failure { outcome: retry.outcome(), ..Failure::not_applied(reason) }),
        }
    }
}

impl From<Failure> for Next {
    fn from(failure: Failure) -> Next {
        Next::Fail(Box::new(failure))
    }
}

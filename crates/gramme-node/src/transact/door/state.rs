//! A shard's state as a door: the runs that wait for their replies.

use super::delivery::state::Deliveries;
use crate::env::Mono;
use crate::peers::Arrival;
use gramme_core::NodeId;
use gramme_core::locks::{Address, Owner};
use gramme_wire::Failure;
use gramme_wire::transact::{Proposal, Ran, Taken};
use std::cell::RefCell;
use std::collections::BTreeMap;
use std::rc::Rc;
use std::sync::Arc;
use std::task::Waker;

#[derive(Default)]
pub(crate) struct Door {
    /// The runs of this shard's clients, by number.
    pub(in crate::transact) submitted: RefCell<BTreeMap<u64, Submitted>>,
    /// The proposals that this shard is finishing as a door, each with the number of its mailbox.
    pub(super) finishing: RefCell<BTreeMap<Owner, u64>>,
    pub(super) deliveries: Deliveries,
}

/// A callback that guards the elements about to be popped for a blocked client, so that they can be restored. Each call supersedes the
/// previous one.
pub(crate) type Guard = Rc<dyn Fn(Option<Taken>)>;

/// A run at its door.
pub(crate) struct Submitted {
    /// The node to which the run was last sent, and when.
    pub(crate) executor: NodeId,
    pub(crate) sent_at: Mono,
    /// Whether the run is small enough to be resent in case a message was lost.
    pub(crate) is_small: bool,
    pub(crate) deadline: Mono,
    pub(crate) arrival: Arrival,
    /// The executor that holds the claim, and the ticket that it assigned to the run.
    pub(crate) claim: Option<(Address, u64)>,
    pub(crate) accepted: Option<Accepted>,
    /// The tickets that their executors have given up. Such a ticket's request for the claim may still arrive.
    pub(crate) failed_tickets: Vec<(Address, u64)>,
    pub(crate) guard: Option<Guard>,
    pub(crate) update: Option<RunUpdate>,
    pub(crate) waker: Option<Waker>,
}

/// The proposal for which a door has granted a run's claim.
pub(crate) struct Accepted {
    pub(crate) proposal: Arc<Proposal>,
    /// The run's result if the proposal is committed.
    pub(crate) ran: Ran,
    pub(crate) at: Mono,
}

/// What a door learns of a run.
pub(crate) enum RunUpdate {
    Ran(Result<Ran, Box<Failure>>),
    /// The executor is unreachable.
    Lost,
    /// The run has been unclaimed for too long.
    Overdue,
    TimedOut,
}

impl Submitted {
    /// Ends the current attempt with its result.
    pub(crate) fn conclude(&mut self, result: Result<Ran, Box<Failure>>) {
        if result.as_ref().is_err_and(|failure| failure.outcome == gramme_core::Outcome::NotApplied) {
            self.claim = None;
            self.guard.iter().for_each(|guard| guard(None));
        }
        self.accepted = None;
        self.notify(RunUpdate::Ran(result));
    }

    pub(crate) fn notify(&mut self, update: RunUpdate) {
        if !matches!(self.update, Some(RunUpdate::Ran(_))) {
            self.update = Some(update);
        }
        self.waker.take().into_iter().for_each(Waker::wake);
    }
}

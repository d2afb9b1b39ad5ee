//! A shard's state as a door and as an executor: the runs that wait for their replies or for a round, and the rounds' mailboxes.

use super::contention::Contention;
use super::fences::Fences;
use super::votes::Votes;
use crate::env::Mono;
use crate::peers::Arrival;
use crate::signal::Signal;
use gramme_commands::round::Program;
use gramme_commands::script::ScriptCache;
use gramme_core::limits::SCRIPT_THREADS_MAX;
use gramme_core::locks::{Address, Owner};
use gramme_core::terms::Term;
use gramme_core::{Key, NodeId, PartitionId};
use gramme_wire::Failure;
use gramme_wire::transact::{Commit, DoorCopy, FirstAttempt, Proposal, Ran, Taken, Transact};
use std::cell::{Cell, RefCell};
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::rc::Rc;
use std::sync::Arc;
use std::task::Waker;
use tokio::sync::{Semaphore, oneshot};

pub(crate) struct Rounds {
    /// The runs of this shard's clients, by number.
    pub(crate) submitted: RefCell<BTreeMap<u64, Submitted>>,
    /// The jobs that wait for a round. A queue exists while one of its rounds has yet to commit.
    pub(crate) queues: RefCell<BTreeMap<QueueName, VecDeque<Job>>>,
    pub(crate) coalescing: RefCell<BTreeMap<RunClass, Coalescing>>,
    /// The door and run id of each remote job that has not ended.
    pub(crate) remote_jobs: RefCell<BTreeSet<(Address, u64)>>,
    /// The rounds that have not ended, by number.
    pub(crate) mailboxes: RefCell<BTreeMap<u64, Rc<Mailbox>>>,
    /// Possibly unfinished commits of other nodes, by executor and round, with their arrival times.
    pub(crate) kept: RefCell<BTreeMap<(Address, u64), (Mono, Commit)>>,
    pub(crate) fences: Rc<Fences>,
    pub(crate) votes: RefCell<Votes>,
    /// The proposals that this shard is finishing as a door, each with the number of its mailbox.
    pub(crate) finishing: RefCell<BTreeMap<Owner, u64>>,
    /// The partitions for which this node has started a term that is not accepted yet.
    pub(crate) candidacies: RefCell<BTreeSet<PartitionId>>,
    /// The members that these terms leave out.
    pub(crate) left_out: RefCell<Vec<NodeId>>,
    /// The possible primaries that were lost when this node accepted a term.
    pub(crate) deposed: RefCell<BTreeMap<NodeId, Deposed>>,
    pub(crate) contention: Contention,
    pub(crate) scripts: RefCell<ScriptCache>,
    pub(crate) threads: Semaphore,
    /// Resolves when the last round that publishes messages has done so.
    pub(crate) last_publisher: RefCell<Option<oneshot::Receiver<()>>>,
}

/// The terms that have started without one node.
#[derive(Default)]
pub(crate) struct Deposed {
    /// Those of which the node may not know yet.
    pub(crate) unconfirmed: BTreeMap<PartitionId, Term>,
    /// How many there have been.
    pub(crate) count: u64,
}

/// Identifies a queue by its name, R and W. All runs of a round share these.
pub(crate) type QueueName = (Option<Key>, Option<u8>, Option<u8>);

/// What the runs of a coalesced round have in common. Runs of other classes would wait for steps that they do not need. A local run would
/// also depend on other doors, if the round's proposal ended up in doubt.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct RunClass {
    pub(crate) writes: bool,
    /// Whether the door is on another node.
    pub(crate) is_remote: bool,
    pub(crate) r: Option<u8>,
    pub(crate) w: Option<u8>,
}

/// The queues that wait for the next coalesced round of a class.
#[derive(Default)]
pub(crate) struct Coalescing {
    pub(crate) queues: VecDeque<QueueName>,
    /// The round that they wait for, and when it has taken its jobs.
    pub(crate) turn: Option<Turn>,
    pub(crate) began: Option<Mono>,
}

/// Identifies a coalesced round within its class.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) struct Turn {
    pub(crate) class: RunClass,
    pub(crate) number: u64,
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

/// A run at its executor.
pub(crate) struct Job {
    pub(crate) door: Address,
    pub(crate) id: u64,
    pub(crate) ticket: u64,
    pub(crate) program: Program,
    pub(crate) door_copy: DoorCopy,
    pub(crate) first_attempt: FirstAttempt,
    pub(crate) deadline: Mono,
    pub(crate) claim: ClaimState,
    /// The popped elements that the door was last asked to guard.
    pub(crate) taken: Option<Taken>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum ClaimState {
    None,
    /// The claim must be requested, or requested again.
    Due,
    Asked(Mono),
    /// The claim was granted. Holds this shard's thaw count at that time, because a later freeze invalidates the claim.
    Granted(u64),
    /// The claim was requested with a proposal.
    Proposed,
    Denied,
}

#[derive(Default)]
pub(crate) struct Mailbox {
    pub(crate) mail: RefCell<VecDeque<Mail>>,
    pub(crate) signal: Signal,
    /// The number of the round's present attempt.
    pub(crate) attempt: Cell<u32>,
}

pub(crate) enum Mail {
    Message(Address, Transact),
    Lost(NodeId),
    /// Some time has passed.
    Tick,
}

impl Rounds {
    pub(crate) fn new(now: Mono) -> Rounds {
        let (submitted, queues, mailboxes, kept, candidacies, scripts) = Default::default();
        Rounds {
            submitted,
            queues,
            mailboxes,
            kept,
            coalescing: RefCell::default(),
            remote_jobs: RefCell::default(),
            fences: Rc::default(),
            votes: RefCell::new(Votes::new(now)),
            finishing: RefCell::default(),
            candidacies,
            left_out: RefCell::default(),
            deposed: RefCell::default(),
            contention: Contention::default(),
            scripts,
            threads: Semaphore::new(SCRIPT_THREADS_MAX),
            last_publisher: RefCell::default(),
        }
    }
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

impl Mailbox {
    pub(crate) fn push(&self, mail: Mail) {
        let mut waiting = self.mail.borrow_mut();
        if !matches!((&mail, waiting.back()), (Mail::Tick, Some(Mail::Tick))) {
            waiting.push_back(mail);
        }
        drop(waiting);
        self.signal.notify();
    }

    pub(crate) async fn next(&self) -> Mail {
        self.signal.wait_for(|| self.mail.borrow_mut().pop_front()).await
    }
}

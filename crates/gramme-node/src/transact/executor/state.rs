//! A shard's state as an executor: the runs that wait for a round.

use super::contention::Contention;
use crate::env::Mono;
use crate::store::HeldBytes;
use gramme_commands::round::Program;
use gramme_commands::script::ScriptCache;
use gramme_core::Key;
use gramme_core::limits::SCRIPT_THREADS_MAX;
use gramme_core::locks::Address;
use gramme_wire::transact::{DoorCopy, FirstAttempt, Taken};
use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;
use tokio::sync::{Semaphore, oneshot};

pub(crate) struct Executor {
    /// The jobs that wait for a round. A queue exists while one of its rounds has yet to commit.
    pub(super) queues: RefCell<BTreeMap<QueueName, VecDeque<Job>>>,
    pub(super) coalescing: RefCell<BTreeMap<RunClass, Coalescing>>,
    /// The door and run id of each remote job that has not ended.
    pub(super) remote_jobs: RefCell<BTreeSet<(Address, u64)>>,
    pub(in crate::transact) contention: Contention,
    pub(super) scripts: RefCell<ScriptCache>,
    pub(super) threads: Semaphore,
    /// Lets one round at a time run of those that have read too much. Side by side, they would keep making each other start over.
    pub(super) large_rounds: Semaphore,
    /// The strings that have been granted to rounds, unless a round's are small.
    pub(super) granted_bytes: Arc<HeldBytes>,
    /// Resolves when the last round that publishes messages has done so.
    pub(super) last_publisher: RefCell<Option<oneshot::Receiver<()>>>,
}

impl Executor {
    pub(crate) fn new() -> Executor {
        let (queues, coalescing, remote_jobs, contention, scripts, last_publisher) = Default::default();
        let (threads, granted_bytes) = (Semaphore::new(SCRIPT_THREADS_MAX), Arc::default());
        Executor {
            queues,
            coalescing,
            remote_jobs,
            contention,
            scripts,
            threads,
            large_rounds: Semaphore::new(1),
            granted_bytes,
            last_publisher,
        }
    }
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

/// A run at its executor.
pub(crate) struct Job {
    pub(crate) door: Address,
    pub(crate) id: u64,
    pub(crate) ticket: u64,
    pub(crate) program: Program,
    pub(crate) door_copy: DoorCopy,
    pub(crate) first_attempt: FirstAttempt,
    pub(crate) arrived: Mono,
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

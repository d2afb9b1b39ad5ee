//! Runs Redis commands so that the cluster behaves like a single Redis server. Commands are batched into rounds, which use in-memory
//! two-phase locking (`docs/rounds.md`).
//!
//! ```text
//! door      sends the runs of its clients to their executors, and delivers the results
//! executor  gathers runs into rounds, which lock keys, run commands and commit their changes
//! primary   grants locks, and stores changes
//! ledger    commits transactions whole or not at all
//! failover  finishes what a lost executor or primary has begun
//! mailbox   holds the messages for a round
//! send      sends messages between these roles
//! ```

pub(crate) mod door;
pub(crate) mod executor;
mod failover;
mod ledger;
mod mailbox;
mod next;
mod primary;
mod send;

pub use door::delivery::{Delivery, Popped};
pub(crate) use door::delivery::{
    finish_deliveries, has_stored_copies, load_copies, pop_received, put_back_loop, submit_guarded,
};
pub(crate) use door::forward::set_for_peer;
pub(crate) use door::reads::{get, get_in_run};
pub(crate) use door::strings::{set, set_in_run};
pub(crate) use door::{allowed_ms, submit, submit_here};
pub(crate) use executor::execute::{GUESSING_EXECUTIONS_MAX, conditions, execute_on_shard};
pub(crate) use failover::deadlines::{
    connected, disconnected, finish_locks, give_up_on_down_peers, replied, report_slow_disk, requested,
    stopped, tick_loop, unless_lost,
};
pub(crate) use failover::deposed::{attach_terms, handle_deposed};
pub(crate) use ledger::load_ledgers;
pub(crate) use primary::evict::evict;
pub(crate) use primary::expire::{read_majority, remove_expired_fields, watch_expiry};
pub(crate) use primary::refusals::{report_capacity, report_usage};
pub(crate) use primary::value::{empty_grant, grant_from_record};
pub(crate) use send::announce_work;

use crate::coordinate::Coordinator;
use crate::env::Mono;
use crate::shard::{layer, now_or_later};
use door::state::Door;
use door::{delivery, finish, unanswered};
use executor::queue;
use executor::state::Executor;
use failover::{Failover, deadlines, deposed, orphans, votes};
use gramme_core::PartitionId;
use gramme_core::locks::{Address, Owner};
use gramme_wire::transact::Transact;
use mailbox::{Mail, Mailbox};
use primary::{Primary, apply, grant, refusals, takeover};
use send::{abandon, extend_timeouts};
use std::cell::RefCell;
use std::collections::BTreeMap;
use std::rc::Rc;

layer! {
    /// A shard that runs Redis commands.
    pub struct Transactor(TransactorState {
        below: Coordinator,
        door: Door,
        executor: Executor,
        primary: Primary,
        ledgers: ledger::Ledgers,
        failover: Failover,
        /// The rounds and polls that have not ended, by number.
        mailboxes: RefCell<BTreeMap<u64, Rc<Mailbox>>>,
    });
}

impl Transactor {
    pub(crate) fn new(below: Coordinator) -> Transactor {
        below.locks.start_numbers(below.env.random());
        let (executor, failover) = (Executor::new(), Failover::new(below.env.now()));
        let (door, primary, ledgers, mailboxes) = Default::default();
        Transactor(Rc::new(TransactorState { below, door, executor, primary, ledgers, failover, mailboxes }))
    }

    /// Registers a mailbox, which gets ticks until it is removed. Also returns its number.
    fn open_mailbox(&self) -> (u64, Rc<Mailbox>) {
        let (number, mailbox) = (self.locks.next_number(), Rc::<Mailbox>::default());
        let former = self.mailboxes.borrow_mut().insert(number, mailbox.clone());
        assert!(former.is_none(), "no two rounds have the same number");
        self.locks.keep_ticking();
        (number, mailbox)
    }
}

/// Dispatches a message from any shard in the cluster, including this one.
pub(crate) fn receive(node: &Transactor, from: Address, message: Transact, deadline: Mono) {
    node.locks.keep_ticking();
    match message {
        _ if names_unknown_partition(node, &message) => {}
        Transact::Run { id, queue, run, door_copy, first_attempt } => {
            queue::enqueue(node, from, id, queue, run, (door_copy, first_attempt), deadline)
        }
        Transact::Claim { round, claims } => door::claim(node, from, round, claims),
        Transact::Propose { proposal, runs } => door::propose(node, from, proposal, runs),
        Transact::Poll { poll, owner, wanted, is_door } => {
            votes::handle_poll(node, from, poll, owner, wanted, is_door)
        }
        Transact::Recall { poll, request } => unanswered::handle_recall(node, from, poll, request),
        Transact::Voted { poll, .. } | Transact::Recalled { poll, .. } => {
            _ = deliver_to_round(node, poll, None, from, message)
        }
        Transact::Committed { owner, .. } => {
            match finish::mailbox_number(node, owner) {
                Some(number) => deliver_to_round(node, number, None, from, message),
                None => deliver_to_round(node, owner.round, Some(owner), from, message),
            };
        }
        Transact::Ran { id, ticket, result } => door::ran(node, from, id, ticket, result),
        Transact::Lock(lock) => {
            now_or_later(node, "grant locks", async move |node| {
                grant::grant(&node, from, lock, deadline).await
            });
        }
        Transact::Capacity(capacity) => refusals::record_capacity(node, from, capacity),
        Transact::Usage(usage) => _ = node.env.quotas().of_peers.insert(from.node, (usage, node.env.now())),
        Transact::Delivery(message) => delivery::receive(node, from, message),
        Transact::Ledger(message) => ledger::receive(node, from, message),
        Transact::Release { owner } => node.locks.release(owner),
        Transact::Abandon { owner } => node.locks.abandon(owner),
        Transact::Commit(commit) => {
            now_or_later(node, "commit", async move |node| apply::apply(&node, from, commit, deadline).await);
        }
        Transact::Recover(recover) => takeover::handle_recover(node, from, recover),
        Transact::Recovered { clock, terms } => takeover::handle_recovered(node, from.node, clock, terms),
        Transact::Deposed { terms } => handle_deposed(node, from, terms),
        Transact::Resigned { terms } => deposed::handle_resigned(node, from.node, terms),
        Transact::SlowDisk { sync_ms } => deadlines::record_slow_disk(node, from, sync_ms),
        Transact::Orphaned { owners } => orphans::handle_report(node, from, owners),
        Transact::Busy { ms } => extend_timeouts(node, from.node, ms.into()),
        Transact::Claimed { round, .. } => _ = deliver_to_round(node, round, None, from, message),
        Transact::Inquire { owner } if !is_running(node, owner) => abandon(node, from, owner),
        Transact::Inquire { .. } => {}
        Transact::Granted(gramme_wire::transact::Granted { owner, .. })
        | Transact::Blocked { owner, .. }
        | Transact::Wound { owner } => {
            // The round has ended or restarted. Its `Release` may have overtaken its `Lock` or missed this shard, so release the locks now.
            if !deliver_to_round(node, owner.round, Some(owner), from, message) {
                abandon(node, from, owner);
            }
        }
        Transact::Moved { owner, .. } => _ = deliver_to_round(node, owner.round, Some(owner), from, message),
    }
}

fn names_unknown_partition(node: &Transactor, message: &Transact) -> bool {
    let is_unknown = |partition: PartitionId| usize::from(partition.0) >= node.options.layout.partitions();
    match message {
        Transact::Lock(lock) => lock.keys.iter().any(|wanted| is_unknown(wanted.partition)),
        Transact::Commit(commit) => commit.changes.iter().any(|change| is_unknown(change.partition)),
        Transact::Propose { proposal, .. } => {
            proposal.commit.changes.iter().any(|change| is_unknown(change.partition))
        }
        _ => false,
    }
}

fn is_running(node: &Transactor, owner: Owner) -> bool {
    let mailboxes = node.mailboxes.borrow();
    let is_current_attempt =
        mailboxes.get(&owner.round).is_some_and(|mailbox| mailbox.attempt.get() == owner.attempt);
    is_current_attempt && owner.executor == node.address()
}

/// Delivers a message to a round on this shard. Returns `false` if the round, or this owner's attempt, has ended.
fn deliver_to_round(
    node: &Transactor,
    round: u64,
    owner: Option<Owner>,
    from: Address,
    message: Transact,
) -> bool {
    let mailbox = node.mailboxes.borrow().get(&round).cloned();
    let mailbox = mailbox.filter(|_| owner.is_none_or(|owner| is_running(node, owner)));
    mailbox.map(|mailbox| mailbox.push(Mail::Message(from, message))).is_some()
}

//! Runs Redis commands so that the cluster behaves like a single Redis server. Commands are batched into rounds, which use in-memory
//! two-phase locking (`docs/rounds.md`).
//!
//! ```text
//! as a door        door      sends a run to its executor, and grants one claim on it at a time
//!                  finish    finishes a proposal whose executor is lost
//!                  strings   GET and SET, which need a round only if their key is locked
//!                  forward   passes a SET to its primary
//!                  regions   sends a run to the region that runs its database's commands
//!                  delivery  puts back the elements of blocking pops that miss their client
//! as an executor   queue     gathers runs for the next round
//!                  coalesce  lets runs on different keys share a round
//!                  round     locks keys, runs commands, commits their changes
//!                  execute   runs commands once (`thread`: on a thread of their own)
//!                  committer waits for the changes, and resends them if a primary is lost
//! as a primary     grant     grants locks, with the values under them
//!                  read      reads these values, and checks them with other homes
//!                  change_id gives the changes their ids
//!                  refusals  finds out what storing a change would refuse
//!                  apply     stores the changes of a commit
//!                  fence     stores those whose locks are gone
//!                  expire    sends the event `expired`
//!                  evict     evicts keys for a home that is short of space
//!                  takeover  becomes the primary of partitions, and hands them over
//! as a member      kept      finishes the commits of an executor that is lost
//!                  votes     decides whether a proposal is finished or withdrawn
//!                  deposed   keeps a deposed primary from succeeding
//!                  watch     timeouts, and peers that are lost or return
//! ```

mod apply;
mod avoided;
mod change_id;
mod coalesce;
mod committer;
mod delivery;
mod deposed;
mod door;
mod evict;
mod execute;
mod expire;
mod fence;
mod finish;
mod forward;
mod grant;
mod kept;
mod queue;
mod read;
mod refusals;
pub(crate) mod regions;
mod round;
mod strings;
mod takeover;
pub(crate) mod thread;
mod votes;
mod watch;

pub use delivery::{Delivery, Popped};
pub(crate) use delivery::{finish_deliveries, pop_received, put_back_loop, submit_guarded};
pub(crate) use deposed::{fence_reply, handle_deposed};
pub(crate) use door::{allowed_ms, submit, submit_here};
pub(crate) use evict::evict;
pub(crate) use execute::{GUESSING_EXECUTIONS_MAX, conditions, execute_on_shard};
pub(crate) use expire::{read_majority, remove_expired_fields, watch_expiry};
pub(crate) use forward::set_for_peer;
pub(crate) use read::{empty_grant, grant_from_record};
pub(crate) use refusals::report_capacity;
pub(crate) use strings::{get, get_in_run, set, set_in_run};
pub(crate) use watch::{
    connected, disconnected, finish_locks, give_up_on_down_peers, replied, report_slow_disk, requested,
    stopped, tick_loop,
};

use crate::env::{Envelope, Fact, Mono};
use crate::shard::now_or_later;
use crate::shard::state::Mail;
use gramme_core::limits::{BUSY_FROM_MS, REQUEST_MS_MAX};
use gramme_core::locks::{Address, Owner};
use gramme_core::{NodeId, PartitionId};
use gramme_wire::PeerRequest;
use gramme_wire::transact::Transact;
use std::collections::BTreeMap;
use std::time::Duration;

use crate::coordinate::Coordinator;
use crate::shard::layer;
use crate::shard::state::{Deliveries, Expiring, Mailbox, Rounds};
use std::rc::Rc;

layer! {
    /// A shard that runs Redis commands.
    pub struct Transactor(TransactorState {
        below: Coordinator,
        rounds: Rounds,
        deliveries: Deliveries,
        expiring: Expiring,
    });
}

impl Transactor {
    pub(crate) fn new(below: Coordinator) -> Transactor {
        below.locks.start_numbers(below.env.random());
        let (rounds, (deliveries, expiring)) = (Rounds::new(below.env.now()), Default::default());
        Transactor(Rc::new(TransactorState { below, rounds, deliveries, expiring }))
    }

    /// Registers a mailbox, which gets ticks until it is removed. Also returns its number.
    fn open_mailbox(&self) -> (u64, Rc<Mailbox>) {
        let (number, mailbox) = (self.locks.next_number(), Rc::<Mailbox>::default());
        self.rounds.mailboxes.borrow_mut().insert(number, mailbox.clone());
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
        Transact::Voted { poll, .. } => _ = deliver_to_round(node, poll, None, from, message),
        Transact::Committed { owner, .. } if let Some(number) = finish::mailbox_number(node, owner) => {
            deliver_to_round(node, number, None, from, message);
        }
        Transact::Ran { id, ticket, result } => door::ran(node, from, id, ticket, result),
        Transact::Lock(lock) => {
            now_or_later(node, "grant locks", async move |node| {
                grant::grant(&node, from, lock, deadline).await
            });
        }
        Transact::Capacity(capacity) => refusals::record_capacity(node, from, capacity),
        Transact::Delivery(message) => delivery::receive(node, from, message),
        Transact::Release { owner } => node.locks.release(owner),
        Transact::Abandon { owner } => node.locks.abandon(owner),
        Transact::Commit(commit) => {
            now_or_later(node, "commit", async move |node| apply::apply(&node, from, commit, deadline).await);
        }
        Transact::Recover(recover) => takeover::handle_recover(node, from, recover),
        Transact::Recovered { clock, terms } => takeover::handle_recovered(node, from.node, clock, terms),
        Transact::Deposed { terms } => handle_deposed(node, from, terms),
        Transact::Resigned { terms } => deposed::handle_resigned(node, from.node, terms),
        Transact::SlowDisk { sync_ms } => watch::record_slow_disk(node, from, sync_ms),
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
        Transact::Moved { owner, .. } | Transact::Committed { owner, .. } => {
            deliver_to_round(node, owner.round, Some(owner), from, message);
        }
    }
}

/// Releases the locks of an attempt that has ended.
fn abandon(node: &Transactor, primary: Address, owner: Owner) {
    let has_restarted = node
        .rounds
        .mailboxes
        .borrow()
        .get(&owner.round)
        .is_some_and(|mailbox| mailbox.attempt.get() > owner.attempt);
    let may_have_used_ids = !has_restarted && node.has_failover(primary.node);
    send(
        node,
        primary,
        if may_have_used_ids { Transact::Abandon { owner } } else { Transact::Release { owner } },
    );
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
    let mailboxes = node.rounds.mailboxes.borrow();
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
    let mailbox = node.rounds.mailboxes.borrow().get(&round).cloned();
    let mailbox = mailbox.filter(|_| owner.is_none_or(|owner| is_running(node, owner)));
    mailbox.map(|mailbox| mailbox.push(Mail::Message(from, message))).is_some()
}

/// Sends a message to a shard. Returns `false` if it definitely will not arrive.
fn send(node: &Transactor, to: Address, message: Transact) -> bool {
    send_to_partition(
        node,
        to.node,
        PartitionId(to.shard.into()),
        message,
        node.env.now() + node.timeouts().request(),
    )
}

/// Sends a message to the shard of a node that owns a partition.
fn send_to_partition(
    node: &Transactor,
    to: NodeId,
    partition: PartitionId,
    mut message: Transact,
    deadline: Mono,
) -> bool {
    if to == node.id() {
        send_local(node, node.shard_of(partition), node.address(), message, deadline);
        return true;
    }
    if let Transact::Commit(commit) = &mut message
        && !node.has_failover(to)
    {
        change_id::strip(&mut commit.changes);
    }
    let request = PeerRequest::Transact { shard: node.address().shard, message: Box::new(message) };
    node.routes.send_once(to, partition, request, deadline)
}

/// Delivers a message to a shard of this process.
fn send_local(node: &Transactor, shard: usize, from: Address, message: Transact, deadline: Mono) {
    if shard == node.options.shard {
        receive(node, from, message, deadline);
    } else {
        node.env.notify_shard(shard, Fact::Transact(Box::new(Envelope { from, message, deadline })));
    }
}

/// Keeps the items that belong to this shard's partitions, and returns the others by shard. There are others only if the sender has a
/// different number of shards.
fn split_by_shard<T>(
    node: &Transactor,
    items: &mut Vec<T>,
    partition_of: impl Fn(&T) -> PartitionId,
) -> BTreeMap<usize, Vec<T>> {
    let mut others: BTreeMap<usize, Vec<T>> = BTreeMap::new();
    if node.options.shards > 1 {
        for item in items.extract_if(.., |item| node.shard_of(partition_of(item)) != node.options.shard) {
            others.entry(node.shard_of(partition_of(&item))).or_default().push(item);
        }
    }
    others
}

/// Warns all shards of all nodes that a command may block some of them for `ms`, so that they extend their timeouts. Does nothing if the
/// delay is too short to look like a failure.
pub(crate) async fn announce_work(node: &Transactor, ms: u64) {
    if ms < BUSY_FROM_MS {
        return;
    }
    let busy = Transact::Busy { ms: ms.min(REQUEST_MS_MAX) as u32 };
    for member in node.peers().chain([node.id()]) {
        (0..node.options.shards)
            .for_each(|shard| _ = send(node, Address { node: member, shard: shard as u8 }, busy.clone()));
    }
    // Let the messages go out before the work starts.
    node.env.yield_now().await;
}

/// Whether a commit with this much work may outlast the usual deadlines of its doors and locks.
fn is_long_work(node: &Transactor, ms: u64) -> bool {
    Duration::from_millis(WORK_FACTOR * ms) > node.timeouts().commit_wait()
}

/// A short command, such as COPY or a script, can have a large commit. Its door cannot know that in advance.
fn extend_timeouts(node: &Transactor, executor: NodeId, ms: u64) {
    let (now, ms) = (node.env.now(), ms.min(REQUEST_MS_MAX));
    node.reach.borrow_mut().mark_busy(now + Duration::from_millis(ms));
    if !is_long_work(node, ms) {
        return;
    }
    let until = now + node.timeouts().commit_wait() + Duration::from_millis(WORK_FACTOR * ms);
    for run in node.rounds.submitted.borrow_mut().values_mut() {
        // Other commits of that executor must not keep a run waiting forever.
        if run.claim.is_some_and(|(holder, _)| holder.node == executor) {
            run.deadline = run.deadline.max(until.min(run.sent_at + COMMIT_WAIT_MAX));
        }
    }
    for (_, tenure) in
        node.locks.tenures.borrow_mut().iter_mut().filter(|(owner, _)| owner.executor.node == executor)
    {
        tenure.ends_at = tenure.ends_at.max(until);
    }
}

/// How many times its estimated work a commit may take.
const WORK_FACTOR: u64 = 4;
const COMMIT_WAIT_MAX: Duration = Duration::from_secs(180);

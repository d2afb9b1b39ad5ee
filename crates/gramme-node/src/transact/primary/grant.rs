//! Handles `Lock` at the primary: takes over the partitions if necessary, waits for the locks, and replies with the keys' values.

use super::check::{QuorumCheck, check};
use super::read::ReadResult;
use super::takeover::Role;
use super::{gate, read, takeover};
use crate::coordinate::within;
use crate::env::Mono;
use crate::shard::state::LockLease;
use crate::store::{BatchId, Holding, SMALL_BYTES_MAX};
use crate::transact::Transactor;
use crate::transact::failover::deadlines::TICK;
use crate::transact::send::{send, send_local, split_by_shard};
use gramme_core::limits::{BLOCKED_MS, GRANTED_BYTES};
use gramme_core::locks::{Address, Owner};
use gramme_core::{Content, Key, NodeId, PartitionId, Sibling};
use gramme_wire::Failure;
use gramme_wire::transact::{Grant, Granted, Lock, TakeoverPolicy, Transact, Wanted};
use std::collections::BTreeMap;
use std::pin::{Pin, pin};
use std::time::Duration;

pub(in crate::transact) async fn grant(node: &Transactor, executor: Address, mut lock: Lock, deadline: Mono) {
    let mut keys: Vec<(PartitionId, Wanted)> =
        lock.keys.drain(..).map(|wanted| (wanted.partition, wanted)).collect();
    for (shard, others) in split_by_shard(node, &mut keys, |(partition, _)| *partition) {
        let keys = others.into_iter().map(|(_, wanted)| wanted).collect();
        send_local(node, shard, executor, Transact::Lock(Lock { keys, ..lock.clone() }), deadline);
    }
    if let Some(ago_ms) = lock.returned_doors.iter().map(|&(_, ago_ms)| ago_ms).min() {
        await_doors(node, &lock).await;
        resign_old_terms(node, &keys, Duration::from_millis(ago_ms));
    }
    let mut needs_disk = lock.exclusive;
    loop {
        if !become_primary(node, &lock, &mut keys, needs_disk, deadline).await {
            return;
        }
        let resignations = node.locks.resignations.get();
        if !acquire(node, &lock, &keys, deadline).await {
            return;
        }
        let reading = async {
            let gate::Passed { number, in_doubt } = gate::pass(node, &lock, &keys).await?;
            let quorum_check = check(node, &lock, &keys, in_doubt).await;
            Some((number, read_values(node, &lock, &keys, &quorum_check).await))
        };
        let is_first = keys.iter().any(|(partition, _)| node.recovering_since(*partition).is_some());
        if is_first {
            set_awaits_first_grant(node, lock.owner, true);
        }
        let read = with_heartbeat(node, &lock, pin!(reading)).await;
        if is_first {
            set_awaits_first_grant(node, lock.owner, false);
        }
        let (number, messages) = match read {
            Some(Some(granted)) => granted,
            Some(None) if node.locks.has(lock.owner) => {
                // Another primary may be fit by now, so the executor must insist anew.
                lock.insist = TakeoverPolicy::No;
                continue;
            }
            Some(None) => return,
            None => {
                needs_disk = true;
                continue;
            }
        };
        // A member that became reachable meanwhile may have been acting as primary too.
        if node.locks.resignations.get() == resignations {
            let holds_locks = node.locks.has(lock.owner);
            return messages.into_iter().filter(|_| holds_locks).for_each(|granted| {
                _ = send(node, executor, Transact::Granted(Granted { number, ..granted }))
            });
        }
    }
}

fn set_awaits_first_grant(node: &Transactor, owner: Owner, awaits: bool) {
    node.locks.leases.borrow_mut().entry(owner).and_modify(|lease| lease.awaits_first_grant = awaits);
}

/// Waits briefly until this node reaches the round's doors too. They may come from the other side of a network partition, and their return
/// starts a term that includes that side's writes.
async fn await_doors(node: &Transactor, lock: &Lock) {
    let (env, end) = (&node.env, node.env.now() + node.timeouts().silence());
    while let Some(&(door, _)) = lock.returned_doors.iter().find(|&&(door, _)| !node.reaches(door))
        && env.now() < end
    {
        node.ping_own_shard(door);
        node.search_through(lock.owner.executor.node, door, false);
        env.sleep_until(env.now() + TICK).await;
    }
}

/// Resigns unless this node's terms have just begun, or since the last door returned. If it was idle during a network partition, it has not
/// noticed the absence of the doors, and so does not notice their return either.
fn resign_old_terms(node: &Transactor, keys: &[(PartitionId, Wanted)], since_return: Duration) {
    let (locks, now) = (&node.locks, node.env.now());
    let is_old = |began: Mono| now.since(began) >= node.timeouts().silence().max(since_return);
    let has_old_term = |partition| {
        node.is_primary(partition) && locks.primary_state(partition).changed_at.is_none_or(is_old)
    };
    if keys.iter().any(|(partition, _)| has_old_term(*partition)) {
        locks.resign_if(|state| state.changed_at.is_none_or(|began| now.since(began) >= since_return));
    }
}

/// Waits until this node is the primary for all `keys`. Removes those for which it redirects the executor to another node. Returns whether
/// any are left.
async fn become_primary(
    node: &Transactor,
    lock: &Lock,
    keys: &mut Vec<(PartitionId, Wanted)>,
    needs_disk: bool,
    deadline: Mono,
) -> bool {
    while node.env.now() < deadline {
        let (is_fit, mut is_taking_over) = (node.is_fit(), false);
        let mut moved: BTreeMap<Option<NodeId>, Vec<Key>> = BTreeMap::new();
        keys.retain(|(partition, wanted)| {
            let insist =
                takeover::unless_just_returned(node, *partition, lock.owner.executor.node, lock.insist);
            match takeover::resolve_role(node, *partition, insist, needs_disk, is_fit) {
                Role::Moved(to) => {
                    moved.entry(to).or_default().push(wanted.key.clone());
                    false
                }
                standing => {
                    is_taking_over |= standing == Role::TakingOver;
                    true
                }
            }
        });
        for (to, keys) in moved {
            send(node, lock.owner.executor, Transact::Moved { owner: lock.owner, keys, to });
        }
        if !is_taking_over {
            return !keys.is_empty();
        }
        takeover::await_takeover(node, TICK).await;
        // Let the previous primary's unfinished changes go first.
        node.env.yield_now().await;
    }
    false
}

/// Waits for the locks, and wounds the younger rounds that hold them. Returns `false` if the round has released them meanwhile.
async fn acquire(node: &Transactor, lock: &Lock, keys: &[(PartitionId, Wanted)], deadline: Mono) -> bool {
    let (locks, owner) = (&node.locks, lock.owner);
    let requested = || keys.iter().map(|(partition, wanted)| (*partition, &wanted.key));
    let mut pause = Duration::from_millis(BLOCKED_MS);
    loop {
        let now = node.env.now();
        let mut lease = LockLease::new(now, deadline + node.timeouts().commit_wait(), node.live());
        if lock.is_slow {
            lease.slow_from = now;
        }
        // The timer may have stopped during a takeover. Without it, the locks of a round that has ended would never be released.
        node.locks.keep_ticking();
        wound(node, locks.request(owner, lock.exclusive, requested(), lease));
        if !locks.table.borrow().is_waiting(owner) {
            return true;
        }
        // An executor whose rounds keep waiting for each other changes to a shared queue.
        if pause < BLOCKED_INTERVAL {
            send(node, owner.executor, Transact::Blocked { owner, keys: Vec::new() });
        }
        let is_done = within(node, now + pause, locks.granted(owner)).await.is_some();
        if is_done || !locks.has(owner) {
            return locks.has(owner);
        }
        // Report only slow holders: splitting the rounds that wait for a quick one would just add contention.
        let is_blocked = |(partition, key): &(PartitionId, &Key)| {
            locks.has_slow_holder(*partition, key, owner, node.env.now())
        };
        let mut keys: Vec<Key> = requested().filter(is_blocked).map(|(_, key)| key.clone()).collect();
        keys.sort_unstable();
        send(node, owner.executor, Transact::Blocked { owner, keys });
        if !locks.has(owner) {
            return false;
        }
        pause = BLOCKED_INTERVAL;
    }
}

/// Runs `work`, and meanwhile sends the executor heartbeats. Without them it would resend its request, adding load to a node that is
/// already slow. Returns `None` if this node's disk stalls, so that the round can move to the next home.
async fn with_heartbeat<T>(
    node: &Transactor,
    lock: &Lock,
    mut work: Pin<&mut impl Future<Output = T>>,
) -> Option<T> {
    let owner = lock.owner;
    loop {
        if let Some(done) = within(node, node.env.now() + HEARTBEAT, work.as_mut()).await {
            return Some(done);
        }
        if lock.insist != TakeoverPolicy::Always && node.store.is_stalled() && !node.is_fit() {
            return None;
        }
        // No heartbeat if this node cannot store writes: the resent request then moves the round to the next home.
        if node.locks.has(owner) && node.is_fit() {
            send(node, owner.executor, Transact::Blocked { owner, keys: Vec::new() });
        }
    }
}

pub(in crate::transact) fn wound(node: &Transactor, owners: impl IntoIterator<Item = Owner>) {
    owners.into_iter().for_each(|owner| _ = send(node, owner.executor, Transact::Wound { owner }));
}

/// Reads the keys, a few at a time, into as many messages as their values need.
async fn read_values(
    node: &Transactor,
    lock: &Lock,
    keys: &[(PartitionId, Wanted)],
    quorum_check: &QuorumCheck,
) -> Vec<Granted> {
    let (mut reply, mut slow) = (GrantMessages::new(node, lock, keys.len()), Vec::new());
    let mut may_preload = keys.len() > 1;
    for first in (0..keys.len()).step_by(READ_CONCURRENCY) {
        let positions = first..keys.len().min(first + READ_CONCURRENCY);
        let (mut results, mut others) = read::read_quickly(node, lock, keys, positions, quorum_check);
        if may_preload && !others.is_empty() {
            may_preload = false;
            Box::pin(
                node.store.preload(keys[first..].iter().map(|(partition, wanted)| (*partition, &wanted.key))),
            )
            .await;
            if !node.locks.has(lock.owner) {
                return Vec::new();
            }
            let preloaded;
            (preloaded, others) = read::read_quickly(node, lock, keys, others.into_iter(), quorum_check);
            results.extend(preloaded);
        }
        if !reply.add(results) {
            return reply.too_large();
        }
        slow.extend(others);
    }
    // Every home may reply with its copy, and nobody knows the sizes beforehand. So the records read so far decide how many follow at once.
    let (mut unread, mut concurrency) = (&slow[..], FIRST_READ_CONCURRENCY);
    while !unread.is_empty() {
        if !node.locks.has(lock.owner) {
            return Vec::new();
        }
        let positions;
        (positions, unread) = unread.split_at(concurrency.min(unread.len()));
        let holding = if reply.bytes > SMALL_BYTES_MAX { Holding::Continues } else { Holding::Begins };
        let (results, largest_bytes) =
            read::read_slowly(node, lock, keys, positions, quorum_check, holding).await;
        if !reply.add(results) {
            return reply.too_large();
        }
        concurrency = (GRANTED_BYTES / largest_bytes.max(1)).clamp(1, READ_CONCURRENCY);
    }
    reply.finish()
}

/// Collects the grants of one `Lock` in messages of about [`GRANTED_BYTES`].
struct GrantMessages<'a> {
    node: &'a Transactor,
    lock: &'a Lock,
    bytes_max: u64,
    messages: Vec<Granted>,
    /// The grants of the next message.
    grants: Vec<(Key, Result<Grant, Box<Failure>>)>,
    batch: BatchId,
    bytes: usize,
    /// The part of `bytes` that is in `messages`.
    packed_bytes: usize,
}

impl<'a> GrantMessages<'a> {
    fn new(node: &'a Transactor, lock: &'a Lock, keys: usize) -> GrantMessages<'a> {
        let bytes_max = if keys > 1 { lock.bytes_max } else { u64::MAX };
        let (messages, grants) = (Vec::new(), Vec::with_capacity(keys));
        GrantMessages { node, lock, bytes_max, messages, grants, batch: 0, bytes: 0, packed_bytes: 0 }
    }

    /// Returns `false` once the values exceed the round's limit.
    fn add(&mut self, results: Vec<(Key, ReadResult)>) -> bool {
        for (key, result) in results {
            if let Ok((grant, unsynced)) = &result {
                self.batch = self.batch.max(*unsynced);
                if let Some(Sibling { content: Content::Value(text), .. }) = &grant.value {
                    self.bytes += text.len();
                }
            }
            if self.bytes as u64 > self.bytes_max {
                return false;
            }
            self.grants.push((key, result.map(|(grant, _)| grant)));
            if self.bytes - self.packed_bytes >= GRANTED_BYTES {
                self.pack();
            }
        }
        true
    }

    fn pack(&mut self) {
        self.packed_bytes = self.bytes;
        let grants = std::mem::take(&mut self.grants);
        self.messages.push(Granted { grants, batch: self.batch, ..self.empty_message() });
    }

    fn finish(mut self) -> Vec<Granted> {
        if !self.grants.is_empty() {
            self.pack();
        }
        self.messages
    }

    fn too_large(&self) -> Vec<Granted> {
        vec![Granted { is_too_large: true, ..self.empty_message() }]
    }

    fn empty_message(&self) -> Granted {
        let (now_ms, owner) = (self.node.reading_ms(), self.lock.owner);
        let clock = self.node.hlc.borrow().last();
        Granted { owner, clock, now_ms, batch: 0, is_too_large: false, number: None, grants: Vec::new() }
    }
}

/// How many keys are read concurrently from the disk or from other homes: at first, and at most.
const FIRST_READ_CONCURRENCY: usize = 4;
const READ_CONCURRENCY: usize = 32;
/// How often a primary repeats `Blocked`. It repeats its wounds too, in case one was lost.
const BLOCKED_INTERVAL: Duration = Duration::from_millis(50);
const HEARTBEAT: Duration = Duration::from_millis(150);

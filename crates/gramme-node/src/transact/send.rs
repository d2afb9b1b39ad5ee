//! Sends the messages of rounds, to a shard of any node.

use super::{Transactor, receive};
use crate::env::{Envelope, Fact, Mono};
use gramme_core::limits::{BUSY_FROM_MS, REQUEST_MS_MAX};
use gramme_core::locks::{Address, Owner};
use gramme_core::{NodeId, PartitionId};
use gramme_wire::PeerRequest;
use gramme_wire::transact::Transact;
use std::collections::BTreeMap;
use std::time::Duration;

/// Releases the locks of an attempt that has ended.
pub(super) fn abandon(node: &Transactor, primary: Address, owner: Owner) {
    let has_restarted = node
        .mailboxes
        .borrow()
        .get(&owner.round)
        .is_some_and(|mailbox| mailbox.attempt.get() > owner.attempt);
    send(
        node,
        primary,
        if has_restarted { Transact::Release { owner } } else { Transact::Abandon { owner } },
    );
}

/// Sends a message to a shard. Returns `false` if it definitely will not arrive.
pub(super) fn send(node: &Transactor, to: Address, message: Transact) -> bool {
    send_to_partition(
        node,
        to.node,
        PartitionId(to.shard.into()),
        message,
        node.env.now() + node.timeouts().request(),
    )
}

/// Sends a message to the shard of a node that owns a partition.
pub(super) fn send_to_partition(
    node: &Transactor,
    to: NodeId,
    partition: PartitionId,
    message: Transact,
    deadline: Mono,
) -> bool {
    if to == node.id() {
        send_local(node, node.shard_of(partition), node.address(), message, deadline);
        return true;
    }
    let request = PeerRequest::Transact { shard: node.address().shard, message: Box::new(message) };
    // Its own correlation id lets the receiver detect duplicates.
    node.env.send(to, node.routes.new_message(partition, request, deadline))
}

/// Delivers a message to a shard of this process.
pub(super) fn send_local(node: &Transactor, shard: usize, from: Address, message: Transact, deadline: Mono) {
    if shard == node.options.shard {
        receive(node, from, message, deadline);
    } else {
        node.env.notify_shard(shard, Fact::Transact(Box::new(Envelope { from, message, deadline })));
    }
}

/// Passes a report that is meant for the whole node on to the other shards. Such reports are sent to shard 0.
pub(super) fn forward_to_other_shards(node: &Transactor, from: Address, report: &Transact) {
    if node.options.shard == 0 {
        for shard in 1..node.options.shards {
            send_local(node, shard, from, report.clone(), node.env.now());
        }
    }
}

/// Keeps the items that belong to this shard's partitions, and returns the others by shard. There are others only if the sender has a
/// different number of shards.
pub(super) fn split_by_shard<T>(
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
pub(super) fn is_long_work(node: &Transactor, ms: u64) -> bool {
    Duration::from_millis(WORK_FACTOR * ms) > node.timeouts().commit_wait()
}

/// A short command, such as COPY or a script, can have a large commit. Its door cannot know that in advance.
pub(super) fn extend_timeouts(node: &Transactor, executor: NodeId, ms: u64) {
    let (now, ms) = (node.env.now(), ms.min(REQUEST_MS_MAX));
    node.reach.borrow_mut().mark_busy(now + Duration::from_millis(ms));
    if !is_long_work(node, ms) {
        return;
    }
    let until = now + node.timeouts().commit_wait() + Duration::from_millis(WORK_FACTOR * ms);
    for run in node.door.submitted.borrow_mut().values_mut() {
        // Other commits of that executor must not keep a run waiting forever.
        if run.claim.is_some_and(|(holder, _)| holder.node == executor) {
            run.deadline = run.deadline.max(until.min(run.sent_at + COMMIT_WAIT_MAX));
        }
    }
    for (_, lease) in
        node.locks.leases.borrow_mut().iter_mut().filter(|(owner, _)| owner.executor.node == executor)
    {
        lease.ends_at = lease.ends_at.max(until);
    }
}

/// How many times its estimated work a commit may take.
const WORK_FACTOR: u64 = 4;
const COMMIT_WAIT_MAX: Duration = Duration::from_secs(180);

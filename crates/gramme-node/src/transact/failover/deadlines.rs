//! Enforces the timeouts of runs, rounds and locks, and reacts when a peer is lost or returns. One task per shard does all this, and sleeps
//! while there is nothing to watch.

use super::orphans;
use crate::coordinate::within;
use crate::env::Mono;
use crate::request::Health;
use crate::timeouts::OVERLOAD_LENIENCY;
use crate::transact::Transactor;
use crate::transact::door::finish;
use crate::transact::door::state::{RunUpdate, Submitted};
use crate::transact::executor::coalesce;
use crate::transact::ledger;
use crate::transact::mailbox::Mail;
use crate::transact::primary::takeover;
use crate::transact::send::{forward_to_other_shards, send};
use gramme_core::NodeId;
use gramme_core::locks::{Address, Owner};
use gramme_wire::transact::Transact;
use std::pin::pin;
use std::time::Duration;

pub(crate) async fn tick_loop(node: Transactor) {
    let (env, locks) = (&node.env, &node.locks);
    for ticks in 0..=u64::MAX {
        locks.has_work.wait_for(|| locks.is_ticking.get().then_some(())).await;
        let before = env.now();
        env.sleep_until(before + TICK).await;
        let now = env.now();
        // Count at most two ticks: if this shard itself stalled, the replies may be waiting in its sockets.
        let running = now.since(before).min(2 * TICK);
        // An overloaded shard's peers are probably busy too, and mistaking one for lost would add to the load.
        let is_lenient = node.is_overloaded() && !node.reach.borrow().is_lossy(now);
        let silent = node
            .reach
            .borrow_mut()
            .add_silence(running / if is_lenient { OVERLOAD_LENIENCY } else { 1 }, now);
        silent.into_iter().for_each(|peer| give_up_on(&node, peer));
        if ticks.is_multiple_of(TICKS_PER_PING) {
            let probed: Vec<NodeId> = node.reach.borrow().probed().collect();
            probed.into_iter().for_each(|peer| node.ping_own_shard(peer));
            orphans::report(&node);
        }
        if ticks.is_multiple_of(TICKS_PER_SEARCH) {
            search_paths(&node);
        }
        watch_runs(&node, now);
        watch_locks(&node, now);
        coalesce::start_overdue(&node);
        takeover::resend_terms(&node);
        ledger::tick(&node);
        notify_rounds(&node, || Mail::Tick);
        locks.is_ticking.set(!is_idle(&node));
    }
}

fn search_paths(node: &Transactor) {
    let overdue = node.reach.borrow().overdue();
    for (peer, is_suspicious) in overdue {
        let relays = node.search_path(peer, is_suspicious);
        if is_suspicious {
            // In a network partition some of them are lost too, which would otherwise take a second timeout to find out.
            relays.into_iter().for_each(|relay| node.probe(relay));
            node.spread_suspicion(peer);
        }
    }
}

fn is_idle(node: &Transactor) -> bool {
    node.door.submitted.borrow().is_empty()
        && node.mailboxes.borrow().is_empty()
        && node.primary.candidacies.borrow().is_empty()
        && node.ledgers.is_idle()
        && node.locks.leases.borrow().is_empty()
        && node.reach.borrow().probed().next().is_none()
}

fn watch_runs(node: &Transactor, now: Mono) {
    for submitted in node.door.submitted.borrow_mut().values_mut() {
        let (waited, is_remote) = (now.since(submitted.sent_at), submitted.executor != node.id());
        if waited >= PROBE_AFTER {
            node.probe(submitted.executor);
        }
        if now >= submitted.deadline {
            submitted.notify(RunUpdate::TimedOut);
        } else if !node.reaches(submitted.executor) {
            lose_executor(node, submitted);
        } else if submitted
            .accepted
            .as_ref()
            .is_some_and(|accepted| now.since(accepted.at) >= node.timeouts().finish_after())
            && !node.reach.borrow().is_busy(now)
        {
            finish::start(node, submitted);
        } else if waited >= node.timeouts().request()
            && is_remote
            && submitted.is_small
            && submitted.claim.is_none()
            && node.may_resend([submitted.executor])
        {
            submitted.notify(RunUpdate::Overdue);
        }
    }
}

fn lose_executor(node: &Transactor, run: &mut Submitted) {
    if !finish::start(node, run) {
        run.notify(RunUpdate::Lost);
    }
}

/// Releases expired locks, and asks executors about locks that they have held for a long time.
fn watch_locks(node: &Transactor, now: Mono) {
    let (mut ended, mut old) = (Vec::new(), Vec::<Owner>::new());
    for (owner, lease) in node.locks.leases.borrow_mut().iter_mut().filter(|(_, lease)| !lease.is_local) {
        if now.since(lease.heard_at) >= PROBE_AFTER {
            node.probe(owner.executor.node);
        }
        if !node.reaches(owner.executor.node) {
            lease.ends_at = lease.ends_at.min(now + node.timeouts().orphan_grace());
        }
        if now >= lease.ends_at && !lease.is_pinned() {
            ended.push(*owner);
        } else if now.since(lease.heard_at) >= INQUIRE_AFTER
            && lease.ends_at > now + node.timeouts().orphan_grace()
        {
            lease.heard_at = now;
            old.push(*owner);
        }
    }
    ended.into_iter().for_each(|owner| node.locks.abandon(owner));
    old.into_iter().for_each(|owner| _ = send(node, owner.executor, Transact::Inquire { owner }));
}

fn notify_rounds(node: &Transactor, mail: impl Fn() -> Mail) {
    node.mailboxes.borrow().values().for_each(|mailbox| mailbox.push(mail()));
}

/// Marks connected peers as lost if the detector considers them down, so that the first command after an idle period need not wait for
/// them.
pub(crate) fn give_up_on_down_peers(node: &Transactor) {
    let is_busy = node.reach.borrow().is_busy(node.env.now());
    let is_down = |&peer: &NodeId| !is_busy && node.reaches(peer) && node.health(peer) == Health::Down;
    node.peers().filter(is_down).for_each(|peer| give_up_on(node, peer));
}

/// Tells all members if this node's disk is slow, so that they agree on the next primaries. Called ten times a second.
pub(crate) fn report_slow_disk(node: &Transactor) {
    let (now, latency) = (node.env.now(), node.store.sync_latency());
    node.slow_disks.borrow_mut().expire(now);
    let reached = node.peers().filter(|&peer| node.reaches(peer)).collect();
    if node.slow_disks.borrow_mut().is_due(node.id(), latency, reached, now) {
        let sync_ms = u32::try_from(latency.as_millis()).unwrap_or(u32::MAX);
        for member in node.peers().chain([node.id()]) {
            send(node, Address { node: member, shard: 0 }, Transact::SlowDisk { sync_ms });
        }
    }
}

pub(in crate::transact) fn record_slow_disk(node: &Transactor, from: Address, sync_ms: u32) {
    node.slow_disks.borrow_mut().record(from.node, Duration::from_millis(sync_ms.into()), node.env.now());
    forward_to_other_shards(node, from, &Transact::SlowDisk { sync_ms });
}

fn give_up_on(node: &Transactor, peer: NodeId) {
    node.reach.borrow_mut().went_silent(peer, node.env.now());
    handle_lost_peer(node, peer);
}

pub(crate) fn disconnected(node: &Transactor, peer: NodeId) {
    node.reach.borrow_mut().disconnected(peer, node.env.now());
    handle_lost_peer(node, peer);
}

fn handle_lost_peer(node: &Transactor, peer: NodeId) {
    let mut submitted = node.door.submitted.borrow_mut();
    submitted.values_mut().filter(|run| run.executor == peer).for_each(|run| lose_executor(node, run));
    drop(submitted);
    let ends_at = node.env.now() + node.timeouts().orphan_grace();
    for (_, lease) in
        node.locks.leases.borrow_mut().iter_mut().filter(|(owner, _)| owner.executor.node == peer)
    {
        lease.ends_at = lease.ends_at.min(ends_at);
    }
    notify_rounds(node, || Mail::Lost(peer));
}

/// Called when a peer's process is known to have exited.
pub(crate) fn stopped(node: &Transactor, peer: NodeId) {
    let is_connected = node.is_connected(peer);
    if !is_connected && node.reach.borrow_mut().stopped(peer, node.env.now()) {
        notify_rounds(node, || Mail::Tick);
    }
}

pub(crate) fn connected(node: &Transactor, peer: NodeId) {
    node.reach.borrow_mut().connected(peer);
    node.reach.borrow_mut().note_return(peer, node.env.now());
    takeover::resign_on_return(node, peer);
}

/// Called before a peer's command is served. If the peer counts as lost, it has returned, and may bring writes that this node lacks.
pub(crate) fn requested(node: &Transactor, peer: NodeId) {
    if node.reach.borrow().is_silent(peer) {
        replied(node, peer);
    }
}

/// Called for every reply from a peer.
pub(crate) fn replied(node: &Transactor, peer: NodeId) {
    let has_returned = node.reach.borrow_mut().replied(peer);
    if has_returned {
        node.reach.borrow_mut().note_return(peer, node.env.now());
        takeover::resign_on_return(node, peer);
    }
}

/// Gives the rounds that hold keys here time to commit before this node stops. It also waits for the entries that its ledgers have by
/// then. A successor may have taken them over, and may need this node for its majority.
pub(crate) async fn finish_locks(node: &Transactor) {
    let (env, end) = (&node.env, node.env.now() + node.timeouts().request());
    while !(node.locks.leases.borrow().is_empty() && node.locks.holds.is_empty()) && env.now() < end {
        env.sleep_until(env.now() + TICK).await;
    }
    let entries = ledger::resolvable_entries(node);
    while !entries.is_disjoint(&ledger::resolvable_entries(node)) && env.now() < end {
        env.sleep_until(env.now() + TICK).await;
    }
}

/// Waits for work that depends on a peer. Returns `None` if the peer is lost or the deadline passes first.
pub(crate) async fn unless_lost<T>(
    node: &Transactor,
    peer: NodeId,
    deadline: Mono,
    work: impl Future<Output = T>,
) -> Option<T> {
    let mut work = pin!(work);
    loop {
        if let Some(done) = within(node, deadline.min(node.env.now() + PROBE_AFTER), work.as_mut()).await {
            return Some(done);
        }
        if !node.reaches(peer) || node.env.now() >= deadline {
            return None;
        }
        node.probe(peer);
    }
}

pub(in crate::transact) const TICK: Duration = Duration::from_millis(10);
/// A shard that has waited this long for a peer starts to ping it.
pub(in crate::transact) const PROBE_AFTER: Duration = Duration::from_millis(20);
/// A ping may be lost, so it is repeated.
const TICKS_PER_PING: u64 = 5;
const TICKS_PER_SEARCH: u64 = 2;
const INQUIRE_AFTER: Duration = Duration::from_millis(250);

//! Sends a primary's ledgers to the homes, and acts on the versions that a majority has synced.

use super::leader::{Asker, Leader};
use super::{is_current, with_leader};
use crate::probe::Probe;
use crate::shard::Layer;
use crate::transact::Transactor;
use crate::transact::failover::deadlines::PROBE_AFTER;
use crate::transact::send::{send, send_to_partition};
use gramme_core::terms::Term;
use gramme_core::{NodeId, PartitionId};
use gramme_wire::transact::{EntryState, Ledger, LedgerMessage};
use std::collections::BTreeMap;
use std::time::Duration;

/// Sends a ledger at the end of this wake-up, if it has changed. One that nobody waits for can go with the next tick instead.
pub(in crate::transact) fn send_soon(node: &Transactor, partition: PartitionId) {
    mark_busy(node, partition);
    let mut unsent = node.ledgers.unsent.borrow_mut();
    if unsent.is_empty() {
        node.spawn("replicate ledgers", async |node| send_ledgers(&node, node.ledgers.unsent.take(), false));
    }
    unsent.insert(partition);
}

pub(super) fn mark_busy(node: &Transactor, partition: PartitionId) {
    node.ledgers.busy.borrow_mut().insert(partition);
    node.locks.keep_ticking();
}

/// Sends each home one message with the ledgers that have changed, and one for each that brings it a large entry. With `resends`, it also
/// gets those that are overdue.
fn send_ledgers(node: &Transactor, partitions: impl IntoIterator<Item = PartitionId>, resends: bool) {
    let (now, live) = (node.env.now(), node.live());
    let mut messages: BTreeMap<NodeId, Vec<(PartitionId, Ledger)>> = BTreeMap::new();
    let (mut awaited, mut large) = (Vec::new(), Vec::new());
    for partition in partitions {
        with_leader(node, partition, |leader| {
            let (version, waited) = (leader.ledger.version, now.since(leader.sent.1));
            let mut homes = live.homes(partition);
            homes.retain(|home| leader.synced.get(home) < Some(&version));
            let is_late = resends && leader.chosen < leader.sent.0 && waited >= PROBE_AFTER;
            awaited.extend(homes.iter().filter(|_| is_late));
            if leader.sent.0 < version || is_late && waited >= RESEND_AFTER + node.extra_time() {
                leader.sent = (version, now);
                for home in homes.into_iter().filter(|&home| node.reaches(home)) {
                    let ledger = leader.ledger_for(home);
                    match ledger.large_entries().count() {
                        1.. => large.push((home, vec![(partition, ledger)])),
                        0 => messages.entry(home).or_default().push((partition, ledger)),
                    }
                }
            }
        });
    }
    awaited.into_iter().for_each(|home| node.probe(home));
    for (home, ledgers) in messages.into_iter().chain(large) {
        let (partition, deadline) = (ledgers[0].0, now + node.timeouts().request());
        send_to_partition(node, home, partition, LedgerMessage::Append { ledgers }.into(), deadline);
    }
}

pub(super) fn handle_synced(node: &Transactor, home: NodeId, mut versions: Vec<(PartitionId, Term, u64)>) {
    versions.retain(|&(partition, term, version)| {
        let mut leaders = node.ledgers.leaders.borrow_mut();
        let leader = leaders.get_mut(&partition);
        let leader = leader.filter(|leader| leader.ledger.term == term && version <= leader.ledger.version);
        leader
            .map(|leader| leader.synced.entry(home).or_default())
            .map(|synced| *synced = version.max(*synced))
            .is_some()
    });
    send_answers(node, versions.into_iter().map(|(partition, ..)| partition));
}

pub(super) fn handle_lacking(node: &Transactor, home: NodeId, versions: Vec<(PartitionId, Term, u64)>) {
    for (partition, term, version) in versions {
        let is_news = |leader: &mut Leader| leader.ledger.term == term && leader.note_lacking(home, version);
        if with_leader(node, partition, is_news) == Some(true) {
            node.env.probe(Probe::LargeEntryResent);
            send_soon(node, partition);
        }
    }
}

/// Advances the chosen versions of these ledgers, and sends each asker one message with the answers that are due.
pub(super) fn send_answers(node: &Transactor, partitions: impl IntoIterator<Item = PartitionId>) {
    let live = node.live();
    let mut messages: BTreeMap<Asker, Vec<(PartitionId, EntryState)>> = BTreeMap::new();
    for partition in partitions {
        with_leader(node, partition, |leader| {
            leader.choose(|has_synced| live.is_majority(partition, has_synced));
            if leader.chosen > 0 && node.locks.primary_state(partition).recovered_in != leader.confirmed_in {
                leader.installed.get_or_insert_with(|| node.locks.next_number());
                node.locks.primary_state(partition).recovered_in = leader.confirmed_in;
                node.locks.holds.changed.notify();
            }
            for (asker, state) in leader.take_due_answers(|| node.reaches_majority(partition)) {
                messages.entry(asker).or_default().push((partition, state));
            }
        });
    }
    for ((to, poll), states) in messages {
        send(node, to, LedgerMessage::Answer { poll, states }.into());
    }
}

pub(super) fn tick(node: &Transactor) {
    let ledgers = &node.ledgers;
    let (mut small_bytes, mut large_bytes) = (0, 0);
    ledgers.busy.borrow_mut().retain(|&partition| {
        if with_leader(node, partition, |leader| {
            for open in leader.open.values() {
                *if open.is_large { &mut large_bytes } else { &mut small_bytes } += open.bytes;
            }
            leader.is_idle()
        }) == Some(false)
        {
            return true;
        }
        drop_ended_leader(node, partition);
        false
    });
    ledgers.small_bytes.set(small_bytes);
    ledgers.large_bytes.set(large_bytes);
    let busy = ledgers.busy.borrow().clone();
    send_ledgers(node, busy.iter().copied(), true);
    // A home may have been declared lost.
    send_answers(node, busy);
}

/// If a leader's term has ended, releases the keys that it holds, and has those who wait for it ask again.
pub(super) fn drop_ended_leader(node: &Transactor, partition: PartitionId) {
    let has_ended = |_: &PartitionId, leader: &mut Leader| !is_current(node, partition, leader.ledger.term);
    let ended = node.ledgers.leaders.borrow_mut().extract_if(partition..=partition, has_ended).next();
    let Some((_, leader)) = ended else { return };
    if !leader.open.is_empty() {
        node.locks.start_series(partition);
    }
    for (to, poll) in leader.into_askers() {
        let states = vec![(partition, EntryState::Moved(node.first_reachable(partition, &[])))];
        send(node, to, LedgerMessage::Answer { poll, states }.into());
    }
}

pub(super) const RESEND_AFTER: Duration = Duration::from_millis(100);

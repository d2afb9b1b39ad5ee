//! Makes this node the primary of partitions, and hands them over to another one (`docs/rounds.md#primaries`).
//!
//! After a ring change or a restart, nodes briefly disagree about the first home. So a candidate serves only once every reachable member
//! has accepted its term, and the previous primary accepts only once its locks are released and its writes have reached W. A member that is
//! not ready does not reply, and the candidate asks again.

use super::grant::wound;
use super::refusals::is_merely_full;
use crate::env::Mono;
use crate::probe::Probe;
use crate::transact::Transactor;
use crate::transact::failover::deadlines::TICK;
use crate::transact::failover::deposed;
use crate::transact::ledger;
use crate::transact::send::{send, send_local, send_to_partition, split_by_shard};
use gramme_core::locks::{Address, Owner};
use gramme_core::terms::Term;
use gramme_core::{NodeId, PartitionId, Seen, Stamp};
use gramme_wire::Reason;
use gramme_wire::transact::{Recover, TakeoverPolicy, Transact};
use std::collections::BTreeSet;
use std::time::Duration;

/// This node's role in a partition, which decides how it handles a lock request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(in crate::transact) enum Role {
    Primary,
    TakingOver,
    /// Redirect the executor to the given node. `None` means that this node cannot take writes, so the executor must try the next one.
    Moved(Option<NodeId>),
}

/// Decides whether this node serves a partition. Starts a term if it should be the primary and is not.
pub(in crate::transact) fn resolve_role(
    node: &Transactor,
    partition: PartitionId,
    insist: TakeoverPolicy,
    needs_disk: bool,
    is_fit: bool,
) -> Role {
    let is_primary = node.is_primary(partition);
    let declines = !is_fit && insist != TakeoverPolicy::Always && !node.is_last_resort(partition);
    if declines && (needs_disk || !is_primary || node.is_leaving()) {
        return Role::Moved(None);
    }
    if is_primary {
        return Role::Primary;
    }
    if let Some(other) = better_primary(node, partition).filter(|_| insist == TakeoverPolicy::No) {
        return Role::Moved(Some(other));
    }
    if may_start_term(node, partition) {
        start_terms(node, partition, is_fit);
    }
    if node.is_primary(partition) { Role::Primary } else { Role::TakingOver }
}

/// Ignores for a moment that a lock request or question insists, if the proper primary has just returned. Its sender is then about to reach
/// that node too, and would have to wait for two takeovers.
pub(in crate::transact) fn unless_just_returned(
    node: &Transactor,
    partition: PartitionId,
    sender: NodeId,
    insist: TakeoverPolicy,
) -> TakeoverPolicy {
    let is_early = insist == TakeoverPolicy::IfFit
        && returned_primary(node, partition).is_some_and(|proper| proper != sender);
    if is_early { TakeoverPolicy::No } else { insist }
}

/// Waits until this node is the primary of a partition, for a write that is under way.
pub(in crate::transact) async fn become_primary(
    node: &Transactor,
    partition: PartitionId,
    insist: TakeoverPolicy,
    deadline: Mono,
) -> Result<(), Reason> {
    while node.env.now() < deadline {
        match resolve_role(node, partition, insist, true, node.is_fit() || is_merely_full(node)) {
            Role::Primary => return Ok(()),
            Role::Moved(None) => return Err(Reason::WrongNode),
            Role::Moved(Some(_)) => return Err(Reason::Locked),
            Role::TakingOver => await_takeover(node, TICK).await,
        }
    }
    Err(Reason::Unavailable)
}

/// Returns another node that should be the primary: one that has started a term under a newer layout, or the first reachable home.
fn better_primary(node: &Transactor, partition: PartitionId) -> Option<NodeId> {
    let term = node.locks.primary_state(partition).primacy.term();
    let is_ahead = term.layout > node.layout_number() && node.reaches(term.node);
    (if is_ahead { Some(term.node) } else { node.first_reachable(partition, &[]) })
        .filter(|&first| first != node.id())
}

/// Returns the node that should be the primary, if it has only just returned.
fn returned_primary(node: &Transactor, partition: PartitionId) -> Option<NodeId> {
    let proper = better_primary(node, partition)?;
    let since = node.reach.borrow().just_returned(proper, node.env.now())?;
    (since < node.timeouts().silence()).then_some(proper)
}

fn may_start_term(node: &Transactor, partition: PartitionId) -> bool {
    let (now, office) = (node.env.now(), node.locks.primary_state(partition));
    // After yielding to another node, give it time to serve its waiting requests.
    let has_just_yielded = office.primacy.term().node != node.id()
        && office.changed_at.is_some_and(|at| now.since(at) < YIELD_BACKOFF);
    !office.primacy.is_candidate() && !has_just_yielded
}

/// Starts a term for this partition, and for the shard's other partitions whose first reachable home is this node. One message covers all.
fn start_terms(node: &Transactor, wanted: PartitionId, is_fit: bool) {
    let is_due = |&other: &PartitionId| {
        is_fit
            && !node.is_primary(other)
            && better_primary(node, other).is_none()
            && may_start_term(node, other)
    };
    let partitions: BTreeSet<PartitionId> = node.own_partitions().filter(is_due).chain([wanted]).collect();
    renew_outdated_terms(node);
    for &partition in &partitions {
        let (layout, mut office) = (node.layout_number(), node.locks.primary_state(partition));
        office.primacy.start_term(node.id(), layout);
        office.changed_at = Some(node.env.now());
    }
    node.primary.candidacies.borrow_mut().extend(&partitions);
    node.locks.keep_ticking();
    propose_terms(node, &partitions);
    serve_accepted(node);
}

/// Starts this node's pending terms again if other members are lost than before, because each acceptance fences only the members that
/// were lost at the time. Returns the reachable and the lost members.
fn renew_outdated_terms(node: &Transactor) -> (Vec<NodeId>, Vec<NodeId>) {
    let (members, lost): (Vec<NodeId>, Vec<NodeId>) = node.peers().partition(|&peer| node.reaches(peer));
    let left_out = node.primary.left_out.replace(lost.clone());
    if lost.iter().any(|member| !left_out.contains(member)) {
        for &partition in node.primary.candidacies.borrow().iter() {
            let primacy = &mut node.locks.primary_state(partition).primacy;
            if primacy.is_candidate() {
                primacy.start_term(node.id(), node.layout_number());
            }
        }
    }
    (members, lost)
}

/// Resends this node's terms to the members that have not accepted them.
pub(in crate::transact) fn resend_terms(node: &Transactor) {
    serve_accepted(node);
    let partitions = node.primary.candidacies.borrow().clone();
    if !partitions.is_empty() {
        propose_terms(node, &partitions);
    }
}

fn propose_terms(node: &Transactor, partitions: &BTreeSet<PartitionId>) {
    let (now, locks) = (node.env.now(), &node.locks);
    let (members, lost): (Vec<NodeId>, Vec<NodeId>) = node.peers().partition(|&peer| node.reaches(peer));
    for member in members {
        let awaited = partitions
            .iter()
            .copied()
            .filter(|&partition| locks.primary_state(partition).primacy.awaits(member));
        let terms: Vec<(PartitionId, Term)> =
            awaited.map(|partition| (partition, locks.primary_state(partition).primacy.term())).collect();
        let Some(began) =
            terms.iter().filter_map(|(partition, _)| locks.primary_state(*partition).changed_at).min()
        else {
            continue;
        };
        // A member may still hear a lost node. If no relay has worked by this time, availability comes first.
        let waits_for_lost = now.since(began) < node.timeouts().down_after();
        let recover = Recover { terms: terms.clone(), lost: lost.clone(), waits_for_lost };
        if send_to_partition(
            node,
            member,
            terms[0].0,
            Transact::Recover(recover),
            now + node.timeouts().silence(),
        ) {
            if now > began {
                node.probe(member);
                // The member may be waiting because it still hears one of the lost.
                if let Some(position) = (node.env.random() as usize).checked_rem(lost.len()) {
                    node.search_through(member, lost[position], false);
                }
            }
        } else if !waits_for_lost {
            // Nothing can be sent to the member, so it counts as lost.
            terms.into_iter().for_each(|(partition, term)| {
                locks.primary_state(partition).primacy.accepted_by(member, term, None)
            });
        }
    }
}

/// Starts serving the partitions whose terms all reachable members have accepted.
fn serve_accepted(node: &Transactor) {
    if node.primary.candidacies.borrow().is_empty() {
        return;
    }
    let (members, lost) = renew_outdated_terms(node);
    let mut candidacies = node.primary.candidacies.borrow_mut();
    let has_settled = lost.iter().all(|&peer| node.reach.borrow().has_settled(peer, node.env.now()));
    let mut taken = Vec::new();
    candidacies.retain(|&partition| {
        let state = || node.locks.primary_state(partition);
        if has_settled && state().primacy.try_to_serve(&members) {
            let term = state().primacy.term();
            deposed::accept(node, partition, term, &lost);
            state().serving_since = node.env.now();
            taken.push(partition);
        }
        state().primacy.is_candidate()
    });
    drop(candidacies);
    if !taken.is_empty() {
        ledger::recover(node, taken);
        node.env.probe(Probe::TookOver);
        node.locks.took_over.notify();
    }
}

/// Waits until this node has taken over some partitions, or until the timeout.
pub(super) async fn await_takeover(node: &Transactor, timeout: Duration) {
    let (env, mut polls) = (&node.env, 0..);
    // The second poll is caused by a notification or by the timer.
    node.wait_until(env.now() + timeout, &node.locks.took_over, || polls.next().filter(|&nth| nth > 0)).await;
}

/// Handles `Recover` from a node that has started terms.
pub(in crate::transact) fn handle_recover(node: &Transactor, from: Address, mut recover: Recover) {
    recover.terms.retain(|(partition, _)| usize::from(partition.0) < node.live().partitions());
    for (shard, terms) in split_by_shard(node, &mut recover.terms, |(partition, _)| *partition) {
        send_local(
            node,
            shard,
            from,
            Transact::Recover(Recover { terms, ..recover.clone() }),
            node.env.now(),
        );
    }
    let (locks, was_left_out) = (&node.locks, recover.lost.contains(&node.id()));
    // New rounds at the candidate must not overtake the changes that it has left unfinished.
    if !was_left_out && node.reach.borrow().was_just_lost(from.node, node.env.now()) {
        return;
    }
    let (mut replies, mut owners) = (Vec::new(), BTreeSet::<Owner>::new());
    let agrees_on_lost =
        !recover.waits_for_lost || recover.lost.iter().filter(|&&lost| !has_lost(node, lost)).count() == 0;
    // A candidate must first give up the locks that it had granted before it was deposed.
    let may_accept = !deposed::notify(node, from.node) && agrees_on_lost && !was_left_out;
    recover.terms.retain(|&(partition, term)| was_left_out || !delays_successor(node, partition, term));
    for (partition, term) in recover.terms {
        let mut office = locks.primary_state(partition);
        let known = office.primacy.term();
        // A late message has an older term of the candidate. A refusal would name the newer one, and so look like its acceptance.
        let term = if known.node == from.node { term.max(known) } else { term };
        if !office.primacy.follow(term) {
            replies.push((partition, known, None));
            continue;
        }
        office.changed_at = Some(node.env.now());
        drop(office);
        owners.extend(locks.table.borrow().owners_in(partition));
        if may_accept && locks.is_drained(partition) {
            deposed::accept(node, partition, term, &recover.lost);
            replies.push((partition, term, node.held_writes(partition)));
        }
    }
    owners.retain(|owner| {
        let mut leases = locks.leases.borrow_mut();
        let lease = leases.get_mut(owner).expect("each owner has a lease");
        lease.is_doubtful |= was_left_out;
        !lease.is_local
    });
    // Such a transaction would keep its locks until the successor has answered for its last step.
    owners.extract_if(.., |&owner| ledger::is_preparing(node, owner)).for_each(|owner| locks.release(owner));
    wound(node, owners);
    if !replies.is_empty() && !was_left_out {
        send(node, from, Transact::Recovered { clock: node.hlc.borrow().last(), terms: replies });
    }
}

/// Whether this node has only just become the primary, and first serves those for whom it has done so. Two nodes that others insist on
/// would otherwise keep replacing each other before either has granted a lock, or applied an entry. A returning home goes first, since its
/// own requests would wait for both takeovers.
fn delays_successor(node: &Transactor, partition: PartitionId, successor: Term) -> bool {
    let since = node.locks.primary_state(partition).serving_since;
    let is_new = node.is_primary(partition) && node.env.now().since(since) < node.timeouts().request();
    let owes_grant = || {
        let (is_recovering, leases) =
            (node.recovering_since(partition).is_some(), node.locks.leases.borrow());
        let table = node.locks.table.borrow();
        table.owners_in(partition).any(|owner| is_recovering || leases[&owner].awaits_first_grant)
    };
    is_new
        && successor.layout == node.layout_number()
        && match node.is_fit() {
            true if returned_primary(node, partition) == Some(successor.node) => false,
            true => {
                owes_grant() || ledger::is_awaited(node, partition) && ledger::owes_answer(node, partition)
            }
            false => is_merely_full(node) && ledger::owes_answer(node, partition),
        }
}

/// Whether this node agrees that a member is lost, as a candidate reports. If not, the candidate can reach the member through this node.
fn has_lost(node: &Transactor, member: NodeId) -> bool {
    node.suspect(member);
    !node.reaches(member) && node.reach.borrow().has_settled(member, node.env.now())
}

/// Handles a member's reply to `Recover`.
pub(in crate::transact) fn handle_recovered(
    node: &Transactor,
    from: NodeId,
    clock: Stamp,
    terms: Vec<(PartitionId, Term, Option<Seen>)>,
) {
    node.observe(clock);
    for (partition, term, seen) in
        terms.into_iter().filter(|(partition, ..)| usize::from(partition.0) < node.live().partitions())
    {
        let mut office = node.locks.primary_state(partition);
        if term > office.primacy.term() {
            // Requests that wait for the partition may start a higher term immediately.
            office.primacy.follow(term);
            office.changed_at = None;
        } else {
            office.primacy.accepted_by(from, term, seen.as_ref());
        }
    }
    serve_accepted(node);
    node.locks.took_over.notify();
}

/// Resigns all of this shard's terms when a member becomes reachable, since that member may have been acting as primary too. Also tells the
/// member about these terms, which started without it.
pub(in crate::transact) fn resign_on_return(node: &Transactor, member: NodeId) {
    deposed::notify(node, member);
    let served = node.locks.resign().into_iter();
    let terms: Vec<(PartitionId, Term)> =
        served.map(|partition| (partition, node.locks.primary_state(partition).primacy.term())).collect();
    if let Some(&(first, _)) = terms.first() {
        let recover = Recover { terms, lost: vec![member], waits_for_lost: false };
        send_to_partition(
            node,
            member,
            first,
            Transact::Recover(recover),
            node.env.now() + node.timeouts().silence(),
        );
    }
}

/// How long a node that has yielded waits before it starts a term. This is longer than a candidate's resend interval.
const YIELD_BACKOFF: Duration = Duration::from_millis(25);

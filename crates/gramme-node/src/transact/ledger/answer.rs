//! A primary answers questions about the entries of transactions.

use super::leader::{Asker, Leader};
use super::replicate::{mark_busy, send_answers, send_soon};
use super::resolve::ASK_AGAIN_AFTER;
use super::{apply, prepare, with_leader};
use crate::shard::now_or_later;
use crate::transact::Transactor;
use crate::transact::failover::deadlines::TICK;
use crate::transact::primary::takeover::{Role, resolve_role, unless_just_returned};
use crate::transact::send::{send, send_local, split_by_shard};
use gramme_core::PartitionId;
use gramme_core::locks::Address;
use gramme_wire::transact::{EntryState, LedgerMessage, Question, Step};

pub(super) fn handle_question(node: &Transactor, from: Address, mut question: Question) {
    for (shard, partitions) in split_by_shard(node, &mut question.partitions, |partition| *partition) {
        let part = LedgerMessage::Ask(Question { partitions, ..question });
        send_local(node, shard, from, part.into(), node.env.now());
    }
    node.beat();
    match question.step {
        Step::Forget | Step::Abort => remove(node, &question),
        Step::Vote | Step::Commit => {
            now_or_later(node, "answer", async move |node| answer(&node, from, question).await)
        }
    }
}

/// Answers for each partition as soon as this node has its ledger, or knows that another node should have it. It takes over by the same
/// rule as for a lock, or questions and locks would move the partition back and forth.
async fn answer(node: &Transactor, from: Address, mut question: Question) {
    let (asker, until) = ((from, question.poll), node.env.now() + ASK_AGAIN_AFTER);
    let mut unanswered = std::mem::take(&mut question.partitions);
    loop {
        let (is_fit, mut answers, mut ready) = (node.is_fit(), Vec::new(), Vec::new());
        unanswered.retain(|&partition| {
            // Even a node that is stopping finishes its entries.
            if node.has_ledger(partition) && node.store.check().is_ok() && !node.store.is_stalled() {
                ready.push(partition);
                return false;
            }
            let insist = unless_just_returned(node, partition, from.node, question.insist);
            match resolve_role(node, partition, insist, true, is_fit) {
                Role::Moved(to) => {
                    // It may have finished the entry while it was the primary.
                    let removed = node.ledgers.removed.borrow();
                    let applied = removed.get((question.stamp, question.owner, partition)).cloned();
                    answers.push((partition, applied.map_or(EntryState::Moved(to), EntryState::Applied)))
                }
                Role::Primary if node.has_ledger(partition) => ready.push(partition),
                // It has succeeded itself, and cannot have that confirmed. Its entries in eventual buckets go on all the same.
                Role::Primary
                    if !node.reaches_majority(partition)
                        && with_leader(node, partition, |_| ()).is_some() =>
                {
                    ready.push(partition)
                }
                Role::Primary | Role::TakingOver => {
                    node.ledgers.awaited_until.borrow_mut().insert(partition, until);
                    return true;
                }
            }
            false
        });
        if !answers.is_empty() {
            send(node, from, LedgerMessage::Answer { poll: question.poll, states: answers }.into());
        }
        let to_apply =
            ready.iter().copied().filter(|&partition| answer_for(node, partition, &question, asker));
        apply::start(node, question.owner, to_apply.collect());
        send_answers(node, ready);
        if unanswered.is_empty() || node.env.now() >= until {
            return;
        }
        let has_any = || unanswered.iter().any(|&partition| node.has_ledger(partition)).then_some(());
        node.wait_until(node.env.now() + TICK, &node.locks.holds.changed, has_any).await;
    }
}

/// Whether a recent question has had to wait for the recovery of a partition's ledger.
pub(in crate::transact) fn is_awaited(node: &Transactor, partition: PartitionId) -> bool {
    node.ledgers.awaited_until.borrow().get(&partition) > Some(&node.env.now())
}

/// Whether some node waits for this one to answer a question about a partition.
pub(in crate::transact) fn owes_answer(node: &Transactor, partition: PartitionId) -> bool {
    !node.has_ledger(partition) && is_awaited(node, partition)
        || with_leader(node, partition, |leader| leader.has_askers()) == Some(true)
}

/// Queues the answer about one entry. Returns whether its changes must be stored now.
fn answer_for(node: &Transactor, partition: PartitionId, question: &Question, asker: Asker) -> bool {
    let (owner, stamp, removed) = (question.owner, question.stamp, node.ledgers.removed.borrow());
    let answer = |leader: &mut Leader| {
        match (leader.entry(owner).cloned(), removed.get((stamp, owner, partition))) {
            (Some(entry), _) if question.step == Step::Commit => return leader.answer_commit(&entry, asker),
            (Some(entry), _) => leader.answer_vote(&entry, asker),
            // Its locks end if the executor is lost, and the question comes again.
            (None, _) if asker != (owner.executor, owner.round) && prepare::is_preparing(node, owner) => {}
            (None, remembered) => {
                // So the entry can no longer be appended.
                node.locks.release(owner);
                let state = match remembered {
                    Some(applied) => EntryState::Applied(applied.clone()),
                    None if stamp > leader.unknown_through.max(removed.complete_after) => EntryState::Missing,
                    None => EntryState::Forgotten,
                };
                leader.answer_if_current(asker, state);
                send_soon(node, partition);
            }
        }
        false
    };
    with_leader(node, partition, answer).unwrap_or(false)
}

/// If this node is not the primary, the homes ask again.
fn remove(node: &Transactor, &Question { owner, stamp, step, ref partitions, .. }: &Question) {
    node.locks.release(owner);
    for &partition in partitions {
        let remove = |leader: &mut Leader| leader.remove(owner, step == Step::Forget);
        let Some(entry) = with_leader(node, partition, remove).flatten() else { continue };
        match &entry.applied {
            Some(applied) => {
                node.ledgers.removed.borrow_mut().insert((stamp, owner, partition), applied.clone())
            }
            // Another primary may have stored its changes.
            None if step == Step::Forget => node.locks.start_series(partition),
            None => {}
        }
        mark_busy(node, partition);
    }
    send_answers(node, partitions.iter().copied());
}

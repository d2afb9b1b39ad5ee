//! Finds out whether a SET without a reply has taken effect. Other clients may have read it and replaced it, and running it again would undo
//! their writes (`docs/rounds.md#get-and-set`).

use crate::coordinate;
use crate::env::Mono;
use crate::request::{Get, Restore};
use crate::transact::Transactor;
use crate::transact::failover::deadlines::{PROBE_AFTER, TICK};
use crate::transact::mailbox::Mail;
use crate::transact::send::{send, send_to_partition};
use gramme_core::bucket::Level;
use gramme_core::locks::Address;
use gramme_core::{Dot, Frontier, NodeId, PartitionId, Record, RequestId};
use gramme_wire::transact::{Receipt, Transact};
use gramme_wire::{Failure, Put, Reason};
use std::collections::BTreeSet;
use std::time::Duration;

/// What a majority of the homes knows of a SET.
enum Finding {
    /// This record has it under this dot, or a write that has replaced it.
    Stored(Record, Dot),
    /// No client can have read it.
    Unseen,
}

/// Where and when a SET was sent.
#[derive(Clone, Copy)]
pub(super) struct Attempt {
    pub(super) primary: NodeId,
    pub(super) sent_at: Mono,
}

/// Completes a SET, if it has taken effect. Returns `None` if it must run again.
pub(super) async fn finish(
    node: &Transactor,
    partition: PartitionId,
    put: &Put,
    attempt: Attempt,
) -> Result<Option<Receipt>, Failure> {
    let (env, settings, in_doubt) =
        (&node.env, node.settings(put.key.bucket()), Failure::maybe_applied(Reason::Unavailable));
    let (is_safe, until) =
        (node.is_safe(&settings, put.w.unwrap_or(settings.w)), env.now() + node.timeouts().vote());
    let (record, dot) = loop {
        match look_for(node, partition, put, (attempt, is_safe)).await {
            Some(Finding::Stored(record, dot)) => break (record, dot),
            None if is_safe && env.now() >= until => return Err(in_doubt),
            None if is_safe => env.sleep_until(env.now() + TICK).await,
            Some(Finding::Unseen) | None => return Ok(None),
        }
    };
    let (restore, deadline) =
        (Restore { key: put.key.clone(), record }, env.now() + node.timeouts().request());
    let acks =
        coordinate::restore(node, restore, put.w, (&Frontier::none(), Default::default()), deadline).await;
    let (copies, incarnation) = (acks.map_err(|_| in_doubt)?.total(), dot.incarnation);
    Ok(Some(Receipt { partition, incarnation, first: dot.n, last: dot.n, copies, durable: copies }))
}

/// The record comes first, since the SET moves from there to the homes' lists of overwritten ones.
async fn look_for(
    node: &Transactor,
    partition: PartitionId,
    put: &Put,
    (attempt, is_safe): (Attempt, bool),
) -> Option<Finding> {
    let read = async |r: Level| {
        let pr = if is_safe { node.majority(partition) as u8 } else { 0 };
        let get = Get { r: Some(r), pr, ..Get::new(put.key.clone()) };
        let deadline = node.env.now() + node.timeouts().silence();
        Some(coordinate::get(node, partition, get, deadline).await.ok()?.record)
    };
    let record = read(Level::Quorum).await?;
    match put.find_in(&record) {
        Some(dot) if dot == Dot::default() || record.last_written().is_some_and(|last| last.dot == dot) => {
            Some(Finding::Stored(record, dot))
        }
        // A concurrent write hides it.
        Some(_) => Some(Finding::Unseen),
        None if !is_safe || !is_overwritten(node, partition, put.request, attempt, &record).await? => {
            Some(Finding::Unseen)
        }
        None => {
            let homes = coordinate::responsive_homes(node, partition).max(node.majority(partition));
            let record = read(Level::Count(homes as u8)).await.filter(|record| !record.is_empty())?;
            Some(Finding::Stored(record, Dot::default()))
        }
    }
}

/// Asks the homes whether they have overwritten a SET, and returns `None` if their answers leave that open.
///
/// The primary's word alone counts only if `record` has a value that it has written. If it was deposed, what has replaced the SET there may
/// lose to a value that is older than the SET. No such value can have been acknowledged if a majority has seen the SET replaced.
async fn is_overwritten(
    node: &Transactor,
    partition: PartitionId,
    request: RequestId,
    Attempt { primary, sent_at }: Attempt,
    record: &Record,
) -> Option<bool> {
    let (env, live, (poll, mailbox)) = (&node.env, node.live(), node.open_mailbox());
    let (began, mut certain, mut witnesses) = (env.now(), BTreeSet::<NodeId>::new(), BTreeSet::new());
    let is_by_primary = record.last_written().is_some_and(|last| last.author == primary);
    let until = began + node.timeouts().silence();
    for home in live.homes(partition) {
        send_to_partition(node, home, partition, Transact::Recall { poll, request }, until);
    }
    let answer = loop {
        match mailbox.next().await {
            Mail::Message(from, Transact::Recalled { is_overwritten: true, .. }) => {
                witnesses.extend([from.node, primary]);
                if is_by_primary || live.is_majority(partition, |home| witnesses.contains(&home)) {
                    break Some(true);
                }
            }
            Mail::Message(from, Transact::Recalled { memory_ms, .. }) => certain
                .extend((Duration::from_millis(memory_ms) > env.now().since(sent_at)).then_some(from.node)),
            _ if env.now() >= until => break None,
            _ if env.now().since(began) >= PROBE_AFTER => _ = node.probe_homes(partition),
            _ => {}
        }
        if live.is_majority(partition, |home| certain.contains(&home)) {
            break Some(false);
        }
    };
    node.mailboxes.borrow_mut().remove(&poll);
    answer
}

pub(in crate::transact) fn handle_recall(node: &Transactor, from: Address, poll: u64, request: RequestId) {
    let list = node.store.overwritten.borrow();
    let (is_overwritten, memory) = (list.has(request), node.env.now().since(list.complete_since()));
    drop(list);
    send(node, from, Transact::Recalled { poll, is_overwritten, memory_ms: memory.as_millis() as u64 });
}

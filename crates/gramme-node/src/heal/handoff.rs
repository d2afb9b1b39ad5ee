//! Hinted handoff (the paper, 4.6; `docs/protocol/repair.md#hints`). Every second, and whenever a peer reconnects, a fallback asks the
//! homes whether they have durably seen every write in each of its hint stores. A home that lacks some writes pulls them first, and then
//! confirms.
//!
//! ```text
//! fallback  Offer(seen clock) ──▶ home: lacks some ──▶ pull session ──▶ durable ──▶ covered
//! every home has covered what is there *now* ──▶ the store is destroyed whole
//! ```
//!
//! The fallback first asks the homes that its hints are for, and asks the other homes only after those have confirmed. This avoids polling
//! the other homes every second while one is down. The hint rows are the only state: if either side crashes, the next round starts from
//! them.
//!
//! Handoff does not wait until the node is idle, and a fallback never drops a store before all homes have confirmed.

use crate::heal::runner::{Step, Task};
use crate::heal::{Healer, closing, exchange};
use crate::probe::{Probe, Work};
use crate::replica::HintStore;
use crate::shard::former::{next_page, pages_of, remove_rows};
use crate::shard::{Layer, fetch};
use crate::store::LimitCheck::Requested;
use crate::store::disk;
use crate::store::rows::{self, KIND_HINT, KIND_HINT_ELEMENT, KIND_HINT_STORE, KIND_HINTS_SINCE};
use gramme_core::limits::{HANDOFF_MS, HINT_PULLS_MAX, OFFER_MS, OFFERS_MAX};
use gramme_core::{Frontier, Key, NodeId, PartitionId, Seen};
use gramme_storage::EngineError;
use gramme_wire::{PeerReply, PeerRequest, PullSource, Reason};
use std::rc::Rc;
use std::time::Duration;

/// Offers hints to the homes in rounds, forever.
pub(crate) async fn run_loop(node: Healer) {
    // Waits until the next round is due, or until a peer has connected again.
    let wait = async || {
        let (hints, next_at) = (&node.hints, node.env.now() + Duration::from_millis(HANDOFF_MS));
        node.wait_until(next_at, &hints.hurried, || hints.hurry.take().then_some(())).await;
    };
    let step = async |()| {
        // Ends abandoned pull sessions, because an open session keeps its hint store from being destroyed.
        node.exchange.expire_sessions(node.env.now());
        node.hints
            .all()
            .into_iter()
            .for_each(|(partition, store)| offer_or_destroy(&node, partition, &store));
        Step::DONE
    };
    Task::new("handoff").run(&node, wait, step).await;
}

/// Starts a round of handoff immediately, because a peer has reconnected.
pub(crate) fn on_reconnect(node: &Healer) {
    if !node.hints.is_empty() {
        node.hints.hurry();
    }
}

/// Offers a store to the homes that should pull it next, or destroys the store if all homes have durably seen
/// everything in it.
fn offer_or_destroy(node: &Healer, partition: PartitionId, store: &Rc<HintStore>) {
    if store.is_doomed() {
        // An earlier removal has failed, perhaps because the disk was full.
        if store.removal_error().is_some() {
            spawn_destroy(node, partition, store);
        }
        return;
    }
    let homes = node.live().homes(partition);
    let lacking = store.not_covered(&homes);
    if lacking.is_empty() {
        if store.is_unused() {
            spawn_destroy(node, partition, store);
        }
        return;
    }
    // If this node has become a home itself, it takes over its own hints at once, so that readers find them.
    let is_wanted = |home: &NodeId| store.is_wanted_by(*home) || *home == node.id();
    let wanted: Vec<NodeId> = lacking.iter().copied().filter(is_wanted).collect();
    for home in if wanted.is_empty() { lacking } else { wanted } {
        if node.is_reachable(home) && node.hints.begin_offer(store, home, OFFERS_MAX) {
            let store = store.clone();
            node.spawn("offer hints", async move |node| {
                let covered = offer(&node, partition, &store, home).await;
                node.hints.end_offer(&store, home);
                if covered {
                    offer_or_destroy(&node, partition, &store);
                }
            });
        }
    }
}

/// Offers a store to a home. Returns whether the home has durably seen everything that was in the store when the offer
/// began.
async fn offer(node: &Healer, partition: PartitionId, store: &Rc<HintStore>, home: NodeId) -> bool {
    node.admission().slice(Work::Handoff, OFFER_BYTES).await;
    let changes = store.usage().changes;
    let seen = store.replica().seen().clone();
    let is_covered = if home == node.id() {
        merge_own_hints(node, partition, &seen).await.unwrap_or(false)
    } else {
        node.env.probe(Probe::HintsOffered);
        let (offer, timeout) =
            (PeerRequest::Offer { seen, former_home: false }, Duration::from_millis(OFFER_MS));
        let reply = node.routes.ask(home, partition, offer, timeout).await;
        reply == Some(PeerReply::Offer { covered: true })
    };
    if is_covered {
        store.cover(home, changes);
    }
    is_covered
}

/// Merges the hints that this node kept as a fallback into its home data, since it has become a home of the partition.
/// Returns whether the home has durably seen the whole store.
async fn merge_own_hints(node: &Healer, partition: PartitionId, theirs: &Seen) -> Result<bool, Reason> {
    let replica = node.home(partition).ok_or(Reason::WrongNode)?;
    let (generation, seen) = replica.durably_seen(node.directory.get()).await.map_err(disk)?;
    if seen.contains(theirs) {
        return Ok(true);
    }
    let mut pages = pages_of(rows::row(partition.0, KIND_HINT, &[]));
    let mut is_intact = true;
    while let Some(page) = next_page(node, &mut pages).await.map_err(disk)? {
        is_intact &= !page.damaged;
        for (row, value) in &page.rows {
            let hint = Key::from_joined(rows::rest(row)).ok().zip(rows::decode_hint(value).ok());
            // If a hint cannot be read, the home does not count the store as seen.
            let Some((key, (_, _, record))) = hint else {
                is_intact = false;
                continue;
            };
            let hint = fetch::receive(Requested, node, node.id(), partition, &key, &record, &[]).await?;
            replica.merge(Requested, &key, hint, &Frontier::none(), &[], || Ok(())).await?;
        }
        node.store.wait_all().await.map_err(disk)?;
    }
    Ok(is_intact && replica.join_seen(theirs, generation.number).await.map_err(disk)?)
}

/// Handles an offer of hints from a fallback, or of remaining data from a former home. Pulls what this home lacks before it replies.
pub(crate) async fn on_offer(
    node: &Healer,
    from: NodeId,
    partition: PartitionId,
    theirs: &Seen,
    source: PullSource,
) -> Result<PeerReply, Reason> {
    let replica = node.home(partition).ok_or(Reason::WrongNode)?;
    if source == PullSource::Hints {
        replica.note_hint_holders(&[from]);
    }
    if replica.durably_seen(node.directory.get()).await.map_err(disk)?.1.contains(theirs) {
        return Ok(PeerReply::Offer { covered: true });
    }
    if node.exchange.hint_pulls() >= HINT_PULLS_MAX {
        return Err(Reason::Overloaded);
    }
    exchange::pull(node, partition, from, source).await?;
    let covered = replica.durably_seen(node.directory.get()).await.map_err(disk)?.1.contains(theirs);
    if !covered && replica.ended().has_void(theirs) {
        closing::send_closed(node, from, partition);
    }
    Ok(PeerReply::Offer { covered })
}

fn spawn_destroy(node: &Healer, partition: PartitionId, store: &Rc<HintStore>) {
    // From here on no writer adds to the store, and no home begins to pull from it.
    store.doom();
    let store = store.clone();
    node.spawn("destroy a hint store", async move |node| {
        let removed = destroy(&node, partition).await;
        if removed.is_ok() {
            let hints = store.usage().rows;
            node.env.probe(Probe::HintStoreDestroyed { hints });
        }
        node.hints.end_removal(partition, &store, removed.err());
    });
}

/// Removes a store's rows: first its incarnation, then the hints. If the node crashes in between, it opens the store
/// again from the remaining hints, and the store's seen clock covers only those.
async fn destroy(node: &Healer, partition: PartitionId) -> Result<(), EngineError> {
    let store = &node.store;
    let row = |kind| rows::row(partition.0, kind, &[]);
    store.change_raw([(row(KIND_HINT_STORE), None), (row(KIND_HINTS_SINCE), None)])?;
    // The engine shows all rows of the store only once they are durable.
    store.wait_all().await?;
    remove_rows(node, row(KIND_HINT)).await?;
    remove_rows(node, row(KIND_HINT_ELEMENT)).await
}

/// The estimated cost of one offer, in bytes of background work.
const OFFER_BYTES: u64 = 1024;

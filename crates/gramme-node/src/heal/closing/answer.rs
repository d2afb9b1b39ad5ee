//! Serves the leader's Survey, Freeze and Ends requests. A home replies from its seen clock, and a fallback from that of its hint store.
//! Even a node that has no data of the partition must promise to freeze an incarnation.
//!
//! Invariant: a promise is durable before it is sent, and the frozen set includes every write that the node had merged.

use crate::heal::Healer;
use crate::replica::{HintStore, Replica, beyond};
use crate::shard::Layer;
use crate::shard::former::scan_former_home;
use crate::store::rows::{self, KIND_HINT};
use crate::store::{Pages, disk};
use gramme_core::closed::Closed;
use gramme_core::limits::{CLOSING_MS, SEEN_RANGES_MAX};
use gramme_core::seen::SeenRow;
use gramme_core::{Incarnation, NodeId, PartitionId, Seen};
use gramme_storage::EngineError;
use gramme_wire::{Failure, Generation, PeerReply, PeerRequest, Reason};
use std::rc::Rc;
use std::time::Duration;

/// Replies to a leader with a [`report`]. Refuses during a restore, which may still bring writes of any incarnation.
pub(crate) async fn survey(
    node: &Healer,
    partition: PartitionId,
    about: &[Incarnation],
) -> Result<PeerReply, Reason> {
    if !about.is_empty() && node.holes.is_restoring(partition, node.env.now()) {
        return Err(Reason::WrongNode);
    }
    report(node, partition, about).await
}

/// Reports the incarnation that this node uses for its own writes, what it has durably seen of the incarnations in `about`, and which
/// incarnations have ended.
pub(crate) async fn report(
    node: &Healer,
    partition: PartitionId,
    about: &[Incarnation],
) -> Result<PeerReply, Reason> {
    let ended = node.ended.get(&partition).ok_or(Reason::WrongNode)?;
    let (home, active, seen) = local_state(node, partition, about);
    let live = active.iter().find(|live| about.contains(live)).or(active.first()).copied();
    let ends = ended.closed().clone();
    node.store.wait_all().await.map_err(disk)?;
    Ok(PeerReply::Survey { home, live, seen, ends })
}

/// Promises to refuse every new write of this incarnation that is not in `set`. Replies once the promise is durable.
pub(crate) async fn freeze(
    node: &Healer,
    partition: PartitionId,
    incarnation: Incarnation,
    set: &SeenRow,
) -> Result<PeerReply, Reason> {
    let ended = node.ended.get(&partition).ok_or(Reason::WrongNode)?;
    let (home, active, seen) = local_state(node, partition, &[incarnation]);
    let row = seen.row(incarnation).cloned().unwrap_or_default();
    let is_complete = home.is_none_or(|generation| generation.complete);
    // A home drops ranges from a row of its seen clock that has too many. So if the row is long, the home may have forgotten writes that it
    // has seen.
    let has_only_hints = home.is_none() && node.former_home(partition).is_none();
    let is_exact = has_only_hints || row.ranges().len() <= SEEN_RANGES_MAX / 2;
    if active.contains(&incarnation) || !is_complete || !is_exact {
        return Err(Reason::WrongNode);
    }
    // Check the store first. Otherwise the promise could change in memory while a full disk refuses its row, and nothing would write the
    // row later.
    node.store.check().map_err(disk)?;
    let promise = ended.freeze(incarnation, set, &row);
    let frozen = promise.is_some();
    let mut all = row;
    all.join(&ended.closed().end(incarnation).map(|end| end.set.clone()).unwrap_or_default());
    // Even a refusal waits until what this node has seen is durable, because the leader then proposes a larger set and relies on the
    // smaller one never being accepted.
    node.store.append_raw(promise).map_err(disk)?;
    node.store.wait_all().await.map_err(disk)?;
    Ok(PeerReply::Freeze { frozen, seen: all })
}

/// Notes the sets that a peer says are final.
pub(crate) fn learn_all(node: &Healer, partition: PartitionId, ends: &Closed) {
    for (incarnation, end) in ends.ends().filter(|(_, end)| end.closed) {
        // If the store refuses the row, it refuses writes too. The other homes resend the sets for as long as this node differs from them.
        let _ = learn(node, partition, incarnation, &end.set);
    }
}

/// Records that an incarnation's set of writes is final. If this node has a write outside the set, it must have lost its promise to freeze.
/// A home then refills in a new generation, and a hint store drops every record with such a write.
fn learn(
    node: &Healer,
    partition: PartitionId,
    incarnation: Incarnation,
    set: &SeenRow,
) -> Result<(), EngineError> {
    let Some(ended) = node.ended.get(&partition) else { return Ok(()) };
    let (home, active, seen) = local_state(node, partition, &[incarnation]);
    // A node that was declared lost may come back as a former home, and find that the homes have closed its incarnation in the meantime.
    let is_over = || {
        let former_homes = node.former_homes.borrow();
        former_homes
            .get(&partition)
            .is_some_and(|former| former.scanned.get() && former.replica().incarnation() == incarnation)
    };
    if active.contains(&incarnation) && !is_over() {
        return Ok(());
    }
    // Check the store first. Otherwise the set could change in memory while a full disk refuses its row, and nothing would write the row
    // later.
    node.store.check()?;
    let void = beyond(&seen, incarnation, set);
    let is_new = !ended.closed().is_closed(incarnation);
    let row = is_new.then(|| ended.close(incarnation, set.clone()));
    if !void.is_empty() {
        if let Some(replica) = node.home(partition).filter(|_| home.is_some() && is_new) {
            replica.begin_refill(0)?;
        }
        if let Some(store) = node.hints.get(partition) {
            // If this fails, the next offer of the store, or the next start of the node, finds the remaining void
            // hints.
            node.spawn("drop void hints", async move |node| {
                let _ = drop_all_void(&node, partition, &store).await;
            });
        }
        if let Some(replica) = node.former_home(partition) {
            // A former home removes whole records with a void dot, as a hint store does. If this fails, the next offer
            // finds the remaining ones.
            node.spawn("drop what is void", async move |node| _ = scan_former_home(&node, &replica).await);
        }
    }
    if let Some(row) = row {
        node.store.append_raw([row])?;
    }
    Ok(())
}

/// Removes every hint that has a void dot, then rebuilds the store's seen clock from the remaining hints, as at startup. The old clock
/// includes writes that only the removed hints had. Homes would count those writes as seen, and never receive them.
async fn drop_all_void(node: &Healer, partition: PartitionId, store: &HintStore) -> Result<(), EngineError> {
    let replica = store.replica();
    for _ in 0..VOID_SCANS_MAX {
        let before = store.usage().changes;
        let mut pages = Pages::new(rows::row(partition.0, KIND_HINT, &[]), 256, 1 << 20);
        let mut rebuilt = Seen::new();
        node.store.wait_all().await?;
        while let Some(page) = pages.next(|scan| node.env.engine().scan(scan)).await? {
            for (row, _) in &page.rows {
                let _lock = node.store.lock(row).await;
                let local = node.store.latest(row).await?;
                let remaining = replica.drop_if_void(row, local).await?;
                remaining.record().siblings().iter().for_each(|s| _ = rebuilt.add(s.dot));
            }
        }
        if store.usage().changes == before {
            replica.set_seen(rebuilt);
            return Ok(());
        }
    }
    Ok(())
}

/// Wraps a reply callback: if the reply refuses a record because of a void write, the peer is first sent the closed incarnations.
pub(crate) fn send_closed_on_void(
    node: &Healer,
    peer: NodeId,
    partition: PartitionId,
    respond: impl FnOnce(PeerReply) + 'static,
) -> impl FnOnce(PeerReply) + 'static {
    let node = node.clone();
    move |body: PeerReply| {
        let is_void = |failure: &Failure| failure.reason == Reason::Void;
        if matches!(&body, PeerReply::Refused { failure } if is_void(failure)) {
            send_closed(&node, peer, partition);
        }
        respond(body);
    }
}

/// Sends a peer the closed incarnations of a partition.
pub(crate) fn send_closed(node: &Healer, peer: NodeId, partition: PartitionId) {
    let Some(ends) = node.ended.get(&partition).map(|ended| ended.closed().finals()) else { return };
    if !ends.is_empty() {
        let deadline = node.env.now() + Duration::from_millis(CLOSING_MS);
        node.routes.send(peer, partition, PeerRequest::Ends { ends }, deadline);
    }
}

/// Returns this node's generation as a home of the partition, the incarnations that it uses for its own writes, and what it has seen of the
/// incarnations in `about`. The last two cover all its roles: home, former home and fallback.
fn local_state(
    node: &Healer,
    partition: PartitionId,
    about: &[Incarnation],
) -> (Option<Generation>, Vec<Incarnation>, Seen) {
    let home = node.home(partition);
    let generation =
        home.as_ref().map(|home| Generation { complete: node.is_complete(home), ..node.generation_of(home) });
    let hints = node.hints.get(partition).map(|store| store.replica().clone());
    let all: Vec<Rc<Replica>> = [home, node.former_home(partition), hints].into_iter().flatten().collect();
    let mut seen = Seen::new();
    for (&incarnation, replica) in about.iter().flat_map(|one| all.iter().map(move |replica| (one, replica)))
    {
        if let Some(row) = replica.seen().row(incarnation) {
            let mut known = seen.row(incarnation).cloned().unwrap_or_default();
            known.join(row);
            seen.set_row(incarnation, known);
        }
    }
    (generation, all.iter().map(|replica| replica.incarnation()).collect(), seen)
}

/// How often a hint store is rescanned for void records if it keeps changing during the scan. After that, the next offer finds the
/// remaining ones.
const VOID_SCANS_MAX: usize = 8;

//! The receiver's side of a pull session. It merges each page and waits until it is durable. Only at the end does it add `sender_seen`, the
//! sender's seen clock at the start of the session, to its own (`docs/protocol/repair.md#anti-entropy`).
//!
//! ```text
//! Pull ──▶ page, sender_seen, session ──▶ merge, durable ──▶ PullMore ──▶ page ──▶ … ──▶ last page ──▶ join sender_seen
//!                                     any break: the records stay, sender_seen is forgotten
//! ```
//!
//! The receiver skips a broken record, and does not count the writes in its clock as seen. A shard runs only a few sessions at a time, and
//! one per partition from other homes. If either side has clients, each page waits for a slice of the background budget.

use super::pages::{PullReceiver, PullStats};
use crate::heal::exchange::refill;
use crate::heal::regions::pace;
use crate::heal::{Healer, closing};
use crate::memory::Pressure;
use crate::probe::{Probe, Work};
use crate::replica::Replica;
use crate::shard::Layer;
use crate::store::disk;
use gramme_core::{Key, NodeId, PartitionId};
use gramme_wire::{PeerRequest, PullSource, Reason};
use std::rc::Rc;
use std::time::Duration;

/// Starts as many of the queued sessions as the limit allows. Starts none while the disk is full: missing records need disk space, and
/// deletes still arrive by hinted handoff.
pub(crate) fn next(node: &Healer) {
    if node.store.is_full() {
        return;
    }
    let exchange = &node.exchange;
    while let Some((partition, peer)) = exchange.next_wanted() {
        let Some(replica) = node.home(partition) else { continue };
        let full = replica.is_incomplete();
        if full && !replica.awaited(&node.co_homes(partition)).contains(&peer) {
            continue;
        }
        if waits_for_memory(node, partition) || !full && pace::is_redundant(node, partition) {
            continue;
        }
        // While transfers are paused, a new home does not start pulling. The next round queues this session again.
        if full && replica.is_filling() && node.transfers.paused.get() {
            continue;
        }
        // Take the session's slot before spawning its task. Otherwise this loop would start all queued sessions at once.
        let Some(slot) = PullSlot::take(node, (partition, peer, PullSource::Home)) else { continue };
        node.spawn("pull", async move |node| {
            let result = run(&node, &replica, partition, peer, PullSource::Home, full).await;
            node.env.probe(Probe::PullEnded { whole: result.is_ok() });
            if full && result.is_ok() {
                refill::mark_pulled(&node, &replica, peer).await;
            }
            drop(slot);
            next(&node);
            // The peer may have refused only because it does not yet know that this node is a new home, so retry soon.
            if full && result.is_err() && replica.is_filling() {
                retry_later(&node, partition, peer).await;
            }
        });
    }
}

/// Whether a session should be delayed for lack of memory. A node that is out of memory still pulls occasionally: it needs the deletes that
/// it has missed, and no home can reclaim a tombstone before all have seen it.
pub(in crate::heal) fn waits_for_memory(node: &Healer, partition: PartitionId) -> bool {
    let refused_at = node.exchange.out_of_memory_at.borrow().get(&partition).copied();
    let was_refused = refused_at.is_some_and(|at| node.env.now().since(at) < OUT_OF_MEMORY_PAUSE);
    was_refused && node.store.is_under_pressure(Pressure::Critical)
}

/// Queues a failed session again after a delay, unless a retry is already pending.
async fn retry_later(node: &Healer, partition: PartitionId, peer: NodeId) {
    if !node.exchange.backing_off.borrow_mut().insert((partition, peer)) {
        return;
    }
    node.env.sleep_until(node.env.now() + RETRY_DELAY).await;
    node.exchange.backing_off.borrow_mut().remove(&(partition, peer));
    node.exchange.want(partition, peer);
    next(node);
}

/// Pulls the records of a partition that a peer has and this home has not seen. If the session fails, the home keeps what has arrived, but
/// counts nothing as seen.
pub(crate) async fn pull(
    node: &Healer,
    partition: PartitionId,
    peer: NodeId,
    source: PullSource,
) -> Result<PullStats, Reason> {
    let replica = node.home(partition).ok_or(Reason::WrongNode)?;
    if waits_for_memory(node, partition) {
        return Err(Reason::Overloaded);
    }
    let _slot = PullSlot::take(node, (partition, peer, source)).ok_or(Reason::Overloaded)?;
    let result = run(node, &replica, partition, peer, source, false).await;
    node.env.probe(Probe::PullEnded { whole: result.is_ok() });
    result
}

/// A guard for one running session. While it exists, no other session with the same partition, peer and [`PullSource`] can start.
struct PullSlot {
    node: Healer,
    id: (PartitionId, NodeId, PullSource),
}

impl PullSlot {
    fn take(node: &Healer, id: (PartitionId, NodeId, PullSource)) -> Option<PullSlot> {
        let is_free = node.exchange.pulling.borrow_mut().insert(id);
        is_free.then(|| PullSlot { node: node.clone(), id })
    }
}

impl Drop for PullSlot {
    fn drop(&mut self) {
        self.node.exchange.pulling.borrow_mut().remove(&self.id);
    }
}

async fn run(
    node: &Healer,
    replica: &Rc<Replica>,
    partition: PartitionId,
    peer: NodeId,
    source: PullSource,
    full: bool,
) -> Result<PullStats, Reason> {
    if full {
        // This home must know which writes are void before its "not found" counts again.
        closing::learn_from(node, partition, peer).await?;
    }
    let (generation, seen) = replica.durably_seen(node.directory.get()).await.map_err(disk)?;
    let work = if source == PullSource::Home { Work::Exchange } else { Work::Handoff };
    let mut receiver = PullReceiver::new(node, replica, peer.into());
    receiver.work = work;
    let _filling = full.then(|| FillGuard { replica, peer });
    let begin = |root| PeerRequest::Pull { generation, seen: seen.clone(), source, full, root };
    let mut root = replica.root_after_first_pull().filter(|_| full);
    let mut request = begin(root);
    let mut after: Option<Key> = None;
    let frontier = loop {
        let mut page = receiver.page(peer, request).await?;
        if page.has_same_root
            && after.is_none()
            && (root.is_none() || root != replica.root_after_first_pull())
        {
            // A value has arrived meanwhile. It may be a late copy, which only a comparison of all rows removes.
            root.take().ok_or(Reason::Unavailable)?;
            request = begin(None);
            continue;
        }
        if let Some(sender_seen) = page.sender_seen.take() {
            receiver.sender_seen = *sender_seen;
            if source == PullSource::Home {
                let bases = replica.bases_of(&receiver.sender_seen);
                replica.members_mut().note(peer, page.generation, bases);
            }
        }
        receiver.has_unreadable |= page.unreadable > 0;
        receiver.stats.broken += u64::from(page.unreadable);
        if full {
            replica.reclaim().filling_begins(peer, &page.frontier);
        }
        let records = receiver.merge_page(&page, &page.frontier).await?;
        if full {
            node.transfers.record_page(partition, &page.pulled, node.env.now());
        }
        if full && !page.has_same_root {
            // `settle` scans the engine, which shows the merged records only once they are durable.
            node.store.wait_all().await.map_err(disk)?;
            let is_intact = page.unreadable == 0;
            receiver.settle(after.as_ref(), page.next.as_ref(), &records, &page.frontier, is_intact).await?;
        }
        node.store.wait_all().await.map_err(disk)?;
        let Some(next) = page.next else { break page.frontier };
        if node.generation_of(replica).number != generation.number {
            return Err(Reason::WrongNode);
        }
        request = PeerRequest::PullMore { session: page.session, after: next.clone() };
        after = Some(next);
    };
    if receiver.has_unreadable {
        return Err(Reason::Disk(format!(
            "{} records of partition {partition} could not be read on the source node",
            receiver.stats.broken
        )));
    }
    if receiver.unsaved && full {
        return Err(Reason::Disk("this node could not store all records of a refill".to_string()));
    }
    if receiver.void {
        closing::send_closed(node, peer, partition);
    }
    receiver.end_purge(generation.number)?;
    if !replica.join_seen(&receiver.sender_seen, generation.number).await.map_err(disk)? {
        return Err(Reason::WrongNode);
    }
    if receiver.void && full {
        // The refused records may also have writes that are not void and are still missing here.
        return Err(Reason::Void);
    }
    if full {
        // This home has purged what the sender has reclaimed. Adopting the sender's frontier makes it reject late copies of those writes
        // too.
        replica.advance_frontier(&frontier).map_err(disk)?;
    }
    node.exchange.caught_up(replica, partition, peer);
    Ok(receiver.stats)
}

/// A guard for a *full* session, which pulls all records for a refill. From the first page until the guard is dropped, the home discards
/// records from other nodes that are stale according to the sender's frontier.
struct FillGuard<'a> {
    replica: &'a Replica,
    peer: NodeId,
}

impl Drop for FillGuard<'_> {
    fn drop(&mut self) {
        self.replica.reclaim().filling_ends(self.peer);
    }
}

/// How long a new home waits after a failed session before it asks the same peer again.
const RETRY_DELAY: Duration = Duration::from_millis(300);
/// How long a node waits before it pulls a partition again after refusing its records for lack of memory.
const OUT_OF_MEMORY_PAUSE: Duration = Duration::from_secs(10);

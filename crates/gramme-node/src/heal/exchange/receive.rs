//! The receiver's side of a pull session. It merges each page and waits until it is durable. Only at the end does it add `sender_seen`, the
//! sender's seen clock at the start of the session, to its own (`docs/protocol.md#anti-entropy`).
//!
//! ```text
//! Pull ──▶ page, sender_seen, session ──▶ merge, durable ──▶ PullMore ──▶ page ──▶ … ──▶ last page ──▶ join sender_seen
//!                                     any break: the records stay, sender_seen is forgotten
//! ```
//!
//! The receiver skips a broken record, and does not count the writes in its clock as seen. A shard runs only a few sessions at a time, and
//! at most one per partition, peer and [`PullSource`]. Each page waits for a slice of the background budget.

use crate::caches;
use crate::heal::closing;
use crate::heal::exchange::refill;
use crate::heal::regions::pace;
use crate::memory::Pressure;
use crate::probe::{Probe, Work};
use crate::replica::{PurgeGuard, Replica};
use crate::shard::state::Source;
use crate::shard::{Node, fetch};
use crate::store::Standing::Requested;
use crate::store::{Pages, disk, element_bytes, rows};
use gramme_core::codec::decode_record;
use gramme_core::limits::{PULL_PAGE_BYTES_MAX, PULL_PAGE_MS, RECORD_COST_BYTES};
use gramme_core::{Frontier, Key, NodeId, PartitionId, Record, Seen};
use gramme_wire::{PeerReply, PeerRequest, PullPage, PullSource, Pulled, Reason};
use std::collections::BTreeMap;
use std::rc::Rc;
use std::time::Duration;

/// What a completed session has transferred.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct PullStats {
    pub(crate) records: u64,
    pub(crate) bytes: u64,
    /// Records that were broken at the sender or here. The writes in their clocks do not count as seen.
    pub(crate) broken: u64,
}

/// Starts as many of the queued sessions as the limit allows. Starts none while the disk is full: missing records need disk space, and
/// deletes still arrive by hinted handoff.
pub(crate) fn next(node: &Node) {
    if node.0.store.is_full() {
        return;
    }
    let exchange = &node.0.exchange;
    while let Some((partition, peer)) = exchange.next_wanted(node.0.eviction.is_enabled()) {
        let Some(replica) = node.home(partition) else { continue };
        let full = replica.is_incomplete();
        if full && !replica.awaited(&node.co_homes(partition)).contains(&peer) {
            continue;
        }
        if waits_for_memory(node, partition) || !full && pace::is_redundant(node, partition) {
            continue;
        }
        // While transfers are paused, a new home does not start pulling. The next round queues this session again.
        if full && replica.is_filling() && node.0.transfers.paused.get() {
            continue;
        }
        // Take the session's slot before spawning its task. Otherwise this loop would start all queued sessions at once.
        let Some(slot) = PullSlot::take(node, (partition, peer, PullSource::Home)) else { continue };
        node.spawn("pull", async move |node| {
            let result = run(&node, &replica, partition, peer, PullSource::Home, full).await;
            node.0.env.probe(Probe::PullEnded { whole: result.is_ok() });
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
pub(in crate::heal) fn waits_for_memory(node: &Node, partition: PartitionId) -> bool {
    let refused_at = node.0.exchange.out_of_memory_at.borrow().get(&partition).copied();
    let was_refused = refused_at.is_some_and(|at| node.0.env.now().since(at) < OUT_OF_MEMORY_PAUSE);
    was_refused && node.0.store.is_under_pressure(Pressure::Critical)
}

/// Queues a failed session again after a delay, unless a retry is already pending.
async fn retry_later(node: &Node, partition: PartitionId, peer: NodeId) {
    if !node.0.exchange.backing_off.borrow_mut().insert((partition, peer)) {
        return;
    }
    node.0.env.sleep_until(node.0.env.now() + RETRY_DELAY).await;
    node.0.exchange.backing_off.borrow_mut().remove(&(partition, peer));
    node.0.exchange.want(partition, peer);
    next(node);
}

/// Pulls the records of a partition that a peer has and this home has not seen. If the session fails, the home keeps what has arrived, but
/// counts nothing as seen.
pub(crate) async fn pull(
    node: &Node,
    partition: PartitionId,
    peer: NodeId,
    source: PullSource,
) -> Result<PullStats, Reason> {
    let replica = node.home(partition).ok_or(Reason::Unsuitable)?;
    if waits_for_memory(node, partition) {
        return Err(Reason::Overloaded);
    }
    let _slot = PullSlot::take(node, (partition, peer, source)).ok_or(Reason::Overloaded)?;
    let result = run(node, &replica, partition, peer, source, false).await;
    node.0.env.probe(Probe::PullEnded { whole: result.is_ok() });
    result
}

/// A guard for one running session. While it exists, no other session with the same partition, peer and [`PullSource`] can start.
struct PullSlot {
    node: Node,
    id: (PartitionId, NodeId, PullSource),
}

impl PullSlot {
    fn take(node: &Node, id: (PartitionId, NodeId, PullSource)) -> Option<PullSlot> {
        let is_free = node.0.exchange.pulling.borrow_mut().insert(id);
        is_free.then(|| PullSlot { node: node.clone(), id })
    }
}

impl Drop for PullSlot {
    fn drop(&mut self) {
        self.node.0.exchange.pulling.borrow_mut().remove(&self.id);
    }
}

/// The receiver's state of one session.
pub(in crate::heal) struct PullReceiver<'a> {
    pub(super) node: &'a Node,
    pub(super) replica: &'a Rc<Replica>,
    partition: PartitionId,
    sender: Source,
    work: Work,
    /// The sender's seen clock at the start of the session, minus the writes in the clocks of broken records.
    pub(in crate::heal) sender_seen: Seen,
    /// Whether a record could not be read or decoded at all. Its writes are then unknown, so no write in `sender_seen` may count as seen.
    pub(in crate::heal) has_unreadable: bool,
    /// Whether a record was refused because it has a void dot.
    void: bool,
    /// Whether a record is still missing here because of a local disk error, a lack of memory, or a failed fetch of its elements.
    unsaved: bool,
    pub(super) purge: Option<Rc<PurgeGuard>>,
    /// The key after which the next page begins.
    after: Option<Key>,
    pub(in crate::heal) stats: PullStats,
}

async fn run(
    node: &Node,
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
    let (generation, seen) = replica.durably_seen(node.0.directory.get()).await.map_err(disk)?;
    let work = if source == PullSource::Home { Work::Exchange } else { Work::Handoff };
    let mut receiver = PullReceiver { work, ..PullReceiver::new(node, replica, peer.into()) };
    let _filling = full.then(|| FillGuard { replica, peer });
    let mut request = PeerRequest::Pull { generation, seen, source, full };
    let mut after: Option<Key> = None;
    let frontier = loop {
        let mut page = receiver.page(peer, request).await?;
        if let Some(sender_seen) = page.sender_seen.take() {
            receiver.sender_seen = *sender_seen;
            if source == PullSource::Home {
                replica.note_member(peer, page.generation, replica.bases_of(&receiver.sender_seen));
            }
        }
        receiver.has_unreadable |= page.unreadable > 0;
        receiver.stats.broken += u64::from(page.unreadable);
        if full {
            replica.reclaim().filling_begins(peer, &page.frontier);
        }
        let records = receiver.merge_page(&page, &page.frontier).await?;
        if full {
            node.0.transfers.record_page(partition, &page.pulled, node.0.env.now());
            // `settle` scans the engine, which shows the merged records only once they are durable.
            node.0.store.wait_all().await.map_err(disk)?;
            let is_intact = page.unreadable == 0;
            receiver.settle(after.as_ref(), page.next.as_ref(), &records, &page.frontier, is_intact).await?;
        }
        node.0.store.wait_all().await.map_err(disk)?;
        let Some(next) = page.next else { break page.frontier };
        if node.generation_of(replica).number != generation.number {
            return Err(Reason::Unsuitable);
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
        return Err(Reason::Unsuitable);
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
    node.0.exchange.caught_up(replica, partition, peer);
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

impl<'a> PullReceiver<'a> {
    pub(in crate::heal) fn new(node: &'a Node, replica: &'a Rc<Replica>, sender: Source) -> PullReceiver<'a> {
        PullReceiver {
            node,
            replica,
            partition: replica.partition(),
            sender,
            work: Work::Exchange,
            sender_seen: Seen::new(),
            has_unreadable: false,
            void: false,
            unsaved: false,
            purge: None,
            after: None,
            stats: PullStats::default(),
        }
    }

    /// Waits until the background budget allows another page.
    pub(in crate::heal) async fn pace(&self) {
        if !self.is_urgent() {
            self.node.admission().slice(self.work, PULL_PAGE_BYTES_MAX as u64 / 4).await;
        }
    }

    /// Whether this home needs the session to free memory. Until it ends, stale values and all new tombstones stay.
    fn is_urgent(&self) -> bool {
        self.purge.is_some() && caches::is_pressed(&self.node.0.env.memory())
    }

    async fn page(&self, peer: NodeId, request: PeerRequest) -> Result<PullPage, Reason> {
        self.pace().await;
        let timeout = Duration::from_millis(PULL_PAGE_MS);
        match self.node.0.routes.ask(peer, self.partition, request, timeout).await {
            Some(PeerReply::Pull(page)) => Ok(page),
            Some(PeerReply::Refused { failure }) => Err(failure.reason),
            _ => Err(Reason::Unavailable),
        }
    }

    /// Merges a page, and purges its range of keys if the sender asks for that. Returns its records by key; `None` stands for a record that
    /// could not be decoded.
    pub(in crate::heal) async fn merge_page(
        &mut self,
        page: &PullPage,
        frontier: &Frontier,
    ) -> Result<BTreeMap<Key, Option<Record>>, Reason> {
        if let Some(purge) = page.purge.as_ref().filter(|_| self.purge.is_none()) {
            self.purge = Some(self.replica.begin_purge(purge.frontiers.clone()));
        }
        let (records, after) = (self.merge_all(&page.pulled, frontier).await?, self.after.take());
        self.purge_page(after.as_ref(), page, &records).await?;
        self.after.clone_from(&page.next);
        Ok(records)
    }

    async fn merge_all(
        &mut self,
        pulled: &[Pulled],
        frontier: &Frontier,
    ) -> Result<BTreeMap<Key, Option<Record>>, Reason> {
        pace::note_page(self.node, &self.sender, pulled.len());
        let mut records = BTreeMap::new();
        let mut unpaid_bytes = 0;
        for Pulled { key, record } in pulled {
            let key = key.clone();
            // A refill or a handoff restores redundancy, so it is not slowed down.
            if self.work == Work::Exchange && !self.replica.is_incomplete() && !self.is_urgent() {
                pace::wait_for_record(self.node).await;
            }
            unpaid_bytes += if self.is_urgent() { 0 } else { record.len() as u64 + RECORD_COST_BYTES };
            if unpaid_bytes >= SLICE_BYTES {
                self.node.admission().slice(self.work, unpaid_bytes).await;
                unpaid_bytes = 0;
            }
            let decoded = decode_record(record).ok();
            let local_bytes =
                self.node.0.store.base(&self.replica.row(&key)).map_or(0, |base| base.bytes() as usize);
            let merged = self.merge(&key, record, &self.frontier_of(&key, frontier)).await;
            // Fetched elements are charged to the budget only afterwards. Waiting first could outlast the sender's short-lived snapshot of
            // them.
            let fetched = decoded
                .as_ref()
                .filter(|decoded_record| decoded_record.summaries().next().is_some())
                .map_or(0, element_bytes);
            if fetched > local_bytes {
                self.node.admission().slice(self.work, (fetched - local_bytes) as u64).await;
            }
            if let Err(Reason::OutOfMemory(_)) = merged {
                self.node
                    .0
                    .exchange
                    .out_of_memory_at
                    .borrow_mut()
                    .insert(self.partition, self.node.0.env.now());
            }
            self.void |= matches!(merged, Err(Reason::Void));
            match (merged, &decoded) {
                (Ok(()), _) => {
                    self.stats.records += 1;
                    self.stats.bytes += record.len() as u64;
                }
                (Err(Reason::Overloaded), _) => return Err(Reason::Overloaded),
                (Err(cause), _) if self.node.0.store.broken().is_some() => return Err(cause),
                // The record has a void write, or is damaged, or could not be stored. The writes in its clock do not
                // count as seen.
                (Err(cause), broken) => {
                    self.stats.broken += 1;
                    self.unsaved |= broken.is_some()
                        && matches!(cause, Reason::Disk(_) | Reason::OutOfMemory(_) | Reason::Unavailable);
                    self.has_unreadable |= broken.is_none();
                    if let Some(broken) = broken {
                        self.sender_seen.remove(&broken.clock);
                    }
                }
            }
            records.insert(key, decoded);
        }
        Ok(records)
    }

    /// Merges one record, retrying after a pause while the store is overloaded.
    async fn merge(&self, key: &Key, record: &bytes::Bytes, frontier: &Frontier) -> Result<(), Reason> {
        for _ in 0..OVERLOAD_TRIES {
            let incoming =
                fetch::receive(Requested, self.node, self.sender.clone(), self.partition, key, record, &[])
                    .await?;
            match self.replica.merge(Requested, key, incoming, frontier, &[], || Ok(())).await {
                Err(Reason::Overloaded) => {
                    let env = &self.node.0.env;
                    env.sleep_until(env.now() + OVERLOAD_PAUSE).await;
                }
                merged => return merged.map(|_| ()),
            }
        }
        Err(Reason::Overloaded)
    }

    /// The purge step of a refill: compares a page with all local rows in the page's key range.
    async fn settle(
        &self,
        from: Option<&Key>,
        to: Option<&Key>,
        theirs: &BTreeMap<Key, Option<Record>>,
        frontier: &Frontier,
        is_intact: bool,
    ) -> Result<(), Reason> {
        let prefix = rows::row(self.partition.0, rows::KIND_DATA, &[]);
        let mut pages = Pages::new(prefix.clone(), 256, 1 << 20).after(from.map(|key| self.replica.row(key)));
        while let Some(page) = pages.next(|scan| self.node.0.store.scan(scan)).await.map_err(disk)? {
            if page.damaged {
                // Rows are missing from the page, so this session cannot purge their old values. Evict them from the cache as well: a read
                // then finds the damage, and the row is repaired from the other homes.
                self.node.0.store.forget_all_cached(&prefix);
            }
            for (row, _) in &page.rows {
                let Ok(key) = Key::from_joined(rows::rest(row)) else { continue };
                if to.is_some_and(|to| key > *to) {
                    return Ok(());
                }
                // `settle` removes nothing if it is given an empty frontier. That is right if the sender's record
                // arrived broken, or may be missing only because the sender could not read it.
                let nothing = Frontier::none();
                let (remote, below) = match theirs.get(&key) {
                    Some(Some(record)) => (Some(record), frontier),
                    None if is_intact => (None, frontier),
                    _ => (None, &nothing),
                };
                match self.replica.settle(row, remote, below).await {
                    Err(cause) if self.node.0.store.broken().is_some() => return Err(cause),
                    // If this home's own record cannot be read, an audit finds and repairs it later.
                    _ => {}
                }
            }
        }
        Ok(())
    }
}

/// How long a new home waits after a failed session before it asks the same peer again.
const RETRY_DELAY: Duration = Duration::from_millis(300);
/// How long a node waits before it pulls a partition again after refusing its records for lack of memory.
const OUT_OF_MEMORY_PAUSE: Duration = Duration::from_secs(10);
/// How many bytes are merged before the receiver waits for the next slice of the background budget.
const SLICE_BYTES: u64 = 64 << 10;
/// How often a merge is attempted while the store is overloaded, and the pause between attempts.
const OVERLOAD_TRIES: usize = 200;
const OVERLOAD_PAUSE: Duration = Duration::from_millis(20);

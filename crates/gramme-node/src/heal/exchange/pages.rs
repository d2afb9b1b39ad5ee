//! Requests and merges the pages of a pull session, from a member or from another region.

use crate::caches;
use crate::heal::Healer;
use crate::heal::regions::pace;
use crate::probe::Work;
use crate::replica::{PurgeGuard, Replica};
use crate::shard::fetch;
use crate::shard::state::Source;
use crate::store::LimitCheck::Requested;
use crate::store::{Detail, Pages, disk, element_bytes, rows};
use gramme_core::codec::decode_record;
use gramme_core::limits::{PULL_PAGE_BYTES_MAX, PULL_PAGE_MS, PULL_PAGE_RECORDS_MAX, RECORD_COST_BYTES};
use gramme_core::{Frontier, Key, NodeId, PartitionId, Record, Seen};
use gramme_wire::{PeerReply, PeerRequest, PullPage, Pulled, Reason};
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

/// The receiver's state of one session.
pub(in crate::heal) struct PullReceiver<'a> {
    pub(super) node: &'a Healer,
    pub(super) replica: &'a Rc<Replica>,
    partition: PartitionId,
    sender: Source,
    pub(super) work: Work,
    /// The sender's seen clock at the start of the session, minus the writes in the clocks of broken records.
    pub(in crate::heal) sender_seen: Seen,
    /// Whether a record could not be read or decoded at all. Its writes are then unknown, so no write in `sender_seen` may count as seen.
    pub(in crate::heal) has_unreadable: bool,
    /// Whether a record was refused because it has a void dot.
    pub(super) void: bool,
    /// Whether a record is still missing here because of a local disk error, a lack of memory, or a failed fetch of its elements.
    pub(super) unsaved: bool,
    pub(super) purge: Option<Rc<PurgeGuard>>,
    /// The key after which the next page begins.
    after: Option<Key>,
    /// The keys of the last page that had no record here, and were stored as they came. Sorted.
    stored: Vec<Key>,
    is_sender_idle: bool,
    pub(in crate::heal) stats: PullStats,
}

impl<'a> PullReceiver<'a> {
    pub(in crate::heal) fn new(
        node: &'a Healer,
        replica: &'a Rc<Replica>,
        sender: Source,
    ) -> PullReceiver<'a> {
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
            stored: Vec::new(),
            is_sender_idle: true,
            stats: PullStats::default(),
        }
    }

    /// Waits until the background budget allows another page.
    pub(in crate::heal) async fn pace(&self) {
        self.charge(PULL_PAGE_BYTES_MAX as u64 / 4).await;
    }

    async fn charge(&self, bytes: u64) {
        if self.is_paced() {
            self.node.admission().slice(self.work, bytes).await;
        }
    }

    /// Whether the session must leave room for clients, here or at the sender.
    fn is_paced(&self) -> bool {
        !(self.is_sender_idle && self.node.admission().is_idle() || self.is_urgent())
    }

    /// Whether this home needs the session to free memory. Until it ends, stale values and all new tombstones stay.
    fn is_urgent(&self) -> bool {
        self.purge.is_some() && caches::is_pressed(&self.node.env.memory())
    }

    pub(super) async fn page(&self, peer: NodeId, request: PeerRequest) -> Result<PullPage, Reason> {
        self.pace().await;
        let timeout = Duration::from_millis(PULL_PAGE_MS);
        match self.node.routes.ask(peer, self.partition, request, timeout).await {
            Some(PeerReply::Pull(page)) => Ok(page),
            Some(PeerReply::Refused { failure }) => Err(failure.reason),
            _ => Err(Reason::Unavailable),
        }
    }

    /// Merges a page, and purges its range of keys if the sender asks for that. Returns the records that needed a merge, by key;
    /// `None` stands for a record that could not be decoded.
    pub(in crate::heal) async fn merge_page(
        &mut self,
        page: &PullPage,
        frontier: &Frontier,
    ) -> Result<BTreeMap<Key, Option<Record>>, Reason> {
        self.is_sender_idle = page.is_sender_idle;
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
        let (mut records, mut unpaid_bytes) = (BTreeMap::new(), 0);
        self.stored.clear();
        for chunk in pulled.chunks(if self.is_paced() { PACED_RECORDS } else { PULL_PAGE_RECORDS_MAX }) {
            for Pulled { record, .. } in chunk {
                // A refill or a handoff restores redundancy, so only the budget slows it down.
                if self.work == Work::Exchange && !self.replica.is_incomplete() && !self.is_urgent() {
                    pace::wait_for_record(self.node).await;
                }
                unpaid_bytes += record.len() as u64 + RECORD_COST_BYTES;
            }
            if unpaid_bytes >= SLICE_BYTES {
                self.charge(std::mem::take(&mut unpaid_bytes)).await;
            }
            let are_stored = self.store_absent(chunk, frontier).await;
            for (Pulled { key, record }, is_stored) in chunk.iter().zip(are_stored) {
                if is_stored {
                    self.stats.records += 1;
                    self.stats.bytes += record.len() as u64;
                    self.stored.push(key.clone());
                } else {
                    records.insert(key.clone(), self.merge_and_count(key, record, frontier).await?);
                }
            }
        }
        self.stored.sort_unstable();
        Ok(records)
    }

    /// Stores the strings whose keys have no record here, and reads the local records of the others. Returns for each whether it was stored.
    async fn store_absent(&self, pulled: &[Pulled], frontier: &Frontier) -> Vec<bool> {
        // A purge needs all records decoded.
        let store = || match self.purge {
            None => self.replica.store_absent(pulled, frontier),
            Some(_) => vec![false; pulled.len()],
        };
        let are_stored = store();
        if are_stored.iter().filter(|&&is_stored| !is_stored).count() < 2 {
            return are_stored;
        }
        self.node.store.preload(pulled.iter().map(|pulled| (self.partition, &pulled.key))).await;
        are_stored.into_iter().zip(store()).map(|(at_first, now)| at_first || now).collect()
    }

    /// Merges one record, and returns it decoded. An error ends the session.
    async fn merge_and_count(
        &mut self,
        key: &Key,
        record: &bytes::Bytes,
        frontier: &Frontier,
    ) -> Result<Option<Record>, Reason> {
        let decoded = decode_record(record).ok();
        let local_bytes =
            self.node.store.base(&self.replica.row(key)).map_or(0, |base| base.bytes() as usize);
        let merged = self.merge(key, record, &self.frontier_of(key, frontier)).await;
        // Fetched elements are charged to the budget only afterwards. Waiting first could outlast the sender's short-lived snapshot of
        // them.
        let fetched = decoded
            .as_ref()
            .filter(|decoded_record| decoded_record.summaries().next().is_some())
            .map_or(0, element_bytes);
        if fetched > local_bytes {
            self.charge((fetched - local_bytes) as u64).await;
        }
        if let Err(Reason::OutOfMemory(_)) = merged {
            self.node.exchange.out_of_memory_at.borrow_mut().insert(self.partition, self.node.env.now());
        }
        self.void |= matches!(merged, Err(Reason::Void));
        match (merged, &decoded) {
            (Ok(()), _) => {
                self.stats.records += 1;
                self.stats.bytes += record.len() as u64;
            }
            (Err(Reason::Overloaded), _) => return Err(Reason::Overloaded),
            (Err(cause), _) if self.node.store.broken().is_some() => return Err(cause),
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
        Ok(decoded)
    }

    /// Merges one record, retrying after a pause while the store is overloaded.
    async fn merge(&self, key: &Key, record: &bytes::Bytes, frontier: &Frontier) -> Result<(), Reason> {
        for _ in 0..OVERLOAD_TRIES {
            let incoming =
                fetch::receive(Requested, self.node, self.sender.clone(), self.partition, key, record, &[])
                    .await?;
            match self.replica.merge(Requested, key, incoming, frontier, &[], || Ok(())).await {
                Err(Reason::Overloaded) => {
                    let env = &self.node.env;
                    env.sleep_until(env.now() + OVERLOAD_PAUSE).await;
                }
                merged => return merged.map(|_| ()),
            }
        }
        Err(Reason::Overloaded)
    }

    /// The purge step of a refill: compares a page with all local rows in the page's key range.
    pub(super) async fn settle(
        &self,
        from: Option<&Key>,
        to: Option<&Key>,
        theirs: &BTreeMap<Key, Option<Record>>,
        frontier: &Frontier,
        is_intact: bool,
    ) -> Result<(), Reason> {
        let prefix = rows::row(self.partition.0, rows::KIND_DATA, &[]);
        let mut pages = Pages::new(prefix.clone(), 256, 1 << 20).after(from.map(|key| self.replica.row(key)));
        while let Some(page) =
            pages.next(|scan| self.node.store.scan_for(Detail::Outlines, scan)).await.map_err(disk)?
        {
            if page.damaged {
                // Rows are missing from the page, so this session cannot purge their old values. Evict them from the cache as well: a read
                // then finds the damage, and the row is repaired from the other homes.
                self.node.store.forget_all_cached(&prefix);
            }
            for (row, _) in &page.rows {
                let Ok(key) = Key::from_joined(rows::rest(row)) else { continue };
                if to.is_some_and(|to| key > *to) {
                    return Ok(());
                }
                if self.stored.binary_search(&key).is_ok() {
                    continue;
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
                    Err(cause) if self.node.store.broken().is_some() => return Err(cause),
                    // If this home's own record cannot be read, an audit finds and repairs it later.
                    _ => {}
                }
            }
        }
        Ok(())
    }
}

/// How many bytes are merged before the receiver waits for the next slice of the background budget.
const SLICE_BYTES: u64 = 64 << 10;
/// How often a merge is attempted while the store is overloaded, and the pause between attempts.
const OVERLOAD_TRIES: usize = 200;
const OVERLOAD_PAUSE: Duration = Duration::from_millis(20);
/// How many records a paced session merges at once.
const PACED_RECORDS: usize = 8;

//! The replica of one partition on one node. All code that changes a replica's durable state is in this folder.
//!
//! ```text
//! put            assigns a dot to a write that this replica coordinates, and stores it (`sent`: what the other homes get)
//! snapshots      what rounds have read, so that they remove nothing else
//! announcements  publishes the keyspace notifications of such a write
//! merge          joins a record from another node
//! overwrite      replaces a record without decoding it, for a blind SET or a record that is based on the local one
//! rehearse       computes a write of a large collection in advance, on another thread
//! repair         overwrites damaged rows
//! seen           the seen clock: all writes that were merged here
//! refill         the replica's data state, and refills after data loss
//! members        what the other homes have reported as durably seen
//! reclaim        the frontier, and the removal of dead records below it
//! absent         the frontiers of caches while a home is absent, and the purge once it returns
//! horizons       the tombstones that change feeds keep, and those that are gone
//! flush          removes a bucket's records without tombstones
//! due            the reclaim queue (`timers`: the values that expire soon)
//! evictable      keeps the LRU index of the keys of caches up to date (`lru`: that index)
//! ended          the final write sets of dead incarnations
//! trees          the Merkle trees and bucket sizes of a shard's partitions (`tree_state`: one of them; `tree_journal`)
//! hints          the hint stores of a shard (`hint_store`: one of them)
//! load           opens a home's replica at startup
//! ```
//!
//! A *home* keeps data; a *fallback* keeps hints, in separate rows, under a separate incarnation, and never among home
//! data (the paper, 4.6). Homes and fallbacks run the same code; only the kinds of their rows differ.
//!
//! Invariant: a replica takes each dot from its in-memory counter, and never derives it from a stored clock. The record and the updated
//! seen clock are written in the same batch.
//!
//! A replica never treats a read error as "not found".

mod absent;
mod announcements;
mod attempts;
mod committed;
mod deleted;
mod due;
mod ended;
mod evictable;
mod flush;
mod hint_holders;
mod hint_store;
mod hints;
mod horizons;
mod load;
mod lru;
mod members;
mod merge;
mod merge_siblings;
mod overwrite;
mod put;
mod reclaim;
mod refill;
mod rehearse;
mod repair;
mod seen;
mod sent;
mod snapshots;
mod timers;
mod tree_journal;
mod tree_state;
mod trees;

pub(crate) use absent::PurgeGuard;
pub(crate) use announcements::events_of;
pub(crate) use attempts::StoredAttempt;
pub(crate) use ended::{EndedByPartition, EndedIncarnations, beyond};
pub(crate) use flush::Flush;
pub(crate) use hint_store::{HintGuard, HintStore};
pub(crate) use hints::HintStores;
pub(crate) use horizons::Retentions;
pub(crate) use lru::{Lru, Policies, Rows};
pub(crate) use merge::{Merged, receive};
pub(crate) use put::{CommitInfo, StoredWrite, counter_at, overwrite_alone};
pub(crate) use reclaim::EntryOutcome;
pub(crate) use rehearse::rehearses_from;
pub(crate) use sent::Sent;
pub(crate) use snapshots::SnapshotGuard;
pub(crate) use tree_state::{AuditState, CheckpointDue, Footprint, TreeState};
pub(crate) use trees::Trees;

use crate::data_state::{DataState, HomeCopy, Verification};
use crate::env::Env;
use crate::live::LiveLayouts;
use crate::probe::Probe;
use crate::replica::hint_store::HintUsage;
use crate::store::large::changed_elements;
use crate::store::rows::{self, KIND_DATA, KIND_HINT, KIND_HINT_STORE};
use crate::store::{BatchId, Detail, Store, StoredRecord, disk, open_outline};
use bytes::Bytes;
use due::ReclaimQueue;
use gramme_core::codec::decode_record;
use gramme_core::limits::CLOCK_INTERVALS_MAX;
use gramme_core::{Dot, Frontier, Hlc, Incarnation, Key, NodeId, PartitionId, Record, Seen, Stamp};
use gramme_storage::{EngineError, Scan};
use gramme_wire::Reason;
use members::Members;
use reclaim::Reclaim;
use std::cell::{Cell, OnceCell, Ref, RefCell, RefMut};
use std::collections::BTreeMap;
use std::rc::Rc;

/// Whether a replica holds a home's data or a fallback's hints.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Role {
    Home,
    Fallback,
}

/// The parts of a shard that all its replicas use.
#[derive(Clone)]
pub(crate) struct Shared {
    pub(crate) env: Env,
    pub(crate) node: NodeId,
    pub(crate) store: Rc<Store>,
    pub(crate) hlc: Rc<RefCell<Hlc>>,
    pub(crate) ended: Rc<EndedByPartition>,
    /// The delay between a value's expiry and its first reclaim check, in milliseconds.
    pub(crate) expiry_after_ms: u64,
    /// The same for a tombstone.
    pub(crate) reclaim_delay_ms: u64,
    pub(crate) mixes_paths: bool,
}

/// The replica of one partition on one node: a home's data, or a fallback's hints.
pub(crate) struct Replica {
    env: Env,
    node: NodeId,
    store: Rc<Store>,
    hlc: Rc<RefCell<Hlc>>,
    partition: PartitionId,
    role: Role,
    /// Whether no other node is a home of the partition.
    pub(crate) alone: Cell<bool>,
    /// Whether the cluster has ever been linked with a region.
    has_regions: Cell<bool>,
    has_parked_region: Cell<bool>,
    incarnation: Cell<Incarnation>,
    counter: Cell<u64>,
    seen: RefCell<Seen>,
    reclaim: Reclaim,
    caches: RefCell<absent::Caches>,
    feeds: RefCell<horizons::Feeds>,
    due: ReclaimQueue,
    mixes_paths: bool,
    timers: RefCell<Option<Box<timers::Timers>>>,
    lru: RefCell<Option<Box<Lru>>>,
    event_queues: Rc<announcements::EventQueues>,
    in_doubt: attempts::InDoubt,
    snapshots: RefCell<BTreeMap<Key, Rc<StoredRecord>>>,
    copy: RefCell<HomeCopy>,
    verification: RefCell<Verification>,
    members: RefCell<Members>,
    hint_holders: RefCell<hint_holders::HintHolders>,
    ended: Rc<EndedIncarnations>,
    /// For a fallback: how many hints it stores, how many bytes they take, and how often they have changed.
    usage: Cell<HintUsage>,
    /// The shard's Merkle trees. Only homes have them.
    trees: OnceCell<Rc<Trees>>,
}

/// A page of a replica's records.
pub(crate) struct RecordPage {
    /// Keys and encoded records, in order of key.
    pub(crate) rows: Vec<(Key, Bytes)>,
    /// Whether there may be more records after this page.
    pub(crate) more: bool,
    /// Whether all rows of the page could be read. If not, a key that is missing from `rows` may still have a record.
    pub(crate) is_intact: bool,
}

impl Replica {
    /// Creates an empty replica for a fallback's hints, and adds the row of its new incarnation to the current batch. A fallback's seen
    /// clock is only in memory: after a restart, [`Replica::load_hint`] rebuilds it from the stored hints.
    pub(crate) fn fallback(shared: &Shared, partition: PartitionId) -> Result<Replica, EngineError> {
        let replica = Replica::blank(shared, partition, Role::Fallback);
        replica.renew()?;
        Ok(replica)
    }

    fn blank(shared: &Shared, partition: PartitionId, role: Role) -> Replica {
        let Shared { env, node, store, hlc, ended, expiry_after_ms, mixes_paths, reclaim_delay_ms } =
            shared.clone();
        let born = hlc.borrow_mut().next(env.time_ms()).0;
        Replica {
            alone: Cell::new(false),
            has_regions: Cell::new(false),
            has_parked_region: Cell::new(false),
            incarnation: Cell::default(),
            counter: Cell::new(0),
            seen: RefCell::default(),
            copy: RefCell::new(HomeCopy::begin(born, DataState::Complete)),
            verification: RefCell::new(Verification::begin(env.now())),
            members: RefCell::default(),
            hint_holders: RefCell::default(),
            usage: Cell::default(),
            trees: OnceCell::new(),
            reclaim: Reclaim::default(),
            caches: RefCell::default(),
            feeds: RefCell::default(),
            mixes_paths,
            due: ReclaimQueue::new(expiry_after_ms, reclaim_delay_ms),
            timers: RefCell::default(),
            lru: RefCell::default(),
            event_queues: Rc::default(),
            in_doubt: Rc::default(),
            snapshots: RefCell::default(),
            ended: ended[&partition].clone(),
            env,
            node,
            store,
            hlc,
            partition,
            role,
        }
    }

    /// Notes what a home needs to know about the layouts.
    pub(crate) fn follow_layouts(&self, live: &LiveLayouts) {
        self.alone.set(live.reads().homes(self.partition) == [self.node]);
        self.has_regions.set(!live.newest().regions().is_empty());
        self.has_parked_region
            .set([live.reads(), live.newest()].iter().any(|layout| layout.regions().has_parked()));
        self.hint_holders.borrow_mut().fallbacks = live.fallbacks(self.partition).to_vec();
    }

    /// Replaces the replica's incarnation with a new random one, and starts its counter of writes at 0.
    pub(crate) fn renew(&self) -> Result<(), EngineError> {
        let incarnation = Incarnation(self.env.random());
        let row = match self.role {
            Role::Home => self.replica_row(incarnation, &self.copy.borrow()),
            Role::Fallback => {
                let row = rows::row(self.partition.0, KIND_HINT_STORE, &[]);
                (row, rows::encode_incarnation(incarnation))
            }
        };
        let bookmark = self.due.bookmark(self.partition, incarnation);
        self.store.append_raw([row].into_iter().chain(bookmark))?;
        self.incarnation.set(incarnation);
        self.counter.set(0);
        Ok(())
    }

    /// The incarnation in the dots that this replica assigns.
    pub(crate) fn incarnation(&self) -> Incarnation {
        self.incarnation.get()
    }

    pub(crate) fn partition(&self) -> PartitionId {
        self.partition
    }

    /// The dots of all writes that this replica has merged.
    pub(crate) fn seen(&self) -> Ref<'_, Seen> {
        self.seen.borrow()
    }

    /// For each other home, the writes that it has reported as durably seen.
    pub(crate) fn members(&self) -> Ref<'_, Members> {
        self.members.borrow()
    }

    pub(crate) fn members_mut(&self) -> RefMut<'_, Members> {
        self.members.borrow_mut()
    }

    /// The reclaim frontier: the writes that all homes have durably seen, as far as this replica knows.
    pub(crate) fn frontier(&self) -> Frontier {
        self.reclaim.frontier()
    }

    /// Reads the record of a key. If its latest state is not durable yet, waits until it is.
    pub(crate) async fn read(&self, key: &Key) -> Result<Rc<StoredRecord>, EngineError> {
        self.store.durable(&self.row(key)).await
    }

    /// Whether the latest record of a key is cached and equals `record`.
    pub(crate) fn has(&self, key: &Key, record: &Record) -> bool {
        self.store.cached(&self.row(key)).is_some_and(|stored| stored.record() == record)
    }

    /// Adds a changed record to the current batch, with the rows of the seen clock that changed with it. Every change to a home's record
    /// goes through this function or [`Replica::remove`], which also update the partition's Merkle tree.
    pub(crate) fn append(
        &self,
        row: Bytes,
        before: &StoredRecord,
        stored: Rc<StoredRecord>,
        after: &Record,
        changed: impl IntoIterator<Item = Incarnation>,
    ) -> Result<BatchId, EngineError> {
        // The older siblings come from the disk, which may have lost their rows of the seen clock.
        let dots = after.siblings().iter().map(|sibling| sibling.dot);
        dots.filter(|&dot| before.record().sibling(dot).is_none()).for_each(|dot| self.assert_seen(dot));
        if self.role == Role::Home {
            let others = self.companion_rows(&row, before, after, &stored.encoded, changed)?;
            return self.store.append_with_elements(row, (before, after), stored, others);
        }
        let is_new = before.encoded.is_empty();
        let replaced = if is_new { 0 } else { before.row_bytes(&row) as u64 };
        let written = stored.row_bytes(&row) as u64;
        let elements = changed_elements(&row, before, after);
        let batch = self.store.append(row, stored, elements)?;
        let HintUsage { rows, bytes, changes } = self.usage.get();
        self.usage.set(HintUsage {
            rows: rows + u64::from(is_new),
            bytes: bytes + written - replaced,
            changes: changes + 1,
        });
        Ok(batch)
    }

    /// Adds the removal of a home's record to the current batch; see [`Replica::append`].
    pub(crate) fn remove(
        &self,
        row: Bytes,
        before: &StoredRecord,
        changed: impl IntoIterator<Item = Incarnation>,
    ) -> Result<BatchId, EngineError> {
        let mut others = self.companion_rows(&row, before, &Record::new(), &[], changed)?;
        others.extend(changed_elements(&row, before, &Record::new()));
        self.store.remove(row, others)
    }

    /// Updates the Merkle tree, the bucket sizes and the reclaim queue for a changed record. `encoded` is `after` as it will be stored.
    /// Returns the rows that belong in the same batch, apart from elements.
    fn companion_rows(
        &self,
        row: &Bytes,
        before: &StoredRecord,
        after: &Record,
        encoded: &[u8],
        changed: impl IntoIterator<Item = Incarnation>,
    ) -> Result<Vec<(Bytes, Option<Bytes>)>, EngineError> {
        // Check the store first. If it refused the record later, the Merkle tree would already include the change.
        self.store.check()?;
        if before.record().siblings().len() > 1 || after.siblings().len() > 1 {
            self.store.conflicts().note(row, after);
        }
        self.note_replaced(before.record(), after);
        let mut others: Vec<(Bytes, Bytes)> = changed.into_iter().map(|i| self.seen_row(i)).collect();
        others.extend(self.entry_for(row, before.record(), after));
        let mut moved = Vec::new();
        if let Some(trees) = self.trees.get() {
            let key = Key::from_joined(rows::rest(row)).expect("a row is made of its key");
            moved = self.moved_entry(&key, || [before.record(), after].map(|record| self.due.due_s(record)));
            self.index_change(&key, before.record(), after, encoded);
            let mut old = Footprint::from_record(&key, before.record(), &before.encoded);
            old.size.bytes += u64::from(before.omitted_bytes);
            others.extend(trees.changed(
                &self.store,
                (self.partition, &key),
                old,
                Footprint::from_record(&key, after, encoded),
            ));
        }
        let others = others.into_iter().map(|(row, value)| (row, Some(value)));
        Ok(others.chain(moved).collect())
    }

    /// Returns the reason for refusing a request because a record of this replica cannot be read or written.
    pub(crate) fn refusal(&self, cause: EngineError) -> Reason {
        match cause {
            EngineError::Corrupt(_) if self.alone.get() => Reason::Damaged,
            cause => disk(cause),
        }
    }

    /// Treats an unreadable record that has no other copy as empty, so that a client's write can replace it. The replica takes a new
    /// incarnation, for the same reason as in [`Replica::repair_row`]. That incarnation is stored in the same batch as the client's write, or in
    /// an earlier one.
    async fn discard_damaged(&self, row: &Bytes) -> Result<Rc<StoredRecord>, Reason> {
        let elements = self.store.element_removals(row).await.map_err(disk)?;
        self.renew().map_err(disk)?;
        let tree = self.trees.get().map(|trees| trees.forget(self.partition));
        let tree = tree.into_iter().map(|(row, value)| (row, Some(value)));
        self.store.change_raw(elements.into_iter().chain(tree)).map_err(disk)?;
        self.store.repaired(row);
        self.env.probe(Probe::RowRepaired);
        Ok(Rc::new(StoredRecord::default()))
    }

    /// Attaches the shard's Merkle trees, which the home then updates on every change. Must be called before it changes any record.
    pub(crate) fn attach_trees(&self, trees: Rc<Trees>) {
        // `set` cannot fail: this is called once for each replica, when it is opened.
        let _ = self.trees.set(trees);
    }

    /// Reads a page of records in key order. Waits until its rows are durable, so that no reader sees a state that a crash could undo.
    /// Skips unreadable rows, and then clears [`RecordPage::is_intact`].
    pub(crate) async fn scan(&self, scan: Scan) -> Result<RecordPage, EngineError> {
        self.scan_for(Detail::Values, scan).await
    }

    /// Like [`Replica::scan`]. In a scan for outlines, records may lack their values.
    pub(crate) async fn scan_for(&self, detail: Detail, mut scan: Scan) -> Result<RecordPage, EngineError> {
        let mut result = RecordPage { rows: Vec::new(), more: true, is_intact: true };
        // Continues with the next page if this one has nothing to return: the caller needs a last key to continue from.
        while result.rows.is_empty() && result.more {
            let page = self.store.scan_for(detail, scan.clone()).await?;
            result.more = page.more;
            result.is_intact &= !page.damaged;
            scan.after = page.rows.last().map(|(row, _)| row.clone());
            for (row, value) in page.rows {
                let durable = self.store.once_durable(&row).await?;
                let bytes = durable.map_or_else(|| open_outline(value).0, |stored| stored.encoded.clone());
                // Empty bytes: the record was removed, though the engine still lists it.
                if bytes.is_empty() {
                    continue;
                }
                match (Key::from_joined(rows::rest(&row)), self.check_stored(&row, &bytes)) {
                    (Ok(key), Ok(())) => result.rows.push((key, bytes)),
                    _ => result.is_intact = false,
                }
            }
        }
        Ok(result)
    }

    /// Checks that a stored record can be decoded. If not, the store remembers the row as damaged.
    fn check_stored(&self, row: &Bytes, bytes: &Bytes) -> Result<(), EngineError> {
        let checked = match self.role {
            Role::Home => decode_record(bytes).map(drop),
            Role::Fallback => Ok(()),
        };
        checked.map_err(|error| self.store.damaged(row, error.to_string()))
    }

    pub(crate) fn row(&self, key: &Key) -> Bytes {
        let kind = match self.role {
            Role::Home => KIND_DATA,
            Role::Fallback => KIND_HINT,
        };
        rows::key_row(self.partition, kind, key)
    }

    fn check_capacity(&self) -> Result<(), Reason> {
        self.store.check().map_err(disk)?;
        if self.store.has_capacity() {
            return Ok(());
        }
        self.env.probe(Probe::Shed);
        Err(Reason::Overloaded)
    }

    /// Returns the dot for the next write. Returns the same dot again until the caller sets the counter to the dot's
    /// number.
    fn next_dot(&self) -> Dot {
        Dot::new(self.incarnation.get(), self.counter.get() + 1)
    }

    fn observe_stamps(&self, record: &Record) {
        self.observe(record.siblings().iter().map(|sibling| sibling.stamp).max().unwrap_or_default());
    }

    fn observe(&self, newest: Stamp) {
        if !self.hlc.borrow_mut().observe(newest, self.env.time_ms()) {
            self.env.probe(Probe::StampAhead);
        }
    }
}

/// Refuses a record whose clock has more intervals than the decoder accepts.
fn check_clock(record: &Record) -> Result<(), Reason> {
    let intervals = record.clock.intervals().len();
    if intervals <= CLOCK_INTERVALS_MAX {
        return Ok(());
    }
    Err(Reason::Invalid(format!(
        "the key's clock would have {intervals} intervals, but at most {CLOCK_INTERVALS_MAX} can be stored"
    )))
}

/// Joins two lists of homes that a hint is for: each home once, in order.
fn union_of_homes(before: &[NodeId], more: &[NodeId]) -> Vec<NodeId> {
    let mut homes: Vec<NodeId> = before.iter().chain(more).copied().collect();
    homes.sort_unstable();
    homes.dedup();
    homes
}

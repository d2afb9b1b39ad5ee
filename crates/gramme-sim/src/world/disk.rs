//! The disk of one host: its durable rows, and a queue of batches that are not yet durable.
//!
//! The disk misbehaves in every way that [`gramme_storage::Engine`] permits. A batch is durable only when its sync has completed. After a
//! crash, a random prefix of each partition's waiting batches survives, each batch entirely or not at all. Reads may or may not see waiting
//! batches. After a failed sync, waiting batches may or may not survive, and the store accepts no more writes. A full disk accepts only as
//! many bytes as its users free. Reads can fail.
//!
//! The disk can also break that contract: rows can be damaged, which a read notices, or disappear silently, and a lying disk loses synced
//! rows when the power fails.
//!
//! In some runs the rows are also in a log, as with `storage.engine = "log"`. A crash then tears the log's files, and whatever the log
//! recovers from them survives.
//!
//! The disk has no clock: [`crate::world::engine`] and [`crate::world`] decide when a sync completes.

mod crash;
mod damage;

use crate::world::net::FaultCounts;
use crate::world::rng::Rng;
use crate::world::truth::is_followed;
use bytes::Bytes;
use gramme_core::Clock;
use gramme_core::codec::decode_record;
use gramme_node::rows::{self, KIND_DATA, KIND_HINT};
use gramme_storage::log::BrittleLog;
use gramme_storage::{Batch, Change, EngineError, Page, Scan, Stats, commit_delay};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::num::NonZeroU64;
use std::time::Duration;
use tokio::sync::oneshot;

/// The usual latencies of the disks in one run.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct DiskProfile {
    /// The mean time of a durable sync, in microseconds.
    pub sync_us: u64,
    pub read_waits_permille: u32,
    /// The mean latency of a read that has to wait for the disk, in microseconds. `read_waits_permille` says how many reads do.
    pub read_us: u64,
    /// Whether reads see batches that are not durable yet.
    pub reads_see_waiting: bool,
    /// Whether the rows are also in a log (`storage.engine = "log"`), which decides what survives a crash.
    #[serde(default)]
    pub is_log: bool,
    /// Whether the engine knows without a read that a row is absent, as `log` does from its index.
    #[serde(default)]
    pub has_index: bool,
    /// Whether a scan reports the keys of damaged rows, as `log` does.
    #[serde(default)]
    pub names_damaged_rows: bool,
    /// How fast a sync writes its rows, on top of `sync_us`; 0 if their size does not matter.
    #[serde(default)]
    pub write_mb_per_s: u64,
}

/// The faults of one disk that are in effect.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Condition {
    /// The factor by which reads and syncs take longer than usual.
    pub slow: u32,
    /// How much longer each sync takes, in milliseconds.
    pub sync_delay_ms: u64,
    /// How many reads per thousand fail.
    pub read_errors_permille: u32,
    pub next_sync_fails: bool,
    /// The remaining space in bytes, if the disk is full.
    pub free_bytes: Option<i64>,
    /// How many commits per thousand are refused because the disk is busy.
    pub busy_permille: u32,
    /// Whether the disk is stalled, so that no sync or read completes.
    pub stalled: bool,
    /// Whether every write fails.
    pub read_only: bool,
    /// Whether the disk lies: when the power fails, it loses rows that it had reported as durable.
    pub lies: bool,
}

/// The channel through which a commit gets its result.
pub type CommitSender = oneshot::Sender<Result<(), EngineError>>;

/// Results that must be sent to their commits.
pub type CommitResults = Vec<(CommitSender, Result<(), EngineError>)>;

pub struct Disk {
    rng: Rng,
    profile: DiskProfile,
    /// The faults that are in effect.
    pub condition: Condition,
    rows: BTreeMap<Bytes, Bytes>,
    /// The log engine's copy of the rows, if the run uses that engine. `log_rng` makes the random choices for it.
    log: Option<BrittleLog>,
    log_rng: Rng,
    waiting: VecDeque<(Batch, Option<CommitSender>)>,
    /// How many of the waiting batches the current sync includes.
    syncing: usize,
    /// The [`commit_delay`] that follows the current sync, or that has begun if there is none.
    delay: Option<Duration>,
    poisoned: bool,
    /// How many of the waiting batches are in the log although their sync has failed.
    not_synced: Option<usize>,
    /// Rows whose bytes fail their checksum.
    rotten: BTreeSet<Bytes>,
    /// Every row that has ever been damaged, by the time of its last damage.
    rot_order: Vec<Bytes>,
    /// Rows whose keys are garbled in the log, so that the next start may lose them.
    garbled: BTreeSet<Bytes>,
    /// Rows that were ever made to disappear silently.
    pub vanished: BTreeSet<Bytes>,
    /// The rows that have ever rotted.
    pub rotted: BTreeSet<Bytes>,
    /// The undo log of a lying disk: each row that changed while the disk lied, with its previous value, oldest first.
    lied: Vec<(Bytes, Option<Bytes>)>,
    stats: Stats,
    /// How often each kind of fault took effect.
    pub fault_counts: FaultCounts,
    /// For each key, the merged clock of every record that was ever durable on this disk; `None` if the run does not need it.
    pub witness: Option<BTreeMap<Bytes, Clock>>,
    /// The durable changes of traced rows that the world has yet to record.
    pub(super) traced_changes: Vec<Change>,
}

impl Default for Condition {
    fn default() -> Condition {
        Condition {
            slow: 1,
            sync_delay_ms: 0,
            read_errors_permille: 0,
            next_sync_fails: false,
            free_bytes: None,
            busy_permille: 0,
            stalled: false,
            read_only: false,
            lies: false,
        }
    }
}

impl Disk {
    pub fn new(seed: u64, host: usize, profile: DiskProfile) -> Disk {
        Disk {
            rng: Rng::stream(seed, "disk", host as u64),
            log: profile.is_log.then(BrittleLog::create),
            log_rng: Rng::stream(seed, "log", host as u64),
            profile,
            condition: Condition::default(),
            rows: BTreeMap::new(),
            waiting: VecDeque::new(),
            syncing: 0,
            delay: None,
            poisoned: false,
            not_synced: None,
            rotten: BTreeSet::new(),
            rot_order: Vec::new(),
            garbled: BTreeSet::new(),
            vanished: BTreeSet::new(),
            rotted: BTreeSet::new(),
            lied: Vec::new(),
            stats: Stats::default(),
            fault_counts: FaultCounts::new(),
            witness: None,
            traced_changes: Vec::new(),
        }
    }

    /// Adds a batch to the queue. `Ok(Some(ns))` means that a sync begins, which ends in that many nanoseconds.
    pub fn append(&mut self, batch: Batch, sender: CommitSender) -> Result<Option<u64>, EngineError> {
        if self.poisoned {
            return Err(EngineError::Poisoned("an earlier sync failed".to_string()));
        }
        if self.condition.read_only {
            self.count_fault("fault: read-only");
            self.poisoned = true;
            return Err(EngineError::Poisoned("read-only file system".to_string()));
        }
        if self.condition.free_bytes.is_some_and(|free| self.growth(&batch) > free) {
            self.count_fault("fault: full");
            return Err(EngineError::Full);
        }
        if self.rng.chance(self.condition.busy_permille) {
            self.count_fault("fault: busy");
            return Err(EngineError::Busy);
        }
        self.waiting.push_back((batch, Some(sender)));
        Ok(self.begin_sync())
    }

    /// Fills the disk, or frees space on it. A full disk may have a reserve left.
    pub fn fill(&mut self, full: bool) {
        let reserve = self.log_rng.pick(&[0, SHORT_BYTES / 10, SHORT_BYTES - 1]);
        self.condition.free_bytes = full.then_some(reserve);
    }

    /// Whether callers should write only what frees space.
    pub fn is_low_on_space(&self) -> bool {
        self.condition.free_bytes.is_some_and(|free| free < SHORT_BYTES)
    }

    /// Returns by how many bytes a batch grows the rows.
    fn growth(&self, batch: &Batch) -> i64 {
        let stored_size =
            |key: &Bytes| self.rows.get(key).map_or(0, |value| (key.len() + value.len()) as i64);
        let growth_of = |change: &Change| match change {
            Change::Set(key, value) => (key.len() + value.len()) as i64 - stored_size(key),
            Change::Remove(key) => -stored_size(key),
        };
        batch.changes.iter().map(growth_of).sum()
    }

    /// Ends the current sync: its batches are durable, or the sync has failed. Returns the results for the waiting
    /// commits and, if another sync or the delay before it begins, in how many nanoseconds that ends.
    pub fn end_sync(&mut self) -> (CommitResults, Option<u64>) {
        if self.syncing == 0 && self.delay.take().is_some() {
            return (Vec::new(), self.begin_sync());
        }
        if self.condition.stalled {
            self.count_fault("fault: stall");
            return (Vec::new(), Some(STALL_NS));
        }
        let count = std::mem::take(&mut self.syncing);
        if std::mem::take(&mut self.condition.next_sync_fails) {
            self.poisoned = true;
            self.count_fault("fault: sync error");
            if let Some(log) = &mut self.log {
                log.append(&self.waiting.iter().take(count).map(|(batch, _)| batch).collect::<Vec<_>>());
                log.fail_sync();
                self.not_synced = Some(count);
            }
            let failed = self.waiting.iter_mut().filter_map(|(_, sender)| sender.take());
            let results =
                failed.map(|sender| (sender, Err(EngineError::Poisoned("the sync failed".to_string()))));
            return (results.collect(), None);
        }
        let mut results = Vec::with_capacity(count);
        if !self.condition.lies {
            self.lied.clear();
        }
        let done: Vec<_> = self.waiting.drain(..count.min(self.waiting.len())).collect();
        if let Some(log) = &mut self.log {
            log.append(&done.iter().map(|(batch, _)| batch).collect::<Vec<_>>());
            log.sync();
            if self.log_rng.chance(COMPACTION_PERMILLE) {
                log.compact();
            }
        }
        for (batch, sender) in done {
            if self.condition.lies {
                let before = batch.changes.iter().map(|change| change.key());
                self.lied.extend(before.map(|key| (key.clone(), self.rows.get(key).cloned())));
            }
            self.store(&batch);
            results.extend(sender.map(|sender| (sender, Ok(()))));
        }
        self.stats.batches += count as u64;
        self.stats.syncs += 1;
        self.delay.take_if(|_| self.waiting.is_empty());
        (results, self.delay.map(|delay| delay.as_nanos() as u64).or_else(|| self.begin_sync()))
    }

    /// Returns a value as a reader sees it.
    pub fn get(&mut self, key: &[u8]) -> Result<Option<Bytes>, EngineError> {
        self.read_error("a row")?;
        self.look_up(key)
    }

    /// Whether the engine can say from memory that there is no such row.
    pub fn knows_absent(&self, key: &[u8]) -> bool {
        self.profile.has_index && matches!(self.look_up(key), Ok(None))
    }

    fn look_up(&self, key: &[u8]) -> Result<Option<Bytes>, EngineError> {
        if self.profile.reads_see_waiting {
            let newest = self.waiting.iter().rev().flat_map(|(batch, _)| batch.changes.iter().rev());
            for change in newest {
                if change.key() == key {
                    return Ok(match change {
                        Change::Set(_, value) => Some(value.clone()),
                        Change::Remove(_) => None,
                    });
                }
            }
        }
        if self.rotten.contains(key) {
            return Err(EngineError::Corrupt("a rotten row".to_string()));
        }
        Ok(self.rows.get(key).cloned())
    }

    /// Returns a page as a reader sees it.
    pub fn scan(&mut self, scan: &Scan) -> Result<Page, EngineError> {
        self.read_error("a page")?;
        let mut page = Page::default();
        let mut page_bytes = 0;
        for (key, value) in self.visible_rows(scan) {
            if scan.after.as_ref().is_some_and(|after| key <= *after) {
                continue;
            }
            if self.rotten.contains(&key) {
                page.damaged = true;
                page.damaged_keys.extend(self.profile.names_damaged_rows.then_some(key));
                continue;
            }
            if !page.rows.is_empty() && (page.rows.len() >= scan.rows_max || page_bytes >= scan.bytes_max) {
                page.more = true;
                break;
            }
            page_bytes += key.len() + value.len();
            page.rows.push((key, value));
        }
        Ok(page)
    }

    /// Returns how long the next read takes, in nanoseconds, or `None` if it takes no time. Also returns whether the read sees the state at
    /// its start rather than at its end.
    pub fn read_wait(&mut self) -> (Option<u64>, bool) {
        if self.condition.stalled {
            self.count_fault("fault: stall");
            return (Some(STALL_NS), false);
        }
        let waits = self.rng.chance(self.profile.read_waits_permille) || self.condition.slow > 1;
        if self.condition.slow > 1 {
            self.count_fault("fault: slow disk");
        }
        let ns = self.rng.spread(self.profile.read_us.max(1)) * 1000 * u64::from(self.condition.slow);
        (waits.then_some(ns), self.rng.chance(500))
    }

    /// Returns the rows that fail their checksums.
    pub fn rotten(&self) -> &BTreeSet<Bytes> {
        &self.rotten
    }

    pub fn names_damaged_rows(&self) -> bool {
        self.profile.names_damaged_rows
    }

    /// Returns the durable rows, for the checkers.
    pub fn rows(&self) -> &BTreeMap<Bytes, Bytes> {
        &self.rows
    }

    /// Whether no batch waits for a sync.
    pub fn is_idle(&self) -> bool {
        self.waiting.is_empty()
    }

    /// Returns the statistics that an engine reports.
    pub fn stats(&self) -> Stats {
        let stored = self.rows.iter().map(|(key, value)| (key.len() + value.len()) as u64).sum();
        Stats { stored_bytes: stored, ..self.stats }
    }

    fn begin_sync(&mut self) -> Option<u64> {
        if self.syncing > 0 || self.delay.is_some() || self.waiting.is_empty() {
            return None;
        }
        self.syncing = self.waiting.len();
        if self.condition.slow > 1 {
            self.count_fault("fault: slow disk");
        }
        if self.condition.sync_delay_ms > 0 {
            self.count_fault("fault: slow sync");
        }
        let us = self.rng.spread(self.profile.sync_us.max(1)) + self.write_us();
        let ns = us * 1000 * u64::from(self.condition.slow) + self.condition.sync_delay_ms * 1_000_000;
        self.delay = commit_delay(Duration::from_nanos(ns));
        Some(ns)
    }

    /// How long it takes to write the waiting batches.
    fn write_us(&self) -> u64 {
        let bytes = || self.waiting.iter().map(|(batch, _)| batch.size_bytes() as u64).sum::<u64>();
        NonZeroU64::new(self.profile.write_mb_per_s).map_or(0, |bytes_per_us| bytes() / bytes_per_us)
    }

    fn read_error(&mut self, what: &str) -> Result<(), EngineError> {
        if !self.rng.chance(self.condition.read_errors_permille) {
            return Ok(());
        }
        self.count_fault("fault: read error");
        Err(EngineError::Io(format!("input/output error in {what}")))
    }

    fn store(&mut self, batch: &Batch) {
        let growth = self.growth(batch);
        self.condition.free_bytes = self.condition.free_bytes.map(|free| free - growth);
        for change in &batch.changes {
            self.rotten.remove(change.key());
            self.garbled.remove(change.key());
            apply_one(&mut self.rows, change);
        }
        self.update_witness(batch);
        self.traced_changes.extend(batch.changes.iter().filter(|change| is_followed(change.key())).cloned());
    }

    /// Merges the clocks of the records that have just become durable into `witness`.
    fn update_witness(&mut self, batch: &Batch) {
        let Some(witness) = &mut self.witness else { return };
        for change in &batch.changes {
            let Change::Set(row, value) = change else { continue };
            let record = match row.get(2) {
                Some(&KIND_DATA) => decode_record(value).ok(),
                Some(&KIND_HINT) => rows::decode_hint(value).ok().map(|(_, record, _)| record),
                _ => None,
            };
            if let Some(record) = record {
                witness.entry(rows::rest(row)).or_default().join(&record.clock);
            }
        }
    }

    fn count_fault(&mut self, kind: &'static str) {
        *self.fault_counts.entry(kind).or_default() += 1;
    }

    /// Returns the rows that a reader sees in the range of a scan: all of them, or more than its page can hold.
    fn visible_rows(&self, Scan { prefix, after, rows_max, .. }: &Scan) -> BTreeMap<Bytes, Bytes> {
        let waiting = self.waiting.iter().flat_map(|(batch, _)| &batch.changes);
        let enough = rows_max.saturating_add(2 + self.rotten.len() + waiting.clone().count());
        let first = after.as_ref().map_or(prefix, |after| after.max(prefix));
        let safe =
            self.rows.range(first.clone()..).take_while(|(key, _)| key.starts_with(prefix)).take(enough);
        let mut rows: BTreeMap<Bytes, Bytes> =
            safe.map(|(key, value)| (key.clone(), value.clone())).collect();
        for change in waiting {
            if self.profile.reads_see_waiting && change.key().starts_with(prefix) {
                apply_one(&mut rows, change);
            }
        }
        rows
    }
}

/// A full disk accepts all writes again once this many bytes are free.
const SHORT_BYTES: i64 = 2000;
/// The chance that the log takes a compaction step after a sync, in permille.
const COMPACTION_PERMILLE: u32 = 300;
/// The time after which a sync or a read of a stalled disk tries again.
const STALL_NS: u64 = 250_000_000;

fn apply_one(rows: &mut BTreeMap<Bytes, Bytes>, change: &Change) {
    match change {
        Change::Set(key, value) => {
            rows.insert(Bytes::copy_from_slice(key), Bytes::copy_from_slice(value));
        }
        Change::Remove(key) => {
            rows.remove(key);
        }
    }
}

fn partition_of(key: &[u8]) -> u16 {
    match key {
        [high, low, ..] => u16::from_be_bytes([*high, *low]),
        _ => 0,
    }
}

#[cfg(test)]
mod tests;

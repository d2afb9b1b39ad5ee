//! A replica's Raft log and vote. Each entry is a row, and the newest entries are also in memory.
//!
//! Invariant: every entry that is not durable yet is in memory, because the engine may not show it.

use super::disk::{Damaged, Disk, page_of};
use crate::store::BatchId;
use crate::store::rows::{KIND_RAFT_LOG, KIND_RAFT_REPLICA};
use bytes::Bytes;
use gramme_core::limits::BULK_FROM;
use gramme_storage::Scan;
use gramme_wire::strict::{LogEntry, LogId, Payload, ReplicaRow, RowValue, Vote};
use std::cell::{Cell, RefCell};
use std::collections::VecDeque;
use std::ops::Range;
use std::rc::Rc;
use std::time::Duration;

pub(super) struct Log {
    disk: Rc<Disk>,
    replica: Cell<ReplicaRow>,
    entries: RefCell<Entries>,
    /// How many bytes of durable entries stay in memory.
    tail_bytes_max: u64,
}

#[derive(Default)]
struct Entries {
    /// The id of the last entry, even if that was purged.
    last: Option<LogId>,
    /// The size of every entry. The last one belongs to `last`.
    sizes: VecDeque<u32>,
    bytes: u64,
    /// The newest entries, each with the batch that stores it.
    tail: VecDeque<(LogEntry, BatchId)>,
    tail_bytes: u64,
}

impl Log {
    /// Reads and verifies the whole log. Returns `None` if the node has no replica.
    pub(super) async fn open(disk: &Rc<Disk>, tail_bytes_max: u64) -> Result<Option<Log>, Damaged> {
        let Some(replica) = disk.get::<ReplicaRow>(KIND_RAFT_REPLICA).await? else { return Ok(None) };
        let mut entries = Entries { last: replica.purged, ..Entries::default() };
        disk.for_each(KIND_RAFT_LOG, |_, value| {
            let entry = decode(disk, value)?;
            if entry.id.index != entries.indexes().end {
                return Err(disk.damaged(KIND_RAFT_LOG));
            }
            entries.push(entry.id, value);
            Ok(())
        })
        .await?;
        Ok(Some(Log {
            disk: disk.clone(),
            replica: Cell::new(replica),
            entries: RefCell::new(entries),
            tail_bytes_max,
        }))
    }

    pub(super) fn replica(&self) -> ReplicaRow {
        self.replica.get()
    }

    pub(super) fn last(&self) -> Option<LogId> {
        self.entries.borrow().last
    }

    /// Whether a replica whose log ends with `last` can catch up from this one, without a snapshot.
    pub(super) fn continues(&self, last: Option<LogId>) -> bool {
        last.map_or(0, |last| last.index + 1) >= self.entries.borrow().indexes().start
    }

    /// Resolves once the vote is durable.
    pub(super) async fn save_vote(&self, vote: Vote) {
        let writer = self.disk.writable().await;
        let batch = writer.write([self.set_replica(ReplicaRow { vote: Some(vote), ..self.replica() })]);
        self.disk.durable(batch).await;
    }

    /// Resolves once the entries can be read, and calls `on_durable` later.
    pub(super) async fn append(self: &Rc<Self>, new: Vec<LogEntry>, on_durable: impl FnOnce() + 'static) {
        let is_bulk = |entry: &LogEntry| matches!(&entry.payload, Payload::Round(round) if round.rows.len() >= BULK_FROM);
        let is_bulk = new.iter().any(is_bulk);
        let encode = move || (Vec::from_iter(new.iter().map(RowValue::encode)), new);
        let (values, new) = if is_bulk { self.disk.env.offload(encode).await } else { encode() };
        let writer = self.disk.writable().await;
        let batch = writer.write(
            new.iter().zip(&values).map(|(entry, value)| (self.row(entry.id.index), Some(value.clone()))),
        );
        let mut entries = self.entries.borrow_mut();
        for (entry, value) in new.into_iter().zip(values) {
            assert!(entries.sizes.is_empty() || entry.id.index == entries.indexes().end, "a log has no gaps");
            entries.push(entry.id, &value);
            entries.tail.push_back((entry, batch));
            entries.tail_bytes += value.len() as u64;
        }
        drop(entries);
        let log = self.clone();
        self.disk.when_durable(batch, move || {
            let env = log.disk.env.clone();
            if is_bulk {
                // The entry has yet to be sent and applied, and decoding it again would stall the shard.
                env.clone().spawn("trim a log's tail", async move {
                    env.sleep_until(env.now() + BULK_KEPT_FOR).await;
                    log.entries.borrow_mut().trim_tail(batch, log.tail_bytes_max);
                });
            } else {
                log.entries.borrow_mut().trim_tail(batch, log.tail_bytes_max);
            }
            on_durable();
        });
    }

    pub(super) async fn truncate_after(&self, last: Option<LogId>) {
        let writer = self.disk.writable().await;
        let mut entries = self.entries.borrow_mut();
        let all = entries.indexes();
        let removed = last.map_or(0, |last| last.index + 1).max(all.start)..all.end;
        if !removed.is_empty() {
            writer.write(removed.map(|index| (self.row(index), None)).inspect(|_| entries.pop_last()));
            entries.last = last.max(self.replica().purged);
        }
    }

    /// Removes the entries up to `last`, which may lie beyond the end of the log.
    pub(super) async fn purge(&self, last: LogId) {
        let writer = self.disk.writable().await;
        let mut entries = self.entries.borrow_mut();
        let all = entries.indexes();
        let removals = (all.start..all.end.min(last.index + 1)).map(|index| (self.row(index), None));
        let replica = self.set_replica(ReplicaRow { purged: Some(last), ..self.replica() });
        writer.write(removals.inspect(|_| entries.pop_first()).chain([replica]));
        if entries.sizes.is_empty() {
            entries.last = Some(last);
        }
    }

    /// Returns the index up to which to purge, once the log is a quarter larger than `kept_bytes`.
    pub(super) fn purgeable(&self, kept_bytes: u64) -> Option<u64> {
        let entries = self.entries.borrow();
        let mut excess = entries.bytes.checked_sub(kept_bytes).filter(|&excess| excess > kept_bytes / 4)?;
        let is_enough = |&size: &u32| {
            excess = excess.saturating_sub(size.into());
            excess == 0
        };
        Some(entries.indexes().start + entries.sizes.iter().position(is_enough)? as u64)
    }

    /// Returns the entries of a range that exist. Ends with the entry that reaches `bytes_max`.
    pub(super) async fn read(&self, range: Range<u64>, bytes_max: usize) -> Result<Vec<LogEntry>, Damaged> {
        let (mut found, mut bytes) = (Vec::new(), 0);
        let (mut index, mut from_disk) =
            (range.start.max(self.entries.borrow().indexes().start), VecDeque::new());
        while index < range.end && bytes < bytes_max && self.entries.borrow().indexes().contains(&index) {
            let in_memory = self.entries.borrow().in_tail(index).cloned();
            let entry: LogEntry = match (in_memory, from_disk.pop_front()) {
                (Some(entry), _) => entry,
                (None, Some((_, value))) => decode(&self.disk, &value)?,
                (None, None) => {
                    from_disk = self.read_rows(index..range.end).await?.into();
                    continue;
                }
            };
            if entry.id.index != index {
                return Err(self.disk.damaged(KIND_RAFT_LOG));
            }
            bytes += self.entries.borrow().size(index) as usize;
            found.push(entry);
            index += 1;
        }
        Ok(found)
    }

    /// Reads the first rows of a range. The result is empty only if the log no longer has them.
    async fn read_rows(&self, range: Range<u64>) -> Result<Vec<(Bytes, Bytes)>, Damaged> {
        let page = page_of(
            self.disk.row(KIND_RAFT_LOG, &[]),
            range.start.checked_sub(1).map(|before| self.row(before)),
        );
        let rows_max = page.rows_max.min((range.end - range.start).try_into().unwrap_or(usize::MAX));
        let rows = self.disk.scan(Scan { rows_max, ..page }).await?.rows;
        let entries = self.entries.borrow();
        let is_on_disk = entries.indexes().contains(&range.start) && entries.in_tail(range.start).is_none();
        if rows.is_empty() && is_on_disk { Err(self.disk.damaged(KIND_RAFT_LOG)) } else { Ok(rows) }
    }

    fn row(&self, index: u64) -> Bytes {
        self.disk.row(KIND_RAFT_LOG, &index.to_be_bytes())
    }

    fn set_replica(&self, replica: ReplicaRow) -> (Bytes, Option<Bytes>) {
        self.replica.set(replica);
        (self.disk.row(KIND_RAFT_REPLICA, &[]), Some(replica.encode()))
    }
}

const BULK_KEPT_FOR: Duration = Duration::from_secs(10);

fn decode(disk: &Disk, value: &Bytes) -> Result<LogEntry, Damaged> {
    LogEntry::decode(value).map_err(|_| disk.damaged(KIND_RAFT_LOG))
}

impl Entries {
    fn indexes(&self) -> Range<u64> {
        let end = self.last.map_or(0, |last| last.index + 1);
        end - self.sizes.len() as u64..end
    }

    fn size(&self, index: u64) -> u64 {
        self.sizes[(index - self.indexes().start) as usize].into()
    }

    fn in_tail(&self, index: u64) -> Option<&LogEntry> {
        let position = index.checked_sub(self.tail.front()?.0.id.index)?;
        self.tail.get(position as usize).map(|(entry, _)| entry)
    }

    fn push(&mut self, id: LogId, value: &Bytes) {
        self.last = Some(id);
        self.sizes.push_back(value.len() as u32);
        self.bytes += value.len() as u64;
    }

    /// The caller must set `last` afterwards.
    fn pop_last(&mut self) {
        let size = u64::from(self.sizes.pop_back().unwrap_or(0));
        self.bytes -= size;
        self.tail_bytes -= self.tail.pop_back().map_or(0, |_| size);
    }

    fn pop_first(&mut self) {
        let size = u64::from(self.sizes.pop_front().unwrap_or(0));
        self.bytes -= size;
        if self.tail.len() > self.sizes.len() {
            self.tail.pop_front();
            self.tail_bytes -= size;
        }
    }

    fn trim_tail(&mut self, durable: BatchId, bytes_max: u64) {
        while self.tail_bytes > bytes_max
            && let Some((entry, _)) = self.tail.pop_front_if(|(_, batch)| *batch <= durable)
        {
            self.tail_bytes -= self.size(entry.id.index);
        }
    }
}

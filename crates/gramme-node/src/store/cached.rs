//! Looks up records in memory, for requests that must not wait, and loads the records of many keys ahead of such requests.

use super::large::has_summary;
use super::rows::{self, KIND_DATA};
use super::watched::Watcher;
use super::{BatchId, Store, StoredRecord};
use bytes::Bytes;
use gramme_core::codec::{RecordPeek, peek_verified};
use gramme_core::{Key, PartitionId, SmallBytes};
use std::rc::Rc;

impl Store {
    /// Loads the records of these keys into the CPU cache, ahead of a pass over them.
    pub(crate) fn prefetch<'k>(&self, keys: impl Iterator<Item = (PartitionId, &'k Key)>) {
        let owned: Vec<SmallBytes> =
            keys.map(|(partition, key)| rows::small_data_row(partition, key)).collect();
        if owned.len() < 2 {
            return;
        }
        let (rows, state): (Vec<&[u8]>, _) =
            (owned.iter().map(|row| &row[..]).collect(), self.state.borrow());
        match state.cache.is_enabled() {
            true => state.cache.prefetch(&rows),
            false => self.env.engine().prefetch(&rows),
        }
    }

    /// Reads the records that are not in memory into the cache, so that a pass over their keys need not wait for each. Stops after about
    /// [`PRELOAD_BYTES_MAX`], at a larger record, and at an error. Large collections stay on disk.
    pub(crate) async fn preload<'k>(self: &Rc<Self>, keys: impl Iterator<Item = (PartitionId, &'k Key)>) {
        if !self.state.borrow().cache.is_enabled() {
            return;
        }
        let is_on_disk =
            |row: &Bytes| self.cached(row).is_none() && self.env.engine().get_cached(row).is_none();
        let mut unread =
            keys.map(|(partition, key)| rows::key_row(partition, KIND_DATA, key)).filter(is_on_disk);
        let (mut rows, mut bytes_left) = (Vec::new(), PRELOAD_BYTES_MAX);
        while bytes_left > 0 {
            rows.extend(unread.by_ref().take(PRELOADED_TOGETHER - rows.len()));
            let bytes_max = bytes_left.min(self.share_of_reads());
            let Some((count, bytes)) = self.read_into_cache(&rows, bytes_max).await else { return };
            rows.drain(..count);
            rows.retain(is_on_disk);
            bytes_left = bytes_left.saturating_sub(bytes);
        }
    }

    /// Returns how many rows and bytes were read, or `None` if there were none.
    async fn read_into_cache(self: &Rc<Self>, rows: &[Bytes], bytes_max: usize) -> Option<(usize, usize)> {
        rows.first()?;
        let watchers: Vec<Watcher> = rows.iter().map(|row| self.watch(row)).collect();
        let _reading = self.reading.clone();
        // A broken store may have rows that a crash would undo.
        let values =
            self.env.engine().get_many(rows, bytes_max).await.ok().filter(|_| self.broken().is_none())?;
        self.disk.borrow_mut().note_read_progress(self.env.now());
        let (count, bytes) = (values.len(), values.iter().flatten().map(Bytes::len).sum());
        for ((row, value), _) in
            rows.iter().zip(values).zip(watchers).filter(|(_, watcher)| !watcher.has_changed())
        {
            let stored = match value.map(|bytes| self.state.borrow().cache.unpinned(bytes)) {
                None => Some(StoredRecord::default()),
                Some(bytes) if is_valid_string(&bytes) => Some(StoredRecord::from_valid_bytes(bytes)),
                Some(bytes) if has_summary(&bytes) => None,
                Some(bytes) => self.decode(row, bytes).ok(),
            };
            if let Some(stored) = stored {
                self.state.borrow_mut().cache.insert(row, Rc::new(stored));
            }
        }
        (count > 0).then_some((count, bytes))
    }

    /// Whether a task holds the lock of a row.
    pub(crate) fn is_locked(&self, row: &Bytes) -> bool {
        self.state.borrow().locks.contains_key(row)
    }

    /// Returns the latest encoded record of a row, for a caller that will change it without awaiting; empty if there is none. `None` if the
    /// row is locked, or the record is not in memory.
    pub(crate) fn cached_for_write(&self, row: &Bytes) -> Option<Bytes> {
        if self.is_locked(row) {
            return None;
        }
        match self.cached(row) {
            Some(stored) => Some(stored.encoded.clone()),
            None => self.env.engine().get_cached(row).map(Option::unwrap_or_default),
        }
    }

    /// Returns the latest record of a row, with the batch that must be durable before a reader may return it. `None` if the record is not
    /// in memory, or the store is full or broken.
    pub(crate) fn cached_for_read(&self, row: &Bytes) -> Option<(Rc<StoredRecord>, BatchId)> {
        if let Some(hit) = self.lookup_for_read(row)? {
            return Some(hit);
        }
        let stored = match self.env.engine().get_cached(row)? {
            Some(bytes) if is_valid_string(&bytes) => StoredRecord::from_valid_bytes(bytes),
            Some(bytes) if has_summary(&bytes) => return None,
            Some(bytes) => self.decode(row, bytes).ok()?,
            None => StoredRecord::default(),
        };
        Some((Rc::new(stored), 0))
    }

    /// Like [`Store::cached_for_read`], but returns only the encoded record of a home.
    pub(crate) fn cached_bytes_for_read(
        &self,
        partition: PartitionId,
        key: &Key,
    ) -> Option<(Bytes, BatchId)> {
        let row = &rows::small_data_row(partition, key);
        match self.lookup_for_read(row)? {
            Some((stored, batch)) => Some((stored.encoded.clone(), batch)),
            None => Some((self.env.engine().get_cached(row)?.unwrap_or_default(), 0)),
        }
    }

    /// Returns `None` if the store is full or broken, and `Some(None)` if only the engine has the row.
    fn lookup_for_read(&self, row: &[u8]) -> Option<Option<(Rc<StoredRecord>, BatchId)>> {
        let mut state = self.state.borrow_mut();
        if state.full || state.broken.is_some() {
            return None;
        }
        Some(match state.overlay.get(row) {
            Some(unsynced) => {
                Some((unsynced.stored.clone(), if unsynced.is_visible { 0 } else { unsynced.batch }))
            }
            None => state.cache.get(row).or_else(|| state.large.latest(row)).map(|stored| (stored, 0)),
        })
    }
}

/// Whether these bytes are an intact record of a simple string, which readers need not decode.
fn is_valid_string(bytes: &Bytes) -> bool {
    RecordPeek::parse(bytes).is_some_and(|peek| peek.is_bare_string()) && peek_verified(bytes).is_some()
}

const PRELOAD_BYTES_MAX: usize = 1 << 20;
/// How many rows one thread of the engine reads at a time. Other reads may have to wait for it.
const PRELOADED_TOGETHER: usize = 128;

//! The interface between a node and its disk: rows of opaque bytes, ordered by key, written in atomic batches that
//! are durable when their future resolves.
//!
//! Invariant: batches take effect atomically, in the order in which [`Engine::commit`] was *called*. After a crash the store has a prefix
//! of that order, which includes every batch whose future had resolved. (Batches of different partitions may survive independently of each
//! other.)
//!
//! An engine does not know what a key, a version or a replica is. It only knows that the first two bytes of every
//! key, big-endian, name a partition. The partition `ff fe` is reserved, and so are the values that look packed (`packed.rs`).

use bytes::Bytes;
use std::fmt;
use std::future::Future;
use std::pin::Pin;

/// The partition prefix of rows that belong to the whole node rather than to a partition.
pub const NODE_ROWS: u16 = u16::MAX;
/// An engine writes this row to report that it has lost rows and does not know their keys. Older versions of those rows may reappear. The
/// value is a number that differs for each loss.
pub const LOSS_ROW: [u8; 3] = [0xff, 0xff, 4];

/// A list of row changes that take effect together or not at all.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Batch {
    /// The changes in order. If a key is changed twice, the later change wins.
    pub changes: Vec<Change>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Change {
    /// Writes this value at this key, and replaces the old value if there is one.
    Set(Bytes, Bytes),
    /// Removes the row, if it exists.
    Remove(Bytes),
}

impl Change {
    pub fn key(&self) -> &Bytes {
        match self {
            Change::Set(key, _) | Change::Remove(key) => key,
        }
    }
}

impl Batch {
    pub fn new() -> Batch {
        Batch::default()
    }

    /// Adds a change that writes this value at this key.
    pub fn set(&mut self, key: impl Into<Bytes>, value: impl Into<Bytes>) {
        self.changes.push(Change::Set(key.into(), value.into()));
    }

    /// Adds a change that removes this key.
    pub fn remove(&mut self, key: impl Into<Bytes>) {
        self.changes.push(Change::Remove(key.into()));
    }

    /// Returns the total size of all keys and values.
    pub fn size_bytes(&self) -> usize {
        self.changes
            .iter()
            .map(|change| match change {
                Change::Set(key, value) => key.len() + value.len(),
                Change::Remove(key) => key.len(),
            })
            .sum()
    }
}

/// Which rows to read: those whose key starts with `prefix` and is greater than `after`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Scan {
    /// Only keys that start with this; at least the two bytes of a partition.
    pub prefix: Bytes,
    /// Only keys strictly greater than this; `None` starts at the first.
    pub after: Option<Bytes>,
    /// At most this many rows; never 0.
    pub rows_max: usize,
    /// The page ends once its rows reach this many bytes. The first row is always included, however large.
    pub bytes_max: usize,
}

/// Returns the least key that is greater than every key with this prefix; `None` if there is no such key.
#[cfg(feature = "log")]
pub(crate) fn first_key_after(prefix: &[u8]) -> Option<Vec<u8>> {
    let mut end = prefix.to_vec();
    while let Some(last) = end.pop() {
        if last < u8::MAX {
            end.push(last + 1);
            return Some(end);
        }
    }
    None
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Page {
    /// The rows in ascending order of key.
    pub rows: Vec<(Bytes, Bytes)>,
    /// Whether rows may follow the last one returned; always `false` for a page without rows.
    pub more: bool,
    /// Whether some rows in the page's range could not be read. If so the page may be missing rows, but those that it has are correct.
    pub damaged: bool,
    /// The keys of the rows that could not be read, if the engine knows them.
    pub damaged_keys: Vec<Bytes>,
}

/// The values of several keys, with `None` for a key that has none.
pub type Values = Vec<Option<Bytes>>;

/// Returns the *outline* of a row: a short form of its large value, which is all that some scans need. `None` if the row has none.
pub type Outliner = fn(key: &[u8], value: &Bytes) -> Option<Vec<u8>>;

/// Implements [`Engine::get_many`] with a function that reads one key.
pub fn get_each(
    keys: &[Bytes],
    bytes_max: usize,
    mut get: impl FnMut(&[u8]) -> Result<Option<Bytes>, EngineError>,
) -> Result<Values, EngineError> {
    let (mut values, mut bytes) = (Values::with_capacity(keys.len()), 0);
    while let Some(key) = keys.get(values.len()).filter(|_| bytes < bytes_max) {
        let value = match get(key) {
            Err(EngineError::TooLarge(_)) => break,
            value => value?,
        };
        bytes += value.as_ref().map_or(0, Bytes::len);
        values.push(value);
    }
    Ok(values)
}

/// An engine's statistics, for metrics and `gramme status`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Stats {
    /// Bytes of the stored rows, on disk or in memory. The files may be longer.
    pub stored_bytes: u64,
    /// The disk space for rows and their garbage: what the files take plus what is free, less the reserve and the working space of
    /// compaction. `None` if that is unknown.
    pub usable_bytes: Option<u64>,
    /// Batches made durable since the engine was opened.
    pub batches: u64,
    /// Durable syncs issued since the engine was opened; `batches / syncs` is the group size.
    pub syncs: u64,
    /// Nanoseconds spent in durable syncs since the engine was opened.
    pub sync_nanos: u64,
    /// The slowest sync since the engine was opened, in nanoseconds.
    pub sync_nanos_max: u64,
}

/// Why an engine operation failed. A read error is never reported as "not found".
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum EngineError {
    /// Stored bytes fail their checksum; the text says where.
    Corrupt(String),
    /// The operating system refused a read; nothing was changed.
    Io(String),
    /// The disk is full, including the engine's reserve. The batch was not applied. Reads still work.
    Full,
    /// The node has too little memory. Nothing was changed. Carries a complete message for clients.
    OutOfMemory(String),
    /// The value has this many bytes, more than the caller of [`Engine::get_within`] accepts.
    TooLarge(usize),
    /// The engine's queue is full. Nothing was read or written: try again later.
    Busy,
    /// The engine cannot store such a row, and has written nothing; the text says why.
    Refused(String),
    /// A write or sync failed. Batches that were not yet durable may or may not survive, and this store takes no
    /// further writes until the process restarts.
    Poisoned(String),
    /// The engine was closed, or its crash was simulated.
    Closed,
}

impl fmt::Display for EngineError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            EngineError::Corrupt(place) => write!(f, "stored bytes fail their checksum: {place}"),
            EngineError::Io(cause) => write!(f, "the disk refused a read: {cause}"),
            // These texts reach clients, whose write may have reached other nodes, so they do not say whether it was applied.
            EngineError::Full => {
                write!(f, "this node's disk has no space left: delete keys, or free up disk space")
            }
            EngineError::OutOfMemory(message) => f.write_str(message),
            EngineError::TooLarge(bytes) => write!(f, "a value of {bytes} bytes is too large for this read"),
            EngineError::Busy => write!(f, "too many operations are waiting for the disk: try again later"),
            EngineError::Refused(cause) => write!(f, "the store cannot hold this row: {cause}"),
            EngineError::Poisoned(cause) => {
                write!(f, "a write to the disk failed, so this store is closed to writes: {cause}")
            }
            EngineError::Closed => write!(f, "the store is closed"),
        }
    }
}

impl std::error::Error for EngineError {}

/// Reads one byte from each of the first cache lines of these values, so that the CPU loads them all at once.
pub fn touch(values: &[&[u8]]) {
    let bytes = values
        .iter()
        .flat_map(|value| [0, 64, 128, 192].map(|at| value.get(at.min(value.len().wrapping_sub(1)))));
    std::hint::black_box(bytes.flatten().fold(0, |all, byte| all ^ byte));
}

/// A handle to one store; clones share the store. Every method may be called while earlier calls are still waiting.
pub trait Engine: Clone + 'static {
    /// Returns the value at this key, or `None` if there is none. The value includes every batch whose commit has
    /// resolved, and perhaps later ones.
    fn get(&self, key: &[u8]) -> impl Future<Output = Result<Option<Bytes>, EngineError>>;

    /// Like [`Engine::get`], but fails with [`EngineError::TooLarge`] rather than allocate a value of more than `bytes_max`. An engine
    /// that has its values in memory returns them whatever their size.
    fn get_within(
        &self,
        key: &[u8],
        _bytes_max: usize,
    ) -> impl Future<Output = Result<Option<Bytes>, EngineError>> {
        self.get(key)
    }

    /// Reads these keys in order, at the cost of one trip to the disk's threads. Stops once the values reach `bytes_max`, and may stop
    /// before a single value that exceeds it. So the result may be shorter than `keys`, or empty. Fails as a whole.
    fn get_many(
        &self,
        keys: &[Bytes],
        bytes_max: usize,
    ) -> impl Future<Output = Result<Values, EngineError>> {
        async move {
            let (mut values, mut bytes) = (Values::new(), 0);
            while let Some(key) = keys.get(values.len()).filter(|_| bytes < bytes_max) {
                let value = match self.get_within(key, bytes_max).await {
                    Err(EngineError::TooLarge(_)) => break,
                    value => value?,
                };
                bytes += value.as_ref().map_or(0, Bytes::len);
                values.push(value);
            }
            Ok(values)
        }
    }

    /// Returns what [`Engine::get`] would, if the engine has it in memory; `None` if it may have to read the disk.
    fn get_cached(&self, _key: &[u8]) -> Option<Option<Bytes>> {
        None
    }

    /// Announces that these keys are about to be read. An engine that has them in memory may load them into the CPU cache.
    fn prefetch(&self, _keys: &[&[u8]]) {}

    /// Applies the batch after all earlier ones, and resolves once it is durable. The *call* fixes the order, and the batch proceeds even
    /// if the future is dropped or never polled. Batches that wait together share one sync. The engine keeps keys and values without
    /// copying them, so the caller must first copy any slice that would pin a larger buffer.
    fn commit(&self, batch: Batch) -> impl Future<Output = Result<(), EngineError>> + 'static;

    /// Returns one page of rows in key order; see [`Scan`].
    fn scan(&self, scan: Scan) -> impl Future<Output = Result<Page, EngineError>>;

    /// Like [`Engine::scan`], but returns the outline of each row that has one, without reading its value.
    fn scan_outlines(&self, scan: Scan) -> impl Future<Output = Result<Page, EngineError>> {
        self.scan(scan)
    }

    /// Whether the rows are only in memory, so that a scan is cheap and a restart finds nothing.
    fn is_volatile(&self) -> bool {
        false
    }

    /// Whether reads wait because the disk serves no more at once. `None` if the engine cannot tell.
    fn has_read_backlog(&self) -> Option<bool> {
        None
    }

    /// Returns the key at this position among those with a prefix, if the engine can tell without reading rows.
    fn key_at(&self, _prefix: &[u8], _position: usize) -> Option<Bytes> {
        None
    }

    /// Whether the disk is nearly full. The engine then writes into a reserve, which callers should use only for writes that free space.
    /// Never blocks, and may be a second out of date.
    fn is_low_on_space(&self) -> bool;

    /// Estimates the memory that the engine needs for a number of rows whose keys and values have these total sizes.
    fn memory_bytes(&self, _rows: u64, _key_bytes: u64, _value_bytes: u64) -> u64 {
        0
    }

    /// Returns the engine's statistics. Never blocks.
    fn stats(&self) -> Stats;
}

pub type Pending<'a, T> = Pin<Box<dyn Future<Output = Result<T, EngineError>> + 'a>>;

/// An [`Engine`] that can be used as a trait object, for code that is compiled once for all engines. Every engine
/// implements this trait.
pub trait AnyEngine {
    /// See [`Engine::get`].
    fn get<'a>(&'a self, key: &'a [u8]) -> Pending<'a, Option<Bytes>>;

    /// See [`Engine::get_within`].
    fn get_within<'a>(&'a self, key: &'a [u8], bytes_max: usize) -> Pending<'a, Option<Bytes>>;

    /// See [`Engine::get_many`].
    fn get_many<'a>(&'a self, keys: &'a [Bytes], bytes_max: usize) -> Pending<'a, Values>;

    /// See [`Engine::get_cached`].
    fn get_cached(&self, key: &[u8]) -> Option<Option<Bytes>>;

    /// See [`Engine::prefetch`].
    fn prefetch(&self, keys: &[&[u8]]);

    /// See [`Engine::commit`].
    fn commit(&self, batch: Batch) -> Pending<'static, ()>;

    /// See [`Engine::scan`].
    fn scan(&self, scan: Scan) -> Pending<'_, Page>;

    /// See [`Engine::scan_outlines`].
    fn scan_outlines(&self, scan: Scan) -> Pending<'_, Page>;

    /// See [`Engine::is_volatile`].
    fn is_volatile(&self) -> bool;

    /// See [`Engine::has_read_backlog`].
    fn has_read_backlog(&self) -> Option<bool>;

    /// See [`Engine::key_at`].
    fn key_at(&self, prefix: &[u8], position: usize) -> Option<Bytes>;

    /// See [`Engine::is_low_on_space`].
    fn is_low_on_space(&self) -> bool;

    /// See [`Engine::memory_bytes`].
    fn memory_bytes(&self, rows: u64, key_bytes: u64, value_bytes: u64) -> u64;

    /// See [`Stats::usable_bytes`].
    fn usable_bytes(&self) -> Option<u64>;
}

impl<E: Engine> AnyEngine for E {
    fn get<'a>(&'a self, key: &'a [u8]) -> Pending<'a, Option<Bytes>> {
        Box::pin(Engine::get(self, key))
    }

    fn get_within<'a>(&'a self, key: &'a [u8], bytes_max: usize) -> Pending<'a, Option<Bytes>> {
        Box::pin(Engine::get_within(self, key, bytes_max))
    }

    fn get_many<'a>(&'a self, keys: &'a [Bytes], bytes_max: usize) -> Pending<'a, Values> {
        Box::pin(Engine::get_many(self, keys, bytes_max))
    }

    fn get_cached(&self, key: &[u8]) -> Option<Option<Bytes>> {
        Engine::get_cached(self, key)
    }

    fn prefetch(&self, keys: &[&[u8]]) {
        Engine::prefetch(self, keys);
    }

    fn commit(&self, batch: Batch) -> Pending<'static, ()> {
        Box::pin(Engine::commit(self, batch))
    }

    fn scan(&self, scan: Scan) -> Pending<'_, Page> {
        Box::pin(Engine::scan(self, scan))
    }

    fn scan_outlines(&self, scan: Scan) -> Pending<'_, Page> {
        Box::pin(Engine::scan_outlines(self, scan))
    }

    fn is_volatile(&self) -> bool {
        Engine::is_volatile(self)
    }

    fn has_read_backlog(&self) -> Option<bool> {
        Engine::has_read_backlog(self)
    }

    fn key_at(&self, prefix: &[u8], position: usize) -> Option<Bytes> {
        Engine::key_at(self, prefix, position)
    }

    fn is_low_on_space(&self) -> bool {
        Engine::is_low_on_space(self)
    }

    fn memory_bytes(&self, rows: u64, key_bytes: u64, value_bytes: u64) -> u64 {
        Engine::memory_bytes(self, rows, key_bytes, value_bytes)
    }

    fn usable_bytes(&self) -> Option<u64> {
        self.stats().usable_bytes
    }
}

#[cfg(all(test, feature = "log"))]
mod tests {
    use super::*;

    #[test]
    fn the_first_key_after_a_prefix_carries_over_bytes_of_all_ones() {
        assert_eq!(first_key_after(b"\0\x01"), Some(b"\0\x02".to_vec()));
        assert_eq!(first_key_after(b"\0\xff"), Some(b"\x01".to_vec()));
        assert_eq!(first_key_after(b"\xff\xff"), None);
    }
}

//! Appends the committer's batches, and the records that compaction moves, to the last segment.

use super::Shared;
use super::compact::SPARES;
use super::disk::{Disk, DiskFile};
use super::format::{GROUP_BYTES, Header, begin_group, end_group, size_of, write_record};
use super::index::{Locked, Place};
use super::moves::{Move, MoveKind};
use super::recover::rewrite_tail;
use super::segments::{End, FIRST_GROUP_AT, Segment, write_header};
use crate::committer::{Fault, Log, NotAppended};
use crate::directory::is_out_of_space;
use crate::engine::{Batch, Change};
use std::io;
use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::Ordering::{Relaxed, SeqCst};

/// Appends to the end of a log.
pub(super) struct Writer<D: Disk> {
    shared: Arc<Shared<D>>,
    segment: Arc<Segment<D::File>>,
    /// Where the next group begins.
    at: u64,
    /// The number of the next group.
    group: u64,
    is_synced: bool,
    /// The last group, if it must be rewritten before another may follow ([`rewrite_tail`]).
    must_rewrite: Option<Range<u64>>,
    /// How many moved records are appended but not yet synced.
    moved: usize,
    bytes: Vec<u8>,
}

/// Each group includes at least this many bytes of the records that wait to be moved, if there are any.
const MOVED_BYTES_MIN: usize = 128 << 10;
/// How many bytes of records are moved per second while there are no writes.
const IDLE_MOVED_BYTES_MAX: usize = 16 << 20;

impl<D: Disk> Writer<D> {
    /// Returns a writer that continues after the log's last group. `last` is the last segment and its end, if there is one.
    pub(super) fn new(
        shared: Arc<Shared<D>>,
        last: Option<(Arc<Segment<D::File>>, u64)>,
        group: u64,
        must_rewrite: Option<Range<u64>>,
    ) -> io::Result<Writer<D>> {
        let (segment, at) = match last {
            Some(last) => last,
            None => (begin_segment(&shared, 1, group, 0)?, FIRST_GROUP_AT),
        };
        Ok(Writer { shared, segment, at, group, is_synced: true, must_rewrite, moved: 0, bytes: Vec::new() })
    }

    /// Whether all records that this writer has moved are durable.
    #[cfg(any(test, feature = "brittle"))]
    pub(super) fn has_moved_all(&self) -> bool {
        self.moved == 0
    }

    /// Appends these batches as one group, with some of the records that wait to be moved. After an error the log is unchanged.
    fn write(&mut self, batches: &[&Batch]) -> io::Result<()> {
        let changes = || batches.iter().flat_map(|batch| &batch.changes);
        let written: usize = changes().map(size_of).sum();
        let remaining = self.segment.len.saturating_sub(self.at) as usize;
        if GROUP_BYTES + written > remaining {
            self.begin_next((GROUP_BYTES + written) as u64)?;
        }
        if let Some(last_group) = self.must_rewrite.clone() {
            rewrite_tail(&self.segment, last_group)?;
            self.must_rewrite = None;
        }
        let mut moves = self.take_moves(written)?;
        let taken = moves.len();
        // Skip records that have been overwritten in the meantime.
        moves.retain(|record| match record.kind {
            MoveKind::Live(place) => self.shared.index.get(&record.key) == Some(place),
            MoveKind::Removal => self.shared.index.get(&record.key).is_none(),
            MoveKind::New => true,
        });
        let moved: usize = moves.iter().map(|record| record.record.len()).sum();
        let len = (GROUP_BYTES + written + moved) as u64;
        if written + taken == 0 {
            return Ok(());
        }
        self.bytes.clear();
        begin_group(&mut self.bytes);
        // Moved records come first, since they are older than what clients write now.
        moves.iter().for_each(|record| self.bytes.extend_from_slice(&record.record));
        changes().for_each(|change| write_record(&mut self.bytes, change));
        end_group(&mut self.bytes, self.segment.header(), self.group);
        // Pad the last block with zeros. Otherwise the system would have to read it first, which takes time and fails on a damaged disk.
        let padded = (self.at + len).next_multiple_of(D::File::BLOCK_BYTES).min(self.segment.len);
        self.bytes.resize((padded - self.at) as usize, 0);
        if let Err(e) = self.segment.file.write_at(&self.bytes, self.at) {
            self.must_rewrite = Some(self.at..self.at);
            self.shared.moves.requeue(moves, taken);
            return Err(e);
        }
        self.is_synced = false;
        self.shared.appended.store(self.group + 1, SeqCst);
        self.update_index(&moves, changes());
        self.at += len;
        self.group += 1;
        self.segment.used.store(self.at, Relaxed);
        self.moved += taken;
        Ok(())
    }

    /// Takes some records to move, as many as fit into a group with `written` bytes of changes. If the group has no changes, starts the
    /// next segment where needed, provided that the disk has space.
    fn take_moves(&mut self, written: usize) -> io::Result<Vec<Move>> {
        let wanted = written.max(MOVED_BYTES_MIN);
        let remaining = |writer: &Self| (writer.segment.len - writer.at) as usize - GROUP_BYTES - written;
        let moves = self.shared.moves.take(wanted, remaining(self));
        let Some(next) = self.shared.moves.next_len().filter(|_| moves.is_empty() && written == 0) else {
            return Ok(moves);
        };
        if !self.shared.ensure_spare((next + GROUP_BYTES) as u64) {
            return Ok(moves);
        }
        self.begin_next((next + GROUP_BYTES) as u64)?;
        Ok(self.shared.moves.take(wanted, remaining(self)))
    }

    /// Points the index at the records of the group that was just written.
    fn update_index<'a>(&self, moves: &[Move], changes: impl Iterator<Item = &'a Change>) {
        let moved = moves
            .iter()
            .map(|record| (&record.key[..], record.record.len(), record.kind != MoveKind::Removal));
        let changed =
            changes.map(|change| (&change.key()[..], size_of(change), matches!(change, Change::Set(..))));
        let mut at = self.at as u32 + GROUP_BYTES as u32;
        let mut locked: Option<Locked<'_>> = None;
        for (key, len, is_set) in moved.chain(changed) {
            let place = Place { segment: self.segment.number, at, len: len as u32 };
            at += len as u32;
            let mut keys = match locked.take().filter(|keys| keys.has(key)) {
                Some(keys) => keys,
                None => self.shared.index.lock(key),
            };
            let former = keys.set(key, is_set.then_some(place));
            locked = Some(keys);
            self.segment.count(len, is_set);
            former.into_iter().for_each(|former| self.shared.segments.forget(former));
        }
    }

    fn sync_segment(&mut self) -> io::Result<()> {
        // A failed sync is a fault, even for lack of space, because the state of the disk is unknown.
        self.segment.file.sync().map_err(|e| io::Error::other(e.to_string()))?;
        self.segment.note_synced(End { at: self.at, next: self.group });
        self.is_synced = true;
        Ok(())
    }

    /// Starts a new segment, with space for a group of this length.
    fn begin_next(&mut self, len: u64) -> io::Result<()> {
        if !self.is_synced {
            self.sync_segment()?;
        }
        let number = self
            .segment
            .number
            .checked_add(1)
            .ok_or_else(|| io::Error::other("the log has run out of segment numbers"))?;
        self.segment = begin_segment(&self.shared, number, self.group, len)?;
        self.at = FIRST_GROUP_AT;
        (self.is_synced, self.must_rewrite) = (false, None);
        self.shared.wake_compactor();
        Ok(())
    }

    /// Whether a spare file is available for a group of this length, and would still leave space for compaction.
    fn can_start_segment(&self, len: u64) -> bool {
        let (shared, segments) = (&self.shared, &self.shared.segments);
        let leaves_space = || segments.spares().len() > 1 || shared.has_space(0);
        shared.ensure_spare(len) && (leaves_space() || segments.has_spare(len + self.bytes_to_move()))
    }

    /// How many bytes compaction must append before it can free the next segment.
    fn bytes_to_move(&self) -> u64 {
        let live = self.shared.next_to_compact().map_or(0, |segment| self.shared.kept_bytes(&segment));
        // Allow a little extra for group heads.
        live + live / 1024 + GROUP_BYTES as u64
    }
}

/// Turns a spare file into a segment with space for a group of this length.
fn begin_segment<D: Disk>(
    shared: &Shared<D>,
    number: u32,
    first_group: u64,
    len: u64,
) -> io::Result<Arc<Segment<D::File>>> {
    let spare = shared.segments.take_spare(FIRST_GROUP_AT + len)?;
    let salt = shared.segments.disk.salt();
    let header = Header { number: u64::from(number), first_group, salt, salts_records: true };
    if let Err(e) = write_header(&spare.file, spare.len, header) {
        shared.segments.spares().push(spare);
        return Err(e);
    }
    let segment = Arc::new(Segment::new(number, header, spare));
    shared.segments.add(segment.clone());
    Ok(segment)
}

impl<D: Disk> Log for Writer<D> {
    /// If the log's own files hold the only free space, keeps some of it for compaction.
    fn available_bytes(&mut self, bytes: usize) -> usize {
        let len = (bytes + GROUP_BYTES) as u64;
        let remaining = self.segment.len.saturating_sub(self.at);
        if len > remaining && self.can_start_segment(len) {
            return bytes;
        }
        // This group needs no spare file, so leave its creation to the compaction thread. Creating it here would stall all writes.
        let can_continue = !self.shared.segments.spares().is_empty() || self.shared.has_space(0);
        let kept = if can_continue {
            0
        } else {
            Some(self.bytes_to_move()).filter(|kept| *kept <= remaining).unwrap_or(0)
        };
        let available = (remaining - kept).saturating_sub(GROUP_BYTES as u64);
        usize::try_from(available).map_or(bytes, |available| available.min(bytes))
    }

    /// The first sign of a full disk is that spare files cannot be created.
    fn is_low_on_space(&mut self) -> bool {
        self.shared.segments.spares().len() < SPARES && !self.shared.has_space(self.shared.reserve_bytes)
    }

    fn space_bytes(&mut self) -> Option<u64> {
        let (live, dead) = self.shared.segments.bytes();
        let spares: u64 = self.shared.segments.spares().iter().map(|spare| spare.len).sum();
        let unused = self.segment.len.saturating_sub(self.at) + spares;
        Some((self.shared.free_bytes()? + live + dead + unused).saturating_sub(self.shared.reserve_bytes))
    }

    fn append(&mut self, batches: &[&Batch]) -> Result<(), NotAppended> {
        let mut written = self.write(batches);
        // On a copy-on-write file system, spare files only waste space.
        if written.as_ref().is_err_and(is_out_of_space) && self.shared.segments.drop_spares() {
            written = self.write(batches);
        }
        written.map_err(|e| {
            if is_out_of_space(&e) { NotAppended::NoSpace } else { NotAppended::Fault(Fault(e.to_string())) }
        })
    }

    fn sync(&mut self) -> Result<(), Fault> {
        self.sync_segment().map_err(|e| Fault(e.to_string()))?;
        self.shared.moves.done(std::mem::take(&mut self.moved));
        Ok(())
    }

    /// Moves records while there are no writes.
    fn maintain(&mut self, is_idle: impl Fn() -> bool) -> Result<(), Fault> {
        let mut moved = 0;
        while moved < IDLE_MOVED_BYTES_MAX && !self.shared.moves.is_empty() && is_idle() {
            let before = (self.group, self.at);
            match self.append(&[]) {
                Err(NotAppended::Fault(fault)) => return Err(fault),
                Ok(()) if self.group > before.0 => {}
                Ok(()) | Err(NotAppended::NoSpace) => break,
            }
            self.sync()?;
            moved += self.at.saturating_sub(before.1) as usize;
        }
        Ok(())
    }

    fn stored_bytes(&mut self) -> u64 {
        self.shared.segments.bytes().0
    }
}

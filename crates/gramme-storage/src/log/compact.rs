//! Log compaction, which frees the space of overwritten and removed records. It takes the segment with the most garbage, has the writer
//! append that segment's live records to the end of the log, and recycles the file as a spare.
//!
//! Removal records are moved too, unless the segment is the oldest. So by the time one is dropped, all older segments are gone, and no
//! restart can resurrect the row. If the garbage is mostly removal records, compaction takes the oldest segment however live it is.
//!
//! Only the damaged rows of a segment are lost. The index still knows them, and compaction moves them with a damage marker, so that a
//! reader gets an error rather than an older value.

use super::disk::Disk;
use super::format::{value_in, write_lost, write_record};
use super::group_reader::GroupReader;
use super::index::Place;
use super::moves::{Move, MoveKind};
use super::sectors::read_around;
use super::segments::{FIRST_GROUP_AT, Segment};
use super::{Shared, hint, manifest};
use crate::engine::Change;
use bytes::Bytes;
use std::io;
use std::sync::atomic::Ordering::{Relaxed, SeqCst};
use std::sync::atomic::fence;
use std::sync::{Arc, PoisonError};

/// How many spare files to keep: one for the writer, and one that only compaction may use.
pub(super) const SPARES: usize = 2;
/// Compaction leaves one more, so that a steady stream of overwrites fills no new file with zeros.
pub(super) const SPARES_MAX: usize = SPARES + 1;
/// A log with no more segments than this is compacted only if the disk is nearly full.
const SEGMENTS_MIN: usize = 4;

impl<D: Disk> Shared<D> {
    /// Returns the segment to compact, if the log has too much dead data, or if the disk is running short and compaction would free space.
    pub(super) fn next_to_compact(&self) -> Option<Arc<Segment<D::File>>> {
        let (live, dead) = self.segments.bytes();
        let is_long = self.segments.count() > SEGMENTS_MIN && dead > live.max(self.segments.sizes.dead_min);
        // Once a fifth of the log is dead, do not wait until the disk is nearly full: writes would be refused while compaction catches up.
        let wanted_free = self.reserve_bytes.saturating_add(if dead > live / 4 { dead } else { 0 });
        let frees_space = || dead > 2 * self.segments.len_in(live) && !self.has_space(wanted_free);
        let is_large = self.segments.count() > SEGMENTS_MIN && dead > self.segments.sizes.dead_min;
        // The writer may still be appending to the only segment.
        match self.segments.count() > 1 {
            true if frees_space() => self.most_garbage(1).or_else(|| self.segments.oldest()),
            true if is_long => self.most_garbage(4).or_else(|| self.segments.oldest()),
            // Recycling a nearly empty segment costs less than filling a new file with zeros.
            true if is_large => self.most_garbage(7),
            _ => None,
        }
    }

    /// Returns the full segment with the largest share of garbage, if that is at least so many eighths, and the log may have a gap there.
    fn most_garbage(&self, eighths: u64) -> Option<Arc<Segment<D::File>>> {
        // A gap needs a new manifest.
        if !self.has_space(0) {
            return None;
        }
        let mut full = self.segments.all();
        full.pop();
        let kept_permille =
            |segment: &Segment<_>| 1000 * self.kept_bytes(segment) / segment.used.load(Relaxed);
        let candidates = full.into_iter().filter(|segment| !segment.is_pinned.load(Relaxed));
        let best = candidates.min_by_key(|segment| kept_permille(segment));
        best.filter(|segment| kept_permille(segment) <= 125 * (8 - eighths))
    }

    /// Returns how many bytes compaction must move out of a segment, at most.
    pub(super) fn kept_bytes(&self, segment: &Segment<D::File>) -> u64 {
        segment.live.load(Relaxed)
            + if self.segments.is_oldest(segment) { 0 } else { segment.removals.load(Relaxed) }
    }

    /// Whether another segment fits on the disk without using the reserve.
    pub(super) fn has_space(&self, reserve_bytes: u64) -> bool {
        !self.segments.last_create_failed.load(Relaxed) && self.reports_space(reserve_bytes)
    }

    /// Like [`Self::has_space`], but relies only on the free space that the file system reports.
    fn reports_space(&self, reserve_bytes: u64) -> bool {
        self.free_bytes().is_none_or(|free| free >= reserve_bytes.saturating_add(self.segments.wanted_len()))
    }

    /// Ensures that there is a spare file for a group of this length. Returns `false` if the disk has no space for one.
    pub(super) fn ensure_spare(&self, len: u64) -> bool {
        if self.segments.has_spare(len) {
            return true;
        }
        let needed = (FIRST_GROUP_AT + len).max(self.segments.wanted_len());
        let has_space = self.free_bytes().is_none_or(|free| free >= needed);
        let made = if has_space { self.segments.make_spare(needed).ok() } else { None };
        let is_made = made.is_some();
        self.segments.spares().extend(made);
        is_made
    }

    /// Queues a segment's live records for the writer, except damaged ones, and the removal records that older segments may need. Returns
    /// `false` if the store was closed.
    pub(super) fn queue_live_records(&self, segment: &Segment<D::File>) -> io::Result<bool> {
        if self.kept_bytes(segment) == 0 {
            return Ok(true);
        }
        let keeps_removals = !self.segments.is_oldest(segment);
        let mut groups = GroupReader::synced(segment, segment.begin(), segment.synced());
        while let Some(group) = groups.next()? {
            segment.is_pinned.fetch_or(keeps_removals && group.has_losses(), Relaxed);
            for (at, record) in group.records() {
                let place = Place {
                    segment: segment.number,
                    at: group.at as u32 + at as u32,
                    len: (record.end - at) as u32,
                };
                let key = &group.bytes[record.key.clone()];
                let (kind, record) = match self.index.get(key) {
                    Some(latest) if latest == place && record.verifies(group.bytes) => {
                        (MoveKind::Live(place), group.bytes[at..record.end].to_vec())
                    }
                    None if keeps_removals && record.value.is_none() => {
                        let mut removal = Vec::new();
                        write_record(&mut removal, &Change::Remove(Bytes::copy_from_slice(key)));
                        (MoveKind::Removal, removal)
                    }
                    _ => continue,
                };
                if !self.moves.add(Move { key: key.into(), kind, record }) {
                    return Ok(false);
                }
            }
        }
        Ok(true)
    }

    /// Recycles a segment as a spare file, if all records that it needs are durable elsewhere. Returns `false` if it must be called again:
    /// after the writer has synced, or has moved the damaged records that this call has queued.
    pub(super) fn retire(&self, segment: &Arc<Segment<D::File>>) -> io::Result<bool> {
        let has_live_records = segment.live.load(Relaxed) > 0;
        let remaining =
            if has_live_records { self.index.keys_in_segment(segment.number) } else { Vec::new() };
        for (key, from) in &remaining {
            let record = self.salvage_record(segment, key.as_slice(), *from)?;
            if !self.moves.add(Move { key: key.as_slice().into(), kind: MoveKind::Live(*from), record }) {
                return Ok(false);
            }
        }
        if !remaining.is_empty() {
            return Ok(false);
        }
        // A record may be dead only through a write that a crash can still undo.
        fence(SeqCst);
        let mut emptied_by = segment.emptied_by.lock().unwrap_or_else(PoisonError::into_inner);
        if *emptied_by.get_or_insert_with(|| self.appended.load(SeqCst)) > self.segments.first_unsynced() {
            return Ok(false);
        }
        *emptied_by = None;
        if self.segments.is_oldest(segment) || self.record_gap(segment) {
            self.segments.retire(segment, SPARES_MAX)?;
        }
        Ok(true)
    }

    /// Saves a manifest in which this segment may be missing. Returns `false` if the segment must stay for now.
    fn record_gap(&self, segment: &Segment<D::File>) -> bool {
        let save = || manifest::save(&self.segments.disk, &self.segments.all(), segment.number);
        // The disk may be full, or the process out of file descriptors.
        let is_saved = !segment.is_pinned.load(Relaxed) && save().is_ok();
        segment.is_pinned.store(!is_saved, Relaxed);
        is_saved
    }

    /// Returns the record to write for a damaged row: an intact one if the value is still readable, or else one marked as lost.
    fn salvage_record(&self, segment: &Segment<D::File>, key: &[u8], place: Place) -> io::Result<Vec<u8>> {
        let mut bytes = vec![0; place.len as usize];
        read_around(&segment.file, &mut bytes, u64::from(place.at))?;
        let mut record = Vec::new();
        match value_in(&bytes, key) {
            Some(value) => {
                let value = Bytes::from(bytes).slice(value);
                write_record(&mut record, &Change::Set(Bytes::copy_from_slice(key), value));
            }
            None => write_lost(&mut record, key),
        }
        Ok(record)
    }

    /// Writes the hint files of the segments that have grown, while the disk has space. The last segment is still growing, so it is
    /// included only if `with_last` is set.
    pub(super) fn write_hints(&self, with_last: bool) {
        if self.losses.get().is_some_and(|losses| losses.unsaved.is_some()) {
            return;
        }
        for segment in self.segments.without_hint(with_last) {
            if !self.has_space(self.reserve_bytes) {
                return;
            }
            let end = segment.synced();
            let before = segment.hinted.swap(end.next, Relaxed);
            // If this fails, the next start reads the segment itself.
            if matches!(hint::write(self, &segment, end), Ok(false)) {
                segment.hinted.store(before, Relaxed);
            }
        }
    }

    /// Creates spare files while there are too few and the disk has space.
    pub(super) fn create_spares(&self) {
        while self.segments.spares().len() < SPARES && self.reports_space(self.reserve_bytes) {
            let Ok(spare) = self.segments.make_spare(self.segments.wanted_len()) else { return };
            self.segments.spares().push(spare);
        }
    }
}

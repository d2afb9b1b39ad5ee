//! The files of a log: its segments, oldest first, and the spare files that will become segments.

use super::disk::{Disk, DiskFile};
use super::format::{HEADER_BYTES, Header};
use super::hint;
use super::index::Place;
use super::sectors::write_around;
use crate::directory::is_out_of_space;
use std::collections::BTreeMap;
use std::io;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicBool, AtomicU64};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, RwLock};

/// A segment: a file of fixed length.
pub(super) struct Segment<F> {
    pub(super) number: u32,
    /// The number of the first group, as in the header.
    pub(super) first_group: u64,
    pub(super) salt: u64,
    salts_records: bool,
    pub(super) name: String,
    pub(super) file: F,
    pub(super) len: u64,
    /// Bytes of live records: those that are the latest of their keys.
    pub(super) live: AtomicU64,
    /// Bytes of removal records.
    pub(super) removals: AtomicU64,
    /// Whether compaction must leave the segment until it is the oldest, because it may have lost removal records, or no manifest could be saved.
    pub(super) is_pinned: AtomicBool,
    /// Once compaction has found it empty: the number of the group up to which the log must be durable before it is retired.
    pub(super) emptied_by: Mutex<Option<u64>>,
    /// Bytes written so far.
    pub(super) used: AtomicU64,
    /// The end of the groups that are durable.
    synced: Mutex<End>,
    /// The number of the first group that the hint file does not cover.
    pub(super) hinted: AtomicU64,
}

/// The offset at which a series of groups ends, and the number of the next group.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct End {
    pub(super) at: u64,
    pub(super) next: u64,
}

impl<F> Segment<F> {
    /// Turns a spare file into a segment with this header.
    pub(super) fn new(number: u32, header: Header, file: Spare<F>) -> Segment<F> {
        let begin = End { at: FIRST_GROUP_AT, next: header.first_group };
        Segment {
            number,
            first_group: header.first_group,
            salt: header.salt,
            salts_records: header.salts_records,
            name: file.name,
            file: file.file,
            len: file.len,
            live: AtomicU64::new(0),
            removals: AtomicU64::new(0),
            is_pinned: AtomicBool::new(false),
            emptied_by: Mutex::new(None),
            used: AtomicU64::new(begin.at),
            synced: Mutex::new(begin),
            hinted: AtomicU64::new(begin.next),
        }
    }

    /// Counts a new record.
    pub(super) fn count(&self, len: usize, is_set: bool) {
        if is_set { &self.live } else { &self.removals }.fetch_add(len as u64, Relaxed);
    }

    pub(super) fn header(&self) -> Header {
        Header {
            salts_records: self.salts_records,
            ..Header::new(self.number.into(), self.first_group, self.salt)
        }
    }

    /// Where the first group begins, and its number.
    pub(super) fn begin(&self) -> End {
        End { at: FIRST_GROUP_AT, next: self.first_group }
    }

    pub(super) fn synced(&self) -> End {
        *self.synced.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Notes that all groups up to this end are durable.
    pub(super) fn note_synced(&self, end: End) {
        *self.synced.lock().unwrap_or_else(PoisonError::into_inner) = end;
    }
}

/// A file without groups.
#[derive(Clone)]
pub(super) struct Spare<F> {
    pub(super) name: String,
    pub(super) file: F,
    pub(super) len: u64,
}

/// All files of a log.
pub(super) struct Segments<D: Disk> {
    pub(super) disk: D,
    segments: RwLock<BTreeMap<u32, Arc<Segment<D::File>>>>,
    spares: Mutex<Vec<Spare<D::File>>>,
    next_name: AtomicU64,
    /// Whether creating the last file failed. A quota can cause that even when the disk reports free space.
    pub(super) last_create_failed: AtomicBool,
    pub(super) sizes: Sizes,
}

/// The size limits of segments, and how much dead data the log tolerates.
#[derive(Clone, Copy, Debug)]
pub(super) struct Sizes {
    /// The minimum segment length. A log starts with small files, so that a small store takes little space and starts quickly.
    pub(super) min: u64,
    /// The maximum segment length.
    pub(super) max: u64,
    /// The log is not compacted while it has at most this many dead bytes.
    pub(super) dead_min: u64,
}

impl Default for Sizes {
    fn default() -> Sizes {
        Sizes { min: 1 << 20, max: 64 << 20, dead_min: 0 }
    }
}

/// The target number of segments between compactions. Segments are sized for it, within their limits, so that even a tiny store whose log
/// is mostly dead data has few files.
const SEGMENTS_WANTED: u64 = 8;

impl<D: Disk> Segments<D> {
    pub(super) fn new(disk: D, next_name: u64, sizes: Sizes) -> Segments<D> {
        Segments {
            disk,
            segments: RwLock::default(),
            spares: Mutex::default(),
            next_name: AtomicU64::new(next_name),
            last_create_failed: AtomicBool::new(false),
            sizes,
        }
    }

    pub(super) fn get(&self, number: u32) -> Option<Arc<Segment<D::File>>> {
        self.segments.read().unwrap_or_else(PoisonError::into_inner).get(&number).cloned()
    }

    pub(super) fn oldest(&self) -> Option<Arc<Segment<D::File>>> {
        self.segments.read().unwrap_or_else(PoisonError::into_inner).values().next().cloned()
    }

    /// Returns all segments, oldest first.
    pub(super) fn all(&self) -> Vec<Arc<Segment<D::File>>> {
        self.segments.read().unwrap_or_else(PoisonError::into_inner).values().cloned().collect()
    }

    pub(super) fn is_oldest(&self, segment: &Segment<D::File>) -> bool {
        self.oldest().is_some_and(|oldest| oldest.number == segment.number)
    }

    /// Returns the number of the first group that is not durable yet.
    pub(super) fn first_unsynced(&self) -> u64 {
        let segments = self.segments.read().unwrap_or_else(PoisonError::into_inner);
        segments.values().next_back().map_or(0, |newest| newest.synced().next)
    }

    /// Returns the number of the active segment.
    #[cfg(any(test, feature = "brittle"))]
    pub(super) fn newest(&self) -> Option<u32> {
        self.segments.read().unwrap_or_else(PoisonError::into_inner).keys().next_back().copied()
    }

    pub(super) fn count(&self) -> usize {
        self.segments.read().unwrap_or_else(PoisonError::into_inner).len()
    }

    /// Returns the segments whose hint files do not cover all their durable groups. Omits the last segment, which is still growing, unless
    /// `with_last` is set.
    pub(super) fn without_hint(&self, with_last: bool) -> Vec<Arc<Segment<D::File>>> {
        let segments = self.segments.read().unwrap_or_else(PoisonError::into_inner);
        let last = segments.keys().next_back().filter(|_| !with_last);
        let wanted = segments.values().filter(|segment| Some(&segment.number) != last);
        wanted.filter(|segment| segment.hinted.load(Relaxed) < segment.synced().next).cloned().collect()
    }

    pub(super) fn add(&self, segment: Arc<Segment<D::File>>) {
        self.segments.write().unwrap_or_else(PoisonError::into_inner).insert(segment.number, segment);
    }

    /// Marks a record as dead: it is no longer the latest of its key.
    pub(super) fn forget(&self, place: Place) {
        let segments = self.segments.read().unwrap_or_else(PoisonError::into_inner);
        if let Some(segment) = segments.get(&place.segment) {
            segment.live.fetch_sub(u64::from(place.len), Relaxed);
        }
    }

    /// Returns the log's live bytes and dead bytes.
    pub(super) fn bytes(&self) -> (u64, u64) {
        let segments = self.segments.read().unwrap_or_else(PoisonError::into_inner);
        segments.values().fold((0, 0), |(live, dead), segment| {
            let segment_live = segment.live.load(Relaxed);
            (live + segment_live, dead + segment.used.load(Relaxed).saturating_sub(segment_live))
        })
    }

    pub(super) fn wanted_len(&self) -> u64 {
        let (live, dead) = self.bytes();
        self.len_in(live + dead.min(self.sizes.dead_min))
    }

    /// Returns the segment length for a log of this many bytes.
    pub(super) fn len_in(&self, bytes: u64) -> u64 {
        (bytes / SEGMENTS_WANTED).next_power_of_two().clamp(self.sizes.min, self.sizes.max)
    }

    pub(super) fn spares(&self) -> MutexGuard<'_, Vec<Spare<D::File>>> {
        self.spares.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Whether there is a spare file for a group of this length.
    pub(super) fn has_spare(&self, len: u64) -> bool {
        self.spares().iter().any(|spare| spare.len >= FIRST_GROUP_AT + len)
    }

    pub(super) fn make_spare(&self, len: u64) -> io::Result<Spare<D::File>> {
        let name = format!("{:08}.log", self.next_name.fetch_add(1, Relaxed));
        let made = self.disk.create(&name, len).and_then(|file| {
            let marked = write_header(&file, len, SPARE);
            marked.inspect_err(|_| _ = self.disk.remove(&name)).map(|()| file)
        });
        self.last_create_failed.store(made.is_err(), Relaxed);
        made.map(|file| Spare { name, file, len })
    }

    /// Removes all spare files. Returns whether there were any.
    pub(super) fn drop_spares(&self) -> bool {
        let spares = std::mem::take(&mut *self.spares());
        // A file that cannot be removed becomes a spare again at the next start.
        spares.iter().for_each(|spare| _ = self.disk.remove(&spare.name));
        !spares.is_empty()
    }

    /// Takes a spare file of at least this length, or makes one.
    pub(super) fn take_spare(&self, len: u64) -> io::Result<Spare<D::File>> {
        let mut spares = self.spares();
        // Prefer the longest: short ones date from when the store was small.
        let longest = (0..spares.len()).max_by_key(|at| spares[*at].len).filter(|at| spares[*at].len >= len);
        match longest {
            Some(at) => Ok(spares.swap_remove(at)),
            None => {
                drop(spares);
                self.make_spare(len.max(self.wanted_len()))
            }
        }
    }

    /// Retires a segment whose live records have all been copied. Its file becomes a spare, or is removed if there are already
    /// `spares_max`.
    ///
    /// The next segment may hold removal records for this segment's rows. Compaction may drop those only once no crash can bring this
    /// segment back, so this function syncs.
    pub(super) fn retire(&self, segment: &Arc<Segment<D::File>>, spares_max: usize) -> io::Result<()> {
        // The hint file may not exist. One that came back would make a spare file with a damaged header look like this segment.
        let _ = self.disk.remove(&hint::name_of(&segment.name));
        self.disk.sync_names()?;
        let marked = write_header(&segment.file, segment.len, SPARE).and_then(|()| segment.file.sync());
        let must_remove = marked.as_ref().is_err_and(is_out_of_space);
        if must_remove {
            self.disk.remove(&segment.name)?;
            self.disk.sync_names()?;
        } else {
            marked?;
        }
        self.segments.write().unwrap_or_else(PoisonError::into_inner).remove(&segment.number);
        if must_remove {
            return Ok(());
        }
        let mut spares = self.spares();
        let shortest = (0..spares.len()).min_by_key(|at| spares[*at].len);
        let spare = |file| Spare { name: segment.name.clone(), file, len: segment.len };
        let file = segment.file.clone();
        let dropped = match shortest.filter(|_| spares.len() >= spares_max) {
            None => {
                spares.push(spare(file));
                return Ok(());
            }
            Some(at) if spares[at].len < segment.len => std::mem::replace(&mut spares[at], spare(file)).name,
            Some(_) => segment.name.clone(),
        };
        self.disk.remove(&dropped)
    }
}

pub(super) fn write_header<F: DiskFile>(file: &F, len: u64, header: Header) -> io::Result<()> {
    write_around(file, &header.encode(), 0, len)
}

pub(super) const SPARE: Header = Header::new(0, 0, 0);

pub(super) const FIRST_GROUP_AT: u64 = HEADER_BYTES as u64;

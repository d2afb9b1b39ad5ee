//! Opens a log: replays all groups, oldest first, to rebuild the index.

use super::compact::SPARES;
use super::disk::{Disk, DiskFile};
use super::find::{Files, find, find_group};
use super::format::{GROUP_BYTES, Header, RECORD_BYTES};
use super::group_reader::{GroupReader, MISSING_GROUPS_MAX};
use super::index::{Index, Place};
use super::loss::Losses;
use super::moves::Moves;
use super::sectors::{read_around, write_around};
use super::segments::{End, SPARE, Segment, Segments, Sizes, Spare, write_header};
use super::writer::Writer;
use super::{Shared, hint, manifest};
use crate::directory::is_out_of_space;
use std::io;
use std::ops::Range;
use std::sync::atomic::AtomicU64;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::{Arc, Condvar, Mutex, OnceLock};

/// Why a log could not be opened.
#[derive(Debug)]
pub(super) enum Refusal {
    Io(io::Error),
    /// Synced bytes are damaged; the text says where.
    Damaged(String),
}

impl From<io::Error> for Refusal {
    fn from(cause: io::Error) -> Refusal {
        Refusal::Io(cause)
    }
}

/// Opens the log on this disk, or creates one.
pub(super) fn open<D: Disk>(
    disk: D,
    reserve_bytes: u64,
    sizes: Sizes,
) -> Result<(Arc<Shared<D>>, Writer<D>), Refusal> {
    let listed = manifest::read(&disk);
    let Files { segments: found, mut spares, unknown, next_name } = find(&disk, &listed)?;
    let shared = Arc::new(Shared {
        index: Index::new(),
        segments: Segments::new(disk, next_name, sizes),
        moves: Moves::default(),
        reserve_bytes,
        appended: AtomicU64::new(0),
        losses: OnceLock::new(),
        is_closed: Mutex::new(false),
        wakeup: Condvar::new(),
    });
    // A crash may have brought back files that were removed.
    spares.sort_by_key(|spare| std::cmp::Reverse(spare.len));
    for spare in spares.drain(SPARES.min(spares.len())..) {
        shared.segments.disk.remove(&spare.name)?;
    }
    for spare in spares {
        // After a failed sync, the disk may still have the file's old segment header; see `rewrite_tail`.
        match write_header(&spare.file, spare.len, SPARE).and_then(|()| spare.file.sync()) {
            Err(e) if is_out_of_space(&e) => shared.segments.disk.remove(&spare.name)?,
            written => {
                written?;
                shared.segments.spares().push(spare);
            }
        }
    }
    let mut last: Option<Arc<Segment<D::File>>> = None;
    let (mut last_group, mut losses) = (0..0, Losses::default());
    let nexts: Vec<_> = found.iter().skip(1).map(|next| Some((next.number, next.first_group))).collect();
    for (found, next) in found.into_iter().zip(nexts.into_iter().chain([None])) {
        let name = &found.file.name;
        let until = match (next, listed.get(&found.salt)) {
            (None, _) => None,
            (Some((next, first_group)), _) if next == found.number + 1 => first_group,
            (Some((next, _)), Some(listed)) if (found.number + 1..=listed.next_segment).contains(&next) => {
                Some(listed.next_group)
            }
            _ => return Err(Refusal::Damaged(format!("the segment after {name} is missing"))),
        };
        let number = u32::try_from(found.number)
            .map_err(|_| Refusal::Damaged(format!("{name} has no such number")))?;
        let before = last.as_ref().map_or(0, |before| before.synced().next);
        let first_group = found.first_group.unwrap_or(before);
        let header = Header {
            salts_records: found.salts_records,
            ..Header::new(found.number, first_group, found.salt)
        };
        let segment = Arc::new(Segment::new(number, header, found.file));
        if found.first_group.is_none() {
            write_header(&segment.file, segment.len, header)?;
            segment.file.sync()?;
        }
        shared.segments.add(segment.clone());
        last_group = index_segment(&shared, &segment, until, &mut losses)?;
        last = Some(segment);
    }
    for file in &unknown {
        check_unknown(&shared.segments, file, &mut losses)?;
    }
    // A new log starts at a random group number, so that no client can write a value that looks like a later group.
    let mut next_group = 1 + (shared.segments.disk.salt() >> 1);
    let (mut end, mut write_first) = (None, None);
    if let Some(segment) = last {
        match rewrite_tail(&segment, last_group.clone()) {
            // Everything is readable, but no group may be appended until the rewrite succeeds.
            Err(e) if is_out_of_space(&e) => write_first = Some(last_group),
            written => written?,
        }
        next_group = segment.synced().next;
        end = Some((segment.clone(), segment.synced().at));
    }
    let mut writer = Writer::new(shared.clone(), end, next_group, write_first)?;
    // Until the report is durable, these files are the only trace of a loss.
    if losses.report(&shared, &mut writer)? {
        unknown.iter().try_for_each(|file| shared.segments.disk.remove(&file.name))?;
    }
    Ok((shared, writer))
}

/// Checks a file that has neither a header nor a hint file. Refuses it if it may be the newest segment. If it may be the oldest, that
/// counts as a loss, since the spare files that compaction frees look the same.
fn check_unknown<D: Disk>(
    segments: &Segments<D>,
    file: &Spare<D::File>,
    losses: &mut Losses,
) -> Result<(), Refusal> {
    let refusal = || Refusal::Damaged(format!("{} has no header", file.name));
    let first = segments.oldest().ok_or_else(refusal)?.first_group;
    let next = segments.first_unsynced();
    if find_group(file, next..next.saturating_add(MISSING_GROUPS_MAX))?.is_some() {
        return Err(refusal());
    }
    if let Some(group) = find_group(file, first.saturating_sub(MISSING_GROUPS_MAX)..first)? {
        losses.add(&file.name, group.next, group.at);
    }
    Ok(())
}

/// Rewrites the last segment's header and last group. If their sync failed, they are in the page cache and marked clean, but may not be on
/// disk. After the next power failure they would leave a gap before all later groups.
///
/// Also erases the head of a group that a crash has torn. The next group may have the same bytes in some sectors, since compaction moves
/// the same records again. If that group were torn too, its sectors could fill the gaps and make the old group look intact.
pub(super) fn rewrite_tail<F: DiskFile>(segment: &Segment<F>, last_group: Range<u64>) -> io::Result<()> {
    let after = segment.len.saturating_sub(last_group.end).min(GROUP_BYTES as u64);
    let mut bytes = vec![0; (last_group.end - last_group.start + after) as usize];
    let group = bytes.len() - after as usize;
    read_around(&segment.file, &mut bytes[..group], last_group.start)?;
    write_header(&segment.file, segment.len, segment.header())?;
    write_around(&segment.file, &bytes, last_group.start, segment.len)?;
    segment.file.sync()
}

/// Indexes a segment from its hint file, and from the groups that the hint file does not cover. Returns the byte range of the last group
/// that it read. `until` is the number of the group after its last.
fn index_segment<D: Disk>(
    shared: &Shared<D>,
    segment: &Segment<D::File>,
    until: Option<u64>,
    losses: &mut Losses,
) -> Result<Range<u64>, Refusal> {
    let note = |key: &[u8], at: u32, len: Option<u32>| {
        let place = len.map(|len| Place { segment: segment.number, at, len });
        let former = shared.index.lock(key).set(key, place);
        segment.count(len.map_or(RECORD_BYTES + key.len(), |len| len as usize), len.is_some());
        former.into_iter().for_each(|former| shared.segments.forget(former));
    };
    let mut from = segment.begin();
    let hints = hint::read(&shared.segments.disk, segment);
    if let Some(hints) = hints.filter(|hints| until.is_none_or(|until| hints.end.next <= until)) {
        hints.records().for_each(|entry| note(entry.key, entry.at, entry.len));
        segment.hinted.store(hints.end.next, Relaxed);
        from = hints.end;
    }
    let mut groups = GroupReader::new(segment, from, until);
    while let Some(group) = groups.next()? {
        for (at, record) in group.records() {
            let len = record.value.as_ref().map(|_| (record.end - at) as u32);
            note(&group.bytes[record.key.clone()], group.at as u32 + at as u32, len);
        }
        if group.has_losses() {
            losses.add(&segment.name, segment.salt, group.at);
        }
    }
    segment.note_synced(End { at: groups.at, next: groups.next });
    segment.used.store(groups.at, Relaxed);
    Ok(groups.last)
}

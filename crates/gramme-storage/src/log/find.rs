//! Finds a log's files at startup, and sorts them into segments and spares.
//!
//! A segment's header is in its first sector, which may be damaged. Its hint file then says where the segment belongs.

use super::disk::{Disk, DiskFile, NEW};
use super::format::{HEADER_BYTES, Header};
use super::group_reader::GroupReader;
use super::hint;
use super::manifest::Listed;
use super::recover::Refusal;
use super::sectors::{is_unreadable, read_around};
use super::segments::{End, FIRST_GROUP_AT, SPARE, Segment, Spare, write_header};
use std::collections::BTreeMap;
use std::io;
use std::ops::RangeBounds;

pub(super) struct Files<F> {
    /// Oldest first.
    pub(super) segments: Vec<SegmentFile<F>>,
    pub(super) spares: Vec<Spare<F>>,
    /// Files with neither a header nor a hint file. They are usually spares, but one may be the oldest or the newest segment.
    pub(super) unknown: Vec<Spare<F>>,
    pub(super) next_name: u64,
}

pub(super) struct SegmentFile<F> {
    pub(super) number: u64,
    /// `None` if the header is damaged. Recovery then derives the number from the previous segment's groups.
    pub(super) first_group: Option<u64>,
    /// If the header is damaged: the number of the first group after those in the hint file.
    end: u64,
    pub(super) salt: u64,
    pub(super) salts_records: bool,
    pub(super) file: Spare<F>,
}

impl<F> SegmentFile<F> {
    fn new(Header { number, first_group, salt, salts_records }: Header, file: Spare<F>) -> SegmentFile<F> {
        SegmentFile { number, first_group: Some(first_group), end: 0, salt, salts_records, file }
    }
}

/// Finds all files of a log, and removes temporary files and other leftovers of a crash.
pub(super) fn find<D: Disk>(disk: &D, listed: &BTreeMap<u64, Listed>) -> Result<Files<D::File>, Refusal> {
    let mut files = Files { segments: Vec::new(), spares: Vec::new(), unknown: Vec::new(), next_name: 1 };
    let mut headless = Vec::new();
    let names = disk.names()?;
    for name in &names {
        let Some(number) = name.strip_suffix(".log").and_then(|number| number.parse::<u64>().ok()) else {
            continue;
        };
        files.next_name = files.next_name.max(number + 1);
        let file = disk.open(name)?;
        let file = Spare { name: name.clone(), len: file.len()?, file };
        let mut header = [0; HEADER_BYTES];
        let read = if file.len < HEADER_BYTES as u64 { Ok(()) } else { file.file.read_at(&mut header, 0) };
        let is_lost = read.as_ref().is_err_and(is_unreadable);
        if !is_lost {
            read?;
        }
        // If the repaired header cannot be written, the next start repairs it again.
        let mend = || Header::mend(&header).inspect(|mended| _ = write_header(&file.file, file.len, *mended));
        let is_blank = !is_lost && header == [0; HEADER_BYTES] && !names.contains(&hint::name_of(name));
        match Header::decode(&header).or_else(mend) {
            Some(Header { number: 0, .. }) => files.spares.push(file),
            Some(header) => files.segments.push(SegmentFile::new(header, file)),
            // A crash interrupted the creation of the file.
            None if is_blank && find_group(&file, ..)?.is_none() => disk.remove(name)?,
            None => headless.push(file),
        }
    }
    for file in headless {
        match hint::read_any(disk, &file.name, file.len) {
            // The neighbours of a segment do not tell its number if there may be a gap between them.
            Some((salt, _)) if listed.contains_key(&salt) => {
                let header = listed[&salt].header;
                // If the header cannot be written, the next start finds it in the manifest again.
                _ = write_header(&file.file, file.len, header);
                files.segments.push(SegmentFile::new(header, file));
            }
            Some((salt, hints)) => {
                let segment = SegmentFile::new(Header::new(0, 0, salt), file);
                files.segments.push(SegmentFile { first_group: None, end: hints.end.next, ..segment });
            }
            None => files.unknown.push(file),
        }
    }
    assign_numbers(&mut files)?;
    let belongs_to_segment =
        |hint: &String| files.segments.iter().any(|segment| hint::name_of(&segment.file.name) == *hint);
    let is_leftover =
        |name: &&String| name.ends_with(NEW) || name.ends_with(".hint") && !belongs_to_segment(name);
    for name in names.iter().filter(is_leftover) {
        disk.remove(name)?;
    }
    Ok(files)
}

/// Sorts the segments, and assigns the missing numbers to those without a header.
fn assign_numbers<F>(files: &mut Files<F>) -> Result<(), Refusal> {
    let segments = &mut files.segments;
    segments.sort_by_key(|segment| (segment.first_group.unwrap_or(segment.end), segment.number));
    let first_intact =
        segments.iter().position(|segment| segment.first_group.is_some()).unwrap_or(segments.len());
    let mut oldest: Vec<SegmentFile<F>> = segments.drain(..first_intact).collect();
    let next = segments.first().map(|next| (next.number, next.first_group));
    if let Some(before) = oldest.pop_if(|before| next.is_some_and(|(_, first)| first == Some(before.end))) {
        segments.insert(0, SegmentFile { number: next.map_or(0, |(next, _)| next - 1), ..before });
        if let Some(lost) = oldest.pop() {
            return Err(Refusal::Damaged(format!("{} has no header", lost.file.name)));
        }
    }
    // The remaining files had been recycled as spares, but a crash undid the removal of their hint files.
    files.unknown.extend(oldest.into_iter().map(|segment| segment.file));
    for at in 1..segments.len() {
        if segments[at].first_group.is_none() {
            segments[at].number = segments[at - 1].number + 1;
        }
    }
    Ok(())
}

/// Returns the offset and number of the first group head with one of these numbers, in a file without a header. Without the salt, its
/// checksum cannot be verified.
pub(super) fn find_group<F: DiskFile>(
    file: &Spare<F>,
    numbers: impl RangeBounds<u64>,
) -> io::Result<Option<End>> {
    let mut header = [0; HEADER_BYTES];
    read_around(&file.file, &mut header[..file.len.min(FIRST_GROUP_AT) as usize], 0)?;
    // A crash may leave the first group of a new file without its header. That is a torn write.
    let from = if header == [0; HEADER_BYTES] { FIRST_GROUP_AT + 1 } else { 0 };
    let segment = Segment::new(0, SPARE, file.clone());
    GroupReader::new(&segment, segment.begin(), None).find_numbered(from, numbers)
}

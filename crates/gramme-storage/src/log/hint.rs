//! Hint files list a segment's keys without its values, so that there is less to read at startup (`docs/format/log.md`).
//!
//! The compaction thread writes the hint file of each segment that has grown. If a key in the segment is damaged later, the hint file still
//! has it. If the hint file is missing, damaged or belongs to an older segment, recovery reads the segment itself.

use super::Shared;
use super::disk::{Append, Disk, DiskFile};
use super::format::{GROUP_BYTES, RECORD_BYTES};
use super::group_reader::GroupReader;
use super::segments::{End, FIRST_GROUP_AT, Segment};
use std::io;
use std::ops::Range;
use xxhash_rust::xxh3::{Xxh3Default, xxh3_64};

const MAGIC: [u8; 8] = *b"GRAMHNT\x01";
/// Magic, salt, the end of the groups, and the number of the next group.
const HEAD_BYTES: usize = 32;
const ENTRY_BYTES: usize = 10;
const SUM_BYTES: usize = 8;
const REMOVED: u32 = u32::MAX;
const BUFFER_BYTES: usize = 64 << 10;

/// A record of a segment, without its value.
pub(super) struct HintEntry<'a> {
    pub(super) key: &'a [u8],
    pub(super) at: u32,
    /// The length of the record, or `None` if the row was removed.
    pub(super) len: Option<u32>,
}

/// The hint file of a segment.
pub(super) struct Hints {
    bytes: Vec<u8>,
    /// The end of the groups that the hint file covers. More may follow in the segment.
    pub(super) end: End,
}

pub(super) fn name_of(segment: &str) -> String {
    segment.replace(".log", ".hint")
}

/// Writes a segment's hint file for the groups up to `end`, which must be durable. The new file extends the previous one, so damage to
/// groups that were already covered does not matter. Returns `false` if the store must first report a loss.
///
/// A hint file can be nearly as large as its segment, so it is never in memory as a whole.
pub(super) fn write<D: Disk>(shared: &Shared<D>, segment: &Segment<D::File>, end: End) -> io::Result<bool> {
    let (disk, name) = (&shared.segments.disk, name_of(&segment.name));
    let (mut former, mut is_former_unusable) = (disk.open(&name).ok(), false);
    loop {
        let is_saved = disk.save_streamed(&name, |append| {
            let mut output = Output { append, buffer: Vec::new(), sum: Xxh3Default::new() };
            output.write(
                &[MAGIC, segment.salt.to_le_bytes(), end.at.to_le_bytes(), end.next.to_le_bytes()].concat(),
            )?;
            let from = match former.take() {
                Some(former) => copy_entries(&former, segment.salt, end, &mut output)?,
                None => Some(segment.begin()),
            };
            is_former_unusable = from.is_none();
            let Some(from) = from else { return Ok(false) };
            let is_complete = add_entries(shared, segment, from..end, &mut output)?;
            output.finish().map(|()| is_complete)
        })?;
        if !is_former_unusable {
            return Ok(is_saved);
        }
    }
}

/// Copies the entries of a segment's previous hint file, and returns where they end. Returns `None` if that file is unusable, which may show
/// only after all were copied.
fn copy_entries(
    former: &impl DiskFile,
    salt: u64,
    end: End,
    output: &mut Output<'_>,
) -> io::Result<Option<End>> {
    let (mut head, mut expected) = ([0; HEAD_BYTES], [0; SUM_BYTES]);
    let sum_at = former.len().unwrap_or(0).saturating_sub(SUM_BYTES as u64);
    if sum_at < HEAD_BYTES as u64
        || former.read_at(&mut head, 0).and(former.read_at(&mut expected, sum_at)).is_err()
    {
        return Ok(None);
    }
    let is_earlier = |&(of, from): &(u64, End)| of == salt && from.next <= end.next && from.at <= end.at;
    let Some((_, from)) = parse_head(&head).filter(is_earlier) else { return Ok(None) };
    let (mut sum, mut piece) = (Xxh3Default::new(), Vec::new());
    sum.update(&head);
    for at in (HEAD_BYTES as u64..sum_at).step_by(BUFFER_BYTES) {
        piece.resize((sum_at - at).min(BUFFER_BYTES as u64) as usize, 0);
        if former.read_at(&mut piece, at).is_err() {
            return Ok(None);
        }
        sum.update(&piece);
        output.write(&piece)?;
    }
    Ok((sum.digest().to_le_bytes() == expected).then_some(from))
}

/// Adds the records of these groups. Returns `false` if the store must first report a loss.
fn add_entries<D: Disk>(
    shared: &Shared<D>,
    segment: &Segment<D::File>,
    range: Range<End>,
    output: &mut Output<'_>,
) -> io::Result<bool> {
    let (mut groups, mut lost) = (GroupReader::synced(segment, range.start, range.end), None);
    while let Some(group) = groups.next()? {
        for (at, record) in group.records() {
            let len = record.value.as_ref().map(|_| (record.end - at) as u32);
            output.add(&group.bytes[record.key.clone()], group.at as u32 + at as u32, len)?;
        }
        if group.has_losses() {
            lost.get_or_insert(group.at);
        }
    }
    let Some(at) = lost else { return Ok(true) };
    // The lost records may include removals, so older versions of their rows could reappear.
    if !shared.ensure_reported(segment.salt, at) {
        return Ok(false);
    }
    // The keys are lost on disk, but the index still knows them.
    let known = shared.index.keys_in_segment(segment.number);
    let mut durable = known.iter().filter(|(_, place)| u64::from(place.at) < range.end.at);
    durable.try_for_each(|(key, place)| output.add(key.as_slice(), place.at, Some(place.len))).map(|()| true)
}

/// A hint file that is being written.
struct Output<'a> {
    append: Append<'a>,
    buffer: Vec<u8>,
    sum: Xxh3Default,
}

impl Output<'_> {
    fn add(&mut self, key: &[u8], at: u32, len: Option<u32>) -> io::Result<()> {
        self.buffer.extend_from_slice(&at.to_le_bytes());
        self.buffer.extend_from_slice(&len.unwrap_or(REMOVED).to_le_bytes());
        self.buffer.extend_from_slice(&(key.len() as u16).to_le_bytes());
        self.write(key)
    }

    fn write(&mut self, bytes: &[u8]) -> io::Result<()> {
        self.buffer.extend_from_slice(bytes);
        if self.buffer.len() >= BUFFER_BYTES {
            self.sum.update(&self.buffer);
            (self.append)(&self.buffer)?;
            self.buffer.clear();
        }
        Ok(())
    }

    fn finish(mut self) -> io::Result<()> {
        self.sum.update(&self.buffer);
        self.buffer.extend_from_slice(&self.sum.digest().to_le_bytes());
        (self.append)(&self.buffer)
    }
}

/// Returns the salt of the segment that a hint file describes, and the end of the groups that it covers.
fn parse_head(bytes: &[u8]) -> Option<(u64, End)> {
    let word = |at: usize| Some(u64::from_le_bytes(bytes.get(at..at + 8)?.try_into().ok()?));
    bytes.starts_with(&MAGIC).then_some((word(8)?, End { at: word(16)?, next: word(24)? }))
}

/// Reads the hint file of a segment; `None` if there is no usable one.
pub(super) fn read<D: Disk>(disk: &D, segment: &Segment<D::File>) -> Option<Hints> {
    let (salt, hints) = read_any(disk, &segment.name, segment.len)?;
    (salt == segment.salt).then_some(hints)
}

/// Reads the hint file for the segment file with this name and length. Also returns the salt of the segment that it describes.
pub(super) fn read_any<D: Disk>(disk: &D, name: &str, segment_len: u64) -> Option<(u64, Hints)> {
    let file = disk.open(&name_of(name)).ok()?;
    let len = usize::try_from(file.len().ok()?).ok()?;
    let mut bytes = vec![0; len];
    file.read_at(&mut bytes, 0).ok()?;
    let body = len.checked_sub(SUM_BYTES).filter(|body| *body >= HEAD_BYTES)?;
    let is_valid = bytes[body..] == xxh3_64(&bytes[..body]).to_le_bytes();
    let (salt, end) = parse_head(&bytes)?;
    bytes.truncate(body);
    let hints = Hints { bytes, end };
    (is_valid && end.at <= segment_len && hints.records().all(|entry| entry.fits_before(end)))
        .then_some((salt, hints))
}

impl HintEntry<'_> {
    /// Whether a record with this key and length fits at its offset, before `end`. The checksum alone does not prove that.
    fn fits_before(&self, end: End) -> bool {
        let (at, least) = (u64::from(self.at), RECORD_BYTES + self.key.len());
        let len = self.len.map_or(least, |len| len as usize);
        at >= FIRST_GROUP_AT + GROUP_BYTES as u64 && len >= least && at + len as u64 <= end.at
    }
}

impl Hints {
    /// Returns the records of the segment, in order.
    pub(super) fn records(&self) -> impl Iterator<Item = HintEntry<'_>> {
        let mut rest = &self.bytes[HEAD_BYTES..];
        std::iter::from_fn(move || {
            let (head, after) = rest.split_at_checked(ENTRY_BYTES)?;
            let number = |at: usize| u32::from_le_bytes([head[at], head[at + 1], head[at + 2], head[at + 3]]);
            let key;
            (key, rest) = after.split_at_checked(usize::from(u16::from_le_bytes([head[8], head[9]])))?;
            Some(HintEntry { key, at: number(0), len: Some(number(4)).filter(|len| *len != REMOVED) })
        })
    }
}

//! The manifest lists a log's segments, so that a gap which compaction has left is not taken for a missing file (`docs/format/log.md`).
//!
//! ```text
//!        0  8  magic "GRAMMAN", version 1
//! each   0  8  number of the segment
//!        8  8  its salt
//!       16  8  number of its first group
//!       24  8  number of the group after its last, unless it is the newest segment
//!       32  8  number of the segment that follows it
//!  last     8  XXH3-64 of all bytes before
//! ```
//! Invariant: both copies are durable before a segment other than the oldest is retired. So either one explains every gap.

use super::disk::{Disk, DiskFile};
use super::format::Header;
use super::segments::Segment;
use std::collections::BTreeMap;
use std::io;
use std::sync::Arc;
use xxhash_rust::xxh3::xxh3_64;

const MAGIC: [u8; 8] = *b"GRAMMAN\x01";
pub(super) const COPIES: [&str; 2] = ["manifest-1", "manifest-2"];
const ENTRY_BYTES: usize = 40;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Listed {
    pub(super) header: Header,
    pub(super) next_group: u64,
    pub(super) next_segment: u64,
}

/// Saves both copies of the manifest of these segments, one of which is about to be retired. They are durable after `sync_names`.
pub(super) fn save<D: Disk>(disk: &D, segments: &[Arc<Segment<D::File>>], retiring: u32) -> io::Result<()> {
    let mut bytes = MAGIC.to_vec();
    for (at, segment) in segments.iter().enumerate() {
        let next = segments[at + 1..].iter().map(|later| later.number).find(|&later| later != retiring);
        let next = next.map_or(u64::from(segment.number) + 1, u64::from);
        let words = [segment.number.into(), segment.salt, segment.first_group, segment.synced().next, next];
        bytes.extend(words.into_iter().flat_map(u64::to_le_bytes));
    }
    bytes.extend(xxh3_64(&bytes).to_le_bytes());
    COPIES.iter().try_for_each(|name| disk.save(name, &bytes))
}

/// Returns the segments that the intact copies list, by their salt. After a crash, one copy may be older than the other.
pub(super) fn read<D: Disk>(disk: &D) -> BTreeMap<u64, Listed> {
    let mut all = Vec::from_iter(COPIES.iter().filter_map(|name| read_copy(disk, name)).flatten());
    all.sort_by_key(|listed| listed.next_segment);
    all.into_iter().map(|listed| (listed.header.salt, listed)).collect()
}

fn read_copy<D: Disk>(disk: &D, name: &str) -> Option<Vec<Listed>> {
    let file = disk.open(name).ok()?;
    let mut bytes = vec![0; usize::try_from(file.len().ok()?).ok()?];
    file.read_at(&mut bytes, 0).ok()?;
    let (body, _) = bytes.split_last_chunk().filter(|(body, sum)| **sum == xxh3_64(body).to_le_bytes())?;
    let listed = |entry: &[u8; ENTRY_BYTES]| {
        let word = |at: usize| u64::from_le_bytes(entry.as_chunks().0[at]);
        let header = Header::new(word(0), word(2), word(1));
        Listed { header, next_group: word(3), next_segment: word(4) }
    };
    Some(body.strip_prefix(&MAGIC)?.as_chunks().0.iter().map(listed).collect())
}

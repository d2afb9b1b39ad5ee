//! Lets WATCH ignore a write that changes nothing, such as SADD of a member that the set has. Such a command must still write, because the
//! member may be on only one disk, or another node may be removing it. Its sibling remembers the tag that WATCH saw before
//! (`docs/format/record.md#writes-that-change-nothing`).

use crate::record::{Record, Sibling, tag_of};
use bytes::Bytes;

/// The name of the metadata entry. A put has it without a value, to say that it changes nothing.
pub const UNCHANGED: &[u8] = b"\0same";

/// Returns the tag that WATCH compares, for a record with this tag and this value.
pub fn tag(record_tag: u64, value: Option<&Sibling>) -> u64 {
    let entry = value.and_then(|value| value.meta(UNCHANGED)?.strip_prefix(&[VERSION]));
    // The entry names its own record, so it is void beside a concurrent write, and in the merge with one.
    let inherited = entry.and_then(|entry| entry.strip_prefix(&record_tag.to_le_bytes())?.try_into().ok());
    inherited.map_or(record_tag, u64::from_le_bytes)
}

/// Completes the entry of a new sibling that replaces `stored`, if its put has one.
pub(crate) fn inherit_tag(stored: &Record, sibling: &mut Sibling) {
    if sibling.meta(UNCHANGED).is_some() {
        let tags = [tag_of([sibling.dot]), tag(stored.tag(), stored.last_written())].map(u64::to_le_bytes);
        sibling.set_meta(UNCHANGED, Some(Bytes::from([&[VERSION], tags.as_flattened()].concat())));
    }
}

pub(crate) fn remove_from(sibling: &mut Sibling) {
    sibling.set_meta(UNCHANGED, None);
}

const VERSION: u8 = 1;

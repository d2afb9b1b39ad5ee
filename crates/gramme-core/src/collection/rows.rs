//! What the rows of elements hold for a record with large collections.
//!
//! The siblings of a collection agree in nearly all elements. So they share the rows: that of a name has its versions in each large
//! sibling, in the order of the record. The last entry also stands for all further siblings. A second sibling thus costs as much as it
//! differs from the first, and so does each change of either.

use super::{Elements, Kind, Version};
use crate::codec::BadBytes;
use crate::limits::ELEMENT_ROW_NAME_BYTES_MAX;
use crate::record::Record;
use alloc::sync::Arc;
use alloc::vec::Vec;
use bytes::Bytes;
use siphasher::sip128::SipHasher24;

/// The versions of one element in each large sibling.
pub type Row = Vec<Vec<Version>>;

/// Returns what stands for a long name in the key of its row: its beginning and its hash. `None` if the name stands there itself.
/// Engines limit their keys, and may keep them all in memory.
pub fn shortened(name: &[u8]) -> Option<Vec<u8>> {
    let hash = || SipHasher24::new().hash(name).as_bytes();
    (name.len() > ELEMENT_ROW_NAME_BYTES_MAX).then(|| [&name[..ELEMENT_ROW_NAME_BYTES_MAX], &hash()].concat())
}

/// Calls `tell` for each row that may change if a record has the collections `after` in place of `before`: with its name and its new
/// entries. A row without entries is gone.
pub fn changed(before: &[&Elements], after: &[&Elements], mut tell: impl FnMut(&Bytes, &[&[Version]])) {
    let none = Elements::new(Kind::Set);
    let mut names: Vec<&Bytes> = Vec::new();
    for at in 0..before.len().max(after.len()) {
        let [old, new] = [before, after].map(|all| all.get(at).or(all.last()).map_or(&none, |it| it));
        names.extend(new.differences(old).map(|(name, ..)| name));
    }
    names.sort();
    names.dedup();
    let mut entries = Vec::new();
    for name in names {
        entries.clear();
        entries.extend(after.iter().map(|elements| elements.versions_of(name)));
        while matches!(entries[..], [.., one, other] if one == other) || matches!(entries[..], [[]]) {
            entries.pop();
        }
        tell(name, &entries);
    }
}

/// Completes a record with summaries from all rows of its elements.
pub fn filled(record: &Record, mut rows: Vec<(Bytes, Row)>) -> Result<Record, BadBytes> {
    rows.sort_by(|one, other| one.0.cmp(&other.0));
    let summaries: Vec<&Arc<Elements>> = record.summaries().map(|(_, summary)| summary).collect();
    let mut all: Vec<Arc<Elements>> = Vec::new();
    let entry = |row: &Row, at: usize| row.get(at).or(row.last()).cloned().unwrap_or_default();
    for (at, summary) in summaries.iter().enumerate() {
        let elements = match all.first().filter(|first| first.kind() == summary.kind()) {
            // So the siblings share in memory, too, what they have in common.
            Some(first) => {
                let mut elements = Elements::clone(first);
                let differing = rows.iter().filter(|(_, row)| row.len() > 1);
                differing.for_each(|(name, row)| elements.put(name, entry(row, at)));
                elements
            }
            None => {
                let held = rows.iter().map(|(name, row)| (name.clone(), entry(row, at)));
                let held = held.filter(|(_, versions)| !versions.is_empty());
                Elements::of(summary.kind(), held.map(|(name, versions)| (name, versions.into())).collect())
            }
        };
        all.push(Arc::new(elements));
    }
    let mut record = record.clone();
    record.complete(|summary| all.iter().find(|elements| ***elements == *summary).cloned());
    if record.summaries().next().is_none() { Ok(record) } else { Err(BadBytes::Checksum) }
}

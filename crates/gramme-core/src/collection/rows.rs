//! How a record's large collections are stored, in one row per element.
//!
//! The siblings of a collection agree in nearly all elements, so they share the rows. An element's row has one entry per large sibling, in
//! the record's order, with the element's versions in that sibling. Trailing duplicates are omitted: the last entry also applies to all
//! further siblings. So a second sibling, or a change to either, costs only the elements that differ.

use super::elements::checksum_of;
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

/// Shortens a long name for use in a row key, to a prefix and a hash. Returns `None` if the name is short enough. Engines limit the length
/// of keys, and may keep them all in memory.
pub fn shortened(name: &[u8]) -> Option<Vec<u8>> {
    let hash = || SipHasher24::new().hash(name).as_bytes();
    (name.len() > ELEMENT_ROW_NAME_BYTES_MAX).then(|| [&name[..ELEMENT_ROW_NAME_BYTES_MAX], &hash()].concat())
}

/// Calls `on_row` with the name and new entries of each row that may change when a record's collections go from `before` to `after`. A row
/// without entries is to be deleted.
pub fn changed(before: &[&Elements], after: &[&Elements], mut on_row: impl FnMut(&Bytes, &[&[Version]])) {
    let none = Elements::new(Kind::Set);
    let mut names: Vec<&Bytes> = Vec::new();
    for at in 0..before.len().max(after.len()) {
        let [old, new] =
            [before, after].map(|all| all.get(at).or(all.last()).map_or(&none, |elements| elements));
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
        on_row(name, &entries);
    }
}

/// Replaces a record's summaries with the elements from all its rows.
pub fn filled(record: &Record, mut rows: Vec<(Bytes, Row)>) -> Result<Record, BadBytes> {
    rows.sort_by(|one, other| one.0.cmp(&other.0));
    let summaries: Vec<&Arc<Elements>> = record.summaries().map(|(_, summary)| summary).collect();
    let mut all: Vec<Arc<Elements>> = Vec::new();
    let entry = |row: &Row, at: usize| row.get(at).or(row.last()).cloned().unwrap_or_default();
    for (at, summary) in summaries.iter().enumerate() {
        let elements = match all.first().filter(|first| first.kind() == summary.kind()) {
            // Cloning lets the siblings share their common elements in memory too.
            Some(first) => {
                let mut elements = Elements::clone(first);
                let differing = rows.iter().filter(|(_, row)| row.len() > 1);
                differing.for_each(|(name, row)| elements.put(name, entry(row, at)));
                elements
            }
            None => {
                let entries = rows.iter().map(|(name, row)| (name.clone(), entry(row, at)));
                let entries = entries.filter(|(_, versions)| !versions.is_empty());
                Elements::from_sorted(
                    summary.kind(),
                    entries.map(|(name, versions)| (name, versions.into())).collect(),
                )
            }
        };
        all.push(Arc::new(elements));
    }
    let mut record = record.clone();
    record.complete(|summary| all.iter().find(|elements| ***elements == *summary).cloned());
    if record.summaries().next().is_none() { Ok(record) } else { Err(BadBytes::Checksum) }
}

/// Compares a record's summaries with its rows, one row at a time, so that the collections need not fit into memory.
pub struct Totals {
    /// For each summary, its checksum minus those of the rows so far.
    remaining: Vec<u64>,
    has_rows: bool,
}

impl Totals {
    pub fn new(record: &Record) -> Totals {
        let of_elements =
            |summary: &Elements| summary.checksum().wrapping_sub(Elements::new(summary.kind()).checksum());
        Totals {
            remaining: record.summaries().map(|(_, summary)| of_elements(summary)).collect(),
            has_rows: false,
        }
    }

    pub fn add(&mut self, name: &[u8], row: &Row) {
        self.has_rows = true;
        for (at, remaining) in self.remaining.iter_mut().enumerate() {
            for version in row.get(at).or(row.last()).into_iter().flatten() {
                *remaining = remaining.wrapping_sub(checksum_of(name, version));
            }
        }
    }

    /// Whether the rows so far are exactly those that the record should have.
    pub fn match_record(&self) -> bool {
        match self.remaining[..] {
            [] => !self.has_rows,
            _ => self.remaining.iter().all(|&remaining| remaining == 0),
        }
    }
}

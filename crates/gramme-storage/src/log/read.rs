//! Reads rows and pages from the log, at the locations that the index gives.

use super::Shared;
use super::disk::{Disk, DiskFile};
use super::format::{RECORD_BYTES, Record, row_bytes, value_in};
use super::index::Place;
use super::sectors::read_around;
use crate::engine::{EngineError, LOSS_ROW, Page, Scan, first_key_after};
use crate::packed::{Detail, HEAD_BYTES_MAX, Head, OUTLINED_FROM, check_len, unpack};
use crate::read_pool::Tables;
use bytes::Bytes;
use std::ops::Bound;

/// The result of reading a record.
enum RecordRead {
    Value(Bytes),
    /// The bytes at that location are not the expected record: it has moved, or is damaged.
    Mismatch(Bytes),
    /// The bytes are not in the page cache, and the caller does not want to wait for the disk.
    NotCached,
}

/// How many times a reader looks up a record that keeps moving.
const LOOKUPS_MAX: usize = 8;

impl<D: Disk> Shared<D> {
    /// Reads a row. If the record does not match, it may have been moved or overwritten, so the key is looked up again. If the index still
    /// points to the same location, the record is damaged. The value is still returned if only the key is damaged.
    pub(super) fn look_up(
        &self,
        key: &[u8],
        bytes_max: usize,
        cached_only: bool,
    ) -> Option<Result<Option<Bytes>, EngineError>> {
        if let Some(report) = self.losses.get().and_then(|losses| losses.unsaved.as_ref())
            && key == LOSS_ROW
        {
            return Some(Ok(Some(report.clone())));
        }
        let unpack = |value: Bytes| {
            check_len(key, &value, value.len(), bytes_max).and_then(|()| unpack(key, value)).map(Some)
        };
        let mut last: Option<(Place, Bytes)> = None;
        for _ in 0..LOOKUPS_MAX {
            let Some(place) = self.index.get(key) else { return Some(Ok(None)) };
            if let Some((_, record)) = last.as_ref().filter(|(before, _)| *before == place) {
                let value = value_in(record, key).map(|value| record.slice(value));
                return Some(value.ok_or_else(|| self.damaged(place)).and_then(unpack));
            }
            let stored_len = row_bytes(place.len as usize).saturating_sub(key.len());
            if stored_len > bytes_max {
                if cached_only {
                    return None;
                }
                let start = self.read_start(key, place);
                if let Some(Err(too_large)) = start.map(|start| check_len(key, &start, stored_len, bytes_max))
                {
                    return Some(Err(too_large));
                }
            }
            match self.read(key, place, cached_only) {
                Ok(RecordRead::Value(value)) => return Some(unpack(value)),
                Ok(RecordRead::NotCached) => return None,
                Ok(RecordRead::Mismatch(record)) => last = Some((place, record)),
                Err(e) => return Some(Err(EngineError::Io(e.to_string()))),
            }
        }
        last.map(|(place, _)| Err(self.damaged(place)))
    }

    fn read_for_scan(&self, key: &[u8], place: Place, detail: Detail) -> Result<Option<Bytes>, EngineError> {
        if let Some(outline) = (detail == Detail::Outlines).then(|| self.read_outline(key, place)).flatten() {
            return Ok(Some(outline));
        }
        match self.read(key, place, false).map_err(|e| EngineError::Io(e.to_string()))? {
            RecordRead::Value(stored) => {
                let head = Head::parse(key, &stored).filter(|_| detail == Detail::Outlines);
                head.and_then(|head| head.outline(&stored)).map_or_else(|| unpack(key, stored), Ok).map(Some)
            }
            _ => Tables::get(self, key),
        }
    }

    /// Returns `None` unless the record is long, and has an intact outline.
    fn read_outline(&self, key: &[u8], place: Place) -> Option<Bytes> {
        let start = self.read_start(key, place)?;
        Head::parse(key, &start)?.outline(&start)
    }

    /// Reads only the start of a long record's value.
    fn read_start(&self, key: &[u8], place: Place) -> Option<[u8; HEAD_BYTES_MAX]> {
        let before_value = RECORD_BYTES + key.len();
        let segment = self
            .segments
            .get(place.segment)
            .filter(|_| place.len as usize > before_value + 2 * HEAD_BYTES_MAX)?;
        let mut start = [0; HEAD_BYTES_MAX];
        segment.file.read_at(&mut start, u64::from(place.at) + before_value as u64).ok()?;
        Some(start)
    }

    fn damaged(&self, place: Place) -> EngineError {
        let name = self.segments.get(place.segment).map_or_else(String::new, |segment| segment.name.clone());
        EngineError::Corrupt(format!("{name}, {} bytes from byte {}", place.len, place.at))
    }

    fn read(&self, key: &[u8], place: Place, cached_only: bool) -> std::io::Result<RecordRead> {
        let Some(segment) = self.segments.get(place.segment) else {
            return Ok(RecordRead::Mismatch(Bytes::new()));
        };
        let mut bytes = vec![0; place.len as usize];
        if !segment.file.read_cached(&mut bytes, u64::from(place.at)) {
            if cached_only {
                return Ok(RecordRead::NotCached);
            }
            read_around(&segment.file, &mut bytes, u64::from(place.at))?;
        }
        let record = Record::read(&bytes, 0, segment.header().record_salt())
            .filter(|record| bytes[record.key.clone()] == *key && record.verifies(&bytes));
        let (value, bytes) = (record.and_then(|record| record.value), Bytes::from(bytes));
        Ok(value.map_or_else(
            || RecordRead::Mismatch(bytes.clone()),
            |value| RecordRead::Value(bytes.slice(value)),
        ))
    }
}

impl<D: Disk> Tables for Shared<D> {
    fn get_within(&self, key: &[u8], bytes_max: usize) -> Result<Option<Bytes>, EngineError> {
        self.look_up(key, bytes_max, false).unwrap_or(Err(EngineError::Closed))
    }

    /// Takes all locations from the index under one lock, so that a page never shows half a batch.
    fn scan(&self, scan: &Scan, detail: Detail) -> Result<Page, EngineError> {
        let from = match &scan.after {
            Some(after) if *after >= scan.prefix => Bound::Excluded(&after[..]),
            _ => Bound::Included(&scan.prefix[..]),
        };
        let end = first_key_after(&scan.prefix);
        let to = end.as_ref().map_or(Bound::Unbounded, |end| Bound::Excluded(&end[..]));
        if matches!((from, &end), (Bound::Excluded(from) | Bound::Included(from), Some(end)) if from >= &end[..])
        {
            return Ok(Page::default());
        }
        let mut found: Vec<(Bytes, Place)> = Vec::new();
        let (mut page, mut bytes) = (Page::default(), 0);
        for (key, place) in self.index.lock(&scan.prefix).range(from, to) {
            if !key.starts_with(&scan.prefix) {
                break;
            }
            if !found.is_empty() && (found.len() >= scan.rows_max || bytes >= scan.bytes_max) {
                page.more = true;
                break;
            }
            bytes += row_bytes(place.len as usize).min(if detail == Detail::Outlines {
                OUTLINED_FROM
            } else {
                usize::MAX
            });
            found.push((Bytes::copy_from_slice(key), place));
        }
        let last = found.last().map(|(key, _)| key.clone());
        // Compressed values take more bytes than the index says.
        let mut bytes = 0;
        for (key, place) in found {
            if !page.rows.is_empty() && bytes >= scan.bytes_max {
                page.more = true;
                break;
            }
            if row_bytes(place.len as usize) == key.len() {
                // A row with an empty value, such as an entry of a list, needs no read.
                page.rows.push((key, Bytes::new()));
                continue;
            }
            match self.read_for_scan(&key, place, detail) {
                Ok(Some(value)) => {
                    bytes += key.len() + value.len();
                    page.rows.push((key, value));
                }
                Ok(None) => {}
                Err(EngineError::Corrupt(_)) => {
                    page.damaged = true;
                    page.damaged_keys.push(key);
                }
                Err(other) => return Err(other),
            }
        }
        // All rows of this page were removed or damaged, but more follow. An empty page would end the scan, so read the next one.
        if let (true, true, Some(last)) = (page.more, page.rows.is_empty(), last) {
            let rest = Tables::scan(self, &Scan { after: Some(last), ..scan.clone() }, detail)?;
            page.damaged_keys.extend(rest.damaged_keys);
            return Ok(Page {
                damaged: rest.damaged || page.damaged,
                damaged_keys: page.damaged_keys,
                ..rest
            });
        }
        Ok(page)
    }
}

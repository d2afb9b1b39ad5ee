//! Reads and checks the rows of one partition of a backup, with only a small part of each file in memory.
//!
//! Each row is checked before it is returned. That no row is missing is known only once the iterator has ended without an error.

use super::manifest::{Manifest, Part, Summary};
use super::open::{FileReader, OpenBackup, Unusable};
use super::write::Tally;
use bytes::Bytes;
use gramme_core::Key;
use gramme_core::backup::{HEAD_BYTES, Rows, decode_head};
use gramme_core::codec::{Reader, decode_record};
use gramme_core::limits::{KEY_BYTES_MAX, RESTORE_BYTES_MAX};

/// A key and its encoded record. In a file of changes, an empty record means that the key is gone.
pub(super) type Row = (Key, Bytes);

/// The rows of a partition with all changes applied, in the order of their keys.
pub(super) struct PartitionRows<'b> {
    /// The full file and then the changes, oldest first, each with its next row.
    files: Vec<(FileRows<'b>, Option<Row>)>,
    /// The rows so far and what they must add up to, if there are changes.
    result: Option<(Tally, &'b Summary)>,
}

impl<'b> PartitionRows<'b> {
    pub(super) fn open(backup: &'b OpenBackup, part: &'b Part) -> Result<PartitionRows<'b>, Unusable> {
        let base = part.file.iter().map(|file| (file, part.base()));
        let changes = part.change_files().iter().map(|change| (&change.file, change.summary.clone()));
        let chunk_bytes = BUFFERED_BYTES / (1 + part.change_files().len());
        let mut rows = PartitionRows { files: Vec::new(), result: None };
        for (name, expected) in base.chain(changes) {
            let reader = RowReader::open(backup, name, chunk_bytes)?;
            let mut file = FileRows { reader, expected, has_changes: !rows.files.is_empty() };
            let head = file.read_head(&backup.manifest, part)?;
            rows.result = part.changes.as_ref().map(|changes| (Tally::new(&head), &changes.result));
            let first = file.next()?;
            rows.files.push((file, first));
        }
        Ok(rows)
    }

    /// Reads a whole partition, and returns the number of its rows.
    pub(super) fn check(backup: &OpenBackup, part: &Part) -> Result<u64, Unusable> {
        PartitionRows::open(backup, part)?.try_fold(0, |count, row| row.map(|_| count + 1))
    }

    fn next_row(&mut self) -> Result<Option<Row>, Unusable> {
        while let Some(key) = self.files.iter().filter_map(|(_, next)| Some(&next.as_ref()?.0)).min().cloned()
        {
            let mut latest = Bytes::new();
            for (file, next) in &mut self.files {
                if let Some((_, record)) = next.take_if(|(next, _)| *next == key) {
                    (latest, *next) = (record, file.next()?);
                }
            }
            if !latest.is_empty() {
                self.result.iter_mut().for_each(|(tally, _)| tally.add(&key, &latest));
                return Ok(Some((key, latest)));
            }
        }
        match self.result.take() {
            Some((tally, expected)) if tally.summary() != *expected => Err(self.files[0]
                .0
                .reader
                .damaged("with its changes applied, it does not have the checksum that the manifest says")),
            _ => Ok(None),
        }
    }
}

impl Iterator for PartitionRows<'_> {
    type Item = Result<Row, Unusable>;

    fn next(&mut self) -> Option<Self::Item> {
        self.next_row().transpose()
    }
}

/// A file that the manifest describes.
struct FileRows<'b> {
    reader: RowReader<'b>,
    expected: Summary,
    has_changes: bool,
}

impl FileRows<'_> {
    fn read_head(&mut self, manifest: &Manifest, part: &Part) -> Result<Bytes, Unusable> {
        let bytes = self.reader.take_header(HEAD_BYTES)?;
        let head = decode_head(&bytes).map_err(|bad| self.reader.damaged(format_args!("its head: {bad}")))?;
        if head.partition.0 != part.partition || head.cluster.to_string() != manifest.cluster {
            return Err(self.reader.damaged(format_args!(
                "it is partition {} of cluster {}, not the one that the manifest names",
                head.partition, head.cluster
            )));
        }
        Ok(bytes)
    }

    fn next(&mut self) -> Result<Option<Row>, Unusable> {
        let Some(row) = self.reader.next(self.has_changes)? else {
            return self.check_summary().map(|()| None);
        };
        // A restore keeps a partition in memory if the manifest says that it is small.
        if self.reader.at > self.expected.bytes {
            return Err(self.reader.damaged(format_args!(
                "it has more than the {} bytes that the manifest says",
                self.expected.bytes
            )));
        }
        Ok(Some(row))
    }

    fn check_summary(&self) -> Result<(), Unusable> {
        let (found, expected) = (self.reader.tally.summary(), &self.expected);
        if (found.records, &found.checksum) == (expected.records, &expected.checksum) {
            return Ok(());
        }
        Err(self.reader.damaged(format_args!(
            "it has {} records and checksum {}, but the manifest says {} and {}",
            found.records, found.checksum, expected.records, expected.checksum
        )))
    }
}

/// Reads a header and then rows from a file.
pub(super) struct RowReader<'b> {
    file: FileReader<'b>,
    unread: Bytes,
    /// The offset of `unread` in the file.
    at: u64,
    /// Whether `unread` reaches the end of the file.
    is_at_end: bool,
    pub(super) tally: Tally,
}

impl<'b> RowReader<'b> {
    pub(super) fn open(
        backup: &'b OpenBackup,
        name: &str,
        chunk_bytes: usize,
    ) -> Result<RowReader<'b>, Unusable> {
        let file = backup.reader(name, chunk_bytes)?;
        Ok(RowReader { file, unread: Bytes::new(), at: 0, is_at_end: false, tally: Tally::default() })
    }

    pub(super) fn damaged(&self, problem: impl std::fmt::Display) -> Unusable {
        self.file.damaged(problem)
    }

    /// Reads until `len` bytes are unread, or the file ends.
    fn fill(&mut self, len: usize) -> Result<(), Unusable> {
        if self.unread.len() >= len || self.is_at_end {
            return Ok(());
        }
        let wanted = STEP_BYTES.max(len - self.unread.len());
        let mut bytes = Vec::with_capacity(self.unread.len() + wanted);
        bytes.extend_from_slice(&self.unread);
        self.file.read(&mut bytes, wanted)?;
        self.is_at_end = bytes.len() < self.unread.len() + wanted;
        self.unread = bytes.into();
        Ok(())
    }

    /// Returns the next byte without taking it.
    pub(super) fn peek(&mut self) -> Result<Option<u8>, Unusable> {
        self.fill(1).map(|()| self.unread.first().copied())
    }

    /// Takes up to `len` bytes.
    pub(super) fn take(&mut self, len: usize) -> Result<Bytes, Unusable> {
        self.fill(len)?;
        let bytes = self.unread.split_to(len.min(self.unread.len()));
        self.at += bytes.len() as u64;
        Ok(bytes)
    }

    pub(super) fn take_header(&mut self, len: usize) -> Result<Bytes, Unusable> {
        let bytes = self.take(len)?;
        if bytes.len() < len {
            return Err(self.damaged(format_args!("it has {} bytes, fewer than its head", bytes.len())));
        }
        self.tally = Tally::new(&bytes);
        Ok(bytes)
    }

    /// Returns the next row, or `None` at the end of the file. Only a file of changes may have empty records.
    pub(super) fn next(&mut self, has_changes: bool) -> Result<Option<Row>, Unusable> {
        self.fill(LENGTHS_BYTES_MAX)?;
        let at = self.at;
        // If the lengths are damaged, the row's parser reports that.
        let bytes = self.take(row_len(&self.unread).unwrap_or(LENGTHS_BYTES_MAX))?;
        let Some(row) = Rows::new(bytes.clone()).next() else { return Ok(None) };
        let (key, encoded) = row.map_err(|bad| self.damaged(format_args!("byte {at}: {}", bad.error)))?;
        self.tally.add_encoded(&bytes);
        if !(has_changes && encoded.is_empty()) {
            let record = decode_record(&encoded)
                .map_err(|bad| self.damaged(format_args!("the record at byte {at}: {bad}")))?;
            if let Some(broken) = record.siblings().iter().find(|sibling| !sibling.verifies()) {
                return Err(
                    self.damaged(format_args!("the value of {} at byte {at} fails its checksum", broken.dot))
                );
            }
        }
        Ok(Some((key, encoded)))
    }
}

/// Returns the size of the row that begins with these bytes, unless no row can have it.
fn row_len(bytes: &[u8]) -> Option<usize> {
    let mut reader = Reader::new(bytes);
    reader.slice().ok()?;
    let record_len = usize::try_from(reader.varint().ok()?).ok().filter(|len| *len <= RESTORE_BYTES_MAX)?;
    Some(reader.position() + record_len + size_of::<u32>())
}

/// How much of all files of a partition is read ahead.
const BUFFERED_BYTES: usize = 4 << 20;
/// How much of that is decrypted or copied at a time.
const STEP_BYTES: usize = 64 << 10;
/// This much of a row includes its key, and the length of its record.
const LENGTHS_BYTES_MAX: usize = 2 * KEY_BYTES_MAX;

//! Writes a file of rows as they arrive, with at most one piece of it in memory.

use super::manifest::Summary;
use super::storage::{PIECE_BYTES, Storage, Upload};
use bytes::Bytes;
use gramme_cli::failure::Failure;
use gramme_core::Key;
use gramme_core::backup::{Head, encode_head, write_row};
use gramme_core::codec::Writer;
use xxhash_rust::xxh3::Xxh3;

fn encode_row(key: &Key, record: &[u8]) -> Bytes {
    let mut row = Writer::with_capacity(key.as_bytes().len() + record.len() + 16);
    write_row(&mut row, key, record);
    row.into_bytes()
}

/// Computes the [`Summary`] of a file from its contents.
#[derive(Default)]
pub(super) struct Tally {
    records: u64,
    bytes: u64,
    hasher: Xxh3,
}

impl Tally {
    pub(super) fn new(head: &[u8]) -> Tally {
        let mut tally = Tally { bytes: head.len() as u64, ..Tally::default() };
        tally.hasher.update(head);
        tally
    }

    pub(super) fn add_encoded(&mut self, row: &[u8]) {
        (self.records, self.bytes) = (self.records + 1, self.bytes + row.len() as u64);
        self.hasher.update(row);
    }

    pub(super) fn add(&mut self, key: &Key, record: &[u8]) {
        self.add_encoded(&encode_row(key, record));
    }

    pub(super) fn summary(&self) -> Summary {
        Summary {
            records: self.records,
            bytes: self.bytes,
            checksum: format!("{:016x}", self.hasher.digest()),
        }
    }
}

/// A new file of a backup. Dropping it leaves nothing behind.
pub(super) struct FileWriter<'s> {
    storage: &'s dyn Storage,
    backup: &'s str,
    name: String,
    piece: Writer,
    upload: Option<Box<dyn Upload + 's>>,
    pub(super) tally: Tally,
}

impl<'s> FileWriter<'s> {
    pub(super) fn new(
        storage: &'s dyn Storage,
        backup: &'s str,
        name: String,
        head: &Head,
    ) -> FileWriter<'s> {
        let (head, mut piece) = (encode_head(head), Writer::new());
        piece.raw(&head);
        FileWriter { storage, backup, name, piece, upload: None, tally: Tally::new(&head) }
    }

    pub(super) fn add(&mut self, key: &Key, record: &[u8]) -> Result<(), Failure> {
        let row = encode_row(key, record);
        self.piece.raw(&row);
        self.tally.add_encoded(&row);
        if self.piece.len() >= PIECE_BYTES {
            let upload = match &mut self.upload {
                Some(upload) => upload,
                none => none.insert(self.storage.upload(self.backup, &self.name)?),
            };
            upload.append(std::mem::take(&mut self.piece).into_bytes())?;
        }
        Ok(())
    }

    /// Returns the file's full name.
    pub(super) fn finish(self) -> Result<String, Failure> {
        match self.upload {
            None => self.storage.write(self.backup, &self.name, self.piece.into_bytes()),
            Some(mut upload) if self.piece.is_empty() => upload.finish(),
            Some(mut upload) => upload.append(self.piece.into_bytes()).and_then(|()| upload.finish()),
        }
    }
}

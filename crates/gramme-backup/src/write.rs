//! Writes the files of a new backup, compressed and then encrypted if it is to be, with at most one piece of each in memory.

use super::dir::BackupDir;
use super::gzip::Encoder;
use super::keys::Keys;
use super::manifest::{Manifest, Summary};
use super::storage::{COMPRESSED, ENCRYPTED, Listing, MANIFEST, PIECE_BYTES, Upload};
use age::stream::StreamWriter;
use bytes::Bytes;
use gramme_cli::failure::Failure;
use gramme_core::Key;
use gramme_core::backup::write_row;
use gramme_core::codec::Writer;
use std::io::{self, Write};
use std::sync::{Mutex, MutexGuard};
use xxhash_rust::xxh3::Xxh3;

/// A backup that has a name, but no manifest yet. Its methods take and return the names of files without [`ENCRYPTED`].
pub(super) struct NewBackup {
    pub(super) backup_dir: BackupDir,
    pub(super) name: String,
    pub(super) keys: Keys,
    /// The stored sizes of its files, and of those that it may share.
    sizes: Mutex<Listing>,
}

impl NewBackup {
    pub(super) fn begin(backup_dir: BackupDir, time: &str, keys: Keys) -> Result<NewBackup, Failure> {
        Ok(NewBackup { name: backup_dir.begin(time)?, backup_dir, keys, sizes: Mutex::default() })
    }

    /// Prepares to add a restore point to a complete backup.
    pub(super) fn reopen(backup_dir: BackupDir, name: &str, keys: Keys) -> NewBackup {
        NewBackup { name: name.to_owned(), backup_dir, keys, sizes: Mutex::default() }
    }

    /// Prepares to share the files of a backup that has the same recipients.
    pub(super) fn build_on(&self, previous: &Manifest) {
        self.sizes().extend(previous.encryption.iter().flat_map(|encryption| encryption.files.clone()));
    }

    /// Makes a file of that backup part of this one, and returns its name for the manifest.
    pub(super) fn share(&self, earlier: &str) -> Result<String, Failure> {
        let earlier = format!("{earlier}{}", self.suffix());
        let bytes = self.sizes().get(&earlier).copied().unwrap_or(0);
        Ok(self.added(self.backup_dir.storage.share(&self.name, &earlier)?, bytes))
    }

    /// Adds a file, and returns its full name.
    pub(super) fn write(&self, file: &str, bytes: &[u8]) -> Result<String, Failure> {
        let mut output = self.create(file)?;
        output.write(bytes).and_then(|()| output.finish())
    }

    pub(super) fn complete(&self, manifest: &Manifest) -> Result<(), Failure> {
        if !self.keys.encrypts() {
            return self.backup_dir.complete(manifest);
        }
        self.write(MANIFEST, &manifest.write()?)?;
        self.backup_dir.complete(&manifest.public(self.keys.recipients(), &self.sizes()))
    }

    fn create(&self, file: &str) -> Result<Output<'_>, Failure> {
        let name = format!("{file}{}", self.suffix());
        let pieces = Pieces { backup: self, name, piece: Vec::new(), upload: None, bytes: 0 };
        if !self.keys.encrypts() {
            return Ok(Output::Plain(pieces));
        }
        Ok(Output::Encrypted(self.keys.encryptor().wrap_output(pieces).map_err(storage_failure)?))
    }

    /// Records the size of a stored file, and returns its name for the manifest.
    fn added(&self, stored: String, bytes: u64) -> String {
        let name = stored.strip_suffix(self.suffix()).unwrap_or(&stored).to_owned();
        self.sizes().insert(stored, bytes);
        name
    }

    fn suffix(&self) -> &'static str {
        if self.keys.encrypts() { ENCRYPTED } else { "" }
    }

    fn sizes(&self) -> MutexGuard<'_, Listing> {
        self.sizes.lock().expect("no thread panics while it has the lock")
    }
}

/// A new file. Dropping it leaves nothing behind.
enum Output<'b> {
    Plain(Pieces<'b>),
    Encrypted(StreamWriter<Pieces<'b>>),
}

impl Output<'_> {
    fn write(&mut self, bytes: &[u8]) -> Result<(), Failure> {
        match self {
            Output::Plain(pieces) => pieces.write_all(bytes),
            Output::Encrypted(stream) => stream.write_all(bytes),
        }
        .map_err(storage_failure)
    }

    fn finish(self) -> Result<String, Failure> {
        match self {
            Output::Plain(pieces) => pieces.finish(),
            Output::Encrypted(stream) => stream.finish().map_err(storage_failure)?.finish(),
        }
    }
}

/// Collects the stored bytes of a file into pieces, and uploads those.
struct Pieces<'b> {
    backup: &'b NewBackup,
    name: String,
    piece: Vec<u8>,
    upload: Option<Box<dyn Upload + 'b>>,
    bytes: u64,
}

impl Pieces<'_> {
    fn upload_piece(&mut self) -> Result<(), Failure> {
        let NewBackup { backup_dir, name: backup, .. } = self.backup;
        let upload = match &mut self.upload {
            Some(upload) => upload,
            none => none.insert(backup_dir.storage.upload(backup, &self.name)?),
        };
        upload.append(std::mem::take(&mut self.piece).into())?;
        self.piece.reserve_exact(PIECE_BYTES);
        Ok(())
    }

    fn finish(self) -> Result<String, Failure> {
        let stored = match self.upload {
            None => self.backup.backup_dir.storage.write(&self.backup.name, &self.name, self.piece.into())?,
            Some(mut upload) => upload.append(self.piece.into()).and_then(|()| upload.finish())?,
        };
        Ok(self.backup.added(stored, self.bytes))
    }
}

impl Write for Pieces<'_> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        if self.piece.len() == PIECE_BYTES && !bytes.is_empty() {
            self.upload_piece().map_err(|failure| io::Error::other(failure.message()))?;
        }
        let len = bytes.len().min(PIECE_BYTES - self.piece.len());
        self.piece.extend_from_slice(&bytes[..len]);
        self.bytes += len as u64;
        Ok(len)
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

/// Unwraps an error of [`Pieces`].
fn storage_failure(error: io::Error) -> Failure {
    Failure::failed(error.to_string())
}

pub(super) fn encode_row(key: &Key, record: &[u8]) -> Bytes {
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

    pub(super) fn checksum(&self) -> u64 {
        self.hasher.digest()
    }

    pub(super) fn summary(&self) -> Summary {
        Summary { records: self.records, bytes: self.bytes, checksum: format!("{:016x}", self.checksum()) }
    }
}

/// A new file of rows. It is created with its first row, so that an empty partition costs no key exchange.
pub(super) struct FileWriter<'b> {
    backup: &'b NewBackup,
    name: String,
    head: Bytes,
    output: Option<Output<'b>>,
    encoder: Encoder,
    pub(super) tally: Tally,
}

impl<'b> FileWriter<'b> {
    pub(super) fn new(backup: &'b NewBackup, name: &str, head: Bytes) -> FileWriter<'b> {
        let name = format!("{name}{COMPRESSED}");
        FileWriter { backup, name, tally: Tally::new(&head), head, output: None, encoder: Encoder::default() }
    }

    pub(super) fn add(&mut self, key: &Key, record: &[u8]) -> Result<(), Failure> {
        let row = encode_row(key, record);
        self.tally.add_encoded(&row);
        self.write(&row)
    }

    /// Appends bytes that the tally does not count.
    pub(super) fn write(&mut self, bytes: &[u8]) -> Result<(), Failure> {
        let mut write =
            |output: &mut Output<'_>, bytes: &[u8]| self.encoder.write(bytes, |member| output.write(member));
        let output = match &mut self.output {
            Some(output) => output,
            none => {
                let output = none.insert(self.backup.create(&self.name)?);
                write(output, &self.head)?;
                output
            }
        };
        write(output, bytes)
    }

    /// Returns the file's full name, and its compressed size.
    pub(super) fn finish(self) -> Result<(String, u64), Failure> {
        let mut output = self.output.expect("only a file with rows is finished");
        let compressed_bytes = self.encoder.finish(|member| output.write(member))?;
        Ok((output.finish()?, compressed_bytes))
    }
}

//! Opens a backup for reading, and decrypts and decompresses its files as needed.
//!
//! Invariant: a missing or wrong key is reported when the backup is opened, so a file that cannot be decrypted later is damaged.

use super::dir::BackupDir;
use super::gzip::{BadMember, Decoder};
use super::keys::Identity;
use super::manifest::Manifest;
use super::storage::{COMPRESSED, ENCRYPTED, MANIFEST, Storage};
use bytes::Bytes;
use gramme_cli::failure::Failure;
use std::fmt::Display;
use std::io::{self, Read};

pub(super) struct OpenBackup {
    pub(super) backup_dir: BackupDir,
    /// Describes the unencrypted files, and names them without [`ENCRYPTED`].
    pub(super) manifest: Manifest,
    /// `None` if the backup is not encrypted.
    identity: Option<Identity>,
}

/// Why a file of a backup cannot be used.
#[derive(Debug)]
pub(super) enum Unusable {
    /// The text names the file.
    Damaged(String),
    /// The storage has failed, which says nothing about the file's contents.
    Unreadable(Failure),
}

impl From<Unusable> for Failure {
    fn from(unusable: Unusable) -> Failure {
        match unusable {
            Unusable::Damaged(problem) => Failure::failed(problem),
            Unusable::Unreadable(failure) => failure,
        }
    }
}

impl OpenBackup {
    pub(super) fn open(
        backup_dir: BackupDir,
        public: Manifest,
        identity: Option<Identity>,
    ) -> Result<OpenBackup, Failure> {
        let Some(encryption) = public.encryption.clone() else {
            return Ok(OpenBackup { backup_dir, manifest: public, identity: None });
        };
        let name = &public.name;
        let recipients = Vec::from_iter(encryption.recipients.iter().cloned()).join(" or ");
        let advice =
            format!("give --identity or GRAMME_BACKUP_IDENTITY a file with the private key of {recipients}");
        match &identity {
            Some(identity) if identity.matches(&encryption.recipients) => {}
            Some(Identity { path, .. }) => {
                let path = path.display();
                return Err(Failure::usage(format!(
                    "backup {name} is not encrypted to any key in {path}: {advice}"
                )));
            }
            None => return Err(Failure::usage(format!("backup {name} is encrypted: {advice}"))),
        }
        let file = format!("{name}/{MANIFEST}");
        let locked = OpenBackup { backup_dir, manifest: public, identity };
        let manifest = Manifest::read(&locked.read(&file)?)
            .map_err(|problem| Failure::failed(format!("{} {problem}", locked.path(&file))))?;
        if manifest.public(encryption.recipients, &encryption.files) != locked.manifest {
            return Err(locked
                .damaged(&file, format_args!("it does not match the {MANIFEST} beside it"))
                .into());
        }
        Ok(OpenBackup { manifest, ..locked })
    }

    pub(super) fn is_encrypted(&self) -> bool {
        self.identity.is_some()
    }

    pub(super) fn stored_name(&self, file: &str) -> String {
        format!("{file}{}", if self.is_encrypted() { ENCRYPTED } else { "" })
    }

    /// Returns a file's full path, for messages.
    pub(super) fn path(&self, file: &str) -> String {
        self.backup_dir.path(&self.stored_name(file))
    }

    pub(super) fn damaged(&self, file: &str, problem: impl Display) -> Unusable {
        Unusable::Damaged(format!("{}: {problem}", self.path(file)))
    }

    /// Reads a whole file that is small.
    pub(super) fn read(&self, file: &str) -> Result<Bytes, Unusable> {
        let mut bytes = Vec::new();
        self.reader(file, SMALL_FILE_CHUNK_BYTES)?.read(&mut bytes, SMALL_FILE_BYTES_MAX + 1)?;
        if bytes.len() > SMALL_FILE_BYTES_MAX {
            return Err(self.damaged(file, format_args!("it has more than {SMALL_FILE_BYTES_MAX} bytes")));
        }
        Ok(bytes.into())
    }

    /// Begins to read a file, which is fetched from the storage in chunks of this size.
    pub(super) fn reader<'b>(&'b self, file: &str, chunk_bytes: usize) -> Result<FileReader<'b>, Unusable> {
        let mut input = self.decrypted(file, chunk_bytes)?;
        if file.ends_with(COMPRESSED) {
            input = Box::new(Decoder::new(input));
        }
        Ok(FileReader { backup: self, file: file.to_owned(), input, at: 0 })
    }

    fn decrypted(&self, file: &str, chunk_bytes: usize) -> Result<Box<dyn Read + Send + '_>, Unusable> {
        let (storage, name) = (&*self.backup_dir.storage, self.stored_name(file));
        let chunk_bytes = chunk_bytes.max(HEADER_BYTES_MAX);
        let mut chunks = Chunks { storage, name, chunk_bytes, unread: Bytes::new(), next_offset: Some(0) };
        let Some(identity) = &self.identity else {
            return Ok(Box::new(chunks));
        };
        chunks.fetch().map_err(|e| self.unusable(file, e, 0))?;
        // The library would buffer a header of any length.
        let has_header = chunks.unread.windows(5).take(HEADER_BYTES_MAX).any(|bytes| bytes == b"\n--- ");
        let decryptor = has_header.then(|| age::Decryptor::new(chunks).ok()).flatten();
        let stream = decryptor.and_then(|decryptor| decryptor.decrypt(identity.keys()).ok());
        let stream = stream.ok_or_else(|| self.damaged(file, "its age header cannot be decrypted"))?;
        Ok(Box::new(stream))
    }

    fn unusable(&self, file: &str, error: io::Error, at: u64) -> Unusable {
        match error.downcast() {
            Ok(FetchError::Missing) => self.damaged(file, "it does not exist"),
            Ok(FetchError::Failed(failure)) => Unusable::Unreadable(failure),
            Err(error) => match error.downcast::<BadMember>() {
                Ok(bad) => self.damaged(file, bad),
                Err(_) => self.damaged(file, format_args!("it cannot be decrypted beyond byte {at}")),
            },
        }
    }
}

/// Reads the unencrypted and uncompressed contents of a file from start to end.
pub(super) struct FileReader<'b> {
    backup: &'b OpenBackup,
    file: String,
    input: Box<dyn Read + Send + 'b>,
    at: u64,
}

impl FileReader<'_> {
    /// Appends up to `len` bytes to the buffer, and fewer only at the end of the file.
    pub(super) fn read(&mut self, buffer: &mut Vec<u8>, len: usize) -> Result<(), Unusable> {
        let before = buffer.len();
        let result = Read::take(&mut self.input, len as u64).read_to_end(buffer);
        self.at += (buffer.len() - before) as u64;
        result.map(drop).map_err(|e| self.backup.unusable(&self.file, e, self.at))
    }

    pub(super) fn damaged(&self, problem: impl Display) -> Unusable {
        self.backup.damaged(&self.file, problem)
    }
}

/// The stored bytes of a file. Its errors wrap a [`FetchError`].
struct Chunks<'s> {
    storage: &'s dyn Storage,
    name: String,
    chunk_bytes: usize,
    unread: Bytes,
    /// `None` once the last chunk has been fetched.
    next_offset: Option<u64>,
}

impl Chunks<'_> {
    fn fetch(&mut self) -> io::Result<()> {
        if let Some(offset) = self.next_offset.filter(|_| self.unread.is_empty()) {
            // Frees the previous chunk first.
            self.unread = Bytes::new();
            let chunk =
                self.storage.read_at(&self.name, offset, self.chunk_bytes).map_err(FetchError::Failed);
            self.unread =
                chunk.and_then(|chunk| chunk.ok_or(FetchError::Missing)).map_err(io::Error::other)?;
            self.next_offset =
                (self.unread.len() >= self.chunk_bytes).then_some(offset + self.unread.len() as u64);
        }
        Ok(())
    }
}

impl Read for Chunks<'_> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        self.fetch()?;
        let bytes = self.unread.split_to(buffer.len().min(self.unread.len()));
        buffer[..bytes.len()].copy_from_slice(&bytes);
        Ok(bytes.len())
    }
}

/// Passes through decryption and decompression, and is then told apart from their own errors.
#[derive(Debug)]
enum FetchError {
    Missing,
    Failed(Failure),
}

impl Display for FetchError {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(match self {
            FetchError::Missing => "the file does not exist",
            FetchError::Failed(failure) => failure.message(),
        })
    }
}

impl std::error::Error for FetchError {}

/// An age header has about 100 bytes for each recipient.
const HEADER_BYTES_MAX: usize = 16 << 10;
const SMALL_FILE_CHUNK_BYTES: usize = 4 << 20;
const SMALL_FILE_BYTES_MAX: usize = 1 << 30;

#[cfg(test)]
mod tests {
    use super::*;
    use crate::dir::tests::in_dir;
    use crate::gzip::tests::{encode, noise};
    use crate::keys::Keys;
    use crate::keys::tests::new_identity;
    use crate::manifest::tests::manifest;
    use crate::write::NewBackup;

    const NAME: &str = "20250101T000000Z";
    const FILE: &str = "20250101T000000Z/p0000.rows";

    /// Stores an encrypted backup whose first file has these contents.
    fn store(contents: &[u8]) -> (tempfile::TempDir, BackupDir, Identity) {
        let (dir, identity) = (tempfile::tempdir().unwrap(), new_identity());
        let backup_dir = in_dir(dir.path());
        let keys = Keys::new(Some(identity.clone()), &[]).unwrap();
        let backup = NewBackup::begin(backup_dir.clone(), NAME, keys).unwrap();
        backup.write("p0000.rows", contents).unwrap();
        backup.write("p0001.rows", b"").unwrap();
        backup.complete(&manifest(NAME)).unwrap();
        (dir, backup_dir, identity)
    }

    fn open(backup_dir: &BackupDir, identity: &Identity) -> Result<OpenBackup, Failure> {
        OpenBackup::open(backup_dir.clone(), backup_dir.manifest(NAME)?, Some(identity.clone()))
    }

    #[test]
    fn an_encrypted_file_that_is_altered_cut_or_extended_is_damaged() {
        let contents = vec![7; 70_000];
        let (dir, backup_dir, identity) = store(&contents);
        let (backup, path) = (open(&backup_dir, &identity).unwrap(), dir.path().join(format!("{FILE}.age")));
        let read = || backup.read(FILE);
        assert_eq!(read().unwrap(), contents);
        let intact = std::fs::read(&path).unwrap();
        let flipped = |at: usize| [&intact[..at], &[intact[at] ^ 1], &intact[at + 1..]].concat();
        let first_block_end = intact.len() - (70_000 - 65_536 + 16);
        for (bytes, expected) in [
            (flipped(40), "header"),
            (Vec::new(), "header"),
            (flipped(1000), "beyond byte 0"),
            (flipped(intact.len() - 1), "beyond byte 65536"),
            (intact[..first_block_end].to_vec(), "beyond byte 65536"),
            ([&intact[..], b"x"].concat(), "beyond byte 65536"),
        ] {
            std::fs::write(&path, bytes).unwrap();
            let Err(Unusable::Damaged(problem)) = read() else { panic!("not damaged: {expected}") };
            assert!(problem.contains("p0000.rows.age") && problem.contains(expected), "{problem}");
        }
    }

    #[test]
    fn a_storage_that_fails_in_the_middle_of_an_encrypted_file_is_not_called_damage() {
        let (dir, backup_dir, identity) = store(&[7; 20_000]);
        let (backup, path) = (open(&backup_dir, &identity).unwrap(), dir.path().join(format!("{FILE}.age")));
        let mut reader = backup.reader(FILE, 1).unwrap();
        std::fs::remove_file(&path).unwrap();
        std::os::unix::fs::symlink(&path, &path).unwrap();
        assert!(matches!(reader.read(&mut Vec::new(), 20_000), Err(Unusable::Unreadable(_))));
    }

    #[test]
    fn a_compressed_file_tells_damage_from_a_storage_that_fails() {
        let (dir, contents) = (tempfile::tempdir().unwrap(), noise(20_000));
        let backup = OpenBackup::open(in_dir(dir.path()), manifest(NAME), None).unwrap();
        let (file, intact) = ("p0000.rows.gz", encode(&contents));
        let path = dir.path().join(file);
        std::fs::write(&path, &intact[..10_000]).unwrap();
        let Err(Unusable::Damaged(problem)) = backup.read(file) else { panic!("not damaged") };
        assert!(problem.ends_with("p0000.rows.gz: the gzip member at byte 0 is cut short"), "{problem}");
        std::fs::write(&path, intact).unwrap();
        assert_eq!(backup.read(file).unwrap(), contents);
        std::fs::remove_file(&path).unwrap();
        std::os::unix::fs::symlink(&path, &path).unwrap();
        assert!(matches!(backup.read(file), Err(Unusable::Unreadable(_))));
    }

    #[test]
    fn a_public_manifest_that_was_altered_is_damaged_and_not_called_a_wrong_key() {
        let (dir, backup_dir, identity) = store(b"");
        let path = dir.path().join(NAME).join(MANIFEST);
        // Anybody can compute the checksum, or leave it out.
        let intact = serde_json::to_string_pretty(&backup_dir.manifest(NAME).unwrap()).unwrap();
        for (old, new, expected) in [
            ("age1", "age2", "is damaged"),
            ("p0001", "p0002", "is damaged"),
            ("\"format\": 3", "\"format\": 1", "is damaged"),
            ("\"cluster\": \"c\"", "\"cluster\": \"d\"", "does not match"),
            ("\"records\": 2", "\"records\": 3", "does not match"),
        ] {
            std::fs::write(&path, intact.replace(old, new)).unwrap();
            let refusal = open(&backup_dir, &identity).err().expect(new);
            assert!(refusal.message().contains(expected), "{refusal:?}");
        }
    }
}

//! What backups need from the place that stores them. Files are named `BACKUP/FILE`. All calls block.

use bytes::Bytes;
use gramme_cli::failure::Failure;
use std::collections::BTreeMap;

/// The name and size of every file.
pub(super) type Listing = BTreeMap<String, u64>;

pub(super) trait Storage: Send + Sync {
    /// Returns the storage's location, for messages.
    fn location(&self) -> String;

    /// Whether new manifests refer to the files of earlier backups, so that a prune must [announce](super::notice) what it deletes.
    fn has_references(&self) -> bool;

    /// Whether a failed read means that the other files cannot be read either, after a wait for each.
    fn is_remote(&self) -> bool;

    /// Lists the files of all backups, finished or not.
    fn list(&self) -> Result<Listing, Failure>;

    /// Lists the files of one backup.
    fn list_backup(&self, backup: &str) -> Result<Listing, Failure>;

    /// Reads a file. Returns `None` only if it does not exist.
    fn read(&self, file: &str) -> Result<Option<Bytes>, Failure>;

    /// Reads up to `len` bytes of a file, and fewer only at its end. Returns `None` only if it does not exist.
    fn read_at(&self, file: &str, offset: u64, len: usize) -> Result<Option<Bytes>, Failure>;

    /// Returns a text that all names of one file have in common.
    fn identity(&self, file: &str) -> String {
        file.to_owned()
    }

    /// Deletes a file, if it exists.
    fn remove(&self, file: &str) -> Result<(), Failure>;

    /// Reserves a name for a new backup. Returns false if it is taken.
    fn claim(&self, backup: &str) -> Result<bool, Failure>;

    /// Durably adds a file to a claimed backup, and returns its full name. A restore point or a history is added to a complete backup, and
    /// gets its name only once it is whole.
    fn write(&self, backup: &str, file: &str, bytes: Bytes) -> Result<String, Failure>;

    /// Begins to add a file that is too large for [`Storage::write`].
    fn upload(&self, backup: &str, file: &str) -> Result<Box<dyn Upload + '_>, Failure>;

    /// Makes an earlier backup's file part of a claimed backup, and returns the name for the manifest.
    fn share(&self, backup: &str, earlier: &str) -> Result<String, Failure>;

    /// Stores the manifest, which atomically makes the backup visible.
    fn publish(&self, backup: &str, manifest: Bytes) -> Result<(), Failure>;

    /// Gives up a claimed backup. `gramme backup prune` deletes whatever this leaves behind.
    fn abandon(&self, backup: &str);
}

/// A file that is written in pieces. It is discarded unless it is finished.
pub(super) trait Upload {
    /// Every piece but the last has [`PIECE_BYTES`].
    fn append(&mut self, piece: Bytes) -> Result<(), Failure>;

    /// Makes the file durable, and returns its full name.
    fn finish(&mut self) -> Result<String, Failure>;
}

/// Returns the part of a whole file that [`Storage::read_at`] asks for.
pub(super) fn range_of(file: &Bytes, offset: u64, len: usize) -> Bytes {
    let start = usize::try_from(offset).unwrap_or(usize::MAX).min(file.len());
    file.slice(start..file.len().min(start + len))
}

/// S3 accepts up to 10,000 parts of at least 5 MiB, so a partition can have 78 GiB.
pub(super) const PIECE_BYTES: usize = 8 << 20;
pub(super) const MANIFEST: &str = "manifest.json";
/// The suffix of a compressed file. It is part of the name in the manifest, and comes before [`ENCRYPTED`].
pub(super) const COMPRESSED: &str = ".gz";
/// The suffix of an encrypted file.
pub(super) const ENCRYPTED: &str = ".age";
/// The suffix of a local directory whose backup is unfinished.
pub(super) const PARTIAL: &str = ".partial";
/// Comes before [`PARTIAL`] once a prune has begun to delete the directory.
pub(super) const PRUNED: &str = ".pruned";
/// The empty object that reserves a name in S3.
pub(super) const STARTED: &str = "started";

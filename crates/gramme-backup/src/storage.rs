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

    /// Lists the files of all backups, finished or not.
    fn list(&self) -> Result<Listing, Failure>;

    /// Reads a file. Returns `None` only if it does not exist.
    fn read(&self, file: &str) -> Result<Option<Bytes>, Failure>;

    /// Deletes a file, if it exists.
    fn remove(&self, file: &str) -> Result<(), Failure>;

    /// Reserves a name for a new backup. Returns false if it is taken.
    fn claim(&self, backup: &str) -> Result<bool, Failure>;

    /// Durably adds a file to a claimed backup, and returns its full name.
    fn write(&self, backup: &str, file: &str, bytes: Bytes) -> Result<String, Failure>;

    /// Makes an earlier backup's file part of a claimed backup, and returns the name for the manifest.
    fn share(&self, backup: &str, earlier: &str) -> Result<String, Failure>;

    /// Stores the manifest, which atomically makes the backup visible.
    fn publish(&self, backup: &str, manifest: Bytes) -> Result<(), Failure>;

    /// Gives up a claimed backup. `gramme backup prune` deletes whatever this leaves behind.
    fn abandon(&self, backup: &str);
}

pub(super) const MANIFEST: &str = "manifest.json";
/// The suffix of a local directory whose backup is unfinished.
pub(super) const PARTIAL: &str = ".partial";
/// Comes before [`PARTIAL`] once a prune has begun to delete the directory.
pub(super) const PRUNED: &str = ".pruned";
/// The empty object that reserves a name in S3.
pub(super) const STARTED: &str = "started";

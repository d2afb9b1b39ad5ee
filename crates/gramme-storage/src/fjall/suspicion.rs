//! The `SUSPECT` file records that the database failed in the background, so that the next open verifies all rows first.

use crate::directory::{OpenError, io_error, sync_directory};
use std::fs::{self, File};
use std::path::Path;

/// Creates the `SUSPECT` file, because the database has failed in the background. An error here is ignored: if a table
/// is damaged, the database will fail again.
pub(crate) fn mark_suspect(path: &Path) {
    let _ = File::create(path.join(SUSPECT)).and_then(|mark| mark.sync_all());
    let _ = sync_directory(path);
}

/// Whether the store failed in the background when it was last open.
pub(crate) fn is_suspect(path: &Path) -> bool {
    path.join(SUSPECT).exists()
}

/// Removes the `SUSPECT` file. Call this only after every row has been read without an error.
pub(crate) fn clear_suspicion(path: &Path) -> Result<(), OpenError> {
    let mark = path.join(SUSPECT);
    fs::remove_file(&mark).map_err(|e| io_error(&mark, &e))
}

const SUSPECT: &str = "SUSPECT";

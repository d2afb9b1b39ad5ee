//! The two steps of a migration that concern the directory. Between them, the store's user opens it and changes its rows.
//!
//! The engines write today's formats as soon as they open a store, so `FORMAT` gets its new version first, and earlier releases refuse the
//! store from then on. The empty file `MIGRATING` is created before that and removed last. It makes the next start finish a migration
//! that was interrupted.

use super::{Directory, Kind, OpenError, io_error, stored_version, sync_directory, write_format};
use std::fs::{self, File};
use std::path::Path;

/// How far the migration of a store has come.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Stage {
    /// The release that wrote the store can still open it.
    Due(Kind),
    /// The store has its new version, but its rows may not have been changed yet.
    Begun,
}

/// Returns `None` if there is nothing to migrate. Changes nothing.
pub fn stage(path: &Path) -> Option<Stage> {
    let version = stored_version(path)?;
    let kind = Kind::from_version(version)?;
    if version < kind.version() {
        Some(Stage::Due(kind))
    } else {
        path.join(MARK).exists().then_some(Stage::Begun)
    }
}

/// Gives a store that is [due](Stage::Due) its new version.
pub fn begin(path: &Path, kind: Kind) -> Result<(), OpenError> {
    let _locked = Directory::lock(path, kind)?;
    // Another process may have migrated or converted it before this one got the lock.
    if stage(path) != Some(Stage::Due(kind)) {
        return Ok(());
    }
    let mark = path.join(MARK);
    File::create(&mark).map_err(|e| io_error(&mark, &e))?;
    sync_directory(path)?;
    write_format(path, kind).map_err(|e| io_error(path, &e))?;
    sync_directory(path)
}

/// Records that the changes of the rows are durable.
pub fn end(path: &Path) -> Result<(), OpenError> {
    let mark = path.join(MARK);
    fs::remove_file(&mark).map_err(|e| io_error(&mark, &e))?;
    sync_directory(path)
}

const MARK: &str = "MIGRATING";

#[cfg(test)]
#[allow(clippy::unwrap_used)] // a test's unwrap is its assertion
mod tests {
    use super::*;
    use crate::directory::format_bytes;

    #[test]
    fn a_store_of_each_earlier_version_opens_only_once_its_migration_has_begun() {
        for (version, kind, migrated) in
            [(1, Kind::Fjall, 5), (2, Kind::Log, 6), (3, Kind::Fjall, 5), (4, Kind::Log, 6)]
        {
            let dir = tempfile::tempdir().unwrap();
            let path = dir.path();
            fs::write(path.join("FORMAT"), format_bytes(version)).unwrap();
            assert!(matches!(Directory::open(path, kind), Err(OpenError::Unmigrated { .. })));
            assert_eq!((stage(path), stored_version(path)), (Some(Stage::Due(kind)), Some(version)));

            begin(path, kind).unwrap();
            assert_eq!((stage(path), stored_version(path)), (Some(Stage::Begun), Some(migrated)));
            Directory::open(path, kind).unwrap();
            end(path).unwrap();
            assert_eq!(stage(path), None);
        }
    }

    #[test]
    fn a_store_that_is_in_use_keeps_its_version() {
        let dir = tempfile::tempdir().unwrap();
        fs::write(dir.path().join("FORMAT"), format_bytes(4)).unwrap();
        let _running = Directory::lock(dir.path(), Kind::Log).unwrap();
        assert!(matches!(begin(dir.path(), Kind::Log), Err(OpenError::InUse { .. })));
        assert_eq!(stored_version(dir.path()), Some(4));
    }

    #[test]
    fn a_new_store_and_one_of_a_newer_release_have_nothing_to_migrate() {
        let dir = tempfile::tempdir().unwrap();
        assert_eq!(stage(dir.path()), None);
        Directory::open(dir.path(), Kind::Log).unwrap();
        assert_eq!(stage(dir.path()), None);
        fs::write(dir.path().join("FORMAT"), format_bytes(7)).unwrap();
        assert_eq!(stage(dir.path()), None);
    }
}

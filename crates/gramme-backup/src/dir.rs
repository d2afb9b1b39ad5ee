//! The backups at one location: their names, their order and their manifests.

use super::local::Local;
use super::location::Location;
use super::manifest::Manifest;
use super::notice::Notices;
use super::s3::S3;
use super::storage::{Listing, MANIFEST, PARTIAL, PRUNED, Storage};
use gramme_cli::failure::Failure;
use gramme_cli::output::counted;
use std::sync::Arc;

/// A directory or an S3 prefix that holds backups.
#[derive(Clone)]
pub(super) struct BackupDir {
    pub(super) storage: Arc<dyn Storage>,
}

impl BackupDir {
    pub(super) fn open(location: &Location) -> Result<BackupDir, Failure> {
        let storage: Arc<dyn Storage> = match location {
            Location::Local(dir) => Arc::new(Local::open(dir)?),
            Location::S3 { bucket, prefix } => Arc::new(S3::open(bucket, prefix)?),
        };
        Ok(BackupDir { storage })
    }

    /// Opens a location, and creates a local directory if it does not exist.
    pub(super) fn create(location: &Location) -> Result<BackupDir, Failure> {
        if let Location::Local(dir) = location {
            gramme_files::private_dir()
                .recursive(true)
                .create(dir)
                .map_err(|e| Failure::io("cannot make", dir, &e))?;
        }
        BackupDir::open(location)
    }

    /// Returns a file's full path, for messages.
    pub(super) fn path(&self, file: &str) -> String {
        format!("{}/{file}", self.storage.location().trim_end_matches('/'))
    }

    /// Returns the newest backup that is wanted. Fails if it might be one whose manifest is damaged.
    pub(super) fn newest_where(
        &self,
        mut is_wanted: impl FnMut(&Manifest) -> bool,
    ) -> Result<Option<Manifest>, Failure> {
        for name in names(&self.storage.list()?).into_iter().rev() {
            if let Some(manifest) = self.manifest_unless_pruned(name)?.filter(&mut is_wanted) {
                return Ok(Some(manifest));
            }
        }
        Ok(None)
    }

    /// Returns a cluster's newest backup, skipping those whose manifests are damaged.
    pub(super) fn newest_readable_of(&self, cluster: &str) -> Result<Option<Manifest>, Failure> {
        for name in names(&self.storage.list()?).into_iter().rev() {
            if let Some(manifest) =
                self.manifest_unless_damaged(name)?.filter(|manifest| manifest.cluster == cluster)
            {
                return Ok(Some(manifest));
            }
        }
        Ok(None)
    }

    /// Returns the time for the name of a new backup: `now`, unless a wrong clock has put it before an existing one. Names must sort by
    /// age, or a restore would take an older backup, and a prune would delete the newest.
    pub(super) fn next_time(&self, now: &str) -> Result<String, Failure> {
        let listing = self.storage.list()?;
        let times = names(&listing).into_iter().filter_map(age).map(|(time, _)| time);
        Ok(times.fold(now, Ord::max).to_owned())
    }

    pub(super) fn manifest(&self, name: &str) -> Result<Manifest, Failure> {
        self.manifest_unless_pruned(name)?.ok_or_else(|| self.no_such_backup(name))
    }

    pub(super) fn no_such_backup(&self, name: &str) -> Failure {
        let dir = self.storage.location();
        Failure::missing(format!(
            "there is no backup {name:?} in {dir}: `gramme backup list {dir}` shows those that are there"
        ))
    }

    /// Reads the manifest of a listed backup, which a prune may have deleted since.
    pub(super) fn manifest_unless_pruned(&self, name: &str) -> Result<Option<Manifest>, Failure> {
        let file = format!("{name}/{MANIFEST}");
        let Some(bytes) = self.storage.read(&file)? else { return Ok(None) };
        Manifest::read(&bytes)
            .map(Some)
            .map_err(|problem| Failure::failed(format!("{} {problem}", self.path(&file))))
    }

    pub(super) fn manifest_unless_damaged(&self, name: &str) -> Result<Option<Manifest>, Failure> {
        let bytes = self.storage.read(&format!("{name}/{MANIFEST}"))?;
        Ok(bytes.and_then(|bytes| Manifest::read(&bytes).ok()))
    }

    /// Says how many files of a backup are missing or have the wrong size, if any.
    pub(super) fn missing_files(&self, listing: &Listing, manifest: &Manifest) -> Option<String> {
        let mut missing = manifest.files().filter(|(file, bytes)| {
            !listing.get(*file).is_some_and(|found| bytes.is_none_or(|bytes| *found == bytes))
        });
        let (first, _) = missing.next()?;
        let count = counted(1 + missing.count() as u64, "file is", "files are");
        Some(format!("{count} missing or of the wrong size, such as {}", self.path(first)))
    }

    /// Begins a backup at this time, and returns its name. If two backups begin within one second, the later one gets a numeric suffix.
    pub(super) fn begin(&self, time: &str) -> Result<String, Failure> {
        let listing = self.storage.list()?;
        // Names must sort by age, so do not reuse the name of a deleted backup if a later one from the same second exists.
        let taken = listing.keys().filter_map(|file| age(file.split_once('/')?.0));
        let last = taken.filter(|(other, _)| *other == time).map(|(_, number)| number).max().unwrap_or(0);
        for number in (last..).skip(1).take(CLAIMS_MAX) {
            let name = if number == 1 { time.to_string() } else { format!("{time}-{number}") };
            if self.storage.claim(&name)? {
                return Ok(name);
            }
        }
        Err(Failure::failed(format!("too many backups began as {}: try again", self.path(time))))
    }

    /// Completes a backup, unless a concurrent prune has deleted one of its files, or is about to.
    pub(super) fn complete(&self, manifest: &Manifest) -> Result<(), Failure> {
        self.storage.publish(&manifest.name, manifest.write()?.into())?;
        // In this order, because a prune removes its notice after the files.
        let notices = Notices::read(self)?;
        if let Some(problem) = self.missing_files(&self.storage.list()?, manifest) {
            self.storage.remove(&format!("{}/{MANIFEST}", manifest.name))?;
            return Err(Failure::failed(format!(
                "files were deleted during the backup ({problem}): create it again"
            )));
        }
        // The manifest stays: the files may yet be spared, and another prune may have kept this backup in place of older ones.
        match manifest.files().find(|(file, _)| notices.contain(file)) {
            Some((file, _)) => Err(Failure::failed(format!(
                "a prune is deleting files that this backup needs, such as {}: create it again",
                self.path(file)
            ))),
            None => Ok(()),
        }
    }
}

/// Returns the names of the finished backups, oldest first.
pub(super) fn names(listing: &Listing) -> Vec<&str> {
    let files = listing.keys().filter_map(|file| file.split_once('/'));
    let finished = files.filter(|(name, file)| *file == MANIFEST && !name.ends_with(PARTIAL));
    let mut names: Vec<&str> = finished.map(|(name, _)| name).collect();
    names.sort_unstable_by_key(|name| age(name).unwrap_or((name, 0)));
    names
}

/// Returns the time in a backup's name, and its number within that second. Returns `None` if Gramme did not choose the name.
pub(super) fn age(name: &str) -> Option<(&str, u64)> {
    let name = name.strip_suffix(PARTIAL).map_or(name, |name| name.trim_end_matches(PRUNED));
    let (time, number) = name.split_once('-').unwrap_or((name, "1"));
    let shape = time.bytes().map(|byte| if byte.is_ascii_digit() { b'0' } else { byte });
    shape.eq(*b"00000000T000000Z").then_some((time, u64::from(number.parse::<u32>().ok()?)))
}

/// Returns the time in a backup's name, in milliseconds.
pub(super) fn time_of(name: &str) -> Option<u64> {
    age(name)?.0.parse::<jiff::Timestamp>().ok()?.as_millisecond().try_into().ok()
}

const CLAIMS_MAX: usize = 100;

#[cfg(test)]
pub(super) mod tests {
    use super::*;
    use crate::manifest::tests::manifest;
    use bytes::Bytes;

    pub(crate) fn in_dir(dir: &std::path::Path) -> BackupDir {
        BackupDir::open(&Location::Local(dir.to_path_buf())).unwrap()
    }

    /// Stores a backup whose second partition is its own, and whose first is that of 2025, as earlier releases did.
    pub(crate) fn store(backup_dir: &BackupDir, time: &str, cluster: &str) {
        let name = backup_dir.begin(time).unwrap();
        for file in ["p0000.rows", "p0001.rows"] {
            backup_dir.storage.write(&name, file, Bytes::new()).unwrap();
        }
        backup_dir.complete(&Manifest { cluster: cluster.to_string(), ..manifest(&name) }).unwrap();
    }

    #[test]
    fn only_finished_backups_are_listed_and_the_newest_is_found() {
        let dir = tempfile::tempdir().unwrap();
        let backup_dir = in_dir(dir.path());
        assert!(backup_dir.newest_where(|_| true).unwrap().is_none());
        for _ in 0..10 {
            store(&backup_dir, "20250101T000000Z", "c");
        }
        backup_dir.begin("20260103T000000Z").unwrap();
        assert_eq!(names(&backup_dir.storage.list().unwrap()).len(), 10);
        let newest = backup_dir.newest_where(|_| true).unwrap().unwrap();
        assert_eq!(newest, manifest("20250101T000000Z-10"));
        assert_eq!((newest.records(), newest.reused()), (2, 1));
    }

    #[test]
    fn a_new_backup_is_the_newest_whatever_the_clocks_said() {
        let dir = tempfile::tempdir().unwrap();
        let backup_dir = in_dir(dir.path());
        store(&backup_dir, "20250101T000000Z", "c");
        store(&backup_dir, "20990101T000000Z", "c");
        store(&backup_dir, &backup_dir.next_time("20260101T000000Z").unwrap(), "c");
        assert_eq!(backup_dir.newest_where(|_| true).unwrap().unwrap().name, "20990101T000000Z-2");
        assert_eq!(backup_dir.next_time("21000101T000000Z").unwrap(), "21000101T000000Z");
    }

    #[test]
    fn a_backup_that_lost_a_file_meanwhile_is_not_completed() {
        let dir = tempfile::tempdir().unwrap();
        let backup_dir = in_dir(dir.path());
        let name = backup_dir.begin("20260101T000000Z").unwrap();
        assert!(backup_dir.complete(&manifest(&name)).unwrap_err().message().contains("2 files are missing"));
        assert!(backup_dir.newest_where(|_| true).unwrap().is_none());
    }

    #[test]
    fn a_local_backup_cannot_be_published_once_a_prune_has_touched_it() {
        let dir = tempfile::tempdir().unwrap();
        let backup_dir = in_dir(dir.path());
        let name = backup_dir.begin("20260101T000000Z").unwrap();
        for file in ["p0000.rows", "p0001.rows"] {
            backup_dir.storage.write(&name, file, Bytes::new()).unwrap();
        }
        backup_dir.storage.remove(&format!("{name}{PARTIAL}/p0000.rows")).unwrap();
        assert!(backup_dir.storage.publish(&name, Bytes::new()).is_err());
        backup_dir.storage.remove(&format!("{name}{PARTIAL}/p0001.rows")).unwrap();
        assert_eq!(std::fs::read_dir(dir.path()).unwrap().count(), 0);
    }

    #[test]
    fn a_damaged_or_newer_manifest_is_refused_with_its_name() {
        let dir = tempfile::tempdir().unwrap();
        let backup_dir = in_dir(dir.path());
        let newer = serde_json::to_string(&Manifest { format: 9, ..manifest("c") }).unwrap();
        for (name, text, expected) in [("a", "{", "damaged"), ("b", "", "damaged"), ("c", &newer, "format 9")]
        {
            std::fs::create_dir(dir.path().join(name)).unwrap();
            std::fs::write(dir.path().join(name).join(MANIFEST), text).unwrap();
            let failure = backup_dir.manifest(name).unwrap_err();
            assert!(failure.message().contains(expected), "{}", failure.message());
        }
        assert!(backup_dir.manifest("d").unwrap_err().message().contains("no backup"));
    }
}

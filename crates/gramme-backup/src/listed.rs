//! The backups of a directory, as far as their manifests and the names and sizes of their files tell. It needs no key.

use super::dir::{BackupDir, age, names, time_of};
use super::history::{self, Writes};
use super::manifest::{Manifest, Moment};
use super::open::Unusable;
use super::points::{Points, is_added_later};
use super::storage::{Listing, MANIFEST, PARTIAL};
use gramme_cli::failure::Failure;
use std::collections::BTreeSet;

pub(super) struct ListedBackup {
    pub(super) name: String,
    /// `None` if it is missing or damaged.
    pub(super) manifest: Option<Manifest>,
    /// Why the backup cannot be restored.
    pub(super) problem: Option<String>,
    pub(super) points: Points,
}

impl ListedBackup {
    /// Returns all that were ever complete, oldest first.
    pub(super) fn all(dir: &BackupDir) -> Result<Vec<ListedBackup>, Failure> {
        let all = ListedBackup::read_all(dir)?;
        // A listing is not atomic, so it can miss a file that a follower has stored before one that it has.
        if all.iter().all(ListedBackup::is_whole) { Ok(all) } else { ListedBackup::read_all(dir) }
    }

    fn read_all(dir: &BackupDir) -> Result<Vec<ListedBackup>, Failure> {
        let listing = dir.storage.list()?;
        let files = listing.keys().filter_map(|file| file.split_once('/'));
        let completed = files.filter(|(name, file)| !name.ends_with(PARTIAL) && is_added_later(file));
        let all = completed.map(|(name, _)| name).chain(names(&listing));
        let sorted = BTreeSet::from_iter(all.map(|name| (age(name).unwrap_or((name, 0)), name)));
        sorted
            .into_iter()
            .filter_map(|(_, name)| ListedBackup::read(dir, &listing, name).transpose())
            .collect()
    }

    /// Returns `None` if the backup was pruned after the listing.
    pub(super) fn read(
        dir: &BackupDir,
        listing: &Listing,
        name: &str,
    ) -> Result<Option<ListedBackup>, Failure> {
        let file = format!("{name}/{MANIFEST}");
        let manifest = match dir.storage.read(&file) {
            Ok(Some(bytes)) => {
                Manifest::read(&bytes).map_err(|problem| format!("{} {problem}", dir.path(&file)))
            }
            Ok(None) if listing.contains_key(&file) => return Ok(None),
            Ok(None) => Err(format!("{} does not exist", dir.path(&file))),
            Err(failure) if dir.storage.is_remote() => return Err(failure),
            Err(failure) => Err(failure.message().to_owned()),
        };
        let (manifest, problem) = match manifest {
            Ok(manifest) => {
                let problem = dir.missing_files(listing, &manifest);
                (Some(manifest), problem)
            }
            Err(problem) => (None, Some(problem)),
        };
        let points = Points::find(listing, name, manifest.as_ref().map(Manifest::moment));
        Ok(Some(ListedBackup { name: name.to_owned(), manifest, problem, points }))
    }

    /// Whether it and all its points can be restored.
    pub(super) fn is_whole(&self) -> bool {
        self.problem.is_none() && self.points.cut_off.is_empty()
    }

    /// Returns the moment of the backup itself.
    pub(super) fn first(&self) -> Moment {
        let named = || Moment { id: 0, time_ms: time_of(&self.name).unwrap_or(0) };
        self.manifest.as_ref().map_or_else(named, Manifest::moment)
    }

    /// Returns the moment of its newest state, whether or not that can be restored.
    pub(super) fn last(&self) -> Moment {
        let restorable = self.points.newest().map(|point| point.snapshot);
        self.points.cut_off.last().copied().or(restorable).unwrap_or_else(|| self.first())
    }

    /// Returns its newest history that is sound, and the state that it belongs to.
    pub(super) fn history(&self, dir: &BackupDir) -> Result<Option<(Moment, Writes)>, Failure> {
        let mut states = self.points.histories.clone();
        for _ in 0..ATTEMPTS_MAX {
            let mut is_replaced = false;
            for &state in &states {
                match history::read(dir, &self.name, state) {
                    Ok(Some(history)) => return Ok(Some((state, history))),
                    Ok(None) => is_replaced = true,
                    Err(Unusable::Unreadable(failure)) if dir.storage.is_remote() => return Err(failure),
                    Err(_) => {}
                }
            }
            if !is_replaced {
                break;
            }
            // A follower has stored another point meanwhile.
            states =
                Points::find(&dir.storage.list_backup(&self.name)?, &self.name, Some(self.first())).histories;
        }
        Ok(None)
    }
}

const ATTEMPTS_MAX: usize = 3;

//! `gramme backup prune`: deletes old backups, and what interrupted backups have left behind.
//!
//! Invariant: manifests are deleted before any other file, and no file that a remaining manifest names is deleted. So every backup that
//! `gramme backup list` shows is intact, wherever the command is interrupted. [`notice`] protects the backups that are being created meanwhile.

mod retention;

pub(super) use retention::Retention;

use super::dir::{BackupDir, age, names};
use super::location::Location;
use super::manifest::Manifest;
use super::no_backup_in;
use super::notice::{self, Notices};
use super::points::{Points, is_added_later};
use super::storage::{COMPRESSED, ENCRYPTED, MANIFEST, STARTED};
use super::times::parse_duration;
use clap::Args;
use gramme_cli::failure::Failure;
use gramme_cli::output::{counted, print_json, print_text};
use gramme_cli::progress::Steps;
use retention::Candidate;
use serde_json::json;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

#[derive(Args)]
pub(super) struct Prune {
    /// The directory of the backups, or s3://BUCKET/PREFIX
    #[arg(value_parser = Location::parser())]
    dir: Location,
    /// How many complete backups of each cluster to keep
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u32).range(1..), required_unless_present = "keep_for")]
    keep: Option<u32>,
    /// Keep what is needed to restore any time that is at most this long ago, such as 7d
    #[arg(long, value_name = "DURATION", value_parser = parse_duration)]
    keep_for: Option<Duration>,
    /// Do not keep the last backup from before the cluster has lost data, although it was never restored
    #[arg(long)]
    give_up_lost: bool,
    /// Only print what would be deleted
    #[arg(long)]
    dry_run: bool,
    /// Print the result as JSON, and no progress
    #[arg(long)]
    json: bool,
}

#[derive(Debug, Default)]
pub(super) struct Plan {
    /// The backups that stay, newest first.
    kept: Vec<String>,
    /// The backups to delete, newest first.
    removed: Vec<String>,
    /// The files to delete, in that order.
    files: Vec<String>,
    /// The notices of killed prunes that are no longer needed.
    obsolete_notices: Vec<String>,
}

impl Prune {
    pub(super) fn run(self) -> Result<(), Failure> {
        let backup_dir = BackupDir::open(&self.dir)?;
        let mut retention = Retention::new(self.keep.unwrap_or(1), self.keep_for);
        retention.keeps_losses = !self.give_up_lost;
        // Another prune may delete all the listed backups, in favour of one that was completed after the listing.
        let mut plans = (0..ATTEMPTS_MAX).map(|_| Plan::make(&backup_dir, &retention));
        let plan = plans.find(|plan| !plan.as_ref().is_ok_and(|plan| plan.kept.is_empty()));
        let mut plan = plan.ok_or_else(|| no_backup_in(&backup_dir))??;
        if !self.dry_run {
            let mut steps = Steps::begin(plan.files.len() as u64, self.json);
            plan.carry_out(&backup_dir, |done| steps.at(done, "deleting files"))?;
            steps.end();
        }
        let Plan { kept, removed, files, .. } = plan;
        if self.json {
            return print_json(
                &json!({ "kept": kept, "removed": removed, "files": files.len(), "dry_run": self.dry_run }),
            );
        }
        let verb = if self.dry_run { "would delete" } else { "deleted" };
        removed.iter().rev().try_for_each(|name| print_text(&format!("{verb} backup {name}")))?;
        print_text(&format!(
            "{verb} {} and {}, keeping {}",
            counted(removed.len() as u64, "backup", "backups"),
            counted(files.len() as u64, "file", "files"),
            counted(kept.len() as u64, "backup", "backups"),
        ))
    }
}

impl Plan {
    /// Decides what to delete. Backups that lack files, or are about to, do not count as kept. Those that somebody has renamed always
    /// stay.
    pub(super) fn make(backup_dir: &BackupDir, retention: &Retention) -> Result<Plan, Failure> {
        // As in `BackupDir::complete`, a backup is safe only by the notices and then the files that are seen after its manifest.
        let listing = backup_dir.storage.list()?;
        let notices = Notices::read(backup_dir)?;
        let mut lasting = backup_dir.storage.list()?;
        let mut plan = Plan { obsolete_notices: notices.obsolete(&lasting), ..Plan::default() };
        lasting.retain(|file, _| !notices.contain(file));

        let mut all = Vec::new();
        for name in names(&listing) {
            let Some(manifest) = read_manifest(backup_dir, name)? else { continue };
            let points = Points::find(&listing, name, Some(manifest.moment()));
            let end_ms = points.newest().map_or(manifest.moment(), |point| point.snapshot).time_ms;
            let is_complete = backup_dir.missing_files(&lasting, &manifest).is_none();
            all.push(Candidate { name: name.to_owned(), manifest, is_complete, end_ms });
        }
        let mut by_cluster = BTreeMap::<&str, Vec<&Candidate>>::new();
        for backup in all.iter().filter(|backup| age(&backup.name).is_some()) {
            by_cluster.entry(&backup.manifest.cluster).or_default().push(backup);
        }
        let verdicts = Vec::from_iter(by_cluster.values().map(|backups| retention.judge(backups)));
        // An unfinished backup may still be running. Its files stay until it is too old to be kept anyway.
        let cutoff = verdicts.iter().filter_map(|verdict| verdict.cutoff).max();
        let mut needed = BTreeSet::new();
        for Candidate { name, manifest, .. } in all.iter().rev() {
            if verdicts.iter().any(|verdict| verdict.removed.contains(&name.as_str())) {
                plan.removed.push(name.clone());
            } else {
                plan.kept.push(name.clone());
                needed.extend(manifest.files().map(|(file, _)| file.to_string()));
            }
        }
        for path in listing.keys().filter(|path| !needed.contains(*path)) {
            let Some((name, file)) = path.split_once('/') else { continue };
            let is_before_loss = verdicts.iter().any(|verdict| verdict.before_losses.contains(&name));
            let is_old = age(name).is_some() && age(name) < cutoff && !is_before_loss;
            if is_old && !plan.kept.iter().any(|kept| kept == name) && is_backup_file(file) {
                plan.files.push(path.clone());
            }
        }
        plan.files.sort_by_key(|file| !file.ends_with(MANIFEST));
        Ok(plan)
    }

    pub(super) fn file_count(&self) -> usize {
        self.files.len()
    }

    /// Deletes the files, and calls `progress` with the number of those that are done.
    pub(super) fn carry_out(
        &mut self,
        backup_dir: &BackupDir,
        mut progress: impl FnMut(u64),
    ) -> Result<(), Failure> {
        let mut own_notice = None;
        if backup_dir.storage.has_references() && !self.files.is_empty() {
            own_notice = Some(notice::post(backup_dir, &self.files)?);
            self.spare_new_backups(backup_dir)?;
        }
        for (done, file) in (0..).zip(&self.files) {
            progress(done);
            backup_dir.storage.remove(file)?;
        }
        own_notice.iter().chain(&self.obsolete_notices).try_for_each(|path| backup_dir.storage.remove(path))
    }

    /// Keeps the files of backups that were completed after the plan was made.
    fn spare_new_backups(&mut self, backup_dir: &BackupDir) -> Result<(), Failure> {
        for name in names(&backup_dir.storage.list()?) {
            let is_known = self.kept.iter().chain(&self.removed).any(|known| known == name);
            if !is_known && let Some(manifest) = read_manifest(backup_dir, name)? {
                let needed: BTreeSet<&str> = manifest.files().map(|(file, _)| file).collect();
                self.files.retain(|file| !needed.contains(file.as_str()));
            }
        }
        Ok(())
    }
}

fn read_manifest(backup_dir: &BackupDir, name: &str) -> Result<Option<Manifest>, Failure> {
    backup_dir.manifest_unless_pruned(name).map_err(|failure| {
        Failure::failed(format!(
            "nothing was deleted, because it is unknown which files backup {name} needs (to give it up, delete its {MANIFEST}): {}",
            failure.message()
        ))
    })
}

/// Whether `gramme backup` writes files with this name.
fn is_backup_file(file: &str) -> bool {
    if is_added_later(file) {
        return true;
    }
    let file = file.strip_suffix(ENCRYPTED).unwrap_or(file);
    let file = file.strip_suffix(COMPRESSED).unwrap_or(file);
    let is_partition = file.starts_with('p')
        && (file.ends_with(".rows") || file.ends_with(".changes"))
        && !file.contains('/');
    is_partition || [MANIFEST, STARTED, "users.json"].contains(&file)
}

const ATTEMPTS_MAX: usize = 3;

#[cfg(test)]
mod tests {
    use super::*;
    use crate::dir::tests::{in_dir, store};
    use bytes::Bytes;

    const NAMES: [&str; 4] = ["20250101T000000Z", "20260102T000000Z", "20260103T000000Z", "20260104T000000Z"];

    fn four_backups() -> (tempfile::TempDir, BackupDir) {
        let dir = tempfile::tempdir().unwrap();
        let backup_dir = in_dir(dir.path());
        NAMES.iter().for_each(|name| store(&backup_dir, name, "c"));
        (dir, backup_dir)
    }

    #[test]
    fn every_listed_backup_is_complete_wherever_a_prune_is_interrupted() {
        let (dir, backup_dir) = four_backups();
        std::fs::write(dir.path().join(NAMES[0]).join("notes.txt"), "not ours").unwrap();
        for time in ["20250601T000000Z", "20260105T000000Z"] {
            let unfinished = backup_dir.begin(time).unwrap();
            for file in ["p0000.rows", "p0001.rows"] {
                backup_dir.storage.write(&unfinished, file, Bytes::new()).unwrap();
            }
        }
        let left = loop {
            let listing = backup_dir.storage.list().unwrap();
            for name in names(&listing) {
                assert_eq!(backup_dir.missing_files(&listing, &backup_dir.manifest(name).unwrap()), None);
            }
            match Plan::make(&backup_dir, &Retention::new(1, None)).unwrap().files.first() {
                Some(file) => backup_dir.storage.remove(file).unwrap(),
                None => break listing.into_keys().collect::<Vec<_>>(),
            }
        };
        let expected = [
            "20250101T000000Z/notes.txt",
            "20250101T000000Z/p0000.rows",
            "20260104T000000Z/manifest.json",
            "20260104T000000Z/p0000.rows",
            "20260104T000000Z/p0001.rows",
            "20260105T000000Z.partial/p0000.rows",
            "20260105T000000Z.partial/p0001.rows",
        ];
        assert_eq!(left, expected);
        assert!(!dir.path().join(NAMES[1]).exists());
    }

    /// Regression test: one of them synced a directory that the other had just removed, and failed.
    #[test]
    fn concurrent_prunes_all_succeed() {
        for _ in 0..30 {
            let (_dir, backup_dir) = four_backups();
            let plans = [(); 4].map(|()| Plan::make(&backup_dir, &Retention::new(1, None)).unwrap());
            std::thread::scope(|scope| {
                for mut plan in plans {
                    let backup_dir = &backup_dir;
                    scope.spawn(move || plan.carry_out(backup_dir, |_| {}).unwrap());
                }
            });
            assert_eq!(names(&backup_dir.storage.list().unwrap()), [NAMES[3]]);
        }
    }

    #[test]
    fn compressed_files_are_pruned_too() {
        for file in ["p0000.rows.gz", "p0000.1.changes.gz", "p0000.rows.gz.age"] {
            assert!(is_backup_file(file), "{file}");
        }
        assert!(!is_backup_file("photos.tar.gz"));
    }

    #[test]
    fn broken_backups_and_those_of_other_clusters_displace_no_good_one() {
        let (_dir, backup_dir) = four_backups();
        backup_dir.storage.remove("20260104T000000Z/p0001.rows").unwrap();
        store(&backup_dir, "20260105T000000Z", "other");
        assert_eq!(Plan::make(&backup_dir, &Retention::new(1, None)).unwrap().removed, [NAMES[1], NAMES[0]]);
    }

    #[test]
    fn nothing_is_deleted_while_a_manifest_cannot_be_read() {
        let (dir, backup_dir) = four_backups();
        std::fs::write(dir.path().join(NAMES[3]).join(MANIFEST), "{").unwrap();
        let refusal = Plan::make(&backup_dir, &Retention::new(1, None)).unwrap_err();
        assert!(refusal.message().contains(NAMES[3]), "{}", refusal.message());
    }
}

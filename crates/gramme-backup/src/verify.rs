//! `gramme backup verify`: reads and checks every byte of the backups and their restore points.

use super::dir::BackupDir;
use super::listed::ListedBackup;
use super::manifest::Part;
use super::open::{OpenBackup, Unusable};
use super::points::file::PointRows;
use super::read::PartitionRows;
use super::{BackupSelector, history, no_backup_in, users};
use clap::Args;
use gramme_cli::failure::Failure;
use gramme_cli::output::{counted, print_json, print_text};
use gramme_cli::progress::Progress;
use serde_json::json;
use std::collections::HashMap;
use xxhash_rust::xxh3::xxh3_128;

#[derive(Args)]
pub(super) struct Verify {
    #[command(flatten)]
    which: BackupSelector,
    /// Only the newest backup, with its restore points
    #[arg(long, conflicts_with = "backup")]
    newest: bool,
    /// Print as JSON
    #[arg(long)]
    json: bool,
}

/// What was found in one backup.
#[derive(Default)]
struct Findings {
    name: String,
    records: u64,
    points: usize,
    damaged: Vec<String>,
    unreadable: Vec<String>,
}

struct Checker<'d> {
    dir: &'d BackupDir,
    progress: Progress,
    records: u64,
    bytes: u64,
    /// The partitions that were sound, with the numbers of their rows. Backups that share one need not read it again.
    sound: HashMap<u128, u64>,
}

impl Verify {
    pub(super) fn run(self) -> Result<(), Failure> {
        let dir = BackupDir::open(&self.which.dir)?;
        let mut backups = ListedBackup::all(&dir)?;
        backups.retain(|backup| self.which.backup.as_ref().is_none_or(|name| *name == backup.name));
        backups.reverse();
        backups.truncate(if self.newest { 1 } else { usize::MAX });
        if backups.is_empty() {
            return Err(self
                .which
                .backup
                .map_or_else(|| no_backup_in(&dir), |name| dir.no_such_backup(&name)));
        }
        let bytes = backups
            .iter()
            .filter_map(|backup| Some(backup.manifest.as_ref()?.bytes()))
            .fold(0, u64::saturating_add);
        let progress = Progress::begin(Some(bytes), self.json);
        let mut checker = Checker { dir: &dir, progress, records: 0, bytes: 0, sound: HashMap::new() };
        let mut all = Vec::new();
        for listed in &backups {
            let open = |manifest| match all.is_empty() {
                true => self.which.unlock(dir.clone(), manifest),
                false => OpenBackup::open(dir.clone(), manifest, self.which.identity.load()?),
            };
            let mut findings = Findings { name: listed.name.clone(), ..Findings::default() };
            match listed.manifest.clone().map(open) {
                Some(Ok(backup)) => checker.check(listed, &backup, &mut findings)?,
                Some(Err(failure)) if all.is_empty() => return Err(failure),
                // It may need a key that the newest backup no longer does.
                Some(Err(failure)) => findings.unreadable.push(failure.message().to_owned()),
                None => findings.damaged.extend(listed.problem.clone()),
            }
            // A follower may have pruned it meanwhile.
            let is_pruned =
                || listed.manifest.is_some() && matches!(dir.manifest_unless_pruned(&listed.name), Ok(None));
            if findings.damaged.is_empty() || all.is_empty() || !is_pruned() {
                all.push(findings);
            }
        }
        checker.progress.end();
        self.report(&all)
    }

    /// `all` begins with the newest backup.
    fn report(&self, all: &[Findings]) -> Result<(), Failure> {
        let (newest, points) = (&all[0], all.iter().map(|findings| findings.points).sum::<usize>());
        if self.json {
            print_json(&json!({
                "backup": newest.name,
                "records": newest.records,
                "backups": Vec::from_iter(all.iter().rev().map(|findings| &findings.name)),
                "points": points,
                "damaged": Vec::from_iter(all.iter().flat_map(|findings| &findings.damaged)),
                "unreadable": Vec::from_iter(all.iter().flat_map(|findings| &findings.unreadable)),
            }))?;
        }
        let mut problems = Vec::new();
        for Findings { name, damaged, unreadable, .. } in all {
            for (verdict, files) in [("is damaged", damaged), ("could not be checked", unreadable)] {
                let count = counted(files.len() as u64, "file", "files");
                problems.extend(
                    (!files.is_empty())
                        .then(|| format!("backup {name} {verdict} in {count}:\n  {}", files.join("\n  "))),
                );
            }
        }
        let subject = match all.len() {
            1 => format!("backup {} is", newest.name),
            count => format!("all {count} backups are"),
        };
        let and_points = match points as u64 {
            0 => String::new(),
            count => format!(" and {}", counted(count, "restore point", "restore points")),
        };
        let records = counted(all.iter().map(|findings| findings.records).sum(), "record", "records");
        match &problems[..] {
            [] if self.json => Ok(()),
            [] => print_text(&format!("{subject} sound: {records}{and_points} read and checked")),
            problems => Err(Failure::failed(problems.join("\n"))),
        }
    }
}

impl Checker<'_> {
    fn check(
        &mut self,
        listed: &ListedBackup,
        backup: &OpenBackup,
        findings: &mut Findings,
    ) -> Result<(), Failure> {
        let points = &listed.points;
        for part in &backup.manifest.parts {
            let identity = identity_of(backup, part);
            let rows =
                self.sound.get(&identity).copied().map_or_else(|| PartitionRows::check(backup, part), Ok);
            self.sound.extend(rows.as_ref().ok().map(|&rows| (identity, rows)));
            self.bytes = self.bytes.saturating_add(part.result().bytes);
            self.add(rows, findings)?;
        }
        for point in &points.restorable {
            self.add(PointRows::check(backup, point), findings)?;
        }
        for &state in &points.histories {
            self.add(history::read(self.dir, &listed.name, state).map(|_| 0), findings)?;
        }
        findings.points = points.restorable.len();
        findings.damaged.extend(points.problem());
        self.add(users::read(backup).map(|_| 0), findings)
    }

    fn add(&mut self, rows: Result<u64, Unusable>, findings: &mut Findings) -> Result<(), Failure> {
        match rows {
            Ok(rows) => (findings.records, self.records) = (findings.records + rows, self.records + rows),
            Err(Unusable::Damaged(problem)) => findings.damaged.push(problem),
            Err(Unusable::Unreadable(failure)) if self.dir.storage.is_remote() => {
                let (name, cause) = (&findings.name, failure.message());
                return Err(Failure::failed(format!("backup {name} could not be checked: {cause}")));
            }
            Err(Unusable::Unreadable(failure)) => findings.unreadable.push(failure.message().to_owned()),
        }
        self.progress.at(self.records, self.bytes);
        Ok(())
    }
}

/// Returns a hash of a partition's files, and of all that the manifest says about their contents.
fn identity_of(backup: &OpenBackup, part: &Part) -> u128 {
    let storage = &backup.backup_dir.storage;
    let files = Vec::from_iter(
        part.files().map(|(file, bytes)| (storage.identity(&backup.stored_name(file)), bytes)),
    );
    let changes = Vec::from_iter(part.change_files().iter().map(|change| &change.summary));
    let described = (&backup.manifest.cluster, part.partition, files, part.base(), changes, part.result());
    xxh3_128(format!("{described:?}").as_bytes())
}

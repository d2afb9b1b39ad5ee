//! `gramme backup verify`: reads and checks every byte of a backup and of its restore points.

use super::open::Unusable;
use super::points::Points;
use super::points::file::PointRows;
use super::read::PartitionRows;
use super::{BackupSelector, users};
use clap::Args;
use gramme_cli::failure::Failure;
use gramme_cli::output::{counted, print_json, print_text};
use gramme_cli::progress::Progress;
use serde_json::json;

#[derive(Args)]
pub(super) struct Verify {
    #[command(flatten)]
    which: BackupSelector,
    /// Print as JSON
    #[arg(long)]
    json: bool,
}

impl Verify {
    pub(super) fn run(self) -> Result<(), Failure> {
        let (backup_dir, manifest) = self.which.find()?;
        let points = Points::find(&backup_dir.storage.list()?, &manifest);
        let backup = self.which.unlock(backup_dir, manifest)?;
        let (manifest, name) = (&backup.manifest, &backup.manifest.name);
        let mut progress = Progress::begin(Some(manifest.bytes()), self.json);
        let (mut records, mut bytes) = (0, 0);
        let (mut damaged, mut unreadable) = (Vec::new(), Vec::new());
        let mut report = |unusable| {
            match unusable {
                Unusable::Damaged(problem) => damaged.push(problem),
                Unusable::Unreadable(failure) if backup.backup_dir.storage.is_remote() => {
                    return Err(Failure::failed(format!(
                        "backup {name} could not be checked: {}",
                        failure.message()
                    )));
                }
                Unusable::Unreadable(failure) => unreadable.push(failure.message().to_owned()),
            }
            Ok(())
        };
        for part in &manifest.parts {
            PartitionRows::check(&backup, part).map(|rows| records += rows).or_else(&mut report)?;
            bytes += part.result().bytes;
            progress.at(records, bytes);
        }
        for point in &points.restorable {
            PointRows::check(&backup, point).map(|rows| records += rows).or_else(&mut report)?;
            progress.at(records, bytes);
        }
        points.problem().into_iter().try_for_each(|problem| report(Unusable::Damaged(problem)))?;
        progress.end();
        users::read(&backup).map(drop).or_else(&mut report)?;
        if self.json {
            print_json(
                &json!({ "backup": name, "records": records, "points": points.restorable.len(), "damaged": damaged, "unreadable": unreadable }),
            )?;
        }
        let sentence = |verdict: &str, files: &[String]| {
            let count = counted(files.len() as u64, "file", "files");
            (!files.is_empty())
                .then(|| format!("backup {name} {verdict} in {count}:\n  {}", files.join("\n  ")))
        };
        let problems = [sentence("is damaged", &damaged), sentence("could not be checked", &unreadable)];
        let and_points = match points.restorable.len() as u64 {
            0 => String::new(),
            count => format!(" and {}", counted(count, "restore point", "restore points")),
        };
        match &Vec::from_iter(problems.into_iter().flatten())[..] {
            [] if self.json => Ok(()),
            [] => print_text(&format!(
                "backup {name} is sound: {}{and_points} read and checked",
                counted(records, "record", "records")
            )),
            problems => Err(Failure::failed(problems.join("\n"))),
        }
    }
}

//! `gramme backup verify`: reads and checks every byte of a backup.

use super::read::{PartitionRows, Unusable};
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
        let (backup_dir, manifest) = self.which.open()?;
        let mut progress = Progress::begin(Some(manifest.bytes()), self.json);
        let (mut records, mut bytes) = (0, 0);
        let mut damaged = Vec::new();
        let unchecked = |failure: &Failure| {
            Failure::failed(format!("backup {} could not be checked: {}", manifest.name, failure.message()))
        };
        for part in &manifest.parts {
            match PartitionRows::check(&backup_dir, &manifest, part) {
                Ok(rows) => records += rows,
                Err(Unusable::Damaged(problem)) => damaged.push(problem),
                Err(Unusable::Unreadable(failure)) => return Err(unchecked(&failure)),
            }
            bytes += part.result().bytes;
            progress.at(records, bytes);
        }
        progress.end();
        if let Some(users) = &manifest.users {
            backup_dir.storage.read(&users.file).map_err(|failure| unchecked(&failure))?;
        }
        if let Err(failure) = users::read(&backup_dir, &manifest) {
            damaged.push(failure.message().to_string());
        }
        if self.json {
            print_json(&json!({ "backup": manifest.name, "records": records, "damaged": damaged }))?;
        }
        match &damaged[..] {
            [] if self.json => Ok(()),
            [] => print_text(&format!(
                "backup {} is sound: {} read and checked",
                manifest.name,
                counted(records, "record", "records")
            )),
            several => Err(Failure::failed(format!(
                "backup {} is damaged in {}:\n  {}",
                manifest.name,
                counted(several.len() as u64, "file", "files"),
                several.join("\n  ")
            ))),
        }
    }
}

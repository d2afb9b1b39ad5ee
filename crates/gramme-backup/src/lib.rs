//! `gramme backup` copies the records of a running cluster to a directory or to S3, and `gramme restore` restores them.
//!
//! Each backup is a directory with a manifest, and one file for each partition that has records. A later backup checks the earlier files,
//! hard-links them, and adds a file with the records that differ. If a partition has had no writes, it is not read from the cluster again.
//! Records are complete, with siblings, clocks and tombstones, so a restore merges them and never replaces newer data. A backup also has
//! the bucket settings, and the users with the hashes of their tokens.
//!
//! A backup is read from a snapshot if the cluster can take one. `gramme backup follow` then adds restore points to it. Both are
//! *states*, and the [`timeline`] puts them in order.
//!
//! The files of records are compressed with gzip.
//! An encrypted backup has the same files in the age format, and a public manifest that is enough to list and prune it.
//!
//! Invariant: a backup with a manifest and without the suffix `.partial` is complete. A local one needs no file of another backup.
#![forbid(unsafe_code)]

mod create;
mod dir;
mod follow;
mod gzip;
mod history;
mod job;
mod keys;
mod list;
mod listed;
mod local;
mod location;
mod manifest;
mod metrics;
mod notice;
mod open;
mod points;
mod prune;
#[cfg(test)]
mod races;
mod read;
mod restore;
mod s3;
mod save;
mod source;
mod storage;
mod timeline;
mod times;
mod upload;
mod users;
mod verify;
mod write;

pub use restore::Restore;

use clap::{Args, Subcommand};
use dir::BackupDir;
use gramme_api::status::Status;
use gramme_cli::api::parse;
use gramme_cli::failure::Failure;
use gramme_cli::output::remark;
use gramme_client::Client;
use keys::IdentityFlag;
use location::Location;
use manifest::Manifest;
use open::OpenBackup;

#[derive(Args)]
#[command(
    after_help = "Examples:\n  gramme backup create /backups/shop\n  gramme backup list /backups/shop\n  gramme backup verify /backups/shop\n  gramme restore /backups/shop"
)]
pub struct Backup {
    #[command(subcommand)]
    action: Action,
}

#[derive(Subcommand)]
enum Action {
    /// Copy the records of a running cluster into a directory or an S3 bucket
    #[command(
        after_help = "Examples:\n  gramme backup create /backups/shop\n  gramme backup create s3://backups/shop --identity backup.key\n\nA later backup stores only the records that changed, and the deletes. Delete old backups with `gramme backup prune`. With --identity or --recipient, the backup is encrypted; S3 needs one of them, or --unencrypted. For S3, also set AWS_REGION or AWS_ENDPOINT_URL, and use a role, or AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY."
    )]
    Create(create::Create),
    /// Store a restore point every minute, until it is stopped
    #[command(
        after_help = "Examples:\n  gramme backup follow /backups/shop --keep-for 7d\n  gramme backup follow s3://backups/shop --every 30s --identity backup.key\n\nIt begins with a backup, and then stores only what has changed. After a restart it continues where it was. Go back to a point with `gramme restore --at`."
    )]
    Follow(follow::Follow),
    /// Show the backups and restore points in a directory, and which of them lack files
    #[command(after_help = "Example:\n  gramme backup list /backups/shop")]
    List(list::List),
    /// Read all backups and restore points, and report damaged files
    #[command(
        after_help = "Examples:\n  gramme backup verify /backups/shop\n  gramme backup verify /backups/shop --newest"
    )]
    Verify(verify::Verify),
    /// Delete all but the newest backups
    #[command(
        after_help = "Examples:\n  gramme backup prune /backups/shop --keep 30 --dry-run\n  gramme backup prune /backups/shop --keep 30\n  gramme backup prune /backups/shop --keep-for 7d\n\nFiles that the remaining backups need are kept. It is safe to interrupt and repeat, and to run during a backup."
    )]
    Prune(prune::Prune),
}

impl Backup {
    pub fn run(self) -> Result<(), Failure> {
        match self.action {
            Action::Create(create) => create.run(),
            Action::Follow(follow) => follow.run(),
            Action::List(list) => list.run(),
            Action::Verify(verify) => verify.run(),
            Action::Prune(prune) => prune.run(),
        }
    }
}

/// A backup in a directory of backups.
#[derive(Args, Clone, Debug)]
struct BackupSelector {
    /// The directory of the backups, or s3://BUCKET/PREFIX
    #[arg(value_parser = Location::parser())]
    dir: Location,
    /// Only the backup with this name; a restore also takes the exact time of a restore point
    #[arg(long, value_name = "NAME")]
    backup: Option<String>,
    #[command(flatten)]
    identity: IdentityFlag,
}

impl BackupSelector {
    /// Opens a backup with the user's identity.
    fn unlock(&self, backup_dir: BackupDir, manifest: Manifest) -> Result<OpenBackup, Failure> {
        let identity = self.identity.load()?;
        if identity.is_some() && manifest.encryption.is_none() {
            remark(&format!("Backup {} is not encrypted.", manifest.name));
        }
        OpenBackup::open(backup_dir, manifest, identity)
    }
}

/// Returns the cluster's status if the user may back up and restore records. Otherwise the error names the missing permission.
async fn status(client: &Client) -> Result<Status, Failure> {
    // Listing the users needs the same permission: admin.
    match client.users().await {
        Err(error) if error.status() == Some(FORBIDDEN) => Err(error.into()),
        _ => parse(&client.status().await?),
    }
}

fn no_backup_in(backup_dir: &BackupDir) -> Failure {
    let dir = backup_dir.storage.location();
    Failure::missing(format!(
        "there is no complete backup in {dir}: create one with `gramme backup create {dir}`"
    ))
}

/// The HTTP status for a user who lacks a permission.
const FORBIDDEN: u16 = 403;

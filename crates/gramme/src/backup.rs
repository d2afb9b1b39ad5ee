//! `gramme backup`: copies the records of a running cluster to a directory. `gramme restore` gives them back.
//!
//! Each backup is a directory with a manifest, and one file for each partition that has records. If nothing was written
//! in a partition since the last backup, the command does not read the partition again: it checks the earlier file, and
//! makes a hard link to it. Records are complete, with siblings, clocks and tombstones. So a restore merges them, and never
//! replaces newer data. A backup also has the settings of buckets, and the users with the hashes of their tokens.
//!
//! Invariant: a backup without the suffix `.partial` is complete, and needs no file of another backup.

mod create;
mod list;
mod manifest;
mod restore;
mod users;
mod verify;

pub(crate) use restore::{Restore, retryable};

use crate::support::failure::Failure;
use clap::{Args, Subcommand};
use gramme_client::Client;
use manifest::{Manifest, Shelf};
use serde_json::Value as Json;
use std::path::{Path, PathBuf};

#[derive(Args)]
#[command(
    after_help = "Examples:\n  gramme backup create /backups/shop\n  gramme backup list /backups/shop\n  gramme backup verify /backups/shop\n  gramme restore /backups/shop"
)]
pub(crate) struct Backup {
    #[command(subcommand)]
    action: Action,
}

#[derive(Subcommand)]
enum Action {
    /// Copy the cluster's records into a directory while it serves
    #[command(
        after_help = "Example:\n  gramme backup create /backups/shop\n\nThe second backup into a directory reads only partitions in which something was written, or\nwhose earlier file is missing or damaged. It shares the other files by hard links, so you can\ndelete any backup without harming the others. The directory must be local or mounted."
    )]
    Create(create::Create),
    /// Show the backups in a directory, and which of them lack files
    #[command(after_help = "Example:\n  gramme backup list /backups/shop")]
    List(list::List),
    /// Read a backup to its end, and name damaged parts
    #[command(after_help = "Example:\n  gramme backup verify /backups/shop --backup 20261122T080000Z")]
    Verify(verify::Verify),
}

impl Backup {
    pub(crate) fn run(self) -> Result<(), Failure> {
        match self.action {
            Action::Create(create) => create.run(),
            Action::List(list) => list.run(),
            Action::Verify(verify) => verify.run(),
        }
    }
}

/// A backup in a directory of backups.
#[derive(Args, Clone, Debug)]
struct Which {
    /// The directory of the backups
    dir: PathBuf,
    /// The backup's name [default: the newest]
    #[arg(long, value_name = "NAME")]
    backup: Option<String>,
}

impl Which {
    /// Opens the backup that the user named, or the newest one.
    fn open(&self) -> Result<(Shelf, Manifest), Failure> {
        let shelf = Shelf::open(&self.dir)?;
        let manifest = match &self.backup {
            Some(name) => shelf.manifest(name)?,
            None => shelf.newest()?.ok_or_else(|| nothing_in(&self.dir))?,
        };
        Ok((shelf, manifest))
    }
}

/// Returns the status of the cluster, for a user who may copy and restore records. Others hear which right they lack.
async fn status(client: &Client) -> Result<Json, Failure> {
    // Only administrators may see the users, too.
    match client.users().await {
        Err(error) if error.status() == Some(FORBIDDEN) => Err(error.into()),
        _ => Ok(client.status().await?),
    }
}

fn nothing_in(dir: &Path) -> Failure {
    Failure::missing(format!(
        "there is no complete backup in {}: make one with `gramme backup create {}`",
        dir.display(),
        dir.display()
    ))
}

/// The status of an answer to a user who lacks a right.
const FORBIDDEN: u16 = 403;

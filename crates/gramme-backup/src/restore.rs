//! `gramme restore`: writes the records of a backup to a cluster.
//!
//! In the cluster that the backup came from, and in any region that it has been linked with, nodes merge the records like late copies of the
//! original writes, sent with an empty frontier. So values that were overwritten or deleted after the backup do not come back, and a second
//! restore changes nothing.
//!
//! In any other cluster the records' dots mean nothing, so `--anew` stores their values as new writes, to keys that have no value.
//!
//! `--overwrite` undoes a bad deployment: it replaces the current values with those of the backup, as new writes. It needs `--yes`, and
//! otherwise only prints how many keys would change.

use super::BackupSelector;
use super::manifest::Manifest;
use super::read::PartitionRows;
use super::upload::Upload;
use super::users::{self, RestoredUsers};
use clap::Args;
use gramme_api::regions::{Link, Region};
use gramme_api::restore::RestoreReport;
use gramme_api::settings::{Bucket, Buckets};
use gramme_api::status::Status;
use gramme_cli::api::parse;
use gramme_cli::failure::Failure;
use gramme_cli::keys::{Notation, key_name, readable};
use gramme_cli::nodes::Nodes;
use gramme_cli::output::{counted, grouped, print_json, print_text, remark};
use gramme_cli::progress::Progress;
use gramme_client::{Back, Client, Restoring};
use gramme_core::Key;
use gramme_core::backup::write_row;
use gramme_core::codec::Writer;
use serde_json::json;
use std::ffi::OsString;

#[derive(Args)]
#[command(
    after_help = "Examples:\n  gramme restore /backups/shop\n  gramme restore /backups/shop --backup 20261122T080000Z --bucket carts\n  gramme restore /backups/shop --anew --node http://other:7400\n  gramme restore /backups/shop --overwrite --bucket carts --prefix user/\n  gramme restore /backups/shop --overwrite --bucket carts --prefix user/ --yes\n\nWithout --anew or --overwrite nothing comes back that was overwritten or deleted since the backup."
)]
pub struct Restore {
    #[command(flatten)]
    which: BackupSelector,
    /// Only this bucket; repeat it for more [default: all]
    #[arg(long, value_name = "NAME")]
    bucket: Vec<String>,
    /// Only keys with this prefix
    #[arg(long, value_name = "PREFIX", requires = "bucket")]
    prefix: Option<OsString>,
    /// Only this key
    #[arg(long, requires = "bucket", conflicts_with = "prefix")]
    key: Option<OsString>,
    #[command(flatten)]
    notation: Notation,
    /// Store the values as new writes, in keys that have no value. Use this for another cluster, or to bring back deleted values
    #[arg(long)]
    anew: bool,
    /// Overwrite the current values, to undo later writes; without --yes, only print how many keys would change
    #[arg(long, conflicts_with = "anew")]
    overwrite: bool,
    /// Confirm --overwrite
    #[arg(long, requires = "overwrite")]
    yes: bool,
    /// Print the result as JSON, and no progress
    #[arg(long)]
    json: bool,
    #[command(flatten)]
    nodes: Nodes,
}

/// How many rows were read, stored, changed, skipped and refused.
#[derive(Default)]
struct Count {
    read: u64,
    stored: u64,
    changed: u64,
    kept: u64,
    failed: u64,
    reasons: Vec<String>,
}

impl Restore {
    pub fn run(self) -> Result<(), Failure> {
        self.nodes.clone().with_client(|client| async move { self.restore(&client).await })
    }

    async fn restore(self, client: &Client) -> Result<(), Failure> {
        let status = super::status(client).await?;
        let backup = self.which.open_preferring(|backup| is_own(&status, backup))?;
        let manifest = &backup.manifest;
        self.check(&status, manifest)?;
        let mode = self.mode();
        // Restore users first, because a cluster without users may be open to everybody.
        let mut restored = RestoredUsers::default();
        if mode != Back::Look {
            restored = users::restore(client, &self.nodes, &backup, self.bucket.is_empty()).await?;
            self.settings(client, manifest).await?;
        }
        let mut upload = Upload::new(client, Restoring::begin(mode)?, self.json);
        let mut progress = Progress::begin(Some(manifest.bytes()), self.json);
        let mut count = Count::default();
        let mut bytes = 0;
        // A chunk may span several partitions, because each request adds a line to the audit log.
        let mut chunk = Writer::new();
        for part in &manifest.parts {
            // Nothing of a damaged partition is restored. So a large one is read twice.
            let mut rows: Box<dyn Iterator<Item = _>> = Box::new(PartitionRows::open(&backup, part)?);
            if part.files_bytes() <= IN_MEMORY_BYTES_MAX {
                rows = Box::new(rows.collect::<Result<Vec<_>, _>>()?.into_iter().map(Ok));
            } else {
                PartitionRows::check(&backup, part)?;
            }
            for row in rows {
                let (key, record) = row?;
                if !self.is_selected(&key) {
                    continue;
                }
                write_row(&mut chunk, &key, &record);
                count.read += 1;
                if chunk.len() >= CHUNK_BYTES {
                    upload.send(std::mem::take(&mut chunk).into_bytes(), |report| count.add(report)).await?;
                    progress.at(count.read, bytes);
                }
            }
            bytes += part.result().bytes;
            progress.at(count.read, bytes);
        }
        upload.send(chunk.into_bytes(), |report| count.add(report)).await?;
        upload.finish(|report| count.add(report)).await?;
        let seconds = progress.end().as_secs_f64();
        self.print_result(manifest, &count, &restored, seconds)
    }

    fn mode(&self) -> Back {
        match (self.anew, self.overwrite, self.yes) {
            (true, ..) => Back::Anew,
            (_, true, true) => Back::Over,
            (_, true, false) => Back::Look,
            _ => Back::Joined,
        }
    }

    fn is_selected(&self, key: &Key) -> bool {
        let in_bucket = self.bucket.is_empty() || self.bucket.iter().any(|bucket| bucket == key.bucket());
        let begins = |prefix| key.key().starts_with(&self.notation.decode(prefix));
        in_bucket
            && self.prefix.as_ref().is_none_or(begins)
            && self.key.as_ref().is_none_or(|only| self.notation.decode(only) == key.key())
    }

    /// Checks whether this cluster can merge the backup's records.
    fn check(&self, status: &Status, manifest: &Manifest) -> Result<(), Failure> {
        let (cluster, partitions) = (&status.cluster, status.layout.partitions);
        if is_own(status, manifest) && partitions == u64::from(manifest.partitions) {
            return Ok(());
        }
        if self.mode() != Back::Joined {
            if self.overwrite {
                remark(&format!(
                    "Backup {} is from another cluster, {}. This is {cluster}.",
                    manifest.name, manifest.cluster
                ));
            }
            return Ok(());
        }
        Err(Failure::usage(format!(
            "backup {} is from cluster {} with {} partitions, but this is cluster {cluster} with {partitions}, so their version histories cannot be merged: add --anew to restore the values as new writes, to keys that have no value",
            manifest.name, manifest.cluster, manifest.partitions
        )))
    }

    /// Restores the settings of buckets that have none in this cluster.
    async fn settings(&self, client: &Client, manifest: &Manifest) -> Result<(), Failure> {
        let here: Buckets = parse(&client.buckets().await?)?;
        let has = |name: &str| here.buckets.iter().any(|settings| settings.bucket == name);
        for settings in &manifest.buckets {
            let saved: Bucket = parse(settings)?;
            let name = saved.bucket.as_str();
            if !name.is_empty()
                && !has(name)
                && (self.bucket.is_empty() || self.bucket.iter().any(|bucket| bucket == name))
            {
                let mut settings = settings.clone();
                if let Some(region) = &saved.commands_in
                    && !has_region(client, region).await?
                {
                    remark(&format!(
                        "bucket {name} is restored without commands_in, since this cluster has no region {region}"
                    ));
                    settings["commands_in"] = json!(null);
                }
                client.set_bucket(name, &settings).await?;
            }
        }
        Ok(())
    }

    fn print_result(
        &self,
        manifest: &Manifest,
        count: &Count,
        users: &RestoredUsers,
        seconds: f64,
    ) -> Result<(), Failure> {
        if let (0, Some(only)) = (count.read, self.key.as_ref().or(self.prefix.as_ref())) {
            let (what, only) = (
                if self.key.is_some() { "no key" } else { "no keys with the prefix" },
                self.notation.decode(only),
            );
            let buckets = self.bucket.join(", ");
            return Err(Failure::missing(format!(
                "backup {} has {what} {} in {buckets}",
                manifest.name,
                readable(&only)
            )));
        }
        if self.json {
            print_json(&json!({
                "backup": manifest.name,
                "records": count.read,
                "stored": count.stored,
                "changed": count.changed,
                "written": self.mode() != Back::Look,
                "kept": count.kept,
                "failed": count.failed,
                "users_added": users.added,
                "users_kept": users.kept,
                "reasons": count.reasons,
                "seconds": seconds,
            }))?;
        } else {
            print_text(&format!("backup {}: {}, in {seconds:.1} s", manifest.name, self.sentence(count)))?;
            if let Some(sentence) = users.sentence() {
                print_text(&sentence)?;
            }
            if self.mode() == Back::Look && count.changed != 0 {
                print_text("Nothing was written: add --yes to overwrite them.")?;
            }
            if self.mode() == Back::Joined && count.changed < count.read {
                remark(
                    "Values that were overwritten or deleted after the backup were not restored: see --overwrite and --anew.",
                );
            }
        }
        if count.failed == 0 {
            return Ok(());
        }
        Err(Failure::failed(format!(
            "{} could not be restored; it is safe to run the restore again:\n  {}",
            counted(count.failed, "record", "records"),
            count.reasons.join("\n  ")
        )))
    }

    /// Returns a sentence about the keys that changed, or would change.
    fn sentence(&self, count: &Count) -> String {
        let keys = counted(count.read, "key", "keys");
        let verb = if self.mode() == Back::Look { "would change" } else { "changed" };
        let mut text = format!("{} of {keys} {verb}", grouped(count.changed));
        if count.kept > 0 {
            let reason = if self.anew { "they have a value" } else { "the backup has no value for them" };
            text.push_str(&format!(", {} skipped because {reason}", grouped(count.kept)));
        }
        text
    }
}

impl Count {
    fn add(&mut self, report: &RestoreReport) {
        self.stored += report.stored;
        self.changed += report.changed.unwrap_or(report.stored);
        self.kept += report.kept;
        self.failed += report.failures;
        let reasons =
            report.failed.iter().map(|row| format!("{}: {}", key_name(&row.key), row.problem.detail));
        self.reasons.extend(reasons.take(REASONS_MAX - self.reasons.len()));
    }
}

const CHUNK_BYTES: usize = 512 << 10;
const IN_MEMORY_BYTES_MAX: u64 = 32 << 20;
const REASONS_MAX: usize = 10;

/// Whether a backup is from this cluster, or from a region that it has been linked with.
fn is_own(status: &Status, backup: &Manifest) -> bool {
    status.cluster == backup.cluster
        || backup.region.as_ref().is_some_and(|region| status.regions_ever_linked.contains(region))
}

/// Whether the cluster is the region of this name, or has linked or parked it.
async fn has_region(client: &Client, name: &str) -> Result<bool, Failure> {
    let status = super::status(client).await?;
    let is_named = |region: &Region| region.name == name && region.link != Link::Asking;
    Ok(status.region == name || status.regions.iter().any(is_named))
}

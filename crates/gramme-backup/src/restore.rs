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

mod settings;
mod summary;

use super::BackupSelector;
use super::manifest::Manifest;
use super::open::OpenBackup;
use super::read::PartitionRows;
use super::upload::{Chunk, Upload};
use super::users::{self, RestoredUsers};
use clap::Args;
use gramme_api::status::Status;
use gramme_cli::failure::Failure;
use gramme_cli::keys::{Notation, readable};
use gramme_cli::nodes::Nodes;
use gramme_cli::output::remark;
use gramme_cli::progress::Progress;
use gramme_client::{Back, Client, RowOrigin};
use gramme_core::Key;
use gramme_core::backup::write_row;
use gramme_core::codec::Writer;
use settings::{RestoredSettings, Restorer, name_of, strict_name};
use std::collections::BTreeMap;
use std::ffi::OsString;
use std::ops::RangeInclusive;
use summary::{Count, Summary};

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

/// The rows for the next request. They may span several partitions, because each request adds a line to the audit log.
#[derive(Default)]
struct PendingRows {
    rows: Writer,
    /// Their positions in the backup.
    numbers: Vec<RangeInclusive<u64>>,
    needs_origin: bool,
}

impl PendingRows {
    fn add(&mut self, number: u64, key: &Key, record: &[u8]) {
        write_row(&mut self.rows, key, record);
        let first = self.numbers.pop_if(|last| last.end() + 1 == number).map_or(number, |last| *last.start());
        self.numbers.push(first..=number);
    }

    fn is_full(&self) -> bool {
        self.rows.len() >= CHUNK_BYTES || self.numbers.len() >= CHUNK_RANGES_MAX
    }

    fn take(&mut self, origin: Option<&RowOrigin>) -> Chunk {
        let PendingRows { rows, numbers, needs_origin } = std::mem::take(self);
        let origin = origin.map(|origin| RowOrigin { rows: numbers, ..origin.clone() });
        Chunk { rows: rows.into_bytes(), origin, needs_origin }
    }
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
        let users = match mode {
            Back::Look => RestoredUsers::default(),
            _ => users::restore(client, &self.nodes, &backup, self.bucket.is_empty()).await?,
        };
        let saved =
            Vec::from_iter(manifest.buckets.iter().filter(|saved| self.selects_bucket(name_of(saved))));
        let restorer =
            Restorer { client, status: &status, is_dry_run: mode == Back::Look, is_quiet: self.json };
        let settings = restorer.restore(&saved).await?;
        let origin = origin_of(manifest, &settings).filter(|_| can_merge(&status, manifest));
        let mut progress = Progress::begin(Some(manifest.bytes()), self.json);
        let count = self.restore_rows(client, &backup, &settings, origin.as_ref(), &mut progress).await?;
        let seconds = progress.end().as_secs_f64();
        self.check_found(manifest, &count)?;
        let summary = Summary { backup: &manifest.name, mode, count, settings, users, seconds };
        if self.json { summary.print_json() } else { summary.print_text() }?;
        summary.check()
    }

    async fn restore_rows(
        &self,
        client: &Client,
        backup: &OpenBackup,
        settings: &RestoredSettings,
        origin: Option<&RowOrigin>,
        progress: &mut Progress,
    ) -> Result<Count, Failure> {
        let mut upload = Upload::begin(client, self.mode(), self.json)?;
        let (mut count, mut pending, mut number, mut bytes) =
            (Count::default(), PendingRows::default(), 0, 0);
        let was_strict = |bucket: &str| origin.is_some_and(|origin| origin.strict.contains_key(bucket));
        for part in &backup.manifest.parts {
            // Nothing of a damaged partition is restored. So a large one is read twice.
            let mut rows: Box<dyn Iterator<Item = _>> = Box::new(PartitionRows::open(backup, part)?);
            if part.files_bytes() <= IN_MEMORY_BYTES_MAX {
                rows = Box::new(rows.collect::<Result<Vec<_>, _>>()?.into_iter().map(Ok));
            } else {
                PartitionRows::check(backup, part)?;
            }
            for row in rows {
                let (key, record) = row?;
                number += 1;
                if !self.is_selected(&key) {
                    continue;
                }
                count.read += 1;
                if settings.is_refused(key.bucket()) {
                    count.add_withheld();
                    continue;
                }
                pending.add(number, &key, &record);
                pending.needs_origin |= self.mode() == Back::Joined
                    && was_strict(key.bucket())
                    && !settings.strict.contains(key.bucket());
                if pending.is_full() {
                    upload.send(pending.take(origin), |report| count.add(report)).await?;
                    progress.at(count.read, bytes);
                }
            }
            bytes += part.result().bytes;
            progress.at(count.read, bytes);
        }
        upload.send(pending.take(origin), |report| count.add(report)).await?;
        upload.finish(|report| count.add(report)).await?;
        Ok(count)
    }

    fn mode(&self) -> Back {
        match (self.anew, self.overwrite, self.yes) {
            (true, ..) => Back::Anew,
            (_, true, true) => Back::Over,
            (_, true, false) => Back::Look,
            _ => Back::Joined,
        }
    }

    fn selects_bucket(&self, name: &str) -> bool {
        !name.is_empty() && (self.bucket.is_empty() || self.bucket.iter().any(|bucket| bucket == name))
    }

    fn is_selected(&self, key: &Key) -> bool {
        let begins = |prefix| key.key().starts_with(&self.notation.decode(prefix));
        self.selects_bucket(key.bucket())
            && self.prefix.as_ref().is_none_or(begins)
            && self.key.as_ref().is_none_or(|only| self.notation.decode(only) == key.key())
    }

    /// Checks whether this cluster can merge the backup's records.
    fn check(&self, status: &Status, manifest: &Manifest) -> Result<(), Failure> {
        let (cluster, partitions) = (&status.cluster, status.layout.partitions);
        if can_merge(status, manifest) {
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

    /// Fails if the backup has no key that `--key` or `--prefix` selects.
    fn check_found(&self, manifest: &Manifest, count: &Count) -> Result<(), Failure> {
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
        Ok(())
    }
}

/// Returns what the cluster must know about the rows, unless no bucket is strict or was so.
fn origin_of(manifest: &Manifest, settings: &RestoredSettings) -> Option<RowOrigin> {
    let mut strict =
        BTreeMap::from_iter(manifest.buckets.iter().filter_map(strict_name).map(|name| (name, None)));
    strict.extend(manifest.groups.iter().map(|(name, group)| (name.clone(), Some(group.clone()))));
    let is_needed = !strict.is_empty() || !settings.strict.is_empty();
    is_needed.then(|| RowOrigin { backup: manifest.rows_id(), rows: Vec::new(), strict })
}

/// Whether the dots of a backup's records mean the same in this cluster.
fn can_merge(status: &Status, backup: &Manifest) -> bool {
    is_own(status, backup) && status.layout.partitions == u64::from(backup.partitions)
}

/// Whether a backup is from this cluster, or from a region that it has been linked with.
fn is_own(status: &Status, backup: &Manifest) -> bool {
    status.cluster == backup.cluster
        || backup.region.as_ref().is_some_and(|region| status.regions_ever_linked.contains(region))
}

const CHUNK_BYTES: usize = 512 << 10;
/// The ranges of row numbers go into the request's URL.
const CHUNK_RANGES_MAX: usize = 128;
const IN_MEMORY_BYTES_MAX: u64 = 32 << 20;

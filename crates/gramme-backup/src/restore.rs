//! `gramme restore`: writes the records of a backup to a cluster.
//!
//! In the cluster that the backup came from, and in any region that it has been linked with, nodes merge the records like late copies of the
//! original writes, sent with an empty frontier. So values that were overwritten or deleted after the backup do not come back, and a second
//! restore changes nothing.
//!
//! In any other cluster the records' dots mean nothing, so `--anew` stores their values as new writes, to keys that have no value.
//!
//! `--overwrite` undoes a bad deployment: it replaces the current values with those of the backup, as new writes. It needs `--yes`, and
//! otherwise only prints how many keys would change. `--at`, `--exact` and `--into` imply it.

mod settings;
mod state;
mod summary;

use super::BackupSelector;
use super::manifest::Manifest;
use super::times::UserTime;
use super::upload::{Chunk, Upload};
use super::users::{self, RestoredUsers};
use clap::{ArgGroup, Args};
use gramme_api::status::Status;
use gramme_cli::failure::Failure;
use gramme_cli::keys::{Notation, readable};
use gramme_cli::nodes::Nodes;
use gramme_cli::output::remark;
use gramme_cli::progress::Progress;
use gramme_client::{Back, Client, Listing, RowOrigin};
use gramme_core::backup::write_row;
use gramme_core::codec::{Writer, encode_record};
use gramme_core::{Key, Record};
use serde_json::Value as Json;
use settings::{RestoredSettings, Restorer, defaults, name_of, strict_name};
use state::{KeySet, SavedState};
use std::collections::BTreeMap;
use std::ffi::OsString;
use std::ops::RangeInclusive;
use summary::{Count, Summary};

#[derive(Args)]
#[command(
    group = ArgGroup::new("replacing").multiple(true).args(["overwrite", "at", "exact", "into"]),
    after_help = "Examples:\n  gramme restore /backups/shop\n  gramme restore /backups/shop --at '10 minutes ago' --exact\n  gramme restore /backups/shop --at 14:05 --bucket carts --into old\n  gramme restore /backups/shop --backup 20261122T080000Z --bucket carts\n  gramme restore /backups/shop --anew --node http://other:7400\n  gramme restore /backups/shop --overwrite --bucket carts --prefix user/\n  gramme restore /backups/shop --overwrite --bucket carts --prefix user/ --yes\n\nWithout --anew, --overwrite, --at or --exact, nothing comes back that was overwritten or deleted since the backup."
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
    /// Go back to the last restore point up to this time, such as "10 minutes ago", 14:05 or "2026-11-22 14:05"; implies --overwrite, unless with --anew
    #[arg(long, value_name = "TIME", conflicts_with = "backup", value_parser = UserTime::parse)]
    at: Option<UserTime>,
    /// Also delete the keys that did not exist then; implies --overwrite
    #[arg(long, conflicts_with = "anew")]
    exact: bool,
    /// Write the keys of one --bucket into this bucket instead; implies --overwrite, unless with --anew
    #[arg(long, value_name = "BUCKET", requires = "bucket")]
    into: Option<String>,
    /// Confirm --overwrite
    #[arg(long, requires = "replacing")]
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
        let PendingRows { rows, numbers } = std::mem::take(self);
        let origin = origin.map(|origin| RowOrigin { rows: numbers, ..origin.clone() });
        Chunk { rows: rows.into_bytes(), origin }
    }
}

impl Restore {
    pub fn run(self) -> Result<(), Failure> {
        if let Some(into) = &self.into {
            gramme_core::id::check_bucket(into)
                .map_err(|bad| Failure::usage(format!("--into {into:?}: {bad}")))?;
            if self.bucket.len() > 1 {
                return Err(Failure::usage("--into takes the keys of one bucket: give --bucket only once"));
            }
        }
        self.nodes.clone().with_client(|client| async move { self.restore(&client).await })
    }

    async fn restore(self, client: &Client) -> Result<(), Failure> {
        if let Some(into) = &self.into {
            // The cluster refuses a name that only looks like that of a Redis database.
            client.bucket(into).await?;
        }
        let status = super::status(client).await?;
        let state = SavedState::choose(&self.which, self.at.as_ref(), |backup| is_own(&status, backup))?;
        let (manifest, mode) = (&state.backup.manifest, self.mode());
        self.check(&status, manifest)?;
        self.announce(&state);
        state.check_points()?;
        // Restore users first, because a cluster without users may be open to everybody.
        let users = match mode {
            Back::Look => RestoredUsers::default(),
            _ => users::restore(client, &self.nodes, &state.backup, self.bucket.is_empty()).await?,
        };
        let restorer =
            Restorer { client, status: &status, is_dry_run: mode == Back::Look, is_quiet: self.json };
        let settings = restorer.restore(&Vec::from_iter(&self.saved_settings(manifest))).await?;
        let origin =
            origin_of(&state, &settings).filter(|_| can_merge(&status, manifest) && self.into.is_none());
        let mut progress = Progress::begin(Some(manifest.bytes()), self.json);
        let (count, saved_keys) =
            self.restore_rows(client, &state, &settings, origin.as_ref(), &mut progress).await?;
        // A mistyped prefix must not delete anything.
        self.check_found(manifest, &count)?;
        let deleted = match self.exact {
            true => Some(self.delete_others(client, &saved_keys, &settings).await?),
            false => None,
        };
        let (seconds, time_ms) = (progress.end().as_secs_f64(), state.time_ms());
        let is_point = state.is_point() || self.at.is_some();
        let summary = Summary {
            backup: &manifest.name,
            time_ms,
            is_point,
            mode,
            count,
            deleted,
            settings,
            users,
            seconds,
        };
        if self.json { summary.print_json() } else { summary.print_text() }?;
        summary.check()
    }

    /// Says how `--at` was understood, and which point it has led to.
    fn announce(&self, state: &SavedState) {
        if let (Some(at), Some(time_ms), false) = (&self.at, state.time_ms(), self.json) {
            remark(&format!(
                "--at means {}. The last restore point up to then is of {}.",
                at.show(at.ms),
                at.show(time_ms)
            ));
        }
    }

    /// Returns the settings of the selected buckets, under the names that they get.
    fn saved_settings(&self, manifest: &Manifest) -> Vec<Json> {
        let mut saved = manifest.buckets.clone();
        saved.retain(|saved| self.selects_bucket(name_of(saved)));
        let Some(into) = &self.into else { return saved };
        // The defaults depend on the bucket's name.
        let mut settings = saved.pop().unwrap_or_else(|| defaults(&self.bucket[0], false));
        settings["bucket"] = into.clone().into();
        vec![settings]
    }

    /// With `--exact`, also returns the keys that have a row.
    async fn restore_rows(
        &self,
        client: &Client,
        state: &SavedState,
        settings: &RestoredSettings,
        origin: Option<&RowOrigin>,
        progress: &mut Progress,
    ) -> Result<(Count, KeySet), Failure> {
        let mut upload = Upload::begin(client, self.mode(), self.exact, self.json)?;
        let (mut count, mut pending, mut saved_keys) = <(Count, PendingRows, KeySet)>::default();
        let (mut number, mut shown_bytes) = (0, 0);
        let restore_row = async |(key, record): (Key, bytes::Bytes), bytes| {
            number += 1;
            if std::mem::replace(&mut shown_bytes, bytes) != bytes {
                progress.at(count.read, bytes);
            }
            let Some(key) = self.destination(key) else { return Ok(()) };
            count.read += 1;
            if settings.is_refused(key.bucket()) {
                count.add_withheld();
                return Ok(());
            }
            if self.exact {
                saved_keys.insert(&key);
            }
            pending.add(number, &key, &record);
            if pending.is_full() {
                upload.send(pending.take(origin), |report| count.add(report)).await?;
                progress.at(count.read, bytes);
            }
            Ok(())
        };
        state.for_each_row(restore_row).await?;
        upload.send(pending.take(origin), |report| count.add(report)).await?;
        upload.finish(|report| count.add(report)).await?;
        Ok((count, saved_keys))
    }

    /// Deletes the selected keys that the cluster has now, except for `saved_keys`.
    async fn delete_others(
        &self,
        client: &Client,
        saved_keys: &KeySet,
        settings: &RestoredSettings,
    ) -> Result<Count, Failure> {
        let buckets = match &self.into {
            Some(into) => vec![into.clone()],
            None if self.bucket.is_empty() => client.bucket_names().await?,
            None => self.bucket.clone(),
        };
        let prefix = self.key.as_ref().or(self.prefix.as_ref()).map(|prefix| self.notation.decode(prefix));
        let listing = Listing { prefix: prefix.unwrap_or_default().into(), ..Listing::default() };
        let mut upload = Upload::begin(client, self.mode(), true, self.json)?;
        let (mut count, mut pending, nothing) =
            (Count::default(), PendingRows::default(), encode_record(&Record::new()));
        for bucket in buckets.iter().filter(|bucket| !settings.is_refused(bucket)) {
            let mut list = client.list(bucket, listing.clone())?;
            // A backup of an earlier release may have a bucket whose name is refused while it is empty.
            let unless_refused = |error: gramme_client::Error| {
                if error.problem_type() == "no_such_database" { Ok(None) } else { Err(error) }
            };
            while let Some(entry) = list.next().await.or_else(unless_refused)? {
                let key = Key::new(bucket, &entry.key).map_err(|bad| Failure::failed(bad.to_string()))?;
                if self.selects_key(&entry.key) && !saved_keys.contains(&key) {
                    count.read += 1;
                    pending.add(count.read, &key, &nothing);
                }
                if pending.rows.len() >= DELETES_BYTES {
                    upload.send(pending.take(None), |report| count.add(report)).await?;
                }
            }
        }
        upload.send(pending.take(None), |report| count.add(report)).await?;
        upload.finish(|report| count.add(report)).await?;
        Ok(count)
    }

    fn mode(&self) -> Back {
        match (self.anew, self.overwrite || self.exact || self.at.is_some() || self.into.is_some(), self.yes)
        {
            (true, ..) => Back::Anew,
            (_, true, true) => Back::Over,
            (_, true, false) => Back::Look,
            _ => Back::Joined,
        }
    }

    fn selects_bucket(&self, name: &str) -> bool {
        !name.is_empty() && (self.bucket.is_empty() || self.bucket.iter().any(|bucket| bucket == name))
    }

    fn selects_key(&self, key: &[u8]) -> bool {
        self.prefix.as_ref().is_none_or(|prefix| key.starts_with(&self.notation.decode(prefix)))
            && self.key.as_ref().is_none_or(|only| self.notation.decode(only) == key)
    }

    /// Returns the key that a saved one is restored to, if it is selected.
    fn destination(&self, key: Key) -> Option<Key> {
        match &self.into {
            _ if !self.selects_bucket(key.bucket()) || !self.selects_key(key.key()) => None,
            Some(into) => Some(Key::new(into, key.key()).expect("the bucket's name and the key are valid")),
            None => Some(key),
        }
    }

    /// Checks whether this cluster can merge the backup's records.
    fn check(&self, status: &Status, manifest: &Manifest) -> Result<(), Failure> {
        let (cluster, partitions) = (&status.cluster, status.layout.partitions);
        if can_merge(status, manifest) {
            return Ok(());
        }
        if self.mode() != Back::Joined {
            if !self.anew {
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
fn origin_of(state: &SavedState, settings: &RestoredSettings) -> Option<RowOrigin> {
    let manifest = &state.backup.manifest;
    let mut strict =
        BTreeMap::from_iter(manifest.buckets.iter().filter_map(strict_name).map(|name| (name, None)));
    strict.extend(manifest.groups.iter().map(|(name, group)| (name.clone(), Some(group.clone()))));
    let is_needed = !strict.is_empty() || !settings.strict.is_empty();
    is_needed.then(|| RowOrigin { backup: state.rows_id(), rows: Vec::new(), strict })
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
/// Rows without values are small, but each is a write of its own.
const DELETES_BYTES: usize = 32 << 10;

//! `gramme backup follow`: takes a snapshot at every interval, and stores what has changed as a restore point of its newest backup. Where
//! that is impossible, or a restore would have too many points to apply, it stores the snapshot as a new backup instead.
//!
//! Invariant: all that a follower needs to continue is in the backup's public manifest, and in the names of its points.

use super::job::{ClusterInfo, Job};
use super::keys::EncryptionFlags;
use super::location::Location;
use super::manifest::{Followed, Manifest, Moment};
use super::points::file::PointWriter;
use super::points::{Point, Points};
use super::prune::{Plan, Retention};
use super::source::{Source, task_ended};
use super::storage::MANIFEST;
use super::write::NewBackup;
use super::{metrics, times};
use clap::Args;
use gramme_api::status::RestorePoint;
use gramme_cli::clock::now_ms;
use gramme_cli::failure::Failure;
use gramme_cli::nodes::Nodes;
use gramme_cli::output::{counted, print_line, print_text, remark};
use gramme_cli::snapshot::{self, Snapshot};
use gramme_client::{Client, Follower, RecordsSource};
use gramme_core::backup::file_checksum;
use gramme_text::figures::bytes;
use gramme_text::time::iso;
use serde_json::json;
use std::path::PathBuf;
use std::time::Duration;
use tokio::task::spawn_blocking;
use tokio::time::Instant;

#[derive(Args)]
pub(super) struct Follow {
    /// The directory for all backups, or s3://BUCKET/PREFIX
    #[arg(value_parser = Location::parser())]
    dir: Location,
    /// The time between two restore points, from 1s to 24h
    #[arg(long, value_name = "DURATION", default_value = "1m", value_parser = parse_interval)]
    every: Duration,
    /// Delete the points that are older than this, such as 7d [default: keep all]
    #[arg(long, value_name = "DURATION", value_parser = times::parse_duration)]
    keep_for: Option<Duration>,
    /// Store one restore point, and exit
    #[arg(long)]
    once: bool,
    /// Write the time of the newest point to this file, for Prometheus's node exporter
    #[arg(long, value_name = "FILE", value_parser = gramme_cli::paths::whole())]
    metrics_file: Option<PathBuf>,
    #[command(flatten)]
    encryption: EncryptionFlags,
    /// Print a line of JSON for each point, and no progress
    #[arg(long)]
    json: bool,
    #[command(flatten)]
    nodes: Nodes,
}

/// The backup that gets the next point.
struct Chain {
    backup: Manifest,
    /// The newest snapshot that is stored.
    last: Moment,
    points: usize,
    /// The stored size of the points.
    bytes: u64,
}

/// What one interval has added to the storage.
struct Stored {
    is_backup: bool,
    records: u64,
    bytes: u64,
}

impl Follow {
    pub(super) fn run(self) -> Result<(), Failure> {
        let keys = self.encryption.load(&self.dir)?;
        self.nodes.clone().with_client(|client| async move {
            let cluster = ClusterInfo::read(&client).await?;
            let job = Job::open(&self.dir, &self.encryption, keys, cluster.id, false, self.json)?;
            self.follow(&client, &job, Chain::resume(&job, &cluster)?).await
        })
    }

    /// Only the first failure ends it, since that is more likely a mistake of the operator than a fault that passes.
    async fn follow(&self, client: &Client, job: &Job, mut chain: Option<Chain>) -> Result<(), Failure> {
        let id = chain
            .as_ref()
            .and_then(|chain| chain.backup.followed)
            .map_or(fastrand::u64(..), |followed| followed.follower);
        let mut next_at = Instant::now() + self.every;
        self.store_next(client, job, id, &mut chain).await?;
        if self.once {
            return Ok(());
        }
        loop {
            tokio::time::sleep_until(next_at).await;
            next_at = next_at.max(Instant::now()) + self.every;
            if let Err(failure) = self.store_next(client, job, id, &mut chain).await {
                if failure.message().is_empty() {
                    return Err(failure);
                }
                remark(&format!("{}: {}", iso(now_ms()), failure.message()));
                next_at = next_at.min(Instant::now() + RETRY_PAUSE);
            }
        }
    }

    async fn store_next(
        &self,
        client: &Client,
        job: &Job,
        id: u64,
        chain: &mut Option<Chain>,
    ) -> Result<(), Failure> {
        let cluster = ClusterInfo::read(client).await?;
        let followed = Followed { follower: id, settings: settings_checksum(client).await? };
        let follower = Follower { id, since: chain.as_ref().map(|chain| chain.last.id) };
        let began = Instant::now();
        let snapshot = snapshot::take(client, Some(follower)).await?.map_err(|reason| {
            Failure::failed(format!("no snapshot can be taken for a restore point: {reason}"))
        })?;
        let stored = async {
            if let Some(chain) = chain.as_mut()
                && snapshot.has_changes
                && chain.has_room(job, followed, snapshot)?
            {
                return chain.add_point(client, job, &cluster, snapshot).await;
            }
            let source = Source::new(client, RecordsSource::Snapshot(snapshot.id));
            let created = job.run(client, &cluster, &source, Some(snapshot), Some(followed)).await?;
            let (records, bytes) = (created.manifest.records(), created.compressed);
            *chain = Chain::new(created.manifest, &Points::default());
            Ok(Stored { is_backup: true, records, bytes })
        };
        let stored: Result<Stored, Failure> = stored.await;
        let point = RestorePoint {
            age_ms: began.elapsed().as_millis() as u64,
            interval_ms: self.every.as_millis() as u64,
        };
        // After a single point, nobody should wait for the next. The nodes drop a snapshot by themselves if this request fails.
        _ = client.close_snapshot(snapshot.id, Some(point).filter(|_| stored.is_ok() && !self.once)).await;
        let stored = stored?;
        self.report(chain.as_ref().map_or("", |chain| &chain.backup.name), snapshot, &stored)?;
        match self.keep_for.filter(|_| stored.is_backup) {
            Some(window) => {
                Plan::make(&job.backup_dir, &Retention::followed(window))?.carry_out(&job.backup_dir, |_| {})
            }
            None => Ok(()),
        }
    }

    fn report(&self, backup: &str, snapshot: Snapshot, stored: &Stored) -> Result<(), Failure> {
        if let Some(path) = &self.metrics_file {
            let gauges = [
                ("gramme_backup_last_point_timestamp_seconds", snapshot.time_ms / 1000),
                ("gramme_backup_point_interval_seconds", self.every.as_secs()),
            ];
            metrics::write(path, &gauges)?;
        }
        let time = iso(snapshot.time_ms);
        if self.json {
            let line = json!({
                "time": time, "backup": backup, "new_backup": stored.is_backup, "records": stored.records,
                "written_compressed": stored.bytes, "hold_ms": snapshot.hold_ms,
            });
            return print_line(&line.to_string());
        }
        let what = match stored.is_backup {
            true => format!("backup {backup} with {}", counted(stored.records, "record", "records")),
            false => counted(stored.records, "change", "changes"),
        };
        print_text(&format!("restore point {time}: {what}, {}", bytes(stored.bytes)))
    }
}

impl Chain {
    fn new(backup: Manifest, points: &Points) -> Option<Chain> {
        let last = points.newest().map(|point| point.snapshot).or(backup.snapshot)?;
        Some(Chain { backup, last, points: points.restorable.len(), bytes: points.bytes })
    }

    /// Finds the backup that an earlier follower has left, if it is whole and has the same recipients.
    fn resume(job: &Job, cluster: &ClusterInfo) -> Result<Option<Chain>, Failure> {
        let is_followed =
            |backup: &Manifest| backup.followed.is_some() && backup.cluster == cluster.id.to_string();
        let Some(backup) = job.backup_dir.newest_where(is_followed).ok().flatten() else { return Ok(None) };
        let listing = job.backup_dir.storage.list()?;
        let is_usable = backup.recipients() == job.keys.recipients()
            && job.backup_dir.missing_files(&listing, &backup).is_none();
        let points = Points::find(&listing, &backup);
        Ok(Chain::new(backup, &points).filter(|_| is_usable))
    }

    /// Whether a snapshot should become a point of this backup. Points have no settings or users of their own.
    fn has_room(&self, job: &Job, followed: Followed, snapshot: Snapshot) -> Result<bool, Failure> {
        let began_ms = self.backup.snapshot.map_or(0, |first| first.time_ms);
        Ok(self.backup.followed == Some(followed)
            && self.points < POINTS_MAX
            && self.bytes < self.backup.bytes().max(SMALL_CHAIN_BYTES)
            && snapshot.time_ms.saturating_sub(began_ms) < AGE_MS_MAX
            && job.backup_dir.storage.read_at(&format!("{}/{MANIFEST}", self.backup.name), 0, 1)?.is_some())
    }

    async fn add_point(
        &mut self,
        client: &Client,
        job: &Job,
        cluster: &ClusterInfo,
        Snapshot { id, time_ms, .. }: Snapshot,
    ) -> Result<Stored, Failure> {
        let point = Point { snapshot: Moment { id, time_ms }, previous: self.last.id };
        let backup = NewBackup::reopen(job.backup_dir.clone(), &self.backup.name, job.keys.clone());
        let (source, cluster, partitions) =
            (Source::new(client, RecordsSource::Changes(id)), cluster.id, cluster.partitions);
        let write = move || {
            let mut file = PointWriter::new(&backup, cluster, &point);
            source.for_each_row(partitions, |(key, record)| file.add(&key, &record))?;
            file.finish()
        };
        let (records, bytes) = spawn_blocking(write).await.map_err(task_ended)??;
        (self.last, self.points, self.bytes) = (point.snapshot, self.points + 1, self.bytes + bytes);
        Ok(Stored { is_backup: false, records, bytes })
    }
}

async fn settings_checksum(client: &Client) -> Result<u64, Failure> {
    let (buckets, users) = (client.buckets().await?, client.users_to_save().await?);
    Ok(file_checksum(json!([buckets["buckets"], buckets["groups"], users]).to_string().as_bytes()))
}

fn parse_interval(text: &str) -> Result<Duration, String> {
    let is_allowed = |interval: &Duration| (1_000..=u128::from(AGE_MS_MAX)).contains(&interval.as_millis());
    Some(times::parse_duration(text)?)
        .filter(is_allowed)
        .ok_or_else(|| "use an interval from 1s to 24h".to_owned())
}

const POINTS_MAX: usize = 2_000;
const AGE_MS_MAX: u64 = 24 * 3_600_000;
/// Up to this size, points are quick to restore, however small their backup is.
const SMALL_CHAIN_BYTES: u64 = 256 << 20;
const RETRY_PAUSE: Duration = Duration::from_secs(5);

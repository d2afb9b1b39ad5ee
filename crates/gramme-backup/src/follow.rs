//! `gramme backup follow`: takes a snapshot at every interval, and stores what has changed as a restore point of its newest backup. Where
//! that is impossible, or a restore would have too many points to apply, it stores the snapshot as a new backup instead.
//!
//! Invariant: all that a follower needs to continue is in the backup's public manifest and history, and in the names of its points.

mod chain;

use super::history::Live;
use super::job::{ClusterInfo, Job};
use super::keys::EncryptionFlags;
use super::listed::ListedBackup;
use super::location::Location;
use super::manifest::{Followed, Manifest, Moment};
use super::prune::{Plan, Retention};
use super::source::Source;
use super::timeline::Timeline;
use super::{metrics, times};
use chain::{AGE_MS_MAX, Chain};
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
        self.store_next(client, job, id, &mut chain, true).await?;
        if self.once {
            return Ok(());
        }
        loop {
            tokio::time::sleep_until(next_at).await;
            next_at = next_at.max(Instant::now()) + self.every;
            if let Err(failure) = self.store_next(client, job, id, &mut chain, false).await {
                if failure.message().is_empty() {
                    return Err(failure);
                }
                remark(&format!("{}: {}", iso(now_ms()), failure.message()));
                next_at = next_at.min(Instant::now() + RETRY_PAUSE);
            }
        }
    }

    /// Prunes when it starts, after a new backup, and after a failure, since the disk may be full.
    async fn store_next(
        &self,
        client: &Client,
        job: &Job,
        id: u64,
        chain: &mut Option<Chain>,
        is_first: bool,
    ) -> Result<(), Failure> {
        let cluster = ClusterInfo::read(client).await?;
        let followed = Followed { follower: id, settings: settings_checksum(client).await? };
        let follower = Follower { id, since: chain.as_ref().map(|chain| chain.last.id) };
        let began = Instant::now();
        let snapshot = snapshot::take(client, Some(follower)).await?.map_err(|reason| {
            Failure::failed(format!("no snapshot can be taken for a restore point: {reason}"))
        })?;
        let mut stored = store(client, job, &cluster, (snapshot, followed), chain).await;
        // If only its history has failed, the point must not be stored twice.
        let is_stored = chain.as_ref().is_some_and(|chain| chain.last.id == snapshot.id);
        if stored.is_err() && self.prune(job, snapshot).is_ok_and(|files| files > 0) && !is_stored {
            stored = store(client, job, &cluster, (snapshot, followed), chain).await;
        }
        let newest_ms =
            if stored.is_ok() { Some(snapshot.time_ms) } else { newest_before_damage(job, chain.as_ref()) };
        // After a single point, nobody should wait for the next.
        let point = newest_ms.filter(|_| !self.once).map(|newest_ms| RestorePoint {
            age_ms: snapshot.time_ms.saturating_sub(newest_ms) + began.elapsed().as_millis() as u64,
            interval_ms: self.every.as_millis() as u64,
        });
        // The nodes drop a snapshot by themselves if this request fails.
        _ = client.close_snapshot(snapshot.id, point).await;
        let stored = stored?;
        chain.iter().try_for_each(|chain| self.report(&chain.backup, snapshot, &stored))?;
        if (is_first || stored.is_backup)
            && let Err(failure) = self.prune(job, snapshot)
        {
            if self.once {
                return Err(failure);
            }
            remark(failure.message());
        }
        Ok(())
    }

    /// Returns how many files it has deleted.
    fn prune(&self, job: &Job, snapshot: Snapshot) -> Result<usize, Failure> {
        let Some(window) = self.keep_for else { return Ok(0) };
        let mut plan = Plan::make(&job.backup_dir, &Retention::followed(window, snapshot.time_ms))?;
        plan.carry_out(&job.backup_dir, |_| {}).map(|()| plan.file_count())
    }

    fn report(&self, manifest: &Manifest, snapshot: Snapshot, stored: &Stored) -> Result<(), Failure> {
        let backup = &manifest.name;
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
                "written_compressed": stored.bytes, "hold_ms": snapshot.hold_ms, "lost_after": manifest.lost_after(),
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

/// Stores a snapshot as a point of the chain, or else as the backup of a new one.
async fn store(
    client: &Client,
    job: &Job,
    cluster: &ClusterInfo,
    (snapshot, followed): (Snapshot, Followed),
    chain: &mut Option<Chain>,
) -> Result<Stored, Failure> {
    if let Some(chain) = chain.as_mut().filter(|_| snapshot.has_changes) {
        let live = Live::read(client).await?;
        chain.check(job)?;
        if let Some(damage) = &chain.damage {
            remark(&format!("Backup {} is damaged ({damage}), so a new one begins.", chain.backup.name));
        } else if chain.has_room(followed, &live.writes.known(), snapshot.time_ms) {
            let moment = Moment { id: snapshot.id, time_ms: snapshot.time_ms };
            let (records, bytes) = chain.add_point(client, job, cluster, (moment, live.writes)).await?;
            return Ok(Stored { is_backup: false, records, bytes });
        }
    }
    let source = Source::new(client, RecordsSource::Snapshot(snapshot.id));
    let created = job.run(client, cluster, &source, Some(snapshot), Some(followed)).await?;
    let (records, bytes) = (created.manifest.records(), created.compressed);
    *chain = Some(Chain::new(created.manifest, created.writes.held));
    Ok(Stored { is_backup: true, records, bytes })
}

/// If the points that the nodes were told of are damaged, returns the time of the newest state that is not.
fn newest_before_damage(job: &Job, chain: Option<&Chain>) -> Option<u64> {
    let damaged = &chain.filter(|chain| chain.damage.is_some())?.backup;
    Timeline::of(&damaged.cluster, ListedBackup::all(&job.backup_dir).ok()?).newest_ms_without(&damaged.name)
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

const RETRY_PAUSE: Duration = Duration::from_secs(5);

//! Makes one backup: copies every partition while the cluster keeps serving requests, and then stores the users and the manifest.

use super::dir::BackupDir;
use super::history::{self, Live, Writes};
use super::keys::{EncryptionFlags, Keys};
use super::listed::ListedBackup;
use super::location::Location;
use super::manifest::{Followed, Lineage, Manifest, Moment};
use super::save::{Saved, Target};
use super::source::{Source, task_ended};
use super::timeline::Timeline;
use super::users;
use gramme_api::settings::Buckets;
use gramme_cli::api::parse;
use gramme_cli::failure::Failure;
use gramme_cli::output::remark;
use gramme_cli::progress::Progress;
use gramme_cli::snapshot::Snapshot;
use gramme_client::Client;
use gramme_core::ClusterId;
use gramme_text::time::{compact, iso};
use serde_json::Value as Json;
use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;
use std::time::Duration;
use tokio::task::spawn_blocking;

/// What a backup needs to know of the cluster before it reads any row.
pub(super) struct ClusterInfo {
    pub(super) id: ClusterId,
    pub(super) partitions: u16,
    region: Option<String>,
    /// A group that is still there at a restore has had all rows of its bucket.
    groups: BTreeMap<String, String>,
}

impl ClusterInfo {
    pub(super) async fn read(client: &Client) -> Result<ClusterInfo, Failure> {
        let status = super::status(client).await?;
        let partitions = u16::try_from(status.layout.partitions).ok().filter(|count| *count > 0);
        let (Ok(id), Some(partitions)) = (status.cluster.parse::<ClusterId>(), partitions) else {
            return Err(Failure::failed("the node does not say which cluster it belongs to"));
        };
        let Buckets::<Json> { groups, .. } = parse(&client.buckets().await?)?;
        Ok(ClusterInfo { id, partitions, region: status.region_id, groups })
    }
}

pub(super) struct Job {
    pub(super) backup_dir: BackupDir,
    pub(super) keys: Keys,
    /// Whether to store every record, instead of the changes since the last backup.
    is_full: bool,
    is_quiet: bool,
}

pub(super) struct Created {
    pub(super) manifest: Manifest,
    pub(super) writes: Writes,
    /// The size of the new files before compression.
    pub(super) written: u64,
    pub(super) compressed: u64,
    pub(super) time: Duration,
}

impl Job {
    /// Creates the directory, and checks the keys unless the user has asked for an unencrypted backup.
    pub(super) fn open(
        dir: &Location,
        encryption: &EncryptionFlags,
        keys: Keys,
        cluster: ClusterId,
        is_full: bool,
        is_quiet: bool,
    ) -> Result<Job, Failure> {
        let job = Job { backup_dir: BackupDir::create(dir)?, keys, is_full, is_quiet };
        if !encryption.unencrypted {
            job.check_keys(cluster)?;
        }
        Ok(job)
    }

    /// Compares the keys with those of the cluster's newest backup, so that a forgotten flag does not expose the data.
    fn check_keys(&self, cluster: ClusterId) -> Result<(), Failure> {
        let newest = self.backup_dir.newest_readable_of(&cluster.to_string())?;
        let Some(previous) = newest.filter(|previous| previous.encryption.is_some()) else { return Ok(()) };
        if !self.keys.encrypts() {
            return Err(Failure::usage(format!(
                "backup {} is encrypted, but no key is given for the new one: add --identity or --recipient, or else --unencrypted",
                previous.name
            )));
        }
        if previous.recipients() != self.keys.recipients() {
            remark(&format!(
                "Backup {} is encrypted to other keys, so the new one stores everything. Keep those keys until it is pruned.",
                previous.name
            ));
        }
        Ok(())
    }

    /// `snapshot` is the one that `source` reads.
    pub(super) async fn run(
        &self,
        client: &Client,
        cluster: &ClusterInfo,
        source: &Source,
        snapshot: Option<Snapshot>,
        followed: Option<Followed>,
    ) -> Result<Created, Failure> {
        let snapshot = snapshot.map(|Snapshot { id, time_ms, .. }| Moment { id, time_ms });
        let (lineage, live) = source.keep_open(self.compare(client, cluster, snapshot)).await?;
        let time = self.time_for_name(snapshot.map_or(live.time_ms, |snapshot| snapshot.time_ms))?;
        let (backup_dir, keys) = (self.backup_dir.clone(), self.keys.clone());
        let target = Target::begin(backup_dir, &time, cluster.id, cluster.partitions, self.is_full, keys)?;
        let target = Arc::new(target);
        let mut progress = Progress::begin(Some(u64::from(cluster.partitions)), self.is_quiet);
        let copied = source.keep_open(copy_all(source, &target, &mut progress)).await;
        let time = progress.end();
        let completed = async {
            let saved = copied?;
            let written = saved.iter().map(|saved| saved.written).sum();
            let compressed = saved.iter().map(|saved| saved.compressed_bytes).sum();
            let users = Some(users::save(client, &target.backup).await?);
            let Buckets::<Json> { buckets, .. } = parse(&client.buckets().await?)?;
            let manifest = Manifest {
                region: cluster.region.clone(),
                buckets,
                groups: cluster.groups.clone(),
                users,
                snapshot,
                no_snapshot: snapshot.is_none().then(|| "--no-snapshot was given".to_owned()),
                followed,
                lineage: Some(lineage),
                ..target.manifest(saved.into_iter().map(|saved| saved.part).collect())
            };
            target.backup.complete(&manifest)?;
            history::store(&self.backup_dir, &manifest.name, manifest.moment(), &live.writes)?;
            Ok(Created { manifest, writes: live.writes, written, compressed, time })
        };
        let created: Result<Created, Failure> = completed.await;
        let created = created.inspect_err(|_| self.backup_dir.storage.abandon(&target.backup.name))?;
        for loss in created.manifest.losses() {
            remark(&format!(
                "The cluster has lost data that it had at {}: bring it back with `gramme restore {}`.",
                iso(loss.state.time_ms),
                self.backup_dir.storage.location()
            ));
        }
        Ok(created)
    }

    /// Compares the cluster with the states that are stored. Those are read first, so that all their writes were made before.
    async fn compare(
        &self,
        client: &Client,
        cluster: &ClusterInfo,
        snapshot: Option<Moment>,
    ) -> Result<(Lineage, Live), Failure> {
        let (dir, cluster) = (self.backup_dir.clone(), cluster.id.to_string());
        let read = move || {
            let timeline = Timeline::of(&cluster, ListedBackup::all(&dir)?);
            timeline.unchecked(&dir).map(|unchecked| (timeline, unchecked))
        };
        let (timeline, unchecked) = spawn_blocking(read).await.map_err(task_ended)??;
        let live = Live::read_patiently(client).await?;
        let time_ms = snapshot.map_or(live.time_ms, |snapshot| snapshot.time_ms);
        Ok((timeline.lineage(&unchecked, &live.writes.known(), time_ms), live))
    }

    /// Returns a cluster time in the form that names a backup, such as `20261122T080000Z`. Such names sort by time.
    fn time_for_name(&self, now_ms: u64) -> Result<String, Failure> {
        let now = compact(now_ms);
        let time = self.backup_dir.next_time(&now)?;
        if time != now {
            remark(&format!(
                "An earlier backup is dated {time}, but the cluster's time is {now}. The new backup is named after that one, so that it counts as newer."
            ));
        }
        Ok(time)
    }
}

/// Copies all partitions, a few at a time. Returns the parts in order.
async fn copy_all(
    source: &Source,
    target: &Arc<Target>,
    progress: &mut Progress,
) -> Result<Vec<Saved>, Failure> {
    let mut waiting = 0..target.partitions;
    let mut running = VecDeque::new();
    let mut parts = Vec::new();
    let mut records = 0;
    loop {
        while running.len() < CONCURRENCY
            && let Some(partition) = waiting.next()
        {
            running.push_back(tokio::spawn(copy(source.clone(), target.clone(), partition)));
        }
        let Some(first) = running.pop_front() else { return Ok(parts) };
        let saved = first.await.map_err(task_ended)??;
        records += saved.part.result().records;
        parts.push(saved);
        progress.at(records, parts.len() as u64);
    }
}

/// Copies one partition. Storage is accessed on other threads, so that the requests for other partitions do not time out meanwhile.
async fn copy(source: Source, target: Arc<Target>, partition: u16) -> Result<Saved, Failure> {
    let first = source.page(partition, None).await?;
    let save = move || {
        let (seen, mut first) = (first.seen.clone(), Some(first));
        match seen.as_ref().and_then(|seen| target.reuse(partition, seen)) {
            Some(saved) => Ok(saved),
            None => target.save(partition, || source.rows(partition, first.take()), seen),
        }
    };
    spawn_blocking(save).await.map_err(task_ended)?
}

/// The number of partitions that are copied at the same time.
const CONCURRENCY: usize = 4;

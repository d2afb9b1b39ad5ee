//! The backup that gets a follower's next point, and the checks that a point which is added to it can be restored.

use crate::history::{self, Writes};
use crate::job::{ClusterInfo, Job};
use crate::listed::ListedBackup;
use crate::manifest::{Followed, Manifest, Moment};
use crate::open::{OpenBackup, Unusable};
use crate::points::Point;
use crate::points::file::{PointRows, PointWriter};
use crate::read::PartitionRows;
use crate::source::{Source, task_ended};
use crate::users;
use crate::write::NewBackup;
use gramme_cli::failure::Failure;
use gramme_client::{Client, RecordsSource};
use gramme_core::history::WriteHistory;
use tokio::task::spawn_blocking;

pub(super) struct Chain {
    pub(super) backup: Manifest,
    /// The newest snapshot that is stored.
    pub(super) last: Moment,
    /// The writes that the cluster had then.
    history: WriteHistory,
    points: usize,
    /// The stored size of the points.
    bytes: u64,
    /// The states whose histories are stored.
    histories: Vec<Moment>,
    /// Counts the partitions and points that were read back.
    checked: usize,
    /// Why no further point could be restored.
    pub(super) damage: Option<String>,
}

impl Chain {
    pub(super) fn new(backup: Manifest, history: WriteHistory) -> Chain {
        let (last, checked) = (backup.moment(), fastrand::u32(..) as usize);
        Chain { backup, last, history, points: 0, bytes: 0, histories: vec![last], checked, damage: None }
    }

    /// Finds the backup that an earlier follower has left, if it is whole and has the same recipients.
    pub(super) fn resume(job: &Job, cluster: &ClusterInfo) -> Result<Option<Chain>, Failure> {
        let is_followed =
            |backup: &Manifest| backup.followed.is_some() && backup.cluster == cluster.id.to_string();
        let newest = ListedBackup::all(&job.backup_dir)?
            .into_iter()
            .rfind(|listed| listed.manifest.as_ref().is_none_or(is_followed));
        let Some(listed) = newest.filter(ListedBackup::is_whole) else { return Ok(None) };
        let (history, last) = (listed.history(&job.backup_dir)?, listed.last());
        let backup = listed.manifest.filter(|backup| backup.recipients() == job.keys.recipients());
        let (points, bytes, histories) =
            (listed.points.restorable.len(), listed.points.bytes, listed.points.histories);
        Ok(backup.zip(history).map(|(backup, (_, writes))| Chain {
            last,
            points,
            bytes,
            histories,
            ..Chain::new(backup, writes.held)
        }))
    }

    /// Whether a snapshot should become a point of this backup. Points have no settings, users or losses of their own.
    pub(super) fn has_room(&self, followed: Followed, known: &WriteHistory, time_ms: u64) -> bool {
        self.backup.followed == Some(followed)
            && self.points < POINTS_MAX
            && self.bytes < self.backup.bytes().max(SMALL_CHAIN_BYTES)
            && time_ms >= self.last.time_ms
            && time_ms.saturating_sub(self.backup.moment().time_ms) < AGE_MS_MAX
            && known.covers(&self.history)
            && !self.backup.losses().iter().any(|loss| known.covers(&loss.writes))
    }

    /// Sets `damage` unless all files are there, and the next few of them are sound.
    pub(super) fn check(&mut self, job: &Job) -> Result<(), Failure> {
        if self.damage.is_none() {
            match self.find_damage(job) {
                Ok(()) => {}
                Err(Unusable::Unreadable(failure)) if job.backup_dir.storage.is_remote() => {
                    return Err(failure);
                }
                Err(unusable) => self.damage = Some(Failure::from(unusable).message().to_owned()),
            }
        }
        Ok(())
    }

    fn find_damage(&mut self, job: &Job) -> Result<(), Unusable> {
        let dir = &job.backup_dir;
        // A week of points would take too long to list. Files that it shares with earlier backups in S3 are only read back.
        let mut listing = dir.storage.list_backup(&self.backup.name).map_err(Unusable::Unreadable)?;
        let listed = ListedBackup::read(dir, &listing, &self.backup.name).map_err(Unusable::Unreadable)?;
        let listed = listed.ok_or_else(|| Unusable::Damaged("it was pruned".to_owned()))?;
        let points = listed.points.restorable.iter().find(|point| point.snapshot == self.last);
        let points = points.map(|last| listed.points.chain(last)).unwrap_or_default();
        let is_short = listed.points.bytes < self.bytes || points.is_empty() && self.points > 0;
        let short = is_short.then(|| "a restore point is missing or cut short".to_owned());
        let manifest =
            listed.manifest.ok_or_else(|| Unusable::Damaged(listed.problem.unwrap_or_default()))?;
        let own = format!("{}/", self.backup.name);
        let shared = manifest.files().filter(|(file, _)| !file.starts_with(&own));
        listing.extend(shared.map(|(file, bytes)| (file.to_owned(), bytes.unwrap_or(0))));
        if let Some(problem) =
            dir.missing_files(&listing, &manifest).or_else(|| listed.points.problem()).or(short)
        {
            return Err(Unusable::Damaged(problem));
        }
        // With only public keys, nothing can be read back.
        if job.keys.encrypts() && job.keys.identity.is_none() {
            return Ok(());
        }
        let backup = OpenBackup::open(dir.clone(), manifest, job.keys.identity.clone())
            .map_err(|failure| Unusable::Damaged(failure.message().to_owned()))?;
        users::read(&backup)?;
        let (parts, mut bytes) = (&backup.manifest.parts, 0);
        let count = parts.len() + points.len();
        for _ in 0..count.min(CHECKED_FILES_MAX) {
            self.checked += 1;
            let position = self.checked % count;
            let point = position.checked_sub(parts.len()).map(|number| &points[points.len() - 1 - number]);
            let stored =
                |point: &Point| listing.get(&backup.stored_name(&point.file(&self.backup.name))).copied();
            let size =
                point.map_or_else(|| parts[position].files_bytes(), |point| stored(point).unwrap_or(0));
            match point {
                _ if size > CHECKED_FILE_BYTES_MAX => continue,
                Some(point) => PointRows::check(&backup, point)?,
                None => PartitionRows::check(&backup, &parts[position])?,
            };
            bytes += size;
            if bytes >= CHECKED_BYTES {
                break;
            }
        }
        Ok(())
    }

    /// Returns the number of its rows, and its stored size.
    pub(super) async fn add_point(
        &mut self,
        client: &Client,
        job: &Job,
        cluster: &ClusterInfo,
        (snapshot, writes): (Moment, Writes),
    ) -> Result<(u64, u64), Failure> {
        let point = Point { snapshot, previous: self.last.id };
        let backup = NewBackup::reopen(job.backup_dir.clone(), &self.backup.name, job.keys.clone());
        let (source, cluster, partitions) =
            (Source::new(client, RecordsSource::Changes(snapshot.id)), cluster.id, cluster.partitions);
        let write = move || {
            let mut file = PointWriter::new(&backup, cluster, &point);
            source.for_each_row(partitions, |(key, record)| file.add(&key, &record))?;
            file.finish()
        };
        let (records, bytes) = spawn_blocking(write).await.map_err(task_ended)??;
        (self.last, self.points, self.bytes) = (snapshot, self.points + 1, self.bytes + bytes);
        self.history = writes.held.clone();
        history::store(&job.backup_dir, &self.backup.name, snapshot, &writes)?;
        let replaced = std::mem::replace(&mut self.histories, vec![snapshot]);
        replaced
            .into_iter()
            .try_for_each(|state| history::remove(&job.backup_dir, &self.backup.name, state))?;
        Ok((records, bytes))
    }
}

const POINTS_MAX: usize = 2_000;
pub(super) const AGE_MS_MAX: u64 = 24 * 3_600_000;
/// Up to this size, points are quick to restore, however small their backup is.
const SMALL_CHAIN_BYTES: u64 = 256 << 20;
/// How much is read back before each point. A larger file would delay the point.
const CHECKED_FILES_MAX: usize = 32;
const CHECKED_BYTES: u64 = 4 << 20;
const CHECKED_FILE_BYTES_MAX: u64 = 64 << 20;

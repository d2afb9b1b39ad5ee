//! Chooses the state to restore, which is a backup or one of its restore points, and reads its rows.

use crate::BackupSelector;
use crate::dir::{BackupDir, names};
use crate::manifest::Manifest;
use crate::open::{OpenBackup, Unusable};
use crate::points::file::PointRows;
use crate::points::{Point, Points};
use crate::read::{PartitionRows, Row};
use crate::storage::Listing;
use crate::times::UserTime;
use gramme_cli::failure::Failure;
use gramme_core::Key;
use gramme_core::backup::file_checksum;
use std::collections::HashSet;
use xxhash_rust::xxh3::xxh3_128;

pub(super) struct SavedState {
    pub(super) backup: OpenBackup,
    /// The points that lead to it, newest first.
    points: Vec<Point>,
}

/// A snapshot that can be restored: a backup, by its position in a list, and perhaps one of its points.
struct Candidate {
    time_ms: u64,
    backup: usize,
    point: Option<Point>,
}

impl SavedState {
    /// Returns the backup that the user named, or else the newest state up to `at`. It prefers a backup that `is_own`.
    pub(super) fn choose(
        which: &BackupSelector,
        at: Option<&UserTime>,
        is_own: impl Fn(&Manifest) -> bool,
    ) -> Result<SavedState, Failure> {
        let (backup_dir, newest) = which.find_preferring(is_own)?;
        let listing = backup_dir.storage.list()?;
        let has_points = listing
            .keys()
            .any(|file| file.split_once('/').and_then(|(_, name)| Point::from_name(name)).is_some());
        if which.backup.is_some() || at.is_none() && !has_points {
            return Ok(SavedState { backup: which.unlock(backup_dir, newest)?, points: Vec::new() });
        }
        let (mut backups, candidates) = candidates(&backup_dir, &listing, &newest.cluster)?;
        let in_range = |candidate: &&Candidate| match at {
            Some(at) => candidate.time_ms <= at.ms,
            None => candidate.point.is_some() && candidate.time_ms > newest.time_ms(),
        };
        let (manifest, points) =
            match (candidates.iter().filter(in_range).max_by_key(|state| state.time_ms), at) {
                (Some(Candidate { backup, point, .. }), _) => {
                    let (manifest, points) = backups.swap_remove(*backup);
                    (manifest, point.map(|point| points.chain(&point)).unwrap_or_default())
                }
                (None, None) => (newest, Vec::new()),
                (None, Some(at)) => return Err(nothing_before(at, &backup_dir, &candidates)),
            };
        Ok(SavedState { backup: which.unlock(backup_dir, manifest)?, points })
    }

    /// Returns its moment, unless it is a backup without a snapshot.
    pub(super) fn time_ms(&self) -> Option<u64> {
        self.points
            .first()
            .map(|point| point.snapshot)
            .or(self.backup.manifest.snapshot)
            .map(|moment| moment.time_ms)
    }

    pub(super) fn is_point(&self) -> bool {
        !self.points.is_empty()
    }

    /// Identifies the rows and their order, like [`Manifest::rows_id`].
    pub(super) fn rows_id(&self) -> u64 {
        let backup = self.backup.manifest.rows_id();
        let with_point =
            |point: &Point| file_checksum(&[backup, point.snapshot.id].map(u64::to_be_bytes).concat());
        self.points.first().map_or(backup, with_point)
    }

    /// Reads all points, so that nothing is restored if one of them is damaged.
    pub(super) fn check_points(&self) -> Result<(), Unusable> {
        self.points.iter().try_for_each(|point| PointRows::check(&self.backup, point).map(drop))
    }

    /// Calls `visit` with the newest row of each key that exists, and with the bytes of the backup's partitions that are done.
    pub(super) async fn for_each_row(
        &self,
        mut visit: impl AsyncFnMut(Row, u64) -> Result<(), Failure>,
    ) -> Result<(), Failure> {
        let (backup, mut changed, mut bytes) = (&self.backup, KeySet::default(), 0);
        for point in &self.points {
            let mut rows = PointRows::open(backup, point)?;
            while let Some((key, record)) = rows.next()? {
                if changed.insert(&key) && !record.is_empty() {
                    visit((key, record), 0).await?;
                }
            }
        }
        for part in &backup.manifest.parts {
            // Nothing of a damaged partition is restored. So a large one is read twice.
            let mut rows: Box<dyn Iterator<Item = _>> = Box::new(PartitionRows::open(backup, part)?);
            if part.files_bytes() <= IN_MEMORY_BYTES_MAX {
                rows = Box::new(rows.collect::<Result<Vec<_>, _>>()?.into_iter().map(Ok));
            } else {
                PartitionRows::check(backup, part)?;
            }
            for row in rows {
                let row = row?;
                if !changed.contains(&row.0) {
                    visit(row, bytes).await?;
                }
            }
            bytes += part.result().bytes;
        }
        Ok(())
    }
}

/// A set of keys that takes little memory for each, however long they are.
#[derive(Default)]
pub(super) struct KeySet(HashSet<u128>);

impl KeySet {
    /// Returns whether the key is new.
    pub(super) fn insert(&mut self, key: &Key) -> bool {
        self.0.insert(xxh3_128(key.as_bytes()))
    }

    pub(super) fn contains(&self, key: &Key) -> bool {
        !self.0.is_empty() && self.0.contains(&xxh3_128(key.as_bytes()))
    }
}

type Backups = Vec<(Manifest, Points)>;

/// Returns a cluster's backups that are snapshots and have all their files, and what can be restored from them.
fn candidates(
    backup_dir: &BackupDir,
    listing: &Listing,
    cluster: &str,
) -> Result<(Backups, Vec<Candidate>), Failure> {
    let (mut backups, mut candidates) = (Backups::new(), Vec::new());
    for name in names(listing) {
        let Some(manifest) = backup_dir.manifest_unless_damaged(name)? else { continue };
        let is_usable = manifest.cluster == cluster && backup_dir.missing_files(listing, &manifest).is_none();
        let Some(snapshot) = manifest.snapshot.filter(|_| is_usable) else { continue };
        let (backup, points) = (backups.len(), Points::find(listing, &manifest));
        candidates.push(Candidate { time_ms: snapshot.time_ms, backup, point: None });
        let later = points.restorable.iter();
        candidates.extend(later.map(|&point| Candidate {
            time_ms: point.snapshot.time_ms,
            backup,
            point: Some(point),
        }));
        backups.push((manifest, points));
    }
    Ok((backups, candidates))
}

fn nothing_before(at: &UserTime, backup_dir: &BackupDir, candidates: &[Candidate]) -> Failure {
    let advice = match candidates.iter().map(|candidate| candidate.time_ms).min() {
        Some(first) => format!("the oldest is that of {}", at.show(first)),
        None => "no backup there is a complete snapshot, so choose one with --backup".to_owned(),
    };
    let (dir, time) = (backup_dir.storage.location(), at.show(at.ms));
    Failure::missing(format!("{dir} has no restore point up to {time}: {advice}"))
}

const IN_MEMORY_BYTES_MAX: u64 = 32 << 20;

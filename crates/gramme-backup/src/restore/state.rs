//! Opens the state to restore, which is a backup or one of its restore points, and reads its rows.

use super::is_own;
use crate::BackupSelector;
use crate::dir::{BackupDir, age};
use crate::listed::ListedBackup;
use crate::manifest::Part;
use crate::open::{OpenBackup, Unusable};
use crate::points::Point;
use crate::points::file::PointRows;
use crate::read::{PartitionRows, Row};
use crate::timeline::Timeline;
use gramme_api::status::Status;
use gramme_cli::failure::Failure;
use gramme_cli::output::remark;
use gramme_core::backup::file_checksum;
use gramme_text::time::iso;
use std::collections::HashSet;
use xxhash_rust::xxh3::xxh3_128;

pub(super) struct SavedState {
    pub(super) backup: OpenBackup,
    /// The points that lead to it, newest first.
    points: Vec<Point>,
}

/// Returns the states of the cluster whose backup is named, or else of this one. Without any, it takes those of the linked region that has
/// the newest backup, and another cluster's only if there is no choice.
pub(super) fn timeline_of(
    dir: &BackupDir,
    named: Option<&str>,
    status: &Status,
) -> Result<Timeline, Failure> {
    let backups = ListedBackup::all(dir)?;
    let by_name = backups
        .iter()
        .find(|backup| Some(&*backup.name) == named)
        .and_then(|backup| backup.manifest.as_ref());
    let all = Vec::from_iter(
        backups
            .iter()
            .filter(|backup| age(&backup.name).is_some())
            .filter_map(|backup| backup.manifest.as_ref()),
    );
    let has_time = |backup: &&ListedBackup| {
        let points = backup.points.restorable.iter().map(|point| point.snapshot);
        named.is_some_and(|named| points.chain([backup.first()]).any(|state| iso(state.time_ms) == named))
    };
    let by_time = || backups.iter().rfind(has_time)?.manifest.as_ref();
    let own = all.iter().rfind(|backup| backup.cluster == status.cluster);
    let own = own.or_else(|| all.iter().rfind(|backup| is_own(status, backup)));
    let chosen = match (by_name.or_else(by_time), own, all.last()) {
        (Some(named), ..) => Some(named),
        (_, Some(&own), Some(newest)) => {
            if own.name != newest.name {
                remark(&format!(
                    "Backup {} is newer, but from another cluster or region: to restore it, pass --backup.",
                    newest.name
                ));
            }
            Some(own)
        }
        (.., Some(newest)) if all.iter().any(|backup| backup.cluster != newest.cluster) => {
            return Err(Failure::usage(format!(
                "{0} has backups of several other clusters: choose one with --backup, from `gramme backup list {0}`",
                dir.storage.location()
            )));
        }
        (.., newest) => newest.copied(),
    };
    let cluster = chosen.map(|backup| backup.cluster.clone()).unwrap_or_default();
    Ok(Timeline::of(&cluster, backups))
}

impl SavedState {
    /// Reads all its points, so that nothing is restored if one of them is damaged.
    pub(super) fn open(
        which: &BackupSelector,
        dir: &BackupDir,
        name: &str,
        points: Vec<Point>,
    ) -> Result<SavedState, Failure> {
        let backup = which.unlock(dir.clone(), dir.manifest(name)?)?;
        let mut sound = backup.manifest.moment();
        for point in points.iter().rev() {
            PointRows::check(&backup, point).map_err(|unusable| match unusable {
                Unusable::Damaged(problem) => Failure::failed(format!(
                    "{problem}; the last restore point before that is {}",
                    iso(sound.time_ms)
                )),
                Unusable::Unreadable(failure) => failure,
            })?;
            sound = point.snapshot;
        }
        Ok(SavedState { backup, points })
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

    /// Names it for a message.
    pub(super) fn title(&self) -> String {
        let of_point = |point: &Point| format!("restore point {}", iso(point.snapshot.time_ms));
        self.points.first().map_or_else(|| format!("backup {}", self.backup.manifest.name), of_point)
    }

    /// Identifies the rows and their order, like [`Manifest::rows_id`].
    pub(super) fn rows_id(&self) -> u64 {
        let backup = self.backup.manifest.rows_id();
        let with_point =
            |point: &Point| file_checksum(&[backup, point.snapshot.id].map(u64::to_be_bytes).concat());
        self.points.first().map_or(backup, with_point)
    }

    pub(super) fn rows(&self) -> StateRows<'_> {
        let (backup, part) = (&self.backup, Box::new(std::iter::empty()));
        let (points, parts) = (self.points.iter(), backup.manifest.parts.iter());
        StateRows { backup, points, point: None, parts, part, changed: KeySet::default(), bytes: 0 }
    }
}

/// The newest row of each key that exists in a state.
pub(super) struct StateRows<'s> {
    backup: &'s OpenBackup,
    points: std::slice::Iter<'s, Point>,
    point: Option<PointRows<'s>>,
    parts: std::slice::Iter<'s, Part>,
    part: Box<dyn Iterator<Item = Result<Row, Unusable>> + 's>,
    /// The keys that the points have.
    changed: KeySet,
    /// The bytes of the backup's partitions that it has begun.
    pub(super) bytes: u64,
}

impl StateRows<'_> {
    pub(super) fn next(&mut self) -> Result<Option<Row>, Unusable> {
        loop {
            if let Some(point) = &mut self.point {
                match point.next()? {
                    Some((key, record)) if self.changed.insert(key.as_bytes()) && !record.is_empty() => {
                        return Ok(Some((key, record)));
                    }
                    Some(_) => {}
                    None => self.point = None,
                }
            } else if let Some(point) = self.points.next() {
                self.point = Some(PointRows::open(self.backup, point)?);
            } else if let Some(row) = self.part.next().transpose()? {
                if !self.changed.contains(row.0.as_bytes()) {
                    return Ok(Some(row));
                }
            } else if let Some(part) = self.parts.next() {
                // Nothing of a damaged partition is restored. So a large one is read twice.
                self.part = Box::new(PartitionRows::open(self.backup, part)?);
                if part.files_bytes() <= IN_MEMORY_BYTES_MAX {
                    self.part =
                        Box::new(self.part.by_ref().collect::<Result<Vec<_>, _>>()?.into_iter().map(Ok));
                } else {
                    PartitionRows::check(self.backup, part)?;
                }
                self.bytes += part.result().bytes;
            } else {
                return Ok(None);
            }
        }
    }
}

/// A set of keys that takes little memory for each, however long they are.
#[derive(Default)]
pub(super) struct KeySet(HashSet<u128>);

impl KeySet {
    /// Returns whether the key is new.
    pub(super) fn insert(&mut self, key: &[u8]) -> bool {
        self.0.insert(xxh3_128(key))
    }

    pub(super) fn contains(&self, key: &[u8]) -> bool {
        !self.0.is_empty() && self.0.contains(&xxh3_128(key))
    }

    pub(super) fn len(&self) -> usize {
        self.0.len()
    }
}

const IN_MEMORY_BYTES_MAX: u64 = 32 << 20;

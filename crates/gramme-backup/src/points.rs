//! Restore points: files in the directory of a backup, each with the records that changed between two snapshots. A file's name says which
//! snapshots those are, so points can be listed, pruned and continued without a key.
//!
//! Invariant: a point can be restored if a chain of points leads to it from the backup's own snapshot. Chains fork if a follower repeats a
//! point whose write it believed to have failed.

pub(super) mod file;

use super::manifest::{Manifest, Moment};
use super::storage::{COMPRESSED, ENCRYPTED, Listing};
use gramme_text::time::{iso, parse_iso};
use std::collections::BTreeMap;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Point {
    pub(super) snapshot: Moment,
    /// The snapshot that its changes apply to.
    pub(super) previous: u64,
}

impl Point {
    /// Returns its name within the backup's directory, without the suffixes of compression and encryption.
    fn name(&self) -> String {
        let time = iso(self.snapshot.time_ms).replace(['-', ':'], "");
        format!("{time}-{:016x}-{:016x}{SUFFIX}", self.previous, self.snapshot.id)
    }

    /// Returns its full name, as a manifest would have it.
    pub(super) fn file(&self, backup: &str) -> String {
        format!("{backup}/{}{COMPRESSED}", self.name())
    }

    /// Parses the name of a stored file.
    pub(super) fn from_name(stored: &str) -> Option<Point> {
        let name = stored.strip_suffix(ENCRYPTED).unwrap_or(stored).strip_suffix(COMPRESSED)?;
        let (time, ids) = name.strip_suffix(SUFFIX)?.split_once('-')?;
        let (previous, id) = ids.split_once('-')?;
        let [year, month, day_and_hour, minute, rest] =
            [0..4, 4..6, 6..11, 11..13, 13..20].map(|part| time.get(part));
        let time_ms = parse_iso(&format!("{}-{}-{}:{}:{}", year?, month?, day_and_hour?, minute?, rest?))?;
        let hex = |id| u64::from_str_radix(id, 16).ok();
        Some(Point { snapshot: Moment { id: hex(id)?, time_ms }, previous: hex(previous)? })
            .filter(|point| point.name() == name)
    }
}

/// The points of one backup.
#[derive(Debug, Default)]
pub(super) struct Points {
    /// Those that can be restored, each after its predecessor. The newest comes last.
    pub(super) restorable: Vec<Point>,
    /// Those that lack a predecessor.
    orphans: Vec<Point>,
    /// The stored size of all of them.
    pub(super) bytes: u64,
}

impl Points {
    pub(super) fn find(listing: &Listing, backup: &Manifest) -> Points {
        let (prefix, mut points) = (format!("{}/", backup.name), Points::default());
        let files = listing
            .range(prefix.clone()..)
            .map_while(|(file, bytes)| Some((file.strip_prefix(&prefix)?, bytes)));
        let mut successors = BTreeMap::<u64, Vec<Point>>::new();
        for (point, bytes) in files.filter_map(|(file, bytes)| Some((Point::from_name(file)?, bytes))) {
            successors.entry(point.previous).or_default().push(point);
            points.bytes += bytes;
        }
        let (mut next, mut done) = (backup.snapshot.map(|snapshot| snapshot.id), 0);
        while let Some(id) = next {
            points.restorable.extend(successors.remove(&id).unwrap_or_default());
            (next, done) = (points.restorable.get(done).map(|point| point.snapshot.id), done + 1);
        }
        points.orphans = successors.into_values().flatten().collect();
        points
    }

    pub(super) fn newest(&self) -> Option<&Point> {
        self.restorable.last()
    }

    /// Returns a restorable point and all that lead to it, newest first.
    pub(super) fn chain(&self, last: &Point) -> Vec<Point> {
        let mut wanted = last.snapshot.id;
        let is_wanted = |point: &&Point| {
            let is_wanted = point.snapshot.id == wanted;
            wanted = if is_wanted { point.previous } else { wanted };
            is_wanted
        };
        self.restorable.iter().rev().filter(is_wanted).copied().collect()
    }

    /// Says which points cannot be restored, if any.
    pub(super) fn problem(&self) -> Option<String> {
        let first = iso(self.orphans.iter().map(|point| point.snapshot.time_ms).min()?);
        Some(format!("a restore point is missing, so those from {first} on cannot be restored"))
    }
}

/// Whether a file is a point, or the unfinished file of one.
pub(super) fn is_point_file(file: &str) -> bool {
    Point::from_name(file.strip_suffix(super::storage::PARTIAL).unwrap_or(file)).is_some()
}

const SUFFIX: &str = ".point";

#[cfg(test)]
mod tests {
    use super::*;
    use crate::manifest::tests::manifest;

    fn point(previous: u64, id: u64) -> Point {
        Point { snapshot: Moment { id, time_ms: 1_795_334_400_000 + id }, previous }
    }

    #[test]
    fn a_name_has_the_time_and_both_snapshots() {
        let name = "20261122T080000.010Z-0000000000000001-000000000000000a.point.gz";
        assert_eq!(point(1, 10).file("b"), format!("b/{name}"));
        assert_eq!(Point::from_name(&format!("{name}.age")), Some(point(1, 10)));
        for other in [&name[1..], &name.replace("000a", "a"), &format!("{name}.partial"), "é-1-2.point.gz"] {
            assert_eq!(Point::from_name(other), None, "{other}");
        }
    }

    #[test]
    fn a_chain_leaves_out_forks_and_ends_at_a_missing_point() {
        let stored = [point(1, 2), point(2, 3), point(2, 4), point(4, 5), point(6, 7)];
        let mut listing = Listing::from_iter(stored.map(|point| (point.file("b"), 1)));
        listing.insert(point(5, 8).file("b-2"), 1);
        let points =
            Points::find(&listing, &Manifest { snapshot: Some(point(0, 1).snapshot), ..manifest("b") });
        assert_eq!(points.restorable, stored[..4]);
        assert_eq!(points.chain(points.newest().unwrap()), [point(4, 5), point(2, 4), point(1, 2)]);
        assert_eq!(points.chain(&point(2, 3)), [point(2, 3), point(1, 2)]);
        assert!(points.problem().unwrap().contains("08:00:00.007Z"));
    }
}

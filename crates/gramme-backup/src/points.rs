//! Restore points: files in the directory of a backup, each with the records that changed between two snapshots. A file's name says which
//! snapshots those are, so points can be listed, pruned and continued without a key.
//!
//! Invariant: a point can be restored if a chain of points leads to it from the backup's own snapshot. Chains fork if a follower repeats a
//! point whose write it believed to have failed.

pub(super) mod file;

use super::history;
use super::manifest::Moment;
use super::storage::{COMPRESSED, ENCRYPTED, Listing};
use gramme_text::time::{iso, parse_iso};
use std::cmp::Reverse;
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
        let time = time_in_name(self.snapshot.time_ms);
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
        Some(Point {
            snapshot: moment_from_name(time, id)?,
            previous: u64::from_str_radix(previous, 16).ok()?,
        })
        .filter(|point| point.name() == name)
    }
}

/// Formats a time as `20261122T080100.123Z`.
pub(super) fn time_in_name(ms: u64) -> String {
    iso(ms).replace(['-', ':'], "")
}

pub(super) fn moment_from_name(time: &str, id: &str) -> Option<Moment> {
    let [year, month, day_and_hour, minute, rest] =
        [0..4, 4..6, 6..11, 11..13, 13..20].map(|part| time.get(part));
    let time_ms = parse_iso(&format!("{}-{}-{}:{}:{}", year?, month?, day_and_hour?, minute?, rest?))?;
    Some(Moment { id: u64::from_str_radix(id, 16).ok()?, time_ms })
}

/// The points of one backup.
#[derive(Debug, Default)]
pub(super) struct Points {
    /// Those that can be restored, each after its predecessor. The newest comes last.
    pub(super) restorable: Vec<Point>,
    /// Those that are missing or lack a predecessor, oldest first.
    pub(super) cut_off: Vec<Moment>,
    /// The states that have a [history](super::history), newest first.
    pub(super) histories: Vec<Moment>,
    /// The stored size of all points.
    pub(super) bytes: u64,
}

impl Points {
    /// `first` is the backup's own [moment](super::manifest::Manifest::moment), if its manifest can be read.
    pub(super) fn find(listing: &Listing, backup: &str, first: Option<Moment>) -> Points {
        let (prefix, mut points) = (format!("{backup}/"), Points::default());
        let files = listing
            .range(prefix.clone()..)
            .map_while(|(file, bytes)| Some((file.strip_prefix(&prefix)?, bytes)));
        let mut successors = BTreeMap::<u64, Vec<Point>>::new();
        for (file, bytes) in files {
            points.histories.extend(history::state_of(file));
            if let Some(point) = Point::from_name(file) {
                successors.entry(point.previous).or_default().push(point);
                points.bytes += bytes;
            }
        }
        let (mut next, mut done) = (first.map(|first| first.id), 0);
        while let Some(id) = next {
            points.restorable.extend(successors.remove(&id).unwrap_or_default());
            (next, done) = (points.restorable.get(done).map(|point| point.snapshot.id), done + 1);
        }
        let chain =
            Vec::from_iter(first.into_iter().chain(points.restorable.iter().map(|point| point.snapshot)));
        let position = |state: &Moment| chain.iter().position(|other| other.id == state.id);
        points.histories.sort_by_key(|state| Reverse((position(state).unwrap_or(usize::MAX), state.time_ms)));
        points.cut_off.extend(successors.into_values().flatten().map(|point| point.snapshot));
        points.cut_off.extend(points.histories.iter().filter(|state| position(state).is_none()));
        points.cut_off.sort_by_key(|state| (state.time_ms, state.id));
        points.cut_off.dedup();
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
        let first = iso(self.cut_off.first()?.time_ms);
        Some(format!("a restore point is missing, so those from {first} on cannot be restored"))
    }
}

/// Whether a file is a point or a history, or the unfinished file of one. Those are added to a backup that is complete.
pub(super) fn is_added_later(file: &str) -> bool {
    let file = file.strip_suffix(super::storage::PARTIAL).unwrap_or(file);
    Point::from_name(file).is_some() || history::state_of(file).is_some()
}

const SUFFIX: &str = ".point";

#[cfg(test)]
mod tests {
    use super::*;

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
        let points = Points::find(&listing, "b", Some(point(0, 1).snapshot));
        assert_eq!(points.restorable, stored[..4]);
        assert_eq!(points.chain(points.newest().unwrap()), [point(4, 5), point(2, 4), point(1, 2)]);
        assert_eq!(points.chain(&point(2, 3)), [point(2, 3), point(1, 2)]);
        assert!(points.problem().unwrap().contains("08:00:00.007Z"));
    }

    #[test]
    fn a_history_shows_that_the_last_point_is_missing() {
        let mut listing = Listing::from([(point(1, 2).file("b"), 1)]);
        let mut problem_with = |history: &str| {
            listing.insert(format!("b/{history}.history"), 1);
            Points::find(&listing, "b", Some(point(0, 1).snapshot)).problem()
        };
        assert_eq!(problem_with("20261122T080000.002Z-0000000000000002"), None);
        assert!(problem_with("20261122T080000.003Z-0000000000000003").unwrap().contains("08:00:00.003Z"));
    }
}

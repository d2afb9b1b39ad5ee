//! The states that a directory has of one cluster, which are its backups and restore points, in the order in which the cluster had them.
//!
//! Clocks may be wrong, so the order comes from the names of the backups, the chains of points, and what each backup says came before it.
//! [`choice`] picks the state that a user means, and [`losses`] finds those after which the cluster has lost data.

pub(super) mod choice;
mod losses;
#[cfg(test)]
mod tests;

use super::dir::age;
use super::listed::ListedBackup;
use super::manifest::{Loss, Manifest, Moment};
use super::points::Point;
use gramme_text::time::iso;

pub(super) struct Timeline {
    /// Oldest first.
    backups: Vec<ListedBackup>,
    /// Oldest first. Other methods take and return positions in this list.
    states: Vec<State>,
}

struct State {
    /// Its position in [`Timeline::backups`].
    backup: usize,
    moment: Moment,
    kind: Kind,
}

#[derive(Clone, Copy)]
enum Kind {
    Backup,
    Point(Point),
    /// A point at or after a gap in its chain. The gap has begun after this time.
    CutOff(u64),
}

impl Timeline {
    /// Leaves out the backups of other clusters, and those that somebody has renamed. One without a manifest may be of any cluster.
    pub(super) fn of(cluster: &str, mut backups: Vec<ListedBackup>) -> Timeline {
        backups.retain(|backup| {
            age(&backup.name).is_some()
                && backup.manifest.as_ref().is_none_or(|manifest| manifest.cluster == cluster)
        });
        let (mut states, mut earliest) = (Vec::<State>::new(), 0);
        for (backup, listed) in backups.iter().enumerate() {
            let first = State { backup, moment: listed.first(), kind: Kind::Backup };
            let position = match &listed.manifest {
                Some(manifest) if manifest.followed.is_none() => {
                    earliest + position_among(&states[earliest..], manifest)
                }
                _ => states.len(),
            };
            states.insert(position, first);
            earliest = position + 1;
            // Only a follower's backup has points, and that is last.
            let points = listed.points.restorable.iter().map(|&point| (point.snapshot, Kind::Point(point)));
            let gap =
                Kind::CutOff(listed.points.newest().map_or(listed.first(), |last| last.snapshot).time_ms);
            let cut_off = listed.points.cut_off.iter().map(|&moment| (moment, gap));
            states.extend(points.chain(cut_off).map(|(moment, kind)| State { backup, moment, kind }));
        }
        Timeline { backups, states }
    }

    pub(super) fn backup(&self, state: usize) -> &ListedBackup {
        &self.backups[self.states[state].backup]
    }

    /// Returns the points that lead from its backup to a state, newest first.
    pub(super) fn points(&self, state: usize) -> Vec<Point> {
        match self.states[state].kind {
            Kind::Point(point) => self.backup(state).points.chain(&point),
            _ => Vec::new(),
        }
    }

    /// Returns what `--at` and `--backup` accept for exactly this state.
    pub(super) fn label(&self, state: usize) -> String {
        if self.is_snapshot(state) { iso(self.time_ms(state)) } else { self.backup(state).name.clone() }
    }

    /// Returns the time of the newest state that is sound, apart from those of one backup.
    pub(super) fn newest_ms_without(&self, backup: &str) -> Option<u64> {
        let others = (0..self.states.len()).filter(|&state| self.backup(state).name != backup);
        others.rev().find(|&state| self.problem(state).is_none()).map(|state| self.time_ms(state))
    }

    fn time_ms(&self, state: usize) -> u64 {
        self.states[state].moment.time_ms
    }

    fn is_snapshot(&self, state: usize) -> bool {
        self.backup(state).manifest.as_ref().is_none_or(|manifest| manifest.snapshot.is_some())
    }

    /// Says why a state cannot be restored. Damage within a file shows only when it is read.
    fn problem(&self, state: usize) -> Option<String> {
        let backup = self.backup(state);
        let is_cut_off = matches!(self.states[state].kind, Kind::CutOff(_));
        backup.problem.clone().or_else(|| is_cut_off.then(|| backup.points.problem()).flatten())
    }

    /// Returns the losses that a state has not made up for, each with the last state before it. One without such a state was given up.
    fn losses(&self, state: usize) -> Vec<(usize, &Loss)> {
        let listed = self.backup(state).manifest.iter().flat_map(Manifest::losses);
        listed.filter_map(|loss| Some((self.last_before(loss)?, loss))).collect()
    }

    fn last_before(&self, loss: &Loss) -> Option<usize> {
        let mut all = 0..self.states.len();
        let named = all
            .clone()
            .find(|&state| self.states[state].moment == loss.state && self.backup(state).name == loss.backup);
        let is_after = |&state: &usize| {
            self.backup(state).manifest.as_ref().is_some_and(|manifest| manifest.losses().contains(loss))
        };
        named.or_else(|| all.find(is_after)?.checked_sub(1))
    }
}

/// Returns where a backup of `gramme backup create` belongs among the points that a follower has added to an older backup.
fn position_among(points: &[State], backup: &Manifest) -> usize {
    let after = backup.lineage.as_ref().and_then(|lineage| lineage.after);
    let known = points.iter().position(|point| Some(point.moment) == after).map(|last| last + 1);
    // It has seen all earlier points, except those that were being stored.
    let span_ms = if known.is_some() { OVERLAP_MS } else { u64::MAX };
    let is_earlier = |point: &&State| {
        backup.moment().time_ms.checked_sub(point.moment.time_ms).is_some_and(|ms| ms < span_ms)
    };
    let first = known.unwrap_or(0);
    first + points[first..].iter().take_while(is_earlier).count()
}

/// Two states that are stored at the same time are at most this far apart. Only those are ordered by their times.
const OVERLAP_MS: u64 = 60_000;

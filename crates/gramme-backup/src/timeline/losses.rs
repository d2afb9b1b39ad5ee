//! Finds out whether the cluster has lost writes that a saved state has, and which of them a restore makes up for
//! (`docs/snapshots.md#losses`).

use super::{Kind, OVERLAP_MS, Timeline};
use crate::dir::BackupDir;
use crate::history::Writes;
use crate::manifest::{Lineage, Loss};
use gramme_cli::failure::Failure;
use gramme_core::Incarnation;
use gramme_core::history::WriteHistory;

impl Timeline {
    /// Returns the states with which a new backup must compare the cluster, newest first: the last of each backup, back to the newest
    /// one that has made this comparison itself.
    pub(crate) fn unchecked(&self, dir: &BackupDir) -> Result<Vec<(usize, WriteHistory)>, Failure> {
        let mut ends = Vec::<(usize, WriteHistory)>::new();
        for state in (self.last_checked().unwrap_or(0)..self.states.len()).rev() {
            if ends.is_empty() {
                ends.push((state, self.history(dir, state)?.held));
            } else if ends.iter().all(|&(end, _)| self.states[end].backup != self.states[state].backup) {
                ends.extend(self.backup(state).history(dir)?.map(|(_, writes)| (state, writes.held)));
            }
        }
        Ok(ends)
    }

    /// Describes a backup of this time. `known` has the cluster's writes, and must have been read after `unchecked`.
    pub(crate) fn lineage(
        &self,
        unchecked: &[(usize, WriteHistory)],
        known: &WriteHistory,
        time_ms: u64,
    ) -> Lineage {
        let (mut covered, mut losses) = (known.clone(), Vec::new());
        for (state, history) in unchecked {
            let (backup, writes) = (self.backup(*state).name.clone(), history.beyond(&covered));
            losses.insert(0, Loss { backup, state: self.states[*state].moment, writes });
            covered.join(history);
        }
        let earlier = self.last_checked().into_iter().flat_map(|state| self.losses(state));
        let losses =
            earlier.map(|(_, loss)| loss.clone()).chain(losses).filter(|loss| !known.covers(&loss.writes));
        let is_later = |ms: u64| (time_ms..time_ms + OVERLAP_MS).contains(&ms);
        let after = self.states.iter().map(|state| state.moment).rfind(|state| !is_later(state.time_ms));
        Lineage { after, losses: losses.collect() }
    }

    /// Returns the writes that no longer count as lost once all of a state is restored. There are none while a later backup from before
    /// the same loss has more to give, unless the user has asked for exactly this state.
    pub(crate) fn settled_by(
        &self,
        dir: &BackupDir,
        state: usize,
        is_exact: bool,
    ) -> Result<WriteHistory, Failure> {
        let losses = self.last_checked().map(|newest| self.losses(newest)).unwrap_or_default();
        let next = losses.into_iter().find(|&(end, _)| end >= state);
        let end = next.map_or(self.states.len() - 1, |(end, _)| end);
        let has_more = |later: usize| {
            self.states[later].backup != self.states[state].backup && self.problem(later).is_none()
        };
        if !is_exact && (state + 1..=end).any(has_more) {
            return Ok(WriteHistory::default());
        }
        let mut writes = self.history(dir, end)?.known();
        next.into_iter().for_each(|(_, loss)| writes.join(&loss.writes));
        Ok(writes)
    }

    /// Returns the writes of the newest state of this state's backup, or after damage those of an earlier state. If no trace of them is
    /// left, it returns a write that no cluster has, so that they count as lost until they are restored.
    pub(super) fn history(&self, dir: &BackupDir, state: usize) -> Result<Writes, Failure> {
        let (newest, mut unknown) = (self.backup(state), Writes::default());
        if newest.manifest.as_ref().is_some_and(|manifest| manifest.lineage.is_none()) {
            return Ok(unknown);
        }
        for backup in self.backups[..=self.states[state].backup].iter().rev() {
            match backup.history(dir)? {
                Some((state, writes)) if state == newest.last() || !writes.held.is_empty() => {
                    return Ok(writes);
                }
                _ => {}
            }
        }
        unknown.held.add_log(Incarnation(newest.first().time_ms), 1);
        Ok(unknown)
    }

    /// Returns the newest backup that lists the losses before it.
    fn last_checked(&self) -> Option<usize> {
        (0..self.states.len()).rfind(|&state| {
            matches!(self.states[state].kind, Kind::Backup)
                && self.backup(state).manifest.as_ref().is_some_and(|manifest| manifest.lineage.is_some())
        })
    }
}

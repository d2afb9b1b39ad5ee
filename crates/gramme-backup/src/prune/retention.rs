//! Decides which backups of one cluster stay.

use crate::dir::age;
use crate::manifest::Manifest;
use crate::times::CLOCK_SKEW_MS;
use gramme_cli::clock::now_ms;
use std::time::Duration;

/// It applies separately to the backups that a follower has made, since there may be many.
#[derive(Clone, Copy)]
pub(crate) struct Retention {
    /// How many of the newest stay.
    count: u32,
    /// How far back every time must remain restorable.
    window: Option<Duration>,
    /// This machine's time.
    local_ms: u64,
    /// The cluster's time, if it is known. Otherwise that of the newest state stands for it.
    cluster_ms: Option<u64>,
    /// Whether the backups of `gramme backup create` stay in any case.
    only_followed: bool,
    /// Whether the last state before a loss stays until it is restored.
    pub(super) keeps_losses: bool,
}

pub(super) struct Candidate {
    pub(super) name: String,
    pub(super) manifest: Manifest,
    /// Whether it has all its files, and no prune is deleting any.
    pub(super) is_complete: bool,
    /// The time of its last restore point, or else its own.
    pub(super) end_ms: u64,
}

/// What a [`Retention`] says of the backups of one cluster.
#[derive(Default)]
pub(super) struct Verdict<'c> {
    pub(super) removed: Vec<&'c str>,
    /// These stay even if they are damaged, or have no manifest. Otherwise their losses would pass for given up.
    pub(super) before_losses: Vec<&'c str>,
    /// The newest backup before which all of its kind may go. An unfinished backup that is older would not be kept either.
    pub(super) cutoff: Option<(&'c str, u64)>,
}

impl Retention {
    pub(crate) fn new(count: u32, window: Option<Duration>) -> Retention {
        Retention {
            count,
            window,
            local_ms: now_ms(),
            cluster_ms: None,
            only_followed: false,
            keeps_losses: true,
        }
    }

    pub(crate) fn followed(window: Duration, cluster_ms: u64) -> Retention {
        Retention { only_followed: true, cluster_ms: Some(cluster_ms), ..Retention::new(1, Some(window)) }
    }

    /// `all` has the backups of one cluster, oldest first.
    pub(super) fn judge<'c>(&self, all: &[&'c Candidate]) -> Verdict<'c> {
        let kinds = [false, true].map(|is_followed| {
            Vec::from_iter(
                all.iter().copied().filter(|backup| backup.manifest.followed.is_some() == is_followed),
            )
        });
        // One wrong clock must not move the window, so the earlier of the two counts.
        let newest_ms = kinds.iter().filter_map(|kind| Some(kind.last()?.end_ms)).max();
        let now_ms = self.cluster_ms.or(newest_ms).unwrap_or(0).min(self.local_ms);
        let checked =
            all.iter().rfind(|backup| backup.manifest.lineage.is_some()).filter(|_| self.keeps_losses);
        let losses = checked.map_or(&[][..], |&newest| newest.manifest.losses());
        let first_after = |loss| all.iter().find(|backup| backup.manifest.losses().contains(loss));
        let after_losses = Vec::from_iter(losses.iter().filter_map(first_after));

        let before_losses = losses.iter().map(|loss| &*loss.backup).collect();
        let mut verdict = Verdict { before_losses, ..Verdict::default() };
        for kind in &kinds[usize::from(self.only_followed)..] {
            let Some(first) = self.first_needed(kind, now_ms) else { continue };
            let last_before = |after: &&&Candidate| {
                kind.iter().rposition(|backup| backup.is_complete && age(&backup.name) < age(&after.name))
            };
            let mut spared = Vec::from_iter(after_losses.iter().filter_map(last_before));
            // `--at` considers only snapshots.
            let is_snapshot = |backup: &&Candidate| backup.is_complete && backup.manifest.snapshot.is_some();
            spared.extend(
                self.window
                    .and_then(|_| kind[..=self.window_start(kind, now_ms)?].iter().rposition(is_snapshot)),
            );
            verdict
                .removed
                .extend((0..first).filter(|old| !spared.contains(old)).map(|old| &*kind[old].name));
            verdict.cutoff = verdict.cutoff.max(age(&kind[first].name));
        }
        verdict.removed.retain(|name| !verdict.before_losses.contains(name));
        verdict
    }

    /// Returns the position from which all stay, unless there are too few.
    fn first_needed(&self, kind: &[&Candidate], now_ms: u64) -> Option<usize> {
        let counted = (0..kind.len())
            .rev()
            .filter(|&position| kind[position].is_complete)
            .nth(self.count as usize - 1)?;
        Some(counted.min(self.window_start(kind, now_ms)?))
    }

    /// Returns the last complete backup from before the window, whose points may reach into it. One that is dated too early does not count
    /// while an older one is in the window.
    fn window_start(&self, kind: &[&Candidate], now_ms: u64) -> Option<usize> {
        let Some(window) = self.window else { return kind.len().checked_sub(1) };
        let since_ms = now_ms.saturating_sub(window.as_millis() as u64);
        let is_within =
            |backup: &&Candidate| backup.end_ms > since_ms && backup.end_ms <= now_ms + CLOCK_SKEW_MS;
        let latest = kind.iter().position(is_within).map_or(kind.len(), |first| first + 1);
        kind[..latest]
            .iter()
            .rposition(|backup| backup.is_complete && backup.manifest.moment().time_ms <= since_ms)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::manifest::tests::manifest;
    use crate::manifest::{Lineage, Loss, Moment};

    const DAY_MS: u64 = 86_400_000;

    /// Returns backups that are dated at these days, and named 0, 1 and so on in their last digit.
    fn backups(days: &[u64]) -> Vec<Candidate> {
        let backup = |(number, day): (usize, &u64)| {
            let (name, time_ms) = (format!("20260101T00000{number}Z"), day * DAY_MS);
            let manifest = Manifest { snapshot: Some(Moment { id: 1, time_ms }), ..manifest(&name) };
            Candidate { name, manifest, is_complete: true, end_ms: time_ms }
        };
        days.iter().enumerate().map(backup).collect()
    }

    fn week(local_day: u64) -> Retention {
        Retention {
            local_ms: local_day * DAY_MS,
            ..Retention::new(1, Some(Duration::from_millis(7 * DAY_MS)))
        }
    }

    fn removed(retention: Retention, all: &[Candidate]) -> String {
        retention.judge(&Vec::from_iter(all)).removed.iter().map(|name| &name[14..15]).collect()
    }

    #[test]
    fn a_window_keeps_the_last_backup_before_it_and_a_follower_prunes_only_its_own() {
        let all = backups(&[10, 11, 12, 18, 20]);
        assert_eq!(removed(week(20), &all), "01");
        assert_eq!(removed(Retention { count: 4, ..week(20) }, &all), "0");
        assert_eq!(removed(Retention { only_followed: true, ..week(20) }, &all), "");
    }

    /// Regression test: a clock that was a month ahead for one run deleted all points.
    #[test]
    fn no_single_wrong_clock_deletes_a_backup_within_the_window() {
        assert_eq!(removed(week(50), &backups(&[11, 12, 18, 20])), "0");
        assert_eq!(removed(week(20), &backups(&[11, 12, 18, 50])), "0");
        assert_eq!(removed(week(20), &backups(&[11, 12, 18, 1, 20])), "0");
        assert_eq!(removed(week(20), &backups(&[900, 11, 12, 20])), "01", "nor does it keep one for years");
    }

    /// Regression test: `--at` could no longer reach the start of the window.
    #[test]
    fn the_last_snapshot_before_the_window_stays_beside_a_backup_without_one() {
        let mut all = backups(&[9, 10, 11, 20]);
        all[2].manifest = manifest("19700111T000000Z");
        assert_eq!(removed(week(20), &all), "0");
    }

    #[test]
    fn the_last_backup_before_a_loss_stays_until_it_is_restored_or_given_up() {
        let mut all = backups(&[1, 2, 3, 4]);
        let loss =
            Loss { backup: all[1].name.clone(), state: all[1].manifest.moment(), writes: Default::default() };
        for backup in &mut all[2..] {
            backup.manifest.lineage = Some(Lineage { after: None, losses: vec![loss.clone()] });
        }
        let newest = Retention::new(1, None);
        assert_eq!(removed(newest, &all), "02");
        assert_eq!(removed(Retention { keeps_losses: false, ..newest }, &all), "012");
        all[1].is_complete = false;
        assert_eq!(removed(newest, &all), "2", "a damaged one stays too, as evidence of the loss");
        all[3].manifest.lineage = Some(Lineage::default());
        assert_eq!(removed(newest, &all), "012");
    }
}

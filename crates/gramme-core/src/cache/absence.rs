//! Decides which homes and regions are absent, and up to where a home may remove the tombstones of caches without them.
//!
//! Safety does not depend on these decisions. A home that is wrongly left out merely has to purge its copy.

use super::{CacheFrontier, CacheFrontiers};
use crate::frontier::Frontier;
use crate::limits::{CACHE_FRONTIER_MS, CACHE_OVERDUE_MS};
use crate::region::rules::Report;

/// One home's view of who is absent from its partition.
#[derive(Clone, Debug, Default)]
pub struct Absence {
    /// What this home had seen at two earlier times. Whoever has not seen the older one is absent.
    overdue: Frontier,
    recent: Option<(u64, Frontier)>,
    has_absent: bool,
    /// The next frontier, and the most that any present home had seen at the time of its cutoff.
    waiting: Option<(CacheFrontier, Frontier)>,
    allowed: Option<CacheFrontier>,
}

impl Absence {
    /// Takes in what this home has durably seen, and the reports of the other homes and regions. `None` stands for one that cannot be
    /// reached. One that has yet to purge up to the `current` frontiers is absent too.
    pub fn update(
        &mut self,
        own: &Frontier,
        others: &[Option<Report>],
        current: &CacheFrontiers,
        now_ms: u64,
    ) {
        if self.recent.as_ref().is_none_or(|(since_ms, _)| since_ms.abs_diff(now_ms) >= CACHE_OVERDUE_MS) {
            self.overdue = self.recent.replace((now_ms, own.clone())).unwrap_or_default().1;
        }
        let overdue = self.overdue.clone();
        let is_present =
            |report: &&Report| report.all.reaches(&overdue) && current.beyond(&report.all).is_empty();
        let present = || others.iter().flatten().filter(is_present);
        self.has_absent = present().count() < others.len();
        let own = Report { all: own.clone(), any: own.clone() };
        let Report { all, any } = present().fold(own, |joint, report| joint.with_region(Some(report)));
        // A full frontier would have no room for the cutoff.
        if !self.has_absent || any.is_crowded() {
            (self.waiting, self.allowed) = (None, None);
            return;
        }
        // The writes from before the cutoff must have arrived, or this home would evict them.
        if let Some((next, any_then)) = &self.waiting
            && any.reaches(any_then)
        {
            if next.cutoff_ms.abs_diff(now_ms) < CACHE_FRONTIER_MS || !all.reaches(any_then) {
                return;
            }
            self.allowed = Some(next.clone());
        }
        self.waiting = Some((CacheFrontier { frontier: all, cutoff_ms: now_ms }, any));
    }

    /// Whether a home or a region was absent at the last update.
    pub fn has_absent(&self) -> bool {
        self.has_absent
    }

    /// Up to where this home may remove the tombstones of caches, if anyone is absent.
    pub fn allowed(&self) -> Option<&CacheFrontier> {
        self.allowed.as_ref()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::id::Incarnation;

    fn seen(n: u64) -> Frontier {
        Frontier::from_bases([(Incarnation(1), n)])
    }

    fn report(n: u64) -> Option<Report> {
        Some(Report { all: seen(n), any: seen(n) })
    }

    fn allowed(absence: &Absence) -> Option<(u64, u64)> {
        absence.allowed().map(|cache| (cache.frontier.base(Incarnation(1)), cache.cutoff_ms))
    }

    #[test]
    fn the_frontier_follows_the_present_homes_with_a_delay() {
        let (mut absence, none) = (Absence::default(), CacheFrontiers::default());
        absence.update(&seen(10), &[report(12), None], &none, 1000);
        absence.update(&seen(12), &[report(12), None], &none, 1000 + CACHE_FRONTIER_MS - 1);
        assert_eq!(allowed(&absence), None);
        absence.update(&seen(11), &[report(15), None], &none, 2000);
        assert_eq!(allowed(&absence), None, "write 12 has not arrived");
        absence.update(&seen(15), &[report(15), None], &none, 2100);
        assert_eq!(allowed(&absence), Some((10, 1000)));
        absence.update(&seen(15), &[report(15), report(15)], &none, 2200);
        assert_eq!((allowed(&absence), absence.has_absent()), (None, false));
    }

    #[test]
    fn a_reachable_home_is_absent_if_it_lags_or_has_yet_to_purge() {
        let (mut absence, mut current) = (Absence::default(), CacheFrontiers::default());
        absence.update(&seen(10), &[report(5)], &current, 1000);
        assert!(!absence.has_absent());
        absence.update(&seen(20), &[report(9)], &current, 1000 + CACHE_OVERDUE_MS);
        assert!(absence.has_absent());
        current.advance("pages", &CacheFrontier { frontier: seen(15), cutoff_ms: 1 });
        absence.update(&seen(20), &[report(14)], &current, 1001 + CACHE_OVERDUE_MS);
        assert!(absence.has_absent());
        absence.update(&seen(20), &[report(15)], &current, 1002 + CACHE_OVERDUE_MS);
        assert!(!absence.has_absent());
    }
}

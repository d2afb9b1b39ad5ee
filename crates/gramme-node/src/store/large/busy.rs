//! Measures how often each large collection changes, for administrators. That takes only two counters per collection.

use super::Large;
use super::latest::CacheEntry;
use crate::env::Mono;
use crate::request::BusyCollection;
use crate::store::{Store, StoredRecord, rows};
use bytes::Bytes;
use gramme_core::Key;
use std::rc::Rc;
use std::time::Duration;

/// The changes of one collection in the current and the previous time window.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct ChangeRate {
    began: Mono,
    changes: u64,
    /// `None` if the collection did not change in the window before.
    before: Option<u64>,
}

impl ChangeRate {
    pub(super) fn count(&mut self, now: Mono) {
        *self = self.at(now);
        self.changes += 1;
    }

    /// Returns the counts, advanced to the window that contains `now`.
    fn at(self, now: Mono) -> ChangeRate {
        match now.since(self.began) {
            _ if self.changes == 0 && self.before.is_none() => ChangeRate { began: now, ..self },
            passed if passed < WINDOW => self,
            passed if passed < 2 * WINDOW && self.changes > 0 => {
                ChangeRate { began: self.began + WINDOW, changes: 0, before: Some(self.changes) }
            }
            _ => ChangeRate { began: now, changes: 0, before: None },
        }
    }

    /// Returns the changes per second, averaged over at least [`SPAN_MIN`] so that a short burst after a pause is not overrated.
    fn per_s(self, now: Mono) -> f64 {
        let ChangeRate { began, changes, before } = self.at(now);
        let span = now.since(began) + before.map_or(Duration::ZERO, |_| WINDOW);
        (changes + before.unwrap_or(0)) as f64 / span.max(SPAN_MIN).as_secs_f64()
    }
}

impl Large {
    /// Returns the collections of homes that change at least once a second.
    fn busy(&self, now: Mono) -> impl Iterator<Item = BusyCollection> {
        let to_busy = move |(row, entry): (&Bytes, &CacheEntry<Rc<StoredRecord>>)| {
            let changes_per_s = entry.rate.per_s(now);
            if changes_per_s < PER_S_MIN || rows::partition_of_home_data(row).is_none() {
                return None;
            }
            let elements = entry.state.large_collections().next()?;
            let (kind, count, bytes) = (elements.kind(), elements.len(), elements.bytes());
            let key = Key::from_joined(rows::rest(row)).ok()?;
            Some(BusyCollection { key, kind, elements: count, bytes, changes_per_s })
        };
        // Busy collections are among the most recently used.
        self.own.all().take(CANDIDATES_MAX).filter_map(to_busy)
    }
}

impl Store {
    /// Returns the large collections that change at least once a second, sorted by size times change rate, highest first.
    pub(crate) fn busy_collections(&self) -> Vec<BusyCollection> {
        let mut busy: Vec<BusyCollection> = self.state.borrow().large.busy(self.env.now()).collect();
        let weight = |collection: &BusyCollection| collection.bytes as f64 * collection.changes_per_s;
        busy.sort_by(|a, b| weight(b).total_cmp(&weight(a)));
        busy
    }
}

const WINDOW: Duration = Duration::from_secs(30);
const SPAN_MIN: Duration = Duration::from_secs(10);
/// Collections that change less often are not reported.
const PER_S_MIN: f64 = 1.0;
const CANDIDATES_MAX: usize = 1000;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_pace_is_that_of_the_last_minute_and_a_pause_ends_it() {
        let at = |ms: u64| Mono(5_000_000_000) + Duration::from_millis(ms);
        let mut rate = ChangeRate::default();
        rate.count(at(0));
        assert_eq!(rate.per_s(at(0)), 0.1, "one change is not one a second");
        (1..200).for_each(|n| rate.count(at(n * 100)));
        assert_eq!(rate.per_s(at(20_000)), 10.0);
        (200..650).for_each(|n| rate.count(at(n * 100)));
        assert_eq!(rate.per_s(at(65_000)), 10.0, "in the third window");
        assert_eq!(rate.per_s(at(100_000)), 1.25, "the 50 changes after the first minute");
        assert_eq!(rate.per_s(at(120_000)), 0.0);
        rate.count(at(900_000));
        assert_eq!(rate.per_s(at(900_000)), 0.1, "it begins again");
    }
}

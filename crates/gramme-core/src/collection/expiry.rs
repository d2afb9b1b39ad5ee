//! What an expiry does to a collection's sibling, and how it is undone: see [`crate::lifetime`].

use super::elements::Run;
use super::history::{History, NAME};
use super::removed::RemovedTotals;
use super::{Version, elements_of, visible_aligned};
use crate::clock::{Clock, Interval};
use crate::record::{Record, Sibling};

/// Returns how often the TTL was changed.
pub(crate) fn ttl_version(sibling: &Sibling) -> u64 {
    History::from_sibling(sibling).ttl_version
}

/// Gives a sibling the metadata of a DEL that has seen its elements.
pub(crate) fn remove_elements(sibling: &mut Sibling) {
    let Some(elements) = elements_of(sibling).cloned() else { return };
    let history = History { kind: None, ..History::from_sibling(sibling) };
    let mut totals = RemovedTotals::from_siblings([&*sibling]);
    totals.add_all(&elements, &history.writes, sibling.dot, None);
    totals.store_in(sibling);
    history.store_in(sibling);
}

/// Returns a clock with one interval per coordinator, which covers the writes that the collection's elements come from.
pub(crate) fn live_writes(record: &Record) -> Clock {
    let elements = record.summaries().next().is_none().then(|| visible_aligned(record, 0)).flatten();
    let writes = |version: &Version| match Run::from_version(version) {
        Some(run) => Interval { lo: run.counts_after(), ..version.dot.into() },
        None => version.dot.into(),
    };
    let all = elements.iter().flat_map(|elements| elements.versions());
    Clock::hull(all.flat_map(|(_, versions)| versions.iter().map(writes)))
}

/// Removes writes from a sibling's history, so that it no longer removes their elements from other siblings.
pub(crate) fn forget_writes(sibling: &mut Sibling, writes: &Clock) {
    if sibling.meta(NAME).is_some() {
        let mut history = History::from_sibling(sibling);
        writes.intervals().iter().for_each(|&interval| history.writes.remove(interval));
        history.store_in(sibling);
    }
}

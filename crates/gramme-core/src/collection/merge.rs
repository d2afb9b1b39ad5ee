//! Merges the siblings of a collection.

use super::attempts::{Attempts, Twins};
use super::elements::ttl::{self, Side};
use super::elements::{is_fold_of, subtract_removed};
use super::history::History;
use super::removed::RemovedTotals;
use super::{Elements, Kind, Version, content_of, elements_of, groups};
use crate::clock::Clock;
use crate::counter::{self, Expiry};
use crate::lifetime;
use crate::record::{Record, Sibling};
use alloc::sync::Arc;
use alloc::vec::Vec;

/// The merged state of all siblings of a key.
pub(super) struct Merged<'r> {
    /// Whether readers see a string, because it was written last.
    pub(super) is_string: bool,
    /// Whether the record stores its lifetimes, which then decide the merge.
    is_timed: bool,
    /// The siblings, each with its history. Empty if the collection has expired.
    parts: Vec<(&'r Sibling, History)>,
    pub(super) history: History,
    pub(super) expiry: Expiry,
}

impl<'r> Merged<'r> {
    pub(super) fn from_record(record: &'r Record, now_ms: u64) -> Merged<'r> {
        let parts: Vec<(&Sibling, History)> =
            record.siblings().iter().map(|sibling| (sibling, History::from_sibling(sibling))).collect();
        let is_string = counter::reads_as_string(record, now_ms);
        // If the siblings differ in kind, the one written last wins.
        let latest = parts.iter().filter(|(_, history)| history.kind.is_some());
        let kind = latest
            .max_by_key(|(sibling, _)| (sibling.stamp, sibling.dot))
            .and_then(|(_, history)| history.kind);
        let is_timed = lifetime::is_stored_in(record);
        let mut merged =
            Merged { is_string, is_timed, parts, history: History { kind, ..History::default() }, expiry: 0 };
        for (sibling, history) in &merged.parts {
            merged.history.writes.join(&history.writes);
            if history.kind == kind && kind.is_some() {
                let expiry = (history.ttl_version, sibling.expires_ms().unwrap_or(0));
                (merged.history.ttl_version, merged.expiry) =
                    expiry.max((merged.history.ttl_version, merged.expiry));
            }
        }
        if merged.expiry > 0 && merged.expiry <= now_ms {
            (merged.parts, merged.expiry) = (Vec::new(), 0);
            merged.history.ttl_version += 1;
        }
        merged
    }

    pub(super) fn has_expired(&self) -> bool {
        self.parts.is_empty()
    }

    /// Merges the elements of all siblings of the winning kind, omitting removed ones. Returns `None` if nothing is left.
    pub(super) fn elements(&self) -> Option<Arc<Elements>> {
        if let [(one, _)] = &self.parts[..] {
            return elements_of(one).cloned();
        }
        let kind = self.history.kind?;
        let siblings = || self.parts.iter().map(|part| part.0);
        let totals = self.is_timed.then(|| RemovedTotals::from_siblings(siblings()));
        let twins = Attempts::from_siblings(siblings()).twins();
        let (mut all, mut known, mut written_ms) = (Elements::new(kind), Clock::new(), 0);
        for (sibling, history) in &self.parts {
            let own =
                elements_of(sibling).map_or_else(|| Elements::new(kind), |elements| elements.or_empty(kind));
            all = if known.is_empty() {
                own
            } else {
                join(
                    (all, &known, written_ms),
                    (own, &history.writes, sibling.stamp.ms()),
                    (totals.as_ref(), &twins),
                )
            };
            known.join(&history.writes);
            written_ms = written_ms.max(sibling.stamp.ms());
        }
        (!all.is_empty()).then(|| Arc::new(all))
    }

    /// Stores the merged state and these elements in a new sibling.
    pub(super) fn store_in(mut self, sibling: &mut Sibling, elements: Option<Arc<Elements>>) {
        self.history.kind = elements.as_ref().map(|elements| elements.kind());
        sibling.set_content(content_of(elements));
        sibling.set_expiry(self.expiry);
        self.history.store_in(sibling);
    }
}

/// Joins two collections, each with the writes that it has seen and the time of its last one. Visits only the elements in which they
/// differ.
fn join(
    (one, one_seen, one_ms): (Elements, &Clock, u64),
    (other, other_seen, other_ms): (Elements, &Clock, u64),
    removals: (Option<&RemovedTotals>, &Twins),
) -> Elements {
    // The changes that would turn each side into the result. The shorter list is applied.
    let (mut for_one, mut for_other) = (Vec::new(), Vec::new());
    for (name, ones, others) in one.differences(&other) {
        let merged = join_element(
            name,
            Side { versions: ones, seen: one_seen, written_ms: one_ms },
            Side { versions: others, seen: other_seen, written_ms: other_ms },
            removals,
        );
        for_one.extend((merged != ones).then(|| (name.clone(), merged.clone())));
        for_other.extend((merged != others).then(|| (name.clone(), merged)));
    }
    let (mut all, changes) =
        if for_one.len() <= for_other.len() { (one.clone(), for_one) } else { (other.clone(), for_other) };
    changes.into_iter().for_each(|(name, versions)| all.put(&name, versions));
    if all.kind() == Kind::Stream {
        groups::mark_late_entries([&one, &other], &mut all);
    }
    all
}

fn join_element(
    name: &[u8],
    mut one: Side<'_>,
    mut other: Side<'_>,
    (totals, twins): (Option<&RemovedTotals>, &Twins),
) -> Vec<Version> {
    let undoes_expiry = |side: Side<'_>, other: Side<'_>| {
        side.has_changed_ttl_unknown_to(other)
            && !totals.is_some_and(|marks| marks.is_deleted(name, side.seen))
    };
    if undoes_expiry(one, other) || undoes_expiry(other, one) {
        return [one.versions, other.versions].concat();
    }
    // Such an expiry counts as a concurrent removal.
    if one.has_expired_before(other) {
        one.versions = &[];
    } else if other.has_expired_before(one) {
        other.versions = &[];
    }
    let ((one_ttls, ones), (other_ttls, others)) = (ttl::split(one.versions), ttl::split(other.versions));
    let mut merged = unremoved([(ones, one.seen), (others, other.seen)], totals.is_some());
    merged.retain(|version| {
        let lacks_both = |(versions, seen): (&[Version], &Clock)| {
            !versions.contains(version) && twins.is_removed(version, versions, seen)
        };
        ![(ones, one.seen), (others, other.seen)].into_iter().any(lacks_both)
    });
    if let Some(totals) = totals {
        subtract_removed(name, &mut merged, [(ones, one.seen), (others, other.seen)], totals);
    }
    merged.sort_unstable_by_key(|version| (version.stamp, version.dot));
    // A fold includes the run whose dot it has.
    merged.dedup_by(|later, earlier| {
        if later.dot == earlier.dot && earlier.adds {
            core::mem::swap(later, earlier);
        }
        later.dot == earlier.dot
    });
    if !merged.is_empty() {
        let mut ttls = unremoved([(one_ttls, one.seen), (other_ttls, other.seen)], false);
        ttls.sort_unstable_by_key(|version| version.dot);
        merged.splice(..0, ttls);
    }
    merged
}

/// Returns the versions that both sides have, or that the side which lacks them has not seen.
fn unremoved(
    [(ones, one_seen), (others, other_seen)]: [(&[Version], &Clock); 2],
    has_folds: bool,
) -> Vec<Version> {
    let has = |versions: &[Version], wanted: &Version| {
        versions.iter().any(|version| (version.dot, version.adds) == (wanted.dot, wanted.adds))
    };
    let is_new_to = |versions: &[Version], seen: &Clock, version: &Version| {
        !seen.covers(version.dot) || has_folds && is_fold_of(version, versions)
    };
    let kept = ones.iter().filter(|version| has(others, version) || is_new_to(others, other_seen, version));
    let new = others.iter().filter(|version| !has(ones, version) && is_new_to(ones, one_seen, version));
    kept.chain(new).cloned().collect()
}

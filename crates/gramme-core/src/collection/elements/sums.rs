//! Computes the value of an element that several nodes have set or incremented.

use super::Version;
use super::run::{Run, text_of};
use crate::clock::Clock;
use crate::collection::Retention;
use crate::collection::removed::RemovedTotals;
use crate::counter::{self, IncrementError};
use crate::hlc::Stamp;
use crate::id::Dot;
use alloc::string::ToString;
use alloc::vec::Vec;
use bytes::Bytes;

/// Returns the value that readers see: the one set last, plus its increments.
pub(super) fn visible_value(versions: &[Version]) -> Bytes {
    let Some(last) = versions.last() else { return Bytes::new() };
    if versions.len() == 1 {
        return last.value.slice(..text_of(last).len());
    }
    let (set, added) = latest(versions);
    match set.map_or(Some(0), |set| counter::parse_integer(&set.value)) {
        Some(number) if added != 0 || set.is_none() => clamped(i128::from(number) + added),
        _ => set.map_or_else(Bytes::new, |set| set.value.clone()),
    }
}

/// Returns the version that was set last, and the sum of its increments. If that version is gone, sums the increments with the latest
/// stamp.
fn latest(versions: &[Version]) -> (Option<&Version>, i128) {
    let stamp = versions.last().map(|last| last.stamp);
    let all = || versions.iter().filter(|version| Some(version.stamp) == stamp);
    let added = all()
        .filter(|version| version.adds)
        .filter_map(|version| counter::parse_integer(text_of(version)))
        .map(i128::from)
        .sum();
    (all().rfind(|version| !version.adds), added)
}

/// Returns an element's versions after an increment. Each coordinator changes only a version that it wrote itself, so concurrent increments
/// do not overwrite each other.
pub(super) fn increment(
    (name, versions): (&[u8], &[Version]),
    by: i64,
    dot: Dot,
    (Retention { runs: kept, timed, .. }, removed): (Retention<'_>, &RemovedTotals),
) -> Result<Vec<Version>, IncrementError> {
    let (set, sum) = latest(versions);
    let before =
        set.map_or(Some(0), |set| counter::parse_integer(&set.value)).ok_or(IncrementError::NotAnInteger)?;
    let total =
        i64::try_from(i128::from(before) + sum + i128::from(by)).map_err(|_| IncrementError::Overflow)?;
    let stamp = versions.last().map_or(INITIAL_STAMP, |last| last.stamp);
    let mut result: Vec<Version> =
        versions.iter().filter(|version| version.stamp == stamp).cloned().collect();
    if timed.is_some()
        && kept.is_some_and(|kept| result.len() > kept)
        && result.iter().all(|version| version.dot != dot)
    {
        fold(&mut result, i128::from(before) + sum);
    }
    // A value that an earlier write has set keeps its dot, so that a removal that has seen it removes it.
    let is_own = |version: &&mut Version| {
        version.dot.incarnation == dot.incarnation && (version.adds || version.dot == dot || timed.is_none())
    };
    // Undoing an expiry may have brought back only the beginning of a run. Others may have the rest, so it must not go on differently.
    let is_whole = |version: &&mut Version| {
        let has_rest = |run: Run| removed.checkpoints(run.id(name)).any(|later| later.n > run.last().n);
        !(removed.has_totals() && Run::from_version(version).is_some_and(has_rest))
    };
    let own = result.iter_mut().rev().filter(is_own).filter(is_whole).find_map(|version| {
        let sum = counter::parse_integer(text_of(version))?.checked_add(by)?;
        Some((version, sum))
    });
    match own {
        Some((version, sum)) => {
            version.value = match timed.zip(Run::from_version(version)) {
                Some((horizon, mut run)) => {
                    run.add(dot.n, by, horizon);
                    run.encode()
                }
                None => sum.to_string().into(),
            };
            version.dot = dot;
        }
        // A write may leave only one version per element, and adding to that one would overflow.
        None if versions.iter().any(|version| version.dot == dot) => return Err(IncrementError::Overflow),
        None => result.push(Version { dot, stamp, adds: true, value: by.to_string().into() }),
    }
    if kept.is_none() && result.len() > ADDED_MAX {
        return Err(IncrementError::Full);
    }
    if timed.is_none() && kept.is_some_and(|kept| result.len() > kept) {
        // All homes have seen these versions, so they can be folded into one new value, stamped just after the old one.
        let value = total.to_string().into();
        return Ok(Vec::from([Version { dot, stamp: Stamp(stamp.0 + 1), adds: false, value }]));
    }
    Ok(result)
}

/// Replaces versions that all homes have seen with one value. It takes the dot and the stamp of one of their runs, so a concurrent removal
/// removes it, concurrent increments add to it, and a concurrent fold yields the same version.
fn fold(versions: &mut Vec<Version>, total: i128) {
    if let (Some(run), Ok(total)) = (versions.iter().rfind(|version| version.adds), i64::try_from(total)) {
        *versions = Vec::from([Version { adds: false, value: total.to_string().into(), ..*run }]);
    }
}

/// Whether a version is the [`fold`] of increments that `versions` still has as a run.
pub(in crate::collection) fn is_fold_of(version: &Version, versions: &[Version]) -> bool {
    let Dot { incarnation, n } = version.dot;
    let counts_dot =
        |run: Run| run.coordinator() == incarnation && run.counts_after() < n && n <= run.last().n;
    !version.adds && versions.iter().filter_map(Run::from_version).any(counts_dot)
}

/// Subtracts from an element's merged versions the increments that either side has removed. Each side consists of its own versions of the
/// element, and the writes that it has seen.
pub(in crate::collection) fn subtract_removed(
    name: &[u8],
    merged: &mut [Version],
    sides: [(&[Version], &Clock); 2],
    totals: &RemovedTotals,
) {
    let has_base = merged.iter().any(|version| !version.adds);
    for version in merged {
        let Some(mut run) = Run::from_version(version) else { continue };
        let removed_by = |(versions, seen): (&[Version], &Clock)| {
            if let Some(same) =
                versions.iter().filter_map(Run::from_version).find(|other| other.first == run.first)
            {
                return Some(same.removed);
            }
            let checkpoints = run.checkpoints().chain(totals.checkpoints(run.id(name)));
            checkpoints.filter(|checkpoint| seen.covers(Dot::new(run.coordinator(), checkpoint.n))).max()
        };
        let removed = sides.into_iter().filter_map(removed_by).max();
        if removed.is_some_and(|removed| run.remove_up_to(removed)) {
            version.value = run.encode();
        }
        // Increments of a value that was removed add up with those that have created the element anew.
        if !has_base {
            version.stamp = INITIAL_STAMP;
        }
    }
}

/// Increments on both sides of a network partition may together overflow 64 bits. Readers then get the nearest value that fits.
fn clamped(number: i128) -> Bytes {
    (number.clamp(i64::MIN.into(), i64::MAX.into()) as i64).to_string().into()
}

/// The stamp of a value that an increment has created. It is so low that any explicitly set value wins.
const INITIAL_STAMP: Stamp = Stamp(1);
/// The most versions that an element may have. At this limit, new coordinators cannot increment it until all homes have seen the versions.
const ADDED_MAX: usize = 256;

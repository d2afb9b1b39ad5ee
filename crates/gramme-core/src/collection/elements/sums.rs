//! Computes the value of an element that several nodes have set or incremented.

use super::Version;
use crate::counter::{self, NoSum};
use crate::hlc::Stamp;
use crate::id::Dot;
use alloc::string::ToString;
use alloc::vec::Vec;
use bytes::Bytes;

/// Returns the value that readers see: the one set last, plus its increments.
pub(super) fn shown(versions: &[Version]) -> Bytes {
    let Some(last) = versions.last() else { return Bytes::new() };
    if versions.len() == 1 {
        return last.value.clone();
    }
    let (set, added) = latest(versions);
    match set.map_or(Some(0), |set| counter::whole(&set.value)) {
        Some(number) if added != 0 || set.is_none() => near(i128::from(number) + added),
        _ => set.map_or_else(Bytes::new, |set| set.value.clone()),
    }
}

/// Returns the version that was set last, and the sum of its increments. If only increments are left, those with the latest stamp count.
fn latest(versions: &[Version]) -> (Option<&Version>, i128) {
    let stamp = versions.last().map(|last| last.stamp);
    let all = || versions.iter().filter(|version| Some(version.stamp) == stamp);
    let added = all().filter(|it| it.adds).filter_map(|it| counter::whole(&it.value)).map(i128::from).sum();
    (all().rfind(|version| !version.adds), added)
}

/// Returns an element's versions after an increment. Each coordinator changes only a version that it wrote itself, so concurrent increments
/// do not overwrite each other.
pub(super) fn added(
    versions: &[Version],
    by: i64,
    dot: Dot,
    kept: Option<usize>,
) -> Result<Vec<Version>, NoSum> {
    let (set, sum) = latest(versions);
    let before = set.map_or(Some(0), |set| counter::whole(&set.value)).ok_or(NoSum::NoInteger)?;
    let total = i64::try_from(i128::from(before) + sum + i128::from(by)).map_err(|_| NoSum::Overflow)?;
    let stamp = versions.last().map_or(BEGINNING, |last| last.stamp);
    let mut left: Vec<Version> = versions.iter().filter(|it| it.stamp == stamp).cloned().collect();
    let is_own = |version: &&mut Version| version.dot.incarnation == dot.incarnation;
    let own = left.iter_mut().filter(is_own).find_map(|version| {
        let sum = counter::whole(&version.value)?.checked_add(by)?;
        Some((version, sum))
    });
    match own {
        Some((version, sum)) => (version.dot, version.value) = (dot, sum.to_string().into()),
        // One write leaves one version.
        None if versions.iter().any(|it| it.dot == dot) => return Err(NoSum::Overflow),
        None => left.push(Version { dot, stamp, adds: true, value: by.to_string().into() }),
    }
    if left.len() > kept.unwrap_or(ADDED_MAX) {
        if kept.is_none() {
            return Err(NoSum::Full);
        }
        // All homes have seen these versions, so their sum becomes a new value, stamped just after the old one.
        let value = total.to_string().into();
        return Ok(Vec::from([Version { dot, stamp: Stamp(stamp.0 + 1), adds: false, value }]));
    }
    Ok(left)
}

/// Increments on both sides of a network partition may together overflow 64 bits. Readers then get the nearest value that fits.
fn near(number: i128) -> Bytes {
    (number.clamp(i64::MIN.into(), i64::MAX.into()) as i64).to_string().into()
}

/// The stamp of a value that was created by an increment: any value that is set is newer.
const BEGINNING: Stamp = Stamp(1);
/// With more versions than this, no further coordinator can add to an element until all homes have seen it.
const ADDED_MAX: usize = 256;

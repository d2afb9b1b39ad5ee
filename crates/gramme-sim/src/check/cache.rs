//! Checks the clients of caches. While nodes can reach each other, a key holds its last write or is gone, an evicted key stays gone until
//! it is written again, and no request fails. In every run, the homes end up with no older value than the last acknowledged one, and with
//! every key that must not be evicted. A quota refuses only new keys of a bucket that is no cache, and each bucket ends close to its quota.
//! So expired keys must not hold one. Nor may it keep a worker from draining a queue.

use crate::check::evidence::{Evidence, Violation};
use crate::check::exemption::Exemption;
use crate::workload::cache::{Access, Kind, QuotaOptions, parse_version};
use crate::world::memory::CACHE_BUCKETS;
use gramme_core::bucket::Mode;
use gramme_core::{Key, Outcome};
use gramme_wire::Reason;

pub const RULE: &str = "cache";

pub fn check(evidence: &Evidence) -> Vec<Violation> {
    let history = &evidence.history.cache;
    let judge = |(key, (kind, accesses)): (&Key, &(Kind, Vec<Access>))| {
        let refuses = history.quota.is_some_and(|quota| quota.refuses(key.bucket()));
        let accesses = &if refuses { without_refused_creations(accesses) } else { accesses.clone() };
        // Of a key that is never evicted, no read may miss.
        let kind = &if refuses && *kind == Kind::String { Kind::Pinned } else { *kind };
        let during = history.is_healthy.then(|| wrong_access(*kind, accesses)).flatten();
        let during =
            during.or_else(|| history.has_majority.then(|| wrong_beside_faults(*kind, accesses)).flatten());
        let wrong = during.or_else(|| wrong_record(evidence, key, *kind, accesses))?;
        Some(Violation::for_key(RULE, key, format!("{key:?} ({kind:?}) {wrong}: {accesses:?}")))
    };
    let sizes = CACHE_BUCKETS.into_iter().filter_map(|bucket| wrong_size(evidence, history.quota?, bucket));
    let trapped = history
        .is_queue_trapped
        .then(|| Violation::new("quota", "a queue at its quota cannot be drained".to_owned()));
    history.keys.iter().filter_map(judge).chain(sizes).chain(trapped).collect()
}

/// Leaves out the writes that a quota has refused before the key was first written.
fn without_refused_creations(accesses: &[Access]) -> Vec<Access> {
    let created = accesses.iter().position(|access| matches!(access, Access::Wrote(_)));
    let (before, since) = accesses.split_at(created.unwrap_or(accesses.len()));
    let is_refusal =
        |access: &&Access| matches!(access, Access::Failed(Outcome::NotApplied, Reason::Quota(_)));
    before.iter().filter(|access| !is_refusal(access)).chain(since).cloned().collect()
}

fn wrong_size(evidence: &Evidence, quota: QuotaOptions, bucket: &str) -> Option<Violation> {
    let history = &evidence.history.cache;
    let keys = || history.keys.iter().filter(|(key, _)| key.bucket() == bucket);
    let was_written = |accesses: &[Access]| accesses.iter().any(|access| matches!(access, Access::Wrote(_)));
    let written = keys().filter(|(_, (_, accesses))| was_written(accesses)).count() as u64;
    let stored = keys().filter(|(key, _)| evidence.joined_from_homes(key).has_visible_value(Mode::Lww, 0));
    let allowed = match quota.refuses(bucket) {
        true if history.is_healthy => quota.keys_max..=quota.keys_max + REFUSAL_MARGIN_KEYS,
        // The margin lasts until a failure is noticed.
        true => quota.keys_max / 2..=u64::MAX,
        false => written.min(quota.keys_max) / 2..=quota.keys_max,
    };
    let stored = stored.count() as u64;
    let text = format!("{bucket} ends with {stored} of {written} written keys, instead of {allowed:?}");
    (!allowed.contains(&stored)).then(|| Violation::new("quota", text))
}

/// The most keys that the clients add to a bucket in half a second.
const REFUSAL_MARGIN_KEYS: u64 = 50;

fn wrong_access(kind: Kind, accesses: &[Access]) -> Option<String> {
    let mut current = None;
    for (position, access) in accesses.iter().enumerate() {
        let is_possible = match *access {
            Access::Wrote(sum) if kind == Kind::Counter => sum == 1 || Some(sum - 1) == current,
            Access::Wrote(_) => true,
            Access::Read(version) => version == current || version.is_none() && kind != Kind::Pinned,
            Access::Torn(_) | Access::Failed(..) => false,
        };
        current = match *access {
            _ if !is_possible => return Some(format!("has an impossible result at position {position}")),
            Access::Wrote(version) => Some(version),
            Access::Read(version) => version,
            _ => current,
        };
    }
    None
}

/// Like [`wrong_access`], but requests may fail, except for lack of memory. After a write that may have been applied, anything is possible.
fn wrong_beside_faults(kind: Kind, accesses: &[Access]) -> Option<String> {
    if accesses.iter().any(|access| matches!(access, Access::Failed(_, Reason::OutOfMemory(_)))) {
        return Some("was refused for lack of memory".to_owned());
    }
    let certain =
        accesses.iter().take_while(|access| !matches!(access, Access::Failed(Outcome::MaybeApplied, _)));
    wrong_access(
        kind,
        &Vec::from_iter(certain.filter(|access| !matches!(access, Access::Failed(..))).cloned()),
    )
}

fn wrong_record(evidence: &Evidence, key: &Key, kind: Kind, accesses: &[Access]) -> Option<String> {
    let written = |access: &Access| if let Access::Wrote(version) = access { Some(*version) } else { None };
    let acknowledged = accesses.iter().filter_map(written).max()?;
    let record = evidence.joined_from_homes(key);
    let visible = record.last_written().filter(|_| record.has_visible_value(Mode::Lww, 0));
    let stored = visible.and_then(|sibling| parse_version(sibling.live_value(0)?));
    // A write that timed out may take effect after a later one.
    let has_late_write =
        accesses.iter().any(|access| matches!(access, Access::Failed(Outcome::MaybeApplied, _)));
    match (kind, stored) {
        (Kind::Pinned, None) if !evidence.excuse(Exemption::LostOnlyCopy, evidence.claims.disk_lost) => {
            Some("was evicted".to_owned())
        }
        (Kind::String | Kind::Volatile | Kind::Pinned, Some(version))
            if version < acknowledged
                && !evidence.excuse(Exemption::LateWrite, has_late_write)
                && !evidence.excuse(Exemption::LostOnlyCopy, evidence.claims.disk_lost) =>
        {
            Some(format!("is back at version {version}"))
        }
        _ => None,
    }
}

//! Checks that a read never returns a write that no client made, an altered value, or a write that was refused.
//!
//! The exception is the tombstones with which nodes replace expired values. Each of them must have the timestamp of a value that was
//! written to the same key with a TTL. A region that has missed a delete also writes a tombstone for it.

use crate::check::evidence::{Evidence, Violation};
use crate::check::history::PutOp;
use crate::workload::counter::counter_key;
use crate::workload::fields::hash;
use crate::workload::queue::queue_key;
use crate::workload::redis::is_redis_key;
use gramme_core::limits::FALLBACK_AFTER_MS_MIN;
use gramme_core::record::Content;
use gramme_core::{Dot, Key, Record, RequestId, Sibling, Stamp};
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

pub const RULE: &str = "phantom";
/// The minimum time that a node waits for a home before it tries another node.
const SILENCE: Duration = Duration::from_millis(FALLBACK_AFTER_MS_MIN);

pub fn check(evidence: &Evidence) -> Vec<Violation> {
    let known: BTreeMap<RequestId, &PutOp> =
        evidence.history.puts.iter().map(|op| (op.request, op)).collect();
    let known = KnownWrites {
        by_request: known,
        burials: Burials::new(evidence),
        region_deletes: &evidence.region_deletes,
    };
    let mut violations = Vec::new();
    // The hash, the counter, the queue and the keys of Redis clients have checkers of their own.
    let is_put_key = |key: &Key| ![hash(), counter_key(), queue_key()].contains(key) && !is_redis_key(key);
    let observations = evidence.observations().into_iter().filter(|(_, key, _)| is_put_key(key));
    for (place, key, record) in observations {
        violations.extend(judge(&known, &place, key, record, true));
    }
    for list in &evidence.history.lists {
        for (key, record) in list.entries.iter().flatten() {
            if let Some(key) = Key::new(&list.bucket, key).ok().filter(|key| !is_redis_key(key)) {
                let place = format!("a list at {} ms", list.returned / 1_000_000);
                violations.extend(judge(&known, &place, &key, record, list.values));
            }
        }
    }
    violations
}

struct KnownWrites<'a> {
    by_request: BTreeMap<RequestId, &'a PutOp>,
    burials: Burials<'a>,
    region_deletes: &'a [Dot],
}

/// The values that a node may have replaced with a tombstone: the writes with a TTL, by key, and all timestamps that were observed for each
/// write.
struct Burials<'a> {
    with_ttl: BTreeMap<&'a Key, Vec<&'a PutOp>>,
    stamps: BTreeMap<RequestId, BTreeSet<Stamp>>,
}

impl<'a> Burials<'a> {
    fn new(evidence: &'a Evidence) -> Burials<'a> {
        let mut burials = Burials { with_ttl: BTreeMap::new(), stamps: BTreeMap::new() };
        if !evidence.claims.buries {
            return burials;
        }
        for op in evidence.history.puts.iter().filter(|op| op.has_ttl() && op.may_exist()) {
            burials.with_ttl.entry(&op.key).or_default().push(op);
        }
        for (_, _, record) in evidence.observations() {
            for sibling in record.siblings() {
                burials.stamps.entry(sibling.request).or_default().insert(sibling.stamp);
            }
        }
        burials
    }

    fn contains(&self, key: &Key, sibling: &Sibling) -> bool {
        let may_be_source = |op: &&PutOp| {
            // If a write was tried twice, a node may bury one attempt before any client sees its timestamp. Even a single client attempt
            // may be tried twice, because a node retries by itself if the first home does not reply in time.
            let took = op.returned.map(|at| Duration::from_nanos(at - op.invoked));
            let was_tried_once = op.attempts.len() == 1 && took.is_some_and(|took| took < SILENCE);
            let shown = self.stamps.get(&op.request).filter(|_| was_tried_once);
            shown.is_none_or(|stamps| stamps.contains(&sibling.stamp))
        };
        sibling.content == Content::Tombstone
            && self.with_ttl.get(key).is_some_and(|ops| ops.iter().any(may_be_source))
    }
}

fn judge(
    known: &KnownWrites<'_>,
    place: &str,
    key: &Key,
    record: &Record,
    with_values: bool,
) -> Option<Violation> {
    for sibling in record.siblings() {
        let wrong = match known.by_request.get(&sibling.request) {
            None if known.burials.contains(key, sibling) => None,
            None if known.region_deletes.contains(&sibling.dot) && sibling.content == Content::Tombstone => {
                None
            }
            None => Some("a write that no client made".to_string()),
            Some(op) if op.key != *key => Some(format!("{}, which belongs to another key", op.name())),
            Some(op) if !op.may_exist() => Some(format!("{}, which was refused", op.name())),
            Some(op) if with_values && (op.content != sibling.content || !sibling.verifies()) => {
                Some(format!("{} with different content", op.name()))
            }
            Some(op)
                if matches!(op.content, Content::Tombstone)
                    != matches!(sibling.content, Content::Tombstone) =>
            {
                Some(format!("{} as the wrong kind (value or tombstone)", op.name()))
            }
            Some(_) => None,
        };
        if let Some(wrong) = wrong {
            let text = format!("{place} shows at {key:?} {wrong}: {}", sibling.dot);
            return Some(Violation::new(RULE, text));
        }
    }
    None
}

//! Checks convergence. Once the cluster has had time to converge, all homes of a key have the same live dots and checksums, and the same
//! seen clocks. Only fallbacks have hints, and none is left once every home has been reachable long enough. Tombstones that all homes have
//! seen are reclaimed, and the holes that crashes left are closed identically at every home. All nodes have the same bucket settings.
//!
//! The clocks of records may differ. A home that drops the duplicate of a retried write creates no new dot, so a home that never had the
//! duplicate has nothing to pull.

use crate::check::evidence::{Claims, Dump, Evidence, Violation, describe};
use crate::check::exemption::Exemption;
use crate::check::history::{GetOp, intervals};
use gramme_core::closed::{Closed, holds_back};
use gramme_core::record::{Content, Sibling};
use gramme_core::seen::Seen;
use gramme_core::{Dot, Key, Layout, NodeId, PartitionId, Record, ring};
use std::collections::BTreeSet;

pub const RULE: &str = "convergence";

pub fn check(evidence: &Evidence) -> Vec<Violation> {
    let mut found = differences(&evidence.layout, &evidence.dumps, evidence.claims);
    if found.is_empty() {
        count_excused_differences(evidence);
    }
    for (bucket, settings) in &evidence.settings {
        if settings.windows(2).any(|pair| pair[0] != pair[1]) {
            found.push(format!("nodes disagree on the settings of bucket {bucket}: {settings:?}"));
        }
    }
    // After a silent loss, the read itself may reveal the loss to a node, which then refuses the read and refills its data.
    let unread = evidence
        .unread
        .iter()
        .filter(|(key, _)| !evidence.excuse(Exemption::SilentLoss, evidence.may_have_vanished(key)));
    found.extend(
        unread.map(|(key, reason)| format!("with all faults healed {key:?} cannot be read: {reason}")),
    );
    found.extend(misread(evidence));
    found.into_iter().map(|text| Violation::new(RULE, text)).collect()
}

/// Finds out which of the claims that the run does not make would have failed.
fn count_excused_differences(evidence: &Evidence) {
    let claims = evidence.claims;
    let stricter = [
        (claims.reason_to_differ(), Claims { converged: true, has_unknown_damaged_key: false, ..claims }),
        (Exemption::SeenClocksDiffer, Claims { clocks: true, ..claims }),
        (Exemption::TombstonesRemain, Claims { reclaimed: true, ..claims }),
        (Exemption::ExpiredValuesRemain, Claims { buried: claims.buries, ..claims }),
    ];
    for (exemption, stricter) in stricter.into_iter().filter(|(_, stricter)| *stricter != claims) {
        evidence.excuse(exemption, !differences(&evidence.layout, &evidence.dumps, stricter).is_empty());
    }
}

/// Describes the reads after convergence whose results differ from what the homes store.
fn misread(evidence: &Evidence) -> impl Iterator<Item = String> + '_ {
    let (claims, history) = (&evidence.claims, &evidence.history);
    let is_excused = |get: &GetOp| {
        let may_be_buried = claims.buries && !claims.buried && evidence.keys_with_ttl.contains(&get.key);
        // If one home may lack data, a read of some homes may show less than all homes hold together.
        evidence.excuse(Exemption::ExpiredValuesRemain, may_be_buried)
            || evidence.excuse(claims.reason_to_differ(), !claims.converged)
    };
    history.gets.iter().filter(|get| get.invoked >= history.converged_at).filter_map(move |get| {
        let canon = |record: &Record| match evidence.claims.has_regions {
            true => canon_across_regions(record, evidence.last_writer_wins.contains(get.key.bucket())),
            false => canon(record),
        };
        let shown = canon(get.found.as_ref().map(|found| &found.record)?);
        let record = evidence.joined_from_homes(&get.key);
        let stored = canon(&record);
        (shown != stored && !is_excused(get)).then(|| {
            format!("a read of {:?} shows {shown:?}, and its homes hold {}", get.key, describe(&record))
        })
    })
}

/// Describes where the disks violate what the run must guarantee (its `Claims`). Returns nothing once the cluster has converged.
pub fn differences(layout: &Layout, dumps: &[Dump], claims: Claims) -> Vec<String> {
    let comparison = Comparison { layout, dumps, claims };
    let mut found = Vec::new();
    for dump in dumps {
        let name = comparison.name(dump.node);
        found.extend(dump.garbled.iter().map(|what| format!("{name}: a row cannot be read: {what}")));
        let damaged = dump.awaiting_scrub.iter().filter(|_| claims.scrubbed);
        found.extend(damaged.map(|row| format!("{name} has not repaired the damaged row {row:?}")));
        // If a damaged row makes a ring change wait, former homes still keep their data.
        if !claims.has_unknown_damaged_key {
            comparison.misplaced(dump, &mut found);
        }
    }
    if claims.converged {
        let keys: BTreeSet<&Key> = dumps.iter().flat_map(|dump| dump.data.keys()).collect();
        found.extend(keys.into_iter().filter_map(|key| comparison.compare_key(key)));
    }
    if claims.clocks {
        found.extend(
            (0..layout.partitions()).filter_map(|p| comparison.compare_seen_clocks(PartitionId(p as u16))),
        );
        found.extend((0..layout.partitions()).filter_map(|p| comparison.compare_ends(PartitionId(p as u16))));
    }
    found
}

struct Comparison<'a> {
    layout: &'a Layout,
    dumps: &'a [Dump],
    claims: Claims,
}

impl Comparison<'_> {
    fn misplaced(&self, dump: &Dump, found: &mut Vec<String>) {
        let name = self.name(dump.node);
        let is_home = |key: &Key| self.layout.is_home(self.partition(key), dump.node);
        for key in dump.data.keys().filter(|key| !is_home(key)) {
            found.push(format!("{name} is not a home of {key:?}, but stores a replica of it"));
        }
        for key in dump.hints.keys() {
            if is_home(key) {
                found.push(format!("{name} is a home of {key:?}, but stores a hint for it"));
            } else {
                found.push(format!("{name} still has a hint for {key:?}, although its homes are up"));
            }
        }
    }

    fn compare_key(&self, key: &Key) -> Option<String> {
        let homes = self.layout.homes(self.partition(key));
        let records: Vec<(NodeId, Option<&Record>)> = self
            .dumps
            .iter()
            .filter(|dump| homes.contains(&dump.node))
            .map(|dump| (dump.node, dump.data.get(key)))
            .collect();
        let shown = || {
            let each = records.iter().map(|(node, record)| {
                format!(
                    "{} {}",
                    self.name(*node),
                    record.map_or("nothing".to_string(), |r| format!(
                        "{} {}",
                        describe(r),
                        intervals(&r.clock)
                    ))
                )
            });
            each.collect::<Vec<_>>().join("; ")
        };
        let none = Record::new();
        let canon: Vec<Vec<(Dot, u64)>> =
            records.iter().map(|(_, record)| canon(record.unwrap_or(&none))).collect();
        if canon.windows(2).any(|pair| pair[0] != pair[1]) {
            return Some(format!("the homes of {key:?} differ after repair: {}", shown()));
        }
        let expires = |record: &Record| record.expires_ms().is_some_and(|at| at < AFTER_ALL_RUNS_MS);
        if self.claims.buried && records.iter().any(|(_, record)| record.is_some_and(expires)) {
            return Some(format!("{key:?} has expired, but its value is still stored: {}", shown()));
        }
        let dead = |record: &Record| record.siblings().iter().all(|s| s.content == Content::Tombstone);
        let remains = self.claims.reclaimed && records.iter().any(|(_, record)| record.is_some_and(dead));
        remains.then(|| {
            format!("{key:?} still has a tombstone, although all homes have seen the delete: {}", shown())
        })
    }

    fn compare_seen_clocks(&self, partition: PartitionId) -> Option<String> {
        let none = Seen::new();
        let homes = self.layout.homes(partition);
        let seen: Vec<(NodeId, &Seen)> = self
            .dumps
            .iter()
            .filter(|dump| homes.contains(&dump.node))
            .map(|dump| (dump.node, dump.seen.get(&partition).unwrap_or(&none)))
            .collect();
        let differ = seen.windows(2).find(|pair| runs(pair[0].1) != runs(pair[1].1))?;
        let [(a, seen_a), (b, seen_b)] = [differ[0], differ[1]];
        let (a, b) = (self.name(a), self.name(b));
        Some(format!(
            "seen clocks of partition {partition} differ: {a} {:?}, {b} {:?}",
            runs(seen_a),
            runs(seen_b)
        ))
    }

    /// Checks that all homes have closed the same incarnations, each with the same set of writes. If all tombstones
    /// must have been removed, it also checks that no home has an open hole.
    fn compare_ends(&self, partition: PartitionId) -> Option<String> {
        let homes = self.layout.homes(partition);
        let finals = |dump: &Dump| dump.ends.get(&partition).map(Closed::finals).unwrap_or_default();
        let closed: Vec<(&Dump, Closed)> = self
            .dumps
            .iter()
            .filter(|dump| homes.contains(&dump.node))
            .map(|dump| (dump, finals(dump)))
            .collect();
        if let Some([(a, ends_a), (b, ends_b)]) = closed.array_windows().find(|[a, b]| a.1 != b.1) {
            let (a, b) = (self.name(a.node), self.name(b.node));
            return Some(format!("ends in partition {partition} differ: {a} {ends_a:?}, {b} {ends_b:?}"));
        }
        let open = |(dump, finals): &(&Dump, Closed)| {
            let rows = dump.seen.get(&partition)?.rows();
            let mut open = rows.filter(|(i, row)| holds_back([*row]) && !finals.is_closed(*i));
            open.next().map(|(i, row)| (self.name(dump.node), i, row.clone()))
        };
        let (name, incarnation, row) = closed.iter().filter(|_| self.claims.reclaimed).find_map(open)?;
        Some(format!(
            "{name} has a gap in its seen clock for unclosed incarnation {incarnation:?} in partition {partition}: {:?}",
            row.ranges()
        ))
    }

    fn partition(&self, key: &Key) -> PartitionId {
        ring::partition_of(key, self.layout.partitions())
    }

    fn name(&self, node: NodeId) -> String {
        self.layout.member(node).map_or_else(|| node.to_string(), |member| member.name.clone())
    }
}

/// Returns what homes must agree on for a key: dots and checksums. A record with only tombstones counts as absent, because homes reclaim
/// those.
fn canon(record: &Record) -> Vec<(Dot, u64)> {
    let is_tombstone = |s: &Sibling| s.content == Content::Tombstone;
    if record.siblings().iter().all(is_tombstone) {
        return Vec::new();
    }
    record.siblings().iter().map(|s| (s.dot, s.checksum)).collect()
}

/// Like [`canon`], but without the tombstones that hide no value. Regions may disagree about those until their next audit.
fn canon_across_regions(record: &Record, is_lww: bool) -> Vec<(Dot, u64)> {
    let values = record.siblings().iter().filter(|s| s.content != Content::Tombstone);
    let Some(latest) = values.map(|s| s.stamp).max() else { return Vec::new() };
    let matters = |s: &&Sibling| s.content != Content::Tombstone || is_lww && s.stamp >= latest;
    record.siblings().iter().filter(matters).map(|s| (s.dot, s.checksum)).collect()
}

type Runs<'a> = Vec<(gramme_core::Incarnation, &'a [(u64, u64)])>;

/// Returns the ranges of sequence numbers in a seen clock, omitting incarnations that have none.
fn runs(seen: &Seen) -> Runs<'_> {
    seen.rows().filter(|(_, row)| !row.ranges().is_empty()).map(|(i, row)| (i, row.ranges())).collect()
}

/// A time in 2065, which no simulated clock reaches. The Redis clients' HyperLogLogs expire after it, so they do not count as expired.
const AFTER_ALL_RUNS_MS: u64 = 3_000_000_000_000;

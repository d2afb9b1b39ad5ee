//! Checks conditional writes. Of the writes that expect the same tag (ETag) of a key, at most one succeeds. This always holds per
//! coordinator, and within a region: in a safe bucket under any fault that loses no data, and otherwise until the first fault. A write that expects a tag that the key never had is never applied.

use crate::check::evidence::{Evidence, Violation};
use crate::check::exemption::Exemption;
use crate::check::history::PutOp;
use crate::workload::client::UNUSED_TAG;
use gramme_core::{Key, Outcome};
use gramme_wire::Expect;
use std::collections::BTreeMap;

pub const RULE: &str = "tag conditions";

pub fn check(evidence: &Evidence) -> Vec<Violation> {
    let mut winners: BTreeMap<(&Key, u64), Vec<&PutOp>> = BTreeMap::new();
    let mut found = Vec::new();
    let coordinator = |op: &PutOp| op.reported_dot().map(|dot| dot.incarnation);
    let is_healthy = |op: &PutOp| {
        evidence.is_local(op) && op.returned.is_some_and(|at| at < evidence.claims.healthy_until)
    };
    let is_safe = |op: &PutOp| {
        evidence.claims.has_safe_conditions
            && evidence.is_local(op)
            && op.is_at_quorum
            && op.done.as_ref().is_some_and(|done| !done.buffered)
    };
    for op in evidence.history.puts.iter().filter(|op| op.outcome == Outcome::Applied) {
        let Some(Expect::Tag(tag)) = op.expect else { continue };
        let mut report = |text| found.push(Violation::for_key(RULE, &op.key, text));
        if tag == UNUSED_TAG {
            report(format!("{} expected a tag that the key never had", op.name()));
        }
        let earlier = winners.entry((&op.key, tag)).or_default();
        let excludes = |other: &&&PutOp| {
            is_healthy(op) && is_healthy(other)
                || is_safe(op) && is_safe(other)
                || coordinator(op).is_some() && coordinator(op) == coordinator(other)
        };
        if let Some(other) =
            earlier.iter().find(|other| !evidence.excuse(Exemption::ConditionAtTwoNodes, !excludes(other)))
        {
            report(format!("{} and {} both expected the tag {tag:x}", other.name(), op.name()));
        }
        earlier.push(op);
    }
    found
}

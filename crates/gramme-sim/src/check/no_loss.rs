//! Checks that each acknowledged write is still stored at the end, or was overwritten by a write whose client had seen it. The same must
//! hold for the overwriting write: if that one is lost, both count as lost.
//!
//! What counts is what the *client* read, not what its token says. If a token covers more than that, nodes drop values that no client chose
//! to replace.
//!
//! A buffered write may be lost if it never reached a disk and every home that had it in memory stopped. The writes that it replaced still
//! count as overwritten.
//!
//! If a disk was lost before a handoff, hint stores count as well, because a write that its coordinator and a fallback acknowledged may
//! exist only there. Deletes and values that may have expired can be missing, because homes remove them.

use crate::check::Writes;
use crate::check::evidence::{Evidence, Violation, describe};
use crate::check::exemption::Exemption;
use crate::check::history::PutOp;
use gramme_core::{Outcome, Record, RequestId};
use std::collections::BTreeSet;

pub const RULE: &str = "no loss";

pub fn check(evidence: &Evidence) -> Vec<Violation> {
    let writes = Writes::new(evidence);
    let check = |(key, ops): (&&_, &Vec<_>)| {
        let in_homes = lost(&evidence.joined_from_homes(key), ops, &writes);
        if in_homes.is_empty() {
            return Vec::new();
        }
        let record = evidence.final_record(key);
        let mut lost = lost(&record, ops, &writes);
        evidence.excuse(Exemption::OnlyInHints, lost.len() < in_homes.len());
        lost.retain(|op| !evidence.excuse_loss_of(op.request));
        let text = |op: &PutOp| {
            format!(
                "{} is lost (neither present nor overwritten): the final record is {}",
                op.name(),
                describe(&record)
            )
        };
        lost.into_iter().map(|op| Violation::for_key(RULE, &op.key, text(op))).collect()
    };
    writes.by_key.iter().flat_map(check).collect()
}

/// Returns the name of the write that a violation reports as lost, if it is one of this rule.
pub fn lost_write(violation: &Violation) -> Option<&str> {
    violation.text.split_once(" is lost ").filter(|_| violation.rule == RULE).map(|(write, _)| write)
}

/// Returns the acknowledged writes that a record neither has nor has overwritten.
fn lost<'a>(record: &Record, ops: &[&'a PutOp], writes: &Writes<'_>) -> Vec<&'a PutOp> {
    let may_be_gone = |op: &PutOp| op.is_delete() || writes.may_be_buried(op);
    let is_there = |op: &&&PutOp| record.sibling_of(op.request).is_some() || may_be_gone(op);
    let mut accounted: BTreeSet<RequestId> = ops.iter().filter(is_there).map(|op| op.request).collect();
    // Start with the writes that the homes have. Then repeatedly add the writes that those replaced, until the set stops growing.
    loop {
        let before = accounted.len();
        // Later writes replace earlier ones, so the search runs backwards.
        for op in ops.iter().rev() {
            let replaces = |by: &&PutOp| accounted.contains(&by.request) && writes.may_replace(by, op);
            if !accounted.contains(&op.request) && ops.iter().rev().any(replaces) {
                accounted.insert(op.request);
            }
        }
        if accounted.len() == before {
            break;
        }
    }
    ops.iter()
        .copied()
        .filter(|op| op.outcome == Outcome::Applied && !accounted.contains(&op.request))
        .collect()
}

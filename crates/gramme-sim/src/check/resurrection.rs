//! Checks that replaced values stay replaced. Once the cluster has converged and no hints are left, no home or read shows a value that an
//! acknowledged write replaced. This must hold even if an old node, hint, message or disk image has reappeared during the run. The checker
//! compares only dots, so the rule also holds where clocks were pruned.
//!
//! If a home is declared lost, writes that only it acknowledged are lost too, and what they had replaced may reappear.
//!
//! A record with only tombstones may return if its clock covers a write that the replacing one did not know. Homes store such a record on
//! purpose, since that write may still arrive ([`gramme_core::reclaim::admit`]).

use crate::check::evidence::{Evidence, Violation, describe};
use crate::check::exemption::Exemption;
use crate::check::{Writes, replaced_by};
use gramme_core::{Content, Key, Record};

pub const RULE: &str = "resurrection";

pub fn check(evidence: &Evidence) -> Vec<Violation> {
    let writes = Writes::new(evidence);
    let mut violations = Vec::new();
    for dump in &evidence.dumps {
        for (key, record) in &dump.data {
            let place = format!("the disk of {}", evidence.name(dump.node));
            let violation = judge(evidence, &writes, &place, key, record);
            violations.extend(
                violation.filter(|_| !evidence.excuse(Exemption::DamagedRow, dump.damaged.contains(key))),
            );
        }
    }
    let late = evidence.history.gets.iter().filter(|get| get.invoked >= evidence.history.converged_at);
    for get in late {
        if let Some(found) = &get.found {
            violations.extend(judge(evidence, &writes, "a read after convergence", &get.key, &found.record));
        }
    }
    violations
}

fn judge(
    evidence: &Evidence,
    writes: &Writes<'_>,
    place: &str,
    key: &Key,
    record: &Record,
) -> Option<Violation> {
    let has_value = record.siblings().iter().any(|sibling| sibling.content != Content::Tombstone);
    for sibling in record.siblings() {
        let replaced = |op: &&&_| {
            let op: &crate::check::history::PutOp = op;
            let at_one_home = op.done.as_ref().is_some_and(|done| done.acks.homes < 2);
            let knew_all = || {
                op.sent
                    .iter()
                    .chain(op.done.as_ref().map(|done| &done.clock))
                    .any(|known| known.contains(&record.clock))
            };
            op.request != sibling.request
                && replaced_by(op, sibling.dot)
                && !evidence.excuse_return_of(sibling)
                && !evidence.excuse_loss_of(op.request)
                && !evidence.excuse(Exemption::LostOnlyCopy, evidence.claims.node_lost && at_one_home)
                && !evidence.excuse(Exemption::ReturnedTombstone, !has_value && !knew_all())
        };
        if let Some(op) = writes.for_key(key).iter().find(replaced) {
            let text = format!(
                "{place} shows {} (request {}), which had been replaced by {}: {}",
                sibling.dot,
                sibling.request,
                op.name(),
                describe(record)
            );
            return Some(Violation::for_key(RULE, key, text));
        }
    }
    None
}

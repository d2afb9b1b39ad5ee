//! Checks that a write replaces exactly what its context covers, permanently and everywhere. A record that has seen the write never
//! contains a sibling that the write replaced. A put returns the given context plus exactly its own dot, and a read returns the clock of
//! its record.
//!
//! The checker examines only the records of homes, and reads that a home replied to. The reason is that homes prune clocks, so new contexts
//! omit writes that all homes have seen. A hint store may still have such a write, and only a home can tell it that the write was replaced.

use crate::check::evidence::{Evidence, Violation, describe};
use crate::check::history::PutOp;
use gramme_core::{Clock, Dot, Key, Record};
use std::collections::{BTreeMap, BTreeSet};

pub const RULE: &str = "coverage";

pub fn check(evidence: &Evidence) -> Vec<Violation> {
    let dots = evidence.dots();
    let mut by_key: BTreeMap<&Key, Vec<(&PutOp, &BTreeSet<Dot>)>> = BTreeMap::new();
    for op in evidence.history.puts.iter().filter(|op| op.sent.is_some()) {
        by_key.entry(&op.key).or_default().extend(dots.get(&op.request).map(|dots| (op, dots)));
    }
    let mut violations = Vec::new();
    for (place, key, record) in evidence.home_observations() {
        let ops = by_key.get(key).map(Vec::as_slice).unwrap_or_default();
        violations.extend(resurrected(evidence, &place, record, ops));
    }
    violations.extend(evidence.history.puts.iter().filter_map(check_put_context));
    violations.extend(check_get_contexts(evidence));
    violations
}

fn resurrected(
    evidence: &Evidence,
    place: &str,
    record: &Record,
    ops: &[(&PutOp, &BTreeSet<Dot>)],
) -> Option<Violation> {
    for (op, dots) in ops {
        if !dots.iter().any(|&dot| record.clock.covers(dot)) {
            continue;
        }
        let replaced = record
            .siblings()
            .iter()
            .filter(|s| s.request != op.request && op.sent.as_ref().is_some_and(|sent| sent.covers(s.dot)))
            .find(|s| !evidence.excuse_return_of(s));
        if let Some(sibling) = replaced {
            let text = format!(
                "{place} knows {} and shows {} (request {}), which it had replaced: {}",
                op.name(),
                sibling.dot,
                sibling.request,
                describe(record)
            );
            return Some(Violation::for_key(RULE, &op.key, text));
        }
    }
    None
}

fn check_put_context(op: &PutOp) -> Option<Violation> {
    let done = op.done.as_ref().filter(|_| !op.supersedes)?;
    let mut expected: Clock = op.sent.clone().unwrap_or_default();
    if done.dot.n > 0 {
        expected.add_dot(done.dot);
    }
    (done.clock != expected).then(|| {
        let text =
            format!("the answer to {} has a context that differs from what its client has seen", op.name());
        Violation::for_key(RULE, &op.key, text)
    })
}

fn check_get_contexts(evidence: &Evidence) -> impl Iterator<Item = Violation> + '_ {
    evidence.history.gets.iter().filter_map(|get| {
        let found = get.found.as_ref()?;
        (found.context != found.record.clock).then(|| {
            let text = format!(
                "a read of {:?} at {} ms returned a context that differs from its record's clock",
                get.key,
                get.returned / 1_000_000
            );
            Violation::for_key(RULE, &get.key, text)
        })
    })
}

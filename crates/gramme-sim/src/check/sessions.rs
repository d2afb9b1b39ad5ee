//! Checks session guarantees: a read with a session token returns nothing older than the token. That gives read-your-writes, monotonic
//! reads and writes-follow-reads, per key and at any node.
//!
//! Homes prune clocks, so the checker compares values instead. The response must have each value that the session last saw, unless that
//! value was overwritten since. It must have no value that the session already knew to be overwritten.

use crate::check::evidence::{Evidence, Violation, describe};
use crate::check::exemption::Exemption;
use crate::check::history::{GetOp, GetResponse};
use crate::check::{Writes, replaced_by};
use gramme_core::Clock;
use gramme_core::record::Sibling;

pub const RULE: &str = "sessions";

pub fn check(evidence: &Evidence) -> Vec<Violation> {
    let writes = Writes::new(evidence);
    let gets = evidence.history.gets.iter();
    let wrong = gets.filter_map(|get| {
        let (min, found) = (get.min.as_ref()?, get.found.as_ref()?);
        let wrong = judge(evidence, &writes, get, min, found)?;
        let text = format!(
            "a session of client {} read {:?} at {} ms and {wrong}: {}",
            get.client,
            get.key,
            get.returned / 1_000_000,
            describe(&found.record)
        );
        Some(Violation::for_key(RULE, &get.key, text))
    });
    wrong.collect()
}

fn judge(
    evidence: &Evidence,
    writes: &Writes<'_>,
    get: &GetOp,
    min: &Clock,
    found: &GetResponse,
) -> Option<String> {
    for request in &get.last_seen {
        let op = writes.for_key(&get.key).iter().find(|op| op.request == *request);
        if let Some(op) = op.filter(|op| !writes.may_know(&found.record, op))
            && !evidence.excuse_loss_of(*request)
        {
            return Some(format!("did not see the last write it had observed, {}", op.name()));
        }
    }
    // A write that was tried at two nodes has two dots. If one of them was overwritten, a replica that has missed the overwrite may still
    // show the other. The overwritten dot may be unknown here, because a put without a context can replace a dot before any client has seen
    // it.
    let ops = writes.for_key(&get.key);
    let has_hidden = |s: &Sibling| ops.iter().any(|op| op.request == s.request && op.may_have_hidden_dots());
    let is_twin = |s: &Sibling| writes.dots(s.request).len() > 1 || has_hidden(s);
    // If a write is lost, the writes that it replaced reappear.
    let is_back =
        |s: &Sibling| ops.iter().any(|op| replaced_by(op, s.dot) && evidence.excuse_loss_of(op.request));
    let again = |s: &&Sibling| {
        min.covers(s.dot)
            && !get.last_seen.contains(&s.request)
            && !evidence.excuse(Exemption::TwoCoordinators, is_twin(s))
            && !is_back(s)
    };
    let again = found.record.siblings().iter().find(again)?;
    Some(format!("was shown {} (request {}) again, which it had seen overwritten", again.dot, again.request))
}

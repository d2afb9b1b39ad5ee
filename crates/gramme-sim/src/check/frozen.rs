//! Checks that a node that was frozen refuses the writes that waited in its sockets. Their clients have long since written elsewhere, and a
//! late write would appear beside newer acknowledged ones.
//!
//! If a machine's clocks were paused too, the node learns of the pause only from its peers. It may accept writes before then, but their
//! timestamp is the time at which the clocks stopped, so newer writes win.

use crate::check::evidence::{Evidence, Violation};
use crate::check::exemption::Exemption;
use crate::check::history::Attempt;
use crate::world::clock::EPOCH_MS;
use gramme_core::Outcome;
use gramme_core::limits::FREEZE_MS;
use std::collections::BTreeMap;

pub const RULE: &str = "frozen writes";

pub fn check(evidence: &Evidence) -> Vec<Violation> {
    let mut violations = Vec::new();
    let mut stamps = BTreeMap::new();
    for (_, _, record) in evidence.observations() {
        stamps.extend(record.siblings().iter().map(|sibling| (sibling.dot, sibling.stamp.ms())));
    }
    // Whether the write's timestamp falls into the time that it waited in the sockets. Timestamps in the future do not count: they come
    // from a node that had just started with a wrong clock, and had not heard from any peer.
    let has_recent_stamp = |attempt: &Attempt| {
        let Some(ended) = attempt.ended else { return false };
        let at = |ns: u64| EPOCH_MS as u64 + ns / 1_000_000 + 2 * FREEZE_MS;
        let waiting = at(ended.saturating_sub(attempt.waited.ns))..at(ended);
        attempt.dot.and_then(|dot| stamps.get(&dot)).is_some_and(|ms| waiting.contains(ms))
    };
    for op in &evidence.history.puts {
        for attempt in
            op.attempts.iter().filter(|attempt| attempt.waited.ns > evidence.claims.freeze_ms * 1_000_000)
        {
            let was_unaware =
                attempt.waited.paused_ns > 0 && !(evidence.claims.time_known && has_recent_stamp(attempt));
            if attempt.outcome.is_some_and(|outcome| outcome != Outcome::NotApplied)
                && !evidence.excuse(Exemption::PausedClock, was_unaware)
            {
                let text = format!(
                    "{} waited {} ms in the sockets of {}, which was frozen, but was still accepted ({:?})",
                    op.name(),
                    attempt.waited.ns / 1_000_000,
                    evidence.name(attempt.node),
                    attempt.outcome
                );
                violations.push(Violation::new(RULE, text));
            }
        }
    }
    violations
}

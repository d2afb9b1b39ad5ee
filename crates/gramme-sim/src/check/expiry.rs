//! Checks that an expired value stays expired. A running coordinator's hybrid clock never goes back, so once it has reported a value as
//! expired, it never returns that value again.
//!
//! The rule holds only if all wall clocks are correct, because a node that finds its own clock wrong sets it back.

use crate::check::evidence::{Evidence, Violation};
use crate::check::exemption::Exemption;
use crate::check::history::{GetOp, GetResponse};
use std::collections::BTreeMap;

pub const RULE: &str = "expiry";

type Read<'a> = (&'a GetOp, &'a GetResponse);

pub fn check(evidence: &Evidence) -> Vec<Violation> {
    let mut read_by: BTreeMap<_, Vec<Read<'_>>> = BTreeMap::new();
    for get in &evidence.history.gets {
        if let Some(found) = &get.found
            && let Some(coordinator) = found.coordinator
        {
            read_by.entry(coordinator).or_default().push((get, found));
        }
    }
    let violations = read_by.iter().filter_map(|((node, ..), reads)| went_back(&evidence.name(*node), reads));
    violations.filter(|_| !evidence.excuse(Exemption::ClockSetBack, !evidence.claims.steady_clocks)).collect()
}

fn went_back(name: &str, reads: &[Read<'_>]) -> Option<Violation> {
    // `reads` is sorted by the time at which each read ended.
    let mut latest = 0;
    let mut ended = reads.iter().peekable();
    let mut begun: Vec<_> = reads.iter().collect();
    begun.sort_by_key(|(get, _)| get.invoked);
    for (get, found) in begun {
        while let Some((_, before)) = ended.next_if(|(before, _)| before.returned <= get.invoked) {
            latest = latest.max(before.now_ms);
        }
        if found.now_ms < latest {
            let text = format!(
                "the hybrid clock of {name} was at {latest} and is at {} in a read of {:?} at {} ms",
                found.now_ms,
                get.key,
                get.invoked / 1_000_000
            );
            return Some(Violation::new(RULE, text));
        }
    }
    None
}

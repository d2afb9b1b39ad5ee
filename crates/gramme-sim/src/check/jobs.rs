//! Checks job queues: every acknowledged job reaches a worker or is still queued, and only a node's death lets one appear twice.

use crate::check::evidence::{Evidence, Violation};
use crate::check::exemption::Exemption;
use std::collections::BTreeSet;

pub const RULE: &str = "jobs";

pub fn check(evidence: &Evidence) -> Vec<Violation> {
    let history = &evidence.history.jobs;
    if let Some(wrong) = history.wrong_replies.first() {
        return vec![Violation::new(RULE, wrong.clone())];
    }
    let (mut found, mut excused) = (BTreeSet::new(), history.last_of_dead_door.clone());
    let doubled: Vec<_> =
        history.found.iter().filter(|&&job| !found.insert(job) && !excused.remove(&job)).collect();
    let is_within_limit = doubled.len() <= history.interrupted;
    evidence.excuse(Exemption::JobDoubled, history.found.len() > found.len() && is_within_limit);
    let anomalies = [
        ("were lost", history.pushed.difference(&found).collect(), 0),
        ("were stored although their push was refused", found.difference(&history.pushed).collect(), 0),
        ("were doubled", doubled, history.interrupted),
    ];
    let violations = anomalies.into_iter().filter(|(_, jobs, allowed)| jobs.len() > *allowed);
    violations.map(|(what, jobs, _)| Violation::new(RULE, format!("jobs {jobs:?} {what}"))).collect()
}

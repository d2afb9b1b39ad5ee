//! Lowers the verdict while clients' requests fail. That can happen with every node up, for example under overload.

use super::Member;
use super::problems::problem;
use crate::telemetry::recent::WINDOW;
use gramme_api::overview::{Level, Problem, Verdict};
use gramme_text::figures::grouped;

/// The recent requests of all members that report them.
pub(super) struct Failures<'a> {
    requests: u64,
    failed: u64,
    /// The members at which requests failed, with the most failures first.
    nodes: Vec<(u64, &'a str)>,
}

impl<'a> Failures<'a> {
    /// Returns `None` unless enough requests have failed to affect the verdict.
    pub(super) fn find(members: &[Member<'a>]) -> Option<Failures<'a>> {
        let mut all = Failures { requests: 0, failed: 0, nodes: Vec::new() };
        for member in members {
            let Ok(recent) = member.status.as_ref().map(|status| status.recent) else { continue };
            all.requests = all.requests.saturating_add(recent.requests.max(recent.failed));
            all.failed = all.failed.saturating_add(recent.failed);
            all.nodes.extend((recent.failed > 0).then_some((recent.failed, member.name)));
        }
        all.nodes.sort_by_key(|&(failed, _)| std::cmp::Reverse(failed));
        all.reach(DEGRADED).then_some(all)
    }

    fn percent(&self) -> u64 {
        self.failed.saturating_mul(100) / self.requests.max(1)
    }

    fn reach(&self, threshold: Threshold) -> bool {
        self.failed >= threshold.failed && self.percent() >= threshold.percent
    }

    /// Returns the verdict with the failures in it. `summary` says how many nodes are up. It replaces a healthy verdict's sentence, whose
    /// promise that requests survive a node's failure would mislead.
    pub(super) fn lower(&self, verdict: Verdict, summary: &str) -> Verdict {
        let failures = format!("{} % of requests failed in the last {} s", self.percent(), WINDOW.as_secs());
        let sentence = match verdict.level {
            Level::Healthy => format!("{summary}, but {failures}"),
            _ => format!("{}; {failures}", verdict.sentence),
        };
        let is_critical = verdict.level == Level::Critical || self.reach(CRITICAL);
        let level = if is_critical { Level::Critical } else { Level::Degraded };
        Verdict { level, sentence, may_fail: 0 }
    }

    pub(super) fn problem(&self) -> Problem {
        let names: Vec<&str> = self.nodes.iter().take(NAMED_MAX).map(|&(_, name)| name).collect();
        let others = match self.nodes.len() - names.len() {
            0 => String::new(),
            more => format!(" and {more} more"),
        };
        problem(
            format!(
                "{} of {} failed in the last {} s, at {}{others}",
                grouped(self.failed),
                grouped(self.requests),
                WINDOW.as_secs(),
                names.join(", ")
            ),
            "start the nodes that are down; if all are up, check their CPU, memory and disks, and the quorums and timeouts that clients ask for",
        )
    }
}

/// The number and the share of failed requests from which a level applies. The number keeps a few failures in an idle cluster from
/// counting.
#[derive(Clone, Copy)]
struct Threshold {
    failed: u64,
    percent: u64,
}

/// The percentage is that of the alert in `deploy/prometheus/alerts.yml`.
const DEGRADED: Threshold = Threshold { failed: 10, percent: 1 };
const CRITICAL: Threshold = Threshold { failed: 100, percent: 50 };
const NAMED_MAX: usize = 3;

//! Summarizes the background activity of the nodes that responded, with the same metrics as the dashboard, and how the load is distributed.

use super::view::View;
use crate::ops::status::load::Load;
use gramme_api::overview::NodeOverview;
use gramme_api::status::Status;
use gramme_cli::overview::statuses;
use gramme_text::figures::{counted, grouped, span};
use serde_json::{Value as Json, json};
use std::collections::BTreeSet;

/// The sums and maxima of the nodes' metrics.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct Activity {
    pub(super) hints: u64,
    pub(super) hint_oldest_ms: u64,
    /// The nodes that are being refilled, each with the number of partitions.
    pub(super) refilled: Vec<(String, u64)>,
    pub(super) audit_oldest_ms: Option<u64>,
    /// If no audit has verified a pair of replicas yet: the time within which the first one is due.
    pub(super) audits_begin_ms: Option<u64>,
    pub(super) audits_missing: u64,
    pub(super) audits_different: u64,
    /// How many writes the homes were missing when they last compared, summed over the nodes.
    pub(super) unseen: u64,
    pub(super) tombstones: u64,
    /// The nodes that must see the tombstones before they can be reclaimed.
    pub(super) waits_for: BTreeSet<String>,
}

impl Activity {
    pub(super) fn from_view(view: &View) -> Activity {
        let all = || statuses(view.nodes());
        let sum = |metric: fn(&Status) -> u64| all().map(metric).sum::<u64>();
        let refilled = view.nodes().iter().filter_map(|node| {
            let partitions = node.status.as_ref()?.refilling.len() as u64;
            (partitions > 0).then(|| (node.name.clone(), partitions))
        });
        // Skip nodes that are being filled for a new layout: what they lack is on its way, and not a sign of trouble.
        let settled = all().filter(|status| status.node.filling == 0);
        let audits_missing = sum(|status| status.audits.missing);
        Activity {
            hints: sum(|status| status.node.hints),
            hint_oldest_ms: all().map(|status| status.node.hint_oldest_ms).max().unwrap_or(0),
            refilled: refilled.collect(),
            audit_oldest_ms: all().filter_map(|status| status.audits.verified_ms).max(),
            audits_begin_ms: all()
                .map(|status| status.audits.interval_ms)
                .max()
                .filter(|_| audits_missing > 0),
            audits_missing,
            audits_different: sum(|status| status.audits.different),
            unseen: settled.map(|status| status.node.unseen).sum(),
            tombstones: sum(|status| status.store.tombstones),
            waits_for: all().flat_map(|status| &status.store.reclaim_blocked_by).cloned().collect(),
        }
    }

    /// Returns pairs of a label and a sentence.
    pub(super) fn sentences(&self) -> Vec<(&'static str, String)> {
        let hints = match self.hints {
            0 => "none are stored".to_string(),
            hints => {
                let oldest = span(self.hint_oldest_ms / 1000);
                format!("{} to hand over, the oldest kept for {oldest}", grouped(hints))
            }
        };
        let refills = match self.refilled.as_slice() {
            [] => "no node is being refilled".to_string(),
            nodes => {
                let describe = |(name, partitions): &(String, u64)| {
                    format!("{name} still lacks {}", counted(*partitions, "partition", "partitions"))
                };
                nodes.iter().map(describe).collect::<Vec<_>>().join("; ")
            }
        };
        let mut audits = match (self.audit_oldest_ms, self.audits_begin_ms) {
            (Some(ms), _) => format!("the oldest was {} ago", span(ms / 1000)),
            (None, Some(ms)) => format!("none yet; the first within {}", span(ms / 1000)),
            (None, None) => "no node reported any".to_string(),
        };
        if self.audits_missing + self.audits_different > 0 {
            let (missing, different) = (grouped(self.audits_missing), grouped(self.audits_different));
            audits.push_str(&format!("; {missing} not yet done, {different} left a difference"));
        }
        let mut sentences = vec![("hints", hints), ("refills", refills), ("audits", audits)];
        if self.unseen > 0 {
            let unseen = counted(self.unseen, "write is", "writes are");
            sentences.push(("unseen", format!("{unseen} on the way to some home")));
        }
        if !self.waits_for.is_empty() && self.tombstones > 0 {
            let names: Vec<&str> = self.waits_for.iter().map(String::as_str).collect();
            let waiting = format!("{} in all, some wait for {}", grouped(self.tombstones), names.join(", "));
            sentences.push(("tombstones", waiting));
        }
        sentences
    }

    pub(super) fn json(&self) -> Json {
        let refilled =
            self.refilled.iter().map(|(name, partitions)| json!({ "node": name, "partitions": partitions }));
        json!({
            "hints": self.hints,
            "hint_oldest_ms": self.hint_oldest_ms,
            "refilled": refilled.collect::<Vec<_>>(),
            "audit_oldest_ms": self.audit_oldest_ms,
            "audits_missing": self.audits_missing,
            "audits_different": self.audits_different,
            "unseen": self.unseen,
            "tombstones": self.tombstones,
            "tombstones_wait_for": self.waits_for,
        })
    }
}

/// Describes the partition with the most requests, and how evenly the nodes carry the load.
pub(super) fn load_sentence(load: &Load, members: &[NodeOverview]) -> String {
    let hottest = load.hottest();
    let Some((partition, rate)) = hottest.first().filter(|(_, rate)| rate.total() > 0.0) else {
        return "no requests in the last minute or two".to_string();
    };
    let unbalanced = (load.imbalance(&load.shares(members), members) * members.len() as f64).round() as usize;
    format!(
        "partition {partition} is the hottest: {:.1}% of requests, at {}; {unbalanced} of {} are more than 15 % off their fair share of the load",
        rate.total() / load.total() * 100.0,
        rate.homes.join(", "),
        counted(members.len() as u64, "node", "nodes"),
    )
}

#[cfg(test)]
mod tests {
    use super::*;
    use gramme_cli::api::fixture;
    use std::time::Duration;

    fn activity_with(status: Json) -> Activity {
        let overview = json!({ "nodes": [
            { "name": "n0", "says": status },
            { "name": "n1", "says": { "node": { "hints": 2, "hint_oldest_ms": 1_000 }, "audits": { "verified_ms": 9_000 } } },
            { "name": "n2", "says": null },
        ] });
        Activity::from_view(&View::next(None, fixture(&overview), Duration::ZERO))
    }

    fn sentences(activity: &Activity) -> Vec<String> {
        activity.sentences().into_iter().map(|(name, sentence)| format!("{name}: {sentence}")).collect()
    }

    #[test]
    fn what_nodes_say_is_summed_and_the_oldest_is_told() {
        let activity = activity_with(json!({
            "node": { "hints": 1200, "hint_oldest_ms": 65_000, "unseen": 5 },
            "refilling": [{ "partition": 3, "from": ["n1"] }],
            "store": { "tombstones": 7, "reclaim_blocked_by": ["n2"] },
            "audits": { "verified_ms": 190_000, "missing": 3, "different": 1 },
        }));
        let expected = [
            "hints: 1,202 to hand over, the oldest kept for 1 min",
            "refills: n0 still lacks 1 partition",
            "audits: the oldest was 3 min ago; 3 not yet done, 1 left a difference",
            "unseen: 5 writes are on the way to some home",
            "tombstones: 7 in all, some wait for n2",
        ];
        assert_eq!(sentences(&activity), expected);
    }

    #[test]
    fn an_audit_that_never_ran_and_writes_that_a_new_home_fetches_are_no_news() {
        let audits = |pairs: u64| json!({ "oldest_ms": 44_000, "pairs": pairs, "missing": pairs, "different": 0, "interval_ms": 300_000 });
        let status = json!({
            "node": { "filling": 3, "unseen": 64_242 },
            "audits": audits(512),
        });
        let overview = json!({ "nodes": [{ "name": "n0", "says": status }] });
        let activity = Activity::from_view(&View::next(None, fixture(&overview), Duration::ZERO));
        let expected = "audits: none yet; the first within 5 min; 512 not yet done, 0 left a difference";
        assert_eq!(sentences(&activity)[2..], [expected]);
    }

    #[test]
    fn a_quiet_cluster_says_so_in_three_lines() {
        let activity = activity_with(json!({
            "node": { "hints": 0, "hint_oldest_ms": 0 }, "audits": { "verified_ms": 5_000, "missing": 0, "different": 0 },
        }));
        let quiet = Activity { hints: 0, ..activity };
        let expected = [
            "hints: none are stored",
            "refills: no node is being refilled",
            "audits: the oldest was 9 s ago",
        ];
        assert_eq!(sentences(&quiet), expected);
    }
}

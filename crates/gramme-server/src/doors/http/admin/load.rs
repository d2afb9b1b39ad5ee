//! Summarises this node's client requests for the status. Together, the summaries of all nodes show each node's load and the hot
//! partitions. `/v1/cluster/load` has the counts for every partition.

use crate::service::Service;
use crate::telemetry::load::Requests;
use gramme_api::traffic::{HotPartition, LoadSummary};
use gramme_core::{Layout, NodeId, PartitionId};
use std::collections::BTreeMap;
use std::time::Instant;

/// Returns the summary for the status.
pub(super) fn summary(service: &Service) -> LoadSummary {
    let (window, counts) = service.load.recent(Instant::now());
    let summary = summarize(&service.layout(), &counts, |node| service.cluster.name_of(node));
    LoadSummary { window_ms: window.as_millis() as u64, ..summary }
}

/// Builds the summary. For each node, `carries` counts the requests to partitions of which it is a home.
fn summarize(layout: &Layout, count: &[Requests], name_of: impl Fn(NodeId) -> String) -> LoadSummary {
    let mut carries: BTreeMap<NodeId, u64> = layout.members().iter().map(|member| (member.id, 0)).collect();
    let mut order: Vec<usize> = (0..count.len()).filter(|&at| count[at].all() > 0).collect();
    for &at in &order {
        for home in layout.homes(PartitionId(at as u16)) {
            *carries.entry(*home).or_default() += count[at].all();
        }
    }
    let carries: BTreeMap<String, u64> =
        carries.into_iter().map(|(node, requests)| (name_of(node), requests)).collect();
    order.sort_by_key(|&at| std::cmp::Reverse(count[at].all()));
    let hottest = order.into_iter().take(HOTTEST).map(|at| {
        let homes = layout.homes(PartitionId(at as u16)).iter();
        let homes: Vec<String> = homes.map(|home| name_of(*home)).collect();
        HotPartition { partition: at as u16, requests: count[at].all(), homes }
    });
    let requests = count.iter().map(|count| count.all()).sum();
    LoadSummary { requests, carries, hottest: hottest.collect(), window_ms: 0 }
}

/// How many partitions a summary lists. A partition that is hot in the cluster is among the hottest of some node.
const HOTTEST: usize = 8;

#[cfg(test)]
#[allow(clippy::unwrap_used, reason = "a test that cannot go on should stop where it stands")]
mod tests {
    use super::*;
    use gramme_core::Member;
    use serde_json::json;

    #[test]
    fn what_each_home_carries_is_told_with_the_hottest_partitions() {
        let member = |id: u64| Member {
            id: NodeId(id),
            name: format!("n{id}"),
            address: format!("h{id}:2"),
            http: format!("h{id}:0"),
            zone: format!("z{id}"),
            weight: 1,
        };
        let layout = Layout::first((1..=3).map(member).collect(), 3, 16).unwrap();
        let mut counts = vec![Requests { reads: 0, writes: 0 }; 16];
        counts[4] = Requests { reads: 7, writes: 2 };
        counts[9] = Requests { reads: 90, writes: 0 };
        let summary = json!(summarize(&layout, &counts, |node| format!("n{}", node.0)));
        assert_eq!(summary["requests"], 99);
        assert_eq!(summary["carries"], json!({ "n1": 99, "n2": 99, "n3": 99 }));
        let hottest = summary["hottest"].as_array().unwrap();
        assert_eq!(
            (hottest.len(), &hottest[0]["partition"], &hottest[0]["requests"]),
            (2, &json!(9), &json!(90))
        );
        assert_eq!(hottest[0]["homes"].as_array().unwrap().len(), 3);
    }
}

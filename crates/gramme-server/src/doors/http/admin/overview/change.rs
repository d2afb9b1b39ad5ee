//! Describes a ring change for the overview: this node's view of it, and each node's report of its own transfers.
//!
//! Invariant: other nodes are queried only if changes are staged, the ring is changing, or a node is still handing over data.

use super::fetch;
use crate::doors::http::admin::{changes, plan, transfers};
use crate::doors::http::problem::Problem;
use crate::service::Service;
use serde_json::{Value, json};
use std::collections::BTreeMap;

/// Returns `layout`, `transfers`, `plan` and `history` as described in docs/http-ring.md, or `error` on failure.
pub(super) async fn gather(service: &Service) -> Value {
    match changes::with_history(service).await {
        Ok((layout, history)) => describe_change(service, layout, history).await,
        Err(problem) => error_json(&problem),
    }
}

async fn describe_change(service: &Service, layout: Value, history: Value) -> Value {
    let nodes = if has_transfers(&layout) { nodes_of(&layout) } else { BTreeMap::new() };
    let reports = nodes.iter().map(|(id, node)| transfers_of(service, id, node));
    let plan = async {
        match is_non_empty(&layout["staged"]) {
            true => plan::report(service).await.unwrap_or_else(|problem| error_json(&problem)),
            false => Value::Null,
        }
    };
    let (transfers, plan) = tokio::join!(futures_util::future::join_all(reports), plan);
    let history = history["layouts"].as_array().map_or(&[][..], Vec::as_slice);
    let latest = &history[history.len().saturating_sub(HISTORY_MAX)..];
    json!({ "layout": layout, "transfers": transfers, "plan": plan, "history": latest })
}

fn error_json(problem: &Problem) -> Value {
    json!({ "error": problem.json()["detail"] })
}

/// Returns whether nodes transfer data because the ring changes, or soon will.
fn has_transfers(layout: &Value) -> bool {
    let has_old_data = |node: &Value| node["emptied"] != node["reads"];
    layout["changing"] == true
        || is_non_empty(&layout["staged"])
        || is_non_empty(&layout["leaving"])
        || layout["progress"].as_array().into_iter().flatten().any(has_old_data)
}

fn is_non_empty(list: &Value) -> bool {
    list.as_array().is_some_and(|list| !list.is_empty())
}

/// Returns the members whose progress is tracked, and the leaving nodes, by id.
fn nodes_of(layout: &Value) -> BTreeMap<&str, &Value> {
    let lists = ["progress", "leaving"].map(|list| layout[list].as_array().into_iter().flatten());
    let nodes = lists.into_iter().flatten();
    nodes.filter_map(|node| Some((node["node"].as_str()?, node))).collect()
}

/// Returns a summary of a node's transfers.
async fn transfers_of(service: &Service, id: &str, node: &Value) -> Value {
    let result = match node["http"].as_str() {
        _ if id == service.node().to_string() => {
            transfers::own(service).await.map_err(|problem| problem.json()["detail"].to_string())
        }
        Some(http) => fetch::get(service, id, http, "/v1/cluster/transfers").await,
        None => Err("where it is reached is not known".to_owned()),
    };
    match result {
        Ok(report) if report["node"] == id => shortened(report),
        Ok(_) => node_error(node, "another node answers there"),
        Err(error) => node_error(node, &error),
    }
}

fn node_error(node: &Value, error: &str) -> Value {
    json!({ "node": node["node"], "name": node["name"], "error": error })
}

/// Replaces the partition lists with their lengths.
fn shortened(mut report: Value) -> Value {
    for (list, count) in [("incoming", "coming"), ("outgoing", "handing_over")] {
        report[count] = report[list].as_array().map_or(0, Vec::len).into();
        if let Some(object) = report.as_object_mut() {
            object.remove(list);
        }
    }
    report
}

/// The overview has only the latest layouts; `/v1/cluster/history` has all of them.
const HISTORY_MAX: usize = 12;

#[cfg(test)]
mod tests {
    use super::*;

    fn layout(emptied: u64) -> Value {
        let progress = json!([{ "node": "01", "name": "n1", "emptied": emptied, "reads": 5 }]);
        json!({ "changing": false, "staged": [], "leaving": [], "progress": progress })
    }

    #[test]
    fn a_ring_at_rest_is_nothing_to_ask_others_about() {
        assert!(!has_transfers(&layout(5)));
        assert!(has_transfers(&layout(4)), "somebody still keeps what is others'");
        for (field, value) in [
            ("changing", json!(true)),
            ("staged", json!([{ "node": "04" }])),
            ("leaving", json!([{ "node": "03" }])),
        ] {
            let mut layout = layout(5);
            layout[field] = value;
            assert!(has_transfers(&layout), "{field}");
        }
    }

    #[test]
    fn those_that_count_and_those_that_go_are_asked_once_each() {
        let mut layout = layout(4);
        layout["leaving"] = json!([{ "node": "01", "name": "n1" }, { "node": "09", "name": "n9" }]);
        assert_eq!(nodes_of(&layout).into_keys().collect::<Vec<_>>(), ["01", "09"]);
    }

    #[test]
    fn lists_of_partitions_are_counted() {
        let report = json!({ "node": "04", "arrived": 3, "incoming": [{}, {}], "outgoing": [] });
        assert_eq!(shortened(report), json!({ "node": "04", "arrived": 3, "coming": 2, "handing_over": 0 }));
    }
}

//! Describes a ring change for the overview: this node's view of it, and each node's report of its own transfers.
//!
//! Invariant: other nodes are asked for their transfers only if changes are staged, the ring is changing, or a node is still handing over data.

use super::{Form, fetch};
use crate::doors::http::admin::{changes, plan, transfers};
use crate::service::Service;
use gramme_api::layout::{HistoryEntry, Layouts, NodeAddress};
use gramme_api::overview::{Change, ChangeState, NodeTransfers, PlanResult};
use std::collections::BTreeMap;

/// Returns the ring change, without the problems that [`crate::telemetry::health`] adds.
pub(super) async fn gather(service: &Service) -> Change {
    let (change, votes) = tokio::join!(without_votes(service), changes::votes(service));
    Change { votes, ..change }
}

async fn without_votes(service: &Service) -> Change {
    match changes::with_history(service).await {
        Ok((layout, history)) => {
            Change { state: Some(change_state(service, layout, history.layouts).await), ..Change::default() }
        }
        Err(problem) => Change { error: Some(problem.detail().to_owned()), ..Change::default() },
    }
}

async fn change_state(service: &Service, layout: Layouts, mut history: Vec<HistoryEntry>) -> ChangeState {
    let nodes = if has_transfers(&layout) { nodes_of(&layout) } else { BTreeMap::new() };
    let reports = nodes.values().map(|node| transfers_of(service, node));
    let plan = async {
        if layout.staged.is_empty() {
            return None;
        }
        Some(match plan::report(service).await {
            Ok(plan) => PlanResult::Planned(Box::new(plan)),
            Err(problem) => PlanResult::Failed { error: problem.detail().to_owned() },
        })
    };
    let (transfers, plan) = tokio::join!(futures_util::future::join_all(reports), plan);
    history.drain(..history.len().saturating_sub(HISTORY_MAX));
    ChangeState { layout, transfers, plan, history }
}

/// Returns whether nodes transfer data because the ring changes, or soon will.
fn has_transfers(layout: &Layouts) -> bool {
    layout.changing
        || !layout.staged.is_empty()
        || !layout.leaving.is_empty()
        || layout.progress.iter().any(|node| node.emptied != node.reads)
}

/// Returns the members whose progress is tracked, and the leaving nodes, by id.
fn nodes_of(layout: &Layouts) -> BTreeMap<&str, &NodeAddress> {
    let nodes = layout.progress.iter().map(|progress| &progress.address).chain(&layout.leaving);
    nodes.map(|node| (&*node.node, node)).collect()
}

/// Returns a summary of a node's transfers.
async fn transfers_of(service: &Service, node: &NodeAddress) -> NodeTransfers {
    let result = match &node.http {
        _ if node.node == service.node().to_string() => {
            transfers::own(service).await.map_err(|problem| problem.detail().to_owned())
        }
        Some(http) => fetch::get(service, &node.node, http, "/v1/cluster/transfers", Form::Full).await,
        None => Err("its address is unknown".to_owned()),
    };
    let error = match result {
        Ok(report) if report.node == node.node => return NodeTransfers::Reported(report.summary()),
        Ok(_) => "another node answers there".to_owned(),
        Err(error) => error,
    };
    NodeTransfers::Failed { node: node.node.clone(), name: node.name.clone(), error }
}

/// The overview has only the latest layouts; `/v1/cluster/history` has all of them.
const HISTORY_MAX: usize = 12;

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::{Value, json};

    fn parse(layout: Value) -> Layouts {
        serde_json::from_value(layout).unwrap()
    }

    fn layout(emptied: u64) -> Value {
        let progress = json!([{ "node": "01", "name": "n1", "emptied": { "version": emptied }, "reads": { "version": 5 } }]);
        json!({ "changing": false, "staged": [], "leaving": [], "progress": progress })
    }

    #[test]
    fn a_ring_at_rest_is_nothing_to_ask_others_about() {
        assert!(!has_transfers(&parse(layout(5))));
        assert!(has_transfers(&parse(layout(4))), "somebody still keeps what is others'");
        for (field, value) in [
            ("changing", json!(true)),
            ("staged", json!([{ "node": "04" }])),
            ("leaving", json!([{ "node": "03" }])),
        ] {
            let mut layout = layout(5);
            layout[field] = value;
            assert!(has_transfers(&parse(layout)), "{field}");
        }
    }

    #[test]
    fn those_that_count_and_those_that_go_are_asked_once_each() {
        let mut layout = layout(4);
        layout["leaving"] = json!([{ "node": "01", "name": "n1" }, { "node": "09", "name": "n9" }]);
        assert_eq!(nodes_of(&parse(layout)).into_keys().collect::<Vec<_>>(), ["01", "09"]);
    }
}

//! Builds the JSON responses of the ring API (membership changes), as described in docs/http-ring.md.

use super::super::names::Names;
use gramme_api::layout::{
    self as api, History, HistoryEntry, JoinRequest, LayoutId, LayoutNumber, Layouts, NodeAddress, NodeName,
    StagedChange,
};
use gramme_core::change::{Progress, Step};
use gramme_core::paxos::Decree;
use gramme_core::{LayoutHash, NodeId};
use gramme_node::request::{Committed, HistoryItem, NodeKnown, RingStatus, StagedItem};

/// Returns `node`'s view of the ring, including staged changes and the progress of the current ring change.
pub(super) fn layouts(node: NodeId, name: &str, status: &RingStatus, mut names: Names) -> Layouts {
    for item in &status.staged {
        if names.http(item.node).is_none() {
            names.add(item.node, &item.name, "");
        }
    }
    for asking in &status.joining {
        names.add(asking.node, &asking.fact.name, &asking.fact.http);
    }
    Layouts {
        node: node.to_string(),
        name: name.to_owned(),
        reads: layout_id(status.reads),
        target: layout_id(status.target),
        head: layout_id(status.head),
        waiting: status.waiting as u64,
        changing: is_changing(status),
        step: step(status.step),
        awaited: names.all(&status.awaited),
        progress: status
            .progress
            .iter()
            .map(|(node, progress)| node_progress(&names, *node, *progress))
            .collect(),
        staged: status.staged.iter().map(staged_change).collect(),
        joining: status.joining.iter().map(join_request).collect(),
        leaving: status.leaving.iter().map(|node| node_address(&names, *node)).collect(),
        is_member: status.is_member,
        is_gone: status.is_decommissioned,
        contradiction: status.contradiction.map(layout_number),
    }
}

fn is_changing(status: &RingStatus) -> bool {
    status.reads != status.head || status.target != status.head || !status.awaited.is_empty()
}

/// Returns all layouts, oldest first.
pub(super) fn history(status: &RingStatus) -> History {
    History { layouts: status.history.iter().map(history_entry).collect() }
}

/// Returns the layouts that a commit created, in order.
pub(super) fn committed(committed: &Committed) -> api::Committed {
    api::Committed { layouts: committed.layouts.iter().map(|layout| layout_id(*layout)).collect() }
}

pub(crate) fn layout_id((decree, hash): (Decree, LayoutHash)) -> LayoutId {
    LayoutId { number: layout_number(decree), hash: hash.to_string() }
}

pub(crate) fn layout_number(decree: Decree) -> LayoutNumber {
    LayoutNumber { version: decree.version, lineage: decree.lineage }
}

/// Returns a node, and the address at which clients reach it.
fn node_address(names: &Names, node: NodeId) -> NodeAddress {
    let http = names.http(node).map(str::to_owned);
    let NodeName { node, name } = names.get(node);
    NodeAddress { node, name, http }
}

fn node_progress(names: &Names, node: NodeId, progress: Progress) -> api::Progress {
    api::Progress {
        address: node_address(names, node),
        adopted: layout_number(progress.adopted),
        filled: layout_number(progress.filled),
        reads: layout_number(progress.reads),
        emptied: layout_number(progress.emptied),
    }
}

fn staged_change(item: &StagedItem) -> StagedChange {
    StagedChange {
        node: item.node.to_string(),
        name: item.name.clone(),
        what: item.description.clone(),
        at: gramme_text::time::iso(item.at_ms),
        by: item.by.clone(),
    }
}

fn join_request(known: &NodeKnown) -> JoinRequest {
    JoinRequest {
        node: known.node.to_string(),
        name: known.fact.name.clone(),
        peer: known.fact.address.clone(),
        http: known.fact.http.clone(),
        zone: known.fact.zone.clone(),
        release: known.fact.release.clone(),
        age_ms: known.age.as_millis() as u64,
    }
}

fn history_entry(item: &HistoryItem) -> HistoryEntry {
    HistoryEntry {
        id: layout_id((item.decree, item.hash)),
        members: item.members,
        added: item.added.clone(),
        removed: item.removed.clone(),
        moved: item.moved,
        n: item.new_n,
        back_to: Some(item.back_to).filter(|version| *version > 0),
        notes: item.notes.clone(),
    }
}

fn step(step: Step) -> api::Step {
    match step {
        Step::Adopt => api::Step::Adopt,
        Step::Fill => api::Step::Fill,
        Step::Read => api::Step::Read,
        Step::Fence | Step::Retire | Step::Idle => api::Step::Idle,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use gramme_core::gossip::NodeFact;
    use serde_json::{Value, json};
    use std::collections::BTreeSet;
    use std::time::Duration;

    fn decree(version: u64) -> Decree {
        Decree { lineage: 0, version }
    }

    fn status() -> RingStatus {
        let fact = NodeFact {
            name: "n4".to_owned(),
            address: "h4:2".to_owned(),
            http: "h4:0".to_owned(),
            zone: "b".to_owned(),
            release: "0.1.0".to_owned(),
        };
        let progress = Progress { adopted: decree(5), ..Progress::at(decree(4)) };
        RingStatus {
            reads: (decree(4), LayoutHash(0xa4)),
            target: (decree(5), LayoutHash(0xa5)),
            head: (decree(5), LayoutHash(0xa5)),
            waiting: 0,
            step: Step::Fill,
            awaited: BTreeSet::from([NodeId(3)]),
            progress: vec![(NodeId(1), progress)],
            staged: vec![StagedItem {
                node: NodeId(3),
                name: "n3".to_owned(),
                description: "leaves".to_owned(),
                at_ms: 1000,
                by: "n1".to_owned(),
            }],
            joining: vec![NodeKnown { node: NodeId(4), fact, age: Duration::from_secs(2) }],
            leaving: vec![NodeId(9)],
            is_member: true,
            is_decommissioned: false,
            contradiction: None,
            history: vec![HistoryItem {
                new_n: None,
                decree: decree(4),
                hash: LayoutHash(0xa4),
                members: 3,
                added: vec!["n3".to_owned()],
                removed: Vec::new(),
                moved: 85,
                back_to: 0,
                notes: Vec::new(),
            }],
        }
    }

    #[test]
    fn a_ring_that_changes_tells_how_far_everyone_is_and_who_is_awaited() {
        let mut names = Names::default();
        names.add(NodeId(1), "n1", "h1:0");
        let body = json!(layouts(NodeId(1), "n1", &status(), names));
        assert_eq!(body["changing"], true);
        assert_eq!(body["step"], "fill");
        assert_eq!(
            body["reads"],
            json!({ "version": 4, "lineage": 0, "hash": "000000000000000000000000000000a4" })
        );
        assert_eq!(body["awaited"], json!([{ "node": "0000000000000003", "name": "n3" }]));
        assert_eq!(
            body["leaving"],
            json!([{ "node": "0000000000000009", "name": "0000000000000009", "http": null }])
        );
        assert_eq!(
            body["progress"],
            json!([{
                "node": "0000000000000001", "name": "n1", "http": "h1:0",
                "adopted": { "version": 5, "lineage": 0 }, "filled": { "version": 4, "lineage": 0 },
                "reads": { "version": 4, "lineage": 0 }, "emptied": { "version": 0, "lineage": 0 },
            }])
        );
        assert_eq!(
            body["staged"],
            json!([{ "node": "0000000000000003", "name": "n3", "what": "leaves", "at": "1970-01-01T00:00:01.000Z", "by": "n1" }])
        );
        assert_eq!(
            body["asking"],
            json!([{
                "node": "0000000000000004", "name": "n4", "peer": "h4:2", "http": "h4:0", "zone": "b",
                "release": "0.1.0", "said_ms_ago": 2000,
            }])
        );
        assert_eq!(body["contradiction"], Value::Null);
    }

    #[test]
    fn a_ring_at_rest_says_so() {
        let (at, awaited) = ((decree(4), LayoutHash(0xa4)), BTreeSet::new());
        let rest = RingStatus { reads: at, target: at, head: at, awaited, step: Step::Idle, ..status() };
        let body = json!(layouts(NodeId(1), "n1", &rest, Names::default()));
        assert_eq!((&body["changing"], &body["step"]), (&json!(false), &json!("rest")));
    }

    #[test]
    fn the_history_names_who_came_and_went() {
        let expected = json!({ "layouts": [{
            "version": 4, "lineage": 0, "hash": "000000000000000000000000000000a4", "members": 3,
            "came": ["n3"], "went": [], "moved": 85, "back_to": null,
        }] });
        assert_eq!(json!(history(&status())), expected);
    }
}

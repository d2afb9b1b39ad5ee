//! Tests the encoding of the messages of snapshots.

use crate::common::{assert_golden, damage};
use gramme_core::history::WriteHistory;
use gramme_core::{Incarnation, NodeId, PartitionId};
use gramme_wire::snapshot::{
    Cluster, Follow, Plan, Report, Role, SnapshotReply, SnapshotRequest, Step, StrictSource, ViewRange,
};
use gramme_wire::{Body, Message, PeerReply, PeerRequest};
use std::sync::Arc;

fn messages() -> Vec<(&'static str, Message)> {
    let request = |request| Body::from(PeerRequest::Snapshot(Box::new(request)));
    let reply = |reply| Body::from(PeerReply::Snapshot(Box::new(reply)));
    let step = |step| request(SnapshotRequest::Step(300, step));
    let (nodes, incarnation) = (vec![NodeId(1), NodeId(2)], Incarnation(6));
    let cluster = Arc::new(Cluster { nodes: nodes.clone(), groups: vec![incarnation] });
    let strict = StrictSource {
        bucket: "bank".into(),
        partition: PartitionId(0xf000),
        incarnation,
        node: nodes[1],
        index: 9,
    };
    let sources = vec![vec![(nodes[0], Role::CompleteHome), (nodes[1], Role::PartialHome)]];
    let plan = Plan { nodes, time_ms: 1_000, has_changes: true, sources, strict: vec![strict] };
    let range = ViewRange {
        snapshot: 300,
        role: Role::Fallback,
        prefix: "p".into(),
        after: Some("pa".into()),
        keys_max: 512,
    };
    let report = Report {
        partitions: vec![(PartitionId(3), Role::Fallback)],
        groups: vec![(incarnation, 9)],
        has_changes: true,
    };
    let mut history = WriteHistory::default();
    history.add_log(incarnation, 9);
    let bodies = [
        ("prepare", step(Step::Prepare(cluster.clone()))),
        ("hold", step(Step::Hold(cluster))),
        ("freeze", step(Step::Freeze(None))),
        ("freeze_for_follower", step(Step::Freeze(Some(Follow { follower: 5, since: Some(200) })))),
        ("release", step(Step::Release)),
        ("open", step(Step::Open(Arc::new(plan)))),
        ("renew", step(Step::Renew)),
        ("close", step(Step::Close)),
        ("records", request(SnapshotRequest::Records(range.clone(), None))),
        ("records_of_keys", request(SnapshotRequest::Records(range.clone(), Some(vec!["pb".into()])))),
        ("changed_keys", request(SnapshotRequest::ChangedKeys(range))),
        ("done", reply(SnapshotReply::Done(report))),
        ("declined", reply(SnapshotReply::Declined("is busy".into()))),
        ("keys", reply(SnapshotReply::Keys(vec!["pb".into()], true))),
        ("history", request(SnapshotRequest::History)),
        ("history_reply", reply(SnapshotReply::History(history))),
    ];
    let message =
        |body| Message { correlation: 7, partition: PartitionId(3), remaining_us: 1000, sent_ns: 9, body };
    bodies.map(|(name, body)| (name, message(body))).into()
}

#[test]
fn every_message_of_snapshots_keeps_its_bytes() {
    assert_golden("snapshots.txt", &messages());
}

#[test]
fn damaged_messages_of_snapshots() {
    damage(&messages());
}

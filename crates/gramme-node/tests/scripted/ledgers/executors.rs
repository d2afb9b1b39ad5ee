//! What an executor makes of the answers about its entries.

use super::*;
use crate::rounds::{find, granted, run};
use gramme_node::request::{Request, Response};
use gramme_wire::PeerReply;
use gramme_wire::snapshot::{Cluster, SnapshotReply, SnapshotRequest, Step};
use gramme_wire::transact::{EntryState, Grant, Granted, Ran, Read};

/// Runs a transaction whose primary gives these answers after this long. Then the second home gives `remembered`, if it is asked.
fn answered(harness: &Harness, ms: u64, answers: &[EntryState], remembered: EntryState) -> Response {
    let (primary, reply) =
        (harness.list[0], harness.request(Request::Run(Box::new(run(&["MSET", "a", "1", "b", "2"])))));
    let lock = |message| if let Transact::Lock(lock) = message { Some(lock) } else { None };
    let lock = find(&harness.take_sent(), lock).unwrap().1;
    let (value, changes, tag, clock, refusal, id) = Default::default();
    let grant = Grant { read: Read::Value, value, changes, tag, clock, refusal, id, lacks_majority: false };
    let keys = lock.keys.into_iter().map(|wanted| wanted.key);
    let granted = Granted { number: Some(7), ..granted(harness, lock.owner, keys, &grant) };
    exchange(harness, primary, Transact::Granted(granted));
    harness.pass_ms(ms);
    let answer = |from, state| {
        tell(
            harness,
            from,
            LedgerMessage::Answer { poll: lock.owner.round, states: vec![(PARTITION, state)] },
        )
    };
    let sent = Vec::from_iter(answers.iter().flat_map(|state| answer(primary, state.clone())));
    if sent.iter().any(|one| one.to == harness.list[1] && is_about_ledgers(one)) {
        answer(harness.list[1], remembered);
        harness.pass_ms(250);
    }
    reply.response()
}

/// Runs a transaction whose primary answers after this long that another node has finished it.
fn finished_after(harness: &Harness, ms: u64) -> Ran {
    let answers = [EntryState::Chosen, EntryState::Forgotten];
    let Response::Ran(ran) = answered(harness, ms, &answers, EntryState::Moved(None)) else {
        panic!("the transaction is committed")
    };
    *ran
}

/// Regression test: the client got `maybe_applied` after a single crash, although the previous primary knew the outcome.
#[test]
fn all_homes_are_asked_before_the_outcome_of_a_transaction_counts_as_unknown() {
    let is_in_doubt = |remembered| {
        let response = answered(&Harness::at_fallback(), 0, &[EntryState::Forgotten], remembered);
        format!("{response:?}").contains("MaybeApplied")
    };
    assert!(!is_in_doubt(EntryState::Applied(Ok(Vec::new()))));
    assert!(is_in_doubt(EntryState::Moved(None)));
}

/// Regression test: its receipts counted no synced copy, so every later WAITAOF of that connection timed out.
#[test]
fn a_transaction_that_another_node_has_finished_counts_as_synced() {
    let ran = finished_after(&Harness::at_fallback(), 0);
    assert!(matches!(ran.receipts[..], [receipt] if receipt.durable == 2), "{:?}", ran.receipts);
}

/// Regression test: a repeated question counted as a failover, so one slow transaction in 3 s prevented all backups.
#[test]
fn a_snapshot_can_follow_a_slow_transaction_at_once() {
    let harness = Harness::at_fallback();
    finished_after(&harness, 230);
    let cluster = Cluster { nodes: (1..=5).map(NodeId).collect(), groups: Vec::new() };
    let request = SnapshotRequest::Step(1, Step::Prepare(Arc::new(cluster)));
    harness.receive(harness.list[0], 1, 500_000, PeerRequest::Snapshot(Box::new(request)));
    let reply = harness.take_sent().into_iter().find_map(|sent| match sent.body {
        Body::Reply(PeerReply::Snapshot(reply)) => Some(*reply),
        _ => None,
    });
    assert!(matches!(reply, Some(SnapshotReply::Done(_))), "{reply:?}");
}

//! Tests the admin commands that stage, plan and commit a ring change, and the node's Paxos votes.

use super::*;
use gramme_core::gossip::NodeFact;
use gramme_node::request::AdminRequest;

pub(super) fn ballot(round: u64) -> Ballot {
    Ballot { round, node: NodeId(2), attempt: 7 }
}

pub(super) fn accept(layout: &Layout, round: u64) -> Ask {
    let proposal = Proposal { hash: layout.hash(), bytes: layout.encode().into() };
    Ask::Accept { decree: SECOND, parent: first().hash(), ballot: ballot(round), proposal }
}

pub(super) fn vote(harness: &Harness, ask: Ask) -> Option<Body> {
    harness.take_sent();
    harness.receive(harness.list[1], 73, 500_000, PeerRequest::Paxos(Box::new(ask)));
    harness.take_sent().into_iter().find(|sent| sent.correlation == 73).map(|sent| sent.body)
}

pub(super) fn vote_in(body: Option<Body>) -> Vote {
    match body {
        Some(Body::Reply(PeerReply::Paxos(reply))) => reply.vote,
        other => panic!("a vote was expected: {other:?}"),
    }
}

#[test]
fn a_member_votes_once_its_vote_is_durable_and_remembers_it() {
    let memory = MemoryEngine::new();
    let harness = Harness::open(0, memory.clone(), DataState::Complete);
    harness.world.disk.hold_commits(true);
    assert_eq!(vote(&harness, accept(&second().0, 5)), None, "a crash may still take it back");
    harness.world.disk.hold_commits(false);
    harness.world.run();
    let sent = harness.take_sent().into_iter().find(|sent| sent.correlation == 73).map(|sent| sent.body);
    assert_eq!(vote_in(sent), Vote::Accepted);
    let harness = Harness::reopened(&harness, memory);
    let prepare = |round| Ask::Prepare { decree: SECOND, parent: first().hash(), ballot: ballot(round) };
    assert_eq!(vote_in(vote(&harness, prepare(4))), Vote::Outbid(ballot(5)));
    match vote_in(vote(&harness, prepare(6))) {
        Vote::Promise(Some(accepted)) => assert_eq!(accepted.proposal.hash, second().0.hash()),
        other => panic!("it had accepted something: {other:?}"),
    }
}

/// An engine that has lost rows may return an older vote.
#[test]
fn a_member_whose_engine_has_lost_rows_does_not_vote() {
    let harness = Harness::at_home();
    harness.world.disk.lose_rows("a number");
    let harness = harness.restarted();
    assert!(matches!(vote(&harness, accept(&second().0, 5)), Some(Body::Reply(PeerReply::Refused { .. }))));
    let harness = harness.restarted();
    assert!(matches!(vote(&harness, accept(&second().0, 5)), Some(Body::Reply(PeerReply::Refused { .. }))));
}

#[test]
fn what_is_no_layout_is_not_voted_for() {
    let harness = Harness::at_home();
    let mut ask = accept(&second().0, 5);
    if let Ask::Accept { proposal, .. } = &mut ask {
        proposal.bytes = proposal.bytes.slice(1..);
    }
    assert!(matches!(vote(&harness, ask), Some(Body::Reply(PeerReply::Refused { .. }))));
}

pub(super) fn stage(harness: &Harness, wanted: ChangeRequest) -> Result<RingStatus, String> {
    let pending = harness.request(AdminRequest::Stage(wanted).into());
    harness.pass_ms(10);
    match pending.response() {
        Response::Ring(ring) => Ok(*ring),
        Response::Declined(reason) => Err(reason),
        other => panic!("{other:?}"),
    }
}

pub(super) fn leave(node: &str) -> ChangeRequest {
    ChangeRequest::Leave { node: node.to_string(), lost: false }
}

#[test]
fn what_cannot_be_staged_is_declined_in_a_sentence_and_changes_nothing() {
    let harness = Harness::at_home();
    let replace =
        |old: &str, new: &str| ChangeRequest::Replace { old: old.into(), new: new.into(), force: false };
    let join = |node: &str| ChangeRequest::Join { node: node.into(), weight: None, zone: None };
    for (wanted, expected) in [
        (leave("n9"), "no node is called n9: members are n1, n2, n3, n4, n5; no node is asking to join"),
        (replace("n2", "n9"), "n2 is up, and a node that is up need not be replaced"),
        (join("n2"), "n2 is already a member of this cluster"),
        (ChangeRequest::Leave { node: "n2".into(), lost: true }, "n2 is up, so it is not lost"),
        (ChangeRequest::Weight { node: "n2".into(), weight: 0 }, "cannot be 0"),
    ] {
        let reason = stage(&harness, wanted.clone()).expect_err("it cannot be");
        assert!(reason.contains(expected), "{wanted:?}: {reason}");
        assert!(ring(&harness).staged.is_empty());
    }
    stage(&harness, leave("n5")).expect("five are more than three");
    stage(&harness, leave("n4")).expect("four are more than three");
    let reason = stage(&harness, leave("n3")).expect_err("two cannot keep three copies");
    assert!(reason.contains("would leave 2 members"), "{reason}");
    assert_eq!(ring(&harness).staged.len(), 2);
}

#[test]
fn a_plan_that_has_changed_is_not_committed() {
    let harness = Harness::at_home();
    stage(&harness, leave("n5")).expect("staged");
    let Response::Planned(planned) = harness.request(AdminRequest::Plan.into()).response() else {
        panic!("a plan")
    };
    stage(&harness, leave("n4")).expect("staged");
    match harness.request(AdminRequest::Commit(planned.plan.hash()).into()).response() {
        Response::Declined(reason) => assert!(reason.contains("have changed since that plan"), "{reason}"),
        other => panic!("{other:?}"),
    }
    assert!(harness.take_kinds().iter().all(|sent| sent.1 != "paxos"), "nobody was asked");
}

#[test]
fn a_minority_commits_nothing_and_says_so() {
    let harness = Harness::at_home();
    stage(&harness, leave("n5")).expect("staged");
    let Response::Planned(planned) = harness.request(AdminRequest::Plan.into()).response() else {
        panic!("a plan")
    };
    harness.lose(&harness.others()[..3]);
    let commit = harness.request(AdminRequest::Commit(planned.plan.hash()).into());
    harness.pass_ms(9_000);
    match commit.response() {
        Response::Declined(reason) => {
            assert!(
                reason.contains("a ring change needs 3") && reason.contains("nothing was committed"),
                "{reason}"
            );
        }
        other => panic!("{other:?}"),
    }
    assert_eq!(ring(&harness).head.0, FIRST);
}

/// Makes the other members accept every proposal.
fn everybody_votes(harness: &Harness) {
    for _ in 0..10 {
        for sent in harness.take_sent() {
            let Body::Request(PeerRequest::Paxos(ask)) = &sent.body else { continue };
            let (decree, ballot, says) = match &**ask {
                Ask::Prepare { decree, ballot, .. } => (*decree, *ballot, Vote::Promise(None)),
                Ask::Accept { decree, ballot, .. } => (*decree, *ballot, Vote::Accepted),
            };
            let reply = gramme_core::paxos::Reply { decree, ballot, vote: says };
            harness.reply(&sent, PeerReply::Paxos(Box::new(reply)));
        }
        harness.pass_ms(20);
    }
}

/// Its machine died permanently while other nodes still had to fetch its data.
#[test]
fn a_removed_node_that_never_comes_back_is_given_up_without_a_plan() {
    let (_, leaving_home, _) = second();
    let harness = changing(0);
    let fact = NodeFact { name: "gone".to_string(), address: "gone:2".to_string(), ..NodeFact::default() };
    gossip(&harness, vec![fact.entry(leaving_home, Stamp::from_ms(WALL_MS), 7)]);
    harness.pass_ms(100);
    let lost = || ChangeRequest::Leave { node: "gone".to_string(), lost: true };
    assert!(stage(&harness, lost()).expect_err("it is up").contains("hands over its data automatically"));
    harness.lose(&[leaving_home]);
    let given_up = harness.request(AdminRequest::Stage(lost()).into());
    everybody_votes(&harness);
    assert!(matches!(given_up.response(), Response::Ring(_)));
    let ring = ring(&harness);
    assert_eq!(ring.head.0, Decree { lineage: 0, version: 3 });
    assert!(!ring.awaited.contains(&leaving_home) && !ring.leaving.contains(&leaving_home), "{ring:?}");
    assert!(stage(&harness, lost()).expect_err("once is enough").contains("no node waits for it"));
}

#[test]
fn a_majority_commits_and_everyone_is_told_with_the_proof() {
    let harness = Harness::at_home();
    stage(&harness, leave("n5")).expect("staged");
    let Response::Planned(planned) = harness.request(AdminRequest::Plan.into()).response() else {
        panic!("a plan")
    };
    harness.take_gossip();
    let commit = harness.request(AdminRequest::Commit(planned.plan.hash()).into());
    everybody_votes(&harness);
    let Response::Committed(committed) = commit.response() else { panic!("it is committed") };
    assert_eq!(committed.layouts.len(), planned.plan.chain().len());
    assert_eq!(ring(&harness).head, *committed.layouts.last().expect("one"));
    assert!(ring(&harness).staged.is_empty(), "what was wanted is done");
}

#[test]
fn two_layouts_under_one_number_stop_every_change() {
    let harness = Harness::at_home();
    gossip(&harness, vec![chosen(&second().0).entry()]);
    let mut staged = Staged::new();
    staged.stage(&first(), NodeId(1), Change::Weight(7), Stamp::from_ms(1), NodeId(1)).expect("staged");
    let other = plan(&first(), &staged).expect("a plan").chain()[0].clone();
    gossip(&harness, vec![chosen(&other).entry()]);
    harness.pass_ms(100);
    assert_eq!(ring(&harness).contradiction, Some(SECOND));
    let reason = stage(&harness, leave("n5")).expect_err("an alarm");
    assert!(reason.contains("two layouts are known"), "{reason}");
    let alarm = Probe::LayoutContradicted(SECOND);
    assert_eq!(harness.world.probed(alarm), 1);
    let again = harness.restarted();
    assert_eq!(ring(&again).contradiction, Some(SECOND));
    assert_eq!(again.world.probed(alarm), 1, "the next start tells of it as well");
}

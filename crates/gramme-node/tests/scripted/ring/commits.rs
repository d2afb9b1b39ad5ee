//! Tests the admin commands that stage, plan and commit a ring change, and the node's Paxos votes.

use super::*;
use gramme_core::gossip::NodeFact;

fn ballot(round: u64) -> Ballot {
    Ballot { round, node: NodeId(2), attempt: 7 }
}

fn accept(layout: &Layout, round: u64) -> Ask {
    let proposal = Proposal { hash: layout.hash(), bytes: layout.encode().into() };
    Ask::Accept { decree: SECOND, parent: first().hash(), ballot: ballot(round), proposal }
}

fn vote(story: &Story, ask: Ask) -> Option<Body> {
    story.heard();
    story.peer_says(story.list[1], 73, 500_000, PeerRequest::Paxos(Box::new(ask)));
    story.heard().into_iter().find(|said| said.correlation == 73).map(|said| said.body)
}

fn says(body: Option<Body>) -> Says {
    match body {
        Some(Body::Reply(PeerReply::Paxos(reply))) => reply.says,
        other => panic!("a vote was expected: {other:?}"),
    }
}

#[test]
fn a_member_votes_once_its_vote_is_durable_and_remembers_it() {
    let memory = MemoryEngine::new();
    let story = Story::open(0, memory.clone(), DataState::Complete);
    story.world.disk.hold_commits(true);
    assert_eq!(vote(&story, accept(&second().0, 5)), None, "a crash may still take it back");
    story.world.disk.hold_commits(false);
    story.world.run();
    let said = story.heard().into_iter().find(|said| said.correlation == 73).map(|said| said.body);
    assert_eq!(says(said), Says::Accepted);
    let story = Story::reopened(&story, memory);
    let prepare = |round| Ask::Prepare { decree: SECOND, parent: first().hash(), ballot: ballot(round) };
    assert_eq!(says(vote(&story, prepare(4))), Says::Outbid(ballot(5)));
    match says(vote(&story, prepare(6))) {
        Says::Promise(Some(accepted)) => assert_eq!(accepted.proposal.hash, second().0.hash()),
        other => panic!("it had accepted something: {other:?}"),
    }
}

/// An engine that has lost rows may return an older vote.
#[test]
fn a_member_whose_engine_has_lost_rows_does_not_vote() {
    let story = Story::at_home();
    story.world.disk.lose_rows("a number");
    let story = story.with_a_cold_cache();
    assert!(matches!(vote(&story, accept(&second().0, 5)), Some(Body::Reply(PeerReply::Refused { .. }))));
    let story = story.with_a_cold_cache();
    assert!(matches!(vote(&story, accept(&second().0, 5)), Some(Body::Reply(PeerReply::Refused { .. }))));
}

#[test]
fn what_is_no_layout_is_not_voted_for() {
    let story = Story::at_home();
    let mut ask = accept(&second().0, 5);
    if let Ask::Accept { proposal, .. } = &mut ask {
        proposal.bytes = proposal.bytes.slice(1..);
    }
    assert!(matches!(vote(&story, ask), Some(Body::Reply(PeerReply::Refused { .. }))));
}

fn stage(story: &Story, wanted: Wanted) -> Result<RingStatus, String> {
    let pending = story.asks(Request::Stage(wanted));
    story.pass_ms(10);
    match pending.response() {
        Response::Ring(ring) => Ok(*ring),
        Response::Declined(why) => Err(why),
        other => panic!("{other:?}"),
    }
}

fn leave(node: &str) -> Wanted {
    Wanted::Leave { node: node.to_string(), lost: false }
}

#[test]
fn what_cannot_be_staged_is_declined_in_a_sentence_and_changes_nothing() {
    let story = Story::at_home();
    let replace = |old: &str, new: &str| Wanted::Replace { old: old.into(), new: new.into(), force: false };
    let join = |node: &str| Wanted::Join { node: node.into(), weight: None, zone: None };
    for (wanted, says) in [
        (leave("n9"), "no node is called n9: members are n1, n2, n3, n4, n5; none asks to join"),
        (replace("n2", "n9"), "n2 is up, and a node that is up need not be replaced"),
        (join("n2"), "n2 is a member of this cluster already"),
        (Wanted::Leave { node: "n2".into(), lost: true }, "n2 is up, so it is not lost"),
        (Wanted::Weight { node: "n2".into(), weight: 0 }, "cannot be 0"),
    ] {
        let why = stage(&story, wanted.clone()).expect_err("it cannot be");
        assert!(why.contains(says), "{wanted:?}: {why}");
        assert!(ring(&story).staged.is_empty());
    }
    stage(&story, leave("n5")).expect("five are more than three");
    stage(&story, leave("n4")).expect("four are more than three");
    let why = stage(&story, leave("n3")).expect_err("two cannot keep three copies");
    assert!(why.contains("would leave 2 members"), "{why}");
    assert_eq!(ring(&story).staged.len(), 2);
}

#[test]
fn a_plan_that_has_changed_is_not_committed() {
    let story = Story::at_home();
    stage(&story, leave("n5")).expect("staged");
    let Response::Planned(planned) = story.asks(Request::Plan).response() else { panic!("a plan") };
    stage(&story, leave("n4")).expect("staged");
    match story.asks(Request::Commit(planned.plan.hash())).response() {
        Response::Declined(why) => assert!(why.contains("has changed since that plan"), "{why}"),
        other => panic!("{other:?}"),
    }
    assert!(story.heard_words().iter().all(|said| said.1 != "paxos"), "nobody was asked");
}

#[test]
fn a_minority_commits_nothing_and_says_so() {
    let story = Story::at_home();
    stage(&story, leave("n5")).expect("staged");
    let Response::Planned(planned) = story.asks(Request::Plan).response() else { panic!("a plan") };
    story.lose(&story.others()[..3]);
    let commit = story.asks(Request::Commit(planned.plan.hash()));
    story.pass_ms(9_000);
    match commit.response() {
        Response::Declined(why) => {
            assert!(why.contains("a ring change needs 3") && why.contains("nothing was committed"), "{why}");
        }
        other => panic!("{other:?}"),
    }
    assert_eq!(ring(&story).head.0, FIRST);
}

/// Makes the other members accept every proposal.
fn everybody_votes(story: &Story) {
    for _ in 0..10 {
        for said in story.heard() {
            let Body::Request(PeerRequest::Paxos(ask)) = &said.body else { continue };
            let (decree, ballot, says) = match &**ask {
                Ask::Prepare { decree, ballot, .. } => (*decree, *ballot, Says::Promise(None)),
                Ask::Accept { decree, ballot, .. } => (*decree, *ballot, Says::Accepted),
            };
            let reply = gramme_core::paxos::Reply { decree, ballot, says };
            story.answers(&said, PeerReply::Paxos(Box::new(reply)));
        }
        story.pass_ms(20);
    }
}

/// Its machine died permanently while other nodes still had to fetch its data.
#[test]
fn a_removed_node_that_never_comes_back_is_given_up_without_a_plan() {
    let (_, goes, _) = second();
    let story = changing(0);
    let fact = NodeFact { name: "gone".to_string(), address: "gone:2".to_string(), ..NodeFact::default() };
    tells(&story, vec![fact.entry(goes, Stamp::from_ms(WALL_MS), 7)]);
    story.pass_ms(100);
    let lost = || Wanted::Leave { node: "gone".to_string(), lost: true };
    assert!(stage(&story, lost()).expect_err("it is up").contains("hands over what it has by itself"));
    story.lose(&[goes]);
    let given_up = story.asks(Request::Stage(lost()));
    everybody_votes(&story);
    assert!(matches!(given_up.response(), Response::Ring(_)));
    let ring = ring(&story);
    assert_eq!(ring.head.0, Decree { lineage: 0, version: 3 });
    assert!(!ring.awaited.contains(&goes) && !ring.leaving.contains(&goes), "{ring:?}");
    assert!(stage(&story, lost()).expect_err("once is enough").contains("no node waits for it"));
}

#[test]
fn a_majority_commits_and_everyone_is_told_with_the_proof() {
    let story = Story::at_home();
    stage(&story, leave("n5")).expect("staged");
    let Response::Planned(planned) = story.asks(Request::Plan).response() else { panic!("a plan") };
    story.reconciled();
    let commit = story.asks(Request::Commit(planned.plan.hash()));
    everybody_votes(&story);
    let Response::Committed(committed) = commit.response() else { panic!("it is committed") };
    assert_eq!(committed.layouts.len(), planned.plan.chain().len());
    assert_eq!(ring(&story).head, *committed.layouts.last().expect("one"));
    assert!(ring(&story).staged.is_empty(), "what was wanted is done");
}

#[test]
fn two_layouts_under_one_number_stop_every_change() {
    let story = Story::at_home();
    tells(&story, vec![chosen(&second().0).entry()]);
    let mut staged = Staged::new();
    staged.stage(&first(), NodeId(1), Change::Weight(7), Stamp::from_ms(1), NodeId(1)).expect("staged");
    let other = plan(&first(), &staged).expect("a plan").chain()[0].clone();
    tells(&story, vec![chosen(&other).entry()]);
    story.pass_ms(100);
    assert_eq!(ring(&story).contradiction, Some(SECOND));
    let why = stage(&story, leave("n5")).expect_err("an alarm");
    assert!(why.contains("two layouts are known"), "{why}");
    let alarm = Probe::LayoutContradicted(SECOND);
    assert_eq!(story.world.probed(alarm), 1);
    let again = story.with_a_cold_cache();
    assert_eq!(ring(&again).contradiction, Some(SECOND));
    assert_eq!(again.world.probed(alarm), 1, "the next start tells of it as well");
}

//! Tests how a member that has lost its votes gets a new acceptor, and what the other members do for it.

use super::commits::{accept, ballot, leave, stage, vote, vote_in};
use super::*;
use gramme_core::paxos::{Acceptor, Reply, Settled};
use gramme_node::request::AdminRequest;

fn untouched() -> Acceptor {
    Acceptor::new(Settled { decree: FIRST, hash: first().hash() })
}

fn prepare(round: u64) -> Ask {
    Ask::Prepare { decree: SECOND, parent: first().hash(), ballot: ballot(round) }
}

/// Starts a member whose engine has lost rows.
fn abstaining() -> Harness {
    let harness = Harness::at_home();
    harness.world.disk.lose_rows("a number");
    harness.restarted()
}

fn can_vote(harness: &Harness) -> bool {
    matches!(vote(harness, prepare(0)), Some(Body::Reply(PeerReply::Paxos(_))))
}

/// Plays the other members for some seconds. They have these acceptors, or abstain if they have none.
fn play(harness: &Harness, seconds: u64, acceptors: &mut [Option<Acceptor>; 4]) {
    for _ in 0..seconds * 20 {
        for sent in harness.take_sent() {
            let index = harness.others().iter().position(|&id| id == sent.to).expect("a member");
            let reply = match (&sent.body, &mut acceptors[index]) {
                (Body::Request(PeerRequest::Acceptor), state) => {
                    PeerReply::Acceptor(Box::new(state.clone().unwrap_or_else(untouched)))
                }
                (Body::Request(PeerRequest::Paxos(ask)), Some(acceptor)) => {
                    PeerReply::Paxos(Box::new(acceptor.handle(ask).reply))
                }
                (Body::Request(PeerRequest::Paxos(_)), None) => refuse(Reason::Unavailable),
                _ => continue,
            };
            harness.reply(&sent, reply);
        }
        for peer in harness.others() {
            harness.receive(peer, 0, 1_000_000, PeerRequest::Ping);
        }
        harness.pass_ms(50);
    }
}

fn voters() -> [Option<Acceptor>; 4] {
    [(); 4].map(|()| Some(untouched()))
}

#[test]
fn if_all_members_answer_the_vote_returns_with_their_promises_and_without_a_layout() {
    let harness = abstaining();
    let mut promised = untouched();
    promised.handle(&prepare(5));
    play(&harness, 3, &mut [None, None, Some(promised), None]);
    assert_eq!(ring(&harness).head.0, FIRST);
    assert_eq!(vote_in(vote(&harness.restarted(), prepare(4))), Vote::Outbid(ballot(5)));
}

#[test]
fn a_proposal_that_may_have_been_chosen_is_completed_even_if_most_members_had_abstained() {
    let harness = abstaining();
    let mut accepted = untouched();
    accepted.handle(&accept(&second().0, 5));
    play(&harness, 3, &mut [Some(accepted), Some(untouched()), None, None]);
    assert_eq!(ring(&harness).head, (SECOND, second().0.hash()));
    assert!(!can_vote(&harness), "it may have voted on the next decree before its loss");
}

#[test]
fn with_a_member_down_a_layout_without_changes_brings_the_vote_back_and_keeps_staged_changes() {
    let harness = abstaining();
    harness.lose(&harness.others()[3..]);
    stage(&harness, leave("n5")).expect("staged");
    play(&harness, 3, &mut voters());
    assert!(!can_vote(&harness));
    play(&harness, 5, &mut voters());
    let ring = ring(&harness);
    assert_eq!((ring.head.0, ring.history[1].moved, ring.staged.len()), (SECOND, 0, 1));
    assert!(can_vote(&harness));
}

#[test]
fn a_member_keeps_abstaining_while_one_is_down_and_no_majority_can_vote() {
    let harness = abstaining();
    harness.lose(&harness.others()[3..]);
    let mut acceptors = [Some(untouched()), Some(untouched()), None, None];
    play(&harness, 10, &mut acceptors);
    assert!(!can_vote(&harness));

    stage(&harness, leave("n5")).expect("staged");
    let Response::Planned(planned) = harness.request(AdminRequest::Plan.into()).response() else {
        panic!("a plan")
    };
    let commit = harness.request(AdminRequest::Commit(planned.plan.hash()).into());
    play(&harness, 9, &mut acceptors);
    let Response::Declined(reason) = commit.response() else { panic!("two of five cannot commit") };
    let mut names = [harness.list[0], harness.others()[2]].map(|id| format!("n{}", id.0));
    names.sort();
    assert!(reason.contains(&format!("{} cannot vote yet", names.join(", "))), "{reason}");
}

#[test]
fn one_high_promise_does_not_block_a_commit_that_needs_every_voter() {
    let harness = Harness::at_home();
    stage(&harness, leave("n5")).expect("staged");
    let Response::Planned(planned) = harness.request(AdminRequest::Plan.into()).response() else {
        panic!("a plan")
    };
    let mut promised = untouched();
    promised.handle(&prepare(5));
    let commit = harness.request(AdminRequest::Commit(planned.plan.hash()).into());
    play(&harness, 1, &mut [Some(promised), Some(untouched()), None, None]);
    assert!(matches!(commit.response(), Response::Committed(_)));
}

#[test]
fn a_proposer_forgets_the_promise_of_a_member_that_has_lost_its_disk_since() {
    let harness = Harness::at_home();
    stage(&harness, leave("n5")).expect("staged");
    let Response::Planned(planned) = harness.request(AdminRequest::Plan.into()).response() else {
        panic!("a plan")
    };
    harness.take_sent();
    let _commit = harness.request(AdminRequest::Commit(planned.plan.hash()).into());
    let prepares = harness.take_sent();
    let promise = |sent: &Sent| {
        let Body::Request(PeerRequest::Paxos(ask)) = &sent.body else { panic!("{:?}", sent.body) };
        let reply: Reply = untouched().handle(ask).reply;
        harness.reply(sent, PeerReply::Paxos(Box::new(reply)));
    };
    promise(&prepares[0]);
    harness.receive(prepares[0].to, 9, 500_000, PeerRequest::Acceptor);
    promise(&prepares[1]);
    let asked = harness.take_sent().into_iter().filter_map(|sent| match sent.body {
        Body::Request(PeerRequest::Paxos(ask)) => Some(*ask),
        _ => None,
    });
    assert_eq!(asked.filter(|ask| matches!(ask, Ask::Prepare { .. })).count(), 4, "it starts a new round");
}

//! Tests the rules for broken links, deposed primaries and lost executors whose races are too narrow for random runs.

use crate::coalescing::{confirm_absence, primary};
use crate::ledgers::{is_about_ledgers, play_ledger};
use crate::rounds::{commit, exchange, find, granted_in, request_lock, round, run, wall_ms, wanted};
use crate::world::*;
use gramme_core::codec::encode_record;
use gramme_core::locks::{Address, Owner};
use gramme_core::terms::Term;
use gramme_core::{Context, NodeId, Outcome, Record, Stamp, lww};
use gramme_node::request::Request;
use gramme_wire::resp::Reply;
use gramme_wire::transact::{
    Claim, DoorCopy, End, FirstAttempt, Latest, Proposal, Ran, Read, Recover, Transact, Vote, Voter,
};
use gramme_wire::{Body, Failure, Op, PeerReply, PeerRequest, Reason, Relay, Relayed};
use std::sync::Arc;

pub(crate) fn has_sent(sent: &[Sent], is_wanted: impl Fn(&Transact) -> bool) -> bool {
    find(sent, |message| is_wanted(&message).then_some(())).is_some()
}

fn term_of(node: NodeId) -> Term {
    Term { number: 9, node, layout: 0 }
}

fn takeover(candidate: NodeId, lost: NodeId, waits_for_lost: bool) -> Transact {
    Transact::Recover(Recover {
        terms: vec![(PARTITION, term_of(candidate))],
        lost: vec![lost],
        waits_for_lost,
    })
}

#[test]
fn a_run_that_a_broken_link_has_swallowed_is_retransmitted_through_a_relay() {
    let harness = Harness::at_second_home();
    let (primary, me, relay) = (harness.list[0], harness.list[1], harness.list[2]);
    harness.world.frozen.borrow_mut().insert(primary);
    let _reply = harness.request(Request::Run(Box::new(run(&["INCR", "k"]))));
    let swallowed = harness.take_sent().remove(0).body;
    harness.pass_ms(160);
    assert!(harness.world.relays_asked.borrow().contains(&relay));
    harness.take_sent();
    let echo = Relay { from: primary, shard: 0, to: me, content: Relayed::Echo { boot: 1 } };
    harness.receive(relay, 0, 0, PeerRequest::Relay(Box::new(echo)));
    let Sent { to, body: Body::Request(PeerRequest::Relay(envelope)), .. } = harness.take_sent().remove(0)
    else {
        panic!("no envelope")
    };
    assert_eq!((to, envelope.to), (relay, primary));
    assert!(matches!(envelope.content, Relayed::Message(message) if message.body == swallowed));
}

#[test]
fn a_member_that_still_hears_the_primary_accepts_no_term_without_it() {
    let harness = Harness::at_fallback();
    let (primary, candidate) = (harness.list[0], harness.list[1]);
    let accepts = || {
        has_sent(&exchange(&harness, candidate, takeover(candidate, primary, true)), |message| {
            matches!(message, Transact::Recovered { .. })
        })
    };
    assert!(!accepts());
    harness.pass_ms(400);
    harness.world.frozen.borrow_mut().insert(primary);
    assert!(!accepts());
    harness.pass_ms(400);
    assert!(accepts());
}

#[test]
fn a_late_request_for_an_older_term_gets_no_reply_that_passes_for_an_empty_acceptance() {
    let harness = Harness::at_second_home();
    let candidate = harness.list[0];
    let reply_to = |number| {
        let terms = vec![(PARTITION, Term { number, ..term_of(candidate) })];
        let recover = Transact::Recover(Recover { terms, lost: Vec::new(), waits_for_lost: false });
        let terms =
            |message| if let Transact::Recovered { terms, .. } = message { Some(terms) } else { None };
        find(&exchange(&harness, candidate, recover), terms).unwrap().1
    };
    let acceptance = reply_to(9);
    assert!(acceptance[0].2.is_some(), "a home says which writes it has");
    assert_eq!(reply_to(8), acceptance);
}

#[test]
fn a_home_tells_a_deposed_primary_with_every_reply_until_it_has_resigned() {
    let harness = Harness::at_second_home();
    let (primary, candidate) = (harness.list[0], harness.list[2]);
    let check = || {
        harness.receive(primary, 1, 500_000, PeerRequest::Check { keys: vec![key("k")] });
        harness.take_kinds() == [(primary, "fenced")]
    };
    assert!(!check());
    exchange(&harness, candidate, takeover(candidate, primary, false));
    assert!(check() && check());
    exchange(&harness, primary, Transact::Resigned { terms: vec![(PARTITION, term_of(candidate))] });
    assert!(!check());
}

#[test]
fn a_deposed_primary_reports_no_success_although_a_quorum_has_its_write() {
    let harness = Harness::at_home();
    let owner = round(&harness);
    request_lock(&harness, owner, wanted(Read::Nothing, Latest::Unknown), Stamp(0));
    let sent = exchange(
        &harness,
        owner.executor.node,
        commit(&harness, harness.list[0], Stamp::from_ms(wall_ms(&harness))),
    );
    for merge in sent.iter().filter(|one| kind_of(&one.body) == "merge") {
        let terms = vec![(PARTITION, term_of(harness.list[1]))];
        harness.reply(merge, PeerReply::Fenced { shard: 0, terms, reply: Box::new(PeerReply::Merge) });
    }
    harness.pass_ms(1);
    let result =
        |message| if let Transact::Committed { mut results, .. } = message { results.pop() } else { None };
    let (_, (_, result)) = find(&harness.take_sent(), result).unwrap();
    assert_eq!(result.unwrap_err().outcome, Outcome::MaybeApplied);
}

#[test]
fn a_primary_starts_a_new_series_of_ids_once_another_may_have_used_one() {
    let series_continues_after = |end: fn(Owner) -> Transact| {
        let harness = Harness::at_home();
        let [first, second] = [1, 2].map(|number| {
            let owner = Owner {
                executor: Address { node: harness.list[1], shard: 0 },
                round: number,
                ..round(&harness)
            };
            let sent = request_lock(&harness, owner, wanted(Read::Value, Latest::Nothing), Stamp(0));
            exchange(&harness, owner.executor.node, end(owner));
            granted_in(&sent).unwrap().grants.remove(0).1.unwrap().id.unwrap().dot
        });
        first.incarnation == second.incarnation
    };
    assert!(series_continues_after(|owner| Transact::Release { owner }));
    assert!(!series_continues_after(|owner| Transact::Abandon { owner }));
}

/// The door accepts a proposal whose other voter is the last node. Returns the client's pending reply.
pub(crate) fn accept_proposal(harness: &Harness) -> Pending {
    harness.pass_ms(100);
    let (executor, other_door) = (harness.list[0], harness.list[4]);
    let reply = harness.request(Request::Run(Box::new(run(&["APPEND", "k", "v"]))));
    let (_, id) =
        find(
            &harness.take_sent(),
            |message| if let Transact::Run { id, .. } = message { Some(id) } else { None },
        )
        .unwrap();
    let Transact::Commit(mut commit) = commit(harness, executor, Stamp::from_ms(wall_ms(harness))) else {
        unreachable!()
    };
    commit.owner.executor.node = executor;
    let voters = [harness.list[3], other_door]
        .map(|node| Voter { address: Address { node, shard: 0 }, is_door: true })
        .into();
    let proposal = Arc::new(Proposal {
        commit,
        transaction: None,
        voters,
        unsynced_reads: Vec::new(),
        publishers: Vec::new(),
    });
    let runs = vec![(Claim { id, ticket: 1, taken: None }, Ran::new(vec![Reply::Integer(1)], End::Complete))];
    exchange(harness, executor, Transact::Propose { proposal, runs });
    reply
}

/// A door accepts a proposal, loses its executor, and gets this vote from the other door. Returns what it sends next.
fn after_vote(vote: Vote, memory_ms: u64) -> Vec<Sent> {
    let harness = Harness::at_fallback();
    let (_reply, other_door) = (accept_proposal(&harness), harness.list[4]);
    harness.lose(&harness.list[..1]);
    harness.pass_ms(100);
    let (_, poll) =
        find(
            &harness.take_sent(),
            |message| if let Transact::Poll { poll, .. } = message { Some(poll) } else { None },
        )
        .unwrap();
    exchange(&harness, other_door, Transact::Voted { poll, vote, memory_ms })
}

#[test]
fn a_door_finishes_a_proposal_or_resends_its_run_as_the_voters_decide() {
    let commits_and_reruns = |sent: Vec<Sent>| {
        (
            has_sent(&sent, |message| matches!(message, Transact::Commit(_))),
            has_sent(&sent, |message| matches!(message, Transact::Run { .. })),
        )
    };
    assert_eq!(commits_and_reruns(after_vote(Vote::Commit, 60_000)), (true, false));
    assert_eq!(commits_and_reruns(after_vote(Vote::Abort, 60_000)), (false, true));
    assert_eq!(
        commits_and_reruns(after_vote(Vote::Abort, 10)),
        (false, false),
        "that voter has restarted since"
    );
}

#[test]
fn a_door_on_the_majority_side_of_a_partition_does_not_wait_for_lost_voters() {
    let has_replied_without = |lost: &[usize]| {
        let harness = Harness::at_fallback();
        let reply = accept_proposal(&harness);
        harness.lose(&lost.iter().map(|&position| harness.list[position]).collect::<Vec<_>>());
        harness.pass_ms(100);
        !reply.is_pending()
    };
    assert!(has_replied_without(&[0, 4]));
    assert!(!has_replied_without(&[0, 1]), "the voter may still reply");
    assert!(!has_replied_without(&[0, 1, 4]), "it is the door that is cut off");
}

#[test]
fn an_executor_gives_a_run_back_only_once_a_voter_has_refused_its_proposal() {
    let harness = Harness::at_home();
    let door = harness.list[3];
    let request = Transact::Run {
        id: 1,
        queue: None,
        run: Arc::new(run(&["SET", "k", "v"])),
        door_copy: DoorCopy::UNKNOWN,
        first_attempt: FirstAttempt::NONE,
    };
    harness.receive(door, 1, 5_000_000, PeerRequest::Transact { shard: 0, message: Box::new(request) });
    harness.pass_ms(1);
    crate::rounds::accept_term(&harness, Stamp(0));
    harness.pass_ms(200);
    let (sent, has_ended) =
        (harness.take_sent(), |message: &Transact| matches!(message, Transact::Ran { .. }));
    assert!(!has_sent(&sent, has_ended));
    let (witness, poll) = find(&sent, |message| {
        if let Transact::Poll { poll, is_door: false, .. } = message { Some(poll) } else { None }
    })
    .unwrap();
    assert!(has_sent(
        &exchange(&harness, witness, Transact::Voted { poll, vote: Vote::Abort, memory_ms: 60_000 }),
        has_ended
    ));
}

#[test]
fn an_increment_counts_once_if_another_primarys_copy_overtakes_its_commit() {
    let harness = Harness::at_home();
    let (successor, stamp) = (harness.list[1], Stamp::from_ms(wall_ms(&harness)));
    let owner = Owner { executor: Address { node: successor, shard: 0 }, ..round(&harness) };
    let sent = request_lock(&harness, owner, wanted(Read::Value, Latest::Nothing), Stamp(0));
    let id = granted_in(&sent).unwrap().grants.remove(0).1.unwrap().id;

    let (stored, sibling) = (&Record::new(), foreign(7, 1, "").siblings()[0].clone());
    let write = lww::Write {
        stored,
        retention: Default::default(),
        now_ms: stamp.ms(),
        stamp,
        sibling,
        saw: Context::blind(),
    };
    let increment = lww::Operation::Add { by: 1, name: None, expiry: 0, sets_ttl: false };
    let (copy, _) = write.apply_as(increment, Some(id.unwrap().dot)).unwrap();
    harness.receive(successor, 1, 500_000, merge("k", encode_record(&Record::with_only(copy))));

    let Transact::Commit(mut commit) = commit(&harness, harness.list[0], stamp) else { unreachable!() };
    let change = Arc::make_mut(&mut commit.changes[0]);
    (commit.owner, change.id, change.put.op, change.put.context) =
        (owner, id, Op::add(1), Some(Context::blind()));
    let sent = exchange(&harness, successor, Transact::Commit(commit));
    assert_eq!(values_of(&record_in(sent.iter().find(|one| kind_of(&one.body) == "merge").unwrap())), ["1"]);
}

/// It used to remember the request ids of up to 32 of them, which made it six times as large.
#[test]
fn a_counter_does_not_grow_with_its_increments() {
    use gramme_wire::transact::{Command, Run};
    let harness = primary();
    let increment = |_| {
        let run = Run::pipeline(vec![Command::new(0, vec!["INCR".into(), "k".into()])]);
        let _reply = harness.request(Request::Run(Box::new(run)));
        let merges = confirm_absence(&harness, &harness.take_sent());
        merges.iter().for_each(|merge| harness.reply(merge, PeerReply::Merge));
        record_in(&merges[0])
    };
    let records = Vec::from_iter((0..40).map(increment));
    assert_eq!(values_of(&records[39]), ["40"]);
    assert!(encode_record(&records[39]).len() <= encode_record(&records[1]).len() + 4);
}

#[test]
fn the_refusal_of_one_ticket_frees_no_other_claim_and_bars_its_own() {
    let harness = Harness::at_fallback();
    let _reply = harness.request(Request::Run(Box::new(run(&["APPEND", "k", "v"]))));
    let (executor, id) =
        find(
            &harness.take_sent(),
            |message| if let Transact::Run { id, .. } = message { Some(id) } else { None },
        )
        .unwrap();
    let refuse = |ticket| {
        let result = Err(Box::new(Failure::not_applied(Reason::Locked)));
        exchange(&harness, executor, Transact::Ran { id, ticket, result })
    };
    let is_granted = |ticket| {
        let sent = exchange(
            &harness,
            executor,
            Transact::Claim { round: 1, claims: vec![Claim { id, ticket, taken: None }] },
        );
        has_sent(&sent, |message| *message == Transact::Claimed { round: 1, tickets: vec![(ticket, true)] })
    };
    refuse(1);
    assert!(!is_granted(1) && is_granted(2));
    refuse(3);
    assert!(!is_granted(4));
}

#[test]
fn a_run_that_is_resent_while_it_waits_runs_once() {
    let harness = Harness::at_home();
    let (door, request) = (
        harness.list[3],
        Transact::Run {
            id: 1,
            queue: None,
            run: Arc::new(run(&["SET", "k", "v"])),
            door_copy: DoorCopy::UNKNOWN,
            first_attempt: FirstAttempt::NONE,
        },
    );
    for correlation in [1, 2] {
        harness.receive(
            door,
            correlation,
            5_000_000,
            PeerRequest::Transact { shard: 0, message: Box::new(request.clone()) },
        );
    }
    harness.pass_ms(1);
    let mut sent = crate::rounds::accept_term(&harness, Stamp(0));
    harness.pass_ms(1);
    sent.extend(harness.take_sent());
    let consent = |message| match message {
        Transact::Propose { proposal, runs } => Some(Transact::Claimed {
            round: proposal.commit.owner.round,
            tickets: vec![(runs[0].0.ticket, true)],
        }),
        _ => None,
    };
    let sent = exchange(&harness, door, find(&sent, consent).unwrap().1);
    assert!(sent.iter().any(|one| kind_of(&one.body) == "merge") && find(&sent, consent).is_none());
}

#[test]
fn an_executor_proposes_nothing_to_a_door_that_it_has_lost() {
    let harness = Harness::at_home();
    let (door, run) = (harness.list[3], Arc::new(run(&["SET", "k", "v"])));
    let request = Transact::Run {
        id: 1,
        queue: None,
        run,
        door_copy: DoorCopy::UNKNOWN,
        first_attempt: FirstAttempt::NONE,
    };
    harness.receive(door, 1, 5_000_000, PeerRequest::Transact { shard: 0, message: Box::new(request) });
    harness.pass_ms(1);
    harness.world.frozen.borrow_mut().insert(door);
    harness.pass_ms(400);
    let mut sent = Vec::new();
    for _ in 0..5 {
        let recover = |message| if let Transact::Recover(recover) = message { Some(recover) } else { None };
        sent.reverse();
        if let Some((_, Recover { terms, .. })) = find(&sent, recover) {
            let accepted =
                Transact::Recovered { clock: Stamp(0), terms: vec![(PARTITION, terms[0].1, None)] };
            let members = harness.others().into_iter().filter(|&member| member != door);
            members.for_each(|member| sent.extend(exchange(&harness, member, accepted.clone())));
        }
        sent.retain(|one| one.to != door || !is_about_ledgers(one));
        sent = play_ledger(&harness, sent);
        harness.pass_ms(20);
        sent.extend(harness.take_sent());
    }
    assert!(has_sent(&sent, |message| matches!(message, Transact::Ran { result: Err(_), .. })));
    assert!(!has_sent(&sent, |message| matches!(message, Transact::Propose { .. })));
}

/// Regression test: a removed node that was still handing over got no echo, so it never left its relay, which delivered nothing either.
#[test]
fn a_node_outside_the_ring_gets_an_echo_only_on_its_own_connection() {
    let (harness, outsider) = (Harness::at_home(), NodeId(999));
    let gets_echo = |hop| {
        let content = Relayed::Probe { is_suspicious: false };
        let probe = Relay { from: outsider, shard: 0, to: harness.list[0], content };
        harness.receive(hop, 0, 0, PeerRequest::Relay(Box::new(probe)));
        harness.take_kinds().contains(&(hop, "relay"))
    };
    assert!(gets_echo(outsider) && !gets_echo(harness.list[1]));
}

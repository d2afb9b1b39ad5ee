//! Tests how a home is refilled after data loss.

use super::*;

/// Replies to a refill's pull with everything that the peer has.
pub(super) fn serve_refill(harness: &Harness, pull: &Sent, pulled: Vec<Pulled>, frontier: Frontier) {
    let sender_seen = Some(Box::new(up_to(1)));
    let body = PeerReply::Pull(PullPage {
        session: 4,
        pulled,
        next: None,
        sender_seen,
        frontier,
        generation: generation(5),
        unreadable: 0,
        purge: None,
        is_sender_idle: false,
        has_same_root: false,
    });
    harness.reply(pull, body);
}

/// Replies to surveys that no incarnation has ended, and returns the full pulls that the node then starts.
pub(super) fn full_pulls(harness: &Harness) -> Vec<Sent> {
    let mut sent = harness.take_sent();
    for asked in sent.iter().filter(|sent| kind_of(&sent.body) == "survey") {
        harness.reply(asked, nothing_ended());
    }
    sent.extend(harness.take_sent());
    sent.into_iter()
        .filter(|sent| matches!(sent.body, Body::Request(PeerRequest::Pull { full: true, .. })))
        .collect()
}

/// Returns the next full pull. A partition is pulled from one home at a time.
pub(super) fn next_pull(harness: &Harness) -> Sent {
    let mut pulls = full_pulls(harness);
    assert_eq!(pulls.len(), 1, "{pulls:?}");
    pulls.remove(0)
}

/// Replies to the full pulls from both other homes in the same way.
fn serve_both(harness: &Harness, pulled: &[Pulled], frontier: &Frontier) {
    for _ in 0..2 {
        serve_refill(harness, &next_pull(harness), pulled.to_vec(), frontier.clone());
    }
}

fn nothing_ended() -> PeerReply {
    PeerReply::Survey { home: Some(generation(5)), live: None, seen: Seen::new(), ends: Closed::new() }
}

/// Regression test: only the lost disk knew of a hint, so the homes reclaimed a tombstone, and the hint revived its value.
#[test]
fn a_home_that_has_lost_data_makes_tombstones_wait_for_all_fallbacks() {
    let harness = Harness::at_home();
    assert!(!harness.compared().awaits_handoff);
    let (generation, bases) = (harness.seen().0.number, Frontier::from_bases([(Incarnation(9), 100)]));
    digest_round(&harness, 1, up_to(1), Some(Remembered { generation, bases }));
    serve_both(&harness, &[], &Frontier::none());
    assert!(harness.seen().0.complete && harness.compared().awaits_handoff);
}

#[test]
fn a_home_of_which_others_remember_more_begins_a_new_generation_and_is_refilled_by_all_of_them() {
    let harness = Harness::at_home();
    let mine = foreign(8, 1, "only here");
    let merge = merge("mine", encode_record(&mine));
    harness.receive(harness.list[1], 5, 500_000, merge);
    let (before, _) = harness.seen();
    assert!(harness.peer_read("k").0);
    let bases = Frontier::from_bases([(Incarnation(9), 100)]);
    digest_round(&harness, 1, up_to(1), Some(Remembered { generation: before.number, bases }));
    let first = next_pull(&harness);
    let (after, seen) = harness.seen();
    assert!(after.number > before.number && !after.complete && seen.is_empty());
    assert_eq!(harness.peer_read("mine"), (false, mine), "it stays, as the word of a stranger");

    let value = foreign(9, 1, "theirs");
    serve_refill(&harness, &first, vec![pulled_record("k", &value)], Frontier::none());
    let second = next_pull(&harness);
    assert_eq!([first.to, second.to], harness.list[1..3]);
    assert_eq!(harness.peer_read("k"), (false, value), "one of two is not enough");
    assert_eq!(harness.node.status().refilling[0].from, harness.list[2..3]);
    serve_refill(&harness, &second, vec![], Frontier::none());
    assert!(harness.peer_read("none").0);
    assert!(harness.node.status().refilling.is_empty());
    let (refilled, seen) = harness.seen();
    assert_eq!((refilled.number, refilled.complete), (after.number, true));
    assert!(seen.has(gramme_core::Dot::new(Incarnation(8), 1)), "what it alone had is offered to the others");
}

#[test]
fn a_home_that_has_pulled_every_other_one_whole_waits_for_nobodys_word_any_more() {
    let harness = Harness::unverified(MemoryEngine::new());
    let began = harness.world.now_ms();
    let generation = harness.seen().0.number + 1_000;
    harness.post(Event::PeerUp(harness.list[1]));
    let digests = harness.digests_to(harness.list[1]).expect("at once");
    let remembered = Some(Remembered { generation, bases: Frontier::none() });
    harness.reply(&digests, difference_reply(&digests, up_to(1), remembered));
    serve_both(&harness, &[], &Frontier::none());
    assert!(harness.seen().0.complete);
    assert!(harness.world.now_ms() < began + CHECK_MS, "it has not waited");
    assert!(harness.peer_read("k").0);
}

/// Pulls that followed an earlier loss do not count for this one.
#[test]
fn a_loss_that_a_full_disk_cannot_store_is_refilled_by_every_home_all_the_same() {
    let harness = Harness::at_home();
    harness.post(Event::Fact(Fact::Directory(DataState::Refilling)));
    harness.pass_ms(100);
    serve_both(&harness, &[], &Frontier::none());
    assert!(harness.node.status().refilling.is_empty());
    harness.post(Event::Fact(Fact::Directory(DataState::Complete)));

    harness.world.disk.fill(true);
    harness.receive(harness.list[1], 5, 500_000, merge("k", encode_record(&foreign(9, 1, "v"))));
    assert!(harness.node.status().full);
    harness.post(Event::Fact(Fact::Directory(DataState::Refilling)));
    assert_eq!(harness.node.status().refilling[0].from, harness.list[1..3]);
}

/// Regression test: the home considered itself complete, and replied "not found" for a record that its disk had briefly refused.
#[test]
fn a_refill_begins_again_if_this_homes_own_disk_has_refused_a_record() {
    let harness = Harness::at_home();
    let generation = harness.seen().0.number + 1_000;
    digest_round(&harness, 1, up_to(1), Some(Remembered { generation, bases: Frontier::none() }));
    let theirs = [pulled_record("theirs", &foreign(9, 1, "theirs"))];
    harness.world.disk.break_reads(Some(EngineError::Io("input/output error".to_string())));
    serve_both(&harness, &theirs, &Frontier::none());
    harness.world.disk.break_reads(None);
    assert!(!harness.peer_read("theirs").0, "its \"not found\" does not count yet");
    assert_eq!(harness.node.status().refilling[0].from, harness.list[1..3]);
}

/// Regression test: the refill's scans skipped the damaged row, but the cache still had it.
#[test]
fn a_refilled_home_does_not_show_the_old_value_of_a_row_that_is_damaged_on_its_disk() {
    let harness = Harness::at_home();
    let overwritten = merge("overwritten", encode_record(&foreign(9, 1, "old")));
    harness.receive(harness.list[1], 5, 500_000, overwritten);
    assert_eq!(values_of(&harness.peer_read("overwritten").1), ["old"]);
    harness.world.disk.corrupt("overwritten");

    let generation = harness.seen().0.number + 1_000;
    digest_round(&harness, 1, up_to(1), Some(Remembered { generation, bases: Frontier::none() }));
    serve_both(&harness, &[], &Frontier::from_bases([(Incarnation(9), 2)]));
    harness.take_sent();
    harness.receive(harness.list[1], 6, 500_000, PeerRequest::read(key("overwritten")));
    let reply = only(&harness, "refused").body;
    assert!(
        matches!(reply, Body::Reply(PeerReply::Refused { .. })),
        "it has to be repaired first: {reply:?}"
    );
}

/// The session scans the engine for records that its source lacks, and this record is not in the engine yet.
#[test]
fn what_came_late_just_before_a_session_is_judged_by_it_though_it_is_not_durable_yet() {
    let harness = Harness::at_home();
    let generation = harness.seen().0.number + 1_000;
    digest_round(&harness, 1, up_to(1), Some(Remembered { generation, bases: Frontier::none() }));
    let pulls = full_pulls(&harness);
    let overwritten = encode_record(&foreign(9, 1, "overwritten and reclaimed"));
    harness.world.disk.hold_commits(true);
    // One batch is being committed, so further writes wait in memory.
    harness.receive(harness.list[1], 5, 500_000, merge("busy", encode_record(&foreign(8, 1, "v"))));
    harness.receive(harness.list[1], 6, 500_000, merge("k", overwritten));
    let all_have_seen = Frontier::from_bases([(Incarnation(9), 100)]);
    serve_refill(&harness, &pulls[0], vec![], all_have_seen.clone());
    harness.world.disk.hold_commits(false);
    harness.world.run();
    serve_refill(&harness, &next_pull(&harness), vec![], all_have_seen);
    assert_eq!(harness.peer_read("k"), (true, Record::new()));
}

#[test]
fn a_restart_in_the_middle_goes_on_with_the_nodes_that_are_missing() {
    let memory = MemoryEngine::new();
    let harness = Harness::open(0, memory.clone(), DataState::Complete);
    let (before, _) = harness.seen();
    let remembered = Remembered { generation: before.number + 1_000, bases: Frontier::none() };
    digest_round(&harness, 1, up_to(1), Some(remembered));
    let pulls = full_pulls(&harness);
    serve_refill(&harness, &pulls[0], vec![], Frontier::none());
    let generation = harness.seen().0;
    assert!(generation.number > before.number + 1_000, "greater than any that is remembered");

    let harness = Harness::reopened(&harness, memory.clone());
    assert_eq!(harness.seen().0, generation, "a generation goes on over restarts");
    assert_eq!(harness.node.status().refilling[0].from, harness.list[2..3]);
    // The missing home is asked again, whether or not it has already been asked without a reply.
    harness.pass_ms(SURVEY_MS);
    harness.take_sent();
    let mut pulls = Vec::new();
    while pulls.is_empty() && harness.world.now_ms() < 5 * SURVEY_MS {
        harness.pass_ms(EXCHANGE_MS / 4);
        pulls = full_pulls(&harness);
    }
    assert!(pulls.iter().all(|sent| sent.to == harness.list[2]), "{pulls:?}");
    serve_refill(&harness, pulls.last().expect("again"), vec![], Frontier::none());
    assert!(harness.seen().0.complete);
    let harness = Harness::reopened(&harness, memory);
    assert_eq!(harness.seen().0, Generation { complete: true, ..generation }, "durably");
}

#[test]
fn a_refill_drops_what_a_member_has_reclaimed_and_keeps_what_it_cannot_know() {
    let harness = Harness::at_home();
    for (name, n) in [("gone", 1), ("kept", 7)] {
        let record = encode_record(&foreign(9, n, name));
        let merge = merge(name, record);
        harness.receive(harness.list[1], n, 500_000, merge);
    }
    harness.take_sent();
    harness.post(Event::Fact(Fact::Directory(DataState::Refilling)));
    harness.pass_ms(100);
    let pulls = full_pulls(&harness);
    let frontier = Frontier::from_bases([(Incarnation(9), 5)]);
    serve_refill(&harness, &pulls[0], vec![], frontier);
    assert!(harness.peer_read("gone").1.is_empty(), "everyone has seen it overwritten");
    assert_eq!(values_of(&harness.peer_read("kept").1), ["kept"], "nobody can have reclaimed that");
}

#[test]
fn what_is_late_for_a_member_is_not_taken_while_that_refills_a_home() {
    let harness = Harness::at_home();
    harness.post(Event::Fact(Fact::Directory(DataState::Refilling)));
    harness.pass_ms(100);
    let pulls = full_pulls(&harness);
    let frontier = Frontier::from_bases([(Incarnation(9), 5)]);
    let page = |pulled: Vec<Pulled>, next: Option<&str>| {
        PeerReply::Pull(PullPage {
            session: 4,
            pulled,
            next: next.map(key),
            sender_seen: next.is_some().then(|| Box::new(up_to(1))),
            frontier: frontier.clone(),
            generation: generation(5),
            unreadable: 0,
            purge: None,
            is_sender_idle: false,
            has_same_root: false,
        })
    };
    let alive = Pulled { key: key("alive"), record: encode_record(&foreign(9, 2, "alive")) };
    harness.reply(&pulls[0], page(vec![alive], Some("m")));
    let more = harness
        .take_sent()
        .into_iter()
        .find(|sent| matches!(sent.body, Body::Request(PeerRequest::PullMore { .. })));

    // The page with that key has already passed, and the frontier arrives only with the last page.
    for (name, n) in [("gone", 1), ("new", 7)] {
        harness.receive(harness.list[2], n, 500_000, merge(name, encode_record(&foreign(9, n, name))));
    }
    assert!(harness.peer_read("gone").1.is_empty(), "everyone has seen it overwritten");
    assert_eq!(values_of(&harness.peer_read("new").1), ["new"], "nobody can have reclaimed that");
    harness.reply(&more.expect("it asks for the rest"), page(vec![], None));
    assert_eq!(values_of(&harness.peer_read("alive").1), ["alive"]);
    assert!(harness.peer_read("gone").1.is_empty());
}

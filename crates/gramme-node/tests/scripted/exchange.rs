//! Tests anti-entropy and refill: homes compare seen clocks, pull what they lack, and are refilled after data loss.

use crate::world::*;
use bytes::Bytes;
use gramme_core::closed::Closed;
use gramme_core::codec::{decode_record, encode_record};
use gramme_core::limits::{CHECK_MS, EXCHANGE_MS, PULL_LEASE_MS, PULL_PAGE_RECORDS_MAX, SURVEY_MS};
use gramme_core::seen::SeenRow;
use gramme_core::{Frontier, Incarnation, Record, Seen};
use gramme_node::rows::{KIND_SEEN, seen_row};
use gramme_node::{DataState, Event, Fact, Probe};
use gramme_storage::memory::MemoryEngine;
use gramme_storage::{Batch, Engine, EngineError};
use gramme_wire::{
    Body, Compared, Difference, Generation, PeerReply, PeerRequest, PullPage, PullSource, Pulled, Remembered,
};

/// A seen clock with the dots of incarnation 9 up to `n`.
fn up_to(n: u64) -> Seen {
    let mut seen = Seen::new();
    seen.set_row(Incarnation(9), SeenRow::from_ranges([(0, n)]));
    seen
}

fn generation(number: u64) -> Generation {
    Generation { number, complete: true }
}

/// Builds a peer's reply to digests, with its own seen clock and what it remembers of the node's.
fn difference_reply(sent: &Sent, seen: Seen, remembered: Option<Remembered>) -> PeerReply {
    let Body::Request(PeerRequest::Digests { digests }) = &sent.body else {
        panic!("digests were expected: {sent:?}")
    };
    let difference = Some(Difference { seen, closed: 0, remembered });
    PeerReply::Digests {
        compared: vec![Compared { partition: digests[0].partition, generation: generation(5), difference }],
    }
}

fn pulled_record(name: &str, record: &Record) -> Pulled {
    Pulled { key: key(name), record: encode_record(record) }
}

fn page(pulled: Vec<Pulled>, next: Option<&str>, sender_seen: Option<Seen>) -> PeerReply {
    let (sender_seen, next) = (sender_seen.map(Box::new), next.map(key));
    PeerReply::Pull(PullPage {
        session: 4,
        pulled,
        next,
        sender_seen,
        frontier: Frontier::none(),
        generation: generation(5),
        unreadable: 0,
    })
}

/// Returns the only sent message of this kind.
fn only(harness: &Harness, kind: &str) -> Sent {
    let mut sent: Vec<Sent> =
        harness.take_sent().into_iter().filter(|sent| kind_of(&sent.body) == kind).collect();
    assert_eq!(sent.len(), 1, "one {kind} was expected: {sent:?}");
    sent.remove(0)
}

fn start_pull(peer: usize, seen: Seen, full: bool, source: PullSource, harness: &Harness) -> Body {
    harness.receive(
        harness.list[peer],
        50,
        500_000,
        PeerRequest::Pull { generation: generation(5), seen, source, full },
    );
    only(harness, "pull reply").body
}

fn keys_of(body: &Body) -> (Vec<String>, Option<String>) {
    let Body::Reply(PeerReply::Pull(PullPage { pulled, next, .. })) = body else {
        panic!("a page was expected: {body:?}")
    };
    let name = |key: &gramme_core::Key| String::from_utf8_lossy(key.key()).into_owned();
    (pulled.iter().map(|one| name(&one.key)).collect(), next.as_ref().map(name))
}

/// Runs one round of digests, to which the peer replies with `seen` and `remembered`.
fn digest_round(harness: &Harness, peer: usize, seen: Seen, remembered: Option<Remembered>) {
    harness.digests_to(harness.list[peer]);
    harness.pass_ms(EXCHANGE_MS * 5 / 4);
    let digests = harness.digests_to(harness.list[peer]).expect("every few seconds");
    harness.reply(&digests, difference_reply(&digests, seen, remembered));
}

#[test]
fn what_was_missing_a_round_ago_and_still_is_gets_pulled_and_is_seen_once_all_of_it_is_there() {
    let harness = Harness::at_home();
    digest_round(&harness, 1, up_to(3), None);
    assert!(!harness.take_kinds().iter().any(|sent| sent.1 == "pull"), "it may be on its way");
    assert_eq!(harness.node.status().behind[0].unseen, 3);
    digest_round(&harness, 1, up_to(3), None);
    let pull = only(&harness, "pull");
    let Body::Request(PeerRequest::Pull { full, source: of, .. }) = pull.body else { panic!("{pull:?}") };
    assert_eq!((pull.to, full, of), (harness.list[1], false, PullSource::Home));

    // The second write of incarnation 9 was overwritten by the third.
    let (first, third) = (foreign(9, 1, "one"), foreign(9, 3, "three"));
    harness.reply(&pull, page(vec![pulled_record("a", &first)], Some("a"), Some(up_to(3))));
    let more = only(&harness, "pull more");
    assert_eq!(harness.seen().1, up_to(1), "a session that may break proves nothing yet");
    harness.reply(&more, page(vec![pulled_record("b", &third)], None, None));
    assert_eq!(harness.seen().1, up_to(3));
    assert_eq!(values_of(&harness.peer_read("b").1), ["three"]);
    assert!(harness.node.status().behind.is_empty());
}

#[test]
fn a_session_that_breaks_keeps_its_records_and_claims_nothing() {
    let harness = Harness::at_home();
    digest_round(&harness, 1, up_to(3), None);
    digest_round(&harness, 1, up_to(3), None);
    let pull = only(&harness, "pull");
    harness.reply(&pull, page(vec![pulled_record("a", &foreign(9, 1, "one"))], Some("a"), Some(up_to(3))));
    harness.post(Event::PeerDown(harness.list[1]));
    harness.take_sent();
    assert_eq!(harness.seen().1, up_to(1));
    assert_eq!(values_of(&harness.peer_read("a").1), ["one"]);

    harness.post(Event::PeerUp(harness.list[1]));
    let digests = harness.digests_to(harness.list[1]).expect("at once, when a connection stands");
    harness.reply(&digests, difference_reply(&digests, up_to(3), None));
    let again = only(&harness, "pull");
    harness.reply(&again, page(vec![pulled_record("b", &foreign(9, 3, "three"))], None, Some(up_to(3))));
    assert_eq!(harness.seen().1, up_to(3));
}

#[test]
fn a_broken_record_stops_no_session_and_nothing_of_it_is_claimed() {
    let harness = Harness::at_home();
    digest_round(&harness, 1, up_to(4), None);
    digest_round(&harness, 1, up_to(4), None);
    let pull = only(&harness, "pull");
    let mut broken = foreign(9, 2, "two");
    broken = broken.without_values();
    let pulled = vec![
        pulled_record("a", &foreign(9, 1, "one")),
        pulled_record("b", &broken),
        pulled_record("c", &foreign(9, 4, "four")),
    ];
    harness.reply(&pull, page(pulled, None, Some(up_to(4))));
    let seen = harness.seen().1;
    assert_eq!(seen.row(Incarnation(9)).map(SeenRow::ranges), Some(&[(0, 1), (2, 4)][..]));
    assert_eq!(values_of(&harness.peer_read("c").1), ["four"]);
    assert!(harness.peer_read("b").1.is_empty());
}

#[test]
fn a_record_of_which_nothing_can_be_read_leaves_the_whole_session_unclaimed() {
    let harness = Harness::at_home();
    digest_round(&harness, 1, up_to(2), None);
    digest_round(&harness, 1, up_to(2), None);
    let pull = only(&harness, "pull");
    let garbled = Pulled { key: key("b"), record: Bytes::from_static(b"nonsense") };
    harness
        .reply(&pull, page(vec![pulled_record("a", &foreign(9, 1, "one")), garbled], None, Some(up_to(2))));
    assert_eq!(harness.seen().1, up_to(1));
}

#[test]
fn the_sender_says_what_it_had_seen_once_that_is_durable_and_sends_what_was_not() {
    let harness = Harness::at_home();
    for (name, n) in [("a", 1), ("b", 2), ("c", 3)] {
        let record = encode_record(&foreign(9, n, "v"));
        let merge = merge(name, record);
        if n == 3 {
            harness.world.disk.hold_commits(true);
        }
        harness.receive(harness.list[1], n, 500_000, merge);
    }
    harness.take_sent();
    let pull = PeerRequest::Pull {
        generation: generation(5),
        seen: up_to(1),
        source: PullSource::Home,
        full: false,
    };
    harness.receive(harness.list[1], 50, 500_000, pull);
    assert!(harness.take_sent().is_empty(), "a crash could still take the third back");
    harness.world.disk.hold_commits(false);
    harness.world.run();
    let reply = only_body(&harness, "pull reply");
    let Body::Reply(PeerReply::Pull(PullPage { sender_seen, .. })) = &reply else { panic!("{reply:?}") };
    assert_eq!(sender_seen.as_deref(), Some(&up_to(3)));
    assert_eq!(keys_of(&reply), (vec!["b".to_string(), "c".to_string()], None));
    assert!(harness.world.probes.borrow().contains(&Probe::PullServedByKeys));

    let all = start_pull(2, Seen::new(), true, PullSource::Home, &harness);
    assert_eq!(keys_of(&all).0, ["a", "b", "c"], "a full session skips nothing");
}

fn only_body(harness: &Harness, kind: &str) -> Body {
    let mut sent: Vec<Sent> =
        harness.take_sent().into_iter().filter(|sent| kind_of(&sent.body) == kind).collect();
    assert_eq!(sent.len(), 1, "{sent:?}");
    sent.remove(0).body
}

#[test]
fn pages_follow_one_another_and_a_session_that_nobody_goes_on_with_expires() {
    let harness = Harness::at_home();
    let count = PULL_PAGE_RECORDS_MAX as u64 + 3;
    for n in 1..=count {
        let record = encode_record(&foreign(9, n, "v"));
        let key = key(&format!("k{n:05}"));
        let merge = PeerRequest::merge(key, record, None, Frontier::none());
        harness.receive(harness.list[1], n, 500_000, merge);
    }
    harness.take_sent();
    for full in [true, false] {
        let first = start_pull(1, Seen::new(), full, PullSource::Home, &harness);
        let Body::Reply(PeerReply::Pull(PullPage { session, next: Some(after), .. })) = first else {
            panic!("{first:?}")
        };
        harness.receive(
            harness.list[1],
            51,
            500_000,
            PeerRequest::PullMore { session, after: after.clone() },
        );
        let last = only(&harness, "pull reply").body;
        assert_eq!(keys_of(&last).0.len(), 3);
        harness.receive(harness.list[1], 52, 500_000, PeerRequest::PullMore { session, after });
        assert_eq!(kind_of(&only(&harness, "refused").body), "refused", "it was over");
    }
    let first = start_pull(1, Seen::new(), true, PullSource::Home, &harness);
    let Body::Reply(PeerReply::Pull(PullPage { session, next: Some(after), .. })) = first else {
        panic!("{first:?}")
    };
    harness.receive(harness.list[2], 53, 500_000, PeerRequest::PullMore { session, after: after.clone() });
    only(&harness, "refused");
    harness.pass_ms(PULL_LEASE_MS + 1);
    harness.take_sent();
    harness.receive(harness.list[1], 54, 500_000, PeerRequest::PullMore { session, after });
    let refused = only(&harness, "refused").body;
    let Body::Reply(PeerReply::Refused { failure }) = refused else { panic!("{refused:?}") };
    assert!(failure.to_string().contains("start a new one"), "{failure}");
}

#[test]
fn a_home_pulls_a_hint_store_as_it_pulls_a_home() {
    let harness = Harness::at_fallback();
    let record = encode_record(&foreign(9, 1, "kept"));
    let merge = PeerRequest::merge(key("a"), record, Some(harness.list[0]), Frontier::none());
    harness.receive(harness.list[1], 5, 500_000, merge);
    harness.take_sent();
    let reply = start_pull(0, Seen::new(), false, PullSource::Hints, &harness);
    assert_eq!(keys_of(&reply).0, ["a"]);
    let Body::Reply(PeerReply::Pull(PullPage { pulled, generation, sender_seen, .. })) = reply else {
        panic!("a page")
    };
    assert_eq!(values_of(&decode_record(&pulled[0].record).expect("sound")), ["kept"]);
    assert_eq!((generation.complete, sender_seen.as_deref()), (false, Some(&up_to(1))));
    harness.receive(
        harness.list[4],
        51,
        500_000,
        PeerRequest::Pull { generation, seen: Seen::new(), source: PullSource::Hints, full: false },
    );
    only(&harness, "refused");
}

/// Replies to a refill's pull with everything that the peer has.
fn serve_refill(harness: &Harness, pull: &Sent, pulled: Vec<Pulled>, frontier: Frontier) {
    let sender_seen = Some(Box::new(up_to(1)));
    let body = PeerReply::Pull(PullPage {
        session: 4,
        pulled,
        next: None,
        sender_seen,
        frontier,
        generation: generation(5),
        unreadable: 0,
    });
    harness.reply(pull, body);
}

/// Replies to surveys that no incarnation has ended, and returns the full pulls that the node then starts.
fn full_pulls(harness: &Harness) -> Vec<Sent> {
    let mut sent = harness.take_sent();
    for asked in sent.iter().filter(|sent| kind_of(&sent.body) == "survey") {
        harness.reply(asked, nothing_ended());
    }
    sent.extend(harness.take_sent());
    sent.into_iter()
        .filter(|sent| matches!(sent.body, Body::Request(PeerRequest::Pull { full: true, .. })))
        .collect()
}

fn nothing_ended() -> PeerReply {
    PeerReply::Survey { home: Some(generation(5)), live: None, seen: Seen::new(), ends: Closed::new() }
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
    let pulls = full_pulls(&harness);
    assert_eq!(pulls.iter().map(|sent| sent.to).collect::<Vec<_>>(), harness.list[1..3]);
    let (after, seen) = harness.seen();
    assert!(after.number > before.number && !after.complete && seen.is_empty());
    assert_eq!(harness.peer_read("mine"), (false, mine), "it stays, as the word of a stranger");

    let value = foreign(9, 1, "theirs");
    serve_refill(&harness, &pulls[0], vec![pulled_record("k", &value)], Frontier::none());
    assert_eq!(harness.peer_read("k"), (false, value), "one of two is not enough");
    assert_eq!(harness.node.status().refilling[0].from, harness.list[2..3]);
    serve_refill(&harness, &pulls[1], vec![], Frontier::none());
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
    let mut pulls = full_pulls(&harness);
    while pulls.len() < 2 && harness.world.now_ms() < began + CHECK_MS - 100 {
        harness.pass_ms(100);
        pulls.extend(full_pulls(&harness));
    }
    for pull in pulls {
        serve_refill(&harness, &pull, vec![], Frontier::none());
    }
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
    full_pulls(&harness).iter().for_each(|pull| serve_refill(&harness, pull, vec![], Frontier::none()));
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
    let theirs = || vec![pulled_record("theirs", &foreign(9, 1, "theirs"))];
    harness.world.disk.break_reads(Some(EngineError::Io("input/output error".to_string())));
    full_pulls(&harness).iter().for_each(|pull| serve_refill(&harness, pull, theirs(), Frontier::none()));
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
    for pull in full_pulls(&harness) {
        serve_refill(&harness, &pull, vec![], Frontier::from_bases([(Incarnation(9), 2)]));
    }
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
    serve_refill(&harness, &pulls[1], vec![], all_have_seen);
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

#[test]
fn garbled_rows_of_a_seen_clock_keep_nobody_from_starting() {
    let memory = MemoryEngine::new();
    let harness = Harness::open(0, memory.clone(), DataState::Complete);
    let merge = merge("k", encode_record(&foreign(9, 1, "v")));
    harness.receive(harness.list[1], 5, 500_000, merge);
    let mut batch = Batch::new();
    batch.set(seen_row(PARTITION, KIND_SEEN, Incarnation(9)), &b"garbled"[..]);
    harness.world.spawn_task({
        let memory = memory.clone();
        async move { memory.commit(batch).await.expect("memory takes it") }
    });
    harness.world.run();
    let harness = Harness::reopened(&harness, memory);
    assert_eq!(harness.node.status().refilling.len(), 1);
    let (complete, record) = harness.peer_read("k");
    assert_eq!((complete, values_of(&record)), (false, vec!["v".to_string()]));
}

#[test]
fn after_a_start_silence_waits_for_the_word_of_the_co_homes_or_two_seconds() {
    let harness = Harness::unverified(MemoryEngine::new());
    assert!(!harness.peer_read("k").0);
    harness.pass_ms(CHECK_MS / 2);
    assert!(!harness.peer_read("k").0, "two that are connected have not spoken");
    harness.pass_ms(CHECK_MS / 2);
    assert!(harness.peer_read("k").0, "nobody can wait for ever");
}

/// Until then it cannot vouch for a frontier. A node that pulled its rows without one could not distinguish reclaimed records from those
/// that this home never had, and would keep values that were overwritten long ago.
#[test]
fn a_home_that_has_just_started_gives_nobody_everything_before_the_others_have_spoken() {
    let harness = Harness::unverified(MemoryEngine::new());
    let pull = || {
        let generation = Generation { number: 7, complete: false };
        let pull = PeerRequest::Pull { generation, seen: Seen::new(), source: PullSource::Home, full: true };
        harness.receive(harness.list[1], 5, 500_000, pull);
        harness.take_kinds().into_iter().rfind(|(to, _)| *to == harness.list[1]).map(|(_, word)| word)
    };
    assert_eq!(pull(), Some("refused"));
    harness.pass_ms(CHECK_MS);
    harness.take_sent();
    assert_eq!(pull(), Some("pull reply"));
}

#[test]
fn equal_digests_are_answered_as_equal_and_others_with_the_clock_that_differs() {
    let harness = Harness::at_home();
    let merge = merge("k", encode_record(&foreign(9, 1, "v")));
    harness.receive(harness.list[1], 5, 500_000, merge);
    harness.take_sent();
    let compare = |seen: u64| {
        let digests = vec![gramme_wire::Digest { partition: PARTITION, generation: generation(5), seen }];
        harness.receive(harness.list[1], 60, 500_000, PeerRequest::Digests { digests });
        match only(&harness, "digests reply").body {
            Body::Reply(PeerReply::Digests { mut compared }) => compared.remove(0).difference,
            other => panic!("{other:?}"),
        }
    };
    assert_eq!(compare(up_to(1).digest()), None);
    let difference = compare(0).expect("it differs");
    assert_eq!(difference.seen, up_to(1));
    assert_eq!(
        difference.remembered,
        Some(Remembered { generation: 5, bases: up_to(1).bases() }),
        "by what was equal"
    );
}

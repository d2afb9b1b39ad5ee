//! Tests anti-entropy: homes compare seen clocks, and pull what they lack.

mod bulk;
mod refill;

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
        compared: vec![Compared {
            partition: digests[0].partition,
            awaits_handoff: false,
            generation: generation(5),
            difference,
        }],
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
        purge: None,
        is_sender_idle: false,
        has_same_root: false,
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
        PeerRequest::Pull { generation: generation(5), seen, source, full, root: None },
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
fn a_missed_write_that_two_peers_have_counts_once() {
    let harness = Harness::at_home();
    digest_round(&harness, 1, up_to(3), None);
    digest_round(&harness, 2, up_to(5), None);
    let status = harness.node.status();
    assert_eq!((status.behind.len(), status.unseen), (2, 5));
    assert!(status.behind.iter().all(|lag| !lag.is_backlog), "they may be in flight");
}

#[test]
fn what_a_node_lacks_when_it_connects_is_a_backlog() {
    let harness = Harness::at_home();
    harness.post(Event::PeerDown(harness.list[1]));
    harness.post(Event::PeerUp(harness.list[1]));
    let digests = harness.digests_to(harness.list[1]).expect("on a new connection");
    harness.reply(&digests, difference_reply(&digests, up_to(3), None));
    assert!(harness.node.status().behind[0].is_backlog);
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
        root: None,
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
        PeerRequest::Pull {
            generation,
            seen: Seen::new(),
            source: PullSource::Hints,
            full: false,
            root: None,
        },
    );
    only(&harness, "refused");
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

/// Its "not found" used to count after two seconds at most, although the homes that were down may have had the key.
#[test]
fn a_home_that_may_be_on_an_old_directory_waits_for_one_co_home_and_a_copy_for_all() {
    for (harness, down) in [(Harness::unverified(MemoryEngine::new()), 1..3), (Harness::copied(), 2..3)] {
        let counts = || harness.node.status().complete;
        harness.lose(&harness.list[down]);
        harness.pass_ms(10 * CHECK_MS);
        assert!(!counts() && !harness.node.status().is_verifying, "it is ready for writes");
        harness.world.unreachable.borrow_mut().clear();
        harness.post(gramme_node::Event::PeerUp(harness.list[2]));
        assert!(!counts(), "that home has yet to report");
        harness.pass_ms(CHECK_MS);
        assert!(counts());
    }
}

/// Until then it cannot vouch for a frontier. A node that pulled its rows without one could not distinguish reclaimed records from those
/// that this home never had, and would keep values that were overwritten long ago.
#[test]
fn a_home_that_has_just_started_gives_nobody_everything_before_the_others_have_spoken() {
    let harness = Harness::unverified(MemoryEngine::new());
    let pull = || {
        let generation = Generation { number: 7, complete: false };
        let pull = PeerRequest::Pull {
            generation,
            seen: Seen::new(),
            source: PullSource::Home,
            full: true,
            root: None,
        };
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
        let digests = vec![gramme_wire::Digest {
            partition: PARTITION,
            awaits_handoff: false,
            generation: generation(5),
            seen,
        }];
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

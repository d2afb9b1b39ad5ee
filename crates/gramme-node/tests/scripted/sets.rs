//! Tests a single Redis SET: its round trips between the door and the primary, and the bytes that it writes.

use crate::batches::redis_key;
use crate::rounds::{accept_term, exchange, find, request_lock, round, wall_ms, wanted};
use crate::world::*;
use gramme_core::codec::{decode_record, encode_record};
use gramme_core::{Content, Context, Frontier, Outcome, Record, RequestId, Sibling, Stamp};
use gramme_node::request::{Request, Response};
use gramme_wire::transact::{Latest, Read, Transact};
use gramme_wire::{Body, PeerReply, PeerRequest, Put};

const VALUE: &str =
    "one hundred bytes: 123456789 123456789 123456789 123456789 123456789 123456789 123456789 123456789 .";

fn set(name: &str) -> Put {
    Put { key: redis_key(name), ..put(name, VALUE, 1) }
}

/// Returns a primary that has caught up.
fn primary() -> Harness {
    let harness = Harness::at_home();
    request_lock(&harness, round(&harness), wanted(Read::Nothing, Latest::Unknown), Stamp(0));
    exchange(&harness, harness.list[3], Transact::Release { owner: round(&harness) });
    harness
}

/// Returns a door that is a home, and whose primary has replied that it has stored the SET as this record.
fn door_after_reply(record: &Record) -> (Harness, Pending) {
    let harness = Harness::at_second_home();
    let pending = harness.request(Request::SetString(Box::new(set("k"))));
    let sent = harness.take_sent();
    assert_eq!((sent.len(), sent[0].to, kind_of(&sent[0].body)), (1, harness.list[0], "set"));
    harness.reply(&sent[0], PeerReply::Stored { dot: record.siblings()[0].dot });
    (harness, pending)
}

#[test]
fn a_primary_replies_to_a_door_that_is_a_home_as_soon_as_its_own_copy_is_durable() {
    let harness = primary();
    let reply_kinds =
        || harness.take_kinds().into_iter().filter(|(_, kind)| *kind != "merge").collect::<Vec<_>>();
    harness.world.disk.hold_commits(true);
    harness.receive(harness.list[1], 1, 500_000, PeerRequest::Set { put: Box::new(set("k")) });
    harness.receive(harness.list[3], 1, 500_000, PeerRequest::Set { put: Box::new(set("other")) });
    assert_eq!(reply_kinds(), []);
    harness.world.disk.hold_commits(false);
    harness.world.run();
    assert_eq!(
        reply_kinds(),
        [(harness.list[1], "stored reply")],
        "a door that is no home has no copy to count"
    );
}

#[test]
fn a_door_counts_its_own_copy_only_once_that_is_durable() {
    let record = foreign(7, 1, VALUE);
    let (harness, pending) = door_after_reply(&record);
    assert!(pending.is_pending());
    harness.world.disk.hold_commits(true);
    let merge = PeerRequest::merge(redis_key("k"), encode_record(&record), None, Frontier::none());
    harness.receive(harness.list[0], 1, 500_000, merge);
    assert!(pending.is_pending());
    harness.world.disk.hold_commits(false);
    harness.world.run();
    assert!(matches!(pending.response(), Response::Stored(Some(receipt)) if receipt.durable == 2));
}

#[test]
fn a_door_without_its_own_copy_succeeds_only_if_two_other_homes_confirm_theirs() {
    let outcome = |confirming: usize| {
        let (harness, pending) = door_after_reply(&foreign(7, 1, VALUE));
        while pending.is_pending() {
            harness.pass_ms(10);
            for query in harness.take_sent().iter().filter(|one| kind_of(&one.body) == "confirm") {
                let is_durable = [harness.list[0], harness.list[2]][..confirming].contains(&query.to);
                harness.reply(query, PeerReply::Confirmed { is_durable });
            }
        }
        if let Response::Failed(failure) = pending.response() { Some(failure.outcome) } else { None }
    };
    assert_eq!((outcome(2), outcome(1)), (None, Some(Outcome::MaybeApplied)));
}

/// Regression test: the second attempt undid a GETSET that had replaced the first.
#[test]
fn an_unanswered_set_runs_again_only_if_it_has_not_taken_effect() {
    // `at_homes` turns the primary's record into that of the homes.
    let runs_again_if = |at_homes: fn(Record) -> Record, is_overwritten: bool| {
        let harness = Harness::at_second_home();
        harness.pass_ms(10);
        harness.take_sent();
        let _pending = harness.request(Request::SetString(Box::new(set("k"))));
        let Body::Request(PeerRequest::Set { put: first }) = harness.take_sent().remove(0).body else {
            panic!()
        };
        let stored = Sibling { request: first.request, ..foreign(7, 1, VALUE).siblings()[0].clone() };
        let record = at_homes(Record::new().put(&Context::blind(), stored));
        for _ in 0..300 {
            harness.pass_ms(10);
            for one in harness.take_sent() {
                match &one.body {
                    Body::Request(PeerRequest::Read { .. }) => harness.reply(&one, read_reply(&record)),
                    _ if let Some(reply) = reply_to_recall(&one, is_overwritten) => {
                        harness.receive(one.to, 1, 500_000, reply)
                    }
                    Body::Request(PeerRequest::Transact { .. }) => return true,
                    Body::Request(PeerRequest::Merge { record: sent, .. }) => {
                        assert_eq!(
                            *sent,
                            gramme_core::codec::encode_record(&record),
                            "it is not stored again"
                        );
                        return false;
                    }
                    _ => {}
                }
            }
        }
        panic!("the door did nothing")
    };
    let runs_again = |at_homes| runs_again_if(at_homes, false);
    fn later_write() -> Sibling {
        foreign(8, 2, "later").siblings()[0].clone()
    }
    assert!(!runs_again(|record| record));
    assert!(!runs_again(|record| record.put(&Context::from_record(&record, None), later_write())));
    assert!(runs_again(|record| record.put(&Context::blind(), later_write())), "a concurrent write hides it");
    assert!(runs_again(|_| Record::new()));
    assert!(runs_again_if(|_| Record::with_only(later_write()), false));
    assert!(
        !runs_again_if(|_| Record::with_only(later_write()), true),
        "another SET has left no trace of it"
    );
}

fn reply_to_recall(sent: &Sent, is_overwritten: bool) -> Option<PeerRequest> {
    let recall = |message| if let Transact::Recall { poll, .. } = message { Some(poll) } else { None };
    let (_, poll) = find(std::slice::from_ref(sent), recall)?;
    let message = Box::new(Transact::Recalled { poll, is_overwritten, memory_ms: 60_000 });
    Some(PeerRequest::Transact { shard: 0, message })
}

/// Regression test: a door that heard no peer ran its SET again, and so undid that of another client.
#[test]
fn a_set_does_not_run_again_while_no_majority_can_say_what_has_become_of_it() {
    let harness = Harness::at_second_home();
    let pending = harness.request(Request::SetString(Box::new(set("k"))));
    harness.pass_ms(5_000);
    let is_run = |message| matches!(message, Transact::Run { .. } | Transact::Recover(_)).then_some(());
    assert!(find(&harness.take_sent(), is_run).is_none());
    assert_eq!(pending.failure().outcome, Outcome::MaybeApplied);
}

#[test]
fn a_home_recalls_a_set_that_another_has_overwritten() {
    let harness = primary();
    let request = |n| Put { request: RequestId::for_blind_set(n), ..set("k") };
    (1..=2).for_each(|n| {
        harness.receive(harness.list[1], n, 500_000, PeerRequest::Set { put: Box::new(request(n)) })
    });
    assert_eq!([1, 2].map(|n| recalls(&harness, request(n).request)), [true, false]);
}

fn recalls(harness: &Harness, request: RequestId) -> bool {
    let sent = exchange(harness, harness.list[3], Transact::Recall { poll: 1, request });
    let answer = |reply| {
        if let Transact::Recalled { is_overwritten, .. } = reply { Some(is_overwritten) } else { None }
    };
    find(&sent, answer).unwrap().1
}

/// Regression test: a primary that had been paused stored a SET, and replaced it with one that its successor had long since repeated. The
/// door took that for a later write, and acknowledged a SET that nobody could read.
#[test]
fn a_write_that_does_not_become_the_value_overwrites_no_set() {
    let harness = Harness::at_second_home();
    let request = RequestId::for_blind_set(1);
    let sibling = |incarnation, n, ms| Sibling {
        stamp: Stamp::from_ms(ms),
        ..foreign(incarnation, n, VALUE).siblings()[0].clone()
    };
    let first = Record::with_only(Sibling { request, ..sibling(7, 1, 1) });
    let second = first.put(&Context::from_record(&first, None), sibling(7, 2, 2));
    for (correlation, record) in (1..).zip([Record::with_only(sibling(8, 1, 3)), first, second]) {
        let merge = PeerRequest::merge(redis_key("k"), encode_record(&record), None, Frontier::none());
        harness.receive(harness.list[0], correlation, 500_000, merge);
    }
    assert!(!recalls(&harness, request));
}

#[test]
fn a_set_that_only_its_primary_has_overwritten_runs_again() {
    let harness = Harness::at_second_home();
    harness.pass_ms(10);
    let _pending = harness.request(Request::SetString(Box::new(set("k"))));
    let older = Record::with_only(Sibling {
        author: harness.list[2],
        ..foreign(8, 2, "older").siblings()[0].clone()
    });
    for _ in 0..300 {
        harness.pass_ms(10);
        for one in harness.take_sent() {
            match &one.body {
                Body::Request(PeerRequest::Read { .. }) => harness.reply(&one, read_reply(&older)),
                _ if let Some(reply) = reply_to_recall(&one, one.to == harness.list[0]) => {
                    harness.receive(one.to, 1, 500_000, reply)
                }
                Body::Request(PeerRequest::Transact { .. }) => return,
                Body::Request(PeerRequest::Merge { .. }) => panic!("the door takes the SET for done"),
                _ => {}
            }
        }
    }
    panic!("the door did nothing")
}

/// Regression test: the first attempt returned with its paused primary, whose clock was ahead, and hid a later SET.
#[test]
fn a_set_that_runs_again_replaces_its_first_attempt_for_good() {
    let harness = Harness::at_second_home();
    let mut stored = Record::new();
    let mut complete = |pending: Pending| {
        while pending.is_pending() {
            harness.pass_ms(1);
            for one in accept_term(&harness, Stamp(0)).iter().filter(|one| one.to != harness.list[0]) {
                match &one.body {
                    Body::Request(PeerRequest::Read { .. }) => harness.reply(one, read_reply(&stored)),
                    Body::Request(PeerRequest::Merge { record, .. }) => {
                        stored = decode_record(record).unwrap();
                        harness.reply(one, PeerReply::Merge);
                    }
                    _ if let Some(reply) = reply_to_recall(one, false) => {
                        harness.receive(one.to, 1, 500_000, reply)
                    }
                    _ => {}
                }
            }
        }
        assert!(matches!(pending.response(), Response::Stored(_)));
    };
    harness.pass_ms(10);
    harness.take_sent();
    let pending = harness.request(Request::SetString(Box::new(set("k"))));
    let Body::Request(PeerRequest::Set { put: first }) = harness.take_sent().remove(0).body else { panic!() };
    harness.lose(&harness.list[..1]);
    complete(pending);
    complete(
        harness.request(Request::SetString(Box::new(Put { key: redis_key("k"), ..put("k", "later", 2) }))),
    );

    let ahead = Stamp::from_ms(wall_ms(&harness) + 5_000);
    let first =
        Sibling { request: first.request, stamp: ahead, ..foreign(7, 1, VALUE).siblings()[0].clone() };
    let mut merged = stored.join(&Record::with_only(first));
    merged.collapse_retries();
    assert_eq!(merged.last_written().unwrap().content, Content::Value("later".into()));
}

#[test]
fn a_set_of_a_busy_key_sends_and_stores_no_more_bytes_than_one_of_a_new_key() {
    let harness = primary();
    let record_bytes = |_| {
        let _pending = harness.request(Request::SetString(Box::new(set("k"))));
        harness.pass_us(10);
        let merges = harness.take_sent().into_iter().filter_map(|one| match &one.body {
            Body::Request(PeerRequest::Merge { record, .. }) => Some((record.len(), one.clone())),
            _ => None,
        });
        merges.map(|(bytes, merge)| (harness.reply(&merge, PeerReply::Merge), bytes).1).max().unwrap()
    };
    let sizes: Vec<usize> = (0..40).map(record_bytes).collect();
    assert!(sizes.iter().all(|&bytes| bytes == sizes[0]), "{sizes:?}");
}

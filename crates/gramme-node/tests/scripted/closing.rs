//! Tests closing the holes that a crash leaves in seen clocks, and what is blocked until then.

use crate::world::*;
use gramme_core::closed::{Closed, End};
use gramme_core::limits::{CLOSING_MS, RESTORE_PAUSE_MS};
use gramme_core::seen::SeenRow;
use gramme_core::{Context, Incarnation, NodeId, Seen};
use gramme_node::DataState;
use gramme_node::env::Event;
use gramme_node::probe::Probe;
use gramme_node::request::{Request, Response, Restore};
use gramme_wire::{Body, Generation, PeerReply, PeerRequest, Put, Reason};

/// A dead incarnation, whose first dot never became durable anywhere.
const DEAD: Incarnation = Incarnation(9);

fn only(n: u64) -> SeenRow {
    SeenRow::from_ranges([(n - 1, n)])
}

fn generation() -> Generation {
    Generation { number: 5, complete: true }
}

/// Deletes a value of the dead incarnation. The hole below its dot keeps the tombstone from being reclaimed.
fn delete_above_hole(harness: &Harness) {
    let value = foreign(DEAD.0, 2, "v");
    harness.receive(harness.list[1], 5, 500_000, merge_of(2));
    harness.take_sent();
    let pending =
        harness.request(write(Put { context: Some(Context::from_record(&value, None)), ..delete("k", 2) }));
    for sent in harness.take_sent().iter().filter(|sent| kind_of(&sent.body) == "merge") {
        harness.reply(sent, PeerReply::Merge);
    }
    pending.done();
}

fn merge_of(n: u64) -> PeerRequest {
    merge("k", gramme_core::codec::encode_record(&foreign(DEAD.0, n, "v")))
}

/// Runs for a while, with all peers except `silent` agreeing with the node, reporting other live incarnations, and accepting freezes.
/// Returns the kinds of the messages that the node sent about closing.
fn run_closing(harness: &Harness, silent: &[NodeId]) -> Vec<(NodeId, &'static str)> {
    let mut kinds = Vec::new();
    for _ in 0..4 * CLOSING_MS / 500 {
        harness.pass_ms(500);
        harness.agree();
        for sent in harness.take_sent() {
            let is_home = harness.list[..3].contains(&sent.to);
            kinds.push((sent.to, kind_of(&sent.body)));
            let reply = match &sent.body {
                _ if silent.contains(&sent.to) => continue,
                Body::Request(PeerRequest::Survey { about, .. }) => {
                    let mut seen = Seen::new();
                    if is_home {
                        about.iter().for_each(|&incarnation| seen.set_row(incarnation, only(2)));
                    }
                    let live = Some(Incarnation(100 + sent.to.0));
                    PeerReply::Survey { home: is_home.then(generation), live, seen, ends: Closed::new() }
                }
                Body::Request(PeerRequest::Freeze { set, .. }) => {
                    PeerReply::Freeze { frozen: true, seen: set.clone() }
                }
                _ => continue,
            };
            harness.reply(&sent, reply);
        }
    }
    kinds.retain(|(_, word)| ["survey", "freeze", "ends"].contains(word));
    kinds
}

fn tombstones(harness: &Harness) -> (u64, usize) {
    let status = harness.node.status();
    (status.tombstones, status.holes)
}

#[test]
fn a_tombstone_that_waits_under_a_hole_goes_once_that_is_closed() {
    let harness = Harness::at_home();
    delete_above_hole(&harness);
    let words = run_closing(&harness, &[]);
    let count = |kind: &str| words.iter().filter(|(_, word)| *word == kind).count();
    assert_eq!(count("freeze"), 4, "everyone is asked, whether it keeps anything or not: {words:?}");
    assert_eq!(count("ends"), 4, "and told: {words:?}");
    let last_freeze = words.iter().rposition(|(_, word)| *word == "freeze");
    assert!(last_freeze < words.iter().position(|(_, word)| *word == "ends"));
    assert_eq!(harness.world.probed(Probe::IncarnationClosed), 1);
    assert_eq!(tombstones(&harness), (0, 0));
    assert_eq!(harness.world.probed(Probe::Reclaimed), 1);

    // A write that the dead node sent, and that no other node reported, arrives too late. Its sender is notified of the closing.
    harness.receive(harness.list[1], 6, 500_000, merge_of(1));
    let sent = harness.take_sent();
    assert_eq!(sent.iter().map(|sent| kind_of(&sent.body)).collect::<Vec<_>>(), ["ends", "refused"]);
    let Body::Reply(PeerReply::Refused { failure }) = &sent[1].body else { panic!("{sent:?}") };
    assert_eq!(failure.reason, Reason::Void);
}

/// A slow restore onto empty disks used to have its own holes closed, and then failed with "this cluster has declared lost".
#[test]
fn holes_stay_open_while_a_restore_may_still_fill_them() {
    let harness = Harness::at_home();
    let restore = |name, n| {
        let restore = Restore { key: key(name), record: foreign(DEAD.0, n, "v") };
        let pending = harness.request(Request::Restore(Box::new(restore)));
        for sent in harness.take_sent().iter().filter(|sent| kind_of(&sent.body) == "merge") {
            harness.reply(sent, PeerReply::Merge);
        }
        harness.take_sent().iter().for_each(|read| harness.reply(read, unproven_nothing()));
        assert!(matches!(pending.response(), Response::Restored(_)));
    };
    delete_above_hole(&harness);
    restore("k", 2);
    assert!(run_closing(&harness, &[]).iter().all(|(_, kind)| *kind == "survey"));
    for _ in 0..RESTORE_PAUSE_MS / (4 * CLOSING_MS) + 1 {
        run_closing(&harness, &[]);
    }
    assert_eq!(harness.world.probed(Probe::IncarnationClosed), 1, "once the restore has ended");
}

/// A restore that went on after a pause used to fail for these writes, and `--anew` also revived the deleted ones.
#[test]
fn a_restore_brings_a_lost_write_back_once() {
    let harness = Harness::at_home();
    delete_above_hole(&harness);
    run_closing(&harness, &[]);
    assert_eq!(harness.world.probed(Probe::IncarnationClosed), 1);
    let finish = |pending: Pending| {
        for _ in 0..3 {
            for sent in harness.take_sent() {
                match kind_of(&sent.body) {
                    "merge" => harness.reply(&sent, PeerReply::Merge),
                    "read" => harness.reply(&sent, read_reply(&gramme_core::Record::new())),
                    _ => {}
                }
            }
        }
        assert!(matches!(pending.response(), Response::Restored(_) | Response::Done(_)));
        harness.peer_read("k").1
    };
    let restore = || {
        let restore = Restore { key: key("k"), record: foreign(DEAD.0, 1, "saved") };
        finish(harness.request(Request::Restore(Box::new(restore))))
    };
    let restored = restore();
    assert_eq!(values_of(&restored), ["saved"]);
    assert_eq!(restore(), restored);

    let context = Some(Context::from_record(&restored, None));
    finish(harness.request(write(Put { context, ..delete("k", 3) })));
    (0..2).for_each(|_| drop(run_closing(&harness, &[])));
    assert_eq!(tombstones(&harness), (0, 0));
    assert!(values_of(&restore()).is_empty(), "it stays deleted");
}

#[test]
fn while_a_node_is_silent_nothing_is_closed_and_the_status_names_it() {
    let harness = Harness::at_home();
    delete_above_hole(&harness);
    let fallback = harness.list[4];
    let words = run_closing(&harness, &[fallback]);
    assert!(words.iter().all(|(_, word)| *word == "survey"), "{words:?}");
    assert!(harness.world.probed(Probe::ClosingWaits) > 0);
    assert_eq!(tombstones(&harness), (1, 1));
    assert_eq!(harness.node.status().reclaim_blocked_by, [fallback]);
    run_closing(&harness, &[]);
    assert_eq!(tombstones(&harness), (0, 0), "it has come back");
}

#[test]
fn a_home_that_is_not_the_first_names_the_node_that_is_gone_and_leads_when_the_first_does_not() {
    let harness = Harness::open(1, gramme_storage::memory::MemoryEngine::new(), DataState::Complete);
    delete_above_hole(&harness);
    let fallback = harness.list[3];
    harness.post(Event::PeerDown(fallback));
    let words = run_closing(&harness, &[fallback]);
    assert!(words.iter().all(|(_, word)| *word == "survey"), "{words:?}");
    assert_eq!(tombstones(&harness), (1, 1));
    assert_eq!(harness.node.status().reclaim_blocked_by, [fallback]);
    harness.post(Event::PeerUp(fallback));
    run_closing(&harness, &[]);
    assert_eq!(tombstones(&harness), (0, 0), "the first may keep nothing that names the hole");
}

#[test]
fn a_node_that_keeps_nothing_of_a_partition_promises_durably_all_the_same() {
    let harness = Harness::at_fallback();
    let freeze = PeerRequest::Freeze { incarnation: DEAD, set: only(2), layout_version: 0 };
    harness.receive(harness.list[0], 5, 500_000, freeze);
    let sent = harness.take_sent();
    assert_eq!(sent[0].body, Body::Reply(PeerReply::Freeze { frozen: true, seen: only(2) }));

    let harness = harness.restarted();
    let hint = |n: u64| {
        let PeerRequest::Merge { key, record, sender_frontier, .. } = merge_of(n) else { unreachable!() };
        let hint = PeerRequest::merge(key, record, Some(harness.list[0]), sender_frontier);
        harness.receive(harness.list[1], 10 + n, 500_000, hint);
        let sent = harness.take_sent();
        sent.iter().rfind(|sent| sent.correlation == 10 + n).map(|sent| kind_of(&sent.body))
    };
    assert_eq!(hint(1), Some("refused"));
    assert_eq!(hint(2), Some("merge reply"), "that was seen by somebody");
}

#[test]
fn nobody_freezes_what_it_lives_or_has_seen_more_of() {
    let harness = Harness::at_home();
    harness.receive(harness.list[1], 5, 500_000, merge_of(2));
    harness.take_sent();
    harness.receive(
        harness.list[1],
        6,
        500_000,
        PeerRequest::Survey { about: vec![DEAD], layout_version: 0 },
    );
    let Body::Reply(PeerReply::Survey { live: Some(live), seen, .. }) = harness.take_sent().remove(0).body
    else {
        panic!("a home lives")
    };
    assert_eq!(seen.row(DEAD), Some(&only(2)));
    let freeze = |incarnation, set| {
        harness.receive(
            harness.list[1],
            7,
            500_000,
            PeerRequest::Freeze { incarnation, set, layout_version: 0 },
        );
        harness.take_sent().remove(0).body
    };
    assert_eq!(kind_of(&freeze(live, only(1))), "refused");
    assert_eq!(freeze(DEAD, only(1)), Body::Reply(PeerReply::Freeze { frozen: false, seen: only(2) }));
    let more = SeenRow::from_ranges([(0, 2)]);
    assert_eq!(freeze(DEAD, more.clone()), Body::Reply(PeerReply::Freeze { frozen: true, seen: more }));
}

#[test]
fn a_state_that_bears_a_void_write_is_refused_whole() {
    let harness = Harness::at_home();
    harness.receive(
        harness.list[1],
        5,
        500_000,
        PeerRequest::Freeze { incarnation: DEAD, set: only(2), layout_version: 0 },
    );
    harness.take_sent();
    let both = foreign(DEAD.0, 1, "void").join(&foreign(77, 1, "real"));
    let both = merge("k", gramme_core::codec::encode_record(&both));
    harness.receive(harness.list[1], 6, 500_000, both);
    assert_eq!(harness.take_kinds(), [(harness.list[1], "refused")], "nothing is final yet to be told");
    assert!(harness.peer_read("k").1.is_empty(), "the rest would keep what the void write did to the clock");
    assert_eq!(harness.world.probed(Probe::VoidRefused), 1);
}

#[test]
fn a_home_that_holds_what_is_void_has_lost_its_promise_and_is_refilled() {
    let harness = Harness::at_home();
    harness.receive(harness.list[1], 5, 500_000, merge_of(1));
    harness.take_sent();
    let mut ends = Closed::new();
    ends.set(DEAD, End { set: only(2), closed: true });
    harness.receive(harness.list[1], 6, 0, PeerRequest::Ends { ends });
    assert_eq!(harness.world.probed(Probe::Mistrusted), 1);
    assert_eq!(harness.node.status().refilling.len(), 1);
    // The next merge for that key finds the void write gone.
    let other = merge("k", gramme_core::codec::encode_record(&foreign(77, 1, "real")));
    harness.receive(harness.list[1], 7, 500_000, other);
    assert_eq!(values_of(&harness.peer_read("k").1), ["real"]);
    assert_eq!(harness.world.probed(Probe::VoidDropped), 1);
}

#[test]
fn a_hint_store_that_gives_up_what_is_void_claims_no_more_than_its_hints_show() {
    let harness = Harness::at_fallback();
    let hint = |name: &str, record: &gramme_core::Record| {
        PeerRequest::merge(
            key(name),
            gramme_core::codec::encode_record(record),
            Some(harness.list[2]),
            gramme_core::Frontier::none(),
        )
    };
    let both = foreign(DEAD.0, 1, "void").join(&foreign(77, 1, "beside it"));
    harness.receive(harness.list[1], 5, 500_000, hint("k", &both));
    harness.receive(harness.list[1], 6, 500_000, hint("other", &foreign(78, 1, "v")));
    let mut ends = Closed::new();
    ends.set(DEAD, End { set: only(2), closed: true });
    harness.receive(harness.list[1], 7, 0, PeerRequest::Ends { ends });
    harness.take_sent();
    assert_eq!(harness.world.probed(Probe::VoidDropped), 1);
    let about = vec![DEAD, Incarnation(77), Incarnation(78)];
    harness.receive(harness.list[1], 8, 500_000, PeerRequest::Survey { about, layout_version: 0 });
    let sent = harness.take_sent().remove(0);
    let Body::Reply(PeerReply::Survey { home: None, seen, .. }) = sent.body else { panic!("{sent:?}") };
    let rows: Vec<Incarnation> = seen.rows().map(|(incarnation, _)| incarnation).collect();
    assert_eq!(rows, [Incarnation(78)], "nobody can learn from it what stood beside the void write");
}

//! Tests what a safe bucket adds to HTTP requests: reads wait for the holders of sloppy writes, and conditions need a term.

use crate::rounds::accept_term;
use crate::world::*;
use gramme_core::{NodeId, Outcome, Record, Seen, Stamp};
use gramme_wire::{Body, Expect, PeerReply, PeerRequest, Put, Reason};

/// Replies as a peer that has this record, and all its writes.
fn reply_with(harness: &Harness, sent: &Sent, record: &Record) {
    match sent.body {
        Body::Request(PeerRequest::Read { .. }) => harness.reply(sent, read_reply(record)),
        Body::Request(PeerRequest::Merge { .. }) => harness.reply(sent, PeerReply::Merge),
        Body::Request(PeerRequest::Held) => {
            let mut writes = Seen::default();
            record.siblings().iter().for_each(|sibling| _ = writes.add(sibling.dot));
            harness.reply(sent, PeerReply::Held { writes: Some(writes) });
        }
        _ => {}
    }
}

/// Accepts the node's term, and replies as peers without the key, until a call has returned.
fn finish(harness: &Harness, call: &Pending) {
    while call.is_pending() {
        accept_term(harness, Stamp(0)).iter().for_each(|one| reply_with(harness, one, &Record::new()));
        harness.pass_ms(1);
    }
}

fn readers_in(sent: &[Sent]) -> Vec<NodeId> {
    sent.iter().filter(|one| kind_of(&one.body) == "read").map(|one| one.to).collect()
}

#[test]
fn a_read_waits_for_a_fallback_that_has_a_write_which_the_homes_lack() {
    let harness = Harness::at_home();
    let (holder, written) = (harness.list[3], foreign(77, 1, "v"));
    for name in ["k", "other"] {
        let get = harness.request(read(name));
        let (last, first): (Vec<Sent>, Vec<Sent>) =
            harness.take_sent().into_iter().partition(|one| one.to == holder);
        first.iter().for_each(|one| reply_with(&harness, one, &Record::new()));
        assert!(get.is_pending());
        last.iter().for_each(|one| reply_with(&harness, one, &written));
        assert_eq!(values_of(&get.got().record), ["v"]);
        harness.take_sent();
    }
}

#[test]
fn a_read_asks_only_its_quorum_once_the_homes_have_caught_up() {
    let harness = Harness::at_home();
    let readers = || {
        let (get, sent) = (harness.request(read("k")), harness.take_sent());
        sent.iter().for_each(|one| reply_with(&harness, one, &Record::new()));
        get.got();
        readers_in(&sent).len()
    };
    assert_eq!([readers(), readers()], [4, 1]);
}

#[test]
fn a_condition_is_checked_only_once_the_members_have_accepted_a_term() {
    let harness = Harness::at_home();
    let put = harness.request(write(Put { expect: Some(Expect::Absent), ..put("k", "mine", 1) }));
    assert_eq!(readers_in(&harness.take_sent()), []);
    finish(&harness, &put);
    assert_eq!(put.done().siblings, 1);
}

#[test]
fn a_home_and_its_fallbacks_decide_no_condition() {
    let harness = Harness::at_home();
    harness.lose(&harness.list[1..3]);
    harness.pass_ms(400);
    let put = harness.request(write(Put { expect: Some(Expect::Absent), ..put("k", "mine", 1) }));
    finish(&harness, &put);
    let failure = put.failure();
    assert_eq!((failure.reason, failure.outcome), (Reason::Minority, Outcome::NotApplied));
}

//! Tests that a read of one key needs no round while the primary confirms the door's record.

use crate::batches::redis_key;
use crate::world::*;
use gramme_core::codec::encode_record;
use gramme_core::{Record, Stamp};
use gramme_node::request::{Get, Request, Response};
use gramme_wire::resp::Reply;
use gramme_wire::transact::{Command, Run, Transact};
use gramme_wire::{Body, PeerReply, PeerRequest, Reason};

/// A home that is not the primary, and has this record of the key `k`.
fn door_with(record: &Record) -> Harness {
    let harness = Harness::at_second_home();
    let mut request = merge("k", encode_record(record));
    let PeerRequest::Merge { key, .. } = &mut request else { unreachable!() };
    *key = redis_key("k");
    harness.receive(harness.list[0], 1, 1_000_000, request);
    harness.take_sent();
    harness
}

fn command(harness: &Harness, name: &'static str) -> (Pending, Sent) {
    let run = Run::pipeline(vec![Command::new(0, vec![name.into(), "k".into()])]);
    (harness.request(Request::Run(Box::new(run))), only_sent(harness))
}

fn only_sent(harness: &Harness) -> Sent {
    let mut sent = harness.take_sent();
    assert_eq!(sent.len(), 1);
    sent.remove(0)
}

fn is_run(sent: &Sent) -> bool {
    matches!(&sent.body, Body::Request(PeerRequest::Transact { message, .. }) if matches!(**message, Transact::Run { .. }))
}

#[test]
fn a_door_runs_a_read_on_the_record_that_the_primary_confirms() {
    let harness = door_with(&foreign(77, 5, "value"));
    let (length, asked) = command(&harness, "STRLEN");
    assert!(matches!(asked.body, Body::Request(PeerRequest::ReadPrimary { have: Some(_), .. })));
    assert!(asked.to == harness.list[0] && length.is_pending());
    harness.reply(&asked, PeerReply::Same);
    assert!(matches!(length.response(), Response::Ran(ran) if ran.replies == [Reply::Integer(5)]));
    assert!(harness.take_sent().is_empty());
}

#[test]
fn a_read_of_a_locked_or_changed_key_runs_in_a_round() {
    for reply in [refuse(Reason::Locked), read_reply(&foreign(77, 6, "newer"))] {
        let harness = door_with(&foreign(77, 5, "value"));
        let (length, asked) = command(&harness, "STRLEN");
        harness.reply(&asked, reply);
        assert!(is_run(&only_sent(&harness)) && length.is_pending());
    }
}

#[test]
fn the_primarys_clock_decides_ttls_and_what_expires_soon() {
    let mut sibling = foreign(77, 5, "value").siblings()[0].clone();
    sibling.stamp = Stamp::from_ms(Harness::at_second_home().world.now_ms());
    sibling.ttl_ms = 500;
    let harness = door_with(&Record::with_only(sibling));
    let (_length, asked) = command(&harness, "STRLEN");
    harness.reply(&asked, PeerReply::Same);
    assert!(is_run(&only_sent(&harness)));
    assert!(is_run(&command(&door_with(&foreign(77, 5, "value")), "PTTL").1));
}

#[test]
fn a_key_is_missing_only_if_a_complete_home_lacks_it_too() {
    let get_with = |reply| {
        let harness = Harness::at_second_home();
        let get = harness.request(Request::GetString(Get::new(redis_key("k"))));
        harness.reply(&only_sent(&harness), reply);
        (!get.is_pending()).then(|| match get.response() {
            Response::Reply(reply) => reply,
            other => panic!("{other:?}"),
        })
    };
    assert_eq!(get_with(read_reply(&Record::new())), Some(Reply::Null));
    assert_eq!(get_with(read_reply(&foreign(77, 5, "value"))), Some(Reply::Value("value".into())));
    assert_eq!(get_with(unproven_nothing()), None);
}

//! Each operation of a put, and each reason that has a fixed text, against their golden bytes.

use crate::common::{framed, golden, one_of_each_op};
use bytes::{Bytes, BytesMut};
use gramme_core::counter::IncrementError;
use gramme_wire::{Body, Failure, FrameReader, Message, Op, PeerReply, PeerRequest, Reason, peer};

fn body(frame: &[u8]) -> Bytes {
    FrameReader::new().next(&mut BytesMut::from(frame)).unwrap().unwrap().body
}

fn message(name: &str) -> Message {
    one_of_each_op().into_iter().find(|(other, _)| other == name).unwrap().1
}

#[test]
fn every_operation_keeps_its_bytes() {
    let messages = one_of_each_op();
    let current: Vec<_> = messages.iter().map(|(name, m)| (name.clone(), framed(m).to_vec())).collect();
    for ((name, bytes), (_, message)) in golden("operations.txt", &current).into_iter().zip(&messages) {
        assert_eq!(peer::decode(body(&bytes)).unwrap(), *message, "{name}");
    }
}

#[test]
fn the_addition_to_a_hyperloglog_keeps_its_bytes() {
    let mut message = message("set_until");
    let Body::Request(PeerRequest::Forward { put }) = &mut message.body else { panic!("no put") };
    put.op = Op::AddRegisters("HYLL".into());
    let kept = golden("registers.txt", &[("add_registers".to_owned(), framed(&message).to_vec())]);
    let bytes: Vec<_> = kept.into_iter().map(|(_, bytes)| peer::decode(body(&bytes)).unwrap()).collect();
    assert_eq!(bytes, [message]);
}

/// Overwrites the stamp `from_end` bytes before the end of a golden message, and returns the decoded operation.
fn with_other_stamp(name: &str, from_end: usize) -> Op {
    let mut bytes = body(&framed(&message(name))).to_vec();
    let at = bytes.len() - from_end;
    bytes[at..at + 8].copy_from_slice(&0x0123_4567_89ab_cdef_u64.to_le_bytes());
    match peer::decode(bytes.into()).unwrap().body {
        Body::Request(PeerRequest::Forward { put }) => put.op,
        other => panic!("{other:?}"),
    }
}

#[test]
fn any_stamp_on_an_addition_or_edit_means_that_it_sets_the_time_to_live() {
    let add = Op::Add { by: -3, named: false, sets_ttl: true, expected_sum: None };
    assert_eq!(with_other_stamp("add", 17), add);
    assert!(matches!(with_other_stamp("edit", 28), Op::Edit { sets_ttl: true, .. }));
}

#[test]
fn wrong_type_and_counter_errors_travel_as_their_text() {
    let refusal = |reason| Message {
        body: Body::Reply(PeerReply::Refused { failure: Box::new(Failure::not_applied(reason)) }),
        ..message("add")
    };
    for (reason, text) in [
        (Reason::WrongType, "WRONGTYPE Operation against a key holding the wrong kind of value"),
        (Reason::NoSum(IncrementError::NotAnInteger), "value is not an integer or out of range"),
        (Reason::NoSum(IncrementError::Overflow), "increment or decrement would overflow"),
        (
            Reason::NoSum(IncrementError::Full),
            "too many nodes have incremented this counter: wait until all its homes are up, or SET it",
        ),
        (
            Reason::NoSum(IncrementError::TooManyNames),
            "this counter already remembers the request ids of 200 increments, each for 30 minutes: wait, or increment without a request id",
        ),
    ] {
        let (typed, old) = (refusal(reason), framed(&refusal(Reason::Invalid(text.to_owned()))));
        assert_eq!(framed(&typed), old);
        assert_eq!(peer::decode(body(&old)).unwrap(), typed);
    }
}

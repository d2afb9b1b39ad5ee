//! Tests the encoding of the messages by which nodes run Redis commands in rounds.

use crate::common::{
    assert_golden, body_of, commit, framed, golden, ledger_row, one_of_each_for_failover,
    one_of_each_for_ledgers, one_of_each_for_rounds, ran, with_body,
};
use crate::strict::checked_row;
use bytes::{Buf, Bytes};
use gramme_core::limits::DATABASES;
use gramme_core::{NodeId, RequestId};
use gramme_wire::frame::HEADER_BYTES;
use gramme_wire::resp::{Reply, RequestResult};
use gramme_wire::transact::{Command, DoorCopy, FirstAttempt, Run, Transact};
use gramme_wire::{Message, Op, Outgoing, PeerReply, PeerRequest, Relay, Relayed, WireError, peer};
use std::io::IoSlice;
use std::sync::Arc;

#[test]
fn every_message_of_rounds_keeps_its_bytes() {
    assert_golden("rounds.txt", &one_of_each_for_rounds());
}

#[test]
fn a_commit_sends_large_values_without_copying_them() {
    let large = Bytes::from(vec![1; 1 << 20]);
    let message =
        commit([Op::Set(large.clone()), Op::add(1), Op::Set(large.clone()), Op::Set("small".into())]);
    let mut out = Outgoing::new();
    peer::queue(&message, &mut out).unwrap();
    let mut chunks = [IoSlice::new(b""); 8];
    assert_eq!(out.chunks_vectored(&mut chunks), 5);
    assert_eq!([chunks[1].as_ptr(), chunks[3].as_ptr()], [large.as_ptr(); 2]);

    let stream = out.copy_to_bytes(out.remaining());
    assert!(stream == framed(&message));
    assert!(peer::decode(stream.slice(HEADER_BYTES..)) == Ok(message));
}

/// The length in front of a relayed message must count the bytes that are not copied into the buffer.
#[test]
fn an_envelope_counts_the_large_values_in_it() {
    let content = Relayed::Message(commit([0, 1, 2, 3].map(|n| Op::Set(vec![n; 1 << 17].into()))));
    let message =
        with_body(PeerRequest::Relay(Box::new(Relay { from: NodeId(1), shard: 0, to: NodeId(2), content })));
    let mut out = Outgoing::new();
    peer::queue(&message, &mut out).unwrap();
    assert!(out.copy_to_bytes(out.remaining()) == framed(&message));
}

#[test]
fn a_reply_travels_without_its_label_for_metrics() {
    let sent = vec![Reply::Counted(RequestResult::NotFound, Reply::Null.into()), Reply::Simple("none")];
    assert_eq!(peer::decode(body_of(&ran(sent))), Ok(ran(vec![Reply::Null, Reply::Status("none".into())])));
}

#[test]
fn a_reply_has_at_most_128_levels() {
    let nested = |levels| ran(vec![(1..levels).fold(Reply::Ok, |inner, _| Reply::Array(vec![inner]))]);
    assert_eq!(peer::decode(body_of(&nested(128))), Ok(nested(128)));
    assert_eq!(peer::decode(body_of(&nested(129))), Err(WireError::Malformed));
}

/// An executor indexes by both without a check.
#[test]
fn a_command_needs_a_name_and_a_database_that_exists() {
    for command in [Command::new(0, Vec::new()), Command::new(DATABASES as u8, vec!["GET".into()])] {
        let run = Transact::Run {
            id: 1,
            queue: None,
            run: Arc::new(Run::pipeline(vec![command])),
            door_copy: DoorCopy::UNKNOWN,
            first_attempt: FirstAttempt::NONE,
        };
        let request = PeerRequest::Transact { shard: 0, message: Box::new(run) };
        let message = Message { body: request.into(), ..ran(Vec::new()) };
        assert_eq!(peer::decode(body_of(&message)), Err(WireError::Malformed));
    }
}

#[test]
fn every_message_of_failover_keeps_its_bytes() {
    assert_golden("failover.txt", &one_of_each_for_failover());
}

#[test]
fn every_message_about_ledgers_keeps_its_bytes() {
    assert_golden("ledgers.txt", &one_of_each_for_ledgers());
}

#[test]
fn the_row_of_a_ledger_keeps_its_bytes_and_is_checked() {
    let row = ledger_row();
    golden(
        "ledger_row.txt",
        &[checked_row("ledger", &row), checked_row("large_entry", &*row.ledger.entries[0])],
    );
}

#[test]
fn the_first_attempt_of_a_set_keeps_its_bytes() {
    let run = Arc::new(Run::pipeline(vec![Command::new(0, vec!["SET".into(), "k".into(), "v".into()])]));
    let first_attempt = FirstAttempt(Some((RequestId::for_blind_set(7), 99)));
    let run = Transact::Run { id: 5, queue: None, run, door_copy: DoorCopy::UNKNOWN, first_attempt };
    assert_golden(
        "first_attempt.txt",
        &[("run", with_body(PeerRequest::Transact { shard: 0, message: Box::new(run) }))],
    );
}

#[test]
fn envelopes_and_fenced_replies_do_not_nest() {
    let relay = |inner| {
        let content = Relayed::Message(inner);
        with_body(PeerRequest::Relay(Box::new(Relay { from: NodeId(1), shard: 0, to: NodeId(2), content })))
    };
    let fenced = |reply| PeerReply::Fenced { shard: 0, terms: Vec::new(), reply: Box::new(reply) };
    for nested in [relay(relay(ran(Vec::new()))), with_body(fenced(fenced(PeerReply::Merge)))] {
        assert_eq!(peer::decode(body_of(&nested)), Err(WireError::Malformed));
    }
}

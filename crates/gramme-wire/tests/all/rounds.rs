//! Tests the encoding of the messages by which nodes run Redis commands in rounds.

use crate::common::{commit, framed, golden, one_of_each_for_failover, one_of_each_for_rounds, ran};
use bytes::{Buf, Bytes};
use gramme_core::limits::DATABASES;
use gramme_core::{NodeId, RequestId};
use gramme_wire::frame::HEADER_BYTES;
use gramme_wire::resp::{Reply, RequestResult};
use gramme_wire::transact::{Command, DoorCopy, FirstAttempt, Run, Transact};
use gramme_wire::{Body, Message, Op, Outgoing, PeerReply, PeerRequest, Relay, Relayed, WireError, peer};
use std::io::IoSlice;
use std::sync::Arc;

fn body(message: &Message) -> Bytes {
    framed(message).freeze().slice(HEADER_BYTES..)
}

#[test]
fn every_message_of_rounds_keeps_its_bytes() {
    let messages = one_of_each_for_rounds();
    let current: Vec<_> = messages.iter().map(|(name, m)| (name.clone(), framed(m).to_vec())).collect();
    for ((name, bytes), (_, message)) in golden("rounds.txt", &current).into_iter().zip(&messages) {
        assert_eq!(peer::decode(bytes.slice(HEADER_BYTES..)).as_ref(), Ok(message), "{name}");
    }
}

#[test]
fn a_truncated_message_of_rounds_is_refused() {
    // These end with optional fields, so some of their prefixes are valid.
    for (name, message) in one_of_each_for_rounds()
        .iter()
        .filter(|(name, _)| name != "read_primary" && name != "set_with_events")
    {
        let body = body(message);
        for length in 0..body.len() {
            assert!(peer::decode(body.slice(..length)).is_err(), "{length} bytes of {name}");
        }
    }
}

#[test]
fn a_transact_message_may_have_further_fields_at_its_end() {
    for (name, message) in one_of_each_for_rounds() {
        if let Body::Request(PeerRequest::Transact { .. }) = message.body {
            let longer = [&body(&message)[..], b"of a newer release"].concat();
            assert_eq!(peer::decode(longer.into()), Ok(message), "{name}");
        }
    }
}

/// The length in front of each put must count the bytes that are not copied into the buffer.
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

#[test]
fn a_reply_travels_without_its_label_for_metrics() {
    let sent = vec![Reply::Counted(RequestResult::NotFound, Reply::Null.into()), Reply::Simple("none")];
    assert_eq!(peer::decode(body(&ran(sent))), Ok(ran(vec![Reply::Null, Reply::Status("none".into())])));
}

#[test]
fn a_reply_has_at_most_128_levels() {
    let nested = |levels| ran(vec![(1..levels).fold(Reply::Ok, |inner, _| Reply::Array(vec![inner]))]);
    assert_eq!(peer::decode(body(&nested(128))), Ok(nested(128)));
    assert_eq!(peer::decode(body(&nested(129))), Err(WireError::Malformed));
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
        assert_eq!(peer::decode(body(&message)), Err(WireError::Malformed));
    }
}

#[test]
fn every_message_of_failover_keeps_its_bytes() {
    let messages = one_of_each_for_failover();
    let current: Vec<_> = messages.iter().map(|(name, m)| (name.clone(), framed(m).to_vec())).collect();
    for ((name, bytes), (_, message)) in golden("failover.txt", &current).into_iter().zip(&messages) {
        assert_eq!(peer::decode(bytes.slice(HEADER_BYTES..)).as_ref(), Ok(message), "{name}");
    }
}

#[test]
fn the_first_attempt_of_a_set_ends_its_message() {
    let message = |first_attempt| {
        let run = Arc::new(Run {
            ..Run::pipeline(vec![Command::new(0, vec!["SET".into(), "k".into(), "v".into()])])
        });
        let run = Transact::Run { id: 5, queue: None, run, door_copy: DoorCopy::UNKNOWN, first_attempt };
        Message { body: PeerRequest::Transact { shard: 0, message: Box::new(run) }.into(), ..ran(Vec::new()) }
    };
    let repeated = message(FirstAttempt(Some((RequestId::for_blind_set(7), 99))));
    let bytes = golden("first_attempt.txt", &[("run".to_owned(), framed(&repeated).to_vec())]).remove(0).1;
    assert!(bytes[HEADER_BYTES..].starts_with(&body(&message(FirstAttempt::NONE))));
    assert_eq!(peer::decode(bytes.slice(HEADER_BYTES..)), Ok(repeated));
}

#[test]
fn envelopes_and_fenced_replies_do_not_nest() {
    let with_body = |body| Message { body, ..ran(Vec::new()) };
    let relay = |inner| {
        let content = Relayed::Message(inner);
        with_body(
            PeerRequest::Relay(Box::new(Relay { from: NodeId(1), shard: 0, to: NodeId(2), content })).into(),
        )
    };
    let layout_version = |reply| PeerReply::Fenced { shard: 0, terms: Vec::new(), reply: Box::new(reply) };
    for nested in
        [relay(relay(ran(Vec::new()))), with_body(layout_version(layout_version(PeerReply::Merge)).into())]
    {
        assert_eq!(peer::decode(body(&nested)), Err(WireError::Malformed));
    }
}

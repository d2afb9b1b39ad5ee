//! Shared test code: sample messages, splitting of streams, and golden files.
#![allow(dead_code, reason = "each test file uses its part")]

mod any;
mod each;
mod golden;
mod rounds;

pub(crate) use any::message;
pub(crate) use each::{one_of_each, one_of_each_op, seen_of};
pub(crate) use golden::{golden, golden_names};
pub(crate) use rounds::{
    commit, ledger_row, one_of_each_for_failover, one_of_each_for_ledgers, one_of_each_for_rounds, ran,
};

use bytes::{Bytes, BytesMut};
use gramme_core::PartitionId;
use gramme_damage::Samples;
use gramme_wire::frame::HEADER_BYTES;
use gramme_wire::{Body, Message, peer};

/// Splits a stream into pieces. Each cut is an offset into what remains, modulo its length.
pub(crate) fn pieces<'a>(stream: &'a [u8], cuts: &[usize]) -> Vec<&'a [u8]> {
    let mut left = stream;
    let mut pieces = Vec::new();
    for cut in cuts {
        let (head, rest) = left.split_at(cut % (left.len() + 1));
        pieces.push(head);
        left = rest;
    }
    pieces.push(left);
    pieces
}

/// The message as one frame.
pub(crate) fn framed(message: &Message) -> BytesMut {
    let mut out = BytesMut::new();
    peer::encode(message, &mut out).unwrap();
    out
}

/// The message's frame body, without the header.
pub(crate) fn body_of(message: &Message) -> Bytes {
    framed(message).freeze().slice(HEADER_BYTES..)
}

/// A message with this body.
pub(crate) fn with_body(body: impl Into<Body>) -> Message {
    Message { correlation: 7, partition: PartitionId(3), remaining_us: 1000, sent_ns: 9, body: body.into() }
}

/// Checks that the messages have the bytes of the golden file, that they need all of them, and that further bytes are skipped.
pub(crate) fn assert_golden(file: &str, messages: &[(impl ToString, Message)]) {
    let current =
        Vec::from_iter(messages.iter().map(|(name, message)| (name.to_string(), framed(message).to_vec())));
    for ((name, frame), (_, message)) in golden(file, &current).into_iter().zip(messages) {
        let body = frame.slice(HEADER_BYTES..);
        assert_eq!(peer::decode(body.clone()).as_ref(), Ok(message), "{name}");
        assert!((0..body.len()).all(|length| peer::decode(body.slice(..length)).is_err()), "{name}");
        let longer = [&body[..], b"of a newer release"].concat();
        assert_eq!(peer::decode(longer.into()).as_ref(), Ok(message), "{name}");
    }
}

/// Damages the bodies of the messages. Each result must be refused, or survive a round trip.
pub(crate) fn damage(messages: &[(impl ToString, Message)]) {
    let valid = Vec::from_iter(messages.iter().map(|(_, message)| body_of(message).to_vec()));
    Samples { allocated: |work| allocation_counter::measure(work).bytes_total, ..Samples::new(&valid) }
        .damage(|input| {
            let Ok(message) = peer::decode(Bytes::copy_from_slice(input)) else { return false };
            // Compares bytes, since a reply may hold a NaN.
            let written = body_of(&message);
            assert_eq!(peer::decode(written.clone()).as_ref().map(body_of), Ok(written));
            true
        });
}

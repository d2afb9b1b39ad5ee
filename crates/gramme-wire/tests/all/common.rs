//! Shared test code: sample messages, splitting of streams, and golden files.
#![allow(dead_code, reason = "each test file uses its part")]

mod any;
mod each;
mod golden;
mod rounds;

pub(crate) use any::message;
pub(crate) use each::{one_of_each, one_of_each_op};
pub(crate) use golden::{golden, golden_names};
pub(crate) use rounds::{commit, one_of_each_for_failover, one_of_each_for_rounds, ran};

use bytes::BytesMut;
use gramme_wire::Message;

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
    gramme_wire::peer::encode(message, &mut out).unwrap();
    out
}

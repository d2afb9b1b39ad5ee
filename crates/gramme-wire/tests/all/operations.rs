//! Each operation of a put, and each reason that has a fixed text, against their golden bytes.

use crate::common::{assert_golden, body_of, one_of_each_op, with_body};
use gramme_core::counter::IncrementError;
use gramme_wire::{Failure, PeerReply, Reason, peer};

#[test]
fn every_operation_keeps_its_bytes() {
    assert_golden("operations.txt", &one_of_each_op());
}

#[test]
fn wrong_type_and_counter_errors_travel_as_their_text() {
    let refusal = |reason| with_body(PeerReply::Refused { failure: Box::new(Failure::not_applied(reason)) });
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
        let (typed, plain) = (refusal(reason), body_of(&refusal(Reason::Invalid(text.to_owned()))));
        assert_eq!(body_of(&typed), plain);
        assert_eq!(peer::decode(plain).unwrap(), typed);
    }
}

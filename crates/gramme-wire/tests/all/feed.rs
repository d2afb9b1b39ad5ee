//! Tests the encoding of the messages of the change feed.

use crate::common::{framed, golden};
use bytes::Bytes;
use gramme_core::feed::Cursor;
use gramme_core::{Dot, Incarnation, Key, PartitionId, Seen};
use gramme_damage::Samples;
use gramme_wire::feed::{FeedPage, FeedReply, FeedRequest, PageRequest, Start};
use gramme_wire::frame::HEADER_BYTES;
use gramme_wire::{Body, Message, PeerReply, PeerRequest, peer};

fn seen() -> Seen {
    let mut seen = Seen::new();
    seen.add(Dot::new(Incarnation(6), 200));
    seen
}

fn cursor() -> Cursor {
    let first = Cursor { group: Some(Incarnation(6)), done: Some(Seen::new()), ..Cursor::default() };
    first.advance(&seen(), Key::new("carts", b"k").ok(), seen())
}

pub(crate) fn page_request(start: Start) -> PageRequest {
    PageRequest { bucket: "carts".into(), cursor: cursor(), start }
}

fn messages() -> Vec<(&'static str, Message)> {
    let request = |request| Body::from(PeerRequest::Feed(Box::new(request)));
    let reply = |reply| Body::from(PeerReply::Feed(Box::new(reply)));
    let page = |start| request(FeedRequest::Page(page_request(start)));
    let bodies = [
        ("page", page(Start::Cursor)),
        ("page_after_changes", page(Start::AfterChanges)),
        ("page_at_once", page(Start::AtOnce)),
        ("page_now", page(Start::Now)),
        ("confirm", request(FeedRequest::Confirm(seen()))),
        ("seen", request(FeedRequest::Seen)),
        (
            "page_reply",
            reply(FeedReply::Page(FeedPage {
                entries: vec![("k".into(), "record".into())],
                cursor: cursor(),
            })),
        ),
        ("too_many", reply(FeedReply::TooMany)),
        ("behind", reply(FeedReply::Behind)),
        ("gap", reply(FeedReply::Gap)),
        ("confirmed", reply(FeedReply::Confirmed)),
        ("seen_reply", reply(FeedReply::Seen(seen()))),
    ];
    let message =
        |body| Message { correlation: 7, partition: PartitionId(3), remaining_us: 1000, sent_ns: 9, body };
    bodies.map(|(name, body)| (name, message(body))).into()
}

#[test]
fn every_message_of_the_feed_keeps_its_bytes() {
    let current =
        Vec::from_iter(messages().iter().map(|(name, message)| (name.to_string(), framed(message).to_vec())));
    for ((name, bytes), (_, message)) in golden("feed.txt", &current).into_iter().zip(messages()) {
        assert_eq!(peer::decode(bytes.slice(HEADER_BYTES..)), Ok(message), "{name}");
    }
}

#[test]
fn damaged_messages_of_the_feed() {
    let body = |message: &Message| framed(message)[HEADER_BYTES..].to_vec();
    let valid = Vec::from_iter(messages().iter().map(|(_, message)| body(message)));
    Samples { allocated: |work| allocation_counter::measure(work).bytes_total, ..Samples::new(&valid) }
        .damage(|input| {
            let Ok(message) = peer::decode(Bytes::copy_from_slice(input)) else { return false };
            let written = body(&message);
            assert_eq!(peer::decode(written.clone().into()).as_ref().map(body), Ok(written));
            true
        });
}

//! Tests the encoding of the messages of the change feed.

use crate::common::{assert_golden, damage};
use gramme_core::feed::Cursor;
use gramme_core::{Dot, Incarnation, Key, PartitionId, Seen};
use gramme_wire::feed::{FeedPage, FeedReply, FeedRequest, PageRequest, Start};
use gramme_wire::{Body, Message, PeerReply, PeerRequest};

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
    assert_golden("feed.txt", &messages());
}

#[test]
fn damaged_messages_of_the_feed() {
    damage(&messages());
}

//! Tests what a home serves to the consumer of a change feed.

use crate::world::*;
use gramme_core::codec::encode_record;
use gramme_core::feed::Cursor;
use gramme_core::{Dot, Incarnation, Seen};
use gramme_wire::feed::{FeedReply, FeedRequest, PageRequest, Start};
use gramme_wire::{Body, PeerReply, PeerRequest};

/// Asks for a page on behalf of a consumer that another home has shown this write.
fn page_after(harness: &Harness, write: Dot) -> FeedReply {
    let mut shown = Seen::default();
    shown.add(write);
    let (bucket, cursor) = (key("k").bucket().to_owned(), Cursor { shown, ..Cursor::default() });
    let request = FeedRequest::Page(PageRequest { bucket, cursor, start: Start::Cursor });
    harness.receive(harness.list[1], 9, 1_000_000, PeerRequest::Feed(Box::new(request)));
    harness.pass_ms(200);
    let replies = harness.take_sent().into_iter().filter_map(|sent| match sent.body {
        Body::Reply(PeerReply::Feed(reply)) => Some(*reply),
        _ => None,
    });
    replies.last().expect("the home replies")
}

#[test]
fn a_home_serves_no_page_until_it_has_what_the_consumer_was_shown() {
    let (harness, newer) = (Harness::at_home(), Dot::new(Incarnation(77), 2));
    let receive = |n, value| {
        harness.receive(harness.list[1], n, 1_000_000, merge("k", encode_record(&foreign(77, n, value))));
    };
    receive(1, "older");
    assert_eq!(page_after(&harness, newer), FeedReply::Behind);
    receive(2, "newer");
    assert!(matches!(page_after(&harness, newer), FeedReply::Page(page) if page.entries.len() == 1));
}

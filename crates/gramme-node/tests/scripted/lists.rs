//! Tests paged listings, which must return each key exactly once.

use crate::world::*;
use bytes::Bytes;
use gramme_core::Frontier;
use gramme_core::codec::encode_record;
use gramme_node::request::{ListPage, Listed, Request};
use gramme_wire::{Entry, PeerReply, Reason};

fn entry(name: &'static str, n: u64) -> Entry {
    Entry { key: Bytes::from_static(name.as_bytes()), record: encode_record(&foreign(77, n, name)) }
}

fn reply(names: &[(&'static str, u64)], more: bool) -> PeerReply {
    let entries = names.iter().map(|&(name, n)| entry(name, n)).collect();
    PeerReply::List { complete: true, entries, more, frontier: Frontier::none(), stored_keys: None }
}

fn keys(listed: &Listed) -> Vec<String> {
    listed.entries.iter().map(|entry| String::from_utf8_lossy(&entry.0).into_owned()).collect()
}

/// A fallback whose peers have all been connected for long, so that R homes suffice.
fn settled() -> Harness {
    let harness = Harness::at_fallback();
    harness.freeze_ms(600_000);
    harness.pass_ms(1);
    harness.take_sent();
    harness
}

#[test]
fn a_page_that_one_replica_cut_short_ends_there_for_all() {
    let harness = settled();
    let list = harness.request(Request::List(page()));
    let asked = harness.take_sent();
    harness.reply(&asked[0], reply(&[("a", 1), ("c", 3)], true));
    harness.reply(&asked[1], reply(&[("b", 2), ("d", 4), ("e", 5)], false));
    let first = list.listed();
    assert_eq!(keys(&first), ["a", "b", "c"]);
    assert_eq!(first.next_after.as_deref(), Some(&b"c"[..]));
    let list = harness.request(Request::List(ListPage { after: first.next_after, ..page() }));
    let asked = harness.take_sent();
    harness.reply(&asked[0], reply(&[("d", 4), ("e", 5)], false));
    harness.reply(&asked[1], reply(&[("d", 4), ("e", 5)], false));
    let second = list.listed();
    assert_eq!(keys(&second), ["d", "e"]);
    assert_eq!(second.next_after, None);
}

#[test]
fn a_page_holds_no_more_keys_than_were_asked_for() {
    let harness = settled();
    let list = harness.request(Request::List(ListPage { keys_max: 3, ..page() }));
    let asked = harness.take_sent();
    harness.reply(&asked[0], reply(&[("a", 1), ("c", 3), ("e", 5)], true));
    harness.reply(&asked[1], reply(&[("b", 2), ("d", 4)], false));
    let listed = list.listed();
    assert_eq!(keys(&listed), ["a", "b", "c"]);
    assert_eq!(listed.next_after.as_deref(), Some(&b"c"[..]), "the next page goes on there");
}

#[test]
fn a_home_that_is_silent_does_not_fail_a_list() {
    let harness = settled();
    let list = harness.request(Request::List(page()));
    let asked = harness.take_sent();
    harness.reply(&asked[0], reply(&[("a", 1)], false));
    harness.pass_ms(151);
    let further = harness.take_sent();
    assert_eq!(further.len(), 1, "the third home is asked");
    harness.reply(&further[0], reply(&[("a", 1)], false));
    assert_eq!(keys(&list.listed()), ["a"]);
}

#[test]
fn a_list_shows_nothing_that_a_crash_could_take_back() {
    let harness = Harness::at_home();
    harness.world.disk.hold_commits(true);
    harness.request(write(put("k", "v", 1)));
    harness.take_sent();
    let list =
        harness.request(Request::List(ListPage { r: Some(gramme_core::bucket::Level::One), ..page() }));
    assert!(list.is_pending(), "the row is in the engine and not yet durable");
    harness.world.disk.hold_commits(false);
    harness.world.run();
    assert_eq!(keys(&list.listed()), ["k"]);
}

#[test]
fn a_bucket_that_cannot_be_is_refused_by_name() {
    let harness = Harness::at_home();
    let failure = harness.request(Request::List(ListPage { bucket: "x".repeat(257), ..page() })).failure();
    assert!(matches!(failure.reason, Reason::Invalid(_)), "{failure}");
}

#[test]
fn after_a_return_two_stale_homes_do_not_hide_the_keys_of_the_third() {
    let harness = Harness::at_fallback();
    let list = harness.request(Request::List(page()));
    let asked = harness.take_sent();
    asked[..2].iter().for_each(|stale| harness.reply(stale, reply(&[], false)));
    harness.reply(&asked[2], reply(&[("a", 1)], false));
    assert_eq!(keys(&list.listed()), ["a"]);
}

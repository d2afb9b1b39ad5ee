//! Tests the shortcuts of a full pull: equal Merkle roots, and large pages between idle shards.

use super::refill::{next_pull, serve_refill};
use super::*;
use gramme_core::merkle::{self, Item};

fn root_in(pull: &Sent) -> Option<Item> {
    let Body::Request(PeerRequest::Pull { root, .. }) = pull.body else { panic!("{pull:?}") };
    root
}

/// Refills a home from the first of the other two, which has one value. Returns the pull from the second.
fn refill_from_first(harness: &Harness) -> Sent {
    harness.post(Event::Fact(Fact::Directory(DataState::Refilling)));
    harness.pass_ms(100);
    let first = next_pull(harness);
    assert_eq!(root_in(&first), None);
    serve_refill(harness, &first, vec![pulled_record("k", &foreign(9, 7, "v"))], Frontier::none());
    next_pull(harness)
}

fn same_root_reply(frontier: Frontier) -> PeerReply {
    let PeerReply::Pull(empty) = page(Vec::new(), None, Some(up_to(7))) else { unreachable!() };
    PeerReply::Pull(PullPage { has_same_root: true, frontier, ..empty })
}

fn pull_with(harness: &Harness, root: Option<merkle::Item>) -> PullPage {
    let request = PeerRequest::Pull {
        generation: generation(5),
        seen: up_to(10_000),
        source: PullSource::Home,
        full: true,
        root,
    };
    harness.receive(harness.list[1], 50, 500_000, request);
    let Body::Reply(PeerReply::Pull(page)) = only(harness, "pull reply").body else { unreachable!() };
    page
}

#[test]
fn a_second_home_with_the_same_root_completes_a_refill_without_sending_its_values() {
    let harness = Harness::at_home();
    let second = refill_from_first(&harness);
    assert_eq!(root_in(&second), Some(merkle::item(&key("k"), &foreign(9, 7, "v"))));

    harness.reply(&second, same_root_reply(Frontier::from_bases([(Incarnation(9), 7)])));
    assert_eq!(harness.peer_read("k"), (true, foreign(9, 7, "v")));
}

#[test]
fn a_tree_from_before_the_loss_proves_nothing() {
    let harness = Harness::at_home();
    harness.receive(harness.list[1], 5, 500_000, merge("maybe lost", encode_record(&foreign(9, 1, "v"))));
    assert_eq!(root_in(&refill_from_first(&harness)), None);
}

#[test]
fn a_late_copy_that_arrives_after_the_root_was_sent_is_still_removed() {
    let harness = Harness::at_home();
    let (second, frontier) = (refill_from_first(&harness), Frontier::from_bases([(Incarnation(9), 5)]));
    harness.receive(harness.list[1], 5, 500_000, merge("deleted", encode_record(&foreign(9, 1, "old"))));
    harness.reply(&second, same_root_reply(frontier.clone()));

    let again = next_pull(&harness);
    assert_eq!((again.to, root_in(&again)), (second.to, None));
    serve_refill(&harness, &again, vec![pulled_record("k", &foreign(9, 7, "v"))], frontier);
    assert_eq!(harness.peer_read("deleted"), (true, Record::new()));
}

#[test]
fn a_home_with_the_same_root_sends_only_its_tombstones() {
    let (harness, value, deleted) = (Harness::at_home(), foreign(9, 1, "v"), foreign(9, 2, "old"));
    let dot = gramme_core::Dot::new(Incarnation(9), 3);
    let tombstone =
        gramme_core::Sibling::tombstone(dot, Default::default(), gramme_core::RequestId(3), harness.list[1]);
    let deleted = deleted.put(&gramme_core::Context::from_record(&deleted, None), tombstone);
    harness.receive(harness.list[1], 5, 500_000, merge("deleted", encode_record(&deleted)));
    harness.receive(harness.list[1], 6, 500_000, merge("k", encode_record(&value)));

    let pulled = |root| {
        let page = pull_with(&harness, Some(root));
        (page.has_same_root, page.pulled.into_iter().map(|pulled| pulled.key).collect::<Vec<_>>())
    };
    assert_eq!(pulled(merkle::item(&key("k"), &value)), (true, vec![key("deleted")]));
    assert_eq!(pulled(1), (false, vec![key("deleted"), key("k")]));
}

#[test]
fn pages_are_large_only_while_the_sender_has_no_clients() {
    let harness = Harness::at_home();
    for n in 1..=200 {
        harness.receive(
            harness.list[1],
            100 + n,
            500_000,
            merge(&n.to_string(), encode_record(&foreign(9, n, "v"))),
        );
    }
    let first_page = || {
        let page = pull_with(&harness, None);
        (page.is_sender_idle, page.pulled.len())
    };
    assert_eq!(first_page(), (false, PULL_PAGE_RECORDS_MAX));
    (0..20).for_each(|_| harness.pass_ms(100));
    assert_eq!(first_page(), (true, 200));
}

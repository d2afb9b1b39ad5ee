//! Tests homes of a large collection that have diverged, by missing writes or by both coordinating some. They used to resend and store all
//! elements for each request, until they stalled.

use super::*;
use gramme_core::Outcome;
use gramme_core::bucket::Level;
use gramme_node::Probe;
use gramme_node::request::{CopyPage, ListPage, Restore};
use gramme_wire::Reason;

/// Two homes with the same 900 fields, which take about 20,000 bytes in a message.
fn homes() -> (Harness, Harness) {
    let (first, second) = (Harness::at_home(), Harness::at_second_home());
    replicate(&first, &[&second], edit(0..900, Some("old"), 1));
    (first, second)
}

/// Makes a home coordinate a write. Returns its message to `other`, undelivered.
fn coordinated(home: &Harness, other: &Harness, request: Request) -> Sent {
    let Request::Put(put) = request else { panic!("a put") };
    home.receive(home.list[2], put.request.0 as u64, 900_000, PeerRequest::Forward { put });
    let messages = home.take_sent();
    messages.iter().for_each(|sent| home.reply(sent, PeerReply::Merge));
    home.take_sent();
    messages.into_iter().find(|sent| sent.to == other.node.status().node).expect("it tells the other home")
}

/// Waits until the home has dropped its earlier states of the collection.
fn forget(home: &Harness) {
    home.pass_ms(6000);
    home.take_sent();
}

fn fetches(harness: &Harness) -> usize {
    harness.world.probes.borrow().iter().filter(|probe| matches!(probe, Probe::FetchEnded { .. })).count()
}

fn bytes_in(sent: &[Body]) -> usize {
    sent.iter().map(bytes_of).sum()
}

fn acks(sent: &[Body]) -> usize {
    sent.iter().filter(|body| kind_of(body) == "merge reply").count()
}

#[test]
fn a_home_that_was_away_fetches_once_and_only_what_it_has_missed() {
    let (first, second) = homes();
    coordinated(&first, &second, edit(7..8, Some("new"), 2));
    coordinated(&first, &second, edit(800..801, None, 3));
    let (first, second) = (first.restarted(), second.restarted());
    let puts: Vec<Pending> = (10..30).map(|n| first.request(edit(n..n + 1, Some("new"), n.into()))).collect();
    let sent = relay_all(&[&first, &second]);
    assert!(puts.iter().all(|put| put.done().acks.homes > 1));
    assert_eq!((acks(&sent), fetches(&second)), (20, 1));
    let fetched: usize = sent.iter().filter(|body| kind_of(body) == "fetch reply").map(bytes_of).sum();
    assert!(fetched < 3000, "{fetched} bytes");
    assert_eq!(rows(&second, KIND_ELEMENT), rows(&first, KIND_ELEMENT));
}

#[test]
fn a_home_without_the_collection_fetches_it_in_pages() {
    let (first, second) = (Harness::at_home(), Harness::at_second_home());
    replicate(&first, &[], edit(0..3000, Some("old"), 1));
    first.request(edit(7..8, Some("new"), 2));
    let sent = relay_all(&[&first, &second]);
    assert_eq!((acks(&sent), sent.iter().filter(|body| kind_of(body) == "fetch").count()), (1, 3));
    assert_eq!(read(&second, &first).len(), 3000);
}

#[test]
fn a_home_acknowledges_no_write_whose_elements_do_not_come_and_asks_once_for_all_that_wait() {
    let (first, second) = homes();
    let late: Vec<Sent> =
        (2..10).map(|n| coordinated(&first, &second, edit(n..n + 1, None, n.into()))).collect();
    coordinated(&first, &second, edit(10..11, None, 10));
    forget(&first);
    late[1..].iter().for_each(|sent| deliver(sent, &first, &second));
    let sent = relay_all(&[&first, &second]);
    assert_eq!((acks(&sent), fetches(&second), rows(&second, KIND_ELEMENT).len()), (0, 1, 900));
    first.request(edit(11..12, None, 11));
    assert_eq!(
        acks(&relay_all(&[&first, &second])),
        1,
        "the next write has a state that its coordinator knows"
    );
    assert_eq!(rows(&second, KIND_ELEMENT).len(), 890);
}

#[test]
fn a_late_write_needs_no_elements() {
    let (first, second) = homes();
    let late = coordinated(&first, &second, edit(2..3, None, 2));
    first.request(edit(3..4, None, 3));
    relay_all(&[&first, &second]);
    let second = second.restarted();
    assert_eq!(relay(&late, &first, &second), PeerReply::Merge);
}

#[test]
fn siblings_share_the_rows_of_their_elements_and_travel_as_changes() {
    let (first, second) = homes();
    let before = rows(&first, KIND_ELEMENT);
    let mine = coordinated(&first, &second, edit(0..2, None, 2));
    for n in [899, 900, 901] {
        let theirs = coordinated(&second, &first, edit(n..n + 1, Some("new"), n.into()));
        assert_eq!(relay(&theirs, &second, &first), PeerReply::Merge);
    }
    assert_eq!(relay(&mine, &first, &second), PeerReply::Merge);
    assert_eq!(stored_record(&first).summaries().count(), 2);
    assert!(first.world.disk.largest_row(&[0, 0, KIND_DATA]) < 1000, "only summaries");
    assert_eq!(rows(&first, KIND_ELEMENT).iter().filter(|row| !before.contains(row)).count(), 5);

    let (first, second) = (first.restarted(), second.restarted());
    let all = read(&first, &second);
    assert_eq!((all.len(), &*all["field 0899"]), (900, "new 899"), "after a restart");
    first.request(edit(5..6, Some("new"), 3));
    let sent = relay_all(&[&first, &second]);
    assert!(acks(&sent) == 1 && bytes_in(&sent) < 1000, "{} bytes merge them", bytes_in(&sent));
    assert_eq!((stored_record(&second).siblings().len(), rows(&second, KIND_ELEMENT).len()), (1, 900));
}

#[test]
fn a_read_after_a_cut_fetches_and_repairs_only_what_differs() {
    let (first, second) = homes();
    for n in 2..6 {
        coordinated(&first, &second, edit(n..n + 1, None, n.into()));
        coordinated(&second, &first, edit(900 + n..901 + n, Some("new"), (10 + n).into()));
    }
    let (first, second) = (first.restarted(), second.restarted());
    first.lose(&first.list[2..]);
    let got = first.request(Request::Get(Get::new(hash())));
    let sent = relay_all(&[&first, &second]);
    let all = fields_of(&got.got().record);
    assert!(all.len() == 900 && all.contains_key("field 0905") && !all.contains_key("field 0005"));
    assert!(bytes_in(&sent) < 6000, "{} bytes", bytes_in(&sent));
    assert_eq!((stored_record(&first).siblings().len(), stored_record(&first)), (2, stored_record(&second)));
}

#[test]
fn a_read_begins_again_if_the_home_whose_elements_it_lacks_falls_silent() {
    use_eventual_buckets();
    let (first, second) = homes();
    let other = Harness::at_fallback();
    other.lose(&other.list[2..3]);
    coordinated(&first, &second, edit(7..8, Some("new"), 2));
    let got = other.request(Request::Get(Get::new(hash())));
    for sent in other.take_sent() {
        other.reply(&sent, relay(&sent, &other, if sent.to == other.list[0] { &first } else { &second }));
    }
    assert_eq!(other.take_kinds(), [(other.list[0], "fetch")]);
    other.world.frozen.borrow_mut().insert(other.list[0]);
    for _ in 0..80 {
        other.pass_ms(10);
        relay_all(&[&other, &second]);
    }
    assert_eq!(fields_of(&got.got().record)["field 0007"], "old 7");
}

/// Regression test: the home acknowledged the removal, but the field stayed.
#[test]
fn a_home_that_cannot_get_what_its_client_has_seen_removes_nothing() {
    let (first, second) = (Harness::at_home(), Harness::at_second_home());
    let put = first.request(edit(0..4, Some("old"), 1));
    relay_all(&[&first]);
    let context = Some(put.done().context);
    second.lose(&[second.list[0], second.list[2]]);
    let reply_to = |request| {
        let Request::Put(put) = request else { panic!("a put") };
        let put = Box::new(Put { context: context.clone(), ..*put });
        second.receive(second.list[3], put.request.0 as u64, 900_000, PeerRequest::Forward { put });
        second.pass_ms(500);
        second.take_sent().into_iter().map(|sent| sent.body).find(|body| kind_of(body) != "read")
    };
    let Some(Body::Reply(PeerReply::Forward { result: Err(failure) })) = reply_to(edit(3..4, None, 2)) else {
        panic!("it refuses")
    };
    assert_eq!((failure.reason, failure.outcome), (Reason::Stale, Outcome::NotApplied));
    assert_eq!(reply_to(edit(4..5, Some("new"), 3)).as_ref().map(kind_of), Some("hint"), "but it adds");
}

#[test]
fn homes_merge_the_siblings_of_a_large_collection_in_turn() {
    let (first, second) = homes();
    let mine = coordinated(&first, &second, edit(0..10, None, 2));
    let theirs = coordinated(&second, &first, edit(899..910, Some("new"), 3));
    _ = (relay(&mine, &first, &second), relay(&theirs, &second, &first));
    let both = stored_record(&first);
    [&first, &second].into_iter().for_each(forget);
    let merged = stored_record(&first);
    assert_eq!((merged.siblings().len(), stored_record(&second).siblings().len()), (1, 2));
    assert_eq!(
        merged.last_written().map(|sibling| sibling.stamp),
        both.last_written().map(|sibling| sibling.stamp)
    );
    assert_eq!(rows(&first, KIND_ELEMENT).len(), 900);
    second.pass_ms(40_000);
    assert_eq!(
        rows(&second, KIND_ELEMENT),
        rows(&first, KIND_ELEMENT),
        "the second home has not heard of it"
    );
}

/// Regression test: the reader cached what it had read as the latest state, and the next write built on that.
#[test]
fn a_slow_read_from_the_disk_does_not_undo_a_write_that_overtakes_it() {
    let (first, second) = homes();
    let first = first.restarted();
    first.world.disk.hold_next_scan();
    first.receive(first.list[2], 99, 500_000, PeerRequest::read(hash()));
    replicate(&first, &[&second], edit(0..1, Some("new"), 2));
    first.world.disk.release_scan();
    first.pass_ms(1);
    first.take_sent();
    replicate(&first, &[], edit(1..2, Some("new"), 3));
    let all = read(&first.restarted(), &second);
    assert_eq!((&*all["field 0000"], &*all["field 0001"]), ("new 0", "new 1"));
}

/// Regression test: listings used only the last written sibling, so SCAN and exports omitted a key that GET returned.
#[test]
fn a_list_has_a_collection_if_a_read_finds_elements_in_it() {
    for (size, values) in [(4, false), (4, true), (900, false), (900, true)] {
        let (first, second) = (Harness::at_home(), Harness::at_second_home());
        replicate(&first, &[&second], edit(0..size, Some("old"), 1));
        let added = coordinated(&second, &first, edit(999..1000, Some("new"), 2));
        first.pass_ms(10);
        coordinated(&first, &second, edit(0..size, None, 3));
        relay(&added, &second, &first);
        let page = ListPage { bucket: "default".to_string(), values, r: Some(Level::One), ..page() };
        assert_eq!(first.request(Request::List(page)).listed().entries.len(), 1, "{size} {values}");
    }
}

#[test]
fn a_backup_and_a_restore_of_a_very_large_collection_send_it_in_pages() {
    let (first, second, other) = (Harness::at_home(), Harness::at_second_home(), Harness::at_fallback());
    let text = "x".repeat(10_000);
    replicate(&first, &[&second], edit(0..100, Some(&text), 1));
    other.lose(&other.list[2..3]);
    let page = CopyPage { partition: PARTITION, after: None, keys_max: 10 };
    let copy = other.request(Request::Copy(page));
    let mut sent = relay_all(&[&first, &second, &other]);
    let Response::Copied(mut copied) = copy.response() else { panic!("it can be read") };
    let (key, record) = copied.entries.remove(0);
    assert!(fields_of(&record).len() == 100 && bytes_in(&sent) < 1_100_000, "one home sends the elements");

    let (emptied, other) = (Harness::at_home(), Harness::at_fallback());
    other.request(Request::Restore(Box::new(Restore { key, record })));
    sent.extend(relay_all(&[&emptied, &other]));
    assert_eq!(rows(&emptied, KIND_ELEMENT), rows(&first, KIND_ELEMENT));
    assert!(sent.iter().all(|body| bytes_of(body) < 300_000));
}

/// Regression test: each short outage of a home made a fallback fetch, store and remove all elements, and stall meanwhile.
#[test]
fn a_very_large_collection_gets_a_hint_only_if_fewer_than_two_homes_answer() {
    let first = Harness::at_home();
    replicate(&first, &[], edit(0..20, Some(&"x".repeat(100_000)), 1));
    let hints_after = |request, is_silent: bool| {
        let put = first.request(edit(0..1, Some("new"), request));
        let mut hints = 0;
        for _ in 0..200 {
            for sent in first.take_sent().iter().filter(|sent| !is_silent || sent.to != first.list[1]) {
                hints += usize::from(kind_of(&sent.body) == "hint");
                first.reply(sent, PeerReply::Merge);
            }
            first.pass_ms(10);
        }
        put.done();
        hints
    };
    first.lose(&first.list[2..3]);
    assert_eq!(hints_after(2, false), 0);
    first.world.frozen.borrow_mut().insert(first.list[1]);
    assert!(hints_after(3, true) > 0);
}

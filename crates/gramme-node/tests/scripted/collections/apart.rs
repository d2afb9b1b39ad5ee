//! Tests homes of a large collection that have diverged, by missing writes or by both coordinating some. They used to resend and store all
//! elements for each request, until they stalled.

use super::*;
use gramme_core::Outcome;
use gramme_core::bucket::Level;
use gramme_node::Probe;
use gramme_node::request::{CopyPage, ListPage, Restore};
use gramme_wire::Reason;

/// Two homes with the same 900 fields, which take about 20,000 bytes in a message.
fn homes() -> (Story, Story) {
    let (first, second) = (Story::at_home(), Story::at_second_home());
    written(&first, &[&second], edit(0..900, Some("old"), 1));
    (first, second)
}

/// Makes a home coordinate a write. Returns its message to `other`, undelivered.
fn coordinated(home: &Story, other: &Story, request: Request) -> Said {
    let Request::Put(put) = request else { panic!("a put") };
    home.peer_says(home.list[2], put.request.0 as u64, 900_000, PeerRequest::Forward { put });
    let told = home.heard();
    told.iter().for_each(|said| home.answers(said, PeerReply::Merge));
    home.heard();
    told.into_iter().find(|said| said.to == other.node.status().node).expect("it tells the other home")
}

/// Waits until the home has dropped its earlier states of the collection.
fn forget(home: &Story) {
    home.pass_ms(6000);
    home.heard();
}

fn fetches(story: &Story) -> usize {
    story.world.probes.borrow().iter().filter(|probe| matches!(probe, Probe::FetchEnded { .. })).count()
}

fn bytes_in(said: &[Body]) -> usize {
    said.iter().map(bytes_of).sum()
}

fn taken(said: &[Body]) -> usize {
    said.iter().filter(|body| word(body) == "merge reply").count()
}

#[test]
fn a_home_that_was_away_fetches_once_and_only_what_it_has_missed() {
    let (first, second) = homes();
    coordinated(&first, &second, edit(7..8, Some("new"), 2));
    coordinated(&first, &second, edit(800..801, None, 3));
    let (first, second) = (first.with_a_cold_cache(), second.with_a_cold_cache());
    let puts: Vec<Pending> = (10..30).map(|n| first.asks(edit(n..n + 1, Some("new"), n.into()))).collect();
    let said = talk(&[&first, &second]);
    assert!(puts.iter().all(|put| put.done().acks.homes > 1));
    assert_eq!((taken(&said), fetches(&second)), (20, 1));
    let fetched: usize = said.iter().filter(|body| word(body) == "fetch reply").map(bytes_of).sum();
    assert!(fetched < 3000, "{fetched} bytes");
    assert_eq!(rows(&second, KIND_ELEMENT), rows(&first, KIND_ELEMENT));
}

#[test]
fn a_home_without_the_collection_fetches_it_in_pages() {
    let (first, second) = (Story::at_home(), Story::at_second_home());
    written(&first, &[], edit(0..3000, Some("old"), 1));
    first.asks(edit(7..8, Some("new"), 2));
    let said = talk(&[&first, &second]);
    assert_eq!((taken(&said), said.iter().filter(|body| word(body) == "fetch").count()), (1, 3));
    assert_eq!(read(&second, &first).len(), 3000);
}

#[test]
fn a_home_acknowledges_no_write_whose_elements_do_not_come_and_asks_once_for_all_that_wait() {
    let (first, second) = homes();
    let late: Vec<Said> =
        (2..10).map(|n| coordinated(&first, &second, edit(n..n + 1, None, n.into()))).collect();
    coordinated(&first, &second, edit(10..11, None, 10));
    forget(&first);
    late[1..].iter().for_each(|said| deliver(said, &first, &second));
    let said = talk(&[&first, &second]);
    assert_eq!((taken(&said), fetches(&second), rows(&second, KIND_ELEMENT).len()), (0, 1, 900));
    first.asks(edit(11..12, None, 11));
    assert_eq!(taken(&talk(&[&first, &second])), 1, "the next write has a state that its coordinator knows");
    assert_eq!(rows(&second, KIND_ELEMENT).len(), 890);
}

#[test]
fn a_late_write_needs_no_elements() {
    let (first, second) = homes();
    let late = coordinated(&first, &second, edit(2..3, None, 2));
    first.asks(edit(3..4, None, 3));
    talk(&[&first, &second]);
    let second = second.with_a_cold_cache();
    assert_eq!(bring(&late, &first, &second), PeerReply::Merge);
}

#[test]
fn siblings_share_the_rows_of_their_elements_and_travel_as_changes() {
    let (first, second) = homes();
    let before = rows(&first, KIND_ELEMENT);
    let mine = coordinated(&first, &second, edit(0..2, None, 2));
    for n in [899, 900, 901] {
        let theirs = coordinated(&second, &first, edit(n..n + 1, Some("new"), n.into()));
        assert_eq!(bring(&theirs, &second, &first), PeerReply::Merge);
    }
    assert_eq!(bring(&mine, &first, &second), PeerReply::Merge);
    assert_eq!(held(&first).summaries().count(), 2);
    assert!(first.world.disk.largest_row(&[0, 0, KIND_DATA]) < 1000, "only summaries");
    assert_eq!(rows(&first, KIND_ELEMENT).iter().filter(|row| !before.contains(row)).count(), 5);

    let (first, second) = (first.with_a_cold_cache(), second.with_a_cold_cache());
    let all = read(&first, &second);
    assert_eq!((all.len(), &*all["field 0899"]), (900, "new 899"), "after a restart");
    first.asks(edit(5..6, Some("new"), 3));
    let said = talk(&[&first, &second]);
    assert!(taken(&said) == 1 && bytes_in(&said) < 1000, "{} bytes unite them", bytes_in(&said));
    assert_eq!((held(&second).siblings().len(), rows(&second, KIND_ELEMENT).len()), (1, 900));
}

#[test]
fn a_read_after_a_cut_fetches_and_repairs_only_what_differs() {
    let (first, second) = homes();
    for n in 2..6 {
        coordinated(&first, &second, edit(n..n + 1, None, n.into()));
        coordinated(&second, &first, edit(900 + n..901 + n, Some("new"), (10 + n).into()));
    }
    let (first, second) = (first.with_a_cold_cache(), second.with_a_cold_cache());
    first.lose(&first.list[2..]);
    let got = first.asks(Request::Get(Get::new(hash())));
    let said = talk(&[&first, &second]);
    let all = fields_of(&got.got().record);
    assert!(all.len() == 900 && all.contains_key("field 0905") && !all.contains_key("field 0005"));
    assert!(bytes_in(&said) < 6000, "{} bytes", bytes_in(&said));
    assert_eq!((held(&first).siblings().len(), held(&first)), (2, held(&second)));
}

#[test]
fn a_read_begins_again_if_the_home_whose_elements_it_lacks_falls_silent() {
    let (first, second) = homes();
    let other = Story::at_fallback();
    other.lose(&other.list[2..3]);
    coordinated(&first, &second, edit(7..8, Some("new"), 2));
    let got = other.asks(Request::Get(Get::new(hash())));
    for said in other.heard() {
        other.answers(&said, bring(&said, &other, if said.to == other.list[0] { &first } else { &second }));
    }
    assert_eq!(other.heard_words(), [(other.list[0], "fetch")]);
    other.world.frozen.borrow_mut().insert(other.list[0]);
    for _ in 0..80 {
        other.pass_ms(10);
        talk(&[&other, &second]);
    }
    assert_eq!(fields_of(&got.got().record)["field 0007"], "old 7");
}

/// Regression test: the home acknowledged the removal, but the field stayed.
#[test]
fn a_home_that_cannot_get_what_its_client_has_seen_removes_nothing() {
    let (first, second) = (Story::at_home(), Story::at_second_home());
    let put = first.asks(edit(0..4, Some("old"), 1));
    talk(&[&first]);
    let context = Some(put.done().context);
    second.lose(&[second.list[0], second.list[2]]);
    let answer_to = |request| {
        let Request::Put(put) = request else { panic!("a put") };
        let put = Box::new(Put { context: context.clone(), ..*put });
        second.peer_says(second.list[3], put.request.0 as u64, 900_000, PeerRequest::Forward { put });
        second.pass_ms(500);
        second.heard().into_iter().map(|said| said.body).find(|body| word(body) != "read")
    };
    let Some(Body::Reply(PeerReply::Forward { result: Err(failure) })) = answer_to(edit(3..4, None, 2))
    else {
        panic!("it refuses")
    };
    assert_eq!((failure.reason, failure.outcome), (Reason::Stale, Outcome::NotApplied));
    assert_eq!(answer_to(edit(4..5, Some("new"), 3)).as_ref().map(word), Some("hint"), "but it adds");
}

#[test]
fn homes_unite_the_siblings_of_a_large_collection_in_turn() {
    let (first, second) = homes();
    let mine = coordinated(&first, &second, edit(0..10, None, 2));
    let theirs = coordinated(&second, &first, edit(899..910, Some("new"), 3));
    _ = (bring(&mine, &first, &second), bring(&theirs, &second, &first));
    let both = held(&first);
    [&first, &second].into_iter().for_each(forget);
    let united = held(&first);
    assert_eq!((united.siblings().len(), held(&second).siblings().len()), (1, 2));
    assert_eq!(united.last_written().map(|it| it.stamp), both.last_written().map(|it| it.stamp));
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
    let first = first.with_a_cold_cache();
    first.world.disk.hold_next_scan();
    first.peer_says(first.list[2], 99, 500_000, PeerRequest::read(hash()));
    written(&first, &[&second], edit(0..1, Some("new"), 2));
    first.world.disk.release_scan();
    first.pass_ms(1);
    first.heard();
    written(&first, &[], edit(1..2, Some("new"), 3));
    let all = read(&first.with_a_cold_cache(), &second);
    assert_eq!((&*all["field 0000"], &*all["field 0001"]), ("new 0", "new 1"));
}

/// Regression test: listings used only the last written sibling, so SCAN and exports omitted a key that GET returned.
#[test]
fn a_list_has_a_collection_if_a_read_finds_elements_in_it() {
    for (size, values) in [(4, false), (4, true), (900, false), (900, true)] {
        let (first, second) = (Story::at_home(), Story::at_second_home());
        written(&first, &[&second], edit(0..size, Some("old"), 1));
        let added = coordinated(&second, &first, edit(999..1000, Some("new"), 2));
        first.pass_ms(10);
        coordinated(&first, &second, edit(0..size, None, 3));
        bring(&added, &second, &first);
        let page = ListPage { bucket: "default".to_string(), values, r: Some(Level::One), ..page() };
        assert_eq!(first.asks(Request::List(page)).listed().entries.len(), 1, "{size} {values}");
    }
}

#[test]
fn a_backup_and_a_restore_of_a_very_large_collection_send_it_in_pages() {
    let (first, second, other) = (Story::at_home(), Story::at_second_home(), Story::at_fallback());
    let text = "x".repeat(10_000);
    written(&first, &[&second], edit(0..100, Some(&text), 1));
    other.lose(&other.list[2..3]);
    let page = CopyPage { partition: PARTITION, after: None, keys_max: 10 };
    let copy = other.asks(Request::Copy(page));
    let mut said = talk(&[&first, &second, &other]);
    let Response::Copied(mut copied) = copy.response() else { panic!("it can be read") };
    let (key, record) = copied.entries.remove(0);
    assert!(fields_of(&record).len() == 100 && bytes_in(&said) < 1_100_000, "one home sends the elements");

    let (emptied, other) = (Story::at_home(), Story::at_fallback());
    other.asks(Request::Restore(Box::new(Restore { key, record })));
    said.extend(talk(&[&emptied, &other]));
    assert_eq!(rows(&emptied, KIND_ELEMENT), rows(&first, KIND_ELEMENT));
    assert!(said.iter().all(|body| bytes_of(body) < 300_000));
}

/// Regression test: each short outage of a home made a fallback fetch, store and remove all elements, and stall meanwhile.
#[test]
fn a_very_large_collection_gets_a_hint_only_if_fewer_than_two_homes_answer() {
    let first = Story::at_home();
    written(&first, &[], edit(0..20, Some(&"x".repeat(100_000)), 1));
    let hints_after = |request, is_silent: bool| {
        let put = first.asks(edit(0..1, Some("new"), request));
        let mut hints = 0;
        for _ in 0..200 {
            for said in first.heard().iter().filter(|said| !is_silent || said.to != first.list[1]) {
                hints += usize::from(word(&said.body) == "hint");
                first.answers(said, PeerReply::Merge);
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

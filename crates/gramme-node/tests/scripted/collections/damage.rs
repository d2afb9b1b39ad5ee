//! Tests how the scrub finds damage in large collections and hints, and which copies a repair may use.

use super::{edit, hash, relay, relay_all, replicate, rows, stored_record};
use crate::world::*;
use gramme_core::Frontier;
use gramme_core::codec::encode_record;
use gramme_core::limits::ROW_REPAIR_RETRY_MS;
use gramme_node::Probe;
use gramme_node::request::{AdminRequest, Response};
use gramme_node::rows::{KIND_DATA, KIND_ELEMENT, KIND_HINT, decode_hint, element_row, key_row};
use gramme_wire::{PeerReply, PeerRequest, Reason};

/// Returns two homes that have a hash of 500 fields.
fn homes_with_a_hash() -> (Harness, Harness) {
    let (first, second) = (Harness::at_home(), Harness::at_second_home());
    replicate(&first, &[&second], edit(0..500, Some("old"), 1));
    (first, second)
}

fn damage(harness: &Harness, kind: u8, position: usize) {
    let (row, _) = rows(harness, kind).remove(position);
    harness.world.disk.set_row(row, "garbage".into());
}

/// Runs `gramme repair verify`, and returns how many rows it found unreadable.
fn verify(harness: &Harness, bucket: Option<&str>) -> u64 {
    let mut status = harness.request(AdminRequest::Verify(bucket.map(str::to_owned)).into()).response();
    loop {
        let Response::Repair(repair) = status else { panic!("a status: {status:?}") };
        if let Some(verify) = repair.verify.filter(|verify| !verify.running) {
            return verify.corrupt;
        }
        harness.pass_ms(10);
        status = harness.request(AdminRequest::Repair.into()).response();
    }
}

/// Lets a node try to repair its rows. `intact` is the second home, the third has the same rows damaged, and the fallbacks have nothing.
fn repair_from(harness: &Harness, intact: &Harness) {
    for _ in 0..4 * ROW_REPAIR_RETRY_MS / 10 {
        harness.pass_ms(10);
        for sent in harness.take_sent() {
            match (harness.list.iter().position(|&id| id == sent.to), kind_of(&sent.body)) {
                (Some(1), "read" | "fetch") => harness.reply(&sent, relay(&sent, harness, intact)),
                (Some(1), "offer") => {
                    let covered = intact.seen().1.contains(&harness.seen().1);
                    harness.reply(&sent, PeerReply::Offer { covered });
                }
                (Some(2), "offer") => harness.reply(&sent, PeerReply::Offer { covered: true }),
                (Some(2), "read") => harness.reply(&sent, refuse(Reason::Disk("a bad block".to_owned()))),
                (_, "read") => harness.reply(&sent, unproven_nothing()),
                _ => {}
            }
        }
    }
}

/// Regression test: a large collection could rot on all its homes, while every verification found nothing.
#[test]
fn a_verification_finds_a_damaged_element_and_rewrites_it_from_memory() {
    for bucket in [None, Some("default")] {
        let (home, _) = homes_with_a_hash();
        let intact = rows(&home, KIND_ELEMENT);
        assert_eq!(verify(&home, bucket), 0);
        damage(&home, KIND_ELEMENT, 321);
        assert_eq!(verify(&home, bucket), 1);
        home.pass_ms(100);
        assert_eq!((rows(&home, KIND_ELEMENT), home.node.status().damaged), (intact, 0));
    }
}

/// Regression test: the repair found the record in the cache, and left the disk as it was.
#[test]
fn a_damaged_record_that_is_still_cached_is_written_again() {
    let home = Harness::at_only_home();
    home.request(write(put("k", "v", 1))).done();
    let intact = rows(&home, KIND_DATA);
    damage(&home, KIND_DATA, 0);
    assert_eq!(verify(&home, None), 1);
    home.pass_ms(100);
    assert_eq!(rows(&home, KIND_DATA), intact);
}

#[test]
fn elements_that_pass_their_checksums_but_not_that_of_their_record_are_found() {
    let (home, _) = homes_with_a_hash();
    let intact = rows(&home, KIND_ELEMENT);
    let without_record = element_row(&key_row(PARTITION, KIND_DATA, &key("gone")), b"field");
    for row in [intact[7].0.clone(), without_record] {
        home.world.disk.set_row(row, intact[8].1.clone());
    }
    assert_eq!(verify(&home, None), 2);
    home.pass_ms(100);
    assert_eq!(rows(&home, KIND_ELEMENT), intact);
}

#[test]
fn a_collection_that_changes_during_its_scrub_is_not_damaged() {
    let (home, second) = homes_with_a_hash();
    home.request(AdminRequest::Verify(Some("default".to_owned())).into());
    for round in 2..50 {
        replicate(&home, &[&second], edit([0, 499].into_iter(), Some(&round.to_string()), round));
        home.pass_ms(1);
        relay_all(&[&home, &second]);
    }
    assert_eq!(home.world.probed(Probe::Damaged), 0);
}

#[test]
fn a_row_that_is_damaged_at_two_homes_is_repaired_from_the_third() {
    for kind in [KIND_DATA, KIND_ELEMENT] {
        let (home, intact) = homes_with_a_hash();
        damage(&home, kind, 0);
        let home = home.restarted();
        assert_eq!(verify(&home, None), 1);
        repair_from(&home, &intact);
        assert_eq!(home.node.status().damaged, 0);
        assert_eq!([KIND_DATA, KIND_ELEMENT].map(|kind| rows(&home, kind) == rows(&intact, kind)), [true; 2]);
    }
}

#[test]
fn a_home_that_is_behind_repairs_only_the_elements_that_have_not_changed() {
    for (kind, position, can_be_repaired) in
        [(KIND_DATA, 0, false), (KIND_ELEMENT, 0, false), (KIND_ELEMENT, 1, true)]
    {
        let (home, behind) = homes_with_a_hash();
        replicate(&home, &[], edit(0..1, Some("new"), 2));
        let (record, elements) = (stored_record(&home), rows(&home, KIND_ELEMENT));
        damage(&home, kind, position);
        let home = home.restarted();
        verify(&home, None);
        repair_from(&home, &behind);
        if can_be_repaired {
            assert_eq!((stored_record(&home), rows(&home, KIND_ELEMENT)), (record, elements));
        } else {
            home.receive(home.list[1], 5, 500_000, PeerRequest::read(hash()));
            assert!(
                home.take_kinds().contains(&(home.list[1], "refused")),
                "the acknowledged write would be undone"
            );
        }
    }
}

/// Regression test: a damaged hint kept its store from being handed off, forever.
#[test]
fn a_damaged_hint_is_repaired_from_the_homes() {
    let (fallback, record) = (Harness::at_fallback(), foreign(77, 1, "v"));
    let hint = PeerRequest::merge(key("k"), encode_record(&record), Some(fallback.list[2]), Frontier::none());
    fallback.receive(fallback.list[0], 5, 500_000, hint);
    damage(&fallback, KIND_HINT, 0);
    let fallback = fallback.restarted();
    assert_eq!(verify(&fallback, None), 1);
    for _ in 0..4 * ROW_REPAIR_RETRY_MS / 10 {
        fallback.pass_ms(10);
        let reads = fallback.take_sent().into_iter().filter(|sent| kind_of(&sent.body) == "read");
        reads.for_each(|sent| fallback.reply(&sent, read_reply(&record)));
    }
    let (_, repaired, _) = decode_hint(&rows(&fallback, KIND_HINT)[0].1).unwrap();
    assert_eq!((repaired, fallback.node.status().damaged), (record, 0));
}

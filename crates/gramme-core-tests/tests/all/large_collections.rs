//! Tests of how a large collection reaches another node or the disk without transferring all its elements.

use crate::common::{dot, with_content};
use bytes::Bytes;
use gramme_core::codec::{Writer, encode_record};
use gramme_core::collection::fetch::{Fetch, Wanted, reply};
use gramme_core::collection::rows::{self, Row};
use gramme_core::collection::{Changes, Edit, EditOp, Edits, Elements, Expected, Kind};
use gramme_core::limits::{FETCH_PAGE_BYTES_MAX, FETCH_RANGES_MAX};
use gramme_core::{Content, Context, Record, Stamp};
use gramme_damage::Samples;
use proptest::collection::vec;
use proptest::prelude::*;
use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;

/// Returns a collection after a write that sets some members and removes others.
fn after(before: &Elements, write: u64, changes: impl IntoIterator<Item = (Range<u32>, bool)>) -> Elements {
    let mut elements = before.clone();
    for (members, stay) in changes {
        for n in members {
            let to = if stay { EditOp::Value(write.to_string().into()) } else { EditOp::Remove };
            let edit = Edit { name: format!("member {n:06}").into(), to };
            elements.edit(&edit, dot(1, write), Stamp(write), None).expect("no addition");
        }
    }
    elements
}

fn members(count: u32) -> Elements {
    after(&Elements::new(Kind::Sorted), 1, [(0..count, true)])
}

fn changes() -> impl Strategy<Value = Vec<(Range<u32>, bool)>> {
    let count = prop_oneof![8 => 1..3_u32, 1 => 1..400_u32];
    vec((0..1500_u32, count, any::<bool>()).prop_map(|(from, count, stay)| (from..from + count, stay)), 0..12)
}

/// Runs a fetch, and returns the resulting elements and the replies that it needed.
fn fetched(wanted: &Elements, known: Option<&Elements>) -> (Elements, Vec<Bytes>) {
    let (mut fetch, mut replies) = (Fetch::begin(&wanted.summary(), known), Vec::new());
    while !fetch.wanted().is_empty() {
        assert!(fetch.wanted().len() <= FETCH_RANGES_MAX);
        let page = reply(wanted, &fetch.wanted()).expect("a valid request");
        fetch.apply_reply(&page).expect("a valid reply");
        replies.push(page);
    }
    (fetch.end().expect("it adds up"), replies)
}

fn is_identical(one: &Elements, other: &Elements) -> bool {
    let has_same_ranks = (0..=one.len()).all(|rank| one.ranked(rank) == other.ranked(rank));
    one.versions().eq(other.versions()) && one.bytes() == other.bytes() && has_same_ranks
}

fn record_of(all: &[Elements]) -> Record {
    all.iter().zip(1..).fold(Record::new(), |record, (elements, n)| {
        let content = Content::Elements(Arc::new(elements.clone()));
        record.put(&Context::blind(), with_content(dot(n, 1), n.into(), content))
    })
}

proptest! {
    #[test]
    fn a_fetch_makes_any_state_of_any_other(count in 0..1200_u32, here in changes(), there in changes()) {
        let common = members(count);
        let (known, wanted) = (after(&common, 2, here), after(&after(&common, 3, there), 4, [(9000..9001, true)]));
        prop_assert!(is_identical(&fetched(&wanted, Some(&known)).0, &wanted));
    }

    #[test]
    fn changes_make_the_next_state(there in changes()) {
        let (before, mut w) = (members(300), Writer::new());
        let next = after(&before, 2, there);
        Changes::write(&mut w, &before, &next, usize::MAX);
        let changes = Changes::read(w.as_slice()).next().expect("they were written");
        prop_assert!(is_identical(&changes.apply(&before, &next.summary()).expect("they add up"), &next));
        prop_assert!(changes.apply(&after(&before, 3, [(9000..9001, true)]), &next.summary()).is_err());
    }

    #[test]
    fn the_rows_of_elements_follow_siblings_that_come_and_go(steps in vec(vec(changes(), 0..4), 1..5)) {
        let common = after(&members(200), 1, [(5000..5250, true)]);
        let (mut disk, mut before, mut write) = (BTreeMap::<Bytes, Row>::new(), Vec::new(), 1);
        for step in steps {
            let sibling = |changes| {
                write += 1;
                after(&common, write, changes)
            };
            let siblings: Vec<Elements> = step.into_iter().map(sibling).collect();
            rows::changed(&before.iter().collect::<Vec<_>>(), &siblings.iter().collect::<Vec<_>>(), |name, row| {
                _ = match row {
                    [] => disk.remove(name),
                    _ => disk.insert(name.clone(), row.iter().map(|versions| versions.to_vec()).collect()),
                }
            });
            let record = rows::filled(&record_of(&siblings).summarized(), disk.clone().into_iter().collect());
            let read: Vec<_> = record.expect("they add up").large_collections().cloned().collect();
            prop_assert!(read.len() == siblings.len() && read.iter().zip(&siblings).all(|(a, b)| is_identical(a, b)));
            prop_assert!(disk.keys().all(|name| siblings.iter().any(|sibling| sibling.contains(name))), "no row is left");
            before = siblings;
        }
    }
}

#[test]
fn a_fetch_costs_as_much_as_differs() {
    let known = members(20_000);
    let wanted = after(&known, 2, [(7..8, true), (12_345..12_346, false), (30_000..30_001, true)]);
    let (_, replies) = fetched(&wanted, Some(&known));
    let bytes: usize = replies.iter().map(Bytes::len).sum();
    assert!(replies.len() <= 4 && bytes < 4000, "{} answers with {bytes} bytes", replies.len());
    let (all, replies) = fetched(&wanted, Some(&Elements::new(Kind::List)));
    assert!(is_identical(&all, &wanted) && replies.len() == 20);
}

#[test]
fn an_answer_ends_with_the_element_that_fills_its_page() {
    let mut wanted = Elements::new(Kind::Hash);
    for n in 0..9_u8 {
        let edit = Edit { name: vec![n].into(), to: EditOp::Value(vec![n; FETCH_PAGE_BYTES_MAX].into()) };
        wanted.edit(&edit, dot(1, 1), Stamp(1), None).expect("no addition");
    }
    let (all, replies) = fetched(&wanted, None);
    assert!(is_identical(&all, &wanted) && replies.len() == 9);
}

#[test]
fn a_question_beyond_the_last_element_is_refused() {
    for (first, count) in [(0, 0), (0, 11), (10, 1), (u32::MAX, u32::MAX)] {
        assert!(reply(&members(10), &[Wanted { first, count, is_missing: false }]).is_err());
    }
}

#[test]
fn a_condition_on_elements_holds_whatever_happens_to_the_others() {
    let before = after(&Elements::new(Kind::List), 1, [(10..20, true)]);
    let holds = |taken: &[u32], index, changes: &[(Range<u32>, bool)]| {
        let gone = |n| Edit { name: format!("member {n:06}").into(), to: EditOp::Remove };
        let edits = Edits { kind: Kind::List, clears: false, list: taken.iter().map(gone).collect() };
        Expected::new(Some(&before), &edits, index).holds(Some(&after(&before, 2, changes.to_vec())), &edits)
    };
    assert!(holds(&[10, 11], Some(0), &[(12..30, true)]) && holds(&[19, 18], Some(-1), &[(0..18, false)]));
    assert!(holds(&[15], None, &[(0..15, true), (16..20, false)]) && holds(&[5], None, &[(6..7, true)]));
    assert!(!holds(&[10, 11], Some(0), &[(11..12, false)]), "another has taken one");
    assert!(!holds(&[10], Some(0), &[(9..10, true)]), "it is no longer the first");
    assert!(!holds(&[19], Some(-1), &[(20..21, true)]), "it is no longer the last");
    assert!(!holds(&[15], None, &[(15..16, true)]), "it was written again");
    assert!(!holds(&[5], None, &[(5..6, true)]), "it was not there");
}

/// If each write allocated a buffer for all elements and kept it while a home was silent, that would take a gigabyte within seconds.
#[test]
fn a_record_with_a_summary_takes_no_memory_for_the_elements() {
    let record = record_of(&[members(2000)]).summarized();
    let allocated = allocation_counter::measure(|| drop(encode_record(&record))).bytes_total;
    assert!(allocated < 1000, "{allocated} bytes");
}

#[test]
fn too_many_changes_are_left_out() {
    let (before, mut w) = (members(10), Writer::new());
    Changes::write(&mut w, &before, &after(&before, 2, [(0..4, false)]), 3);
    assert!(w.is_empty());
}

#[test]
fn damaged_answers_and_changes_bring_no_other_elements() {
    let (known, mut w) = (members(40), Writer::new());
    let wanted = after(&known, 2, [(3..5, true), (30..31, false)]);
    let replies = [None, Some(&known)].map(|known| fetched(&wanted, known).1[0].to_vec());
    Samples::new(&replies).damage(|input| {
        let mut fetch = Fetch::begin(&wanted.summary(), Some(&known));
        let is_taken = fetch.apply_reply(input).is_ok();
        assert!(fetch.end().ok().is_none_or(|made| is_identical(&made, &wanted)));
        is_taken
    });
    Changes::write(&mut w, &known, &wanted, usize::MAX);
    Samples::new(&[w.into_vec()]).damage(|input| {
        let made = Changes::read(input).filter_map(|changes| changes.apply(&known, &wanted.summary()).ok());
        made.inspect(|made| assert!(is_identical(made, &wanted))).count() > 0
    });
}

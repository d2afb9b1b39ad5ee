//! Tests of concurrent additions to HyperLogLogs (`docs/protocol/data-types.md#hyperloglogs`).

use crate::common::{dot, with_content};
use gramme_core::bucket::Mode;
use gramme_core::hyperloglog::{Corrupt, HyperLogLog, REGISTERS, Union, siblings};
use gramme_core::{Content, Context, Record, Sibling, Stamp, View};
use proptest::prelude::*;

/// A home that coordinates writes of one key, each at a given millisecond. An element is the index of a register.
#[derive(Clone)]
struct Home {
    incarnation: u64,
    n: u64,
    record: Record,
}

impl Home {
    fn visible(&self, now_ms: u64) -> Option<Sibling> {
        let mut record = self.record.clone();
        record.resolve(now_ms);
        let listed = self.record.without_values().has_visible_value(Mode::Lww, now_ms);
        let View::One(sibling) = record.view(Mode::Lww, now_ms) else {
            assert!(!listed);
            return None;
        };
        assert!(listed && sibling.verifies() && sibling.meta.is_empty());
        assert_eq!(self.record.expires_ms(), sibling.expires_ms());
        Some(sibling.clone())
    }

    fn elements(&self, now_ms: u64) -> Vec<usize> {
        let Some(visible) = self.visible(now_ms) else { return Vec::new() };
        let union = Union::new(&parse(&visible)).expect("sound registers");
        (0..REGISTERS).filter(|&index| union.ranks()[index] > 0).collect()
    }

    fn sibling(&mut self, content: Content, stamp: Stamp, expires_ms: Option<u64>) -> Sibling {
        self.n += 1;
        let request = u128::from(self.incarnation) << 64 | u128::from(self.n);
        let ttl_ms = expires_ms.map_or(0, |at| at - stamp.ms());
        Sibling { stamp, ttl_ms, ..with_content(dot(self.incarnation, self.n), request, content) }
    }

    fn store(&mut self, sibling: Sibling) {
        self.record = self.record.put(&Context::from_record(&self.record, None), sibling);
    }

    fn add(&mut self, now_ms: u64, element: usize) {
        let visible = self.visible(now_ms);
        let mut value = visible.as_ref().map(parse).unwrap_or_default();
        value.raise(element, 1).expect("sound registers");
        let expires_ms = visible.and_then(|visible| visible.expires_ms());
        let mut sibling =
            self.sibling(Content::Value(value.into_bytes()), Stamp::from_ms(now_ms), expires_ms);
        siblings::write(&self.record, &self.record.clock, &mut sibling, false, now_ms);
        self.store(sibling);
    }

    fn expire(&mut self, now_ms: u64, at_ms: Option<u64>) {
        let visible = self.visible(now_ms).expect("a value");
        let mut sibling = self.sibling(visible.content, visible.stamp, at_ms);
        if siblings::has_additions(&self.record) {
            siblings::write(&self.record, &self.record.clock, &mut sibling, true, now_ms);
        }
        self.store(sibling);
    }

    fn replace(&mut self, now_ms: u64, content: Content) {
        let sibling = self.sibling(content, Stamp::from_ms(now_ms), None);
        self.store(sibling);
    }

    fn tombstone_expired(&mut self, now_ms: u64) {
        let (_, stamp) = self.record.expired(now_ms).expect("an expired value");
        let mut tombstone = self.sibling(Content::Tombstone, stamp, None);
        siblings::tombstone_expired(&self.record, &mut tombstone);
        self.store(tombstone);
    }

    fn with(&self, other: &Home) -> Home {
        Home { record: self.record.join(&other.record), ..self.clone() }
    }
}

fn parse(sibling: &Sibling) -> HyperLogLog {
    sibling.live_value(0).and_then(|value| HyperLogLog::parse(value)).expect("a HyperLogLog")
}

fn value_with(element: usize) -> Content {
    let mut value = HyperLogLog::default();
    value.raise(element, 1).expect("sound registers");
    Content::Value(value.into_bytes())
}

/// Returns two homes that are partitioned after the same writes.
fn sides(before: impl FnOnce(&mut Home)) -> (Home, Home) {
    let mut one = Home { incarnation: 1, n: 0, record: Record::new() };
    before(&mut one);
    (one.clone(), Home { incarnation: 2, n: 0, ..one })
}

pub(crate) fn added_on_two_sides() -> Record {
    let (mut a, mut b) = sides(|home| home.replace(10, value_with(0)));
    a.add(20, 1);
    a.expire(25, Some(900));
    b.add(30, 2);
    a.with(&b).record
}

#[test]
fn additions_of_both_sides_count_whatever_the_key_held_before() {
    type Before = fn(&mut Home);
    let cases: [(Before, &[usize]); 4] = [
        (|_| {}, &[1, 2]),
        (|home| home.replace(10, Content::Tombstone), &[1, 2]),
        (|home| home.add(10, 0), &[0, 1, 2]),
        (|home| home.replace(10, value_with(0)), &[0, 1, 2]),
    ];
    for (before, expected) in cases {
        let (mut a, mut b) = sides(before);
        a.add(20, 1);
        b.add(30, 2);
        let mut both = a.with(&b);
        assert_eq!(both.elements(40), expected);
        both.expire(40, Some(900));
        assert_eq!((both.record.siblings().len(), &both.elements(50)[..]), (1, expected));
    }
}

/// A PFADD that has failed may be on the disk of a node that returns much later.
#[test]
fn a_replacement_hides_earlier_additions_also_after_the_key_was_added_to_again() {
    for (replacement, expected) in [(Content::Tombstone, &[2][..]), (value_with(3), &[2, 3])] {
        let (mut a, mut b) = sides(|home| home.add(10, 0));
        b.add(20, 1);
        a.replace(30, replacement);
        assert_eq!(a.with(&b).elements(35), expected[1..]);
        a.add(40, 2);
        a.expire(45, Some(900));
        assert_eq!(a.with(&b).elements(50), expected);
    }
}

#[test]
fn an_addition_after_the_other_sides_replacement_keeps_all_of_its_own_side() {
    let text = Content::Value("text".into());
    for (replacement, expected) in
        [(Content::Tombstone, &[0, 1][..]), (text, &[0, 1]), (value_with(3), &[0, 1, 3])]
    {
        let (mut a, mut b) = sides(|home| home.add(10, 0));
        a.replace(20, replacement);
        b.add(30, 1);
        assert_eq!(a.with(&b).elements(40), expected);
    }
}

#[test]
fn the_last_change_of_the_time_to_live_holds_for_all_registers() {
    let (mut a, mut b) = sides(|home| home.add(10, 0));
    b.expire(15, Some(100));
    a.expire(20, Some(200));
    b.add(30, 1);
    let both = a.with(&b);
    assert_eq!((both.elements(199), both.elements(200)), (vec![0, 1], vec![]));
    assert!(both.record.expired(199).is_none() && both.record.expired(200).is_some());

    let (mut a, mut b) = sides(|home| home.replace(10, value_with(0)));
    a.expire(20, Some(200));
    b.add(30, 1);
    assert_eq!(a.with(&b).elements(200), []);
}

#[test]
fn expiry_on_one_side_takes_nothing_from_the_side_that_has_extended_the_key() {
    let (mut a, mut b) = sides(|home| {
        home.add(10, 0);
        home.expire(10, Some(100));
    });
    a.add(20, 1);
    a.expire(25, None);
    b.add(30, 2);
    b.tombstone_expired(200);
    assert_eq!(a.with(&b).elements(300), [0, 1]);
    b.add(250, 3);
    assert_eq!(a.with(&b).elements(300), [0, 1, 3]);
}

#[test]
fn expired_registers_do_not_return_in_a_key_that_has_begun_anew() {
    let (mut a, mut b) = sides(|home| {
        home.add(10, 0);
        home.expire(10, Some(100));
    });
    b.add(20, 1);
    a.add(200, 2);
    assert_eq!(a.with(&b).elements(300), [2]);
}

#[test]
fn a_later_set_outlives_the_hyperloglog_that_it_hides() {
    let (mut a, mut b) = sides(|_| {});
    b.add(10, 0);
    b.expire(20, Some(100));
    a.replace(30, value_with(1));
    let record = a.with(&b).record;
    let (buried, _) = record.expired(200).expect("the hidden sibling has expired");
    assert!(!buried.clock.covers(dot(1, 1)));
}

#[test]
fn a_corrupt_sibling_is_left_out_of_the_union() {
    let (mut a, mut b) = sides(|_| {});
    a.replace(10, Content::Value([&HyperLogLog::default().into_bytes()[..], b"junk"].concat().into()));
    b.add(20, 1);
    assert_eq!(a.with(&b).elements(30), [1]);
}

proptest! {
    #[test]
    fn no_order_of_additions_and_merges_loses_an_element(steps in prop::collection::vec((0..3_usize, 0..6_usize), 1..24)) {
        let mut homes = [1, 2, 3].map(|incarnation| Home { incarnation, n: 0, record: Record::new() });
        let mut added = Vec::new();
        for (element, (home, action)) in steps.into_iter().enumerate() {
            // The clocks differ.
            let now_ms = 100 * (home as u64 + 1) + element as u64;
            match action {
                0..3 => homes[home] = homes[home].with(&homes[action]),
                3 if homes[home].visible(now_ms).is_some() => homes[home].expire(now_ms, Some(9000)),
                _ => {
                    homes[home].add(now_ms, element);
                    added.push(element);
                }
            }
        }
        prop_assert_eq!(homes[0].with(&homes[1]).with(&homes[2]).elements(1000), added);
    }

    #[test]
    fn registers_keep_their_highest_rank(raises in prop::collection::vec((0..40_usize, 1..34_u8), 0..60)) {
        let (mut value, mut ranks) = (HyperLogLog::default(), vec![0; REGISTERS]);
        for (index, rank) in raises {
            prop_assert_eq!(value.raise(index, rank), Ok(rank > ranks[index]));
            ranks[index] = rank.max(ranks[index]);
        }
        let union = Union::new(&value).expect("sound registers");
        prop_assert_eq!(union.ranks(), ranks);
    }

    #[test]
    fn a_raise_leaves_any_sparse_bytes_as_sound_as_they_were(body: Vec<u8>, index in 0..REGISTERS, rank in 1..64_u8) {
        let bytes = [&HyperLogLog::default().into_bytes()[..16], &body].concat();
        let mut value = HyperLogLog::parse(&bytes).expect("a header");
        let before = Union::new(&value).err();
        let after = value.raise(index, rank).and_then(|_| Union::new(&value)).err();
        prop_assert_eq!(after, before);
        prop_assert!(!body.is_empty() || after == Some(Corrupt));
    }
}

//! Tests of concurrent increments of counters (`docs/protocol/data-types.md#counters`). `gramme-sim walk --counts` covers random histories.

use crate::common::{dot, with_content};
use gramme_core::collection::{self, Edits, Kind};
use gramme_core::counter::{self, Change, IncrementError, RUNS_KEPT};
use gramme_core::{Content, Context, Frontier, Record, RequestId, Sibling, Stamp, lww};

/// A home that coordinates writes of one key.
struct Home {
    incarnation: u64,
    n: u64,
    record: Record,
    now_ms: u64,
    lacks_majority: bool,
}

impl Home {
    fn new(incarnation: u64) -> Home {
        Home { incarnation, n: 0, record: Record::new(), now_ms: 1000, lacks_majority: false }
    }

    fn write(
        &mut self,
        value: Option<&str>,
        change: Change,
        kept: Option<usize>,
    ) -> Result<(), IncrementError> {
        self.n += 1;
        self.now_ms += 1;
        let content = value.map_or(Content::Tombstone, |text| Content::Value(text.to_owned().into()));
        let dot = dot(self.incarnation, self.n);
        let request = u128::from(self.incarnation) << 64 | u128::from(self.n);
        let written = with_content(dot, request, content);
        let mut sibling = Sibling { stamp: Stamp::from_ms(self.now_ms), ..written };
        let set = value.filter(|_| self.lacks_majority && change == Change::Replace);
        sibling.meta.extend(set.and_then(|text| counter::sloppy_mark(text.as_bytes())));
        assert!(counter::write(&self.record, &mut sibling, change, kept, self.now_ms)?);
        self.record = self.record.put(&Context::from_record(&self.record, None), sibling);
        Ok(())
    }

    fn add(&mut self, by: i64) {
        self.write(None, Change::Add { by, first: 0, expiry: None, name: None }, None).expect("a number");
    }

    fn set(&mut self, value: &str) {
        self.write(Some(value), Change::Replace, None).expect("any value may be replaced");
    }

    fn delete(&mut self) {
        self.write(None, Change::Replace, None).expect("any value may be deleted");
    }

    /// Changes when the value expires.
    fn expire(&mut self, at_ms: u64) {
        let stamp = self.record.last_written().expect("a value").stamp;
        self.write(Some("0"), Change::Extend(stamp, at_ms), None).expect("a number");
    }

    fn shown(&self) -> Option<Sibling> {
        let mut record = self.record.clone();
        counter::resolve(&mut record, self.now_ms);
        record.last_written().filter(|last| last.live_value(self.now_ms).is_some()).cloned()
    }

    fn value(&self) -> Option<String> {
        let visible = self.shown()?;
        assert!(visible.verifies() && visible.meta.is_empty(), "{visible:?}");
        visible.live_value(0).map(|text| String::from_utf8_lossy(text).into_owned())
    }
}

/// Merges two homes' records, and returns what readers then see at both.
fn sync(one: &mut Home, other: &mut Home) -> Option<String> {
    one.record = one.record.join(&other.record);
    other.record = one.record.clone();
    assert_eq!(one.value(), other.value());
    one.value()
}

fn homes() -> (Home, Home) {
    (Home::new(1), Home::new(2))
}

#[test]
fn what_both_sides_of_a_cut_add_counts_once() {
    let (mut one, mut other) = homes();
    one.add(5);
    assert_eq!(sync(&mut one, &mut other).as_deref(), Some("5"));
    one.add(1);
    one.add(1);
    other.add(10);
    assert_eq!((one.value().as_deref(), other.value().as_deref()), (Some("7"), Some("15")));
    assert_eq!(sync(&mut one, &mut other).as_deref(), Some("17"));
    other.add(-7);
    assert_eq!(sync(&mut one, &mut other).as_deref(), Some("10"), "and no second time");
}

#[test]
fn a_set_or_del_replaces_what_it_has_seen() {
    let (mut one, mut other) = homes();
    one.add(100);
    sync(&mut one, &mut other);
    one.delete();
    other.add(1);
    assert_eq!(sync(&mut one, &mut other).as_deref(), Some("1"), "and not 101");
    one.set("40");
    other.add(2);
    assert_eq!(sync(&mut one, &mut other).as_deref(), Some("42"));
    one.delete();
    assert_eq!(sync(&mut one, &mut other), None);
    one.set("text");
    other.add(3);
    assert_eq!(sync(&mut one, &mut other).as_deref(), Some("text"));
    let refused = one.write(None, Change::Add { by: 1, first: 0, expiry: None, name: None }, None);
    assert_eq!(refused, Err(IncrementError::NotAnInteger));
}

/// Regression test: INCR replied 6 and 7 on one side, the other set 100, and the merge gave 102, which no order of these explains.
#[test]
fn a_sloppy_set_replaces_the_increments_that_it_has_not_seen() {
    for knows_the_counter in [false, true] {
        let (mut majority, mut minority) = homes();
        majority.add(5);
        if knows_the_counter {
            sync(&mut majority, &mut minority);
        }
        minority.lacks_majority = true;
        minority.set("100");
        majority.add(1);
        let mut behind = Home { record: majority.record.clone(), ..Home::new(3) };
        majority.add(1);
        assert_eq!(sync(&mut behind, &mut minority).as_deref(), Some("100"));
        minority.add(10);
        assert_eq!(
            sync(&mut majority, &mut minority).as_deref(),
            Some("110"),
            "what builds on the SET counts"
        );
        majority.add(1);
        minority.add(20);
        assert_eq!(sync(&mut majority, &mut minority).as_deref(), Some("131"));
    }
}

#[test]
fn a_late_ttl_change_of_the_older_value_takes_no_increment_from_a_sloppy_set() {
    let (mut home, _) = homes();
    home.set("5");
    let mut late = Sibling { dot: dot(2, 1), ..home.record.siblings()[0].clone() };
    home.lacks_majority = true;
    home.set("100");
    home.add(1);
    let extend = Change::Extend(late.stamp, 60_000);
    assert_eq!(counter::write(&home.record, &mut late, extend, None, home.now_ms), Ok(false));
    home.record = home.record.put(&Context::blind(), late);
    assert_eq!(home.value().as_deref(), Some("101"));
}

/// A backup may then have the counter, and a restore merges it with the increments since a loss.
#[test]
fn a_sloppy_set_is_an_ordinary_one_after_the_next_set_or_once_all_homes_have_it() {
    let endings: [fn(&mut Home); 2] = [
        |home| home.set("101"),
        |home| {
            let increment = Change::Add { by: 1, first: 0, expiry: None, name: None };
            home.write(None, increment, Some(RUNS_KEPT)).unwrap()
        },
    ];
    for end in endings {
        let (mut one, mut other) = homes();
        one.lacks_majority = true;
        one.set("100");
        one.lacks_majority = false;
        end(&mut one);
        other.add(10);
        assert_eq!(sync(&mut one, &mut other).as_deref(), Some("111"));
    }
}

#[test]
fn the_mark_of_a_sloppy_set_keeps_its_bytes_and_is_only_for_numbers() {
    let (name, bytes) = counter::sloppy_mark(b"-7").unwrap();
    assert_eq!((&name[..], &bytes[..4], bytes.len()), (&b"\0runs"[..], &[1, 2, 0, 0][..], 8));
    assert_eq!(counter::sloppy_mark(b"seven"), None);
}

/// A rate limiter counts with INCR, and sets the TTL after the first increment. If a concurrent increment removed the TTL, the limiter
/// would refuse its client forever.
#[test]
fn a_number_keeps_its_time_to_live_beside_an_addition() {
    let (mut one, mut other) = homes();
    one.add(1);
    sync(&mut one, &mut other);
    one.expire(60_000);
    other.add(1);
    assert_eq!(sync(&mut one, &mut other).as_deref(), Some("2"));
    assert_eq!(one.shown().and_then(|shown| shown.expires_ms()), Some(60_000));
    assert_eq!(one.record.expires_ms(), Some(60_000));
    assert!(one.record.expired(59_999).is_none());
    assert!(
        one.record.expired(60_000).is_some_and(|(context, _)| one
            .record
            .siblings()
            .iter()
            .all(|s| context.clock.covers(s.dot)))
    );
    (one.now_ms, other.now_ms) = (60_000, 60_000);
    assert_eq!(one.value(), None);
    one.add(1);
    other.add(1);
    assert_eq!(sync(&mut one, &mut other).as_deref(), Some("2"), "both begin anew");
    assert_eq!(one.shown().and_then(|shown| shown.expires_ms()), None);
}

#[test]
fn a_number_stays_small_however_many_nodes_have_added() {
    let mut record = Record::new();
    for incarnation in 1..200 {
        let mut home = Home { record, ..Home::new(incarnation) };
        home.write(None, Change::Add { by: 1, first: 0, expiry: None, name: None }, Some(RUNS_KEPT))
            .expect("a number");
        assert_eq!(home.value(), Some(incarnation.to_string()));
        record = home.record;
    }
    assert!(record.content_bytes() < 1000, "{}", record.content_bytes());
}

#[test]
fn sums_end_where_64_bits_do() {
    let (mut one, mut other) = homes();
    one.set("9223372036854775806");
    sync(&mut one, &mut other);
    one.add(1);
    other.add(1);
    assert_eq!(
        sync(&mut one, &mut other).as_deref(),
        Some("9223372036854775807"),
        "as near as Redis can read"
    );
    let refused = one.write(None, Change::Add { by: 1, first: 0, expiry: None, name: None }, None);
    assert_eq!(refused, Err(IncrementError::Overflow));
    one.set("0");
    for by in [-7, 7, i64::MIN, i64::MAX, 1, i64::MIN] {
        one.add(by);
    }
    assert_eq!(
        one.value().as_deref(),
        Some("-9223372036854775808"),
        "only the number has a limit, not what was added"
    );
}

/// A client that gets no reply retries its increment, perhaps at another node.
#[test]
fn a_named_addition_counts_once_wherever_it_is_sent() {
    let (mut one, mut other) = homes();
    let named = |name| Change::Add { by: 5, first: 0, expiry: None, name: Some(RequestId(name)) };
    one.add(1);
    other.add(1);
    one.write(None, named(7), None).expect("a number");
    other.write(None, named(7), None).expect("it cannot know the first attempt");
    assert_eq!(sync(&mut one, &mut other).as_deref(), Some("7"));
    let again = |home: &Home| counter::already_applied(&home.record, RequestId(7), home.now_ms);
    assert_eq!(again(&one), Some(7), "and from now on both know it");
    one.set("40");
    assert_eq!(sync(&mut one, &mut other).as_deref(), Some("40"));
    assert_eq!(again(&other), Some(40));
    for name in 101..300 {
        one.write(None, named(name), Some(RUNS_KEPT)).expect("there is room for two hundred names");
    }
    assert_eq!(one.write(None, named(300), Some(RUNS_KEPT)), Err(IncrementError::TooManyNames));
    one.write(None, Change::Add { by: 1, first: 0, expiry: None, name: None }, Some(RUNS_KEPT))
        .expect("room");
    one.now_ms += 31 * 60 * 1000;
    one.write(None, named(300), Some(RUNS_KEPT)).expect("the old names are gone");
    assert_eq!(one.value().as_deref(), Some("1041"));
    one.write(None, named(301), Some(RUNS_KEPT)).expect("a number");
    assert!(one.record.content_bytes() < 1000, "{}", one.record.content_bytes());
}

/// If each SET left a run behind until all homes had seen it, a busy rate limiter would be refused after 256 of them.
#[test]
fn a_number_that_is_set_again_and_again_stays_small() {
    let (mut one, mut other) = homes();
    for round in 0..1000 {
        one.set("5");
        one.add(round);
        other.add(1);
    }
    assert!(one.record.content_bytes() < 200, "{}", one.record.content_bytes());
    assert_eq!(
        sync(&mut one, &mut other).as_deref(),
        Some("2004"),
        "5, 999, and what the other side has added"
    );
}

/// The increment's sibling has no TTL, and must not become visible when the other sibling expires.
#[test]
fn a_counter_expires_whichever_sibling_has_the_time_to_live() {
    for (expiring, adding) in [(1, 2), (2, 1)] {
        let (mut one, mut other) = (Home::new(expiring), Home::new(adding));
        one.add(1);
        sync(&mut one, &mut other);
        one.expire(60_000);
        other.add(1);
        assert_eq!(sync(&mut one, &mut other).as_deref(), Some("2"));
        one.now_ms = 60_000;
        assert_eq!(one.value(), None);
        let edits = Edits { kind: Kind::Set, clears: false, list: Vec::new() };
        let mut sibling = with_content(dot(3, 1), 3, Content::Tombstone);
        let change = collection::Change::Edit { edits: &edits, first: 0, expiry: None };
        let written = collection::write(&one.record, &mut sibling, change, Default::default(), one.now_ms);
        assert_eq!(written, Ok(true), "the key is free for a value of another type");
    }
}

/// The tombstone of an expired value drops the increments, but still records which of them a SET had replaced.
#[test]
fn additions_that_a_set_replaced_stay_replaced_after_it_has_expired() {
    let (mut one, mut other) = homes();
    one.add(100);
    sync(&mut one, &mut other);
    other.expire(0);
    one.set("5");
    one.add(1);
    one.expire(60_000);
    let (expired, stamp) = one.record.expired(60_000).expect("it has expired");
    let mut tombstone = Sibling { stamp, ..with_content(dot(1, 9), 9, Content::Tombstone) };
    lww::tombstone_expired(&one.record, &mut tombstone, &Frontier::none());
    one.record = one.record.put(&expired, tombstone);
    assert_eq!(sync(&mut one, &mut other), None);
}

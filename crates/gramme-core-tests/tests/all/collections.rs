//! Tests of concurrent changes to hashes and sets. `gramme-sim walk --sets` covers random histories.

use crate::common::{dot, with_content};
use bytes::Bytes;
use gramme_core::collection::{self, Change, Edit, EditError, EditOp, Edits, Kind};
use gramme_core::counter::IncrementError;
use gramme_core::{Content, Context, Record, Sibling, Stamp};

/// A home that coordinates writes of one key.
struct Home {
    incarnation: u64,
    n: u64,
    record: Record,
    now_ms: u64,
}

impl Home {
    fn new(incarnation: u64) -> Home {
        Home { incarnation, n: 0, record: Record::new(), now_ms: 1000 }
    }

    fn write(&mut self, value: Option<&str>, change: Change<'_>) -> Result<(), EditError> {
        self.n += 1;
        self.now_ms += 1;
        let content = value.map_or(Content::Tombstone, |text| Content::Value(text.to_owned().into()));
        let dot = dot(self.incarnation, self.n);
        let request = u128::from(self.incarnation) << 64 | u128::from(self.n);
        let written = with_content(dot, request, content);
        let mut sibling = Sibling { stamp: Stamp::from_ms(self.now_ms), ..written };
        collection::write(&self.record, &mut sibling, change, Default::default(), self.now_ms)?;
        assert!(sibling.verifies());
        self.record = self.record.put(&Context::from_record(&self.record, None), sibling);
        Ok(())
    }

    /// Sets the field if there is a value, and removes it if there is none.
    fn set(&mut self, field: &str, value: Option<&str>) {
        let edit =
            Edit { name: text(field), to: value.map_or(EditOp::Remove, |value| EditOp::Value(text(value))) };
        let edits = Edits { kind: Kind::Hash, clears: false, list: Vec::from([edit]) };
        self.write(None, Change::Edit { edits: &edits, first: 0, expiry: None }).expect("a hash, or nothing");
    }

    fn add(&mut self, field: &str, by: i64) {
        let edits = Edits {
            kind: Kind::Hash,
            clears: false,
            list: Vec::from([Edit { name: text(field), to: EditOp::Sum(by) }]),
        };
        self.write(None, Change::Edit { edits: &edits, first: 0, expiry: None })
            .expect("a number, or nothing");
    }

    fn contents(&self) -> String {
        let Some(fields) = collection::visible(&self.record, self.now_ms) else { return "-".into() };
        let word = |bytes: &Bytes| String::from_utf8_lossy(bytes).into_owned();
        let pairs = fields.iter().map(|(name, value)| format!("{}={}", word(name), word(&value)));
        pairs.collect::<Vec<_>>().join(" ")
    }
}

fn text(text: &str) -> Bytes {
    Bytes::from(text.to_owned())
}

/// Merges two homes' records, and returns what readers then see at both.
fn sync(one: &mut Home, other: &mut Home) -> String {
    one.record = one.record.join(&other.record);
    other.record = one.record.clone();
    one.now_ms = one.now_ms.max(other.now_ms);
    other.now_ms = one.now_ms;
    assert_eq!(one.contents(), other.contents());
    one.contents()
}

#[test]
fn both_sides_of_a_cut_change_one_hash() {
    let (mut one, mut other) = (Home::new(1), Home::new(2));
    one.set("name", Some("ann"));
    one.set("city", Some("Ghent"));
    sync(&mut one, &mut other);
    one.set("name", None);
    one.set("visits", Some("1"));
    other.set("city", Some("Bruges"));
    assert_eq!(sync(&mut one, &mut other), "city=Bruges visits=1", "each field for itself");
    one.set("city", Some("Paris"));
    other.set("city", Some("Rome"));
    other.set("city", Some("Oslo"));
    assert_eq!(sync(&mut one, &mut other), "city=Oslo visits=1", "the last value of a field shows");
}

/// If an element kept only its newest version, this removal would also take the version that it has not seen.
#[test]
fn a_removal_takes_only_what_it_has_seen() {
    let (mut one, mut other, mut third) = (Home::new(1), Home::new(2), Home::new(3));
    one.set("pen", Some("1"));
    other.now_ms = 2000;
    other.set("pen", Some("2"));
    third.record = other.record.clone();
    assert_eq!(sync(&mut one, &mut other), "pen=2");
    one.set("ink", Some("3"));
    third.set("pen", None);
    assert_eq!(sync(&mut one, &mut third), "ink=3 pen=1", "nobody has removed the first pen");
    one.write(None, Change::Replace).expect("any value may be replaced, and any time to live changed");
    third.set("cup", Some("4"));
    assert_eq!(sync(&mut one, &mut third), "cup=4", "a DEL takes what it has seen, too");
}

#[test]
fn a_hash_has_one_time_to_live_and_one_kind() {
    let (mut one, mut other) = (Home::new(1), Home::new(2));
    one.set("name", Some("ann"));
    sync(&mut one, &mut other);
    one.write(None, Change::Extend(60_000)).expect("any value may be replaced, and any time to live changed");
    other.set("city", Some("Ghent"));
    assert_eq!(sync(&mut one, &mut other), "city=Ghent name=ann");
    (one.now_ms, other.now_ms) = (60_000, 60_000);
    assert_eq!(one.contents(), "-", "the whole expires");
    one.set("name", Some("bob"));
    assert_eq!(one.contents(), "name=bob", "and begins anew");
    let list = Vec::from([Edit { name: text("x"), to: EditOp::Value(Bytes::new()) }]);
    let edits = Edits { kind: Kind::Set, clears: false, list };
    let add = Change::Edit { edits: &edits, first: 0, expiry: None };
    assert_eq!(one.write(None, add), Err(EditError::WrongKind));
    one.write(Some("text"), Change::Replace)
        .expect("any value may be replaced, and any time to live changed");
    assert_eq!(one.contents(), "-");
    assert_eq!(one.write(None, add), Err(EditError::WrongKind), "a string is no set");
    one.write(None, Change::Replace).expect("any value may be replaced, and any time to live changed");
    one.write(None, add).expect("any value may be replaced, and any time to live changed");
}

/// A sum includes its history, so each home changes only its own increments.
#[test]
fn numbers_in_a_hash_add_up_on_both_sides_of_a_cut() {
    let (mut one, mut other) = (Home::new(1), Home::new(2));
    one.set("visits", Some("10"));
    sync(&mut one, &mut other);
    one.add("visits", 1);
    one.add("visits", 1);
    other.add("visits", 5);
    other.add("new", 3);
    one.add("new", 4);
    assert_eq!(sync(&mut one, &mut other), "new=7 visits=17");
    one.set("visits", Some("100"));
    other.add("visits", 1);
    assert_eq!(
        sync(&mut one, &mut other),
        "new=7 visits=100",
        "an addition beside a later value goes with the old one"
    );
    other.add("visits", -1);
    one.add("visits", 2);
    one.set("new", None);
    assert_eq!(sync(&mut one, &mut other), "visits=101");
    one.set("name", Some("ann"));
    let edits = Edits {
        kind: Kind::Hash,
        clears: false,
        list: Vec::from([Edit { name: text("name"), to: EditOp::Sum(1) }]),
    };
    let add = Change::Edit { edits: &edits, first: 0, expiry: None };
    assert_eq!(one.write(None, add), Err(EditError::NoSum(IncrementError::NotAnInteger)));
}

/// A large collection changes as fast as a small one, and old states stay as they were.
#[test]
fn a_change_of_a_large_collection_costs_little() {
    let mut home = Home::new(1);
    let list = (0..100_000)
        .map(|n| Edit { name: n.to_string().into(), to: EditOp::Value(n.to_string().into()) })
        .collect();
    let edits = Edits { kind: Kind::Sorted, clears: false, list };
    home.write(None, Change::Edit { edits: &edits, first: 0, expiry: None }).expect("nothing is there");
    let before = collection::visible(&home.record, 0).expect("a sorted set");
    let list = Vec::from([Edit { name: text("700"), to: EditOp::Value(text("1.5")) }]);
    let edits = Edits { kind: Kind::Sorted, clears: false, list };
    let change = Change::Edit { edits: &edits, first: 0, expiry: None };
    let allocated = allocation_counter::measure(|| home.write(None, change).expect("a sorted set"));
    assert!(allocated.bytes_total < 50_000, "{} bytes to change one score", allocated.bytes_total);
    let after = collection::visible(&home.record, 0).expect("a sorted set");
    assert_eq!((before.rank(b"700"), after.rank(b"700")), (Some(700), Some(2)));
    assert_eq!((after.score(b"700"), after.below(1.5, false), after.below(1.5, true)), (Some(1.5), 2, 3));
    assert_eq!(after.differences(&before).map(|(name, ..)| name).collect::<Vec<_>>(), [&text("700")]);
}

#[test]
fn a_fallback_that_has_handed_over_its_hint_claims_no_more_than_its_next_write() {
    let (mut home, mut fallback) = (Home::new(1), Home::new(9));
    fallback.set("pen", Some("blue"));
    home.record = home.record.join(&fallback.record);
    fallback.record = Record::new();
    fallback.set("book", Some("red"));
    home.record = home.record.join(&fallback.record);
    assert_eq!(home.contents(), "book=red pen=blue");
    home.set("pen", None);
    fallback.set("hat", Some("grey"));
    home.record = home.record.join(&fallback.record);
    assert_eq!(home.contents(), "book=red hat=grey", "and what was removed stays so");
}

/// Otherwise each member of a large collection would keep alive the 16 KiB buffer in which its command arrived.
#[test]
fn an_element_does_not_keep_the_buffer_of_its_request() {
    let (mut home, buffer) = (Home::new(1), Bytes::from(b"HSET hash name ann".to_vec()));
    let list = Vec::from([Edit { name: buffer.slice(10..14), to: EditOp::Value(buffer.slice(15..)) }]);
    let edits = Edits { kind: Kind::Hash, clears: false, list };
    home.write(None, Change::Edit { edits: &edits, first: 0, expiry: None }).expect("nothing is there");
    drop(edits);
    assert!(buffer.is_unique() && home.contents() == "name=ann");
}

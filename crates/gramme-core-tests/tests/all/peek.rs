//! Tests that peeking at a record agrees with decoding it, and that a record that replaces another equals the join of both.

use crate::common::{Replica, cases, dot};
use gramme_core::codec::{RecordPeek, decode_record, encode_record, mark_of, peek_verified};
use gramme_core::{Content, Context, Record};
use proptest::collection::vec;
use proptest::prelude::*;

/// One step in the life of a key that has two homes.
#[derive(Clone, Copy, Debug)]
enum Step {
    /// A put at this home, and whether its client has read the key first.
    Put(usize, bool),
    PutWithoutRead(usize),
    Delete(usize),
    Merge(usize),
    Restart(usize),
    Forget(usize),
}

fn steps() -> impl Strategy<Value = Vec<Step>> {
    let home = 0..2usize;
    let step = prop_oneof![
        4 => (home.clone(), any::<bool>()).prop_map(|(at, has_read)| Step::Put(at, has_read)),
        4 => home.clone().prop_map(Step::PutWithoutRead),
        1 => home.clone().prop_map(Step::Delete),
        3 => home.clone().prop_map(Step::Merge),
        1 => home.clone().prop_map(Step::Restart),
        1 => home.prop_map(Step::Forget),
    ];
    vec(step, 1..24)
}

/// Returns all records that the two homes have had.
fn all_records(steps: &[Step]) -> Vec<Record> {
    let mut homes = [Replica::new(1), Replica::new(2)];
    let mut all = vec![Record::new()];
    for (n, step) in steps.iter().enumerate() {
        match *step {
            Step::Put(at, has_read) => {
                let context = if has_read { homes[at].read() } else { Context::blind() };
                homes[at].put(&context, "value");
            }
            Step::PutWithoutRead(at) => homes[at].put_without_read(n as u128 + 1, "found"),
            Step::Delete(at) => _ = homes[at].delete(&homes[at].read()),
            Step::Merge(at) => {
                let other = homes[1 - at].record.clone();
                homes[at].receive(&other);
            }
            Step::Restart(at) => homes[at].restart(),
            Step::Forget(at) => _ = homes[at].forget(),
        }
        all.extend(homes.iter().map(|home| home.record.clone()));
    }
    all
}

proptest! {
    #![proptest_config(cases(200))]

    #[test]
    fn a_glance_sees_what_a_decoder_sees(steps in steps()) {
        for record in all_records(&steps) {
            let encoded = encode_record(&record);
            let peek = peek_verified(&encoded);
            let [only] = record.siblings() else {
                prop_assert!(peek.is_none());
                continue;
            };
            let peek = peek.expect("a record with one sibling");
            let value = if let Content::Value(value) = &only.content { Some(&value[..]) } else { None };
            prop_assert_eq!((peek.dot, peek.stamp, peek.value), (only.dot, only.stamp, value));
            prop_assert_eq!((peek.checksum, peek.expires_ms()), (only.checksum, only.expires_ms()));
            prop_assert_eq!(peek.intervals(), record.clock.intervals().len());
            for interval in record.clock.intervals() {
                let last = record.clock.last_of(interval.incarnation).map_or(0, |last| last.hi);
                prop_assert_eq!(peek.last_of(interval.incarnation), last);
            }
        }
    }

    #[test]
    fn a_record_that_replaces_another_is_what_their_join_would_leave(steps in steps()) {
        let all: Vec<Record> = all_records(&steps);
        for before in &all {
            // Overwrite this record under an incarnation that no other node uses.
            let mut home = Replica { record: before.clone(), incarnation: 77, n: 9 };
            home.put_without_read(1 << 70, "next");
            let (old, new) = (encode_record(before), encode_record(&home.record));
            if let (Some(old), Some(new)) = (RecordPeek::parse(&old), RecordPeek::parse(&new)) {
                prop_assert!(new.replaces(&old));
                prop_assert!(!old.replaces(&new) && !new.replaces(&new));
                prop_assert_eq!(&before.join(&home.record), &home.record);
            }
            for after in &all {
                let (old, new) = (encode_record(before), encode_record(after));
                let (Some(old), Some(new)) = (RecordPeek::parse(&old), RecordPeek::parse(&new)) else { continue };
                if new.replaces(&old) {
                    let joined = before.join(after);
                    prop_assert_eq!((&joined.clock, joined.siblings()), (&after.clock, after.siblings()));
                }
            }
        }
    }
}

#[test]
fn marks_tell_records_apart_that_show_the_same_write() {
    let mut home = Replica::new(1);
    home.put(&Context::blind(), "value");
    let mark = mark_of(&encode_record(&home.record)).expect("one sibling");
    assert_eq!(mark.dot, dot(1, 1));
    let later = home.record.clone().with_event(dot(2, 5));
    let other = mark_of(&encode_record(&later)).expect("one sibling");
    assert!(other.dot == mark.dot && other != mark);
    assert_eq!(mark_of(&encode_record(&Record::new())), None);
}

#[test]
fn what_passes_a_glance_can_be_decoded() {
    let mut home = Replica::new(1);
    (0..20).for_each(|n| home.put_without_read(n + 1, "value"));
    let intact = encode_record(&home.record);
    for at in 0..intact.len() {
        for to in [0, 1, 0x7f, 0x80, 0xff] {
            let mut bytes = intact.to_vec();
            bytes[at] = to;
            let body = bytes.len() - 4;
            let sum = gramme_core::codec::checksum32(&bytes[..body]).to_le_bytes();
            bytes[body..].copy_from_slice(&sum);
            let bytes = bytes.into();
            assert!(peek_verified(&bytes).is_none() || decode_record(&bytes).is_ok(), "byte {at} as {to}");
        }
    }
}

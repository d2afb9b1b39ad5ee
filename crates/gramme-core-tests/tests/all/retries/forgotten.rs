//! Tests of how long a record remembers overwritten writes.

use crate::common::{dot, joined, sibling};
use gramme_core::codec::encode_record;
use gramme_core::limits::{SPENT_MAX, SPENT_MS_MAX};
use gramme_core::{Context, Record, RequestId, Sibling, Stamp};

#[test]
fn the_names_of_overwritten_writes_are_forgotten_in_time_and_in_number() {
    let start_ms = 1_700_000_000_000;
    let at = |n: u64, ms: u64| Sibling { stamp: Stamp::from_ms(ms), ..sibling(dot(1, n), n.into(), "v") };
    let first = Record::new().put(&Context::blind(), at(1, start_ms));
    let seen = Context::from_record(&first, None);
    let second = first.put(&seen, at(2, start_ms + 7));
    let third =
        |ms: u64| second.put(&Context::from_record(&second, None), at(3, start_ms + 7 + ms)).spent().len();
    assert_eq!(
        (third(SPENT_MS_MAX), third(SPENT_MS_MAX + 1)),
        (2, 1),
        "for so long after it was overwritten"
    );
    let mut record = first;
    let bare = encode_record(&record).len();
    for n in 2..100 {
        record = record.put(&Context::from_record(&record, None), at(n, start_ms + n));
        assert!(record.spent().len() <= SPENT_MAX);
    }
    let remembered: Vec<u128> = record.spent().iter().map(|s| s.request.0).collect();
    let newest: Vec<u128> = (83..99).rev().collect();
    assert_eq!(remembered, newest, "the newest, newest first");
    let spent_bytes = encode_record(&record).len() - bare;
    assert!(spent_bytes <= 34 * SPENT_MAX, "{spent_bytes} bytes for what a late retry needs");
}

#[test]
fn what_a_node_whose_clock_is_behind_has_overwritten_is_remembered_all_the_same() {
    let start_ms = 1_700_000_000_000;
    let at = |n: u64, ms: u64| Sibling { stamp: Stamp::from_ms(ms), ..sibling(dot(1, n), n.into(), "v") };
    let mut ahead = Record::new().put(&Context::blind(), at(1, start_ms));
    for n in 2..40 {
        ahead = ahead.put(&Context::from_record(&ahead, None), at(n, start_ms + 120_000 + n));
    }
    let behind = ahead.put(&Context::from_record(&ahead, None), at(40, start_ms));
    let late =
        ahead.join(&Record::new().put(&Context::blind(), Sibling { dot: dot(2, 1), ..at(39, start_ms) }));
    let mut joined = late.join(&behind);
    assert!(joined.spent().iter().any(|s| s.request == RequestId(39)), "{:?}", joined.spent());
    assert!(joined.collapse_retries());
    let left: Vec<u128> = joined.siblings().iter().map(|s| s.request.0).collect();
    assert_eq!(left, [40], "the late twin of the last one goes");
    assert!(joined.spent().len() <= 2 * SPENT_MAX);
}

/// The home stopped accepting writes with a first attempt on its disk. The retry was overwritten at a fallback that did not have the
/// record.
#[test]
fn what_a_fallback_whose_clock_is_behind_has_overwritten_is_remembered_at_home() {
    let start_ms = 1_700_000_000_000;
    let at = |i: u64, n: u64, request: u128, ms: u64| Sibling {
        stamp: Stamp::from_ms(ms),
        ..sibling(dot(i, n), request, "v")
    };
    let mut home = Record::new().put(&Context::blind(), at(1, 1, 1, start_ms));
    for n in 2..40 {
        home = home.put(&Context::from_record(&home, None), at(1, n, n.into(), start_ms + 120_000 + n));
    }
    let read = Context::from_record(&home, None);
    home = home.put(&read, at(1, 40, 40, start_ms + 120_040));
    let fallback = Record::new().put(&read, at(2, 1, 40, start_ms));
    let fallback = fallback.put(&Context::from_record(&fallback, None), at(2, 2, 41, start_ms + 1));
    let mut joined = home.join(&fallback);
    assert!(joined.collapse_retries(), "{:?}", joined.spent());
    assert_eq!(joined.siblings().iter().map(|s| s.request.0).collect::<Vec<_>>(), [41]);
}

#[test]
fn mentions_of_overwritten_writes_join_in_any_order() {
    // Two attempts at one write have different stamps, with other writes between them. They must be recognised as the same write before the
    // list is truncated.
    let mention = |request: u128, ms: u64| {
        let stamp = Stamp::from_ms(ms);
        let s = Sibling { stamp, ..sibling(dot(request as u64, 1), request, "v") };
        Record::from_parts(Record::new().clock, vec![], vec![s.spent()]).expect("sound parts")
    };
    let others = (2..SPENT_MAX as u128 + 3).map(|request| mention(request, 10 * request as u64));
    let states: Vec<Record> = [mention(1, 500), mention(1, 15)].into_iter().chain(others).collect();
    for a in &states {
        for b in &states {
            for c in &states {
                assert_eq!(a.join(b).join(c), a.join(&b.join(c)));
            }
        }
    }
    let all = joined(&states);
    let newest: Vec<u128> = [1].into_iter().chain((4..SPENT_MAX as u128 + 3).rev()).collect();
    assert_eq!(all.spent().iter().map(|s| s.request.0).collect::<Vec<_>>(), newest);
}

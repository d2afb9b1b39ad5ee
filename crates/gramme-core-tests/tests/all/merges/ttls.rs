//! Concurrent TTL changes and expiries.

use super::site::{ITEMS, Site, TYPES, Type, merged, settle};
use crate::common::cases;
use gramme_core::bucket::Mode;
use gramme_core::collection::Kind;
use proptest::prelude::*;

#[derive(Clone, Copy, Debug)]
enum Step {
    Write,
    /// Lets the key expire after this many milliseconds.
    Expire(u64),
    Persist,
    DeleteAndWrite,
    Receive(usize),
    CleanUp,
    Settle,
}

/// Steps at three sites, which are taken 10 ms apart.
fn steps(ttls_ms: std::ops::Range<u64>) -> impl Strategy<Value = Vec<(usize, Step)>> {
    let step = prop_oneof![
        8 => Just(Step::Write),
        6 => ttls_ms.prop_map(Step::Expire),
        1 => Just(Step::Persist),
        1 => Just(Step::DeleteAndWrite),
        5 => (0..3_usize).prop_map(Step::Receive),
        3 => Just(Step::CleanUp),
        1 => Just(Step::Settle),
    ];
    prop::collection::vec((0..3_usize, step), 1..usize::from(ITEMS))
}

/// What the clients of all sites have done, in the order of time.
#[derive(Default)]
struct Log {
    /// The items since the last delete, and when they were written.
    writes: Vec<(u8, u64)>,
    expiries: Vec<Option<u64>>,
}

/// Takes the steps. After each, passes the merge of all sites and the time to `check`.
fn run(kind: Type, steps: &[(usize, Step)], check: impl Fn(&Site, &Log, u64)) {
    crate::common::plant_requested_fault();
    let (mut sites, mut log) = (Site::sharing(kind, |site| site.write(100, 0)), Log::default());
    for (item, &(at, step)) in (1..).zip(steps) {
        let (now_ms, site) = (100 + 10 * u64::from(item), &mut sites[at]);
        match step {
            Step::Write => {
                site.write(now_ms, item);
                if kind == Type::String {
                    // The last write wins, and one that leaves a string without a TTL is a SET.
                    log.writes.clear();
                    log.expiries.extend(site.expires_ms(now_ms).is_none().then_some(None));
                }
                log.writes.push((item, now_ms));
            }
            Step::Expire(ms) => {
                log.expiries.extend(site.set_ttl(now_ms, Some(now_ms + ms)).then_some(Some(now_ms + ms)))
            }
            Step::Persist => log.expiries.extend(site.set_ttl(now_ms, None).then_some(None)),
            Step::DeleteAndWrite => {
                site.delete(now_ms - 1);
                site.write(now_ms, item);
                log.writes = vec![(item, now_ms)];
                log.expiries.push(None);
            }
            Step::Receive(from) => sites[at] = merged(&[sites[at].clone(), sites[from].clone()]),
            Step::CleanUp => {
                let before = (site.items(now_ms), site.expires_ms(now_ms));
                site.tombstone_expired(now_ms);
                site.merge_siblings();
                assert_eq!((site.items(now_ms), site.expires_ms(now_ms)), before, "{kind:?}");
            }
            Step::Settle => settle(&mut sites),
        }
        check(&merged(&sites), &log, now_ms);
    }
}

/// What a site does with a key that has expired there.
fn after_expiry(site: &mut Site, now_ms: u64, buries: bool, item: Option<u8>) {
    if buries {
        site.tombstone_expired(now_ms);
    }
    item.into_iter().for_each(|item| site.write(now_ms + 1, item));
}

/// Returns two sites with the same writes, in either order of their dots.
fn two_sites(kind: Type, is_swapped: bool, before: impl FnOnce(&mut Site)) -> [Site; 2] {
    crate::common::plant_requested_fault();
    let [one, other, _] = Site::sharing(kind, before);
    if is_swapped { [other, one] } else { [one, other] }
}

/// Whether a merge can tell the items of a value apart.
fn has_separate_items(kind: &Type) -> bool {
    !matches!(kind, Type::String | Type::HyperLogLog)
}

/// Returns each type with each combination of flags.
fn variants<const N: usize>(
    types: impl IntoIterator<Item = Type>,
) -> impl Iterator<Item = (Type, [bool; N])> {
    types
        .into_iter()
        .flat_map(|kind| (0..1 << N).map(move |bits| (kind, std::array::from_fn(|at| bits >> at & 1 == 1))))
}

/// Returns the types for one random history: three that are cheap to run, and any other.
fn types() -> impl Strategy<Value = [Type; 4]> {
    prop::sample::select(&TYPES[..])
        .prop_map(|any| [Type::String, Type::Counter, Type::Totals(Kind::Hash), any])
}

proptest! {
    #![proptest_config(cases(64))]

    #[test]
    fn the_later_ttl_change_wins(steps in steps(1000..9000), types in types()) {
        for kind in types {
            run(kind, &steps, |all, log, now_ms| {
                let last = log.expiries.last().copied().flatten();
                assert_eq!(all.expires_ms(now_ms), last, "{kind:?}");
                assert_ne!(all.items(last.unwrap_or(u64::MAX) - 1), [], "{kind:?}");
                assert!(last.is_none_or(|at| all.items(at).is_empty()), "{kind:?}");
            });
        }
    }

    #[test]
    fn an_expiry_removes_nothing_that_was_written_after_it(steps in steps(1..60), types in types()) {
        for kind in types {
            run(kind, &steps, |all, log, now_ms| {
                let last_expiry = log.expiries.iter().flatten().copied().filter(|&at| at <= now_ms).max();
                let items = all.items(now_ms);
                assert!(items.is_sorted_by(|one, next| one < next), "{kind:?}: {items:?}");
                for (item, _) in log.writes.iter().filter(|&&(_, at)| Some(at) >= last_expiry) {
                    assert!(items.contains(item), "{kind:?}: {item} is not among {items:?}");
                }
                let mut listed = all.record.clone();
                listed.resolve_collection(now_ms);
                assert_eq!(listed.without_values().has_visible_value(Mode::Lww, now_ms), !items.is_empty(), "{kind:?}");
            });
        }
    }
}

#[test]
fn what_has_expired_does_not_return_with_a_later_write() {
    for (kind, [is_swapped, buries, recreates]) in variants(TYPES.into_iter().filter(has_separate_items)) {
        let [mut us, mut eu] = two_sites(kind, is_swapped, |site| match kind {
            Type::Counter => site.set(10, "1", None),
            _ => site.write(10, 0),
        });
        us.write(20, 1);
        us.set_ttl(30, Some(100));
        after_expiry(&mut us, 200, buries, recreates.then_some(3));
        eu.write(150, 2);
        let all = merged(&[us, eu]);
        assert_eq!(all.items(u64::MAX), &[2, 3][..1 + usize::from(recreates)], "{kind:?}");
    }
}

/// Regression test: a coordinator continued the beginning of its run, and a third site then subtracted increments that this lacked.
#[test]
fn increments_that_return_only_in_part_are_not_subtracted_in_full() {
    for (kind, [buries, recreates]) in variants([Type::Counter, Type::Totals(Kind::Hash)]) {
        let [mut us, mut eu, mut asia] = Site::sharing(kind, |site| site.write(10, 0));
        us.set_ttl(20, Some(100));
        us.write(30, 1);
        eu.receive(&us);
        after_expiry(&mut us, 110, buries, recreates.then_some(2));
        asia.set_ttl(120, None);
        us.receive(&asia);
        asia.set_ttl(130, Some(140));
        us.write(150, 3);
        eu.write(160, 4);
        let items = merged(&[us, eu, asia]).items(170);
        assert!(
            items.is_sorted_by(|one, next| one < next) && items.ends_with(&[3, 4]),
            "{kind:?}: {items:?}"
        );
    }
}

#[test]
fn the_ttl_of_a_new_key_does_not_revive_an_expired_one() {
    for (kind, [is_swapped, buries]) in variants(TYPES) {
        let [mut us, mut eu] = two_sites(kind, is_swapped, |_| {});
        us.write(20, 0);
        us.set_ttl(30, Some(100));
        after_expiry(&mut us, 200, buries, None);
        eu.write(150, 1);
        eu.set_ttl(160, Some(900));
        let all = merged(&[us, eu]);
        assert_eq!((all.items(300), all.expires_ms(300)), (vec![1], Some(900)), "{kind:?}");
    }
}

#[test]
fn an_extension_undoes_the_expiry_at_another_site() {
    for (kind, [is_swapped, buries, recreates]) in variants(TYPES) {
        // A new string would replace the old one.
        let recreates = recreates && kind != Type::String;
        let [mut us, mut eu] = two_sites(kind, is_swapped, |site| {
            if kind == Type::Counter {
                site.set(10, "1", None)
            } else {
                site.write(10, 0)
            }
            site.write(15, 1);
            site.set_ttl(20, Some(100));
        });
        eu.set_ttl(90, Some(190));
        eu.set_ttl(180, Some(900));
        after_expiry(&mut us, 200, buries, recreates.then_some(2));
        let (all, expected) = (merged(&[us, eu]), (0..2 + u8::from(recreates)).collect());
        assert_eq!((all.items(300), all.expires_ms(300)), (expected, Some(900)), "{kind:?}");
    }
}

#[test]
fn undoing_an_expiry_undoes_no_delete() {
    for (kind, [is_swapped, buries]) in variants(TYPES.into_iter().filter(has_separate_items)) {
        let [mut us, mut eu] = two_sites(kind, is_swapped, |site| site.write(10, 0));
        us.delete(20);
        us.write(30, 1);
        us.set_ttl(40, Some(100));
        eu.set_ttl(50, Some(900));
        after_expiry(&mut us, 200, buries, Some(2));
        let items = merged(&[us, eu]).items(300);
        assert!(!items.contains(&0) && items.contains(&2), "{kind:?}: {items:?}");
    }
}

/// A fallback has no record, so its write looks like the first.
#[test]
fn creating_a_key_removes_no_ttl() {
    for kind in TYPES.into_iter().filter(|&kind| kind != Type::String) {
        let [mut home, mut fallback] = two_sites(kind, false, |_| {});
        home.write(10, 0);
        home.set_ttl(20, Some(100));
        fallback.write(30, 1);
        let all = merged(&[home, fallback]);
        assert_eq!((all.items(99), all.items(100)), (vec![0, 1], vec![]), "{kind:?}");
    }
}

#[test]
fn a_later_extension_applies_to_a_value_that_it_has_not_seen() {
    let [mut us, mut eu] = two_sites(Type::String, false, |site| site.set(10, "old", Some(100)));
    us.set(20, "new", Some(110));
    eu.set_ttl(30, Some(900));
    assert_eq!(merged(&[us, eu]).items(899), b"new");
}

#[test]
fn writes_that_survive_a_delete_keep_their_ttl() {
    for kind in TYPES.into_iter().filter(has_separate_items) {
        let [mut us, mut eu] = two_sites(kind, false, |site| {
            site.write(10, 0);
            site.set_ttl(20, Some(100));
        });
        eu.write(30, 1);
        us.delete(40);
        let all = merged(&[us, eu]);
        assert_eq!((all.items(99), all.items(100)), (vec![1], vec![]), "{kind:?}");
    }
}

#[test]
fn a_ttl_change_wins_over_all_that_were_stored_without_a_lifetime() {
    for kind in TYPES {
        let [mut us, mut eu] = two_sites(kind, true, |site| {
            site.frontier = None;
            site.write(10, 0);
        });
        (20..25).for_each(|now_ms| _ = us.set_ttl(now_ms, Some(100)));
        eu.frontier = Some(Default::default());
        eu.set_ttl(30, None);
        assert_eq!(merged(&[us, eu]).items(200), [0], "{kind:?}");
    }
}

#[test]
fn a_key_that_expires_again_and_again_stays_small() {
    for kind in [Type::Counter, Type::Totals(Kind::Hash)] {
        let [mut site, _] = two_sites(kind, false, |_| {});
        for now_ms in (10..5000).step_by(10) {
            site.write(now_ms, 0);
            site.set_ttl(now_ms, Some(now_ms + 5));
        }
        assert!(site.record.content_bytes() < 150, "{kind:?}: {}", site.record.content_bytes());
    }
}

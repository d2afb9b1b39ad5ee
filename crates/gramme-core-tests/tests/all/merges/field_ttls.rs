//! The laws of the TTLs of a hash's fields (`docs/protocol/data-types.md#ttls-of-fields`).

use super::site::{Site, Type, merged, settle};
use crate::common::cases;
use gramme_core::Record;
use gramme_core::collection::{EditOp, Kind};
use proptest::prelude::*;

/// Returns a hash with a TTL, and one that was removed.
pub(crate) fn record_with_ttls() -> Record {
    let [mut site, ..] = sharing(Some(100));
    site.edit(20, false, [("other".to_string(), EditOp::Expire(0))]);
    site.record
}

/// Returns sites whose hash has the value 5 in `code`, since the time 10, and another field.
fn sharing(expires_ms: Option<u64>) -> [Site; 3] {
    Site::sharing(Type::Small(Kind::Hash), |site| {
        let values = ["code", "other"].map(|name| (name.to_string(), EditOp::Value("5".into())));
        let ttl = expires_ms.map(|at_ms| ("code".to_string(), EditOp::Expire(at_ms)));
        site.edit(10, false, values.into_iter().chain(ttl));
    })
}

fn edit(site: &mut Site, now_ms: u64, to: EditOp) {
    site.edit(now_ms, false, [("code".to_string(), to)]);
}

fn sweep(site: &mut Site, now_ms: u64) {
    site.edit(now_ms, false, []);
}

/// Returns the field's value and expiry time, which must not depend on the order in which the sites merge.
fn code(sites: &[Site; 3], now_ms: u64) -> Option<(String, Option<u64>)> {
    let in_order = |order: [usize; 3]| {
        let mut all = merged(&order.map(|at| sites[at].clone()));
        let read = |site: &Site| {
            let fields = site.elements(now_ms)?;
            Some((
                String::from_utf8(fields.get(b"code")?.to_vec()).expect("text"),
                fields.expires_ms(b"code"),
            ))
        };
        let before = read(&all);
        all.merge_siblings();
        assert_eq!(read(&all), before, "merging the siblings changes nothing");
        before
    };
    let first = in_order([0, 1, 2]);
    assert_eq!([in_order([2, 1, 0]), in_order([1, 2, 0])], [first.clone(), first.clone()]);
    first
}

#[test]
fn the_later_change_of_a_ttl_wins() {
    for (earlier, later) in [(500, 200), (200, 500), (200, 0), (0, 200)] {
        let mut sites = sharing(Some(100));
        edit(&mut sites[1], 20, EditOp::Expire(earlier));
        edit(&mut sites[0], 30, EditOp::Expire(later));
        assert_eq!(code(&sites, 150), Some(("5".into(), (later > 0).then_some(later))));
    }
}

#[test]
fn a_new_value_clears_earlier_ttls_and_takes_later_ones() {
    for (set_ms, expires_ms) in [(40, None), (20, Some(200))] {
        let mut sites = sharing(Some(100));
        edit(&mut sites[0], set_ms, EditOp::Value("new".into()));
        edit(&mut sites[1], 30, EditOp::Expire(200));
        assert_eq!(code(&sites, 150), Some(("new".into(), expires_ms)));
    }
}

#[test]
fn an_extension_survives_the_expiry_at_a_site_that_missed_it() {
    for (extension, expires_ms) in [(900, Some(900)), (0, None)] {
        let mut sites = sharing(Some(100));
        edit(&mut sites[0], 50, EditOp::Expire(extension));
        sweep(&mut sites[1], 120);
        assert_eq!(sites[1].elements(0).unwrap().len(), 1, "the field is gone there");
        assert_eq!(code(&sites, 150), Some(("5".into(), expires_ms)));
    }
}

#[test]
fn a_value_that_is_set_after_an_unknown_expiry_survives() {
    let mut sites = sharing(None);
    edit(&mut sites[0], 20, EditOp::Expire(100));
    edit(&mut sites[1], 120, EditOp::Value("new".into()));
    assert_eq!(code(&sites, 150), Some(("new".into(), None)));
    sweep(&mut sites[0], 130);
    assert_eq!(code(&sites, 150), Some(("new".into(), None)));
}

#[test]
fn increments_keep_a_ttl_and_begin_anew_after_it() {
    let mut sites = sharing(Some(100));
    edit(&mut sites[0], 20, EditOp::Sum(10));
    edit(&mut sites[1], 30, EditOp::Sum(100));
    assert_eq!((code(&sites, 50), code(&sites, 100)), (Some(("115".into(), Some(100))), None));
    settle(&mut sites);
    edit(&mut sites[0], 120, EditOp::Sum(1));
    edit(&mut sites[1], 130, EditOp::Sum(2));
    assert_eq!(code(&sites, 150), Some(("3".into(), None)));
}

#[test]
fn an_increment_after_an_unknown_expiry_survives() {
    for is_swept in [false, true] {
        let mut sites = sharing(None);
        edit(&mut sites[0], 20, EditOp::Expire(100));
        edit(&mut sites[1], 120, EditOp::Sum(2));
        if is_swept {
            sweep(&mut sites[0], 130);
        }
        assert_eq!(code(&sites, 150), Some(("2".into(), None)), "{is_swept}");
    }
}

#[test]
fn a_hash_whose_fields_have_all_expired_is_missing() {
    let [mut site, ..] = sharing(Some(100));
    site.edit(20, false, [("other".to_string(), EditOp::Expire(200))]);
    assert_eq!(
        [99, 100, 200].map(|now_ms| site.elements(now_ms).map(|all| all.len())),
        [Some(2), Some(1), None]
    );
}

#[test]
fn a_delete_beats_a_concurrent_change_of_the_ttl() {
    let many = || (0..200).map(|number| (number.to_string(), EditOp::Remove));
    let deletes: [&dyn Fn(&mut Site); 4] = [
        &|site| edit(site, 30, EditOp::Remove),
        &|site| site.delete(30),
        &|site| site.edit(30, true, [("other".to_string(), EditOp::Value("6".into()))]),
        &|site| site.edit(30, false, many().chain([("code".to_string(), EditOp::Remove)])),
    ];
    for (delete, old_ttl) in deletes.iter().flat_map(|delete| [(delete, None), (delete, Some(100))]) {
        let mut sites = sharing(old_ttl);
        edit(&mut sites[0], 20, EditOp::Expire(900));
        delete(&mut sites[1]);
        sites[1] = merged(&[sites[1].clone(), sites[0].clone()]);
        sites[1].merge_siblings();
        edit(&mut sites[0], 40, EditOp::Expire(950));
        assert_eq!(code(&sites, 150), None);
    }
}

#[derive(Clone, Debug)]
enum Step {
    Edit(EditOp),
    ExpireIn(u64),
    Sweep,
    Receive(usize),
    MergeSiblings,
    Settle,
}

fn step() -> impl Strategy<Value = Step> {
    prop_oneof![
        2 => (0..99_u8).prop_map(|value| Step::Edit(EditOp::Value(value.to_string().into()))),
        2 => (1..9_i64).prop_map(|by| Step::Edit(EditOp::Sum(by))),
        1 => prop_oneof![Just(EditOp::Remove), Just(EditOp::Expire(0))].prop_map(Step::Edit),
        3 => (1..60_u64).prop_map(Step::ExpireIn),
        1 => Just(Step::Sweep),
        4 => (0..3_usize).prop_map(Step::Receive),
        1 => prop_oneof![Just(Step::MergeSiblings), Just(Step::Settle)],
    ]
}

proptest! {
    #![proptest_config(cases(256))]

    /// Whatever came before, all sites agree, and the last value that is set has no TTL and stays.
    #[test]
    fn sites_agree_and_no_ttl_takes_a_later_value(steps in prop::collection::vec((0..3_usize, step()), 1..30), last in 0..3_usize) {
        let mut sites = sharing(None);
        let mut now_ms = 10;
        for (at, step) in steps {
            now_ms += 10;
            match step {
                Step::Edit(to) => edit(&mut sites[at], now_ms, to),
                Step::ExpireIn(ms) => edit(&mut sites[at], now_ms, EditOp::Expire(now_ms + ms)),
                Step::Sweep => sweep(&mut sites[at], now_ms),
                Step::Receive(from) => sites[at] = merged(&[sites[at].clone(), sites[from].clone()]),
                Step::MergeSiblings => sites[at].merge_siblings(),
                Step::Settle => settle(&mut sites),
            }
            code(&sites, now_ms);
        }
        edit(&mut sites[last], now_ms + 10, EditOp::Value("1000".into()));
        let (value, expires_ms) = code(&sites, now_ms + 1000).expect("the field is there");
        prop_assert!(value.parse::<i64>().unwrap() >= 1000 && expires_ms.is_none(), "{value} {expires_ms:?}");
    }

    /// Once a site has deleted the field, no TTL change or expiry anywhere brings it back.
    #[test]
    fn no_change_of_a_ttl_revives_a_deleted_field(
        old_ttl in prop::option::of(20..200_u64),
        steps in prop::collection::vec((0..3_usize, step()), 1..30),
        deleted_at in 0..30_usize,
    ) {
        let (mut sites, mut now_ms, mut is_deleted) = (sharing(old_ttl), 10, false);
        for (number, (at, step)) in steps.into_iter().enumerate() {
            now_ms += 10;
            let is_there = sites[at].elements(now_ms).is_some_and(|fields| fields.contains(b"code"));
            match step {
                _ if number >= deleted_at && is_there && !is_deleted => {
                    edit(&mut sites[at], now_ms, EditOp::Remove);
                    is_deleted = true;
                }
                Step::Edit(_) => edit(&mut sites[at], now_ms, EditOp::Expire(0)),
                Step::ExpireIn(ms) => edit(&mut sites[at], now_ms, EditOp::Expire(now_ms + ms)),
                Step::Sweep => sweep(&mut sites[at], now_ms),
                Step::Receive(from) => sites[at] = merged(&[sites[at].clone(), sites[from].clone()]),
                Step::MergeSiblings => sites[at].merge_siblings(),
                Step::Settle => settle(&mut sites),
            }
            prop_assert!(!is_deleted || code(&sites, now_ms).is_none());
        }
    }
}

//! Tests of plans that change N.

use crate::change::staged;
use crate::rings::{assert_laws, clusters, member};
use gramme_core::bucket::{BucketSettings, Level};
use gramme_core::layout::plan::{Plan, min_zones, plan};
use gramme_core::layout::staged::{CLUSTER, Change, Staged};
use gramme_core::{Layout, NodeId, PartitionId, Stamp};
use proptest::prelude::*;
use std::collections::BTreeSet;

fn cluster(members: u64, n: usize) -> Layout {
    let members = (1..=members).map(|id| member(id, &format!("z{}", id % 3), 1)).collect();
    Layout::first(members, n, 64).expect("a layout")
}

fn copies(n: usize) -> (u64, Change) {
    (CLUSTER.0, Change::Copies(n))
}

fn planned(layout: &Layout, changes: &[(u64, Change)]) -> Plan {
    let plan = plan(layout, &staged(layout, changes)).expect("a plan");
    for (before, after) in [layout].into_iter().chain(plan.chain()).zip(plan.chain()) {
        assert_eq!(Layout::decode(&after.encode()).as_ref(), Ok(after));
        for partition in (0..layout.partitions() as u16).map(PartitionId) {
            let kept = after.homes(partition).iter().filter(|&&home| before.is_home(partition, home));
            assert!(kept.count() + 1 >= before.n().max(after.n()), "one home changes at a time");
        }
    }
    assert_laws(plan.last());
    plan
}

fn copies_by_layout(plan: &Plan) -> Vec<usize> {
    plan.chain().iter().map(Layout::n).collect()
}

#[test]
fn three_copies_become_five_and_three_again_one_at_a_time() {
    let three = cluster(6, 3);
    let up = planned(&three, &[copies(5)]);
    assert_eq!((copies_by_layout(&up), up.moves().len(), up.added().len()), (vec![4, 5], 0, 2 * 64));
    assert_eq!(up.live_homes_kept(|_| true), 3);
    let first_homes = |layout: &Layout| (0..64).map(|p| layout.homes(PartitionId(p))[0]).collect::<Vec<_>>();
    assert_eq!(first_homes(up.last()), first_homes(&three), "primaries stay");
    let down = planned(up.last(), &[copies(3)]);
    assert_eq!((copies_by_layout(&down), down.moves().len(), down.added().len()), (vec![4, 3], 0, 0));
    assert!(down.chain().iter().all(|layout| min_zones(layout) == 3));
}

#[test]
fn one_plan_changes_the_members_and_the_copies() {
    let join = |id| (id, Change::Join(member(id, "z0", 1)));
    let five = planned(&cluster(3, 3), &[join(4), join(5), copies(5)]);
    assert_eq!((copies_by_layout(&five), five.moves().len()), (vec![4, 5], 0));
    let three = planned(five.last(), &[copies(3), (1, Change::Leave), (5, Change::Lost)]);
    assert_eq!((copies_by_layout(&three), three.moves().len()), (vec![4, 3], 0));
    assert_eq!(three.last().removed(), &BTreeSet::from([NodeId(1), NodeId(5)]));
}

#[test]
fn copies_that_do_not_fit_are_refused() {
    let refusal = |n| {
        let staged = Staged::new().stage(&cluster(4, 3), CLUSTER, Change::Copies(n), Stamp(1), NodeId(1));
        staged.expect_err("refused").to_string()
    };
    assert_eq!(refusal(5), "5 copies need 5 members, but there would be only 4: stage more joins first");
    assert_eq!([refusal(0), refusal(8)], ["n is 0: use 1 to 7", "n is 8: use 1 to 7"]);
}

#[test]
fn a_staged_change_of_n_and_its_withdrawal_have_fixed_bytes() {
    let layout = cluster(5, 3);
    let mut all = staged(&layout, &[copies(5)]);
    for type_and_payload in [&[8, 5][..], &[0x18]] {
        let bytes = all.encode();
        assert_eq!(
            (&bytes[..10], &bytes[26..bytes.len() - 4]),
            (&[1, 1, 0, 0, 0, 0, 0, 0, 0, 0][..], type_and_payload)
        );
        assert_eq!(Staged::decode(&bytes).as_ref(), Ok(&all));
        all.clear(&layout, Stamp::from_ms(9), NodeId(1)).expect("cleared");
    }
    assert_eq!(all.pending(&layout).count(), 0);
}

#[test]
fn a_count_above_n_means_all_copies() {
    let settings =
        BucketSettings { r: Level::Count(2), w: Level::Count(4), ..BucketSettings::default_for("b") };
    assert_eq!((settings.clone().within(3).r, settings.clone().within(3).w), (Level::Count(2), Level::All));
    assert_eq!([3, 5, 6].map(|n| settings.quorums_overlap(n)), [true, true, false]);
}

proptest! {
    #[test]
    fn any_cluster_reaches_any_n_that_fits((members, n, q) in clusters(), wanted in 1..=7_usize) {
        let wanted = wanted.min(members.len());
        if wanted != n {
            let plan = planned(&Layout::first(members, n, q).expect("a layout"), &[copies(wanted)]);
            prop_assert_eq!(plan.last().n(), wanted);
        }
    }
}

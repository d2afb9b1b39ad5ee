//! Tests of the regions in layouts and plans, and of the rules for what a home may forget.

use crate::change::staged;
use crate::common::{Replica, dot, sibling, tombstone, values};
use crate::rings::member;
use gramme_core::layout::plan::plan;
use gramme_core::layout::staged::Change;
use gramme_core::paxos::Decree;
use gramme_core::region::rules::{Report, are_obsolete_tombstones, doubtful, may_prune, without_deleted};
use gramme_core::region::{BadRegion, Description, LinkState, Region, Regions};
use gramme_core::{Context, Frontier, Incarnation, Layout, PartitionId, Record, RegionId};

pub(crate) fn region(id: u64, name: &str, state: LinkState) -> Region {
    Region { id: RegionId(id), name: name.to_owned(), state, addresses: vec![format!("{name}-1:7402")] }
}

fn changed(layout: &Layout, regions: &[Region]) -> Layout {
    let change =
        |region: &Region| (region.id.0, Change::Region { own_name: "us".into(), region: region.clone() });
    let plan =
        plan(layout, &staged(layout, &regions.iter().map(change).collect::<Vec<_>>())).expect("a plan");
    assert_eq!((plan.chain().len(), plan.moves().len()), (1, 0), "no replica moves");
    assert_eq!(Layout::decode(&plan.last().encode()).as_ref(), Ok(plan.last()));
    plan.last().clone()
}

fn up_to(base: u64) -> Frontier {
    Frontier::from_bases([(Incarnation(1), base)])
}

#[test]
fn a_region_is_linked_parked_and_replaced_by_one_of_the_same_name() {
    let alone = Layout::first((1..=3).map(|id| member(id, "z", 1)).collect(), 3, 16).expect("a layout");
    let linked = changed(&alone, &[region(20, "eu", LinkState::Linked)]);
    assert_eq!((alone.encode()[0], linked.encode()[0], linked.regions().name.as_str()), (1, 4, "us"));
    let parked = changed(&linked, &[region(20, "eu", LinkState::Parked)]);
    assert_eq!((parked.regions().linked().count(), parked.regions().current().count()), (0, 1));
    let replaced =
        changed(&parked, &[region(20, "eu", LinkState::Removed), region(10, "eu", LinkState::Linked)]);
    assert_eq!(replaced.regions().linked().map(|region| region.id).collect::<Vec<_>>(), [RegionId(10)]);
    let again = replaced.regions().with("us", region(20, "old", LinkState::Linked));
    assert_eq!(again, Err(BadRegion::Removed("old".to_owned())));
}

#[test]
fn bad_names_and_a_sixth_region_are_refused() {
    let add = |regions: &Regions, id, name: &str| regions.with("us", region(id, name, LinkState::Linked));
    assert_eq!(add(&Regions::default(), 1, "EU"), Err(BadRegion::Name("EU".to_owned())));
    assert_eq!(add(&Regions::default(), 1, "us"), Err(BadRegion::Duplicate("us".to_owned())));
    let five =
        (1..5).fold(Regions::default(), |regions, id| add(&regions, id, &format!("r{id}")).expect("room"));
    assert_eq!(add(&five, 5, "r5"), Err(BadRegion::TooMany));
}

#[test]
fn an_abort_parks_a_new_region_and_does_not_undo_a_removal() {
    let before = Regions::default().with("us", region(1, "eu", LinkState::Linked)).expect("valid");
    let after = before.with("us", region(1, "eu", LinkState::Removed)).expect("valid");
    let reverted = after.with("us", region(2, "ap", LinkState::Linked)).expect("valid").reverted_to(&before);
    assert_eq!(
        [1, 2].map(|id| reverted.state(RegionId(id))),
        [Some(LinkState::Removed), Some(LinkState::Parked)]
    );
}

#[test]
fn only_what_all_homes_of_all_regions_have_seen_may_be_forgotten() {
    let here = Report::of_homes(&[Some(&up_to(7)), Some(&up_to(5))]);
    let there = Report::of_homes(&[Some(&up_to(9)), Some(&up_to(3))]);
    assert_eq!(here.clone().with_region(Some(&there)), Report { all: up_to(3), any: up_to(9) });
    assert!(here.with_region(None).all.is_none(), "a region that has not reported has seen nothing");
}

#[test]
fn a_value_that_another_region_has_deleted_is_removed_and_stays_removed() {
    let mut home = Replica::new(1);
    home.put(&Context::blind(), "old");
    home.put(&Context::blind(), "new");
    assert_eq!(doubtful(&home.record, &up_to(1)), [dot(1, 1)]);
    let remove = |dots: &[_]| without_deleted(&home.record, dots, tombstone(dot(2, 1), 9));
    let without_old = remove(&[dot(1, 1)]).expect("the record has it");
    assert_eq!(values(&without_old.join(&home.record)), ["new"]);
    let without_both = remove(&[dot(1, 1), dot(1, 2)]).expect("the record has them");
    assert_eq!(without_both.siblings().iter().map(|sibling| sibling.dot).collect::<Vec<_>>(), [dot(2, 1)]);
    assert!(doubtful(&without_both, &up_to(2)).is_empty() && remove(&[dot(1, 3)]).is_none());
    assert_eq!(doubtful(&without_both, &Frontier::from_bases([(Incarnation(2), 1)])), [dot(2, 1)]);
    assert!(without_deleted(&without_both, &[dot(2, 1)], tombstone(dot(2, 2), 10)).is_none());
}

#[test]
fn only_a_tombstone_that_is_older_than_all_values_is_obsolete() {
    let (older, value, newer) = (dot(1, 1), dot(2, 5), dot(3, 9));
    let tombstones = Record::with_only(tombstone(older, 1)).join(&Record::with_only(tombstone(newer, 3)));
    let record = tombstones.join(&Record::with_only(sibling(value, 2, "v")));
    let verdicts = [&[older][..], &[newer], &[older, newer], &[older, value]];
    assert_eq!(verdicts.map(|dots| are_obsolete_tombstones(&record, dots)), [true, false, false, false]);
    assert!(!are_obsolete_tombstones(&tombstones, &[older]), "a record of tombstones is reclaimed");
}

#[test]
fn a_clock_is_not_pruned_while_its_record_keeps_an_old_sibling_or_a_region_is_parked() {
    let mut home = Replica::new(1);
    home.put(&Context::blind(), "old");
    home.put(&Context::blind(), "concurrent");
    assert!(!may_prune(&home.record, &up_to(1), false));
    home.put(&Context::from_record(&home.record, None), "merged");
    assert!(may_prune(&home.record, &up_to(2), false));
    assert!(!may_prune(&home.record, &up_to(2), true));
}

#[test]
fn each_node_pushes_to_a_home_and_the_nodes_share_the_receivers() {
    let describe = |members: u64| {
        let layout =
            Layout::first((1..=members).map(|id| member(id, "z", 1)).collect(), 3, 64).expect("a layout");
        let decree = Decree { lineage: 0, version: 1 };
        Description::new((RegionId(1), decree), &layout, Regions::default(), |member| {
            format!("n{}", member.id.0)
        })
    };
    let (three, nine) = (describe(3), describe(9));
    for partition in (0..64).map(PartitionId) {
        let targets = [0, 1, 2].map(|position| three.push_target(partition, position, 3));
        assert_eq!(targets, [Some("n1"), Some("n2"), Some("n3")]);
        let target = nine.push_target(partition, 1, 2).expect("a home");
        assert!(nine.homes(partition).any(|home| home == target));
    }
    assert_eq!(three.push_target(PartitionId(64), 0, 3), None);
}

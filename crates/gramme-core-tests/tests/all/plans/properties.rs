//! Tests the plans for random changes.

use super::*;
use proptest::prelude::*;

proptest! {
    #![proptest_config(ProptestConfig::with_cases(300))]

    #[test]
    fn laws_of_plans(cluster in clusters(), changes in proptest::collection::vec(change_seed(), 1..6)) {
        let (members, n, q) = cluster;
        let layout = Layout::first(members, n, q).expect("a valid cluster");
        let staged = stage_valid(&layout, &changes, 1000);
        match plan(&layout, &staged) {
            Ok(plan) => {
                assert_chain(&layout, &plan);
                assert_minimal(&layout, plan.last());
            }
            Err(refused) => prop_assert_eq!(refused, BadPlan::Nothing),
        }
    }

    #[test]
    fn shares_stay_fair_through_many_changes(cluster in clusters(), rounds in proptest::collection::vec(proptest::collection::vec(change_seed(), 1..3), 1..12)) {
        let (members, n, q) = cluster;
        let mut layout = Layout::first(members, n, q.min(64)).expect("a valid cluster");
        for (round, changes) in rounds.iter().enumerate() {
            let staged = stage_valid(&layout, changes, 1000 * (round as u64 + 1));
            let Ok(plan) = plan(&layout, &staged) else { continue };
            assert_chain(&layout, &plan);
            layout = plan.last().clone();
        }
    }

    #[test]
    fn all_nodes_that_heard_the_same_wishes_plan_the_same(cluster in clusters(), changes in proptest::collection::vec((change_seed(), 0..4u64, 0..3u64), 1..8)) {
        let (members, n, q) = cluster;
        let layout = Layout::first(members, n, q.min(32)).expect("a valid cluster");
        // Each change is staged separately, with any stamp and author; some stamps are equal.
        let received: Vec<Staged> = changes.iter().filter_map(|((node, kind), stamp, author)| {
            let mut staged = Staged::new();
            let (node, change) = change_from_seed(&layout, *node, *kind, 1000);
            staged.stage(&layout, node, change, Stamp(*stamp), NodeId(*author)).ok().map(|()| staged)
        }).collect();
        let merge = |mut into: Staged, other: &Staged| { into.merge(other); into };
        let all = received.iter().fold(Staged::new(), merge);
        let backwards = received.iter().rev().fold(Staged::new(), merge);
        let twice = received.iter().chain(&received).fold(Staged::new(), merge);
        let halves = received.split_at(received.len() / 2);
        let apart = merge(halves.0.iter().fold(Staged::new(), merge), &halves.1.iter().fold(Staged::new(), merge));
        prop_assert_eq!(&all, &backwards);
        prop_assert_eq!(&all, &twice);
        prop_assert_eq!(&all, &apart);
        prop_assert_eq!(Staged::decode(&all.encode()), Ok(all.clone()));
        prop_assert_eq!(plan(&layout, &all), plan(&Layout::decode(&layout.encode()).expect("its bytes"), &apart));
    }

    #[test]
    fn arbitrary_bytes_are_no_staged_changes_and_no_panic(mut bytes in proptest::collection::vec(any::<u8>(), 0..80)) {
        bytes.insert(0, 1);
        let sum = gramme_core::codec::checksum32(&bytes);
        bytes.extend_from_slice(&sum.to_le_bytes());
        if let Ok(staged) = Staged::decode(&bytes) {
            let layout = even(1..=4, 3, 4);
            let _ = plan(&layout, &staged);
            prop_assert_eq!(staged.encode().len(), bytes.len());
        }
        let cut = &bytes[..bytes.len() - 1];
        prop_assert_eq!(Staged::decode(cut).err(), Some(BadBytes::Checksum));
    }
}

/// A random change: the index of its member, and a number that selects its kind.
type ChangeSeed = (usize, usize);

fn change_seed() -> impl Strategy<Value = ChangeSeed> {
    (0..24usize, 0..64usize)
}

fn change_from_seed(layout: &Layout, at: usize, kind: usize, new: u64) -> (NodeId, Change) {
    let members = layout.members();
    let old = members[at % members.len()].id;
    let id = new + at as u64;
    let fresh =
        Member { id: NodeId(200_000 + id), ..member(id, &format!("zone{}", kind % 5), 1 + kind as u32 % 3) };
    match kind % 8 {
        0..=2 => (fresh.id, Change::Join(fresh)),
        3 | 4 => (old, Change::Leave),
        5 => (old, Change::Replace(fresh)),
        6 => (old, Change::Weight(1 + kind as u32 % 7)),
        _ => (old, Change::Zone(format!("zone{}", kind % 6))),
    }
}

/// Stages the changes one after the other, skipping those that are refused.
fn stage_valid(layout: &Layout, changes: &[ChangeSeed], new: u64) -> Staged {
    let mut staged = Staged::new();
    for (stamp, &(at, kind)) in (1..).zip(changes) {
        let (node, change) = change_from_seed(layout, at, kind, new + 30 * stamp);
        let _ = staged.stage(layout, node, change, Stamp(new * 100 + stamp), NodeId(1));
    }
    staged
}

//! Tests how the strict buckets of one region follow those of the others.

use gramme_core::strict::{GroupId, RemoteGroup, ReplicaId, StrictBucket, StrictBuckets};
use gramme_core::{Incarnation, NodeId, RegionId};

const US: RegionId = RegionId(1);
const EU: RegionId = RegionId(2);
const ASIA: RegionId = RegionId(3);
const FOUNDER: ReplicaId = ReplicaId { node: NodeId(1), disk: 300 };

fn with_new(buckets: &StrictBuckets, name: &str, incarnation: u64) -> StrictBuckets {
    let group = GroupId::new(buckets.next_number(), Incarnation(incarnation));
    buckets.with(StrictBucket::new(name, group, vec![FOUNDER]))
}

fn with_recovered(buckets: &StrictBuckets, name: &str, incarnation: u64) -> StrictBuckets {
    let bucket = buckets.get(name).expect("a strict bucket");
    buckets.with(bucket.recovered(GroupId { incarnation: Incarnation(incarnation), ..bucket.group }, FOUNDER))
}

fn follow(region: RegionId, own: &StrictBuckets, others: &[(RegionId, &StrictBuckets)]) -> StrictBuckets {
    own.following(&others.iter().copied().collect(), |other| other == region)
}

fn none() -> StrictBuckets {
    StrictBuckets::default()
}

/// A new bucket, a former one, a recovered one, and one of another region.
pub(crate) fn sample_buckets() -> StrictBuckets {
    let own = with_new(&with_new(&with_new(&none(), "locks", 77), "former", 78), "default", 79);
    follow(
        US,
        &with_recovered(&own, "default", 80).without("former"),
        &[(EU, &with_new(&none(), "jobs", 81))],
    )
}

#[test]
fn a_region_stores_the_bucket_of_another_under_its_own_number_until_that_one_removes_it() {
    let (us, eu) = (with_new(&none(), "locks", 7), with_new(&none(), "jobs", 8));
    let following = follow(EU, &eu, &[(US, &us)]);
    let locks = following.get("locks").unwrap();
    assert_eq!(
        (locks.group, locks.remote),
        (GroupId::new(1, Incarnation(7)), Some(RemoteGroup { region: US, number: 0 }))
    );
    assert_eq!(follow(EU, &following, &[(US, &us)]), following);
    assert_eq!(follow(EU, &following, &[(US, &none())]), following, "an older description proves nothing");
    assert_eq!(follow(EU, &following, &[(US, &us.without("locks"))]), following.without("locks"));
}

#[test]
fn a_third_region_passes_a_bucket_on_but_does_not_bring_a_removed_one_back() {
    let us = with_new(&none(), "locks", 7);
    let (eu, removed) = (follow(EU, &none(), &[(US, &us)]), us.without("locks"));
    assert_eq!(follow(ASIA, &none(), &[(EU, &eu)]), eu);
    assert_eq!(follow(ASIA, &none(), &[(EU, &eu), (US, &removed)]), none());
    assert_eq!(follow(US, &removed, &[(EU, &eu)]), removed);
}

#[test]
fn a_recovery_moves_the_voters_and_an_older_description_does_not_move_them_back() {
    let us = with_new(&none(), "locks", 7);
    let eu = with_recovered(&follow(EU, &none(), &[(US, &us)]), "locks", 3);
    let moved = follow(US, &us, &[(EU, &eu)]);
    assert_eq!(
        moved.all().iter().map(|bucket| (bucket.group, bucket.region())).collect::<Vec<_>>(),
        [(GroupId::new(0, Incarnation(3)), Some(EU))]
    );
    assert_eq!(follow(EU, &eu, &[(US, &us)]), eu);
}

#[test]
fn two_conversions_of_one_bucket_never_replace_each_other() {
    let (us, eu) = (with_new(&none(), "locks", 7), with_new(&none(), "locks", 8));
    assert_eq!(follow(US, &us, &[(EU, &eu)]), us);
    assert_eq!(follow(EU, &eu, &[(US, &us)]), eu);
}

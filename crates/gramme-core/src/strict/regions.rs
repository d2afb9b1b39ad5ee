//! Decides how a region's strict buckets follow those of the other regions (`docs/strict-design.md#regions`).
//!
//! Invariant: what is known of another region may be outdated, so a bucket only moves forward. It is replaced only by a later recovery of
//! itself, and removed only on proof that its own region has removed it.

use super::{GroupId, NUMBERS_MAX, RemoteGroup, StrictBucket, StrictBuckets};
use crate::id::RegionId;
use crate::limits::STRICT_BUCKETS_MAX;
use alloc::collections::BTreeMap;
use alloc::vec::Vec;

impl StrictBuckets {
    /// Returns these buckets with the news from other regions. Takes over no bucket whose voters are in a region that `is_ignored`.
    #[must_use]
    pub fn following(
        &self,
        others: &BTreeMap<RegionId, &StrictBuckets>,
        is_ignored: impl Fn(RegionId) -> bool,
    ) -> StrictBuckets {
        let is_removed = |RemoteGroup { region, number }| {
            others.get(&region).is_some_and(|theirs| {
                number < theirs.next_number
                    && theirs.buckets.iter().all(|bucket| bucket.group.number() != number)
            })
        };
        let mut next = self.clone();
        next.buckets.retain(|bucket| !bucket.remote.is_some_and(is_removed));
        for (&region, theirs) in others {
            for bucket in &theirs.buckets {
                let remote = bucket.remote.unwrap_or(RemoteGroup { region, number: bucket.group.number() });
                let number =
                    next.number_for(bucket).filter(|_| !is_ignored(remote.region) && !is_removed(remote));
                if let Some(number) = number {
                    let group = GroupId::new(number, bucket.group.incarnation);
                    next = next.with(StrictBucket {
                        group,
                        founders: Vec::new(),
                        remote: Some(remote),
                        ..bucket.clone()
                    });
                }
            }
        }
        next
    }

    /// Returns the number under which to store another region's bucket, if that is news.
    fn number_for(&self, theirs: &StrictBucket) -> Option<u16> {
        let Some(own) = self.get(&theirs.name) else {
            let has_room = self.buckets.len() < STRICT_BUCKETS_MAX && self.next_number < NUMBERS_MAX;
            return has_room.then_some(self.next_number);
        };
        let age = |bucket: &StrictBucket| (bucket.recoveries(), bucket.group.incarnation);
        (own.first_incarnation() == theirs.first_incarnation() && age(theirs) > age(own))
            .then(|| own.group.number())
    }
}

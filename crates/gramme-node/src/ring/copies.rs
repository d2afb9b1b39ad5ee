//! What a change of N needs beyond an ordinary ring change (`docs/protocol/membership.md#changing-n`).
//!
//! When N shrinks, a partition loses a home and gets no new one that would pull from it. A write with a small W may then be on too few of
//! the remaining homes for their reads to find it. So the dropped home first has them pull what they lack.
//!
//! Invariant: a dropped home reports a layout as filled only once every remaining home has durably seen all writes that the dropped home had
//! when it adopted the layout. Later writes have a quorum in the new layout anyway.

use super::leave;
use crate::live::LiveLayouts;
use crate::ring::Membership;
use gramme_core::bucket::{Buckets, Level};
use gramme_core::{NodeId, PartitionId};

/// Returns the remaining homes that have yet to confirm that they have this node's writes. That is none, unless a smaller N drops this node
/// from the partition.
pub(super) fn unconfirmed(node: &Membership, live: &LiveLayouts, partition: PartitionId) -> Vec<NodeId> {
    if !live.drops(partition, node.id()) {
        return Vec::new();
    }
    let confirmed = node.transfers.confirmed.borrow();
    let is_confirmed = |home: NodeId| confirmed.get(&(partition, home)) == Some(&live.newest_decree());
    let remaining = live.newest().homes(partition).iter().copied();
    remaining.filter(|&home| !live.is_lost(home) && !is_confirmed(home)).collect()
}

/// Offers the partitions from which this node is being dropped to their remaining homes.
pub(super) async fn offer_dropped(node: &Membership) {
    if !node.live().shrinks() {
        return node.transfers.confirmed.borrow_mut().clear();
    }
    for (partition, replica) in node.homes() {
        let live = node.live();
        let (target, homes) = (live.newest_decree(), unconfirmed(node, &live, partition));
        // Until it has durably adopted the layout, this node may still accept writes that use only the old one.
        if homes.is_empty() || !live.has_adopted_newest() || node.transfers.paused.get() {
            continue;
        }
        drop(live);
        for home in leave::offer(node, partition, &replica, homes).await {
            node.transfers.confirmed.borrow_mut().insert((partition, home), target);
        }
    }
}

/// Returns a warning for each bucket whose quorums fit the present N, but not the next.
pub(super) fn bucket_warnings(buckets: &Buckets, present: usize, next: usize) -> Vec<String> {
    let warning = |(name, fact): (&str, &gramme_core::bucket::BucketFact)| {
        let (r, w) = (fact.settings.r, fact.settings.w);
        let exceeds = |level: Level| next < present && level.within(next) != level;
        let effect = if exceeds(r) || exceeds(w) {
            format!("a count above {next} then means all copies")
        } else if fact.settings.quorums_overlap(present) && !fact.settings.quorums_overlap(next) {
            "its reads can then miss acknowledged writes".to_string()
        } else {
            return None;
        };
        Some(format!(
            "bucket {name} has r={r} and w={w}, which does not fit N={next}: {effect}; to change that, run `gramme bucket set {name} r=quorum w=quorum`"
        ))
    };
    buckets.facts().filter_map(warning).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use gramme_core::Stamp;
    use gramme_core::bucket::{BucketFact, BucketSettings};

    fn warned(present: usize, next: usize) -> Vec<String> {
        let mut buckets = Buckets::new();
        for (name, r, w) in
            [("two", "2", "2"), ("four", "one", "4"), ("fast", "1", "1"), ("safe", "quorum", "quorum")]
        {
            let [r, w] = [r, w].map(|text| Level::parse(text).expect("a level"));
            let settings = BucketSettings { r, w, ..BucketSettings::default_for(name) };
            buckets.merge_one(name, BucketFact::new(settings, Stamp(1), NodeId(1)));
        }
        let name = |warning: String| warning.split(' ').nth(1).expect("a name").to_string();
        bucket_warnings(&buckets, present, next).into_iter().map(name).collect()
    }

    #[test]
    fn buckets_are_named_if_their_quorums_stop_overlapping_or_exceed_n() {
        assert_eq!(warned(3, 5), ["four", "two"]);
        assert_eq!(warned(3, 4), ["two"]);
        assert_eq!(warned(5, 3), ["four"]);
        assert_eq!(warned(3, 3), [""; 0]);
    }
}

//! A *base* is a snapshot from which a follower may ask for the changes. Each follower has two at most: the last that it has stored, and the
//! one that it is storing. The store tracks changed rows from the oldest base on.

use crate::env::Mono;
use crate::shard::Shard;
use crate::store::View;
use gramme_core::paxos::Decree;
use gramme_wire::snapshot::{Cluster, Follow};
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

/// Oldest first.
#[derive(Default)]
pub(super) struct Bases(Vec<Base>);

struct Base {
    snapshot: u64,
    follower: u64,
    membership: Membership,
    /// The store's interval that begins with it.
    interval: u64,
    taken_at: Mono,
}

/// What must be the same in two snapshots, so that the changed rows of their nodes are all that differs between them.
#[derive(PartialEq)]
pub(super) struct Membership {
    pub(super) cluster: Arc<Cluster>,
    pub(super) layouts: [Decree; 2],
}

impl Bases {
    /// Makes a new snapshot a base. Returns the intervals since the follower's previous one, if they have all changes.
    pub(super) fn add(
        &mut self,
        node: &Shard,
        snapshot: u64,
        Follow { follower, since }: Follow,
        membership: Membership,
        view: &View,
    ) -> Option<Range<u64>> {
        let is_usable = |base: &Base| {
            Some(base.snapshot) == since
                && base.membership == membership
                && node.store.has_interval(base.interval)
        };
        self.0.retain(|base| base.follower != follower || is_usable(base));
        let first = self.0.iter().find(|base| base.follower == follower).map(|base| base.interval);
        let interval = node.store.begin_interval(view);
        self.0.push(Base { snapshot, follower, membership, interval, taken_at: node.env.now() });
        self.drop_intervals(node);
        first.map(|first| first..interval)
    }

    /// Forgets the oldest base if its follower seems to be gone, or it keeps too many intervals.
    pub(super) fn expire(&mut self, node: &Shard) {
        let (Some(oldest), Some(newest)) = (self.0.first(), self.0.last()) else { return };
        if node.env.now().since(oldest.taken_at) > AGE_MAX
            || newest.interval - oldest.interval > INTERVALS_MAX
            || !node.store.has_interval(oldest.interval)
        {
            self.0.remove(0);
            self.drop_intervals(node);
        }
    }

    fn drop_intervals(&self, node: &Shard) {
        node.store.drop_intervals_before(self.0.first().map_or(u64::MAX, |oldest| oldest.interval));
    }
}

/// A little more than the longest time between two restore points.
const AGE_MAX: Duration = Duration::from_secs(25 * 3600);
const INTERVALS_MAX: u64 = 2_000;

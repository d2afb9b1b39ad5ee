//! The *live* layouts: those that a shard currently uses. Reads use one of them. A write succeeds once it has a quorum in every one of them
//! ([`gramme_core::change`]). Outside a ring change there is only one.
//!
//! A request or background task takes a reference to the live layouts when it starts, and keeps it until it ends. So its homes do not
//! change while it runs, and a step of a ring change can wait until no request uses the older layouts.
//!
//! This module does not know how layouts change.

use gramme_core::change::Chain;
use gramme_core::paxos::Decree;
use gramme_core::strict::StrictBuckets;
use gramme_core::{Layout, Member, NodeId, PartitionId};
use std::collections::BTreeSet;
use std::sync::{Arc, OnceLock};

/// The live layouts of a shard, with the members and the lost nodes that follow from them.
#[derive(Clone, Debug)]
pub(crate) struct LiveLayouts {
    /// In order of decree; never empty.
    layouts: Vec<(Decree, Arc<Layout>)>,
    /// The known ancestors of the oldest live layout, oldest first.
    ancestors: Vec<(Decree, Arc<Layout>)>,
    /// The index of the layout that reads use.
    reads: usize,
    lost: BTreeSet<NodeId>,
    /// The newest layout that this node has durably reported as adopted, meaning that it writes to that layout's homes.
    adopted: Decree,
    /// The nodes that must reply before a step that needs unanimous agreement: members that are not lost, and former members that are still
    /// handing over data.
    participants: BTreeSet<NodeId>,
    /// The nodes that the newest layout declared lost, if a forced commit began its lineage, except those that have since handed over their
    /// data. No majority has agreed, so they may still be accepting writes.
    presumed_lost: BTreeSet<NodeId>,
    /// The members of all these layouts.
    members: BTreeSet<NodeId>,
    /// The members that a ring change has skipped, and whose reads this node refuses until they have caught up.
    fenced_out: BTreeSet<NodeId>,
    fallbacks: FallbackCache,
    /// Those of the last committed layout, even if that is not live yet. So no ring change can hold up a recovery or an abort.
    strict: StrictBuckets,
}

/// The fallbacks of each partition, computed when a request first needs them.
type FallbackCache = OnceLock<Box<[OnceLock<Box<[NodeId]>>]>>;

impl LiveLayouts {
    /// Returns a `LiveLayouts` with this layout alone.
    pub(crate) fn single(decree: Decree, layout: Arc<Layout>) -> LiveLayouts {
        LiveLayouts::new(vec![(decree, layout)])
    }

    /// Reads use the first layout, and no member is lost.
    fn new(layouts: Vec<(Decree, Arc<Layout>)>) -> LiveLayouts {
        let members = layouts.iter().flat_map(|(_, layout)| layout.members()).map(|member| member.id);
        let members: BTreeSet<NodeId> = members.collect();
        LiveLayouts {
            ancestors: Vec::new(),
            reads: 0,
            lost: BTreeSet::new(),
            adopted: layouts[0].0,
            participants: members.clone(),
            presumed_lost: BTreeSet::new(),
            members,
            fenced_out: BTreeSet::new(),
            fallbacks: OnceLock::new(),
            strict: layouts[0].1.strict_buckets().clone(),
            layouts,
        }
    }

    /// Returns the live layouts of a chain, or `None` if `reads` is not among them. `reads` is the layout that reads use, `adopted` the
    /// newest that this node has reported as adopted, and `leaving` the removed nodes that are still handing over data.
    pub(crate) fn from_chain(
        chain: &Chain,
        live: &BTreeSet<Decree>,
        reads: Decree,
        adopted: Decree,
        leaving: impl IntoIterator<Item = NodeId>,
    ) -> Option<LiveLayouts> {
        let layouts: Vec<(Decree, Arc<Layout>)> =
            live.iter().filter_map(|&decree| Some((decree, chain.layout(decree)?.clone()))).collect();
        let reads = layouts.iter().position(|(decree, _)| *decree == reads)?;
        let ancestors = chain.line().filter(|(decree, _)| *decree < layouts[0].0);
        let mut live = LiveLayouts {
            ancestors: ancestors.map(|(decree, layout)| (decree, layout.clone())).collect(),
            reads,
            lost: chain.lost_nodes(),
            adopted,
            participants: leaving.into_iter().collect(),
            strict: chain.head().1.strict_buckets().clone(),
            ..LiveLayouts::new(layouts)
        };
        let by_newest = live.newest().lost().clone();
        if live.newest_decree().lineage > 0 {
            live.presumed_lost.clone_from(&by_newest);
        }
        live.lost.extend(by_newest);
        let active: Vec<NodeId> = live.members.iter().copied().filter(|&id| !live.is_lost(id)).collect();
        live.participants.extend(active);
        Some(live)
    }

    /// Makes the shard refuse reads from these members.
    pub(crate) fn fence_out(self, fenced_out: BTreeSet<NodeId>) -> LiveLayouts {
        LiveLayouts { fenced_out, ..self }
    }

    /// Notes that these removed nodes have handed over all their data, and accept no more writes.
    pub(crate) fn without(mut self, decommissioned: &BTreeSet<NodeId>) -> LiveLayouts {
        self.presumed_lost.retain(|node| !decommissioned.contains(node));
        self
    }

    /// Whether a peer may still use a layout that other nodes no longer write to ([`gramme_core::change::skip`]).
    pub(crate) fn is_fenced_out(&self, peer: NodeId) -> bool {
        self.fenced_out.contains(&peer)
    }

    /// Whether a read that used these layouts has asked the same homes as one that uses `other`.
    pub(crate) fn reads_same_homes(&self, other: &LiveLayouts, partition: PartitionId) -> bool {
        self.reads().homes(partition) == other.reads().homes(partition)
    }

    pub(crate) fn reads(&self) -> &Arc<Layout> {
        &self.layouts[self.reads].1
    }

    /// The number of the layout that reads use.
    pub(crate) fn reads_decree(&self) -> Decree {
        self.layouts[self.reads].0
    }

    /// The newest layout: the one to which the ring is moving, or the only one.
    pub(crate) fn newest(&self) -> &Arc<Layout> {
        &self.layouts[self.layouts.len() - 1].1
    }

    /// The number of the newest layout.
    pub(crate) fn newest_decree(&self) -> Decree {
        self.layouts[self.layouts.len() - 1].0
    }

    /// All live layouts, in order of number.
    pub(crate) fn layouts(&self) -> impl DoubleEndedIterator<Item = (Decree, &Arc<Layout>)> {
        self.layouts.iter().map(|(decree, layout)| (*decree, layout))
    }

    /// Whether this equals `other`.
    pub(crate) fn is_same(&self, other: &LiveLayouts) -> bool {
        let decrees = |live: &LiveLayouts| live.layouts.iter().map(|(decree, _)| *decree).collect::<Vec<_>>();
        let rest =
            |live: &LiveLayouts| (live.reads, live.adopted, live.lost.clone(), live.participants.clone());
        decrees(self) == decrees(other)
            && rest(self) == rest(other)
            && self.presumed_lost == other.presumed_lost
            && self.fenced_out == other.fenced_out
            && self.strict == other.strict
    }

    pub(crate) fn strict_buckets(&self) -> &StrictBuckets {
        &self.strict
    }

    /// Whether a bucket is strict, and all members have reported that they no longer serve it as an ordinary one.
    pub(crate) fn is_strict_everywhere(&self, bucket: &str) -> bool {
        let Some(partition) = self.strict.get(bucket).map(|bucket| bucket.group.partition) else {
            return false;
        };
        self.layouts.iter().all(|(_, layout)| layout.strict_buckets().in_partition(partition).is_some())
    }

    /// Whether this node has durably reported the newest layout as adopted.
    pub(crate) fn has_adopted_newest(&self) -> bool {
        self.adopted >= self.newest_decree()
    }

    /// Whether the newest layout has a smaller N than another live one.
    pub(crate) fn shrinks(&self) -> bool {
        self.layouts.iter().any(|(_, layout)| layout.n() > self.newest().n())
    }

    /// Whether a node ceases to be a home of a partition while N shrinks.
    pub(crate) fn drops(&self, partition: PartitionId, node: NodeId) -> bool {
        self.shrinks() && self.is_home(partition, node) && !self.newest().is_home(partition, node)
    }

    /// The number that a write carries, so that replicas which have adopted a later layout refuse the write.
    pub(crate) fn layout_version(&self) -> u64 {
        fence_of(self.newest_decree())
    }

    /// The number of partitions, which is the same in all layouts.
    pub(crate) fn partitions(&self) -> usize {
        self.reads().partitions()
    }

    /// Whether there is one layout, and no member of it is lost.
    pub(crate) fn is_stable(&self) -> bool {
        self.layouts.len() == 1 && !self.has_lost_member()
    }

    /// Whether a member of some live layout was declared lost.
    pub(crate) fn has_lost_member(&self) -> bool {
        self.lost.iter().any(|lost| self.members.contains(lost))
    }

    /// The homes of a partition, if requests may take the fast path ([`crate::coordinate`]): there is one layout, and no member is lost.
    pub(crate) fn fast_path_homes(&self, partition: PartitionId) -> Option<&[NodeId]> {
        self.is_stable().then(|| self.reads().homes(partition))
    }

    /// Whether some member is no home of some partition. Otherwise every quorum consists of homes.
    pub(crate) fn has_fallbacks(&self) -> bool {
        self.layouts.iter().any(|(_, layout)| layout.n() < self.members.len())
    }

    /// How many of a partition's homes in a layout are a majority. If fewer are left that were not declared lost, all of those are.
    pub(crate) fn majority(&self, layout: &Layout, partition: PartitionId) -> usize {
        let left = layout.homes(partition).iter().filter(|&&home| !self.is_lost(home)).count();
        left.min(layout.n() / 2 + 1)
    }

    /// Whether the selected nodes include a majority of a partition's homes, in every live layout.
    pub(crate) fn is_majority(&self, partition: PartitionId, is_selected: impl Fn(NodeId) -> bool) -> bool {
        self.layouts.iter().all(|(_, layout)| {
            let selected =
                layout.homes(partition).iter().filter(|&&home| !self.is_lost(home) && is_selected(home));
            selected.count() >= self.majority(layout, partition)
        })
    }

    /// The homes of a partition in any live layout, without lost nodes. The homes that reads use come first.
    pub(crate) fn homes(&self, partition: PartitionId) -> Vec<NodeId> {
        let mut homes = self.reads().homes(partition).to_vec();
        if self.is_stable() {
            return homes;
        }
        for (_, layout) in &self.layouts {
            homes.extend(layout.homes(partition));
        }
        let mut distinct = BTreeSet::new();
        homes.retain(|&home| !self.is_lost(home) && distinct.insert(home));
        homes
    }

    /// Whether a node is a home of a partition in any live layout.
    pub(crate) fn is_home(&self, partition: PartitionId, node: NodeId) -> bool {
        self.layouts.iter().any(|(_, layout)| layout.is_home(partition, node))
    }

    /// Whether a node takes part in a partition's anti-entropy. A home that was declared lost does not. Tombstones are reclaimed without
    /// waiting for it, so it would adopt a seen clock that covers deletes that it has never received. The exception is a lost node that is
    /// still a home in the newest layout, because only part of the plan is committed. Reads still go to that node, so it must be able to
    /// catch up.
    pub(crate) fn is_counted_home(&self, partition: PartitionId, node: NodeId) -> bool {
        let is_dropped = self.is_lost(node) && !self.newest().is_home(partition, node);
        self.is_home(partition, node) && !is_dropped
    }

    /// Whether a node has continuously been a home of a partition since the live layouts were `before`. That is true if it is a home in a
    /// layout that is live in both `before` and `self`, or if the node has skipped only layouts that did not move the partition.
    pub(crate) fn is_home_since(&self, before: &LiveLayouts, partition: PartitionId, node: NodeId) -> bool {
        let is_in_both = |decree: Decree| before.layouts().any(|(other, _)| other == decree);
        self.layouts().any(|(decree, layout)| is_in_both(decree) && layout.is_home(partition, node))
            || before.newest().is_home(partition, node)
                && self.is_unmoved_since(before.newest_decree(), partition)
    }

    /// Whether a partition has had the same homes in every layout from an ancestor to the oldest live one.
    fn is_unmoved_since(&self, ancestor: Decree, partition: PartitionId) -> bool {
        let (oldest, layout) = &self.layouts[0];
        let since: Vec<_> = self.ancestors.iter().skip_while(|(decree, _)| *decree != ancestor).collect();
        // After a forced commit, the others may have followed layouts that this node does not know.
        let is_whole =
            ancestor.lineage == oldest.lineage && ancestor.version + since.len() as u64 == oldest.version;
        is_whole
            && !since.is_empty()
            && since.iter().all(|(_, older)| older.homes(partition) == layout.homes(partition))
    }

    /// The nodes that are homes of a partition in any live layout, but were declared lost.
    pub(crate) fn lost_homes(&self, partition: PartitionId) -> Vec<NodeId> {
        let homes = self.layouts.iter().flat_map(|(_, layout)| layout.homes(partition)).copied();
        let lost: BTreeSet<NodeId> = homes.filter(|&home| self.is_lost(home)).collect();
        lost.into_iter().collect()
    }

    /// Whether a node is a home of a partition in a live layout that this node has durably reported as adopted. Even after a crash, this
    /// node refuses client writes that use only older layouts.
    pub(crate) fn is_home_in_adopted(&self, partition: PartitionId, node: NodeId) -> bool {
        let adopted = self.layouts.iter().filter(|(decree, _)| *decree <= self.adopted);
        adopted.into_iter().any(|(_, layout)| layout.is_home(partition, node))
    }

    /// Whether a node is a home of a partition in every live layout.
    pub(crate) fn is_home_in_all(&self, partition: PartitionId, node: NodeId) -> bool {
        self.layouts.iter().all(|(_, layout)| layout.is_home(partition, node))
    }

    /// The fallbacks of a partition, in order.
    pub(crate) fn fallbacks(&self, partition: PartitionId) -> &[NodeId] {
        let cache = self.fallbacks.get_or_init(|| vec![OnceLock::new(); self.partitions()].into());
        cache[partition.0 as usize].get_or_init(|| self.sort_fallbacks(partition).into())
    }

    fn sort_fallbacks(&self, partition: PartitionId) -> Vec<NodeId> {
        if self.is_stable() {
            return self.reads().fallbacks(partition);
        }
        let all = [self.newest(), self.reads()];
        let all = all.into_iter().flat_map(|layout| layout.preference_list(partition));
        let mut distinct = BTreeSet::new();
        all.filter(|&node| !self.is_home(partition, node) && !self.is_lost(node) && distinct.insert(node))
            .collect()
    }

    /// The members of all live layouts, each once, in order of id.
    pub(crate) fn members(&self) -> &BTreeSet<NodeId> {
        &self.members
    }

    /// Looks up a member in the newest layout that contains it.
    pub(crate) fn member(&self, id: NodeId) -> Option<&Member> {
        self.layouts.iter().rev().find_map(|(_, layout)| layout.member(id))
    }

    /// Whether a node was declared permanently lost.
    pub(crate) fn is_lost(&self, node: NodeId) -> bool {
        self.lost.contains(&node)
    }

    /// The nodes that must reply before a step that needs unanimous agreement.
    pub(crate) fn participants(&self) -> &BTreeSet<NodeId> {
        &self.participants
    }

    /// The nodes that may accept writes: the participants, and until the next ring change those that a forced commit declared lost.
    pub(crate) fn possible_writers(&self) -> Vec<NodeId> {
        self.participants.union(&self.presumed_lost).copied().collect()
    }
}

/// Packs a decree into one number that grows with it: 16 bits of lineage, 48 of version.
pub(crate) fn fence_of(decree: Decree) -> u64 {
    decree.lineage << 48 | decree.version & ((1 << 48) - 1)
}

/// The layouts that every shard must use from now on. Shard 0 sends them.
#[derive(Clone, Debug)]
pub struct NewLayouts {
    /// A number that grows with each set of layouts that shard 0 sends, within one process.
    pub(crate) epoch: u64,
    pub(crate) live: LiveLayouts,
}

impl PartialEq for NewLayouts {
    fn eq(&self, other: &NewLayouts) -> bool {
        self.epoch == other.epoch
    }
}

/// A shard's report of how far it has switched to the last layouts that shard 0 has sent.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct SwitchReport {
    pub(crate) shard: usize,
    /// Grows with each report of the shard, within one process, because reports may arrive in any order.
    pub(crate) number: u64,
    /// The epoch of the layouts that the shard uses.
    pub(crate) epoch: u64,
    /// Whether all requests that began with earlier layouts have ended.
    pub(crate) drained: bool,
    /// Whether the shard's homes hold everything that the newest layout assigns to them.
    pub(crate) filled: bool,
    /// Whether the shard has no hints, and no data left over from partitions that this node no longer stores.
    pub(crate) empty: bool,
}

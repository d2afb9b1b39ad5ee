//! Computes how many more nodes may fail. Partitions, the voters of strict buckets, and buckets with large quorums are all groups of nodes
//! of which requests need a certain number.

use super::strict::Assessed;
use gramme_core::bucket::BucketSettings;
use gramme_core::paxos::majority;
use gramme_core::{Layout, NodeId, PartitionId};
use std::collections::BTreeMap;

/// The layouts of the queried node.
#[derive(Clone, Copy)]
pub(crate) struct Layouts<'a> {
    pub(crate) reads: &'a Layout,
    /// The target of the ring change, or the same as `reads` if there is none.
    pub(crate) newest: &'a Layout,
}

/// What buckets need besides a majority of each partition's homes.
#[derive(Default)]
pub(crate) struct Requirements {
    pub(crate) strict: Vec<Assessed>,
    pub(crate) settings: Vec<(String, BucketSettings)>,
}

/// The ordinary bucket with the largest quorum, if that is more than a majority.
pub(super) struct LargestQuorum {
    pub(super) needed: usize,
    /// Such as `w=all in bucket carts`.
    pub(super) setting: String,
}

impl Requirements {
    pub(super) fn largest_quorum(&self, n: usize) -> Option<LargestQuorum> {
        let is_strict = |name: &str| self.strict.iter().any(|strict| strict.bucket.bucket == name);
        let ordinary = self.settings.iter().filter(|(name, _)| !is_strict(name));
        let levels = ordinary.flat_map(|(name, settings)| [(name, "r", settings.r), (name, "w", settings.w)]);
        let (name, option, level) = levels.rev().max_by_key(|(_, _, level)| level.count(n))?;
        let needed = level.count(n);
        (needed > majority(n))
            .then(|| LargestQuorum { needed, setting: format!("{option}={level} in bucket {name}") })
    }
}

/// The members that count, with their zones.
pub(super) type Zones<'a> = BTreeMap<NodeId, &'a str>;

/// For each group, the zones of its members that count, and how many members a request needs.
pub(super) struct Groups<'a>(Vec<(Vec<&'a str>, usize)>);

impl<'a> Groups<'a> {
    pub(super) fn partitions(layout: &Layout, counted: &Zones<'a>) -> Groups<'a> {
        let mut groups = Groups(Vec::new());
        groups.add_partitions(layout, counted);
        groups
    }

    pub(super) fn add_partitions(&mut self, layout: &Layout, counted: &Zones<'a>) {
        for partition in 0..layout.partitions() {
            self.add(layout.homes(PartitionId(partition as u16)), majority(layout.n()), counted);
        }
    }

    pub(super) fn add(&mut self, members: &[NodeId], needed: usize, counted: &Zones<'a>) {
        self.0.push((members.iter().filter_map(|member| counted.get(member).copied()).collect(), needed));
    }

    pub(super) fn sizes(&self) -> impl Iterator<Item = usize> {
        self.0.iter().map(|(zones, _)| zones.len())
    }

    pub(super) fn without_quorum(&self) -> usize {
        self.0.iter().filter(|(zones, needed)| zones.len() < *needed).count()
    }

    /// Returns how many members may fail, whichever they are.
    pub(super) fn spare(&self) -> usize {
        self.0.iter().map(|(zones, needed)| zones.len().saturating_sub(*needed)).min().unwrap_or(0)
    }

    pub(super) fn survive_without(&self, zone: &str) -> bool {
        self.0.iter().all(|(zones, needed)| zones.iter().filter(|&&other| other != zone).count() >= *needed)
    }
}

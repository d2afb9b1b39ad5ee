//! Chooses a partition's next primary when some nodes have turned out to be unfit.

use crate::transact::Transactor;
use gramme_core::{NodeId, PartitionId};
use gramme_wire::transact::TakeoverPolicy;

/// The nodes that cannot take a round's writes.
#[derive(Default)]
pub(in crate::transact) struct Avoided(Vec<NodeId>);

impl Avoided {
    pub(in crate::transact) fn add(&mut self, node: NodeId) {
        if !self.contains(node) {
            self.0.push(node);
        }
    }

    pub(in crate::transact) fn contains(&self, node: NodeId) -> bool {
        self.0.contains(&node)
    }

    /// Returns the node to use as a partition's primary, and whether it must take over.
    pub(in crate::transact) fn choose_primary(
        &self,
        node: &Transactor,
        partition: PartitionId,
    ) -> (NodeId, TakeoverPolicy) {
        let first = node.first_reachable(partition, &[]).unwrap_or(node.id());
        if !self.contains(first) {
            return (first, TakeoverPolicy::No);
        }
        // If this many nodes are unfit, the rest probably are too. The first home then serves the commands that need no more space.
        let next = node.first_reachable(partition, &self.0).filter(|_| self.0.len() < AVOIDED_MAX);
        next.map_or((first, TakeoverPolicy::Always), |next| (next, TakeoverPolicy::IfFit))
    }
}

const AVOIDED_MAX: usize = 8;

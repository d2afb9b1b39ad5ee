//! Reorders the partitions of a first layout, so that every shard of every node has its share.
//!
//! Placement gives a node partitions at regular intervals, and shard i of S owns the partitions p with p mod S = i. The two patterns
//! interfere: of 8 nodes with 8 shards each, every node would use only 3 shards, however many partitions there are.
//!
//! Invariant: the layout keeps the same lists of homes, and so the same shares and zones. Only their partition numbers change.

use super::Layout;
use alloc::collections::BTreeMap;
use alloc::vec::Vec;

/// The homes of a partition, as indices into the members.
type Homes = Vec<u16>;

impl Layout {
    /// Returns this first layout with each node's partitions spread evenly over `shards` shards, and also over twice or half as many.
    pub fn spread_over_shards(self, shards: usize) -> Layout {
        assert_eq!(self.version(), 1, "reordering a later layout would move all data");
        let partitions = self.slots.chunks(self.n()).map(<[u16]>::to_vec).collect();
        Layout::assemble(self.header, deal(partitions, shards >> shards.trailing_zeros()).concat())
    }
}

/// Orders the partitions so that each member occurs about equally often in every class of positions modulo `classes`. Each class is then
/// split in two in the same way, and so on.
fn deal(partitions: Vec<Homes>, classes: usize) -> Vec<Homes> {
    let total = partitions.len();
    if total < 2 {
        return partitions;
    }
    let mut dealt: Vec<Class> = (0..classes).map(|_| Class::default()).collect();
    for homes in partitions {
        let open =
            dealt.iter_mut().enumerate().filter(|(at, class)| at + class.partitions.len() * classes < total);
        let (_, class) =
            open.min_by_key(|(_, class)| class.cost(&homes)).expect("every partition has a position");
        class.add(homes);
    }
    let mut ordered: Vec<_> = dealt.into_iter().map(|class| deal(class.partitions, 2).into_iter()).collect();
    (0..total).filter_map(|position| ordered[position % classes].next()).collect()
}

/// The partitions whose positions have the same remainder.
#[derive(Default)]
struct Class {
    partitions: Vec<Homes>,
    /// For each member, of how many of these partitions it is a home.
    replicas: BTreeMap<u16, usize>,
    /// For each member, of how many it is the first home, which runs their Redis commands.
    primaries: BTreeMap<u16, usize>,
}

impl Class {
    /// Returns how much the class already has of what this partition would add.
    fn cost(&self, homes: &[u16]) -> usize {
        let replicas: usize = homes.iter().filter_map(|home| self.replicas.get(home)).sum();
        replicas + self.primaries.get(&homes[0]).unwrap_or(&0) + self.partitions.len()
    }

    fn add(&mut self, homes: Homes) {
        homes.iter().for_each(|home| *self.replicas.entry(*home).or_default() += 1);
        *self.primaries.entry(homes[0]).or_default() += 1;
        self.partitions.push(homes);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{Member, NodeId, PartitionId};
    use alloc::format;

    fn first(nodes: u64, zones: u64, partitions: usize) -> Layout {
        let member = |id: u64| Member {
            id: NodeId(id),
            name: format!("n{id}"),
            address: format!("h{id}:2"),
            http: format!("h{id}:0"),
            zone: format!("z{}", id * id / 3 % zones),
            weight: 1,
        };
        Layout::first((1..=nodes).map(member).collect(), 3, partitions).expect("a valid cluster")
    }

    fn all_homes(layout: &Layout) -> Vec<&[NodeId]> {
        (0..layout.partitions()).map(|partition| layout.homes(PartitionId(partition as u16))).collect()
    }

    /// Returns the fewest and the most partitions of any shard of any node.
    fn per_shard(layout: &Layout, shards: usize) -> (usize, usize) {
        let homes = all_homes(layout);
        let mut counts = Vec::new();
        for member in layout.members() {
            let count = |shard| {
                homes[shard..].iter().step_by(shards).filter(|homes| homes.contains(&member.id)).count()
            };
            counts.extend((0..shards).map(count));
        }
        counts.sort_unstable();
        (counts[0], counts[counts.len() - 1])
    }

    #[test]
    fn no_shard_is_idle_when_the_numbers_of_nodes_and_shards_have_a_common_factor() {
        assert_eq!(per_shard(&first(8, 1, 256), 8), (0, 32), "placement alone leaves shards idle");
        for (nodes, shards, partitions) in [(4, 4, 256), (8, 8, 256), (6, 12, 256), (32, 16, 1024)] {
            let fair = 3 * partitions / nodes as usize / shards;
            let (fewest, most) = per_shard(&first(nodes, 1, partitions).spread_over_shards(shards), shards);
            assert!(fewest + 2 >= fair && most <= fair + 2, "{nodes} x {shards}: {fewest} to {most}");
        }
    }

    #[test]
    fn only_the_order_of_the_partitions_changes() {
        // The last layout has fewer partitions than shards.
        for (before, shards) in [(first(130, 5, 256), 8), (first(7, 3, 64), 6), (first(3, 1, 1), 7)] {
            let after = before.clone().spread_over_shards(shards);
            assert_eq!((after.version(), after.members()), (1, before.members()));
            let (mut before, mut after) = (all_homes(&before), all_homes(&after));
            before.sort_unstable();
            after.sort_unstable();
            assert_eq!(before, after);
        }
    }
}

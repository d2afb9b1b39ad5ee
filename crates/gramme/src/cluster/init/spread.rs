//! Reorders the partitions of a first layout, so that every shard of every node has its share.
//!
//! Placement gives a node partitions at regular intervals, and shard i of S owns the partitions p with p mod S = i. The two patterns
//! interfere: of 8 nodes with 8 shards each, every node would use only 3 shards, however many partitions there are.
//!
//! Invariant: the layout keeps the same lists of homes, and so the same shares and zones. Only their partition numbers change.

use gramme_core::codec::{Writer, seal};
use gramme_core::{Layout, PartitionId};
use std::collections::BTreeMap;

/// The homes of a partition, as indices into the members.
type Homes = Vec<usize>;

/// Returns the layout with each node's partitions spread evenly over `shards` shards, and also over twice or half as many.
pub(super) fn over_shards(layout: &Layout, shards: usize) -> Layout {
    let index =
        |id| layout.members().binary_search_by_key(id, |member| member.id).expect("homes are members");
    let homes = |partition| layout.homes(PartitionId(partition as u16)).iter().map(index).collect();
    let before: Vec<Homes> = (0..layout.partitions()).map(homes).collect();
    let after = deal(before.clone(), shards >> shards.trailing_zeros());
    // An encoded layout ends with its slots and a checksum: see docs/format/layout.md.
    let encoded = layout.encode();
    let mut writer = Writer::new();
    writer.raw(&encoded[..encoded.len() - size_of::<u32>() - encode_slots(&before).len()]);
    writer.raw(&encode_slots(&after));
    seal(&mut writer, 0);
    Layout::decode(writer.as_slice()).expect("a valid layout stays valid in any order")
}

fn encode_slots(partitions: &[Homes]) -> Vec<u8> {
    let mut writer = Writer::new();
    partitions.iter().flatten().for_each(|home| writer.varint(*home as u64));
    writer.into_vec()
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
    replicas: BTreeMap<usize, usize>,
    /// For each member, of how many it is the first home, which runs their Redis commands.
    primaries: BTreeMap<usize, usize>,
}

impl Class {
    /// Returns how much the class already has of what this partition would add.
    fn cost(&self, homes: &[usize]) -> usize {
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
    use gramme_core::{Member, NodeId};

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
            let (fewest, most) = per_shard(&over_shards(&first(nodes, 1, partitions), shards), shards);
            assert!(fewest + 2 >= fair && most <= fair + 2, "{nodes} x {shards}: {fewest} to {most}");
        }
    }

    #[test]
    fn only_the_order_of_the_partitions_changes() {
        // More than 128 members need slots of two bytes, and one partition is fewer than the shards.
        for (before, shards) in [(first(130, 5, 256), 8), (first(7, 3, 64), 6), (first(3, 1, 1), 7)] {
            let after = over_shards(&before, shards);
            assert_eq!((after.version(), after.members()), (1, before.members()));
            let (mut before, mut after) = (all_homes(&before), all_homes(&after));
            before.sort_unstable();
            after.sort_unstable();
            assert_eq!(before, after);
        }
    }
}

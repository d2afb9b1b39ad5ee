//! The hash slots of Redis Cluster. Cluster-mode clients send each key to the node that owns its slot. In Gramme that only spreads the
//! load, since every node serves every key.

use gramme_wire::resp::HASH_SLOTS;
use std::ops::Range;

/// Distributes all slots evenly among the nodes that are up, and returns each node's ranges. When a node fails, only its slots move.
pub(super) fn assign(is_up: &[bool]) -> Vec<Vec<Range<u16>>> {
    let up: Vec<usize> = (0..is_up.len()).filter(|&node| is_up[node]).collect();
    let mut assigned = vec![Vec::new(); is_up.len()];
    for (node, own) in parts(0..HASH_SLOTS, is_up.len()).enumerate() {
        if is_up[node] {
            assigned[node].push(own);
            continue;
        }
        for (&other, part) in up.iter().zip(parts(own, up.len())) {
            if !part.is_empty() {
                assigned[other].push(part);
            }
        }
    }
    assigned
}

/// Splits a range into parts of nearly equal length.
fn parts(range: Range<u16>, count: usize) -> impl Iterator<Item = Range<u16>> {
    let boundary = move |at: usize| range.start + (range.len() * at / count) as u16;
    (0..count).map(move |part| boundary(part)..boundary(part + 1))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_slot_has_one_node_and_the_nodes_have_as_many() {
        for nodes in 1..=9 {
            for down in 0..nodes {
                let is_up: Vec<bool> = (0..nodes).map(|node| node >= down).collect();
                let assigned = assign(&is_up);
                let mut owners = vec![0; usize::from(HASH_SLOTS)];
                for (node, ranges) in assigned.iter().enumerate() {
                    ranges.iter().flat_map(Clone::clone).for_each(|slot| owners[usize::from(slot)] += 1);
                    let count: usize = ranges.iter().map(ExactSizeIterator::len).sum();
                    let fair = if is_up[node] { usize::from(HASH_SLOTS) / (nodes - down) } else { 0 };
                    assert!(count.abs_diff(fair) <= nodes, "{count} slots of {fair}: {is_up:?}");
                }
                assert!(owners.iter().all(|&owners| owners == 1), "{is_up:?}");
            }
        }
    }

    #[test]
    fn only_the_slots_of_a_node_that_fails_move() {
        let (before, after) = (assign(&[true; 3]), assign(&[true, false, true]));
        assert_eq!(before.concat(), [0..5461, 5461..10_922, 10_922..16_384]);
        assert_eq!(after[0][0], before[0][0]);
        assert!(after[1].is_empty());
        assert!(after[2].contains(&before[2][0]));
    }
}

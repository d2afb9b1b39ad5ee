//! The hash slots of Redis Cluster. Cluster-mode clients send each key to the node that owns its slot. In Gramme that only spreads the
//! load, since every node serves every key.

use std::ops::Range;

/// Returns a key's slot, as clients compute it: from the hash tag in braces, if there is one.
pub(crate) fn of(key: &[u8]) -> u16 {
    let tag = key.iter().position(|&byte| byte == b'{').and_then(|open| {
        let behind = &key[open + 1..];
        behind.iter().position(|&byte| byte == b'}').filter(|&len| len > 0).map(|len| &behind[..len])
    });
    crc16(tag.unwrap_or(key)) % SLOTS
}

/// CRC-16/XMODEM.
fn crc16(bytes: &[u8]) -> u16 {
    bytes.iter().fold(0, |crc, &byte| {
        (0..8).fold(
            crc ^ u16::from(byte) << 8,
            |crc, _| if crc >> 15 == 1 { crc << 1 ^ 0x1021 } else { crc << 1 },
        )
    })
}

/// Distributes all slots evenly among the nodes that are up, and returns each node's ranges. When a node fails, only its slots move.
pub(super) fn deal(is_up: &[bool]) -> Vec<Vec<Range<u16>>> {
    let up: Vec<usize> = (0..is_up.len()).filter(|&node| is_up[node]).collect();
    let mut dealt = vec![Vec::new(); is_up.len()];
    for (node, own) in parts(0..SLOTS, is_up.len()).enumerate() {
        if is_up[node] {
            dealt[node].push(own);
            continue;
        }
        for (&other, part) in up.iter().zip(parts(own, up.len())) {
            if !part.is_empty() {
                dealt[other].push(part);
            }
        }
    }
    dealt
}

/// Splits a range into parts of nearly equal length.
fn parts(whole: Range<u16>, count: usize) -> impl Iterator<Item = Range<u16>> {
    let cut = move |at: usize| whole.start + (whole.len() * at / count) as u16;
    (0..count).map(move |part| cut(part)..cut(part + 1))
}

/// How many slots there are.
pub(crate) const SLOTS: u16 = 16_384;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn keys_have_the_slots_of_redis() {
        assert_eq!(crc16(b"123456789"), 0x31c3, "the check value in the specification of Redis Cluster");
        assert_eq!(of(b"{a}b"), 15_495);
        assert_eq!(of(b"a"), 15_495);
        assert_eq!(of(b"{user1000}.following"), of(b"{user1000}.followers"));
        assert_eq!(of(b"foo{}{bar}"), crc16(b"foo{}{bar}") % SLOTS, "an empty tag is none");
        assert_eq!(of(b"foo{{bar}}zap"), of(b"{bar"));
        assert_eq!(of(b"foo{bar}{zap}"), of(b"bar"));
        assert_eq!(of(b"foo{bar"), crc16(b"foo{bar") % SLOTS);
        assert_eq!(of(b""), 0);
    }

    #[test]
    fn each_slot_has_one_node_and_the_nodes_have_as_many() {
        for nodes in 1..=9 {
            for down in 0..nodes {
                let is_up: Vec<bool> = (0..nodes).map(|node| node >= down).collect();
                let dealt = deal(&is_up);
                let mut owners = vec![0; usize::from(SLOTS)];
                for (node, ranges) in dealt.iter().enumerate() {
                    ranges.iter().flat_map(Clone::clone).for_each(|slot| owners[usize::from(slot)] += 1);
                    let count: usize = ranges.iter().map(ExactSizeIterator::len).sum();
                    let fair = if is_up[node] { usize::from(SLOTS) / (nodes - down) } else { 0 };
                    assert!(count.abs_diff(fair) <= nodes, "{count} slots of {fair}: {is_up:?}");
                }
                assert!(owners.iter().all(|&owners| owners == 1), "{is_up:?}");
            }
        }
    }

    #[test]
    fn only_the_slots_of_a_node_that_fails_move() {
        let (before, after) = (deal(&[true; 3]), deal(&[true, false, true]));
        assert_eq!(before.concat(), [0..5461, 5461..10_922, 10_922..16_384]);
        assert_eq!(after[0][0], before[0][0]);
        assert!(after[1].is_empty());
        assert!(after[2].contains(&before[2][0]));
    }
}

use super::*;
use alloc::collections::BTreeMap;
use proptest::prelude::*;

impl Summed for u32 {
    fn checksum(&self) -> u64 {
        u64::from(*self).wrapping_mul(0x9e37_79b9_7f4a_7c15)
    }
}

impl<K, V> Sorted<K, V> {
    fn is_balanced(&self) -> bool {
        let Some(node) = &self.0 else { return true };
        let (left, right) = (node.left.len() + 1, node.right.len() + 1);
        let is_even = left <= RATIO * right && right <= RATIO * left;
        is_even && node.len == left + right - 1 && node.left.is_balanced() && node.right.is_balanced()
    }
}

proptest! {
    #[test]
    fn it_is_a_map_that_knows_positions_and_changes(
        first in proptest::collection::btree_map(0..300u32, 0..9u32, 0..200),
        steps in proptest::collection::vec((0..300u32, 0..9u32, any::<bool>()), 0..300),
    ) {
        let before = Sorted::from_sorted(first.clone().into_iter().collect());
        let (mut tree, mut map) = (before.clone(), first.clone());
        for (key, value, adds) in steps {
            if adds {
                prop_assert_eq!(tree.insert(key, value), map.insert(key, value));
            } else {
                prop_assert_eq!(tree.remove(&key), map.remove(&key));
            }
            prop_assert!(tree.is_balanced());
        }
        prop_assert!(tree.iter().eq(map.iter()) && before.iter().eq(first.iter()));
        let mut sum = 0_u64;
        for (at, (key, value)) in map.iter().enumerate() {
            sum = sum.wrapping_add(value.checksum());
            prop_assert_eq!(tree.sum_before(at + 1), sum);
            prop_assert_eq!(tree.at(at), Some((key, value)));
            prop_assert_eq!(tree.iter_from(at).next(), Some((key, value)));
            prop_assert_eq!((tree.position(key), tree.position(&(key + 1))), (at, at + 1));
            prop_assert_eq!(tree.get(key), Some(value));
        }
        prop_assert_eq!((tree.len(), tree.at(map.len())), (map.len(), None));
        prop_assert!(tree.iter_from(map.len() / 3).eq(map.iter().skip(map.len() / 3)));
        let mut replayed: BTreeMap<u32, u32> = first;
        for (key, new, old) in tree.differences(&before) {
            let replaced = match new {
                Some(&value) => replayed.insert(*key, value),
                None => replayed.remove(key),
            };
            prop_assert!(replaced.as_ref() == old && old != new, "only differences are reported");
        }
        prop_assert_eq!(replayed, map);
    }
}

#[test]
fn what_two_copies_share_is_not_looked_at() {
    let before = Sorted::from_sorted((0..100_000).map(|n| (n, 0_u32)).collect());
    let mut after = before.clone();
    after.insert(70_000, 1);
    after.remove(&3);
    let changed: Vec<_> = after.differences(&before).collect();
    assert_eq!(changed, [(&3, None, Some(&0)), (&70_000, Some(&1), Some(&0))]);
    let allocated = allocation_counter::measure(|| _ = after.differences(&before).count());
    assert!(allocated.bytes_total < 10_000, "{} bytes for the traversal stack", allocated.bytes_total);
}

//! What a primary remembers of the entries that it has applied and removed. A door may still ask, if it has missed the reply.

use gramme_core::locks::Owner;
use gramme_core::{PartitionId, Stamp};
use gramme_wire::transact::Applied;
use std::collections::BTreeMap;

pub(super) type EntryId = (Stamp, Owner, PartitionId);

#[derive(Default)]
pub(super) struct Removed {
    results: BTreeMap<EntryId, Applied>,
    receipts: usize,
    /// It has every entry with a later stamp.
    pub(super) complete_after: Stamp,
}

impl Removed {
    pub(super) fn insert(&mut self, id: EntryId, applied: Applied) {
        self.receipts += weight(&applied);
        self.receipts -= self.results.insert(id, applied).as_ref().map_or(0, weight);
        while self.receipts > RECEIPTS_MAX
            && let Some(((stamp, ..), oldest)) = self.results.pop_first()
        {
            self.receipts -= weight(&oldest);
            self.complete_after = self.complete_after.max(stamp);
        }
    }

    pub(super) fn get(&self, id: EntryId) -> Option<&Applied> {
        self.results.get(&id)
    }
}

fn weight(applied: &Applied) -> usize {
    1 + applied.as_ref().map_or(0, Vec::len)
}

const RECEIPTS_MAX: usize = 32_000;

#[cfg(test)]
mod tests {
    use super::*;
    use gramme_core::NodeId;
    use gramme_core::locks::Address;

    #[test]
    fn a_primary_knows_how_far_back_it_remembers() {
        let executor = Address { node: NodeId(1), shard: 0 };
        let id = |stamp| {
            (Stamp(stamp), Owner { age: Stamp(1), executor, round: stamp, attempt: 0 }, PartitionId(0))
        };
        let mut removed = Removed::default();
        (1..=RECEIPTS_MAX as u64 + 10).for_each(|stamp| removed.insert(id(stamp), Ok(Vec::new())));
        assert_eq!(removed.complete_after, Stamp(10));
        assert_eq!([10, 11].map(|stamp| removed.get(id(stamp)).is_some()), [false, true]);
    }
}

//! The lock table of a primary: two-phase locking with wound-wait (`docs/rounds.md#locks`).
//!
//! Waiters are served oldest first. An owner that waits for a younger one *wounds* it: the younger owner is asked to release its locks. The
//! oldest owner is never wounded, and every owner eventually becomes the oldest, so there is neither deadlock nor starvation. The table
//! itself never revokes a lock.

use crate::hlc::Stamp;
use crate::id::{Key, NodeId, PartitionId};
use alloc::collections::BTreeMap;
use alloc::vec::Vec;
use smallvec::SmallVec;

/// One shard of one node.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct Address {
    pub node: NodeId,
    pub shard: u8,
}

/// One attempt at a round. Owners are ordered by age, the oldest first.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct Owner {
    /// When the round began. It stays the same for all attempts.
    pub age: Stamp,
    pub executor: Address,
    pub round: u64,
    pub attempt: u32,
}

#[derive(Debug, Default)]
pub struct LockTable {
    locks: BTreeMap<(PartitionId, Key), Lock>,
    owners: BTreeMap<Owner, Requests>,
}

/// The lock of one key. It has at least one holder.
#[derive(Debug)]
struct Lock {
    holders: SmallVec<Owner, 1>,
    is_exclusive: bool,
    /// The waiting owners, oldest first, each with whether it wants the lock exclusively.
    waiters: Vec<(Owner, bool)>,
}

/// The keys that an owner holds or waits for.
#[derive(Debug, Default)]
struct Requests {
    keys: Vec<(PartitionId, Key)>,
    waiting: usize,
}

impl LockTable {
    /// Requests a lock. An owner must request all its locks in the same mode, and a repeated request changes nothing. Appends the younger
    /// holders that block the request to `wounded`.
    pub fn request(
        &mut self,
        partition: PartitionId,
        key: &Key,
        owner: Owner,
        exclusive: bool,
        wounded: &mut Vec<Owner>,
    ) {
        let name = (partition, key.clone());
        let requests = self.owners.entry(owner).or_default();
        let Some(lock) = self.locks.get_mut(&name) else {
            requests.keys.push(name.clone());
            let lock =
                Lock { holders: SmallVec::from([owner]), is_exclusive: exclusive, waiters: Vec::new() };
            self.locks.insert(name, lock);
            return;
        };
        if lock.holders.contains(&owner) {
            return;
        }
        let conflicts = exclusive || lock.is_exclusive;
        if let Err(at) = lock.waiters.binary_search_by_key(&owner, |(waiter, _)| *waiter) {
            requests.keys.push(name);
            if at == 0 && !conflicts {
                return lock.holders.push(owner);
            }
            lock.waiters.insert(at, (owner, exclusive));
            requests.waiting += 1;
        }
        wounded.extend(lock.holders.iter().filter(|holder| conflicts && **holder > owner));
    }

    /// Releases an owner's locks and cancels its pending requests. Returns the owners that now hold all the locks that they waited for.
    pub fn release(&mut self, owner: Owner) -> Vec<Owner> {
        let mut ready = Vec::new();
        for name in self.owners.remove(&owner).map_or_else(Vec::new, |requests| requests.keys) {
            let alloc::collections::btree_map::Entry::Occupied(mut entry) = self.locks.entry(name) else {
                unreachable!("an owner's keys are in the table");
            };
            let lock = entry.get_mut();
            lock.holders.retain(|holder| *holder != owner);
            lock.waiters.retain(|(waiter, _)| *waiter != owner);
            while let Some(next) = lock.grant_next() {
                let requests = self.owners.get_mut(&next).expect("a waiter has requests");
                requests.waiting -= 1;
                ready.extend((requests.waiting == 0).then_some(next));
            }
            if lock.holders.is_empty() {
                entry.remove();
            }
        }
        ready
    }

    /// Whether an owner waits for some lock.
    pub fn is_waiting(&self, owner: Owner) -> bool {
        self.owners.get(&owner).is_some_and(|requests| requests.waiting > 0)
    }

    pub fn holds(&self, partition: PartitionId, key: &Key, owner: Owner) -> bool {
        self.lock(partition, key).is_some_and(|lock| lock.holders.contains(&owner))
    }

    pub fn holders(&self, partition: PartitionId, key: &Key) -> &[Owner] {
        self.lock(partition, key).map_or(&[], |lock| &lock.holders)
    }

    pub fn is_locked(&self, partition: PartitionId, key: &Key) -> bool {
        self.lock(partition, key).is_some()
    }

    pub fn is_locked_exclusively(&self, partition: PartitionId, key: &Key) -> bool {
        self.lock(partition, key).is_some_and(|lock| lock.is_exclusive)
    }

    /// Returns the partition of each key that an owner has locked exclusively.
    pub fn partitions_locked_by(&self, owner: Owner) -> impl Iterator<Item = PartitionId> {
        let keys = self.owners.get(&owner).into_iter().flat_map(|requests| &requests.keys);
        let is_locked = move |lock: &Lock| lock.is_exclusive && lock.holders.contains(&owner);
        keys.filter(move |name| self.locks.get(name).is_some_and(is_locked)).map(|(partition, _)| *partition)
    }

    /// Returns the owners that hold or await a lock in a partition.
    pub fn owners_in(&self, partition: PartitionId) -> impl Iterator<Item = Owner> {
        let locks = self
            .locks
            .range((partition, Key::LOWEST)..)
            .take_while(move |((other, _), _)| *other == partition);
        locks.flat_map(|(_, lock)| {
            lock.holders.iter().copied().chain(lock.waiters.iter().map(|(owner, _)| *owner))
        })
    }

    /// Returns how many keys are locked.
    pub fn len(&self) -> usize {
        self.locks.len()
    }

    pub fn is_empty(&self) -> bool {
        self.locks.is_empty()
    }

    fn lock(&self, partition: PartitionId, key: &Key) -> Option<&Lock> {
        if self.locks.is_empty() { None } else { self.locks.get(&(partition, key.clone())) }
    }
}

impl Lock {
    /// Makes the oldest waiter a holder, if no holder is in its way.
    fn grant_next(&mut self) -> Option<Owner> {
        let &(next, exclusive) = self.waiters.first()?;
        if !self.holders.is_empty() && (exclusive || self.is_exclusive) {
            return None;
        }
        self.waiters.remove(0);
        self.holders.push(next);
        self.is_exclusive = exclusive;
        Some(next)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const PARTITION: PartitionId = PartitionId(3);

    fn key(name: &str) -> Key {
        Key::new("b", name.as_bytes()).expect("a sound key")
    }

    fn aged(age: u64) -> Owner {
        Owner { age: Stamp(age), ..Owner::default() }
    }

    /// Returns the owners that the request wounds.
    fn request(table: &mut LockTable, name: &str, age: u64, exclusive: bool) -> Vec<Owner> {
        let mut wounded = Vec::new();
        table.request(PARTITION, &key(name), aged(age), exclusive, &mut wounded);
        wounded
    }

    #[test]
    fn an_older_owner_wounds_the_holder_and_a_younger_one_waits() {
        let mut table = LockTable::default();
        assert_eq!(request(&mut table, "k", 2, true), []);
        assert_eq!(request(&mut table, "k", 3, true), []);
        assert_eq!(request(&mut table, "k", 1, false), [aged(2)]);
        assert!(table.holds(PARTITION, &key("k"), aged(2)), "a wound takes nothing away");
        assert_eq!(table.release(aged(2)), [aged(1)]);
        assert_eq!(table.release(aged(1)), [aged(3)]);
        assert_eq!(table.release(aged(3)), []);
        assert!(table.is_empty() && table.owners.is_empty());
    }

    #[test]
    fn readers_share_a_lock_but_do_not_overtake_an_older_writer() {
        let mut table = LockTable::default();
        request(&mut table, "k", 1, false);
        request(&mut table, "k", 2, false);
        assert!(!table.is_waiting(aged(2)) && !table.is_locked_exclusively(PARTITION, &key("k")));
        request(&mut table, "k", 3, true);
        request(&mut table, "k", 4, false);
        request(&mut table, "k", 5, false);
        assert!(table.is_waiting(aged(4)));
        assert_eq!(table.release(aged(3)), [aged(4), aged(5)], "the writer gave up");
    }

    #[test]
    fn an_owner_is_ready_once_it_holds_all_its_keys_however_often_it_asked() {
        let mut table = LockTable::default();
        request(&mut table, "a", 1, true);
        request(&mut table, "b", 2, true);
        for name in ["a", "b", "a", "c", "c"] {
            request(&mut table, name, 3, true);
        }
        assert_eq!(table.owners_in(PARTITION).count(), 5);
        assert_eq!(table.owners_in(PartitionId(2)).count(), 0);
        assert_eq!(table.release(aged(1)), []);
        assert_eq!(table.release(aged(2)), [aged(3)]);
        table.release(aged(3));
        assert!(table.is_empty());
    }
}

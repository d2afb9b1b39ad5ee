//! Finds out before a commit what storing its changes would refuse (`docs/storage.md#refused-writes`).
//!
//! Nodes report their capacity to each other. A primary names in each grant what it or the write quorum would refuse, and the executor
//! adds the homes' caps on collections, and the bucket's quota.
//!
//! Invariant: a grant is a promise. No limit that is checked here is checked again when the change is stored.

use crate::coordinate;
use crate::env::Mono;
use crate::request::Health;
use crate::store::{disk, shortage_reason};
use crate::transact::Transactor;
use crate::transact::send::{forward_to_other_shards, send};
use gramme_commands::round::{StoreLimits, collection_memory, collection_too_large};
use gramme_core::bucket::{BucketSettings, Level, Mode};
use gramme_core::collection::elements_of;
use gramme_core::limits::{CLOCK_INTERVALS_MAX, SIBLING_BYTES_VALUES_MAX};
use gramme_core::locks::Address;
use gramme_core::{Key, NodeId, PartitionId, Record};
use gramme_wire::Reason;
use gramme_wire::transact::{
    BucketUsage, CacheRoom, Capacity, Grant, Lock, Read, Refused, Shortage, Transact,
};

/// The state of a primary that decides the refusals of all keys in one `Lock`.
pub(super) struct Refusals<'n> {
    node: &'n Transactor,
    w: Option<Level>,
    own: Capacity,
    has_n_up: bool,
    peers_may_be_short: bool,
}

impl<'n> Refusals<'n> {
    pub(in crate::transact) fn new(node: &'n Transactor, lock: &Lock) -> Refusals<'n> {
        let live = node.live();
        let has_n_up = live.members().iter().take(live.reads().n()).all(|&id| node.health(id) == Health::Up);
        let peers_may_be_short = node.capacities.borrow().may_have_shortage(node.env.now());
        Refusals { node, w: lock.w, own: node.store.capacity(), has_n_up, peers_may_be_short }
    }

    /// Returns the kinds of changes to a key that the executor must not commit.
    pub(super) fn for_key(
        &self,
        partition: PartitionId,
        key: &Key,
        grant: &Grant,
    ) -> Option<(Refused, Reason)> {
        let node = self.node;
        let w = self.w.unwrap_or_else(|| node.settings(key.bucket()).w);
        if let Err(reason) = self.check_writeable(partition, key, grant, w) {
            return Some((Refused::All, reason));
        }
        let of_quorum = match self.peers_may_be_short {
            true => quorum_shortage(node, (partition, key), Some(grant), self.w),
            false => Shortage::None,
        };
        let shortage = shortage_reason(self.own.shortage.max(of_quorum));
        if let Some(reason) = shortage.or_else(|| node.check_cache_room(key).err()) {
            return Some((Refused::Growth, reason));
        }
        // This bounds a collection even if the executor does not know this node's cap.
        let collection = grant.value.as_ref().and_then(elements_of).filter(|elements| elements.is_large());
        if collection.is_some_and(|elements| collection_memory(elements) > self.own.collection_bytes_max) {
            return Some((
                Refused::Growth,
                Reason::OutOfMemory(collection_too_large(self.own.collection_bytes_max)),
            ));
        }
        if let Some(too_many_siblings @ (Refused::Additions, _)) = grant.refusal.as_deref() {
            return Some(too_many_siblings.clone());
        }
        // A fallback accepts no increments, because its counter may be behind the homes'.
        node.home(partition).is_none().then(|| (Refused::Additions, why_no_home(node, partition)))
    }

    fn check_writeable(
        &self,
        partition: PartitionId,
        key: &Key,
        grant: &Grant,
        w: Level,
    ) -> Result<(), Reason> {
        let node = self.node;
        let surely_reaches_w = self.has_n_up && w.resolve(node.live.borrow().reads().n()).is_ok();
        if !surely_reaches_w {
            coordinate::can_reach_w(node, partition, w)?;
        }
        node.store.check().map_err(disk)?;
        if !node.store.has_capacity() {
            return Err(Reason::Overloaded);
        }
        match (node.home(partition), grant.refusal.as_deref()) {
            (None, _) => node.hints.check_room(partition),
            (Some(home), Some((Refused::All, clock_is_full))) if !home.can_prune_clock(key) => {
                Err(clock_is_full.clone())
            }
            (Some(_), _) => Ok(()),
        }
    }
}

/// Returns the refusal that a grant starts with: a record may have no room for another dot, or for another sibling.
pub(super) fn record_refusal(record: &Record, settings: &BucketSettings) -> Option<Box<(Refused, Reason)>> {
    if record.clock.intervals().len() >= CLOCK_INTERVALS_MAX {
        let message = format!("the key's clock has reached its limit of {CLOCK_INTERVALS_MAX} intervals");
        return Some(Box::new((Refused::All, Reason::Invalid(message))));
    }
    let count = record.siblings().len();
    let is_full = settings.mode == Mode::Siblings
        && (count as u64 >= settings.siblings_max
            || record.content_bytes() >= settings.value_bytes_max as usize * SIBLING_BYTES_VALUES_MAX);
    is_full.then(|| Box::new((Refused::Additions, Reason::TooManySiblings(count as u32))))
}

/// Returns why a fallback is a partition's primary: a reachable home is full, or else none is available.
fn why_no_home(node: &Transactor, partition: PartitionId) -> Reason {
    let (capacities, now) = (node.capacities.borrow(), node.env.now());
    let mut reachable = node.co_homes(partition).into_iter().filter(|&home| node.reaches(home));
    reachable
        .find_map(|home| shortage_reason(capacities.get(home, now)?.shortage))
        .unwrap_or(Reason::Unavailable)
}

/// Returns the limits that an executor applies to a key, whose lock `primary` has granted.
pub(in crate::transact) fn store_limits(
    node: &Transactor,
    (partition, key): (PartitionId, &Key),
    (primary, grant): (NodeId, Option<&Grant>),
    w: Option<Level>,
    own: Capacity,
    now: Mono,
) -> StoreLimits {
    let (capacities, live) = (node.capacities.borrow(), node.live.borrow());
    let capacity = |id: NodeId| if id == node.id() { Some(own) } else { capacities.get(id, now) };
    let of_quorum = match capacities.may_have_shortage(now) {
        true => quorum_shortage(node, (partition, key), grant, w),
        false => Shortage::None,
    };
    // Any home may become the primary, and must then be able to load the collection.
    let homes = live.reads().homes(partition).iter().filter_map(|&home| capacity(home));
    let (of_primary, refusal) =
        (capacity(primary), grant.and_then(|grant| Some(&grant.refusal.as_deref()?.1)));
    let primary_cap = of_primary.unwrap_or(own).collection_bytes_max;
    let quotas = node.env.quotas();
    StoreLimits {
        collection_bytes_max: homes.fold(primary_cap, |cap, home| cap.min(home.collection_bytes_max)),
        shortage: of_primary.map(|capacity| if_confirmed(capacity.shortage.max(of_quorum), refusal)),
        is_at_fallback: !live.is_home(partition, primary),
        reached: quotas.reached(key.bucket(), || node.settings(key.bucket()).quota()),
        exhausted: quotas.exhausted(key.bucket(), None),
    }
}

/// A report may be older than the grant. So a severe shortage counts only if the primary has given it as its reason.
fn if_confirmed(reported: Shortage, refusal: Option<&Reason>) -> Shortage {
    let is_over = reported > Shortage::MemoryFull && shortage_reason(reported).as_ref() != refusal;
    if is_over { Shortage::MemoryFull } else { reported }
}

/// Whether a change that builds on this grant needs a majority of the homes, if its bucket is safe.
pub(in crate::transact) fn needs_majority(grant: &Grant) -> bool {
    !grant.lacks_majority && grant.read != Read::Nothing
}

/// Returns the worst shortage among the reachable nodes that a change needs, if it goes to those with the most room. Any member can stand
/// in for a home that is full, but not within a majority.
fn quorum_shortage(
    node: &Transactor,
    (partition, key): (PartitionId, &Key),
    grant: Option<&Grant>,
    w: Option<Level>,
) -> Shortage {
    let (capacities, now, live) = (node.capacities.borrow(), node.env.now(), node.live());
    let shortage = |member| match member == node.id() {
        true => node.store.capacity().shortage,
        false => capacities.get(member, now).map_or(Shortage::None, |capacity| capacity.shortage),
    };
    let worst_of = |needed: usize, may_count: &dyn Fn(NodeId) -> bool| {
        let reachable = node.peers().filter(|&peer| node.health(peer) != Health::Down).chain([node.id()]);
        let mut shortages: Vec<Shortage> =
            reachable.filter(|&member| may_count(member)).map(shortage).collect();
        shortages.sort_unstable();
        shortages.into_iter().take(needed).max().unwrap_or_default()
    };
    let of_w =
        worst_of(w.unwrap_or_else(|| node.settings(key.bucket()).w).count(node.layout().n()), &|_| true);
    match grant.is_some_and(needs_majority) && node.writes_need_majority(key.bucket(), w) {
        true => of_w.max(worst_of(node.majority(partition), &|member| live.is_home(partition, member))),
        false => of_w,
    }
}

/// Sends this node's capacity to the peers that are due a report. Shard 0 does so for the whole node.
pub(crate) fn report_capacity(node: &Transactor) {
    let mut recipients = std::mem::take(&mut node.capacities.borrow_mut().newcomers);
    if node.options.shard != 0 && recipients.is_empty() {
        return;
    }
    let mut own = node.store.capacity();
    // Eviction ends such a shortage sooner than the peers would learn of its end.
    if own.shortage == Shortage::MemoryFull && node.is_eviction_behind(true) {
        own.shortage = Shortage::None;
    }
    let mut capacities = node.capacities.borrow_mut();
    if own == UNLIMITED && !capacities.has_reported() {
        return;
    }
    if node.options.shard == 0 && capacities.take_due_report(own, node.env.now()) {
        recipients.extend(node.peers());
    }
    drop(capacities);
    for peer in recipients {
        send(node, Address { node: peer, shard: 0 }, Transact::Capacity(own));
    }
}

/// Tells all peers what the buckets with quotas use at this node.
pub(crate) fn report_usage(node: &Transactor, usage: &[BucketUsage]) {
    for peer in node.peers() {
        send(node, Address { node: peer, shard: 0 }, Transact::Usage(usage.to_vec()));
    }
}

/// Handles a peer's report.
pub(in crate::transact) fn record_capacity(node: &Transactor, from: Address, capacity: Capacity) {
    node.capacities.borrow_mut().record(from.node, capacity, node.env.now());
    forward_to_other_shards(node, from, &Transact::Capacity(capacity));
}

/// Whether this node stores a change that is already committed, although it is too full to be chosen for new ones.
pub(in crate::transact) fn is_merely_full(node: &Transactor) -> bool {
    let store = &node.store;
    store.capacity().shortage != Shortage::None
        && store.check().is_ok()
        && !store.is_stalled()
        && !node.is_leaving()
}

const UNLIMITED: Capacity = Capacity {
    collection_bytes_max: crate::Memory::UNLIMITED.limits.collection_bytes(),
    shortage: Shortage::None,
    caches: CacheRoom::Enough,
};

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_old_report_of_exhausted_memory_does_not_refuse_what_a_full_primary_accepts() {
        let granted = |now| if_confirmed(Shortage::MemoryExhausted, shortage_reason(now).as_ref());
        assert_eq!(granted(Shortage::MemoryFull), Shortage::MemoryFull);
        assert_eq!(granted(Shortage::MemoryExhausted), Shortage::MemoryExhausted);
    }
}

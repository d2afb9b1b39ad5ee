//! Replaces expired values with tombstones where they cannot be reclaimed directly (`docs/protocol.md#clocks`): when they have a live
//! sibling, or while a home is down for a long time.
//!
//! Reads on every node treat an expired value as deleted immediately, based on its stamp and TTL. Its bytes are removed later by an
//! ordinary write: a home coordinates a tombstone that covers exactly the expired siblings. The key's first healthy home does this, after a
//! delay that varies by key. If that home does not, the next one tries a minute later.
//!
//! A node that is short of space also [removes expired values early](remove_early), so that they push out no live ones.

use crate::heal::Healer;
use crate::probe::Probe;
use crate::replica::Replica;
use crate::request::Health;
use crate::store::{DueEntry, rows};
use crate::{caches, coordinate};
use bytes::Bytes;
use gramme_core::bucket::Mode;
use gramme_core::limits::EXPIRY_HELD_BACK_MS;
use gramme_core::notifications::Event;
use gramme_core::{Key, PartitionId, merkle};
use gramme_storage::EngineError;

/// Replaces a key's expired values with a tombstone, if it is this home's turn by now. Otherwise reschedules the key's entry in the reclaim
/// queue for that time. `is_dead` means that the record can be reclaimed as it is, once all homes have seen it.
pub(crate) async fn replace(
    node: &Healer,
    partition: PartitionId,
    replica: &Replica,
    entry: &Bytes,
    key: Key,
    expired_ms: u64,
    is_dead: bool,
) -> Result<(), EngineError> {
    let env = &node.env;
    let after_ms = node.options.upkeep.expiry_after_ms;
    // Adds a delay that depends on the key, so that keys that expired together are not all replaced at once.
    let spread = u64::from(merkle::leaf_of(key.as_bytes(), merkle::DEPTH_MAX));
    let spread_ms = (5 * after_ms).saturating_mul(spread) >> 16;
    let held_back_ms = if is_dead { EXPIRY_HELD_BACK_MS } else { 0 };
    // Homes earlier in the preference list go first.
    let stagger_ms = homes_ahead(node, partition) * RETRY_MS;
    let at_ms = expired_ms + after_ms + spread_ms + held_back_ms + stagger_ms;
    if env.time_ms() < at_ms {
        // A dead record keeps its place in the queue, so that it is reclaimed as soon as all homes have seen it.
        if !is_dead {
            replica.dequeue(entry, Some((&key, at_ms.div_ceil(1000) as u32)))?;
        }
        return Ok(());
    }
    let deadline = env.now() + node.timeouts().request();
    match coordinate::tombstone_expired(node, &key, env.past_ms(after_ms), deadline).await {
        Ok(true) => env.probe(Probe::ExpiredTombstoned),
        // Another home has already replaced the expired values.
        Ok(false) => {}
        // Try again later. In the meantime, readers see the value as deleted anyway.
        Err(_) => {
            replica.dequeue(entry, Some((&key, ((env.time_ms() + RETRY_MS) / 1000) as u32)))?;
            return Ok(());
        }
    }
    replica.due().request_recheck();
    Ok(())
}

/// Whether an expired value must stay, because a conversion has yet to copy it, so that the strict bucket sends its event.
pub(super) async fn awaits_conversion(node: &Healer, replica: &Replica, key: &Key) -> bool {
    let (notifications, now_ms) = (node.env.notifications(), node.env.time_ms());
    if !node.is_strict(key.bucket()) || !notifications.flags.wants(Event::Expired) {
        return false;
    }
    let stored = node.store.latest(&replica.row(key)).await.ok();
    let expired_ms =
        stored.and_then(|stored| notifications.owed_expiry_ms(stored.record(), Mode::Lww, now_ms));
    expired_ms.is_some_and(|at_ms| now_ms < at_ms + CONVERSION_MS_MAX)
}

pub(super) const CONVERSION_RECHECK_S: u32 = 5;
/// A conversion may leave an expired value behind, which must not stay forever.
const CONVERSION_MS_MAX: u64 = 24 * 3600 * 1000;

/// Whether a home may have expired values that are not due yet, and needs their space. With the notification `expired`, primaries replace
/// them at once anyway.
pub(super) fn is_wanted_early(node: &Healer, replica: &Replica) -> bool {
    let env = &node.env;
    (caches::is_half_full(&env.memory()) || node.is_short_of_space())
        && replica.due().has_entries_until(due_s(node, env.past_ms(node.options.upkeep.expiry_early_ms)))
        && !env.notifications().flags.wants(Event::Expired)
}

/// Returns the latest time in the reclaim queue whose values have all expired by `expired_ms`.
fn due_s(node: &Healer, expired_ms: u64) -> u32 {
    (expired_ms.saturating_add(node.options.upkeep.expiry_after_ms) / 1000) as u32
}

/// Removes the values that expired a few seconds ago, and that all homes have seen. It looks at each entry of the queue only once, so a
/// value that must stay for longer keeps its usual time.
pub(super) async fn remove_early(node: &Healer, replica: &Replica) -> Result<(), EngineError> {
    let (env, partition, checked) = (&node.env, replica.partition(), &replica.due().checked_early);
    let past_ms = env.past_ms(node.options.upkeep.expiry_early_ms);
    let not_yet_due = rows::due_row(partition, (env.time_ms() / 1000) as u32 + 1, &[]);
    let after = checked.borrow().clone().max(Some(not_yet_due));
    let mut entries = node.store.due_entries(partition, after, due_s(node, past_ms));
    while let Some(page) = entries.next_page().await? {
        for DueEntry { row: ref entry, at_s, key } in page {
            // A command that has read the key before it expired may still extend its TTL.
            let is_locked = node.locks.table.borrow().is_locked(partition, &key);
            let must_wait = !is_locked && replica.remove_expired(entry, &key, past_ms).await == Ok(false);
            if must_wait && at_s > due_s(node, env.past_ms(FRONTIER_WAIT_MS)) {
                return Ok(());
            }
            checked.replace(Some(entry.clone()));
        }
        env.yield_now().await;
    }
    Ok(())
}

/// How many healthy homes come before this one in the partition's preference list.
fn homes_ahead(node: &Healer, partition: PartitionId) -> u64 {
    let homes = node.live().homes(partition);
    let before = homes.iter().take_while(|&&home| home != node.id());
    before.filter(|&&home| node.health(home) == Health::Up).count() as u64
}

/// How long each home has to replace a key's expired values before the next home tries. Also the retry delay after a failure.
const RETRY_MS: u64 = 60_000;
/// For how long after its expiry a value that waits for the frontier holds up the early removal of later ones.
const FRONTIER_WAIT_MS: u64 = 20_000;

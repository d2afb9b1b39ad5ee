//! Replaces expired values with tombstones where they cannot be reclaimed directly (`docs/protocol.md#clocks`): when they have a live
//! sibling, or while a home is down for a long time.
//!
//! Reads on every node treat an expired value as deleted immediately, based on its stamp and TTL. Its bytes are removed later by an
//! ordinary write: a home coordinates a tombstone that covers exactly the expired siblings. The key's first healthy home does this, after a
//! delay that varies by key. If that home does not, the next one tries a minute later.

use crate::coordinate;
use crate::probe::Probe;
use crate::replica::Replica;
use crate::request::Health;
use crate::shard::Node;
use bytes::Bytes;
use gramme_core::limits::EXPIRY_HELD_BACK_MS;
use gramme_core::{Key, PartitionId, merkle};
use gramme_storage::EngineError;

/// Replaces a key's expired values with a tombstone, if it is this home's turn by now. Otherwise reschedules the key's entry in the reclaim
/// queue for that time. `is_dead` means that the record can be reclaimed as it is, once all homes have seen it.
pub(crate) async fn replace(
    node: &Node,
    partition: PartitionId,
    replica: &Replica,
    entry: &Bytes,
    key: Key,
    expired_ms: u64,
    is_dead: bool,
) -> Result<(), EngineError> {
    let env = &node.0.env;
    let after_ms = node.0.options.upkeep.expiry_after_ms;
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

/// How many healthy homes come before this one in the partition's preference list.
fn homes_ahead(node: &Node, partition: PartitionId) -> u64 {
    let homes = node.live().homes(partition);
    let before = homes.iter().take_while(|&&home| home != node.id());
    before.filter(|&&home| node.health(home) == Health::Up).count() as u64
}

/// How long each home has to replace a key's expired values before the next home tries. Also the retry delay after a failure.
const RETRY_MS: u64 = 60_000;

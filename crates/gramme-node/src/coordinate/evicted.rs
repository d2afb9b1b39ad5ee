//! Keeps a restore from bringing back a value whose successor a cache has evicted (`docs/protocol/deletes.md#restores`).
//!
//! A client's write wins over a saved value only while its record or its tombstone is there. So each home remembers how new the values
//! were that it has evicted, and a saved value that is no newer counts as evicted too.

use crate::coordinate::Coordinator;
use futures_util::future::join_all;
use gramme_core::bucket::Evict;
use gramme_core::codec::decode_record;
use gramme_core::{Key, NodeId, PartitionId, Record};
use gramme_wire::{PeerReply, PeerRequest, Pulled};
use std::collections::{BTreeMap, BTreeSet};

/// Returns when the newest value was written that this home has evicted from a cache.
pub(crate) fn newest_evicted_here(node: &Coordinator, partition: PartitionId, bucket: &str) -> Option<u64> {
    node.home(partition)?.with_lru(|lru| lru.newest_evicted_ms(bucket))?
}

pub(super) async fn counts_as_evicted(node: &Coordinator, key: &Key, saved: &Record) -> bool {
    node.settings(key.bucket()).evict.applies_to(saved)
        && newest_evicted(node, node.partition_of(key), key.bucket()).await >= Some(saved.changed_ms())
}

/// Returns the records for which [`counts_as_evicted`] does not hold. Asks each partition's homes only once.
pub(super) async fn without_evicted<'r>(node: &Coordinator, records: &'r [Pulled]) -> Vec<&'r Pulled> {
    let place_of = |pulled: &'r Pulled| (node.partition_of(&pulled.key), pulled.key.bucket());
    let policy_of = |pulled: &Pulled| node.settings(pulled.key.bucket()).evict;
    let places: BTreeSet<_> =
        records.iter().filter(|pulled| policy_of(pulled) != Evict::None).map(place_of).collect();
    if places.is_empty() {
        return records.iter().collect();
    }
    let times = places.iter().map(|&(partition, bucket)| newest_evicted(node, partition, bucket));
    let times_ms: BTreeMap<_, _> = places.iter().zip(join_all(times).await).collect();
    let is_evicted = |pulled: &'r Pulled| {
        times_ms.get(&place_of(pulled)).copied().flatten().is_some_and(|newest_ms| {
            decode_record(&pulled.record)
                .is_ok_and(|saved| policy_of(pulled).applies_to(&saved) && newest_ms >= saved.changed_ms())
        })
    };
    records.iter().filter(|pulled| !is_evicted(pulled)).collect()
}

/// Like [`newest_evicted_here`], for all reachable homes.
async fn newest_evicted(node: &Coordinator, partition: PartitionId, bucket: &str) -> Option<u64> {
    let ask = async |home: NodeId| {
        let request = PeerRequest::NewestEvicted { bucket: bucket.to_owned() };
        match node.routes.ask(home, partition, request, node.timeouts().silence()).await? {
            PeerReply::NewestEvicted { written_ms } => written_ms,
            _ => None,
        }
    };
    let others = node.co_homes(partition).into_iter().filter(|&home| node.reaches(home));
    let replies = join_all(others.map(ask)).await;
    replies.into_iter().max().flatten().max(newest_evicted_here(node, partition, bucket))
}

//! Keyspace commands: KEYS, RANDOMKEY and DBSIZE.

use crate::doors::resp::RespShard;
use crate::doors::resp::conn::scope::Scope;
use crate::keys::Listing;
use crate::service::{Service, failure_of};
use bytes::Bytes;
use futures_util::future::join_all;
use futures_util::stream::{self, StreamExt};
use gramme_commands::glob::{self, Pattern};
use gramme_core::limits::{DBSIZE_COUNTED_MAX, REQUEST_MS};
use gramme_core::{PartitionId, Record};
use gramme_node::request::{AdminRequest, Request, Response};
use gramme_wire::Failure;
use gramme_wire::resp::{Reply, hash_slot};
use std::cell::Cell;

/// `KEYS pattern`.
pub(crate) async fn keys(shard: &RespShard, scope: Scope, args: &[Bytes]) -> Reply {
    let (pattern, prefix) = match Pattern::parse(&args[1]) {
        Ok(pattern) => (pattern, glob::prefix(&args[1])),
        Err(refusal) => return refusal,
    };
    let service = &shard.service;
    let (bytes, bytes_max) = (Cell::new(0), service.memory.budget.command_bytes());
    let partitions = stream::iter(0..service.partitions()).map(async |partition| {
        let mut keys = Vec::new();
        let take = |key: Bytes, _: &Record| {
            // Stop collecting once the limit is exceeded, since KEYS then fails anyway.
            if bytes.get() <= bytes_max && pattern.matches(&key) {
                bytes.set(bytes.get() + key.len() + KEY_OVERHEAD_BYTES);
                keys.push(Reply::Value(key));
            }
        };
        each_key(service, scope, partition, prefix, take).await.map(|()| keys)
    });
    let mut partitions = std::pin::pin!(partitions.buffered(PARTITIONS_AHEAD));
    let mut found = Vec::new();
    while let Some(keys) = partitions.next().await {
        match keys {
            Ok(keys) => found.extend(keys),
            Err(failure) => return Reply::Failed(failure),
        }
        if bytes.get() > bytes_max {
            return Reply::Unsupported("there are too many keys for one reply: use SCAN".into());
        }
    }
    Reply::Array(found)
}

/// `RANDOMKEY`: starts at a random partition, and returns a random key from the first one that is not empty. If one of this node's own
/// replicas can name a key that has a value, it lists no others.
pub(crate) async fn randomkey(shard: &RespShard, scope: Scope) -> Reply {
    let service = &shard.service;
    let count = service.partitions();
    let first = shard.random.word() as usize % count;
    if let Some(key) = own_random_key(service, scope, first).await {
        return Reply::Value(key);
    }
    let choose = async |at: usize| {
        let (mut chosen, mut seen) = (None, 0);
        let take = |key, _: &Record| {
            seen += 1;
            if shard.random.word().is_multiple_of(seen) {
                chosen = Some(key);
            }
        };
        each_key(service, scope, at % count, b"", take).await.map(|()| chosen)
    };
    let others = stream::iter(first + 1..first + count).map(&choose).buffered(PARTITIONS_AHEAD);
    let mut partitions = std::pin::pin!(stream::once(choose(first)).chain(others));
    while let Some(chosen) = partitions.next().await {
        match chosen {
            Ok(None) => {}
            Ok(Some(key)) => return Reply::Value(key),
            Err(failure) => return Reply::Failed(failure),
        }
    }
    Reply::Null
}

/// Has this node's first replica from this partition on pick a key, and checks with a quorum that it has a value.
async fn own_random_key(service: &Service, scope: Scope, first: usize) -> Option<Bytes> {
    let (layout, count) = (service.layout(), service.partitions());
    let mut partitions = (first..first + count).map(|at| PartitionId((at % count) as u16));
    let partition = partitions.find(|&partition| layout.is_home(partition, service.node()))?;
    let request = Request::RandomKey(partition, scope.bucket().to_owned());
    let Response::RandomKey(Some(key)) = service.call(REQUEST_MS, request).await else { return None };
    let listing = Listing { prefix: key.key(), keys_max: 1, r: scope.r, ..Listing::new(scope.bucket()) };
    let listed = listing.page(service, partition, None).await.ok()?;
    // In a small database, this node's replicas have too few of the keys.
    let is_large = listed.stored_keys? >= SMALL_PARTITION_KEYS as u64;
    listed.entries.into_iter().next().map(|(key, _)| key).filter(|_| is_large)
}

/// `DBSIZE`.
pub(crate) async fn dbsize(shard: &RespShard, scope: Scope) -> Reply {
    match size(&shard.service, scope).await {
        Ok(size) => Reply::Integer(size.keys as i64),
        Err(failure) => Reply::Failed(failure),
    }
}

/// `CLUSTER COUNTKEYSINSLOT slot`: scans all keys, since the store has no index by hash slot.
pub(crate) async fn count_in_slot(shard: &RespShard, scope: Scope, slot: u16) -> Reply {
    let service = &shard.service;
    let counts = stream::iter(0..service.partitions()).map(async |partition| {
        let mut count = 0;
        let take = |key: Bytes, _: &Record| count += i64::from(hash_slot(&key) == slot);
        each_key(service, scope, partition, b"", take).await.map(|()| count)
    });
    let mut counts = std::pin::pin!(counts.buffered(PARTITIONS_AHEAD));
    let mut all = 0;
    while let Some(count) = counts.next().await {
        match count {
            Ok(count) => all += count,
            Err(failure) => return Reply::Failed(failure),
        }
    }
    Reply::Integer(all)
}

/// How many keys a database has.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Size {
    pub(crate) keys: u64,
    /// How many of them expire, and their average TTL in milliseconds.
    pub(crate) expires: u64,
    pub(crate) ttl_ms: u64,
}

/// Counts keys partition by partition, up to [`DBSIZE_COUNTED_MAX`]. For the other partitions it asks the homes for their running counts.
/// Those include expired keys, so it scales them by the share of live keys in the sample.
pub(crate) async fn size(service: &Service, scope: Scope) -> Result<Size, Box<Failure>> {
    let (partitions, mut visited) = (service.partitions(), 0);
    let (mut sample, mut stored_in_sample) = (Size::default(), Some(0));
    while visited < partitions && sample.keys < DBSIZE_COUNTED_MAX {
        let end = partitions.min(visited + partitions_ahead(sample.keys as usize, visited));
        for counted in join_all((visited..end).map(|partition| count(service, scope, partition))).await {
            let (size, stored) = counted?;
            sample.keys += size.keys;
            sample.expires += size.expires;
            sample.ttl_ms = sample.ttl_ms.saturating_add(size.ttl_ms);
            stored_in_sample = stored_in_sample.zip(stored).map(|(sum, stored)| sum + stored);
        }
        visited = end;
    }
    let (sampled, all) = match stored_in_sample.zip(stored_keys(service, scope, visited).await?) {
        _ if visited < partitions && service.is_strict(scope.bucket()) => {
            (sample.keys, strict_keys(service, scope).await?)
        }
        Some((sampled, others)) if sampled > 0 => (sampled, sampled + others),
        // A home is still counting.
        _ => (visited as u64, partitions as u64),
    };
    let scale = |count: u64| (u128::from(count) * u128::from(all) / u128::from(sampled)) as u64;
    Ok(Size {
        keys: scale(sample.keys),
        expires: scale(sample.expires),
        ttl_ms: sample.ttl_ms / sample.expires.max(1),
    })
}

/// Counts the keys of a partition, with the sum of their TTLs. Also returns the homes' running count. After [`DBSIZE_COUNTED_MAX`] keys, it
/// scales its figures up to that count.
async fn count(
    service: &Service,
    scope: Scope,
    partition: usize,
) -> Result<(Size, Option<u64>), Box<Failure>> {
    let (mut size, now_ms) = (Size::default(), service.cluster.time_ms());
    let (listing, mut after) = (Listing { r: scope.r, ..Listing::new(scope.bucket()) }, None);
    loop {
        let listed = listing.page(service, PartitionId(partition as u16), after).await?;
        size.keys += listed.entries.len() as u64;
        for at in listed.entries.iter().filter_map(|(_, record)| record.expires_ms()) {
            size.expires += 1;
            size.ttl_ms = size.ttl_ms.saturating_add(at.saturating_sub(now_ms));
        }
        match (listed.next_after, listed.stored_keys) {
            (None, stored) => return Ok((size, stored)),
            (_, Some(keys)) if size.keys >= DBSIZE_COUNTED_MAX => {
                let scale = |sum: u64| {
                    u64::try_from(u128::from(sum) * u128::from(keys) / u128::from(size.keys))
                        .unwrap_or(u64::MAX)
                };
                return Ok((
                    Size { keys, expires: scale(size.expires), ttl_ms: scale(size.ttl_ms) },
                    Some(keys),
                ));
            }
            (next, _) => after = next,
        }
    }
}

/// Returns the running count of a strict bucket's leader.
async fn strict_keys(service: &Service, scope: Scope) -> Result<u64, Box<Failure>> {
    match service.call(REQUEST_MS, AdminRequest::Inspect(scope.bucket().to_owned()).into()).await {
        Response::Inspected(state) => Ok(state.keys),
        other => Err(failure_of(other)),
    }
}

/// Adds up the homes' running counts, from this partition to the last.
async fn stored_keys(service: &Service, scope: Scope, first: usize) -> Result<Option<u64>, Box<Failure>> {
    let listing = &Listing { keys_max: 1, r: scope.r, ..Listing::new(scope.bucket()) };
    let pages = stream::iter(first..service.partitions())
        .map(|partition| listing.page(service, PartitionId(partition as u16), None));
    let (mut pages, mut sum) = (std::pin::pin!(pages.buffer_unordered(PARTITIONS_AHEAD)), 0);
    while let Some(page) = pages.next().await {
        let Some(keys) = page?.stored_keys else { return Ok(None) };
        sum += keys;
    }
    Ok(Some(sum))
}

/// Returns how many partitions to read at once, after finding this many keys in this many. Reading ahead pays only while they are small.
pub(super) fn partitions_ahead(keys: usize, partitions: usize) -> usize {
    if keys < partitions * SMALL_PARTITION_KEYS { PARTITIONS_AHEAD } else { 1 }
}

/// Calls `take` for each key of a partition that begins with the prefix.
pub(super) async fn each_key(
    service: &Service,
    scope: Scope,
    partition: usize,
    prefix: &[u8],
    take: impl FnMut(Bytes, &Record),
) -> Result<(), Box<Failure>> {
    let listing = Listing { prefix, r: scope.r, ..Listing::new(scope.bucket()) };
    listing.each(service, PartitionId(partition as u16), take).await
}

/// How many partitions are read concurrently.
const PARTITIONS_AHEAD: usize = 8;
const SMALL_PARTITION_KEYS: usize = 128;
/// The memory that a key takes in a reply, in addition to its bytes.
const KEY_OVERHEAD_BYTES: usize = 64;

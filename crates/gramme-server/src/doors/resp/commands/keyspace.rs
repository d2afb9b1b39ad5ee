//! Keyspace commands: KEYS, RANDOMKEY and DBSIZE.

use crate::doors::resp::RespShard;
use crate::doors::resp::conn::scope::Scope;
use crate::keys::Listing;
use crate::service::Service;
use bytes::Bytes;
use futures_util::stream::{self, StreamExt};
use gramme_commands::glob::{self, Pattern};
use gramme_core::limits::DBSIZE_COUNTED_MAX;
use gramme_core::{PartitionId, Record};
use gramme_wire::Failure;
use gramme_wire::resp::Reply;
use gramme_wire::resp::hash_slot;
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

/// `RANDOMKEY`: starts at a random partition, and returns a random key from the first one that is not empty.
pub(crate) async fn randomkey(shard: &RespShard, scope: Scope) -> Reply {
    let service = &shard.service;
    let count = service.partitions();
    let first = shard.random.word() as usize % count;
    let partitions = stream::iter(first..first + count).map(async |at| {
        let (mut chosen, mut seen) = (None, 0);
        let take = |key, _: &Record| {
            seen += 1;
            if shard.random.word().is_multiple_of(seen) {
                chosen = Some(key);
            }
        };
        each_key(service, scope, at % count, b"", take).await.map(|()| chosen)
    });
    let mut partitions = std::pin::pin!(partitions.buffered(PARTITIONS_AHEAD));
    while let Some(chosen) = partitions.next().await {
        match chosen {
            Ok(None) => {}
            Ok(Some(key)) => return Reply::Value(key),
            Err(failure) => return Reply::Failed(failure),
        }
    }
    Reply::Null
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

/// Counts keys partition by partition, until there are enough to estimate the rest. Up to [`DBSIZE_COUNTED_MAX`] keys the result is exact,
/// apart from concurrent changes. Beyond that it is an estimate within a few percent.
pub(crate) async fn size(service: &Service, scope: Scope) -> Result<Size, Box<Failure>> {
    let partitions = service.partitions() as u64;
    let now_ms = service.cluster.time_ms();
    let counts = stream::iter(0..service.partitions()).map(async |partition| {
        let mut counted = Size::default();
        let take = |_, record: &Record| {
            counted.keys += 1;
            if let Some(at) = record.expires_ms() {
                counted.expires += 1;
                counted.ttl_ms += at.saturating_sub(now_ms);
            }
        };
        each_key(service, scope, partition, b"", take).await.map(|()| counted)
    });
    let mut counts = std::pin::pin!(counts.buffered(PARTITIONS_AHEAD));
    let (mut seen, mut visited) = (Size::default(), 0);
    while let Some(counted) = counts.next().await {
        let counted = counted?;
        seen.keys += counted.keys;
        seen.expires += counted.expires;
        seen.ttl_ms = seen.ttl_ms.saturating_add(counted.ttl_ms);
        visited += 1;
        if seen.keys >= DBSIZE_COUNTED_MAX {
            break;
        }
    }
    let estimate = |seen: u64| seen * partitions / visited.max(1);
    Ok(Size {
        keys: estimate(seen.keys),
        expires: estimate(seen.expires),
        ttl_ms: seen.ttl_ms / seen.expires.max(1),
    })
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

//! Keyspace commands: SCAN, KEYS, RANDOMKEY and DBSIZE.
//!
//! SCAN visits the partitions in order, and each partition's keys in hash order. A key keeps its position when others are added or deleted.
//! So any node can resume from a cursor, and SCAN returns every key that exists throughout the scan.

use crate::doors::resp::RespShard;
use crate::doors::resp::conn::scope::Scope;
use crate::doors::resp::word;
use crate::keys::Listing;
use crate::service::Service;
use bytes::Bytes;
use futures_util::stream::{self, StreamExt};
use gramme_commands::glob::{self, Pattern};
use gramme_commands::numbers::integer;
use gramme_commands::type_name;
use gramme_core::collection::elements_of;
use gramme_core::limits::DBSIZE_COUNTED_MAX;
use gramme_core::{PartitionId, Record};
use gramme_wire::Failure;
use gramme_wire::resp::Reply;
use gramme_wire::resp::hash_slot;
use md5::{Digest, Md5};
use std::cell::Cell;
use std::collections::BTreeSet;

/// `SCAN cursor [MATCH pattern] [COUNT n] [TYPE type]`.
pub(crate) async fn scan(shard: &RespShard, scope: Scope, args: &[Bytes]) -> Reply {
    let service = &shard.service;
    let (mut position, options) =
        match ScanPosition::parse(&args[1]).and_then(|at| Ok((at, Options::parse(&args[2..])?))) {
            Ok(read) => read,
            Err(error) => return error,
        };
    let mut found = Vec::new();
    let mut scanned = 0;
    while position.partition < service.partitions() {
        // A call also stops after PARTITIONS_MAX partitions. In a small database most of them are empty, so a limit on keys alone would let
        // one call scan them all.
        if found.len() >= options.count || scanned == PARTITIONS_MAX {
            return page(Some(position), found);
        }
        scanned += 1;
        let mut next =
            NextKeys { from: position.hash, limit: options.count.max(KEYS_MIN), ..NextKeys::default() };
        let collect = |key: Bytes, record: &Record| {
            let has_type = options.kind.as_ref().is_none_or(|kind| kind == kind_name(record));
            if has_type && options.pattern.matches(&key) {
                next.take(key);
            }
        };
        if let Err(failure) = each_key(service, scope, position.partition, &options.prefix, collect).await {
            return Reply::Failed(failure);
        }
        found.extend(next.keys.into_iter().map(|(_, key)| Reply::Value(key)));
        position = match next.cutoff {
            Some(hash) => ScanPosition { hash, ..position },
            None => ScanPosition { partition: position.partition + 1, hash: 0 },
        };
    }
    page(None, found)
}

fn page(next: Option<ScanPosition>, found: Vec<Reply>) -> Reply {
    let cursor = next.map_or(0, |position| (position.partition as u64) << HASH_BITS | position.hash);
    Reply::Array(vec![Reply::Text(cursor.to_string()), Reply::Array(found)])
}

/// The position from which a scan continues.
#[derive(Clone, Copy)]
struct ScanPosition {
    partition: usize,
    /// The first hash in the partition that has not been returned yet.
    hash: u64,
}

impl ScanPosition {
    fn parse(cursor: &[u8]) -> Result<ScanPosition, Reply> {
        let cursor = std::str::from_utf8(cursor).ok().and_then(|text| text.parse::<u64>().ok());
        let cursor = cursor.ok_or_else(|| Reply::err("invalid cursor"))?;
        Ok(ScanPosition { partition: (cursor >> HASH_BITS) as usize, hash: cursor & ((1 << HASH_BITS) - 1) })
    }
}

/// Collects the next keys of a partition, in hash order.
#[derive(Default)]
struct NextKeys {
    from: u64,
    limit: usize,
    keys: BTreeSet<(u64, Bytes)>,
    /// The smallest hash whose keys were left out. The next call starts there.
    cutoff: Option<u64>,
}

impl NextKeys {
    fn take(&mut self, key: Bytes) {
        let hash = hash(&key);
        if hash < self.from || self.cutoff.is_some_and(|cutoff| hash >= cutoff) {
            return;
        }
        self.keys.insert((hash, key));
        let Some(&(last, _)) = self.keys.last() else { return };
        // Keys with the same hash stay together, since a cursor cannot tell them apart.
        if self.keys.len() > self.limit && last > self.from {
            self.keys.split_off(&(last, Bytes::new()));
            self.cutoff = Some(last);
        }
    }
}

fn hash(key: &[u8]) -> u64 {
    let digest: [u8; 16] = Md5::digest(key).into();
    // Any bits of this digest would do: the partition depends on another digest, that of bucket and key together.
    digest[8..].iter().fold(0, |hash, &byte| hash << 8 | u64::from(byte)) >> (64 - HASH_BITS)
}

struct Options {
    pattern: Pattern,
    /// The prefix shared by all keys that match the pattern.
    prefix: Bytes,
    count: usize,
    /// The type that the client wants, as TYPE names it.
    kind: Option<String>,
}

impl Options {
    fn parse(args: &[Bytes]) -> Result<Options, Reply> {
        let mut options =
            Options { pattern: Pattern::parse(b"*")?, prefix: Bytes::new(), count: 10, kind: None };
        for pair in args.chunks(2) {
            match (&*word(&pair[0]), pair.get(1)) {
                ("match", Some(pattern)) => {
                    options.pattern = Pattern::parse(pattern)?;
                    options.prefix = Bytes::copy_from_slice(glob::prefix(pattern));
                }
                ("count", Some(count)) => {
                    let count = usize::try_from(integer(count)?).ok().filter(|&count| count > 0);
                    options.count = count.ok_or_else(|| Reply::err("syntax error"))?.min(COUNT_MAX);
                }
                ("type", Some(kind)) => options.kind = Some(word(kind)),
                _ => return Err(Reply::err("syntax error")),
            }
        }
        Ok(options)
    }
}

/// Returns a key's type, as TYPE names it.
fn kind_name(record: &Record) -> &'static str {
    let elements = record.last_written().and_then(elements_of);
    type_name(elements.map(|elements| elements.kind()))
}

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

/// Calls `take` for each key of a partition that begins with the prefix.
async fn each_key(
    service: &Service,
    scope: Scope,
    partition: usize,
    prefix: &[u8],
    take: impl FnMut(Bytes, &Record),
) -> Result<(), Box<Failure>> {
    let listing = Listing { prefix, r: scope.r, ..Listing::new(scope.bucket()) };
    listing.each(service, PartitionId(partition as u16), take).await
}

/// The number of hash bits in a cursor. With the partition number that makes at most 53 bits, which JavaScript can represent exactly.
const HASH_BITS: u32 = 40;
/// The minimum limit on a reply's keys from one partition. It overrides a smaller COUNT, because each call has to read the whole partition.
const KEYS_MIN: usize = 1024;
/// The most keys that a client can ask for at once.
const COUNT_MAX: usize = 16_384;
/// How many partitions one call of SCAN reads.
const PARTITIONS_MAX: usize = 64;
/// How many partitions are read concurrently.
const PARTITIONS_AHEAD: usize = 8;
/// The memory that a key takes in a reply, in addition to its bytes.
const KEY_OVERHEAD_BYTES: usize = 64;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_partition_is_told_in_parts_each_key_once() {
        let all: BTreeSet<Bytes> = (0..1000).map(|i| Bytes::from(format!("key{i}"))).collect();
        let (mut from, mut returned) = (0, Vec::new());
        loop {
            let mut next = NextKeys { from, limit: 64, ..NextKeys::default() };
            all.iter().for_each(|key| next.take(key.clone()));
            assert!(next.keys.len() <= 64);
            returned.extend(next.keys.into_iter().map(|(_, key)| key));
            match next.cutoff {
                Some(cutoff) => from = cutoff,
                None => break,
            }
        }
        assert_eq!(returned.len(), all.len());
        assert_eq!(returned.into_iter().collect::<BTreeSet<_>>(), all);
    }
}

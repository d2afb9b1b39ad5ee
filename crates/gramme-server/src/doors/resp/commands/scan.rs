//! SCAN. It visits the partitions in order, and each partition's keys in hash order. A key keeps its position when others are added or
//! deleted. So any node can resume from a cursor, and SCAN returns every key that exists throughout the scan.
//!
//! Keys are stored in another order, so a call has to read a whole partition. The node [keeps the rest](Remainders) for the next call.

use super::keyspace::{each_key, partitions_ahead};
use crate::doors::resp::conn::scope::Scope;
#[cfg(doc)]
use crate::doors::resp::state::remainders::Remainders;
use crate::doors::resp::state::remainders::{Query, Remainder};
use crate::doors::resp::{RespShard, word};
use bytes::Bytes;
use futures_util::future::join_all;
use gramme_commands::glob::{self, Pattern};
use gramme_commands::numbers::integer;
use gramme_commands::type_name;
use gramme_core::Record;
use gramme_core::collection::elements_of;
use gramme_wire::Failure;
use gramme_wire::resp::Reply;
use md5::{Digest, Md5};

/// `SCAN cursor [MATCH pattern] [COUNT n] [TYPE type]`.
pub(crate) async fn scan(shard: &RespShard, scope: Scope, args: &[Bytes]) -> Reply {
    let (mut position, options) =
        match Position::parse(&args[1]).and_then(|at| Ok((at, Options::parse(&args[2..])?))) {
            Ok(parsed) => parsed,
            Err(error) => return error,
        };
    // The rest of a partition may come from memory, and then says nothing about the size of the next ones.
    let (partitions, first) =
        (shard.service.partitions(), position.partition + usize::from(position.hash > 0));
    let (mut found, mut listed) = (Vec::new(), 0);
    while position.partition < partitions {
        let end = partitions
            .min(position.partition + partitions_ahead(listed, position.partition.saturating_sub(first)));
        let later = (position.partition + 1..end).map(|partition| Position { partition, hash: 0 });
        let starts = std::iter::once(position).chain(later);
        for part in join_all(starts.map(|start| read_part(shard, scope, &options, start))).await {
            let part = match part {
                Ok(part) => part,
                Err(failure) => return Reply::Failed(failure),
            };
            found.extend(part.keys.into_iter().map(Reply::Value));
            (position, listed) = (part.next, listed + part.listed);
            let is_enough = position.hash > 0 || found.len() > options.count || listed >= LISTED_MAX;
            if is_enough && position.partition < partitions {
                return page(position.cursor(), found);
            }
        }
    }
    page(0, found)
}

fn page(cursor: u64, found: Vec<Reply>) -> Reply {
    Reply::Array(vec![Reply::Text(cursor.to_string()), Reply::Array(found)])
}

/// Consecutive keys of one partition.
struct Part {
    keys: Vec<Bytes>,
    next: Position,
    /// How many keys were read to find them.
    listed: usize,
}

async fn read_part(
    shard: &RespShard,
    scope: Scope,
    options: &Options,
    start: Position,
) -> Result<Part, Box<Failure>> {
    let (remainders, keys_max) = (&shard.redis.remainders, options.count.max(KEYS_MIN));
    let bytes_max = shard.service.memory.budget.scan_bytes();
    let query = Query {
        database: scope.database,
        r: scope.r,
        pattern: options.pattern_text.clone(),
        kind: options.kind.clone(),
    };
    let mut listed = 0;
    let mut remainder = match remainders.take(&query, start.cursor()) {
        Some(remainder) => remainder,
        None => {
            let mut remainder = Remainder::new(start.hash, keys_max, bytes_max / 2);
            let collect = |key: Bytes, record: &Record| {
                listed += 1;
                let has_type = options.kind.as_ref().is_none_or(|kind| kind == kind_name(record));
                if has_type && options.pattern.matches(&key) {
                    remainder.insert(hash(&key), &key);
                }
            };
            each_key(&shard.service, scope, start.partition, &options.prefix, collect).await?;
            remainder
        }
    };
    let (keys, next_hash) = remainder.take_page(keys_max, shard.random.word());
    let next = match next_hash {
        Some(hash) => Position { hash, ..start },
        None => Position { partition: start.partition + 1, hash: 0 },
    };
    remainders.keep(query, next.cursor(), remainder, bytes_max);
    Ok(Part { keys, next, listed })
}

/// The position from which a scan continues.
#[derive(Clone, Copy)]
struct Position {
    partition: usize,
    /// The keys of the partition with a smaller hash have been returned.
    hash: u64,
}

impl Position {
    fn parse(cursor: &[u8]) -> Result<Position, Reply> {
        let cursor = std::str::from_utf8(cursor).ok().and_then(|text| text.parse::<u64>().ok());
        let cursor = cursor.ok_or_else(|| Reply::err("invalid cursor"))?;
        Ok(Position { partition: (cursor >> HASH_BITS) as usize, hash: cursor & ((1 << HASH_BITS) - 1) })
    }

    fn cursor(self) -> u64 {
        (self.partition as u64) << HASH_BITS | self.hash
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
    /// The pattern as the client has sent it.
    pattern_text: Bytes,
    /// The type that the client wants, as TYPE names it.
    kind: Option<String>,
}

impl Options {
    fn parse(args: &[Bytes]) -> Result<Options, Reply> {
        let mut options = Options {
            pattern: Pattern::parse(b"*")?,
            prefix: Bytes::new(),
            pattern_text: Bytes::new(),
            count: 10,
            kind: None,
        };
        for pair in args.chunks(2) {
            match (&*word(&pair[0]), pair.get(1)) {
                ("match", Some(pattern)) => {
                    options.pattern = Pattern::parse(pattern)?;
                    options.pattern_text = Bytes::copy_from_slice(pattern);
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

/// The number of hash bits in a cursor. With the partition number that makes at most 53 bits, which JavaScript can represent exactly.
const HASH_BITS: u32 = 40;
/// The minimum limit on a reply's keys from one partition. It overrides a smaller COUNT, because the next call may have to read the whole
/// partition again, for example at another node.
const KEYS_MIN: usize = 1024;
/// The most keys that a client can ask for at once.
const COUNT_MAX: usize = 16_384;
/// A call begins no other partition once it has read this many keys, even if none of them match.
const LISTED_MAX: usize = 16_384;

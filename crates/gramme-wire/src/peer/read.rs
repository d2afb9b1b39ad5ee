//! Decodes the fields of each message variant.

use super::client::{read_done, read_failure, read_put};
use super::field::Field;
use super::reconcile::read_reconcile;
use super::source::Source;
use super::tags::*;
use crate::frame::WireError;
use crate::message::{
    Body, Compared, Difference, Digest, Entry, PeerReply, PeerRequest, PullPage, PullSource, Pulled,
    Remembered, TimeReport, TreeRoot,
};
use bytes::Bytes;
use gramme_core::bucket::read_bucket_fact;
use gramme_core::closed::read_closed;
use gramme_core::codec::{BadBytes, Mark};
use gramme_core::collection::fetch::Wanted;
use gramme_core::frontier::Frontier;
use gramme_core::limits::{
    AUDIT_LEAVES_MAX, BUCKETS_MAX, FETCH_RANGES_MAX, LIST_PAGE_KEYS_MAX, PARTITIONS_MAX,
    PULL_LARGE_PAGE_RECORDS_MAX, SURVEY_MAX, TREE_KEYS_MAX, TREE_NODES_MAX,
};
use gramme_core::merkle::FAN_OUT;
use gramme_core::paxos::{Acceptor, read_reply, read_request};
use gramme_core::seen::read_row;
use gramme_core::{Incarnation, PartitionId};

pub(super) fn read_fields(r: &mut Source<'_>, tag: u8) -> Result<Body, WireError> {
    if let Some(reply) = read_reply_fields(r, tag)? {
        return Ok(Body::Reply(reply));
    }
    let request = match read_reconcile(r, tag)? {
        Some(step) => Some(PeerRequest::Reconcile(step)),
        None => read_request_fields(r, tag)?,
    };
    request.map(Body::Request).ok_or(WireError::UnknownMessage(tag))
}

/// Returns `None` if the tag belongs to no request.
fn read_request_fields(r: &mut Source<'_>, tag: u8) -> Result<Option<PeerRequest>, WireError> {
    Ok(Some(match tag {
        READ => PeerRequest::Read { key: r.key()?, have: read_mark(r)?, base: read_base(r)? },
        READ_PRIMARY => PeerRequest::ReadPrimary { key: r.key()?, have: read_mark(r)?, base: read_base(r)? },
        SET => PeerRequest::Set { put: Box::new(read_put(r)?) },
        TRANSACT => PeerRequest::Transact { shard: r.r.u8()?, message: Field::read(r)? },
        CONFIRM => {
            let (incarnation, first, last) = Field::read(r)?;
            PeerRequest::Confirm { incarnation, first, last }
        }
        NOTIFY => PeerRequest::Notify { entry: Field::read(r)? },
        MERGE_BATCH => PeerRequest::MergeBatch { layout_version: Field::read(r)?, records: Field::read(r)? },
        RELAY => PeerRequest::Relay(Field::read(r)?),
        CHECK => PeerRequest::Check { keys: Field::read(r)? },
        LAST_USED => PeerRequest::LastUsed { keys: Field::read(r)? },
        EVICT => PeerRequest::Evict { keys: Field::read(r)?, cutoff_ms: Field::read(r)? },
        SEEN => PeerRequest::Seen,
        FLUSH => {
            PeerRequest::Flush { bucket: Field::read(r)?, below: Field::read(r)?, after: Field::read(r)? }
        }
        CREATE => PeerRequest::Create { puts: Field::read(r)? },
        FETCH => {
            let (key, state, count) = (r.key()?, r.r.u64()?, r.r.count(FETCH_RANGES_MAX)?);
            let range = |_| Ok(Wanted { first: r.r.u32()?, count: r.r.u32()?, is_missing: r.flag()? });
            PeerRequest::Fetch { key, state, wanted: (0..count).map(range).collect::<Result<_, BadBytes>>()? }
        }
        MERGE => PeerRequest::Merge {
            key: r.key()?,
            record: r.bytes()?,
            hint_for: Field::read(r)?,
            sender_frontier: r.frontier()?,
            buffered: r.flag()?,
            layout_version: read_fence(r)?,
            after: read_mark(r)?,
            changes: if r.r.remaining() > 0 { r.bytes()? } else { Bytes::new() },
        },
        MERGE_COMMITTED => {
            let (key, record, hint_for) = Field::read(r)?;
            let (sender_frontier, layout_version, changes) = Field::read(r)?;
            PeerRequest::MergeCommitted { key, record, hint_for, sender_frontier, layout_version, changes }
        }
        WATCH => PeerRequest::Watch { key: r.key()?, tag: r.r.u64()? },
        FORWARD => PeerRequest::Forward { put: Box::new(read_put(r)?) },
        LIST => PeerRequest::List {
            bucket: r.r.text()?.to_owned(),
            prefix: r.bytes()?,
            after: Field::read(r)?,
            keys_max: r.r.u32()?,
            values: r.flag()?,
        },
        COPY => PeerRequest::Copy { after: Field::read(r)?, keys_max: r.r.u32()? },
        PING => PeerRequest::Ping,
        BUCKETS_DIGEST => PeerRequest::BucketsDigest { digest: r.r.u64()? },
        BUCKETS => {
            let reply = r.flag()?;
            let count = r.r.count(BUCKETS_MAX)?;
            let facts = (0..count).map(|_| read_bucket_fact(&mut r.r)).collect::<Result<_, _>>()?;
            PeerRequest::Buckets { facts, reply }
        }
        TREE_ROOTS => {
            let reply = r.flag()?;
            let count = r.r.count(PARTITIONS_MAX)?;
            let mut roots = Vec::with_capacity(count.min(r.r.remaining() / 18));
            for _ in 0..count {
                roots.push(TreeRoot { partition: PartitionId(r.u16()?), root: r.r.u128()? });
            }
            PeerRequest::TreeRoots { reply, roots }
        }
        TREE_NODES => PeerRequest::TreeNodes { level: r.r.u8()?, nodes: read_numbers(r, TREE_NODES_MAX)? },
        TREE_KEYS => PeerRequest::TreeKeys {
            depth: r.r.u8()?,
            leaves: read_numbers(r, AUDIT_LEAVES_MAX)?,
            after: Field::read(r)?,
        },
        AUDIT_DONE => PeerRequest::AuditDone,
        DIGESTS => {
            let count = r.r.count(PARTITIONS_MAX)?;
            let digests = (0..count).map(|_| {
                let (partition, (generation, awaits_handoff)) =
                    (PartitionId(r.u16()?), r.reported_generation()?);
                Ok(Digest { partition, generation, awaits_handoff, seen: r.r.u64()? })
            });
            PeerRequest::Digests { digests: digests.collect::<Result<_, BadBytes>>()? }
        }
        PULL => PeerRequest::Pull {
            generation: r.generation()?,
            source: read_pull_source(r)?,
            full: r.flag()?,
            seen: r.seen()?,
            root: r.r.skip_if(ROOT_FOLLOWS).then(|| r.r.u128()).transpose()?,
        },
        PULL_MORE => PeerRequest::PullMore { session: r.r.u64()?, after: r.key()? },
        OFFER => PeerRequest::Offer { seen: r.seen()?, former_home: r.r.remaining() > 0 && r.flag()? },
        SURVEY => {
            let count = r.r.count(SURVEY_MAX)?;
            let about = (0..count).map(|_| r.r.u64().map(Incarnation)).collect::<Result<_, _>>()?;
            PeerRequest::Survey { about, layout_version: read_fence(r)? }
        }
        FREEZE => PeerRequest::Freeze {
            incarnation: Incarnation(r.r.u64()?),
            set: read_row(&mut r.r)?,
            layout_version: read_fence(r)?,
        },
        ENDS => PeerRequest::Ends { ends: read_closed(&mut r.r)? },
        ACCEPTOR => PeerRequest::Acceptor,
        SNAPSHOT => PeerRequest::Snapshot(Field::read(r)?),
        FEED => PeerRequest::Feed(Field::read(r)?),
        STRICT => PeerRequest::Strict(Field::read(r)?),
        REGION => PeerRequest::Region(Field::read(r)?),
        PAXOS => PeerRequest::Paxos(Box::new(read_request(&mut r.r)?)),
        _ => return Ok(None),
    }))
}

/// Returns `None` if the tag belongs to no reply.
fn read_reply_fields(r: &mut Source<'_>, tag: u8) -> Result<Option<PeerReply>, WireError> {
    Ok(Some(match tag {
        READ_REPLY => {
            PeerReply::Read { complete: r.complete()?, record: Field::read(r)?, frontier: r.frontier()? }
        }
        SAME => PeerReply::Same,
        CONFIRMED => PeerReply::Confirmed { is_durable: r.flag()? },
        FENCED => {
            let (shard, terms, tag) = Field::read(r)?;
            let reply = if tag == FENCED { None } else { read_reply_fields(r, tag)? };
            PeerReply::Fenced { shard, terms, reply: Box::new(reply.ok_or(WireError::Malformed)?) }
        }
        STORED => PeerReply::Stored { dot: Field::read(r)? },
        CHECKED => PeerReply::Checked { latest: Field::read(r)? },
        LAST_USED_REPLY => PeerReply::LastUsed { times_ms: Field::read(r)? },
        EVICTED => PeerReply::Evicted,
        SEEN_REPLY => PeerReply::Seen { writes: Field::read(r)? },
        FLUSHED => PeerReply::Flushed { keys: Field::read(r)?, next: Field::read(r)? },
        CREATED => PeerReply::Created { outcomes: Field::read(r)? },
        CHANGED => PeerReply::Changed { record: r.bytes()?, changes: r.bytes()?, frontier: r.frontier()? },
        FETCH_REPLY => PeerReply::Fetch { page: r.bytes()? },
        UNKNOWN => PeerReply::Unknown,
        WATCHED => PeerReply::Watched { tag: r.r.u64()? },
        MERGE_REPLY => PeerReply::Merge,
        FORWARD_REPLY => PeerReply::Forward {
            result: match r.r.u8()? {
                FORWARD_DONE => Ok(Box::new(read_done(r)?)),
                FORWARD_FAILED => Err(Box::new(read_failure(r)?)),
                _ => return Err(WireError::Malformed),
            },
        },
        LIST_REPLY => {
            let (complete, entries, more, frontier) = read_page(r)?;
            let stored_keys = r.r.skip_if(COUNT_FOLLOWS).then(|| r.r.varint()).transpose()?;
            PeerReply::List { complete, entries, more, frontier, stored_keys }
        }
        COPY_REPLY => {
            let seen = r.r.u64()?;
            let (complete, entries, more, frontier) = read_page(r)?;
            let caches = if r.r.skip_if(CACHES_FOLLOW) { Field::read(r)? } else { Default::default() };
            PeerReply::Copy { complete, entries, more, frontier, seen, caches }
        }
        PONG => PeerReply::Ping { time: read_time_report(r)? },
        TREE_NODES_REPLY => {
            let depth = r.r.u8()?;
            let count = r.r.count(TREE_NODES_MAX * FAN_OUT)?;
            let hashes = (0..count).map(|_| r.r.u128()).collect::<Result<_, _>>()?;
            PeerReply::TreeNodes { depth, hashes }
        }
        TREE_KEYS_REPLY => {
            let count = r.r.count(TREE_KEYS_MAX)?;
            let mut keys = Vec::with_capacity(count.min(r.r.remaining() / 17));
            for _ in 0..count {
                keys.push((r.key()?, r.r.u128()?));
            }
            PeerReply::TreeKeys { keys, next: Field::read(r)?, unreadable: r.r.u32()? }
        }
        REFUSED => PeerReply::Refused { failure: Box::new(read_failure(r)?) },
        DIGESTS_REPLY => {
            let count = r.r.count(PARTITIONS_MAX)?;
            PeerReply::Digests { compared: (0..count).map(|_| read_compared(r)).collect::<Result<_, _>>()? }
        }
        PULL_REPLY => read_pull_reply(r)?,
        OFFER_REPLY => PeerReply::Offer { covered: r.flag()? },
        SURVEY_REPLY => PeerReply::Survey {
            home: if r.flag()? { Some(r.generation()?) } else { None },
            live: Field::read(r)?,
            seen: r.seen()?,
            ends: read_closed(&mut r.r)?,
        },
        FREEZE_REPLY => PeerReply::Freeze { frozen: r.flag()?, seen: read_row(&mut r.r)? },
        ACCEPTOR_REPLY => PeerReply::Acceptor(Box::new(Acceptor::decode(r.r.slice()?)?)),
        SNAPSHOT_REPLY => PeerReply::Snapshot(Field::read(r)?),
        FEED_REPLY => PeerReply::Feed(Field::read(r)?),
        STRICT_REPLY => PeerReply::Strict(Field::read(r)?),
        REGION_REPLY => PeerReply::Region(Field::read(r)?),
        PAXOS_REPLY => PeerReply::Paxos(Box::new(read_reply(&mut r.r)?)),
        _ => return Ok(None),
    }))
}

fn read_page(r: &mut Source<'_>) -> Result<(bool, Vec<Entry>, bool, Frontier), WireError> {
    let complete = r.complete()?;
    let more = r.flag()?;
    let frontier = r.frontier()?;
    let entries = r.list(LIST_PAGE_KEYS_MAX, |r| Ok(Entry { key: r.bytes()?, record: r.bytes()? }))?;
    Ok((complete, entries, more, frontier))
}

fn read_compared(r: &mut Source<'_>) -> Result<Compared, BadBytes> {
    let (partition, (generation, awaits_handoff)) = (PartitionId(r.u16()?), r.reported_generation()?);
    let difference = if r.flag()? {
        let (seen, closed) = (r.seen()?, r.r.u64()?);
        let remembered =
            if r.flag()? { Some(Remembered { generation: r.r.u64()?, bases: r.frontier()? }) } else { None };
        Some(Difference { seen, closed, remembered })
    } else {
        None
    };
    Ok(Compared { partition, generation, awaits_handoff, difference })
}

fn read_pull_reply(r: &mut Source<'_>) -> Result<PeerReply, WireError> {
    let session = r.r.u64()?;
    let generation = r.generation()?;
    let unreadable = r.r.u32()?;
    let next = Field::read(r)?;
    let frontier = r.frontier()?;
    let sender_seen = Field::read(r)?;
    let pulled = r.list(PULL_LARGE_PAGE_RECORDS_MAX, Pulled::read)?;
    let purge = if r.r.skip_if(CACHES_FOLLOW) { Some(Box::new(Field::read(r)?)) } else { None };
    Ok(PeerReply::Pull(PullPage {
        session,
        pulled,
        next,
        sender_seen,
        frontier,
        generation,
        unreadable,
        purge,
        is_sender_idle: r.r.skip_if(SENDER_IDLE),
        has_same_root: r.r.skip_if(SAME_ROOT),
    }))
}

fn read_numbers(r: &mut Source<'_>, max: usize) -> Result<Vec<u32>, BadBytes> {
    let count = r.r.count(max)?;
    (0..count).map(|_| r.r.u32()).collect()
}

fn read_time_report(r: &mut Source<'_>) -> Result<TimeReport, BadBytes> {
    Ok(TimeReport { wall_ms: r.r.u64()?, agreed_ms: Some(r.r.u64()?).filter(|&ms| ms > 0) })
}

fn read_fence(r: &mut Source<'_>) -> Result<u64, BadBytes> {
    if r.r.remaining() > 0 { r.r.varint() } else { Ok(0) }
}

/// Reads an optional mark at the end of a message. A dot with sequence number 0 means no mark.
fn read_mark(r: &mut Source<'_>) -> Result<Option<Mark>, WireError> {
    let mark = (r.r.remaining() > 0).then(|| Mark::read(r)).transpose()?;
    Ok(mark.filter(|mark| mark.dot.n > 0))
}

fn read_base(r: &mut Source<'_>) -> Result<Option<u64>, BadBytes> {
    if r.r.remaining() > 0 && r.flag()? { r.r.u64().map(Some) } else { Ok(None) }
}

fn read_pull_source(r: &mut Source<'_>) -> Result<PullSource, BadBytes> {
    match r.r.u8()? {
        0 => Ok(PullSource::Home),
        1 => Ok(PullSource::Hints),
        2 => Ok(PullSource::FormerHome),
        _ => Err(BadBytes::Malformed),
    }
}

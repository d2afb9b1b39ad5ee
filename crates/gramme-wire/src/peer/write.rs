//! Encodes the fields of each message variant.

use super::client::{write_done, write_failure, write_put};
use super::field::Field;
use super::reconcile::{tag_of_reconcile, write_reconcile};
use super::tags::*;
use crate::message::{
    Body, Compared, Difference, Entry, Generation, PeerReply, PeerRequest, PullPage, PullSource, Remembered,
};
use crate::outgoing::FrameWriter;
use gramme_core::bucket::write_bucket_fact;
use gramme_core::closed::write_closed;
use gramme_core::codec::Mark;
use gramme_core::frontier::{Frontier, write_frontier};
use gramme_core::paxos::{write_reply, write_request};
use gramme_core::seen::{write_row, write_seen};
use gramme_core::{Dot, Incarnation};

pub(super) fn tag_of(body: &Body) -> u8 {
    match body {
        Body::Request(request) => tag_of_request(request),
        Body::Reply(reply) => tag_of_reply(reply),
    }
}

fn tag_of_request(request: &PeerRequest) -> u8 {
    match request {
        PeerRequest::Read { .. } => READ,
        PeerRequest::Fetch { .. } => FETCH,
        PeerRequest::Merge { .. } => MERGE,
        PeerRequest::Watch { .. } => WATCH,
        PeerRequest::Forward { .. } => FORWARD,
        PeerRequest::Transact { .. } => TRANSACT,
        PeerRequest::MergeBatch { .. } => MERGE_BATCH,
        PeerRequest::Check { .. } => CHECK,
        PeerRequest::ReadPrimary { .. } => READ_PRIMARY,
        PeerRequest::Set { .. } => SET,
        PeerRequest::Confirm { .. } => CONFIRM,
        PeerRequest::Notify { .. } => NOTIFY,
        PeerRequest::LastUsed { .. } => LAST_USED,
        PeerRequest::MergeCommitted { .. } => MERGE_COMMITTED,
        PeerRequest::Evict { .. } => EVICT,
        PeerRequest::Seen => SEEN,
        PeerRequest::Flush { .. } => FLUSH,
        PeerRequest::Create { .. } => CREATE,
        PeerRequest::List { .. } => LIST,
        PeerRequest::Copy { .. } => COPY,
        PeerRequest::Ping => PING,
        PeerRequest::Relay(_) => RELAY,
        PeerRequest::BucketsDigest { .. } => BUCKETS_DIGEST,
        PeerRequest::Buckets { .. } => BUCKETS,
        PeerRequest::Reconcile(step) => tag_of_reconcile(step),
        PeerRequest::TreeRoots { .. } => TREE_ROOTS,
        PeerRequest::TreeNodes { .. } => TREE_NODES,
        PeerRequest::TreeKeys { .. } => TREE_KEYS,
        PeerRequest::AuditDone => AUDIT_DONE,
        PeerRequest::Digests { .. } => DIGESTS,
        PeerRequest::Pull { .. } => PULL,
        PeerRequest::PullMore { .. } => PULL_MORE,
        PeerRequest::Offer { .. } => OFFER,
        PeerRequest::Survey { .. } => SURVEY,
        PeerRequest::Freeze { .. } => FREEZE,
        PeerRequest::Ends { .. } => ENDS,
        PeerRequest::Paxos(_) => PAXOS,
        PeerRequest::Acceptor => ACCEPTOR,
        PeerRequest::Feed(_) => FEED,
        PeerRequest::Snapshot(_) => SNAPSHOT,
        PeerRequest::Strict(_) => STRICT,
        PeerRequest::Region(_) => REGION,
    }
}

fn tag_of_reply(reply: &PeerReply) -> u8 {
    match reply {
        PeerReply::Read { .. } => READ_REPLY,
        PeerReply::Same => SAME,
        PeerReply::Fenced { .. } => FENCED,
        PeerReply::Stored { .. } => STORED,
        PeerReply::Checked { .. } => CHECKED,
        PeerReply::Confirmed { .. } => CONFIRMED,
        PeerReply::LastUsed { .. } => LAST_USED_REPLY,
        PeerReply::Evicted => EVICTED,
        PeerReply::Seen { .. } => SEEN_REPLY,
        PeerReply::Flushed { .. } => FLUSHED,
        PeerReply::Created { .. } => CREATED,
        PeerReply::Changed { .. } => CHANGED,
        PeerReply::Fetch { .. } => FETCH_REPLY,
        PeerReply::Unknown => UNKNOWN,
        PeerReply::Watched { .. } => WATCHED,
        PeerReply::Merge => MERGE_REPLY,
        PeerReply::Forward { .. } => FORWARD_REPLY,
        PeerReply::List { .. } => LIST_REPLY,
        PeerReply::Copy { .. } => COPY_REPLY,
        PeerReply::Ping { .. } => PONG,
        PeerReply::TreeNodes { .. } => TREE_NODES_REPLY,
        PeerReply::TreeKeys { .. } => TREE_KEYS_REPLY,
        PeerReply::Refused { .. } => REFUSED,
        PeerReply::Digests { .. } => DIGESTS_REPLY,
        PeerReply::Pull { .. } => PULL_REPLY,
        PeerReply::Offer { .. } => OFFER_REPLY,
        PeerReply::Survey { .. } => SURVEY_REPLY,
        PeerReply::Freeze { .. } => FREEZE_REPLY,
        PeerReply::Paxos(_) => PAXOS_REPLY,
        PeerReply::Acceptor(_) => ACCEPTOR_REPLY,
        PeerReply::Feed(_) => FEED_REPLY,
        PeerReply::Snapshot(_) => SNAPSHOT_REPLY,
        PeerReply::Strict(_) => STRICT_REPLY,
        PeerReply::Region(_) => REGION_REPLY,
    }
}

pub(super) fn write_fields(w: &mut FrameWriter<'_>, body: &Body) {
    match body {
        Body::Request(request) => write_request_fields(w, request),
        Body::Reply(reply) => write_reply_fields(w, reply),
    }
}

fn write_request_fields(w: &mut FrameWriter<'_>, request: &PeerRequest) {
    match request {
        PeerRequest::Ping | PeerRequest::Seen | PeerRequest::AuditDone | PeerRequest::Acceptor => {}
        PeerRequest::Relay(relay) => relay.write(w),
        PeerRequest::Read { key, have, base } | PeerRequest::ReadPrimary { key, have, base } => {
            w.slice(key.as_bytes());
            write_mark(w, have.as_ref().or(base.map(|_| &NO_MARK)));
            if let Some(base) = base {
                w.u8(1);
                w.u64(*base);
            }
        }
        PeerRequest::Fetch { key, state, wanted } => {
            w.slice(key.as_bytes());
            w.u64(*state);
            w.varint(wanted.len() as u64);
            for range in wanted {
                w.u32(range.first);
                w.u32(range.count);
                w.u8(range.is_missing.into());
            }
        }
        PeerRequest::Merge {
            key,
            record,
            hint_for,
            sender_frontier,
            buffered,
            layout_version,
            after,
            changes,
        } => {
            w.slice(key.as_bytes());
            w.bytes(record);
            hint_for.write(w);
            put_frontier(w, sender_frontier);
            w.u8((*buffered).into());
            let after = after.as_ref().or((!changes.is_empty()).then_some(&NO_MARK));
            match after {
                None => write_fence(w, *layout_version),
                Some(_) => w.varint(*layout_version),
            }
            write_mark(w, after);
            if !changes.is_empty() {
                w.bytes(changes);
            }
        }
        PeerRequest::MergeCommitted { key, record, hint_for, sender_frontier, layout_version, changes } => {
            key.write(w);
            record.write(w);
            hint_for.write(w);
            sender_frontier.write(w);
            layout_version.write(w);
            changes.write(w);
        }
        PeerRequest::Watch { key, tag } => {
            w.slice(key.as_bytes());
            w.u64(*tag);
        }
        PeerRequest::Forward { put } | PeerRequest::Set { put } => write_put(w, put),
        PeerRequest::Transact { shard, message } => {
            w.u8(*shard);
            message.write(w);
        }
        PeerRequest::Confirm { incarnation, first, last } => (*incarnation, *first, *last).write(w),
        PeerRequest::Notify { entry } => entry.write(w),
        PeerRequest::MergeBatch { layout_version, records } => {
            layout_version.write(w);
            records.write(w);
        }
        PeerRequest::Check { keys } | PeerRequest::LastUsed { keys } => keys.write(w),
        PeerRequest::Evict { keys, cutoff_ms } => {
            keys.write(w);
            cutoff_ms.write(w);
        }
        PeerRequest::Flush { bucket, below, after } => {
            bucket.write(w);
            below.write(w);
            after.write(w);
        }
        PeerRequest::Create { puts } => puts.write(w),
        PeerRequest::List { bucket, prefix, after, keys_max, values } => {
            w.slice(bucket.as_bytes());
            w.bytes(prefix);
            after.write(w);
            w.u32(*keys_max);
            w.u8((*values).into());
        }
        PeerRequest::Copy { after, keys_max } => {
            after.write(w);
            w.u32(*keys_max);
        }
        PeerRequest::BucketsDigest { digest } => w.u64(*digest),
        PeerRequest::Buckets { facts, reply } => {
            w.u8((*reply).into());
            w.varint(facts.len() as u64);
            w.core(|w| facts.iter().for_each(|(name, fact)| write_bucket_fact(w, name, fact)));
        }
        PeerRequest::Reconcile(step) => write_reconcile(w, step),
        PeerRequest::TreeRoots { reply, roots } => {
            w.u8((*reply).into());
            w.varint(roots.len() as u64);
            for root in roots {
                w.u16(root.partition.0);
                w.u128(root.root);
            }
        }
        PeerRequest::TreeNodes { level, nodes } => {
            w.u8(*level);
            write_numbers(w, nodes);
        }
        PeerRequest::TreeKeys { depth, leaves, after } => {
            w.u8(*depth);
            write_numbers(w, leaves);
            after.write(w);
        }
        PeerRequest::Digests { digests } => {
            w.varint(digests.len() as u64);
            for digest in digests {
                w.u16(digest.partition.0);
                write_reported_generation(w, digest.generation, digest.awaits_handoff);
                w.u64(digest.seen);
            }
        }
        PeerRequest::Pull { generation, seen, source: of, full, root } => {
            write_generation(w, *generation);
            w.u8(pull_byte(*of));
            w.u8((*full).into());
            w.core(|w| write_seen(w, seen));
            if let Some(root) = *root {
                w.u8(ROOT_FOLLOWS);
                w.u128(root);
            }
        }
        PeerRequest::PullMore { session, after } => {
            w.u64(*session);
            w.slice(after.as_bytes());
        }
        PeerRequest::Offer { seen, former_home } => {
            w.core(|w| write_seen(w, seen));
            if *former_home {
                w.u8(1);
            }
        }
        PeerRequest::Survey { about, layout_version } => {
            about.write(w);
            write_fence(w, *layout_version);
        }
        PeerRequest::Freeze { incarnation, set, layout_version } => {
            w.u64(incarnation.0);
            w.core(|w| write_row(w, set));
            write_fence(w, *layout_version);
        }
        PeerRequest::Ends { ends } => w.core(|w| write_closed(w, ends)),
        PeerRequest::Feed(request) => request.write(w),
        PeerRequest::Snapshot(request) => request.write(w),
        PeerRequest::Strict(request) => request.write(w),
        PeerRequest::Region(call) => call.write(w),
        PeerRequest::Paxos(request) => w.core(|w| write_request(w, request)),
    }
}

fn write_reply_fields(w: &mut FrameWriter<'_>, reply: &PeerReply) {
    match reply {
        PeerReply::Read { complete, record, frontier } => {
            w.u8((!*complete).into());
            record.write(w);
            put_frontier(w, frontier);
        }
        PeerReply::Changed { record, changes, frontier } => {
            w.bytes(record);
            w.bytes(changes);
            put_frontier(w, frontier);
        }
        PeerReply::Fetch { page } => w.bytes(page),
        PeerReply::Confirmed { is_durable } => is_durable.write(w),
        PeerReply::Stored { dot } => dot.write(w),
        PeerReply::Fenced { shard, terms, reply } => {
            w.u8(*shard);
            terms.write(w);
            w.u8(tag_of_reply(reply));
            write_reply_fields(w, reply);
        }
        PeerReply::Checked { latest } => latest.write(w),
        PeerReply::LastUsed { times_ms } => times_ms.write(w),
        PeerReply::Seen { writes } => writes.write(w),
        PeerReply::Flushed { keys, next } => {
            keys.write(w);
            next.write(w);
        }
        PeerReply::Created { outcomes } => outcomes.write(w),
        PeerReply::Watched { tag } => w.u64(*tag),
        PeerReply::Same | PeerReply::Unknown | PeerReply::Merge | PeerReply::Evicted => {}
        PeerReply::Ping { time: told } => {
            w.u64(told.wall_ms);
            w.u64(told.agreed_ms.unwrap_or(0));
        }
        PeerReply::Forward { result } => match result {
            Ok(done) => {
                w.u8(FORWARD_DONE);
                write_done(w, done);
            }
            Err(failure) => {
                w.u8(FORWARD_FAILED);
                write_failure(w, failure);
            }
        },
        PeerReply::List { complete, entries, more, frontier, stored_keys } => {
            write_page(w, *complete, entries, *more, frontier);
            if let Some(keys) = stored_keys {
                w.u8(COUNT_FOLLOWS);
                w.varint(*keys);
            }
        }
        PeerReply::Copy { complete, entries, more, frontier, seen, caches } => {
            w.u64(*seen);
            write_page(w, *complete, entries, *more, frontier);
            if !caches.is_empty() {
                w.u8(CACHES_FOLLOW);
                caches.write(w);
            }
        }
        PeerReply::TreeNodes { depth, hashes } => {
            w.u8(*depth);
            hashes.write(w);
        }
        PeerReply::TreeKeys { keys, next, unreadable } => {
            keys.write(w);
            next.write(w);
            w.u32(*unreadable);
        }
        PeerReply::Refused { failure } => write_failure(w, failure),
        PeerReply::Digests { compared } => {
            w.varint(compared.len() as u64);
            compared.iter().for_each(|compared| write_compared(w, compared));
        }
        PeerReply::Pull(PullPage {
            session,
            pulled,
            next,
            sender_seen,
            frontier,
            generation,
            unreadable,
            purge,
            is_sender_idle,
            has_same_root,
        }) => {
            w.u64(*session);
            write_generation(w, *generation);
            w.u32(*unreadable);
            next.write(w);
            put_frontier(w, frontier);
            sender_seen.write(w);
            pulled.write(w);
            if let Some(purge) = purge {
                w.u8(CACHES_FOLLOW);
                purge.write(w);
            }
            if *is_sender_idle {
                w.u8(SENDER_IDLE);
            }
            if *has_same_root {
                w.u8(SAME_ROOT);
            }
        }
        PeerReply::Offer { covered } => w.u8((*covered).into()),
        PeerReply::Survey { home, live, seen, ends } => {
            w.u8(home.is_some().into());
            if let Some(generation) = home {
                write_generation(w, *generation);
            }
            live.write(w);
            w.core(|w| {
                write_seen(w, seen);
                write_closed(w, ends);
            });
        }
        PeerReply::Freeze { frozen, seen } => {
            w.u8((*frozen).into());
            w.core(|w| write_row(w, seen));
        }
        PeerReply::Acceptor(acceptor) => w.slice(&acceptor.encode()),
        PeerReply::Feed(reply) => reply.write(w),
        PeerReply::Snapshot(reply) => reply.write(w),
        PeerReply::Strict(reply) => reply.write(w),
        PeerReply::Region(reply) => reply.write(w),
        PeerReply::Paxos(reply) => w.core(|w| write_reply(w, reply)),
    }
}

fn write_generation(w: &mut FrameWriter<'_>, generation: Generation) {
    write_reported_generation(w, generation, false);
}

fn write_reported_generation(w: &mut FrameWriter<'_>, generation: Generation, awaits_handoff: bool) {
    w.u64(generation.number);
    w.u8(u8::from(!generation.complete) | u8::from(awaits_handoff) << 1);
}

fn write_compared(w: &mut FrameWriter<'_>, compared: &Compared) {
    w.u16(compared.partition.0);
    write_reported_generation(w, compared.generation, compared.awaits_handoff);
    w.u8(compared.difference.is_some().into());
    let Some(Difference { seen, closed, remembered }) = &compared.difference else { return };
    w.core(|w| write_seen(w, seen));
    w.u64(*closed);
    w.u8(remembered.is_some().into());
    if let Some(Remembered { generation, bases }) = remembered {
        w.u64(*generation);
        put_frontier(w, bases);
    }
}

fn write_page(w: &mut FrameWriter<'_>, complete: bool, entries: &[Entry], more: bool, frontier: &Frontier) {
    w.u8((!complete).into());
    w.u8(more.into());
    put_frontier(w, frontier);
    w.varint(entries.len() as u64);
    for entry in entries {
        w.bytes(&entry.key);
        w.bytes(&entry.record);
    }
}

fn write_numbers(w: &mut FrameWriter<'_>, numbers: &[u32]) {
    w.varint(numbers.len() as u64);
    numbers.iter().for_each(|number| w.u32(*number));
}

pub(super) fn put_frontier(w: &mut FrameWriter<'_>, frontier: &Frontier) {
    if frontier.is_none() { w.varint(0) } else { w.core(|w| write_frontier(w, frontier)) }
}

/// Writes the fence as a message's last field, and omits it if it is 0. If another field follows, the caller must write
/// the fence itself, even if it is 0.
fn write_fence(w: &mut FrameWriter<'_>, layout_version: u64) {
    if layout_version > 0 {
        w.varint(layout_version);
    }
}

/// Placeholder for a missing mark when another field follows.
const NO_MARK: Mark = Mark { dot: Dot::new(Incarnation(0), 0), checksum: 0 };

fn write_mark(w: &mut FrameWriter<'_>, mark: Option<&Mark>) {
    if let Some(mark) = mark {
        mark.write(w);
    }
}

fn pull_byte(source: PullSource) -> u8 {
    match source {
        PullSource::Home => 0,
        PullSource::Hints => 1,
        PullSource::FormerHome => 2,
    }
}

pub(super) fn flags<const COUNT: usize>(flags: [(u8, bool); COUNT]) -> u8 {
    flags.into_iter().filter(|(_, set)| *set).fold(0, |all, (flag, _)| all | flag)
}

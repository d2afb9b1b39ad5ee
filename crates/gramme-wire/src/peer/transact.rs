//! Encodes and decodes the messages of rounds. Byte tables: `docs/format/wire.md#rounds`.

mod ledger;
mod reply;

use super::field::{Field, List, NotNested, enums, structs};
use super::primitives::read_write_dot;
use super::source::Source;
use crate::frame::WireError;
use crate::outgoing::FrameWriter;
use crate::transact::{
    BucketUsage, CacheRoom, Capacity, Change, ChangeId, Claim, ClaimReply, Command, Commit, Deleted,
    DeliveryMessage, DoorCopy, End, FirstAttempt, Grant, Granted, Latest, Lock, Proposal, Ran, Read, Receipt,
    Recover, Refused, Run, Shortage, Taken, TakeoverPolicy, Transact, Vote, Voter, Waits, Wanted, Watched,
};
use gramme_core::limits::DATABASES;
use gramme_core::locks::{Address, Owner};
use gramme_core::quota::Usage;
use gramme_core::terms::Term;

structs! {
    Address { node, shard }
    Owner { age, executor, round, attempt }
    Term { number, node, layout }
    Run { commands, is_multi, watched, r, w, seed, buffer_bytes_max, replied_bytes, is_blocking, explain, follows_take }
    Capacity { collection_bytes_max, shortage, caches }
    Usage { keys, bytes }
    BucketUsage { bucket, partitions, used, evictable }
    Watched { key, has_value, tag }
    Taken { key, kind, elements }
    Claim { id, ticket, taken }
    Waits { queue_us, lock_us, run_us, disk_us, peer_us }
    Deleted { key, command }
    Wanted { partition, key, read, base, latest }
    Granted { owner, clock, now_ms, batch, is_too_large, number, grants }
    Lock { owner, returned_doors, exclusive, is_slow, insist, r, w, bytes_max, keys }
    Grant { id, read, value, changes, tag, clock, refusal, lacks_majority }
    Change { partition, put, primary, id, needs_majority }
    Receipt { partition, incarnation, first, last, copies, durable }
    DoorCopy { 0 }
    FirstAttempt { 0 }
    ClaimReply { 0 as NotNested<DELIVERY> }
    Commit { owner, stamp, now_ms, changes, again, is_last, batch }
    Proposal { commit, transaction, voters, unsynced_reads, publishers }
    Voter { address, is_door }
    Recover { terms, lost, waits_for_lost }
}

enums! {
    Transact {
        1 => Run { id, queue, run, door_copy, first_attempt },
        2 => Claim { round, claims },
        3 => Claimed { round, tickets },
        4 => Ran { id, ticket, result },
        5 => Lock(lock),
        6 => Granted(granted),
        7 => Blocked { owner, keys },
        8 => Moved { owner, keys, to },
        9 => Wound { owner },
        10 => Inquire { owner },
        11 => Release { owner },
        12 => Commit(commit),
        13 => Committed { owner, results },
        14 => Recover(recover),
        15 => Recovered { clock, terms },
        16 => Busy { ms },
        17 => Deposed { terms },
        18 => Resigned { terms },
        19 => SlowDisk { sync_ms },
        20 => Abandon { owner },
        21 => Propose { proposal, runs },
        22 => Poll { poll, owner, wanted, is_door },
        23 => Voted { poll, vote, memory_ms },
        25 => Capacity(capacity),
        26 => Delivery(message),
        27 => Usage(buckets),
        28 => Orphaned { owners },
        29 => Ledger(message),
        30 => Recall { poll, request },
        31 => Recalled { poll, is_overwritten, memory_ms },
    }
    End { 0 => Complete, 1 => Aborted, 2 => Paused, 3 => NeedsScripts, 4 => NeedsQuery(position, query), }
    Vote { 0 => Commit, 1 => Abort, }
    TakeoverPolicy { 0 => No, 1 => IfFit, 2 => Always, }
    Read { 0 => Nothing, 1 => Presence, 2 => Value, }
    Refused { 0 => All, 1 => Growth, 2 => Additions, }
    CacheRoom { 0 => Enough, 1 => Behind, 2 => Full, }
    Shortage { 0 => None, 1 => MemoryFull, 2 => MemoryCritical, 3 => DiskFull, 4 => MemoryExhausted, }
    DeliveryMessage {
        1 => Keep { boot, copies, claimed },
        2 => Acknowledged { boot, number },
        3 => Discard { boot, number },
        4 => Inquire { boot },
        5 => Needed { boot, below, numbers },
        6 => Restarted { boot },
    }
    Latest { 0 => Nothing, 1 => Write(dot), 2 => Unknown, }
}

/// The tag of [`Transact::Delivery`].
const DELIVERY: u8 = 26;

/// The byte that introduces [`Ran::unconfirmed`], which is omitted if it is empty. No [`End`] has this tag.
const UNCONFIRMED: u8 = 128;

/// Strict buckets store these, so their bytes must stay readable.
impl Field for Ran {
    fn write(&self, w: &mut FrameWriter<'_>) {
        self.replies.write(w);
        if !self.unconfirmed.is_empty() {
            w.u8(UNCONFIRMED);
            self.unconfirmed.write(w);
        }
        if self.is_shared {
            w.u8(SHARED);
        }
        if self.has_taken {
            w.u8(TAKEN);
        }
        if let Some(waits) = &self.waits {
            w.u8(WAITS);
            waits.write(w);
        }
        if !self.deleted.is_empty() {
            w.u8(DELETED);
            self.deleted.write(w);
        }
        self.end.write(w);
        self.steps.write(w);
        self.receipts.write(w);
    }

    fn read(r: &mut Source<'_>) -> Result<Ran, WireError> {
        let replies = Field::read(r)?;
        let unconfirmed = if r.r.skip_if(UNCONFIRMED) { Field::read(r)? } else { Vec::new() };
        let (is_shared, has_taken) = (r.r.skip_if(SHARED), r.r.skip_if(TAKEN));
        let waits = r.r.skip_if(WAITS).then(|| Field::read(r)).transpose()?;
        let deleted = if r.r.skip_if(DELETED) { Field::read(r)? } else { Vec::new() };
        let (end, steps, receipts) = Field::read(r)?;
        Ok(Ran { replies, end, steps, receipts, unconfirmed, is_shared, has_taken, waits, deleted })
    }
}

/// The byte that stands for [`Ran::is_shared`].
const SHARED: u8 = 129;
/// The same for [`Ran::has_taken`].
const TAKEN: u8 = 130;
/// The bytes that introduce [`Ran::waits`] and [`Ran::deleted`].
const WAITS: u8 = 131;
const DELETED: u8 = 132;

impl Field for ChangeId {
    fn write(&self, w: &mut FrameWriter<'_>) {
        ((self.dot, self.base), (self.previous, self.may_compact)).write(w);
    }

    fn read(r: &mut Source<'_>) -> Result<ChangeId, WireError> {
        let (dot, (base, previous, may_compact)) = (read_write_dot(r)?, Field::read(r)?);
        Ok(ChangeId { dot, base, previous, may_compact })
    }
}

impl Field for Command {
    fn write(&self, w: &mut FrameWriter<'_>) {
        self.database.write(w);
        List::write(&self.words, w);
        self.script.write(w);
        self.declared_only.write(w);
        self.may_publish.write(w);
        self.query_replies.write(w);
    }

    fn read(r: &mut Source<'_>) -> Result<Command, WireError> {
        let (database, words, script): (_, Vec<_>, _) = Field::read(r)?;
        let (declared_only, may_publish, query_replies) = Field::read(r)?;
        let command =
            Command { database, words: words.into(), script, declared_only, may_publish, query_replies };
        let is_valid = usize::from(command.database) < DATABASES && !command.words.is_empty();
        if is_valid { Ok(command) } else { Err(WireError::Malformed) }
    }
}

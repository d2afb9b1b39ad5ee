//! Encodes and decodes a client's write and its result.

use super::field::Field;
use super::source::Source;
use super::write::flags;
use crate::frame::WireError;
use crate::message::{Done, Expect, Failure, Op, Put, Reason};
use crate::outgoing::FrameWriter;
use bytes::Bytes;
use gramme_core::bucket::Level;
use gramme_core::codec::{BadBytes, Reader, read_clock, write_clock};
use gramme_core::collection::{Edit, EditOp, Edits, Expected, Kind};
use gramme_core::counter::{self, IncrementError};
use gramme_core::hlc::Stamp;
use gramme_core::limits::{EXPLAIN_LINES_MAX, META_ENTRIES_MAX, SPENT_MAX};
use gramme_core::notifications::Event;
use gramme_core::record::{Content, Spent};
use gramme_core::{Context, Dot, NodeId, Outcome, RequestId};

pub(super) fn write_put(w: &mut FrameWriter<'_>, put: &Put) {
    w.slice(put.key.as_bytes());
    w.u128(put.request.0);
    w.u8(put.pw);
    w.u8(flags([
        (PUT_TOMBSTONE, put.op.is_delete()),
        (PUT_TTL, put.ttl_ms.is_some()),
        (PUT_CONTEXT, put.context.is_some()),
        (PUT_W, put.w.is_some()),
        (PUT_RETRY, put.retry),
        (PUT_EXPLAIN, put.explain),
        (PUT_BUFFERED, put.buffered.is_some()),
        (PUT_EXPECT, put.expect.is_some()),
    ]));
    if let Content::Value(value) = &put.op.content() {
        w.bytes(value);
    }
    if let Some(ttl_ms) = put.ttl_ms {
        w.varint(ttl_ms);
    }
    if let Some(context) = &put.context {
        write_context(w, context);
    }
    if let Some(level) = put.w {
        w.u8(level.to_byte());
    }
    if let Some(buffered) = put.buffered {
        w.u8(buffered.into());
    }
    match put.expect {
        None => {}
        Some(Expect::Absent) => w.u8(EXPECT_ABSENT),
        Some(Expect::Present) => w.u8(EXPECT_PRESENT),
        Some(Expect::Tag(tag)) => {
            w.u8(EXPECT_TAG);
            w.u64(tag);
        }
        Some(Expect::NotTag(tag)) => {
            w.u8(EXPECT_NOT_TAG);
            w.u64(tag);
        }
        Some(Expect::Elements(Expected { checksum, index })) => {
            w.u8(EXPECT_ELEMENTS);
            w.u64(checksum);
            w.u8(index.is_some().into());
            index.into_iter().for_each(|index| w.u64(index as u64));
        }
    }
    w.slice(&put.content_type);
    w.varint(put.meta.len() as u64);
    for (name, value) in &put.meta {
        w.slice(name);
        w.slice(value);
    }
    let more_follows = put.expires_ms.is_some() || put.events.is_some() || put.ignores_quota;
    write_op(w, &put.op, more_follows);
    if more_follows {
        w.varint(put.expires_ms.unwrap_or(0));
    }
    if let Some(events) = &put.events {
        w.varint(events.len() as u64 + 1);
        events.iter().for_each(|&event| w.u8(event as u8));
    } else if put.ignores_quota {
        w.varint(0);
    }
    if put.ignores_quota {
        w.u8(IGNORES_QUOTA);
    }
}

/// Writes an operation's fields other than its content. Trailing fields that are 0 are omitted.
fn write_op(w: &mut FrameWriter<'_>, op: &Op, more_follows: bool) {
    match op {
        Op::Set(_) | Op::Delete { collection: None } if !more_follows => {}
        Op::Set(_) | Op::Delete { collection: None } | Op::SetTtl { .. } | Op::Expire { .. } => {
            w.u64(op.kept_stamp().map_or(0, |stamp| stamp.0));
            if more_follows {
                w.u8(ADDS_NOTHING);
                w.u8(NO_COLLECTION);
            }
        }
        Op::Delete { collection: Some(kind) } => {
            w.u64(0);
            w.u8(ADDS_NOTHING);
            write_edits(w, &Edits { kind: *kind, clears: true, list: Vec::new() });
        }
        Op::Add { by, named, sets_ttl, .. } => {
            w.u64((*sets_ttl).into());
            w.u8(if *named { ADDS_NAMED } else { ADDS });
            w.u64(*by as u64);
        }
        Op::AddRegisters(_) => {
            w.u64(0);
            w.u8(ADDS_REGISTERS);
        }
        Op::Edit { edits, sets_ttl } => {
            w.u64((*sets_ttl).into());
            w.u8(ADDS_NOTHING);
            write_edits(w, edits);
        }
    }
}

/// Reads an operation's fields other than its content. For `Add` and `Edit`, the timestamp field is only a flag: a nonzero value means that
/// the operation sets the TTL.
fn read_op(r: &mut Source<'_>, value: Option<Bytes>) -> Result<Op, WireError> {
    let stamp = if r.r.remaining() > 0 { r.r.u64()? } else { 0 };
    let sets_ttl = stamp > 0;
    let adds = if r.r.remaining() > 0 { r.r.u8()? } else { ADDS_NOTHING };
    if adds == ADDS_REGISTERS {
        return Ok(Op::AddRegisters(value.ok_or(BadBytes::Malformed)?));
    }
    if adds != ADDS_NOTHING {
        let expected_sum = value.and_then(|text| counter::parse_integer(&text));
        return Ok(Op::Add { by: r.r.u64()? as i64, named: adds == ADDS_NAMED, sets_ttl, expected_sum });
    }
    let edits = if r.r.remaining() > 0 { read_edits(r)? } else { None };
    Ok(match (value, edits) {
        (Some(_), Some(edits)) => Op::Edit { edits, sets_ttl },
        (None, Some(edits)) => Op::Delete { collection: Some(edits.kind) },
        (Some(value), None) if sets_ttl => Op::SetTtl { stamp: Stamp(stamp), value },
        (None, None) if sets_ttl => Op::Expire { stamp: Stamp(stamp) },
        (Some(value), None) => Op::Set(value),
        (None, None) => Op::Delete { collection: None },
    })
}

fn write_edits(w: &mut FrameWriter<'_>, edits: &Edits) {
    w.u8(edits.kind.letter());
    w.u8(edits.clears.into());
    w.varint(edits.list.len() as u64);
    for Edit { name, to } in &edits.list {
        w.slice(name);
        match to {
            EditOp::Remove => w.u8(0),
            EditOp::Value(value) => {
                w.u8(1);
                w.slice(value);
            }
            EditOp::Sum(by) => {
                w.u8(2);
                w.u64(*by as u64);
            }
            EditOp::Expire(at_ms) => {
                w.u8(3);
                w.u64(*at_ms);
            }
        }
    }
}

fn read_edits(r: &mut Source<'_>) -> Result<Option<Edits>, WireError> {
    let letter = r.r.u8()?;
    if letter == NO_COLLECTION {
        return Ok(None);
    }
    let (kind, clears) = (Kind::from_letter(letter)?, r.flag()?);
    let count = r.r.count_of(EDIT_BYTES_MIN)?;
    let mut list = Vec::with_capacity(count);
    for _ in 0..count {
        let name = r.bytes()?;
        let to = match r.r.u8()? {
            0 => EditOp::Remove,
            1 => EditOp::Value(r.bytes()?),
            2 => EditOp::Sum(r.r.u64()? as i64),
            3 => EditOp::Expire(r.r.u64()?),
            _ => return Err(BadBytes::Malformed.into()),
        };
        list.push(Edit { name, to });
    }
    Ok(Some(Edits { kind, clears, list }))
}

/// The smallest encoded edit: the removal of an empty name.
const EDIT_BYTES_MIN: usize = 2;

pub(super) fn read_put(r: &mut Source<'_>) -> Result<Put, WireError> {
    let key = r.key()?;
    let request = RequestId(r.r.u128()?);
    let pw = r.r.u8()?;
    let flags = r.r.u8()?;
    let has = |flag| flags & flag != 0;
    let value = if has(PUT_TOMBSTONE) { None } else { Some(r.bytes()?) };
    let ttl_ms = if has(PUT_TTL) { Some(r.r.varint()?) } else { None };
    let context = if has(PUT_CONTEXT) { Some(read_context(r)?) } else { None };
    let w = if has(PUT_W) { Some(Level::from_byte(r.r.u8()?)?) } else { None };
    let buffered = if has(PUT_BUFFERED) { Some(r.flag()?) } else { None };
    let expect = if has(PUT_EXPECT) { Some(read_expect(r)?) } else { None };
    let content_type = r.bytes()?;
    let meta = r.list(META_ENTRIES_MAX, Field::read)?;
    let op = read_op(r, value)?;
    let expires_ms = if r.r.remaining() > 0 { Some(r.r.varint()?).filter(|&at| at > 0) } else { None };
    // Unknown event types, which a newer release may send, are skipped.
    let count = if r.r.remaining() > 0 { r.r.varint()?.checked_sub(1) } else { None };
    let events = count.map(|count| r.r.raw(usize::try_from(count).unwrap_or(usize::MAX))).transpose()?;
    let events = events.map(|numbers| numbers.iter().copied().filter_map(Event::from_number).collect());
    let ignores_quota = r.r.skip_if(IGNORES_QUOTA);
    let (retry, explain) = (has(PUT_RETRY), has(PUT_EXPLAIN));
    Ok(Put {
        key,
        op,
        content_type,
        meta,
        ttl_ms,
        expires_ms,
        context,
        w,
        pw,
        request,
        retry,
        buffered,
        expect,
        explain,
        events,
        ignores_quota,
    })
}

fn read_expect(r: &mut Source<'_>) -> Result<Expect, BadBytes> {
    match r.r.u8()? {
        EXPECT_ABSENT => Ok(Expect::Absent),
        EXPECT_PRESENT => Ok(Expect::Present),
        EXPECT_TAG => Ok(Expect::Tag(r.r.u64()?)),
        EXPECT_NOT_TAG => Ok(Expect::NotTag(r.r.u64()?)),
        EXPECT_ELEMENTS => Ok(Expect::Elements(Expected {
            checksum: r.r.u64()?,
            index: if r.flag()? { Some(r.r.u64()? as i64) } else { None },
        })),
        _ => Err(BadBytes::Malformed),
    }
}

pub(super) fn write_done(w: &mut FrameWriter<'_>, done: &Done) {
    done.dot.write(w);
    w.u8(done.acks.homes);
    w.u8(done.acks.fallbacks);
    w.u8(done.buffered.into());
    w.u32(done.siblings);
    w.u64(done.coordinator.0);
    write_context(w, &done.context);
    write_lines(w, &done.explain);
    if let Some(number) = done.number {
        w.u8(1);
        w.u64(number as u64);
    }
}

pub(super) fn read_done(r: &mut Source<'_>) -> Result<Done, WireError> {
    let dot = Dot::read(r)?;
    let acks = r.acks()?;
    let buffered = r.flag()?;
    let siblings = r.r.u32()?;
    let coordinator = NodeId(r.r.u64()?);
    let context = read_context(r)?;
    let explain = read_lines(r)?;
    let has_number = r.r.remaining() > 0 && r.flag()?;
    let number = if has_number { Some(r.r.u64()? as i64) } else { None };
    Ok(Done { dot, context, acks, buffered, siblings, coordinator, explain, number, regions: 0 })
}

pub(super) fn write_failure(w: &mut FrameWriter<'_>, failure: &Failure) {
    failure.outcome.write(w);
    w.u8(failure.acks.homes);
    w.u8(failure.acks.fallbacks);
    w.u8(failure.needed);
    write_lines(w, &failure.explain);
    write_reason(w, &failure.reason);
}

pub(super) fn read_failure(r: &mut Source<'_>) -> Result<Failure, WireError> {
    let outcome = Outcome::read(r)?;
    let acks = r.acks()?;
    let needed = r.r.u8()?;
    let explain = read_lines(r)?;
    let reason = read_reason(r)?;
    Ok(Failure { reason, outcome, acks, needed, explain })
}

pub(super) fn write_reason(w: &mut FrameWriter<'_>, reason: &Reason) {
    let mut tagged = |tag: u8, detail: &[u8]| {
        w.u8(tag);
        w.slice(detail);
    };
    match reason {
        Reason::Unavailable => tagged(1, &[]),
        Reason::Stale => tagged(2, &[]),
        Reason::Overloaded => tagged(3, &[]),
        Reason::Frozen => tagged(4, &[]),
        Reason::TooLate => tagged(5, &[]),
        Reason::TooManySiblings(count) | Reason::SiblingsTooLarge(count) => tagged(6, &count.to_le_bytes()),
        Reason::ContextRequired => tagged(7, &[]),
        Reason::ValueTooLarge { bytes, max } => tagged(8, &[bytes.to_le_bytes(), max.to_le_bytes()].concat()),
        Reason::Disk(cause) => tagged(9, cause.as_bytes()),
        Reason::Invalid(message) => tagged(10, message.as_bytes()),
        Reason::WrongType | Reason::NoSum(_) => tagged(10, reason.to_string().as_bytes()),
        Reason::WrongNode => tagged(11, &[]),
        Reason::ConditionFailed => tagged(12, &[]),
        Reason::HintsFull => tagged(13, &[]),
        Reason::Void => tagged(14, &[]),
        Reason::Damaged => tagged(15, &[]),
        Reason::StaleLayout => tagged(17, &[]),
        Reason::Unproven(nodes) => tagged(18, &nodes.to_le_bytes()),
        Reason::OutOfMemory(cause) => tagged(19, cause.as_bytes()),
        Reason::Locked => tagged(20, &[]),
        Reason::Region(cause) => tagged(21, cause.as_bytes()),
        Reason::Strict(cause) => tagged(22, cause.as_bytes()),
        Reason::Quota(cause) => tagged(23, cause.as_bytes()),
    }
}

/// Reads a failure reason. An unknown one is decoded as `Unavailable`; the accompanying outcome still tells the client what it can safely
/// do next.
pub(super) fn read_reason(r: &mut Source<'_>) -> Result<Reason, WireError> {
    let tag = r.r.u8()?;
    let mut detail = Reader::new(r.r.slice()?);
    let text = |detail: &mut Reader<'_>| -> Result<String, BadBytes> {
        let bytes = detail.raw(detail.remaining())?;
        core::str::from_utf8(bytes).map(str::to_owned).map_err(|_| BadBytes::Malformed)
    };
    Ok(match tag {
        2 => Reason::Stale,
        3 => Reason::Overloaded,
        4 => Reason::Frozen,
        5 => Reason::TooLate,
        6 => Reason::TooManySiblings(detail.u32()?),
        7 => Reason::ContextRequired,
        8 => Reason::ValueTooLarge { bytes: detail.u64()?, max: detail.u64()? },
        9 => Reason::Disk(text(&mut detail)?),
        10 => parse_invalid(text(&mut detail)?),
        11 => Reason::WrongNode,
        12 => Reason::ConditionFailed,
        13 => Reason::HintsFull,
        14 => Reason::Void,
        17 => Reason::StaleLayout,
        15 => Reason::Damaged,
        18 => Reason::Unproven(detail.u32()?),
        19 => Reason::OutOfMemory(text(&mut detail)?),
        20 => Reason::Locked,
        21 => Reason::Region(text(&mut detail)?),
        22 => Reason::Strict(text(&mut detail)?),
        23 => Reason::Quota(text(&mut detail)?),
        _ => Reason::Unavailable,
    })
}

/// Some reasons share their tag with `Invalid`, and are distinguished by their text.
fn parse_invalid(text: String) -> Reason {
    let no_sums = [
        IncrementError::NotAnInteger,
        IncrementError::Overflow,
        IncrementError::Full,
        IncrementError::TooManyNames,
    ];
    let mut typed = no_sums.into_iter().map(Reason::NoSum).chain([Reason::WrongType]);
    typed.find(|reason| reason.to_string() == text).unwrap_or(Reason::Invalid(text))
}

/// Writes a context without its signature, which is unnecessary because the handshake has already authenticated the peer.
fn write_context(w: &mut FrameWriter<'_>, context: &Context) {
    w.core(|w| write_clock(w, &context.clock));
    context.preferred.write(w);
    w.varint(context.requests.len() as u64);
    for spent in &context.requests {
        w.u128(spent.request.0);
        w.u64(spent.checksum);
        w.u64(spent.stamp.0);
    }
}

fn read_context(r: &mut Source<'_>) -> Result<Context, WireError> {
    let clock = read_clock(&mut r.r)?;
    let preferred = Field::read(r)?;
    let requests = r.list(SPENT_MAX, |r| {
        let (request, checksum, stamp) = (RequestId::read(r)?, r.r.u64()?, Stamp::read(r)?);
        Ok(Spent { request, checksum, stamp, sequence: 0, was_read: true })
    })?;
    Ok(Context { clock, preferred, requests })
}

/// Writes at most `EXPLAIN_LINES_MAX` lines. The rest are dropped: they are only diagnostics, and the receiver would reject a longer list.
fn write_lines(w: &mut FrameWriter<'_>, lines: &[String]) {
    let lines = &lines[..lines.len().min(EXPLAIN_LINES_MAX)];
    w.varint(lines.len() as u64);
    for line in lines {
        w.slice(line.as_bytes());
    }
}

fn read_lines(r: &mut Source<'_>) -> Result<Vec<String>, WireError> {
    r.list(EXPLAIN_LINES_MAX, String::read)
}

const PUT_TOMBSTONE: u8 = 1;
const PUT_TTL: u8 = 2;
const PUT_CONTEXT: u8 = 4;
const PUT_W: u8 = 8;
const PUT_RETRY: u8 = 16;
const PUT_EXPLAIN: u8 = 32;
const PUT_BUFFERED: u8 = 64;
const PUT_EXPECT: u8 = 128;
/// The byte that ends a put with [`Put::ignores_quota`].
const IGNORES_QUOTA: u8 = 1;
const ADDS_NOTHING: u8 = 0;
const ADDS: u8 = 1;
const ADDS_NAMED: u8 = 2;
const ADDS_REGISTERS: u8 = 3;
const NO_COLLECTION: u8 = 0;
const EXPECT_ABSENT: u8 = 0;
const EXPECT_PRESENT: u8 = 1;
const EXPECT_TAG: u8 = 2;
const EXPECT_NOT_TAG: u8 = 3;
const EXPECT_ELEMENTS: u8 = 4;

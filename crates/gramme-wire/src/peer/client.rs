//! Encodes and decodes a client's write and its result. Strict buckets store failures, so the bytes of those must stay readable.

use super::field::{Field, List, Max, enums, structs};
use super::source::Source;
use crate::frame::WireError;
use crate::message::{Acks, Done, Expect, Failure, Op, Put, Reason};
use crate::outgoing::FrameWriter;
use gramme_core::Context;
use gramme_core::codec::{BadBytes, Reader};
use gramme_core::collection::{Edit, EditOp, Edits, Expected};
use gramme_core::counter::IncrementError;
use gramme_core::limits::{EXPLAIN_LINES_MAX, META_ENTRIES_MAX, SPENT_MAX};
use gramme_core::record::Spent;

structs! {
    Put {
        key, request, op, content_type, meta as Max<META_ENTRIES_MAX>, ttl_ms, expires_ms, context, w, pw, buffered, expect,
        events, retry, explain, ignores_quota
    }
    Edits { kind, clears, list }
    Edit { name, to }
    Expected { checksum, index }
    // A context needs no signature here, because the handshake has authenticated the peer.
    Context { clock, preferred, requests as Max<SPENT_MAX> }
    Acks { homes, fallbacks }
    Failure { outcome, acks, needed, explain as Lines, reason }
}

enums! {
    Op {
        1 => Set(value),
        2 => Delete { collection },
        3 => SetTtl { stamp, value },
        4 => Expire { stamp },
        5 => Add { by, named, sets_ttl, expected_sum },
        6 => Edit { edits, sets_ttl },
        7 => AddRegisters(registers),
    }
    EditOp { 0 => Remove, 1 => Value(value), 2 => Sum(by), 3 => Expire(at_ms), }
    Expect { 0 => Absent, 1 => Present, 2 => Tag(tag), 3 => NotTag(tag), 4 => Elements(expected), }
}

impl Field for Spent {
    fn write(&self, w: &mut FrameWriter<'_>) {
        (self.request, self.checksum, self.stamp).write(w);
    }

    fn read(r: &mut Source<'_>) -> Result<Spent, WireError> {
        let (request, checksum, stamp) = Field::read(r)?;
        Ok(Spent { request, checksum, stamp, sequence: 0, was_read: true })
    }
}

impl Field for Done {
    fn write(&self, w: &mut FrameWriter<'_>) {
        ((self.dot, self.acks, self.buffered), (self.siblings, self.coordinator, self.number)).write(w);
        self.lacks_majority.write(w);
        self.context.write(w);
        Lines::write(&self.explain, w);
    }

    fn read(r: &mut Source<'_>) -> Result<Done, WireError> {
        let ((dot, acks, buffered), (siblings, coordinator, number)) = Field::read(r)?;
        let (lacks_majority, context) = Field::read(r)?;
        let explain = Lines::read(r)?;
        Ok(Done {
            dot,
            context,
            acks,
            buffered,
            siblings,
            coordinator,
            explain,
            number,
            lacks_majority,
            regions: 0,
        })
    }
}

/// The encoding of an explanation. Lines beyond the receiver's limit are dropped, since they are only diagnostics.
struct Lines;

impl Lines {
    fn write(lines: &[String], w: &mut FrameWriter<'_>) {
        List::write(&lines[..lines.len().min(EXPLAIN_LINES_MAX)], w);
    }

    fn read(r: &mut Source<'_>) -> Result<Vec<String>, WireError> {
        Max::<EXPLAIN_LINES_MAX>::read(r)
    }
}

impl Field for Reason {
    fn write(&self, w: &mut FrameWriter<'_>) {
        write_reason(w, self);
    }

    fn read(r: &mut Source<'_>) -> Result<Reason, WireError> {
        read_reason(r)
    }
}

fn write_reason(w: &mut FrameWriter<'_>, reason: &Reason) {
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
        Reason::TooManySiblings(count) => tagged(6, &count.to_le_bytes()),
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
        Reason::SiblingsTooLarge(count) => tagged(24, &count.to_le_bytes()),
        Reason::NoMajority => tagged(25, &[]),
        Reason::AdminsChanged => tagged(26, &[]),
        Reason::Minority => tagged(27, &[]),
    }
}

/// Reads a failure reason. An unknown one is decoded as `Unavailable`; the accompanying outcome still tells the client what it can safely
/// do next.
fn read_reason(r: &mut Source<'_>) -> Result<Reason, WireError> {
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
        24 => Reason::SiblingsTooLarge(detail.u32()?),
        25 => Reason::NoMajority,
        26 => Reason::AdminsChanged,
        27 => Reason::Minority,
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

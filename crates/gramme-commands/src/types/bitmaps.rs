//! Bitmap commands. They work on strings, whose bit 0 is the highest bit of the first byte.
//!
//! A command that sets bits writes the string even if those bits are already set. They may come from a failed write that reached only one
//! disk.

pub(crate) mod fields;

use crate::action::{Action, WRONG_TYPE};
use crate::numbers::integer;
use crate::{Draft, Expiry, word};
use bytes::Bytes;
use gramme_core::limits::{VALUE_BYTES_MAX, VISIT_BYTES};
use gramme_core::notifications::Event;
use gramme_wire::resp::Reply;
use std::ops::Range;

/// `GETBIT key offset`.
pub(crate) fn getbit(args: &[Bytes]) -> Result<Action, Reply> {
    let offset = bit_offset(&args[2], 1)?;
    Ok(Action::read_only(move |draft| Reply::Integer(bit_at(draft.current(0).bytes(), offset).into())))
}

/// `SETBIT key offset 0|1`: returns the previous bit.
pub(crate) fn setbit(args: &[Bytes]) -> Result<Action, Reply> {
    let offset = bit_offset(&args[2], 1)?;
    let bit = match &args[3][..] {
        b"0" => false,
        b"1" => true,
        _ => return Err(Reply::err("bit is not an integer or out of range")),
    };
    Ok(Action::change(move |draft| {
        patch_bits(draft, offset..offset + 1, |bytes, has_grown| {
            let before = bit_at(bytes, offset);
            set_bit(bytes, offset, bit);
            (Reply::Integer(before.into()), has_grown || before != bit)
        })
    }))
}

/// `BITCOUNT key [start end [BYTE | BIT]]`.
pub(crate) fn bitcount(args: &[Bytes]) -> Result<Action, Reply> {
    // As in Redis, invalid arguments are an error only if the key exists.
    let span = if args.len() == 3 { Err(syntax_error()) } else { Span::parse(&args[2..]) };
    Ok(Action::read_only(move |draft| {
        let count = |bytes: &Bytes| {
            let span = span.clone()?;
            if span.end.is_some_and(|end| end < span.start && span.start < 0) {
                return Ok(0);
            }
            let mut ones = 0;
            for (_, bytes, mask) in pieces(draft, bytes, span.bits(bytes.len()))? {
                ones += bytes.iter().map(|byte| i64::from((byte & mask).count_ones())).sum::<i64>();
            }
            Ok(ones)
        };
        draft.current(0).value().map_or(Ok(0), count).map_or_else(|error: Reply| error, Reply::Integer)
    }))
}

/// `BITPOS key 0|1 [start [end [BYTE | BIT]]]`.
pub(crate) fn bitpos(args: &[Bytes]) -> Result<Action, Reply> {
    let bit = match integer(&args[2])? {
        0 => false,
        1 => true,
        _ => return Err(Reply::err("The bit argument must be 1 or 0.")),
    };
    let span = Span::parse(&args[3..]);
    Ok(Action::read_only(move |draft| {
        let find = |bytes: &Bytes| {
            let span = span.clone()?;
            let bits = span.bits(bytes.len());
            let flip = if bit { 0 } else { u8::MAX };
            let found = pieces(draft, bytes, bits.clone())?.find_map(|(start, bytes, mask)| {
                let at = bytes.iter().position(|byte| (byte ^ flip) & mask != 0)?;
                Some((start + at) as u64 * 8 + u64::from(((bytes[at] ^ flip) & mask).leading_zeros()))
            });
            // Without an end, the string counts as padded with zeros.
            let padding = (!bit && span.end.is_none() && !bits.is_empty()).then_some(bits.end);
            Ok(found.or(padding).map_or(-1, |position| position as i64))
        };
        let position = draft.current(0).value().map_or(Ok(-i64::from(bit)), find);
        position.map_or_else(|error: Reply| error, Reply::Integer)
    }))
}

/// `BITOP AND|OR|XOR|NOT destination key [key...]`: returns the length of the result.
pub(crate) fn bitop(args: &[Bytes]) -> Result<Action, Reply> {
    let operator = match &*word(&args[1]) {
        "and" => Operator::And,
        "or" => Operator::Or,
        "xor" => Operator::Xor,
        "not" if args.len() == 4 => Operator::Not,
        "not" => return Err(Reply::err("BITOP NOT must be called with a single source key.")),
        _ => return Err(syntax_error()),
    };
    Ok(Action::change(move |draft| {
        let sources = || (1..draft.len()).map(|at| draft.current(at));
        if sources().any(|source| source.kind().is_some()) {
            return Reply::Error(WRONG_TYPE.into());
        }
        let sources: Vec<&[u8]> = sources().map(|source| source.bytes()).collect();
        if let Err(limit) = draft.budget.visit(sources.iter().map(|bytes| bytes.len() / VISIT_BYTES).sum()) {
            return limit.into();
        }
        let result = operator.apply(&sources);
        let len = result.len();
        if len == 0 {
            draft.delete(0);
        } else {
            draft.set(0, result.into(), Expiry::ByBucket);
        }
        Reply::Integer(len as i64)
    }))
}

#[derive(Clone, Copy)]
enum Operator {
    And,
    Or,
    Xor,
    Not,
}

impl Operator {
    /// Combines at least one string. The shorter ones count as padded with zeros.
    fn apply(self, sources: &[&[u8]]) -> Vec<u8> {
        let lengths = || sources.iter().map(|source| source.len());
        let mut result = match self {
            Operator::And => vec![u8::MAX; lengths().min().unwrap_or(0)],
            Operator::Not => vec![u8::MAX; sources[0].len()],
            Operator::Or | Operator::Xor => vec![0; lengths().max().unwrap_or(0)],
        };
        for source in sources {
            let pairs = result.iter_mut().zip(*source);
            match self {
                Operator::And => pairs.for_each(|(byte, other)| *byte &= other),
                Operator::Or => pairs.for_each(|(byte, other)| *byte |= other),
                Operator::Xor | Operator::Not => pairs.for_each(|(byte, other)| *byte ^= other),
            }
        }
        result.resize(lengths().max().unwrap_or(0), 0);
        result
    }
}

/// The range of BITCOUNT and BITPOS. It includes its end, and a negative position counts from the end of the string.
#[derive(Clone, Copy)]
struct Span {
    start: i64,
    end: Option<i64>,
    /// The number of bits per position: 8 for BYTE, and 1 for BIT.
    unit: i64,
}

impl Span {
    /// Parses `[start [end [BYTE | BIT]]]`.
    fn parse(args: &[Bytes]) -> Result<Span, Reply> {
        if args.len() > 3 {
            return Err(syntax_error());
        }
        let start = args.first().map_or(Ok(0), |start| integer(start))?;
        let end = args.get(1).map(|end| integer(end)).transpose()?;
        let unit = match args.get(2).map(word).as_deref() {
            None | Some("byte") => 8,
            Some("bit") => 1,
            Some(_) => return Err(syntax_error()),
        };
        Ok(Span { start, end, unit })
    }

    /// Returns the offsets of the bits that lie in the span, in a string of `len` bytes.
    fn bits(self, len: usize) -> Range<u64> {
        let units = len as i64 * 8 / self.unit;
        let place = |at: i64| if at < 0 { (at + units).max(0) } else { at };
        let (first, last) = (place(self.start), place(self.end.unwrap_or(-1)).min(units - 1));
        if first > last { 0..0 } else { (first * self.unit) as u64..((last + 1) * self.unit) as u64 }
    }
}

/// Splits a range of bits into its first byte, the bytes between, and its last byte, and charges for visiting them. Each piece comes
/// with its position, and with a mask of the bits that belong to the range.
fn pieces<'b>(
    draft: &Draft<'_>,
    bytes: &'b [u8],
    bits: Range<u64>,
) -> Result<impl Iterator<Item = (usize, &'b [u8], u8)>, Reply> {
    let (start, end) = ((bits.start / 8) as usize, bits.end.div_ceil(8) as usize);
    draft.budget.visit((end - start) / VISIT_BYTES)?;
    let (head, tail) = (u8::MAX >> (bits.start % 8), u8::MAX << (end as u64 * 8 - bits.end));
    let pieces = match end - start {
        0 | 1 => vec![(start..end, head & tail)],
        _ => vec![(start..start + 1, head), (start + 1..end - 1, u8::MAX), (end - 1..end, tail)],
    };
    Ok(pieces.into_iter().map(|(range, mask)| (range.start, &bytes[range], mask)))
}

/// Parses an offset in units of `unit` bits. Redis accepts offsets within a string of 512 MiB.
fn bit_offset(text: &[u8], unit: u32) -> Result<u64, Reply> {
    let offset = integer(text).ok().and_then(|steps| u32::try_from(steps).ok()?.checked_mul(unit));
    offset.map(u64::from).ok_or_else(|| Reply::err("bit offset is not an integer or out of range"))
}

fn bit_at(bytes: &[u8], offset: u64) -> bool {
    bytes.get((offset / 8) as usize).is_some_and(|byte| byte & 0x80 >> (offset % 8) != 0)
}

fn set_bit(bytes: &mut [u8], offset: u64, bit: bool) {
    let (byte, mask) = (&mut bytes[(offset / 8) as usize], 0x80 >> (offset % 8));
    *byte = if bit { *byte | mask } else { *byte & !mask };
}

/// Pads the string at the command's key to at least `bits` bits, and lets `patch` change it. That learns whether the string has
/// grown, and returns whether a notification is due.
fn patch_bits(
    draft: &mut Draft<'_>,
    bits: std::ops::Range<u64>,
    patch: impl FnOnce(&mut [u8], bool) -> (Reply, bool),
) -> Reply {
    let (bytes, max) = (bits.end.div_ceil(8), VALUE_BYTES_MAX as u64);
    // The bucket's own limit is checked when the command has run.
    if bytes > max {
        return Reply::Unsupported(format!(
            "the value would have {bytes} bytes, but no bucket allows more than {max}"
        ));
    }
    let span = (bits.start / 8) as usize..bytes as usize;
    let before = draft.current(0).bytes().get(span.clone()).map(<[u8]>::to_vec);
    let patch = |value: &mut [u8]| (patch(value, before.is_none()), before.as_deref() != Some(&value[span]));
    let (reply, notifies) = draft.rewrite(0, |draft| draft.patch(0, bytes as usize, patch));
    if notifies {
        draft.raise(0, Event::Setbit);
    }
    reply
}

fn syntax_error() -> Reply {
    Reply::err("syntax error")
}

#[cfg(test)]
mod tests;

//! BITFIELD and BITFIELD_RO: integers of 1 to 64 bits at any offset of a string.

use super::{bit_at, bit_offset, patch_bits, set_bit, syntax_error};
use crate::action::Action;
use crate::numbers::integer;
use crate::word;
use bytes::Bytes;
use gramme_wire::resp::Reply;
use std::ops::Range;

/// `BITFIELD key [GET type offset | SET type offset value | INCRBY type offset increment | OVERFLOW WRAP|SAT|FAIL]...`.
pub(crate) fn bitfield(args: &[Bytes]) -> Result<Action, Reply> {
    let steps = parse_steps(&args[2..])?;
    let written = steps.iter().filter(|step| step.write.is_some());
    let hull = |one: Range<u64>, other: Range<u64>| one.start.min(other.start)..one.end.max(other.end);
    let Some(bits) = written.map(|step| step.field.bits()).reduce(hull) else { return Ok(get_all(steps)) };
    Ok(Action::change(move |draft| {
        patch_bits(draft, bits.clone(), |bytes, has_grown| {
            let mut notifies = false;
            let run = |step: &Step| {
                let (before, reply) = (step.field.get(bytes), step.run(bytes));
                let has_written = step.write.is_some() && reply != Reply::Null;
                notifies |= has_written && (has_grown || step.field.get(bytes) != before);
                reply
            };
            (Reply::Array(steps.iter().map(run).collect()), notifies)
        })
    }))
}

/// `BITFIELD_RO key [GET type offset]...`.
pub(crate) fn bitfield_ro(args: &[Bytes]) -> Result<Action, Reply> {
    let steps = parse_steps(&args[2..])?;
    if steps.iter().any(|step| step.write.is_some()) {
        return Err(Reply::err("BITFIELD_RO only supports the GET subcommand"));
    }
    Ok(get_all(steps))
}

fn get_all(steps: Vec<Step>) -> Action {
    Action::read_only(move |draft| {
        let bytes = draft.current(0).bytes();
        Reply::Array(steps.iter().map(|step| Reply::Integer(step.field.get(bytes))).collect())
    })
}

fn parse_steps(mut args: &[Bytes]) -> Result<Vec<Step>, Reply> {
    let (mut steps, mut overflow) = (Vec::new(), Overflow::Wrap);
    while let Some((name, rest)) = args.split_first() {
        args = match (&*word(name), rest) {
            ("overflow", [mode, rest @ ..]) => {
                overflow = Overflow::parse(mode)?;
                rest
            }
            ("get", [kind, offset, rest @ ..]) => {
                steps.push(Step { field: Field::parse(kind, offset)?, write: None, overflow });
                rest
            }
            (name @ ("set" | "incrby"), [kind, offset, number, rest @ ..]) => {
                let (field, number) = (Field::parse(kind, offset)?, integer(number)?);
                let write = if name == "set" { Write::Set(number) } else { Write::Add(number) };
                steps.push(Step { field, write: Some(write), overflow });
                rest
            }
            _ => return Err(syntax_error()),
        };
    }
    Ok(steps)
}

/// One GET, SET or INCRBY.
struct Step {
    field: Field,
    write: Option<Write>,
    overflow: Overflow,
}

#[derive(Clone, Copy)]
enum Write {
    Set(i64),
    Add(i64),
}

impl Step {
    /// SET returns the old value, and INCRBY the new one.
    fn run(&self, bytes: &mut [u8]) -> Reply {
        let before = self.field.get(bytes);
        let wanted = match self.write {
            None => return Reply::Integer(before),
            // Redis saturates upwards if the distance to the field's maximum exceeds 64 bits.
            Some(Write::Set(number))
                if matches!(self.overflow, Overflow::Saturate) && self.field.is_far_above(number) =>
            {
                i128::MAX
            }
            Some(Write::Set(number)) if self.field.is_signed => i128::from(number),
            // Redis treats a negative number as a very large unsigned one here.
            Some(Write::Set(number)) => i128::from(number.cast_unsigned()),
            Some(Write::Add(by)) => i128::from(before) + i128::from(by),
        };
        let Some(after) = self.overflow.fit(wanted, self.field.numbers()) else { return Reply::Null };
        self.field.set(bytes, after);
        Reply::Integer(if matches!(self.write, Some(Write::Set(_))) { before } else { after })
    }
}

/// An integer in a string, with its highest bit first.
struct Field {
    offset: u64,
    width: u32,
    is_signed: bool,
}

impl Field {
    /// Parses a type such as `i8` or `u16`, and an offset. An offset that begins with `#` counts in fields.
    fn parse(kind: &[u8], offset: &[u8]) -> Result<Field, Reply> {
        let width = kind.get(1..).and_then(|digits| integer(digits).ok());
        let (is_signed, width) = match (kind.first(), width) {
            (Some(b'i'), Some(width @ 1..=64)) => (true, width as u32),
            (Some(b'u'), Some(width @ 1..=63)) => (false, width as u32),
            _ => {
                return Err(Reply::err(
                    "Invalid bitfield type. Use something like i16 u8. Note that u64 is not supported but i64 is.",
                ));
            }
        };
        let offset = match offset.strip_prefix(b"#") {
            Some(index) => bit_offset(index, width)?,
            None => bit_offset(offset, 1)?,
        };
        Ok(Field { offset, width, is_signed })
    }

    fn bits(&self) -> Range<u64> {
        self.offset..self.offset + u64::from(self.width)
    }

    /// Returns the numbers that the field can hold.
    fn numbers(&self) -> Range<i128> {
        let count = 1 << self.width;
        if self.is_signed { -count / 2..count / 2 } else { 0..count }
    }

    fn is_far_above(&self, number: i64) -> bool {
        self.width < 64 && i64::try_from(self.numbers().end - 1 - i128::from(number)).is_err()
    }

    fn get(&self, bytes: &[u8]) -> i64 {
        let sign = if self.is_signed && bit_at(bytes, self.offset) { -1 } else { 0 };
        self.bits().fold(sign, |number, offset| number << 1 | i64::from(bit_at(bytes, offset)))
    }

    fn set(&self, bytes: &mut [u8], number: i64) {
        for (shift, offset) in self.bits().rev().enumerate() {
            set_bit(bytes, offset, number >> shift & 1 == 1);
        }
    }
}

/// How to handle a number that does not fit into its field.
#[derive(Clone, Copy)]
enum Overflow {
    Wrap,
    Saturate,
    Fail,
}

impl Overflow {
    fn parse(mode: &Bytes) -> Result<Overflow, Reply> {
        match &*word(mode) {
            "wrap" => Ok(Overflow::Wrap),
            "sat" => Ok(Overflow::Saturate),
            "fail" => Ok(Overflow::Fail),
            _ => Err(Reply::err("Invalid OVERFLOW type specified")),
        }
    }

    fn fit(self, number: i128, numbers: Range<i128>) -> Option<i64> {
        let fitting = match self {
            Overflow::Wrap => {
                numbers.start + (number - numbers.start).rem_euclid(numbers.end - numbers.start)
            }
            Overflow::Saturate => number.clamp(numbers.start, numbers.end - 1),
            Overflow::Fail => number,
        };
        numbers.contains(&fitting).then_some(fitting as i64)
    }
}

//! `struct`: packs numbers and strings into bytes according to a format, with C's sizes on a 64-bit little-endian machine.

use super::RESULTS_MAX;
use crate::script::native::{self, Arguments, define, to_number, truncate};
use crate::script::watchdog::{Output, Steps};
use mlua::{Lua, LuaString, MultiValue, Table, Value};

pub(super) fn library(lua: &Lua) -> mlua::Result<Table> {
    let library = lua.create_table()?;
    define(lua, &library, "pack", pack)?;
    define(lua, &library, "unpack", unpack)?;
    define(lua, &library, "size", size)?;
    Ok(library)
}

#[derive(Clone, Copy, PartialEq)]
enum Kind {
    Signed,
    Unsigned,
    Float,
    Double,
    Padding,
    /// A fixed-length string. Length 0 means the argument's length when packing, and the preceding number when unpacking.
    Chars,
    ZeroTerminated,
}

struct Field {
    kind: Kind,
    size: usize,
    /// The bytes before the field that align it.
    padding: usize,
}

/// Reads a format field by field.
struct Format<'a> {
    args: &'a Arguments<'a>,
    rest: &'a [u8],
    is_big_endian: bool,
    alignment_max: usize,
    steps: Steps<'a>,
}

impl<'a> Format<'a> {
    fn new(args: &'a Arguments<'a>, format: &'a [u8]) -> Format<'a> {
        let rest = &format[..memchr::memchr(0, format).unwrap_or(format.len())];
        Format { args, rest, is_big_endian: false, alignment_max: 1, steps: Steps::new(args.lua) }
    }

    /// Returns the next field, which would begin at `offset` without alignment.
    fn next(&mut self, offset: usize) -> mlua::Result<Option<Field>> {
        while let Some(&option) = self.rest.split_off_first() {
            self.steps.count_value()?;
            let integer = if option.is_ascii_lowercase() { Kind::Signed } else { Kind::Unsigned };
            let (kind, size) = match option {
                b'b' | b'B' => (integer, 1),
                b'h' | b'H' => (integer, 2),
                b'l' | b'L' | b'T' => (integer, 8),
                b'i' | b'I' => match self.number_or(4)? {
                    size @ ..=INTEGER_BYTES_MAX => (integer, size),
                    size => {
                        return Err(self.error(format!(
                            "integral size {size} is larger than limit of {INTEGER_BYTES_MAX}"
                        )));
                    }
                },
                b'f' => (Kind::Float, 4),
                b'd' => (Kind::Double, 8),
                b'x' => (Kind::Padding, 1),
                b'c' => (Kind::Chars, self.number_or(1)?),
                b's' => (Kind::ZeroTerminated, 0),
                _ => {
                    self.apply(option)?;
                    continue;
                }
            };
            let mask = if kind == Kind::Chars { 0 } else { size.clamp(1, self.alignment_max) - 1 };
            return Ok(Some(Field { kind, size, padding: (mask + 1 - (offset & mask)) & mask }));
        }
        Ok(None)
    }

    /// Applies an option that is not a field.
    fn apply(&mut self, option: u8) -> mlua::Result<()> {
        match option {
            b' ' => {}
            b'<' | b'>' => self.is_big_endian = option == b'>',
            b'!' => match self.number_or(8)? {
                alignment if alignment.is_power_of_two() => self.alignment_max = alignment,
                alignment => return Err(self.error(format!("alignment {alignment} is not a power of 2"))),
            },
            _ => {
                return Err(self.args.invalid(1, format_args!("invalid format option '{}'", option as char)));
            }
        }
        Ok(())
    }

    fn number_or(&mut self, default: usize) -> mlua::Result<usize> {
        let (digits, rest) = self.rest.split_at(self.rest.iter().take_while(|c| c.is_ascii_digit()).count());
        self.rest = rest;
        self.steps.count(digits.len())?;
        let append = |number: i32, digit: &u8| number.checked_mul(10)?.checked_add(i32::from(digit - b'0'));
        let number = digits.iter().try_fold(0, append).ok_or_else(|| self.error("integral size overflow"))?;
        Ok(if digits.is_empty() { default } else { number as usize })
    }

    /// Converts a number's bytes between the format's byte order and little-endian, zero-padded or truncated to `size`.
    fn reorder(&self, bytes: &[u8], size: usize) -> [u8; INTEGER_BYTES_MAX] {
        let mut ordered = [0; INTEGER_BYTES_MAX];
        ordered[..bytes.len()].copy_from_slice(bytes);
        if self.is_big_endian {
            ordered[..size].reverse();
        }
        ordered
    }

    fn error(&self, message: impl std::fmt::Display) -> mlua::Error {
        native::error(self.args.lua, message)
    }
}

fn pack(args: &Arguments<'_>) -> mlua::Result<LuaString> {
    let text = args.string(1)?.as_bytes();
    let (mut format, mut output, mut position) = (Format::new(args, &text), Output::new(args.lua), 1);
    while let Some(Field { kind, size, padding }) = format.next(output.len())? {
        output.write(&[0; INTEGER_BYTES_MAX][..padding])?;
        if kind == Kind::Padding {
            output.write(&[0])?;
            continue;
        }
        position += 1;
        let is_string = matches!(kind, Kind::Chars | Kind::ZeroTerminated);
        if position > args.count() {
            let expected = if is_string { "string" } else { "number" };
            return Err(args.invalid(position, format_args!("{expected} expected, got nil")));
        }
        if is_string {
            let string = args.string(position)?.as_bytes();
            let part = if size == 0 { Some(&string[..]) } else { string.get(..size) };
            output.write(part.ok_or_else(|| args.invalid(position + 1, "string too short"))?)?;
            output.write(if kind == Kind::ZeroTerminated { &[0] } else { &[] })?;
            continue;
        }
        let bits = match (kind, args.number(position)?) {
            (Kind::Float, number) => u64::from((number as f32).to_bits()),
            (Kind::Double, number) => number.to_bits(),
            (_, number) if number >= u64::MAX as f64 => 0,
            (_, number) if number >= 0.0 => number as u64,
            (_, number) => truncate(number) as u64,
        };
        output.write(&format.reorder(&bits.to_le_bytes(), size)[..size])?;
    }
    output.into_string()
}

/// Returns the values, and then the position after them.
fn unpack(args: &Arguments<'_>) -> mlua::Result<MultiValue> {
    let (lua, text, data) = (args.lua, args.string(1)?.as_bytes(), args.string(2)?.as_bytes());
    let start = (args.integer_or(3, 1)? as usize).checked_sub(1);
    let mut offset = start.ok_or_else(|| args.invalid(3, "offset must be 1 or greater"))?;
    let (mut format, mut values) = (Format::new(args, &text), MultiValue::new());
    let bytes_at = |offset: usize, size: usize| {
        let bytes = data.get(offset..).and_then(|rest| rest.get(..size));
        bytes.ok_or_else(|| args.invalid(2, "data string too short"))
    };
    if !text.is_empty() {
        bytes_at(offset, 0)?;
    }
    while let Some(Field { kind, mut size, padding }) = format.next(offset)? {
        offset = offset.saturating_add(padding);
        let bytes = bytes_at(offset, size)?;
        if values.len() == RESULTS_MAX {
            return Err(format.error("stack overflow (too many results)"));
        }
        let value = match kind {
            Kind::Padding => None,
            Kind::Chars => {
                if size == 0 {
                    let before = to_number(lua, &values.pop_back().unwrap_or_default())?;
                    size = truncate(before.ok_or_else(|| format.error("format 'c0' needs a previous size"))?)
                        as usize;
                }
                Some(Value::String(lua.create_string(bytes_at(offset, size)?)?))
            }
            Kind::ZeroTerminated => {
                let length = memchr::memchr(0, &data[offset..]);
                size = length.ok_or_else(|| format.error("unfinished string in data"))? + 1;
                Some(Value::String(lua.create_string(bytes_at(offset, size - 1)?)?))
            }
            _ => Some(Value::Number(number(kind, size, &format.reorder(bytes, size)))),
        };
        values.extend(value);
        offset += size;
    }
    values.push_back(Value::Integer(offset.wrapping_add(1) as i64));
    Ok(values)
}

/// Reads a little-endian number, ignoring bytes beyond the eighth.
fn number(kind: Kind, size: usize, bytes: &[u8; INTEGER_BYTES_MAX]) -> f64 {
    let bits = u64::from_le_bytes(std::array::from_fn(|at| bytes[at]));
    let unused = 64 - 8 * size.clamp(1, 8);
    match kind {
        Kind::Float => f32::from_bits(bits as u32).into(),
        Kind::Double => f64::from_bits(bits),
        Kind::Signed => ((bits as i64) << unused >> unused) as f64,
        _ => bits as f64,
    }
}

fn size(args: &Arguments<'_>) -> mlua::Result<usize> {
    let text = args.string(1)?.as_bytes();
    let (mut format, mut total) = (Format::new(args, &text), 0);
    while let Some(Field { kind, size, padding }) = format.next(total)? {
        match (kind, size) {
            (Kind::ZeroTerminated, _) => return Err(args.invalid(1, "option 's' has no fixed size")),
            (Kind::Chars, 0) => return Err(args.invalid(1, "option 'c0' has no fixed size")),
            _ => total += padding + size,
        }
    }
    Ok(total)
}

const INTEGER_BYTES_MAX: usize = 32;

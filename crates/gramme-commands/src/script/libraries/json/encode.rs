//! `cjson.encode`.

use super::{Settings, Switch};
use crate::script::libraries::NESTING_MAX;
use crate::script::native::{self, type_name};
use crate::script::watchdog::Output;
use mlua::{Function, Lua, LuaString, Table, Value};

/// A table that is being written.
enum Open {
    Array { table: Table, written: usize, length: usize },
    Object { table: Table, last_key: Value },
}

struct Encoder<'a> {
    lua: &'a Lua,
    settings: Settings,
    /// Lua's `next` function. mlua's iterators borrow their table, so they cannot be kept on the stack of open tables.
    next: &'a Function,
    output: Output<'a>,
}

pub(super) fn encode(
    lua: &Lua,
    settings: Settings,
    next: &Function,
    value: Value,
) -> mlua::Result<LuaString> {
    let mut encoder = Encoder { lua, settings, next, output: Output::new(lua) };
    let mut open = Vec::from_iter(encoder.begin(value, 1)?);
    while let Some(table) = open.last_mut() {
        match encoder.next_element(table)? {
            Some(element) => open.extend(encoder.begin(element, open.len() + 1)?),
            None => drop(open.pop()),
        }
    }
    encoder.output.into_string()
}

impl Encoder<'_> {
    /// Writes a scalar, or the opening bracket of a table.
    fn begin(&mut self, value: Value, depth: usize) -> mlua::Result<Option<Open>> {
        self.output.steps.count_value()?;
        match value {
            Value::Table(table) => return self.open(table, depth).map(Some),
            Value::String(text) => self.string(&text.as_bytes())?,
            Value::Integer(number) => self.number(number as f64)?,
            Value::Number(number) => self.number(number)?,
            Value::Boolean(is_true) => self.output.write(if is_true { b"true" } else { b"false" })?,
            other if other.is_nil() || other.is_null() => self.output.write(b"null")?,
            other => return Err(self.cannot_serialise(type_name(&other), "type not supported")),
        }
        Ok(None)
    }

    fn open(&mut self, table: Table, depth: usize) -> mlua::Result<Open> {
        if depth > self.settings.encode_depth_max.min(NESTING_MAX) {
            return Err(native::error(self.lua, format!("Cannot serialise, excessive nesting ({depth})")));
        }
        match self.array_length(&table)? {
            0 => self.output.write(b"{").map(|()| Open::Object { table, last_key: Value::Nil }),
            length => self.output.write(b"[").map(|()| Open::Array { table, written: 0, length }),
        }
    }

    /// Returns the last index of an array, and 0 for an object. An empty table is an object.
    fn array_length(&mut self, table: &Table) -> mlua::Result<usize> {
        let (mut count, mut length) = (0, 0);
        for pair in table.pairs::<Value, bool>() {
            self.output.steps.count_value()?;
            // A larger key overflows in Redis, which then writes an object. Tables keyed by milliseconds rely on that.
            let Value::Integer(index @ 1..=0x7fff_ffff) = pair?.0 else { return Ok(0) };
            (count, length) = (count + 1, length.max(index as usize));
        }
        let Settings { sparse_ratio, sparse_safe, converts_sparse, .. } = self.settings;
        match sparse_ratio > 0 && length > sparse_safe.max(count * sparse_ratio) {
            false => Ok(length),
            true if converts_sparse == Switch::On => Ok(0),
            true => Err(self.cannot_serialise("table", "excessively sparse array")),
        }
    }

    /// Writes what comes before the next element of a table, and returns the element. At the end it writes the closing bracket.
    fn next_element(&mut self, open: &mut Open) -> mlua::Result<Option<Value>> {
        match open {
            Open::Array { written, length, .. } if written == length => {
                self.output.write(b"]").map(|()| None)
            }
            Open::Array { table, written, .. } => {
                self.output.write(if *written > 0 { b"," } else { b"" })?;
                *written += 1;
                table.raw_get(*written).map(Some)
            }
            Open::Object { table, last_key } => {
                let (key, value): (Value, Value) = self.next.call((&*table, &*last_key))?;
                if key.is_nil() {
                    return self.output.write(b"}").map(|()| None);
                }
                self.output.write(if last_key.is_nil() { b"" } else { b"," })?;
                self.key(&key)?;
                *last_key = key;
                Ok(Some(value))
            }
        }
    }

    fn key(&mut self, key: &Value) -> mlua::Result<()> {
        let number = match key {
            Value::String(text) => {
                return self.string(&text.as_bytes()).and_then(|()| self.output.write(b":"));
            }
            Value::Integer(number) => *number as f64,
            Value::Number(number) => *number,
            other => {
                return Err(self.cannot_serialise(type_name(other), "table key must be a number or string"));
            }
        };
        self.output.write(b"\"")?;
        self.number(number)?;
        self.output.write(b"\":")
    }

    fn string(&mut self, mut text: &[u8]) -> mlua::Result<()> {
        self.output.write(b"\"")?;
        while let Some(at) = text.iter().position(|byte| matches!(byte, ..b' ' | b'"' | b'/' | b'\\' | 0x7f))
        {
            self.output.write(&text[..at])?;
            match text[at] {
                0x08 => self.output.write(b"\\b")?,
                b'\t' => self.output.write(b"\\t")?,
                b'\n' => self.output.write(b"\\n")?,
                0x0c => self.output.write(b"\\f")?,
                b'\r' => self.output.write(b"\\r")?,
                byte @ (b'"' | b'/' | b'\\') => self.output.write(&[b'\\', byte])?,
                byte => self.output.write(format!("\\u{byte:04x}").as_bytes())?,
            }
            text = &text[at + 1..];
        }
        self.output.write(text)?;
        self.output.write(b"\"")
    }

    fn number(&mut self, number: f64) -> mlua::Result<()> {
        match self.settings.encodes_invalid_numbers {
            _ if number.is_finite() => {
                self.output.write(format_general(number, self.settings.precision).as_bytes())
            }
            Switch::Off => Err(self.cannot_serialise("number", "must not be NaN or Inf")),
            Switch::Null => self.output.write(b"null"),
            Switch::On => self.output.write(number.to_string().to_lowercase().as_bytes()),
        }
    }

    fn cannot_serialise(&self, type_name: &str, reason: &str) -> mlua::Error {
        native::error(self.lua, format_args!("Cannot serialise {type_name}: {reason}"))
    }
}

/// Formats a finite number as C's `%.*g` does.
fn format_general(number: f64, precision: usize) -> String {
    let integer = number as i64;
    if (integer as f64).to_bits() == number.to_bits() && integer.unsigned_abs() < 10_u64.pow(precision as u32)
    {
        return integer.to_string();
    }
    let trimmed = |digits: &str| match digits.contains('.') {
        true => digits.trim_end_matches('0').trim_end_matches('.').to_owned(),
        false => digits.to_owned(),
    };
    let scientific = format!("{number:.*e}", precision - 1);
    let (mantissa, exponent) = scientific.split_once('e').expect("the format has an exponent");
    match exponent.parse::<i32>().expect("the exponent is an integer") {
        exponent if (-4..precision as i32).contains(&exponent) => {
            trimmed(&format!("{number:.*}", (precision as i32 - 1 - exponent) as usize))
        }
        exponent => format!("{}e{exponent:+03}", trimmed(mantissa)),
    }
}

//! Replaces the `string` functions whose C versions can take more than linear time. Parts of `gmatch` and `gsub` are in `library.lua`.

use super::pattern::{Capture, Matcher};
use crate::script::native::{Arguments, define};
use crate::script::watchdog::{self, Abort, Output, Steps};
use mlua::{Lua, LuaString, MultiValue, Table, Value};
use std::ops::Range;

pub(super) fn library(lua: &Lua) -> mlua::Result<Table> {
    let library = lua.create_table()?;
    define(lua, &library, "find", find)?;
    define(lua, &library, "match", first_match)?;
    define(lua, &library, "next_match", next_match)?;
    define(lua, &library, "gsub", substitute)?;
    define(lua, &library, "rep", repeat)?;
    define(lua, &library, "text_and_pattern", |args| Ok((args.string(1)?, args.string(2)?)))?;
    Ok(library)
}

fn find(args: &Arguments<'_>) -> mlua::Result<MultiValue> {
    let (lua, text, pattern) = (args.lua, args.string(1)?.as_bytes(), args.string(2)?.as_bytes());
    let start = start_offset(args, text.len())?;
    let is_special =
        |byte: &u8| matches!(byte, b'^' | b'$' | b'*' | b'+' | b'?' | b'.' | b'(' | b'[' | b'%' | b'-');
    let is_plain = !matches!(args.value(4), Value::Nil | Value::Boolean(false))
        || !pattern.iter().take_while(|byte| **byte != 0).any(is_special);
    let mut values = MultiValue::new();
    let found = if is_plain {
        let offset = memchr::memmem::find(&text[start..], &pattern);
        Steps::new(lua).count_bytes(offset.unwrap_or(text.len() - start) + pattern.len())?;
        offset.map(|offset| start + offset..start + offset + pattern.len())
    } else {
        let mut matcher = Matcher::new(lua, &text, &pattern, true);
        let found = matcher.find(start)?;
        if let Some(found) = found.as_ref().filter(|_| matcher.capture_count() > 0) {
            values = captures(lua, &matcher, &text, found)?;
        }
        found
    };
    Ok(found.map_or_else(no_match, |found| with_positions(&found, values)))
}

fn first_match(args: &Arguments<'_>) -> mlua::Result<MultiValue> {
    let (text, pattern) = (args.string(1)?.as_bytes(), args.string(2)?.as_bytes());
    let mut matcher = Matcher::new(args.lua, &text, &pattern, true);
    let found = matcher.find(start_offset(args, text.len())?)?;
    found.map_or_else(|| Ok(no_match()), |found| captures(args.lua, &matcher, &text, &found))
}

/// Finds the next match, given a text, a pattern, an offset, and whether `^` is an anchor. Returns the first and last positions of the
/// match, followed by what `string.match` would return.
fn next_match(args: &Arguments<'_>) -> mlua::Result<MultiValue> {
    let (text, pattern) = (args.string(1)?.as_bytes(), args.string(2)?.as_bytes());
    let mut matcher = Matcher::new(args.lua, &text, &pattern, *args.value(4) == Value::Boolean(true));
    let Some(found) = matcher.find(args.integer(3)? as usize)? else { return Ok(no_match()) };
    Ok(with_positions(&found, captures(args.lua, &matcher, &text, &found)?))
}

/// `string.gsub` with a string as the replacement.
fn substitute(args: &Arguments<'_>) -> mlua::Result<(LuaString, i32)> {
    let (text, pattern) = (args.string(1)?.as_bytes(), args.string(2)?.as_bytes());
    let count_max = args.integer_or(4, i32::MAX.into())? as i32;
    let replacement =
        args.string(3).map_err(|_| args.invalid(3, "string/function/table expected"))?.as_bytes();
    let (mut matcher, mut output) = (Matcher::new(args.lua, &text, &pattern, true), Output::new(args.lua));
    let count_max = if matcher.is_anchored { count_max.min(1) } else { count_max };
    let (mut copied, mut from, mut count) = (0, 0, 0);
    while count < count_max
        && let Some(found) = matcher.find(from)?
    {
        output.write(&text[copied..found.start])?;
        write_replacement(&mut output, &replacement, &matcher, &text, &found)?;
        (copied, from, count) = (found.end, found.end.max(found.start + 1), count + 1);
    }
    output.write(&text[copied..])?;
    Ok((output.into_string()?, count))
}

/// In a replacement, `%0` stands for the match, and `%1` to `%9` for its captures.
fn write_replacement(
    output: &mut Output<'_>,
    mut replacement: &[u8],
    matcher: &Matcher<'_>,
    text: &[u8],
    found: &Range<usize>,
) -> mlua::Result<()> {
    while let Some(at) = memchr::memchr(b'%', replacement) {
        output.write(&replacement[..at])?;
        // After a final `%`, Lua reads the zero byte that ends its strings.
        match *replacement.get(at + 1).unwrap_or(&0) {
            b'0' => output.write(&text[found.clone()])?,
            digit @ b'1'..=b'9' => match matcher.capture(usize::from(digit - b'1'), found)? {
                Capture::Text(range) => output.write(&text[range])?,
                Capture::Position(offset) => output.write((offset + 1).to_string().as_bytes())?,
            },
            other => output.write(&[other])?,
        }
        replacement = replacement.get(at + 2..).unwrap_or_default();
    }
    output.write(replacement)
}

/// Replaces Lua's `string.rep`, which copies byte by byte, and runs its whole loop even for an empty string.
fn repeat(args: &Arguments<'_>) -> mlua::Result<LuaString> {
    let (text, times) = (args.string(1)?.as_bytes(), args.integer(2)?.max(0) as usize);
    if text.len().saturating_mul(times) > watchdog::memory_bytes() {
        return Err(Abort::Memory.raise());
    }
    let repeated = args.lua.create_string(text.repeat(if text.is_empty() { 0 } else { times }))?;
    watchdog::check(args.lua).map(|()| repeated)
}

/// Returns the offset at which a search begins. The third argument counts from 1, or from the end if it is negative.
fn start_offset(args: &Arguments<'_>, length: usize) -> mlua::Result<usize> {
    let (position, length) = (args.integer_or(3, 1)?, length as i64);
    Ok(if position < 0 { length + position } else { position - 1 }.clamp(0, length) as usize)
}

/// Returns the captures of a match, or the match itself if the pattern has none.
fn captures(lua: &Lua, matcher: &Matcher<'_>, text: &[u8], found: &Range<usize>) -> mlua::Result<MultiValue> {
    let value = |index| match matcher.capture(index, found)? {
        Capture::Text(range) => lua.create_string(&text[range]).map(Value::String),
        Capture::Position(offset) => Ok(Value::Integer(offset as i64 + 1)),
    };
    (0..matcher.capture_count().max(1)).map(value).collect()
}

fn with_positions(found: &Range<usize>, mut captures: MultiValue) -> MultiValue {
    captures.push_front(Value::Integer(found.end as i64));
    captures.push_front(Value::Integer(found.start as i64 + 1));
    captures
}

fn no_match() -> MultiValue {
    MultiValue::from_iter([Value::Nil])
}

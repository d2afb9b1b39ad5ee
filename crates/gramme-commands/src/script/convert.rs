//! Converts between Lua values and the arguments and replies of commands, within the limits of the script.
//!
//! A Lua table can hold one large string many times, or contain itself. Its copy would then be far larger than the Lua heap.

use super::watchdog::{self, Abort};
use bytes::Bytes;
use gramme_core::limits::{REPLY_ELEMENT_BYTES, SCRIPT_MEMORY_BYTES_MAX};
use gramme_wire::resp::Reply;
use gramme_wire::resp::double_text;
use mlua::{Lua, LuaString, MultiValue, Table, Value};

/// One conversion. It counts what it copies out of Lua, and checks the clock as it goes.
pub(super) struct Conversion<'l> {
    lua: &'l Lua,
    elements: usize,
    bytes: usize,
}

impl<'l> Conversion<'l> {
    pub(super) fn new(lua: &'l Lua) -> Conversion<'l> {
        Conversion { lua, elements: 0, bytes: 0 }
    }

    /// Returns the arguments of `redis.call` as the command gets them; `None` if one is neither a string nor a number.
    pub(super) fn arguments(&mut self, values: &MultiValue) -> mlua::Result<Option<Vec<Bytes>>> {
        let argument = |value: &Value| match value {
            Value::String(text) => self.copy(text).map(Some),
            Value::Integer(number) => Ok(Some(number.to_string().into())),
            Value::Number(number) => Ok(Some(number.to_string().into())),
            _ => Ok(None),
        };
        values.iter().map(argument).collect()
    }

    /// Returns KEYS or ARGV.
    pub(super) fn strings(&mut self, strings: &[Bytes]) -> mlua::Result<Value> {
        self.sequence(strings.iter().cloned().map(Reply::Value))
    }

    /// Returns the reply of a command as scripts see it.
    pub(super) fn lua_value(&mut self, reply: Reply) -> mlua::Result<Value> {
        let lua = self.lua;
        let tagged = |field: &str, text: &str| lua.create_table_from([(field, text)]).map(Value::Table);
        match reply {
            Reply::Ok => tagged("ok", "OK"),
            Reply::Simple(text) => tagged("ok", text),
            Reply::Error(text) => tagged("err", &text),
            Reply::Null | Reply::NoArray => Ok(Value::Boolean(false)),
            Reply::Integer(number) => Ok(Value::Number(number as f64)),
            Reply::Boolean(is_true) => Ok(Value::Number(f64::from(is_true))),
            Reply::Double(number) => lua.create_string(double_text(number)).map(Value::String),
            Reply::Value(value) => lua.create_string(&value).map(Value::String),
            Reply::Text(text) | Reply::Verbatim(text) => lua.create_string(text).map(Value::String),
            Reply::Array(all) | Reply::Set(all) => self.sequence(all.into_iter()),
            Reply::ByKey(pairs) => {
                self.sequence(pairs.into_iter().map(|(key, found)| Reply::Array(vec![key, found])))
            }
            Reply::Map(pairs) | Reply::Pairs(pairs) => {
                self.sequence(pairs.into_iter().flat_map(|(name, value)| [name, value]))
            }
            _ => Err(unsupported("the reply of a command cannot be passed to scripts")),
        }
    }

    /// Fills a table one element at a time, since mlua can hold only 8,000 values outside of tables.
    fn sequence(&mut self, replies: impl Iterator<Item = Reply>) -> mlua::Result<Value> {
        let table = self.lua.create_table_with_capacity(replies.size_hint().0, 0)?;
        for (at, reply) in replies.enumerate() {
            self.count_element()?;
            table.raw_seti(at + 1, self.lua_value(reply)?)?;
        }
        Ok(Value::Table(table))
    }

    /// Returns what a script has returned as the reply for its client. Redis truncates numbers and ends arrays at the first nil.
    pub(super) fn reply(&mut self, value: Value, depth: usize) -> mlua::Result<Reply> {
        self.count_element()?;
        self.count_bytes(REPLY_ELEMENT_BYTES)?;
        Ok(match value {
            Value::Boolean(true) => Reply::Integer(1),
            Value::Integer(number) => Reply::Integer(number),
            Value::Number(number) => Reply::Integer(number as i64),
            Value::String(text) => Reply::Value(self.copy(&text)?),
            Value::Table(_) if depth == DEPTH_MAX => {
                return Err(unsupported(format!("its reply has more than {DEPTH_MAX} levels of tables")));
            }
            Value::Table(table) => self.table_reply(&table, depth + 1)?,
            Value::Error(why) => return Err(*why),
            _ => Reply::Null,
        })
    }

    fn table_reply(&mut self, table: &Table, depth: usize) -> mlua::Result<Reply> {
        if let Some(reply) = self.typed_reply(table, depth)? {
            return Ok(reply);
        }
        let mut all = Vec::new();
        loop {
            match table.raw_get(all.len() + 1)? {
                Value::Nil => return Ok(Reply::Array(all)),
                value => all.push(self.reply(value, depth)?),
            }
        }
    }

    /// Returns the reply for a table that names its type, such as `{ok = "FINE"}` or `{double = 3.5}`.
    fn typed_reply(&mut self, table: &Table, depth: usize) -> mlua::Result<Option<Reply>> {
        for field in ["err", "ok", "double", "big_number", "verbatim_string", "map", "set"] {
            return Ok(Some(match (field, table.raw_get(field)?) {
                ("err", Value::String(text)) => Reply::Error(self.text(&text)?),
                ("ok", Value::String(text)) if text == "OK" => Reply::Ok,
                ("ok", Value::String(text)) => Reply::Status(self.text(&text)?),
                ("double", Value::Integer(number)) => Reply::Double(number as f64),
                ("double", Value::Number(number)) => Reply::Double(number),
                ("big_number", Value::String(_)) | ("verbatim_string", Value::Table(_)) => {
                    return Err(unsupported(format!("Gramme does not support replies of the type {field}")));
                }
                ("map", Value::Table(map)) => {
                    let mut pairs = Vec::new();
                    map.for_each(|name, value| {
                        pairs.push((self.reply(name, depth)?, self.reply(value, depth)?));
                        Ok(())
                    })?;
                    Reply::Map(pairs)
                }
                ("set", Value::Table(set)) => {
                    let mut members = Vec::new();
                    set.for_each(|name, _: Value| self.reply(name, depth).map(|name| members.push(name)))?;
                    Reply::Set(members)
                }
                _ => continue,
            }));
        }
        Ok(None)
    }

    fn text(&mut self, text: &LuaString) -> mlua::Result<String> {
        Ok(String::from_utf8_lossy(&self.copy(text)?).into_owned())
    }

    fn copy(&mut self, text: &LuaString) -> mlua::Result<Bytes> {
        let bytes = text.as_bytes();
        self.count_bytes(bytes.len())?;
        Ok(Bytes::copy_from_slice(&bytes))
    }

    fn count_bytes(&mut self, bytes: usize) -> mlua::Result<()> {
        self.bytes += bytes;
        if self.bytes > SCRIPT_MEMORY_BYTES_MAX { Err(Abort::Memory.raise()) } else { Ok(()) }
    }

    fn count_element(&mut self) -> mlua::Result<()> {
        self.elements += 1;
        if self.elements.is_multiple_of(ELEMENTS_PER_CHECK) { watchdog::check(self.lua) } else { Ok(()) }
    }
}

fn unsupported(why: impl Into<String>) -> mlua::Error {
    Abort::Unsupported(why.into()).raise()
}

const DEPTH_MAX: usize = 64;
const ELEMENTS_PER_CHECK: usize = 64;

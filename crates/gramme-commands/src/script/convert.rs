//! Converts between Lua values and the arguments and replies of commands, within the limits of the script.
//!
//! A Lua table can refer to one large string many times, or contain itself. Without limits, a copy of it could be far larger than the Lua
//! heap.

use super::watchdog::{self, Abort, Steps};
use bytes::Bytes;
use gramme_core::limits::REPLY_ELEMENT_BYTES;
use gramme_wire::resp::{Reply, Version, double_text};
use mlua::{IntoLua, Lua, LuaString, MultiValue, Table, Value};

/// The state of one conversion. It counts the bytes that it copies out of Lua, and checks the time limit as it goes.
pub(super) struct Conversion<'l> {
    lua: &'l Lua,
    /// The protocol that the script has chosen with `redis.setresp`.
    version: Version,
    steps: Steps<'l>,
    bytes: usize,
}

impl<'l> Conversion<'l> {
    pub(super) fn new(lua: &'l Lua, version: Version) -> Conversion<'l> {
        Conversion { lua, version, steps: Steps::new(lua), bytes: 0 }
    }

    /// Returns the arguments of `redis.call` as the command gets them; `None` if one is neither a string nor a number.
    pub(super) fn arguments(&mut self, values: &MultiValue) -> mlua::Result<Option<Vec<Bytes>>> {
        let argument = |value: &Value| match value {
            Value::String(text) => self.copy(text).map(Some),
            Value::Integer(number) => Ok(Some(double_text(*number as f64).into())),
            Value::Number(number) => Ok(Some(double_text(*number).into())),
            _ => Ok(None),
        };
        values.iter().map(argument).collect()
    }

    /// Builds the KEYS or ARGV table.
    pub(super) fn strings(&mut self, strings: &[Bytes]) -> mlua::Result<Value> {
        self.sequence(strings.iter().cloned().map(Reply::Value))
    }

    /// Returns the reply of a command as scripts see it.
    pub(super) fn lua_value(&mut self, reply: Reply) -> mlua::Result<Value> {
        match reply {
            Reply::Ok => self.tagged("ok", "OK"),
            Reply::Simple(text) => self.tagged("ok", text),
            Reply::Status(text) => self.tagged("ok", text),
            Reply::Error(text) => self.tagged("err", text),
            Reply::Counted(_, reply) => self.lua_value(*reply),
            reply if self.version == Version::Resp3 => self.resp3_value(reply),
            reply => self.resp2_value(reply),
        }
    }

    fn resp3_value(&mut self, reply: Reply) -> mlua::Result<Value> {
        match reply {
            Reply::Null | Reply::NoArray => Ok(Value::Nil),
            Reply::Boolean(is_true) => Ok(Value::Boolean(is_true)),
            Reply::Double(number) => self.tagged("double", number),
            Reply::Verbatim(text) => self.tagged(
                "verbatim_string",
                self.lua.create_table_from([("string", &*text), ("format", "txt")])?,
            ),
            Reply::Pairs(pairs) => {
                self.sequence(pairs.into_iter().map(|(one, other)| Reply::Array(vec![one, other])))
            }
            Reply::Map(pairs) | Reply::ByKey(pairs) => self.keyed("map", pairs.into_iter()),
            Reply::Set(all) => {
                self.keyed("set", all.into_iter().map(|member| (member, Reply::Boolean(true))))
            }
            other => self.resp2_value(other),
        }
    }

    fn resp2_value(&mut self, reply: Reply) -> mlua::Result<Value> {
        let lua = self.lua;
        match reply {
            Reply::Null | Reply::NoArray => Ok(Value::Boolean(false)),
            Reply::Integer(number) => Ok(Value::Number(number as f64)),
            Reply::Boolean(is_true) => Ok(Value::Number(f64::from(is_true))),
            Reply::Double(number) => lua.create_string(double_text(number)).map(Value::String),
            Reply::Value(value) => lua.create_string(&value).map(Value::String),
            Reply::Text(text) | Reply::Verbatim(text) => lua.create_string(text).map(Value::String),
            Reply::Array(all) | Reply::Set(all) => self.sequence(all.into_iter()),
            Reply::ByKey(pairs) => {
                self.sequence(pairs.into_iter().map(|(key, value)| Reply::Array(vec![key, value])))
            }
            Reply::Map(pairs) | Reply::Pairs(pairs) => {
                self.sequence(pairs.into_iter().flat_map(|(name, value)| [name, value]))
            }
            _ => Err(unsupported("the reply of a command cannot be passed to scripts")),
        }
    }

    /// Returns a table with a single field, whose name gives the value's type, such as `{ok = "OK"}`.
    fn tagged(&self, field: &str, value: impl IntoLua) -> mlua::Result<Value> {
        self.lua.create_table_from([(field, value)]).map(Value::Table)
    }

    fn keyed(&mut self, field: &str, pairs: impl Iterator<Item = (Reply, Reply)>) -> mlua::Result<Value> {
        let table = self.lua.create_table()?;
        for (key, value) in pairs {
            self.steps.count_value()?;
            table.raw_set(self.lua_value(key)?, self.lua_value(value)?)?;
        }
        self.tagged(field, table)
    }

    /// Fills a table one element at a time, since mlua can hold only 8,000 values outside of tables.
    fn sequence(&mut self, replies: impl Iterator<Item = Reply>) -> mlua::Result<Value> {
        let table = self.lua.create_table_with_capacity(replies.size_hint().0, 0)?;
        for (at, reply) in replies.enumerate() {
            self.steps.count_value()?;
            table.raw_seti(at + 1, self.lua_value(reply)?)?;
        }
        Ok(Value::Table(table))
    }

    /// Converts a script's return value into the reply for its client. Like Redis, truncates numbers and ends arrays at the first nil.
    pub(super) fn reply(&mut self, value: Value, depth: usize) -> mlua::Result<Reply> {
        self.steps.count_value()?;
        self.count_bytes(REPLY_ELEMENT_BYTES)?;
        Ok(match value {
            Value::Boolean(is_true) if self.version == Version::Resp3 => Reply::Boolean(is_true),
            Value::Boolean(true) => Reply::Integer(1),
            Value::Integer(number) => Reply::Integer(number),
            Value::Number(number) => Reply::Integer(number as i64),
            Value::String(text) => Reply::Value(self.copy(&text)?),
            Value::Table(_) if depth == DEPTH_MAX => {
                return Err(unsupported(format!("its reply has more than {DEPTH_MAX} levels of tables")));
            }
            Value::Table(table) => self.table_reply(&table, depth + 1)?,
            Value::Error(error) => return Err(*error),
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
                ("big_number", Value::String(digits)) => {
                    Reply::BigNumber(self.text(&digits)?.replace(['\r', '\n'], " "))
                }
                ("verbatim_string", Value::Table(parts)) => {
                    let (Value::String(format), Value::String(text)) =
                        (parts.raw_get("format")?, parts.raw_get("string")?)
                    else {
                        continue;
                    };
                    let format = format.as_bytes();
                    let letters = [0, 1, 2].map(|at| *format.get(at).unwrap_or(&b' '));
                    Reply::VerbatimWithFormat([&letters[..], b":", &self.copy(&text)?].concat().into())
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
        if self.bytes > watchdog::memory_bytes() { Err(Abort::Memory.raise()) } else { Ok(()) }
    }
}

fn unsupported(reason: impl Into<String>) -> mlua::Error {
    Abort::Unsupported(reason.into()).raise()
}

const DEPTH_MAX: usize = 64;

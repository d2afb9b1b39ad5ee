//! Helpers for Lua functions written in Rust, so that they check their arguments and fail like Lua's C libraries.

use super::watchdog::{self, Abort};
use mlua::{IntoLuaMulti, Lua, LuaString, MultiValue, Table, Value};
use std::fmt::{self, Display};

/// An error that a script may catch. mlua carries it as userdata, which [`error_value`] turns into what the script expects.
#[derive(Debug)]
pub(super) enum ScriptError {
    /// Becomes a string.
    Message(String),
    /// Becomes a table with the field `err`.
    Reply(String),
}

impl Display for ScriptError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (ScriptError::Message(text) | ScriptError::Reply(text)) = self;
        f.write_str(text)
    }
}

impl std::error::Error for ScriptError {}

impl From<ScriptError> for mlua::Error {
    fn from(mut error: ScriptError) -> mlua::Error {
        let (ScriptError::Message(text) | ScriptError::Reply(text)) = &mut error;
        text.truncate(text.floor_char_boundary(ERROR_BYTES_MAX));
        text.shrink_to_fit();
        watchdog::count_error(text.len() + TRACEBACK_BYTES);
        mlua::Error::external(error)
    }
}

/// Returns the Lua value of a caught error. Fails if it is an abort, which no script may catch.
pub(super) fn error_value(lua: &Lua, caught: Value) -> mlua::Result<Value> {
    let Value::Error(error) = caught else { return Ok(caught) };
    match error.downcast_ref() {
        Some(ScriptError::Message(text)) => lua.create_string(text).map(Value::String),
        Some(ScriptError::Reply(text)) => lua.create_table_from([("err", &**text)]).map(Value::Table),
        None => match Abort::caused_by(&error) {
            // The script has recursed too deeply, and the last call happened to be in mlua.
            Abort::Unsupported(reason) if reason.ends_with("stack overflow") => {
                lua.create_string(reason.trim_start_matches("runtime error: ")).map(Value::String)
            }
            abort => Err(abort.raise()),
        },
    }
}

/// Returns an error whose message begins with the position of the call, as in `user_script:3: message`.
pub(super) fn error(lua: &Lua, message: impl Display) -> mlua::Error {
    let position = lua.inspect_stack(1, |caller| match caller.source().short_src.as_deref() {
        Some(OWN_SOURCE) => Some(format!("{SCRIPT_SOURCE}:{}: ", script_line(lua))),
        source => Some(format!("{}:{}: ", source?, caller.current_line()?)),
    });
    ScriptError::Message(format!("{}{message}", position.flatten().unwrap_or_default())).into()
}

/// Returns the line that the script is running, or 1 if a tail call has removed the script's stack frame.
pub(super) fn script_line(lua: &Lua) -> usize {
    let line_at = |level| {
        lua.inspect_stack(level, |frame| {
            frame.current_line().filter(|_| frame.source().short_src.as_deref() == Some(SCRIPT_SOURCE))
        })
    };
    (1..=FRAMES_SEARCHED).map_while(line_at).flatten().next().unwrap_or(1)
}

/// Adds a function to a library.
pub(super) fn define<R: IntoLuaMulti>(
    lua: &Lua,
    library: &Table,
    name: &str,
    function: impl Fn(&Arguments<'_>) -> mlua::Result<R> + 'static,
) -> mlua::Result<()> {
    library.set(name, lua.create_function(move |lua, values| function(&Arguments { lua, values }))?)
}

/// The arguments of a call. Positions count from 1.
pub(super) struct Arguments<'l> {
    pub(super) lua: &'l Lua,
    values: MultiValue,
}

impl Arguments<'_> {
    pub(super) fn count(&self) -> usize {
        self.values.len()
    }

    /// Returns nil for a missing argument.
    pub(super) fn value(&self, position: usize) -> &Value {
        self.values.get(position - 1).unwrap_or(&Value::Nil)
    }

    /// Returns a string argument. A number is converted.
    pub(super) fn string(&self, position: usize) -> mlua::Result<LuaString> {
        let string = self.lua.coerce_string(self.value(position).clone())?;
        string.ok_or_else(|| self.wrong_type(position, "string"))
    }

    /// Returns a number argument. A numeric string is converted.
    pub(super) fn number(&self, position: usize) -> mlua::Result<f64> {
        to_number(self.lua, self.value(position))?.ok_or_else(|| self.wrong_type(position, "number"))
    }

    pub(super) fn integer(&self, position: usize) -> mlua::Result<i64> {
        self.number(position).map(truncate)
    }

    pub(super) fn integer_or(&self, position: usize, default: i64) -> mlua::Result<i64> {
        if self.value(position).is_nil() { Ok(default) } else { self.integer(position) }
    }

    pub(super) fn wrong_type(&self, position: usize, expected: &str) -> mlua::Error {
        let found = self.values.get(position - 1).map_or("no value", type_name);
        self.invalid(position, format_args!("{expected} expected, got {found}"))
    }

    /// Returns the error for a bad argument. As in Lua, it uses the caller's name for the function, and does not count the `self` of a
    /// method.
    pub(super) fn invalid(&self, position: usize, reason: impl Display) -> mlua::Error {
        let message = self.lua.inspect_stack(0, |function| {
            let names = function.names();
            let name = names.name.as_deref().unwrap_or("?");
            match position as i64 - i64::from(names.name_what == Some("method")) {
                0 if position == 1 => format!("calling '{name}' on bad self ({reason})"),
                position => format!("bad argument #{position} to '{name}' ({reason})"),
            }
        });
        error(self.lua, message.unwrap_or_default())
    }
}

pub(super) fn to_number(lua: &Lua, value: &Value) -> mlua::Result<Option<f64>> {
    match value {
        Value::Integer(number) => Ok(Some(*number as f64)),
        Value::Number(number) => Ok(Some(*number)),
        Value::String(text) => {
            if text.as_bytes().len() > LONG_NUMBER_BYTES {
                watchdog::check(lua)?;
            }
            lua.coerce_number(value.clone())
        }
        _ => Ok(None),
    }
}

/// Converts as C does on x86-64, where NaN and out-of-range numbers give `i64::MIN`.
pub(super) fn truncate(number: f64) -> i64 {
    if number < i64::MAX as f64 { number as i64 } else { i64::MIN }
}

/// Returns what Lua's `type` would.
pub(super) fn type_name(value: &Value) -> &'static str {
    match value {
        Value::Integer(_) => "number",
        Value::LightUserData(_) => "userdata",
        other => other.type_name(),
    }
}

/// The names that error messages give to the script and to our own Lua files.
const SCRIPT_SOURCE: &str = "user_script";
const OWN_SOURCE: &str = "gramme";
/// How many stack frames are searched for the script's own. Gramme's Lua functions never nest this deeply.
const FRAMES_SEARCHED: usize = 12;
/// Parsing a longer string takes long enough to justify checking the timer.
const LONG_NUMBER_BYTES: usize = 256;
/// A longer message, which quotes an argument, is cut off.
const ERROR_BYTES_MAX: usize = 4096;
/// About the size of the traceback that mlua adds to an error.
const TRACEBACK_BYTES: usize = 1024;

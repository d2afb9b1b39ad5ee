//! Runs a script in Lua 5.1.
//!
//! Each thread keeps one Lua state with its compiled scripts, because creating a state costs more than most scripts. `library.lua` bounds
//! the standard library, and `prelude.lua` makes everything that scripts share read-only. A state that has run out of memory or stack is
//! discarded.

mod compiled;
mod host;

use super::convert::Conversion;
use super::libraries;
use super::native::ScriptError;
use super::watchdog::{self, Abort, Timer};
use bytes::Bytes;
use compiled::CompiledScripts;
use data_encoding::HEXLOWER;
use gramme_core::limits::SCRIPT_MEMORY_BYTES_MAX;
use gramme_wire::resp::{Reply, Version};
use mlua::{Function, Lua, LuaOptions, MultiValue, StdLib, Value};
use ring::digest;
use std::cell::RefCell;

thread_local! {
    static IDLE: RefCell<Option<Engine>> = const { RefCell::new(None) };
}

/// One invocation of a script.
pub(super) struct Script {
    pub(super) text: Bytes,
    /// The SHA-1 of the text.
    pub(super) name: String,
    pub(super) keys: Vec<Bytes>,
    pub(super) arguments: Vec<Bytes>,
}

/// A script's request to run a command, or to check whether it may. The words always include the command's name.
pub(super) enum Request<'w> {
    Run(&'w [Bytes]),
    IsAllowed(&'w [Bytes]),
}

pub(super) type Call<'c> = &'c mut dyn FnMut(Request<'_>) -> Result<Reply, Abort>;

struct Engine {
    lua: Lua,
    compile: Function,
    run: Function,
    compiled: CompiledScripts,
}

/// Returns the hexadecimal SHA-1 of a text, which is how clients refer to scripts.
pub(super) fn sha1(text: &[u8]) -> String {
    let digest = digest::digest(&digest::SHA1_FOR_LEGACY_USE_ONLY, text);
    HEXLOWER.encode(digest.as_ref())
}

/// Runs a script. An ordinary Lua error is returned as a reply. After an abort, the caller must discard the script's writes. `seed` seeds
/// `math.random`, and stays the same across reruns so that the script uses the same keys.
pub(super) fn run(
    script: &Script,
    seed: u64,
    timer: Timer,
    memory_bytes: usize,
    call: Call<'_>,
) -> Result<Reply, Abort> {
    with_engine(timer, memory_bytes, seed, |engine| engine.run(script, call))
}

/// Compiles a script. The reply is OK, or the error.
pub(super) fn compile(script: &Script, timer: Timer) -> Result<Reply, Abort> {
    with_engine(timer, SCRIPT_MEMORY_BYTES_MAX, 0, |engine| {
        Ok(engine.function(script)?.err().unwrap_or(Reply::Ok))
    })
}

fn with_engine(
    timer: Timer,
    memory_bytes: usize,
    seed: u64,
    work: impl FnOnce(&mut Engine) -> mlua::Result<Reply>,
) -> Result<Reply, Abort> {
    let idle = IDLE.take().map_or_else(Engine::new, Ok);
    let mut engine =
        idle.map_err(|error| Abort::Unsupported(format!("this node cannot run scripts: {error}")))?;
    let heap_bytes = engine.lua.used_memory();
    host::reset(seed);
    libraries::reset_settings();
    watchdog::start(timer, memory_bytes);
    let result = work(&mut engine);
    let reply = watchdog::finish().map_or_else(|| result.map_err(|error| Abort::caused_by(&error)), Err);
    let has_grown = engine.lua.used_memory() > heap_bytes + GARBAGE_MAX;
    let is_exhausted = host::has_overflowed() || reply == Err(Abort::Memory);
    if !is_exhausted && (!has_grown || engine.lua.gc_collect().is_ok()) {
        IDLE.set(Some(engine));
    }
    reply
}

impl Engine {
    fn new() -> mlua::Result<Engine> {
        let libraries = StdLib::STRING | StdLib::TABLE | StdLib::MATH;
        let lua = Lua::new_with(libraries, LuaOptions::new())?;
        let host = host::table(&lua)?;
        lua.load(include_str!("library.lua")).set_name("@gramme").call::<()>(&host)?;
        lua.load(include_str!("redis.lua")).set_name("@gramme").call::<()>(&host)?;
        let (compile, run) = lua.load(include_str!("prelude.lua")).set_name("@gramme").call(host)?;
        Ok(Engine { lua, compile, run, compiled: CompiledScripts::default() })
    }

    /// Returns the function of a script, or the error reply if it does not compile.
    fn function(&mut self, script: &Script) -> mlua::Result<Result<Function, Reply>> {
        let lua = &self.lua;
        if let Some(function) = self.compiled.get(lua, script)? {
            // Check the time as often as the compiler would, so that the simulator's time does not depend on the cache.
            if script.text.len() > COMPILE_PIECE_BYTES {
                script.text.chunks(COMPILE_PIECE_BYTES).try_for_each(|_| watchdog::check_time())?;
            }
            return Ok(Ok(function));
        }
        watchdog::watch_compiler(lua)?;
        match self.compile.call(lua.create_string(&script.text)?)? {
            Value::Function(function) => self.compiled.insert(lua, script, &function).map(|()| Ok(function)),
            error => Conversion::new(lua, Version::Resp2).reply(error, 0).map(Err),
        }
    }

    fn run(&mut self, script: &Script, call: Call<'_>) -> mlua::Result<Reply> {
        let function = match self.function(script)? {
            Ok(function) => function,
            Err(reply) => return Ok(reply),
        };
        let lua = &self.lua;
        watchdog::watch_script(lua)?;
        let table = |strings| {
            watchdog::limit_afterwards(lua, || Conversion::new(lua, Version::Resp2).strings(strings))
        };
        let (keys, arguments) = (table(&script.keys)?, table(&script.arguments)?);
        // Large arguments make the checks more frequent.
        watchdog::check(lua)?;
        let call = RefCell::new(call);
        let returned = lua.scope(|scope| {
            let raising =
                scope.create_function(|lua, values| match command(lua, values, *call.borrow_mut())? {
                    (Reply::Error(text), _) => Err(ScriptError::Reply(text).into()),
                    (reply, version) => to_script(lua, reply, version),
                })?;
            let returning = scope.create_function(|lua, values| {
                let (reply, version) = command(lua, values, *call.borrow_mut())?;
                to_script(lua, reply, version)
            })?;
            self.run.call::<Value>((function, &*script.name, keys, arguments, raising, returning))
        })?;
        let reply =
            watchdog::limit_afterwards(lua, || Conversion::new(lua, host::version()).reply(returned, 0))?;
        watchdog::check(lua).map(|()| reply)
    }
}

/// Implements `redis.call`, `redis.pcall` and `redis.acl_check_cmd`. Returns the reply, and the protocol version in which the script sees
/// it.
fn command(lua: &Lua, mut values: MultiValue, call: Call<'_>) -> mlua::Result<(Reply, Version)> {
    let is_acl_check = values.front() == Some(&host::IS_ALLOWED) && values.pop_front().is_some();
    let reply = match Conversion::new(lua, Version::Resp2).arguments(&values)? {
        None => Ok(Reply::err("Lua redis lib command arguments must be strings or integers")),
        Some(words) if words.is_empty() => {
            Ok(Reply::err("Please specify at least one argument for this redis lib call"))
        }
        Some(words) if is_acl_check => call(Request::IsAllowed(&words)),
        Some(words) => call(Request::Run(&words)),
    };
    Ok((reply.map_err(Abort::raise)?, if is_acl_check { Version::Resp3 } else { host::version() }))
}

fn to_script(lua: &Lua, reply: Reply, version: Version) -> mlua::Result<Value> {
    let value = watchdog::limit_afterwards(lua, || Conversion::new(lua, version).lua_value(reply))?;
    watchdog::check(lua).map(|()| value)
}

/// A longer script is fed to the compiler in pieces of this size, with a time check for each.
const COMPILE_PIECE_BYTES: usize = 4096;
/// If a script leaves more garbage than this, it is collected before the next one.
const GARBAGE_MAX: usize = 512 << 10;

#[cfg(test)]
mod tests;

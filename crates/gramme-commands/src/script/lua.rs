//! Runs the text of a script in Lua 5.1.
//!
//! Each thread keeps one Lua state, since a new one costs more than most scripts, and in it the scripts that it has compiled.
//! `library.lua` bounds the standard library, and `prelude.lua` gives each run tables of its own. A state in which a script was aborted is
//! thrown away.

mod compiled;

use super::convert::Conversion;
use super::watchdog::{self, Abort, Timer};
use crate::REDIS_VERSION;
use bytes::Bytes;
use compiled::CompiledScripts;
use gramme_core::limits::SCRIPT_MEMORY_BYTES_MAX;
use gramme_wire::resp::Reply;
use mlua::{Function, Lua, LuaOptions, LuaString, MultiValue, StdLib, Table, Value};
use ring::digest;
use std::cell::{Cell, RefCell};

thread_local! {
    static IDLE: RefCell<Option<Engine>> = const { RefCell::new(None) };
    /// The state of `math.random`.
    static RANDOM: Cell<u64> = const { Cell::new(0) };
    /// Whether the script has overflowed the call stack. Lua then allows the next script a different depth.
    static HAS_OVERFLOWED: Cell<bool> = const { Cell::new(false) };
}

/// One invocation of a script.
pub(super) struct Script {
    pub(super) text: Bytes,
    /// The SHA-1 of the text.
    pub(super) name: String,
    pub(super) keys: Vec<Bytes>,
    pub(super) arguments: Vec<Bytes>,
}

/// Runs a command that a script calls.
pub(super) type Call<'c> = &'c mut dyn FnMut(&[Bytes]) -> Result<Reply, Abort>;

struct Engine {
    lua: Lua,
    compile: Function,
    run: Function,
    compiled: CompiledScripts,
}

/// Returns the SHA-1 of a text in hexadecimal digits, by which clients name scripts.
pub(super) fn sha1(text: &[u8]) -> String {
    let digest = digest::digest(&digest::SHA1_FOR_LEGACY_USE_ONLY, text);
    digest.as_ref().iter().map(|byte| format!("{byte:02x}")).collect()
}

/// Runs a script. An ordinary Lua error is a reply like any other. After an abort the caller must discard the script's writes.
/// `seed` is that of `math.random`. It stays the same if the script runs again, so that it asks for the same keys.
pub(super) fn run(script: &Script, seed: u64, timer: Timer, call: Call<'_>) -> Result<Reply, Abort> {
    // Lua would run compiled code without verifying it.
    if script.text.first() == Some(&COMPILED) {
        return Ok(Reply::err("Error compiling script (new function): send the text of the script"));
    }
    if script.text.starts_with(b"#!") {
        return Err(Abort::Unsupported("Gramme does not support a first line with #!: remove it".into()));
    }
    let idle = IDLE.take().map_or_else(Engine::new, Ok);
    let mut engine =
        idle.map_err(|why| Abort::Unsupported(format!("this node cannot run scripts: {why}")))?;
    let heap_bytes = engine.lua.used_memory();
    HAS_OVERFLOWED.set(false);
    let result = engine.run(script, seed, timer, call);
    let reply = watchdog::finish().map_or_else(|| result.map_err(|why| abort_for(&why)), Err)?;
    let has_grown = engine.lua.used_memory() > heap_bytes + GARBAGE_MAX;
    if !HAS_OVERFLOWED.get() && (!has_grown || engine.lua.gc_collect().is_ok()) {
        IDLE.set(Some(engine));
    }
    Ok(reply)
}

fn abort_for(error: &mlua::Error) -> Abort {
    match error {
        mlua::Error::MemoryError(_) => Abort::Memory,
        mlua::Error::CallbackError { cause, .. } => abort_for(cause),
        other => Abort::Unsupported(other.to_string().lines().next().unwrap_or_default().to_owned()),
    }
}

impl Engine {
    fn new() -> mlua::Result<Engine> {
        let libraries = StdLib::STRING | StdLib::TABLE | StdLib::MATH;
        let lua = Lua::new_with(libraries, LuaOptions::new())?;
        let host = host_functions(&lua)?;
        lua.load(include_str!("library.lua")).set_name("@gramme").call::<()>(&host)?;
        let (compile, run) = lua.load(include_str!("prelude.lua")).set_name("@gramme").call(host)?;
        Ok(Engine { lua, compile, run, compiled: CompiledScripts::default() })
    }

    /// Returns the function of a script, or the error reply if it does not compile.
    fn function(&mut self, script: &Script) -> mlua::Result<Result<Function, Reply>> {
        let lua = &self.lua;
        if let Some(function) = self.compiled.get(lua, script)? {
            // As often as the compiler would, so that the simulator's time does not depend on the cache.
            if script.text.len() > COMPILE_PIECE_BYTES {
                script.text.chunks(COMPILE_PIECE_BYTES).try_for_each(|_| watchdog::check_time())?;
            }
            return Ok(Ok(function));
        }
        watchdog::watch_compiler(lua)?;
        match self.compile.call(lua.create_string(&script.text)?)? {
            Value::Function(function) => self.compiled.insert(lua, script, &function).map(|()| Ok(function)),
            error => Conversion::new(lua).reply(error, 0).map(Err),
        }
    }

    fn run(&mut self, script: &Script, seed: u64, timer: Timer, call: Call<'_>) -> mlua::Result<Reply> {
        watchdog::start(timer);
        let function = match self.function(script)? {
            Ok(function) => function,
            Err(reply) => return Ok(reply),
        };
        let lua = &self.lua;
        watchdog::watch_script(lua)?;
        RANDOM.set(seed);
        let keys = Conversion::new(lua).strings(&script.keys)?;
        let arguments = Conversion::new(lua).strings(&script.arguments)?;
        let returned = lua.scope(|scope| {
            let call = scope.create_function_mut(|lua, values: MultiValue| {
                let mut conversion = Conversion::new(lua);
                let reply = match conversion.arguments(&values)? {
                    Some(words) if !words.is_empty() => call(&words).map_err(Abort::raise)?,
                    Some(_) => Reply::err("Please specify at least one argument for this redis.call()"),
                    None => Reply::err("Lua redis lib command arguments must be strings or integers"),
                };
                drop(values);
                let value = conversion.lua_value(reply)?;
                watchdog::check(lua).map(|()| value)
            })?;
            self.run.call::<Value>((function, &*script.name, keys, arguments, call))
        })?;
        let reply = Conversion::new(lua).reply(returned, 0)?;
        watchdog::check(lua).map(|()| reply)
    }
}

/// Returns the functions that the two Lua files use. Scripts never see this table.
fn host_functions(lua: &Lua) -> mlua::Result<Table> {
    let host = lua.create_table()?;
    let version_number =
        REDIS_VERSION.split('.').fold(0, |number, part| number << 8 | part.parse().unwrap_or(0_u32));
    host.set("version", REDIS_VERSION)?;
    host.set("version_number", version_number)?;
    host.set("check", lua.create_function(|lua, ()| watchdog::check(lua))?)?;
    host.set("check_time", lua.create_function(|_, ()| watchdog::check_time())?)?;
    host.set("compile_piece_bytes", COMPILE_PIECE_BYTES)?;
    let note_stack_overflow = |_: &Lua, ()| {
        HAS_OVERFLOWED.set(true);
        Ok(())
    };
    host.set("note_stack_overflow", lua.create_function(note_stack_overflow)?)?;
    host.set("abort", lua.create_function(|_, why| Err::<(), _>(Abort::Unsupported(why).raise()))?)?;
    host.set("out_of_memory", lua.create_function(|_, ()| Err::<(), _>(Abort::Memory.raise()))?)?;
    host.set("rep", lua.create_function(repeat)?)?;
    host.set("search", lua.create_function(search)?)?;
    host.set("random", lua.create_function(|_, ()| Ok(random()))?)?;
    let seed = |_: &Lua, seed: f64| {
        RANDOM.set(u64::from(seed as i64 as u32) << 16 | 0x330e);
        Ok(())
    };
    host.set("randomseed", lua.create_function(seed)?)?;
    let sha1hex = |lua: &Lua, text: LuaString| watchdog::check(lua).map(|()| sha1(&text.as_bytes()));
    host.set("sha1hex", lua.create_function(sha1hex)?)?;
    Ok(host)
}

/// `string.rep`, which in Lua copies byte by byte.
fn repeat(lua: &Lua, (text, times): (LuaString, f64)) -> mlua::Result<LuaString> {
    let text = text.as_bytes();
    if text.len().saturating_mul(times as usize) > SCRIPT_MEMORY_BYTES_MAX {
        return Err(Abort::Memory.raise());
    }
    let repeated = lua.create_string(text.repeat(times as usize))?;
    watchdog::check(lua).map(|()| repeated)
}

/// Returns where `string.find` finds plain text, counted from 1. Lua's own search takes quadratic time.
fn search(lua: &Lua, (text, part, from): (LuaString, LuaString, f64)) -> mlua::Result<Option<usize>> {
    watchdog::check(lua)?;
    let (text, from) = (text.as_bytes(), from as i64);
    let len = text.len() as i64;
    let start = if from < 0 { len.saturating_add(from) } else { from - 1 }.clamp(0, len) as usize;
    Ok(memchr::memmem::find(&text[start..], &part.as_bytes()).map(|at| start + at + 1))
}

/// Returns a number from 0 to below 1. The generator is POSIX's `lrand48`, so that `math.randomseed` gives the same numbers as in Redis.
fn random() -> f64 {
    let state = RANDOM.get().wrapping_mul(0x0005_deec_e66d).wrapping_add(0xb) & ((1 << 48) - 1);
    RANDOM.set(state);
    ((state >> 17) % i32::MAX as u64) as f64 / f64::from(i32::MAX)
}

/// The compiler gets a longer text in pieces of this size.
const COMPILE_PIECE_BYTES: usize = 4096;
/// If a script leaves more garbage than this, it is collected before the next one.
const GARBAGE_MAX: usize = 512 << 10;
/// With this byte compiled code begins.
const COMPILED: u8 = 0x1b;

#[cfg(test)]
mod tests;

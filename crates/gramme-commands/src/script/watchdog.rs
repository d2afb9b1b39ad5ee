//! Aborts the script that runs on this thread: when its time is up, or when it needs something that only Gramme lacks.
//!
//! An abort is no Lua error. The script cannot catch it, and its writes are discarded.

use gramme_core::limits::SCRIPT_MEMORY_BYTES_MAX;
use gramme_wire::resp::Reply;
use mlua::{HookTriggers, Lua, VmState};
use std::cell::{Cell, RefCell};

/// Says whether a script's time is up. The server measures processor time, and the simulator counts the calls.
pub type Timer = Box<dyn FnMut() -> bool>;

/// Starts a timer for so many milliseconds.
pub type Meter = fn(u64) -> Timer;

thread_local! {
    static TIMER: RefCell<Option<Timer>> = const { RefCell::new(None) };
    /// The instructions between two checks; 0 before the first script.
    static INTERVAL: Cell<u32> = const { Cell::new(0) };
    static ABORT: RefCell<Option<Abort>> = const { RefCell::new(None) };
}

/// Why a script was aborted.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Abort {
    Time,
    Memory,
    /// A user with permissions on some keys has used a key that is not in KEYS.
    UndeclaredKey,
    /// The script needs a feature that Gramme lacks, or exceeds another limit that Redis does not have.
    Unsupported(String),
}

impl Abort {
    pub(super) fn reply(&self, time_ms: u64) -> Reply {
        match self {
            Abort::Time => Reply::err(format_args!(
                "the script took more than {time_ms} ms of processor time, so it was ended and changed nothing"
            )),
            Abort::Memory => Reply::err(format_args!(
                "the script needs more than {} MiB of memory, so it was ended and changed nothing",
                SCRIPT_MEMORY_BYTES_MAX >> 20
            )),
            Abort::UndeclaredKey => Reply::Error(
                "NOPERM a user with rights on some keys must name those of a script in KEYS, so it was ended and changed nothing".into(),
            ),
            Abort::Unsupported(why) => Reply::err(format_args!("the script was ended and changed nothing: {why}")),
        }
    }

    /// Records the abort, and returns the error that unwinds the script.
    pub(super) fn raise(self) -> mlua::Error {
        ABORT.with_borrow_mut(|first| _ = first.get_or_insert(self));
        mlua::Error::runtime("the script was aborted")
    }
}

/// Installs the watchdog in a new Lua state.
pub(super) fn install(lua: &Lua) -> mlua::Result<()> {
    lua.set_memory_limit(SCRIPT_MEMORY_BYTES_MAX)?;
    INTERVAL.set(0);
    Ok(())
}

/// Starts the clock of a script.
pub(super) fn start(lua: &Lua, timer: Timer) -> mlua::Result<()> {
    ABORT.set(None);
    TIMER.set(Some(timer));
    check_every(lua, INSTRUCTIONS)
}

/// Returns why the script was aborted, if it was.
pub(super) fn finish() -> Option<Abort> {
    ABORT.take()
}

/// Fails if the script's time is up. Lua calls this between instructions; loops outside of Lua must call it themselves.
pub(super) fn check(lua: &Lua) -> mlua::Result<()> {
    if TIMER.with_borrow_mut(|timer| timer.as_mut().is_some_and(|is_up| is_up())) {
        return Err(Abort::Time.raise());
    }
    if lua.used_memory() > LARGE_HEAP_BYTES {
        check_every(lua, LARGE_HEAP_INSTRUCTIONS)?;
    }
    Ok(())
}

fn check_every(lua: &Lua, instructions: u32) -> mlua::Result<()> {
    if INTERVAL.replace(instructions) == instructions {
        return Ok(());
    }
    let triggers = HookTriggers::new().every_nth_instruction(instructions);
    lua.set_hook(triggers, |lua, _| check(lua).map(|()| VmState::Continue))
}

/// The instructions between two checks.
const INSTRUCTIONS: u32 = 100;
/// One instruction that joins, compares or parses long strings takes milliseconds. So a script that may have such strings is checked
/// more often.
const LARGE_HEAP_INSTRUCTIONS: u32 = 10;
const LARGE_HEAP_BYTES: usize = 1 << 20;

//! Aborts the script on this thread when it runs out of time or memory, or needs something that Redis has and Gramme lacks.
//!
//! An abort is not a Lua error: the script cannot catch it, and its writes are discarded.
//!
//! The simulator measures time by counting checks, so their number must depend only on the script, and not on what ran before it.

use gramme_core::limits::SCRIPT_MEMORY_BYTES_MAX;
use gramme_wire::resp::Reply;
use mlua::{HookTriggers, Lua, LuaString, VmState};
use std::cell::{Cell, RefCell};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

/// Returns whether a script's time is up. The server measures CPU time, and the simulator counts the calls.
pub type Timer = Box<dyn FnMut() -> bool>;

/// Starts a timer for the given number of milliseconds.
pub type Meter = fn(u64) -> Timer;

/// Starts a timer that counts checks, so that a script takes the same time in every run of the simulator.
pub fn count_checks(time_ms: u64) -> Timer {
    let mut checks = 0..time_ms * CHECKS_PER_MS;
    Box::new(move || checks.next().is_none())
}

/// Lets another thread abort the scripts of this one.
#[derive(Clone, Default)]
pub struct KillSwitch(Arc<AtomicBool>);

impl KillSwitch {
    /// Makes the scripts of this thread obey a switch, or none.
    pub fn install(switch: Option<KillSwitch>) {
        KILL_SWITCH.set(switch);
    }

    pub fn set(&self) {
        self.0.store(true, Ordering::Relaxed);
    }

    pub fn is_set(&self) -> bool {
        self.0.load(Ordering::Relaxed)
    }
}

thread_local! {
    static KILL_SWITCH: RefCell<Option<KillSwitch>> = const { RefCell::new(None) };
    static TIMER: RefCell<Option<Timer>> = const { RefCell::new(None) };
    static MEMORY_BYTES: Cell<usize> = const { Cell::new(SCRIPT_MEMORY_BYTES_MAX) };
    /// The size of the heap at the last check; `None` once a large allocation has switched the script to more frequent checks.
    static HEAP_BYTES: Cell<Option<usize>> = const { Cell::new(None) };
    static HEAP_LIMITS: Cell<HeapLimits> = const { Cell::new(HeapLimits { live_bytes_max: 0, collect_from: 0 }) };
    /// The memory of the errors since the last full collection. mlua keeps them outside of the Lua heap.
    static ERROR_BYTES: Cell<usize> = const { Cell::new(0) };
    static ABORT: RefCell<Option<Abort>> = const { RefCell::new(None) };
}

/// Lua 5.1 fails an allocation without collecting garbage first. So its own limit leaves room for garbage, and the watchdog collects.
#[derive(Clone, Copy)]
struct HeapLimits {
    live_bytes_max: usize,
    /// The size of the heap at which to collect next.
    collect_from: usize,
}

/// Why a script was aborted.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Abort {
    Time,
    Killed,
    Memory,
    /// The script used a key that is not in KEYS, although its user may access only some keys.
    UndeclaredKey,
    /// The script needs a feature that Gramme lacks, or exceeds another limit that Redis does not have.
    Unsupported(String),
}

impl Abort {
    pub(super) fn reply(&self, time_ms: u64) -> Reply {
        match self {
            Abort::Time => Reply::err(format_args!(
                "the script took more than {time_ms} ms of CPU time, so it was aborted and changed nothing"
            )),
            Abort::Killed => Reply::err("Script killed by user with SCRIPT KILL, so it changed nothing"),
            Abort::Memory => Reply::err(format_args!(
                "the script needs more than {} MiB of memory, so it was aborted and changed nothing",
                SCRIPT_MEMORY_BYTES_MAX >> 20
            )),
            Abort::UndeclaredKey => Reply::Error(
                "NOPERM a user with permissions on only some keys must declare a script's keys in KEYS, so it was aborted and changed nothing".into(),
            ),
            Abort::Unsupported(reason) => Reply::err(format_args!("the script was aborted and changed nothing: {reason}")),
        }
    }

    /// Returns the abort for an mlua error that the script must not catch.
    pub(super) fn caused_by(error: &mlua::Error) -> Abort {
        match error {
            mlua::Error::MemoryError(_) => Abort::Memory,
            mlua::Error::StackError => {
                Abort::Unsupported("a call may have at most about 7,950 arguments".into())
            }
            mlua::Error::CallbackError { cause, .. } => Abort::caused_by(cause),
            other => Abort::Unsupported(other.to_string().lines().next().unwrap_or_default().to_owned()),
        }
    }

    /// Records the abort, and returns the error that unwinds the script.
    pub(super) fn raise(self) -> mlua::Error {
        ABORT.with_borrow_mut(|first| _ = first.get_or_insert(self));
        mlua::Error::runtime("the script was aborted")
    }
}

/// Starts a script's timer.
pub(super) fn start(timer: Timer, memory_bytes: usize) {
    ABORT.set(None);
    TIMER.set(Some(timer));
    MEMORY_BYTES.set(memory_bytes);
}

/// The memory limit of the running script.
pub(super) fn memory_bytes() -> usize {
    MEMORY_BYTES.get()
}

/// Limits the memory of the compiler, which calls [`check_time`] itself.
pub(super) fn watch_compiler(lua: &Lua) -> mlua::Result<()> {
    lua.remove_global_hook();
    limit_memory(lua, 0)
}

/// Limits the memory of a script, and counts its instructions from 0.
pub(super) fn watch_script(lua: &Lua) -> mlua::Result<()> {
    limit_memory(lua, memory_bytes())?;
    HEAP_BYTES.set(Some(lua.used_memory()));
    check_every(lua, INSTRUCTIONS)
}

/// Sets the memory limit. What the Lua state already uses, such as other compiled scripts, does not count towards it.
fn limit_memory(lua: &Lua, garbage_bytes: usize) -> mlua::Result<()> {
    let live_bytes_max = lua.used_memory() + memory_bytes();
    HEAP_LIMITS.set(HeapLimits { live_bytes_max, collect_from: live_bytes_max - memory_bytes() / 2 });
    lua.set_memory_limit(live_bytes_max + garbage_bytes).map(drop)
}

/// Counts the memory of an error that the script may catch.
pub(super) fn count_error(bytes: usize) {
    ERROR_BYTES.set(ERROR_BYTES.get() + bytes);
}

/// Collects the garbage if there may be much of it, and fails if what remains exceeds the limit.
fn check_memory(lua: &Lua) -> mlua::Result<()> {
    let HeapLimits { live_bytes_max, collect_from } = HEAP_LIMITS.get();
    if lua.used_memory() + ERROR_BYTES.get() < collect_from {
        return Ok(());
    }
    lua.gc_collect()?;
    ERROR_BYTES.set(0);
    let live_bytes = lua.used_memory();
    let room = live_bytes_max.checked_sub(live_bytes).ok_or_else(|| Abort::Memory.raise())?;
    let collect_from = live_bytes + (room / 2).max(COLLECTION_STEP_BYTES_MIN);
    HEAP_LIMITS.set(HeapLimits { live_bytes_max, collect_from });
    Ok(())
}

/// Runs a conversion with the memory limit off, and checks the limit afterwards. The conversion must have a bounded size and call no Lua
/// code. This is faster: with a limit set, mlua wraps the creation of each value in a protected call, which costs more than the creation
/// itself.
pub(super) fn limit_afterwards<T>(lua: &Lua, convert: impl FnOnce() -> mlua::Result<T>) -> mlua::Result<T> {
    let limit = lua.set_memory_limit(0)?;
    let result = convert();
    lua.set_memory_limit(limit)?;
    check_memory(lua).and(result)
}

/// Returns why the script was aborted, if it was.
pub(super) fn finish() -> Option<Abort> {
    ABORT.take()
}

/// Fails if the script's time is up, or it has too much memory. Lua calls this between instructions; loops outside of Lua must call it
/// themselves.
pub(super) fn check(lua: &Lua) -> mlua::Result<()> {
    check_time()?;
    let now = lua.used_memory();
    check_memory(lua)?;
    let Some(before) = HEAP_BYTES.get() else { return Ok(()) };
    if now > before + LARGE_ALLOCATION_BYTES {
        HEAP_BYTES.set(None);
        return check_every(lua, LARGE_ALLOCATION_INSTRUCTIONS);
    }
    HEAP_BYTES.set(Some(lua.used_memory()));
    Ok(())
}

pub(super) fn check_time() -> mlua::Result<()> {
    if KILL_SWITCH.with_borrow(|switch| switch.as_ref().is_some_and(KillSwitch::is_set)) {
        return Err(Abort::Killed.raise());
    }
    let is_up = TIMER.with_borrow_mut(|timer| timer.as_mut().is_some_and(|is_up| is_up()));
    // An earlier abort keeps its reason. It is raised again here in case a stack overflow has replaced its error.
    if is_up || ABORT.with_borrow(Option::is_some) { Err(Abort::Time.raise()) } else { Ok(()) }
}

/// Counts the work of a loop outside of Lua, and checks the time as it goes. A step takes a few nanoseconds.
pub(super) struct Steps<'l> {
    lua: &'l Lua,
    unchecked: usize,
}

impl<'l> Steps<'l> {
    pub(super) fn new(lua: &'l Lua) -> Steps<'l> {
        Steps { lua, unchecked: 0 }
    }

    pub(super) fn count(&mut self, steps: usize) -> mlua::Result<()> {
        self.unchecked += steps;
        while self.unchecked >= STEPS_PER_CHECK {
            self.unchecked -= STEPS_PER_CHECK;
            check(self.lua)?;
        }
        Ok(())
    }

    /// Counts a value that goes into Lua or comes out of it.
    pub(super) fn count_value(&mut self) -> mlua::Result<()> {
        self.count(STEPS_PER_VALUE)
    }

    /// Counts bytes that are copied or compared.
    pub(super) fn count_bytes(&mut self, bytes: usize) -> mlua::Result<()> {
        self.count(1 + bytes / BYTES_PER_STEP)
    }
}

/// A string that is being built outside of the Lua heap, within the script's limits of time and memory.
pub(super) struct Output<'l> {
    bytes: Vec<u8>,
    pub(super) steps: Steps<'l>,
}

impl<'l> Output<'l> {
    pub(super) fn new(lua: &'l Lua) -> Output<'l> {
        Output { bytes: Vec::with_capacity(128), steps: Steps::new(lua) }
    }

    pub(super) fn len(&self) -> usize {
        self.bytes.len()
    }

    pub(super) fn write(&mut self, bytes: &[u8]) -> mlua::Result<()> {
        if self.bytes.len() + bytes.len() > memory_bytes() {
            return Err(Abort::Memory.raise());
        }
        self.bytes.extend_from_slice(bytes);
        self.steps.count_bytes(bytes.len())
    }

    pub(super) fn into_string(self) -> mlua::Result<LuaString> {
        self.steps.lua.create_string(&self.bytes)
    }
}

fn check_every(lua: &Lua, instructions: u32) -> mlua::Result<()> {
    let triggers = HookTriggers::new().every_nth_instruction(instructions);
    lua.set_global_hook(triggers, |lua, _| check(lua).map(|()| VmState::Continue))
}

const COLLECTION_STEP_BYTES_MIN: usize = 1 << 20;
const CHECKS_PER_MS: u64 = 100;
const STEPS_PER_CHECK: usize = 2048;
const STEPS_PER_VALUE: usize = 32;
const BYTES_PER_STEP: usize = 32;
/// The instructions between two checks.
const INSTRUCTIONS: u32 = 100;
/// A single instruction that concatenates, compares or parses long strings takes milliseconds. So a script that may have such strings is
/// checked more often.
const LARGE_ALLOCATION_INSTRUCTIONS: u32 = 10;
/// A script is assumed to have long strings once the heap grows by this much between two checks. The heap's total size would be misleading,
/// since it includes the code and garbage of other scripts.
const LARGE_ALLOCATION_BYTES: usize = 256 << 10;

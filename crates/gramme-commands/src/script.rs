//! Scripts: EVAL, EVALSHA and their read-only forms.
//!
//! A script is a single key command. Its calls run on that command's draft, so it reads its own writes, and nothing is stored before it
//! ends. It may use undeclared keys. It may run several times, and only its last run counts.
//!
//! A script that fails in a way that it also would in Redis keeps its earlier writes. A script that hits one of Gramme's own limits or
//! missing features is aborted and changes nothing, because its author could not have expected it to stop there.

mod cache;
mod calls;
mod convert;
pub(crate) mod keyspace;
mod libraries;
mod lua;
mod native;
mod shebang;
pub mod tracking;
mod watchdog;

use crate::numbers::integer;
use crate::table::Entry;
use crate::{Access, Action, Draft, Interrupt, KeyCommand, ReadMode};
use bytes::Bytes;
pub use cache::{ScriptCache, Text};
use calls::{Calls, Rules};
pub use calls::{Query, scan_page};
use gramme_core::Key;
use gramme_core::limits::SCRIPT_MEMORY_BYTES_MAX;
use gramme_wire::resp::Reply;
use lua::{Request, Script};
use std::rc::Rc;
use watchdog::Abort;
pub use watchdog::{KillSwitch, Meter, Timer, count_checks};

/// The limits of one run of a script.
#[derive(Clone, Copy)]
pub struct Limits {
    /// Processor time, in milliseconds.
    pub time_ms: u64,
    /// The memory for each of the things that [`SCRIPT_MEMORY_BYTES_MAX`] limits.
    pub memory_bytes: usize,
    /// How many elements each command of the script may visit. This is needed because the time limit cannot interrupt a running command.
    pub visits_max: usize,
    pub meter: Meter,
}

/// Returns the keys that a script declares. The error is the reply for the client.
pub fn keys_among(args: &[Bytes]) -> Result<&[Bytes], Reply> {
    let count = integer(&args[2])?;
    let rest = &args[3..];
    match usize::try_from(count) {
        Ok(count) if count <= rest.len() => Ok(&rest[..count]),
        Ok(_) => Err(Reply::err("Number of keys can't be greater than number of args")),
        Err(_) => Err(Reply::err("Number of keys can't be negative")),
    }
}

/// Parses `EVAL script numkeys key... arg...` or one of its variants. With `declared_only`, the script may use only its declared keys.
pub fn parse(
    entry: &Entry,
    args: &[Bytes],
    text: Text,
    bucket: &'static str,
    declared_only: bool,
) -> Result<KeyCommand, Reply> {
    let keys = keys_among(args)?.to_vec();
    let arguments = args[3 + keys.len()..].to_vec();
    let (flags, body) = shebang::split(&text.source)?;
    if flags == Some(shebang::Flags { may_write: true }) && !entry.writes() {
        return Err(Reply::err("Can not execute a script with write flag using *_ro command."));
    }
    let reads_only = !flags.map_or(entry.writes(), |flags| flags.may_write);
    // An invalid key, such as an empty one, is just a string to the script.
    let declared: Rc<[Option<Key>]> = keys.iter().map(|name| Key::new(bucket, name).ok()).collect();
    let rules = Rules {
        bucket,
        reads_only,
        source: body.clone(),
        declared_only: declared_only.then(|| declared.clone()),
    };
    let script = Script { text: body, name: text.name, keys, arguments };
    let keys = declared.clone();
    let run = Box::new(move |draft: &mut Draft<'_>| run(&script, &rules, &keys, draft));
    let access = if reads_only { Access::Read } else { Access::Write };
    Ok(KeyCommand::new(declared, Action::Run { read_mode: ReadMode::Anything, access, run }))
}

/// Checks that a script compiles. Returns `None` if the timer expires first. The error is the reply for the client.
pub fn compile(text: &Text, timer: Timer) -> Option<Result<(), Reply>> {
    let body = match shebang::split(&text.source) {
        Ok((_, body)) => body,
        Err(refusal) => return Some(Err(refusal)),
    };
    let script = Script { text: body, name: text.name.clone(), keys: Vec::new(), arguments: Vec::new() };
    match lua::compile(&script, timer) {
        Ok(Reply::Ok) => Some(Ok(())),
        Ok(refusal) => Some(Err(refusal)),
        Err(Abort::Time) => None,
        Err(abort) => Some(Err(abort.reply(0))),
    }
}

/// Runs a script once. If it is aborted, the draft is left as it was.
fn run(script: &Script, rules: &Rules, declared: &[Option<Key>], draft: &mut Draft<'_>) -> Reply {
    let (limits, seed) = (draft.script_limits, draft.random());
    let pending_max = draft.pending_bytes() + limits.memory_bytes;
    draft.begin_undo();
    let mut calls = Calls::new(rules);
    let mut call = |request: Request<'_>| {
        let reply = match request {
            Request::Run(words) => calls.call(draft, words)?,
            Request::IsAllowed(words) => calls.is_allowed(draft, words)?,
        };
        if draft.pending_bytes() > pending_max { Err(Abort::Memory) } else { Ok(reply) }
    };
    let result = lua::run(script, seed, (limits.meter)(limits.time_ms), limits.memory_bytes, &mut call);
    let query =
        result.as_ref().ok().and_then(|_| tracking::query(draft, rules.bucket, calls.reads, declared));
    if result.is_ok() && query.is_none() {
        draft.keep_changes();
    } else {
        draft.undo();
    }
    query.into_iter().for_each(|query| draft.interrupt(Interrupt::NeedsQuery(query.encode())));
    if result == Err(Abort::Time)
        || result == Err(Abort::Memory) && limits.memory_bytes < SCRIPT_MEMORY_BYTES_MAX
    {
        draft.interrupt(Interrupt::ScriptLimit);
    }
    result.unwrap_or_else(|abort| abort.reply(limits.time_ms))
}

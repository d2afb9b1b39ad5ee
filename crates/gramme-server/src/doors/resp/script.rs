//! Scripts: EVAL, EVALSHA, their read-only forms, and SCRIPT.
//!
//! A script is one command over keys. What it calls runs on the draft of that command: so it reads its own writes, and nothing is
//! written before it ends. If somebody changes one of its keys meanwhile, it runs again. It may use keys that it has not named;
//! then it runs again too, once they have been read, and so it does once KEYS has found what it asks for.
//!
//! A script that fails as it would in Redis keeps its earlier writes. One that fails on a limit or a missing feature of Gramme is aborted
//! and changes nothing, since its author could not expect it to stop there.

mod calls;
mod convert;
mod lua;
mod watchdog;

use super::command::{Action, KeyCommand};
use super::numbers::integer;
use super::reply::Reply;
use super::scope::Scope;
use super::session::Session;
use super::table::Entry;
use super::{ShardHandle, word};
use crate::keys::{Draft, Looks};
use crate::metrics::Op;
use crate::random;
use crate::service::Service;
use bytes::Bytes;
pub(super) use calls::Lists;
use calls::Rules;
use gramme_core::Key;
use gramme_core::gossip::user::Right;
use gramme_core::limits::{SCRIPT_MEMORY_BYTES_MAX, SCRIPT_MS};
use lua::Script;
use std::collections::{BTreeMap, VecDeque};
use std::rc::Rc;
use std::sync::{Mutex, PoisonError};
use std::time::Duration;
use watchdog::Abort;

/// The scripts that this node remembers by the SHA-1 of their texts.
#[derive(Default)]
pub(super) struct Scripts(Mutex<Known>);

#[derive(Default)]
struct Known {
    texts: BTreeMap<String, Bytes>,
    /// Their names, oldest first.
    order: VecDeque<String>,
    bytes: usize,
}

impl Scripts {
    fn find(&self, name: &str) -> Option<Bytes> {
        self.known(|known| known.texts.get(name).cloned())
    }

    /// Remembers a script, and forgets the oldest ones if there are too many. Their clients send them again.
    fn keep(&self, text: &Bytes) -> String {
        let name = lua::sha1(text);
        self.known(|known| {
            if known.texts.contains_key(&name) {
                return;
            }
            known.texts.insert(name.clone(), Bytes::copy_from_slice(text));
            known.order.push_back(name.clone());
            known.bytes += text.len();
            while known.bytes > SCRIPT_BYTES_MAX || known.order.len() > SCRIPTS_MAX {
                let Some(oldest) = known.order.pop_front() else { break };
                known.bytes -= known.texts.remove(&oldest).map_or(0, |text| text.len());
            }
        });
        name
    }

    fn known<T>(&self, run: impl FnOnce(&mut Known) -> T) -> T {
        run(&mut self.0.lock().unwrap_or_else(PoisonError::into_inner))
    }
}

/// Returns the keys that a script names. The error is the answer for the client.
pub(super) fn keys_among(args: &[Bytes]) -> Result<&[Bytes], Reply> {
    let count = integer(&args[2])?;
    let rest = &args[3..];
    match usize::try_from(count) {
        Ok(count) if count <= rest.len() => Ok(&rest[..count]),
        Ok(_) => Err(Reply::err("Number of keys can't be greater than number of args")),
        Err(_) => Err(Reply::err("Number of keys can't be negative")),
    }
}

/// Reads `EVAL script numkeys key... arg...` or one of its kin.
pub(super) fn parse(
    entry: &Entry,
    args: &[Bytes],
    service: &Service,
    scope: Scope,
) -> Result<KeyCommand, Reply> {
    let keys = keys_among(args)?.to_vec();
    let arguments = args[3 + keys.len()..].to_vec();
    let scripts = &service.redis.scripts;
    let (name, text) = if entry.name.starts_with("evalsha") {
        let name = word(&args[1]);
        let text = scripts.find(&name);
        (name, text.ok_or_else(|| Reply::Error("NOSCRIPT No matching script. Please use EVAL.".into()))?)
    } else {
        (scripts.keep(&args[1]), args[1].clone())
    };
    let key = |arg: &Bytes| Key::new(scope.bucket(), arg).map(Some).map_err(Reply::err);
    let named = keys.iter().map(key).collect::<Result<Vec<_>, _>>()?;
    let rules = Rules { scope, reads_only: !entry.writes(), named: named.clone(), lists: Rc::default() };
    let lists = rules.lists.clone();
    let script = Script { text, name, keys, arguments, seed: random::word() };
    let run = move |draft: &mut Draft<'_>| run(&script, &rules, draft);
    let op = if entry.writes() { Op::Put } else { Op::Get };
    Ok(KeyCommand::of_script(named, Action::Run { looks: Looks::Anything, op, run: Box::new(run) }, lists))
}

/// Runs a script once. If it is aborted, or must run again, the draft is left as it was.
fn run(script: &Script, rules: &Rules, draft: &mut Draft<'_>) -> Reply {
    let (before, pending_max) = (draft.so_far(), draft.pending_bytes() + SCRIPT_MEMORY_BYTES_MAX);
    let mut call = |words: &[Bytes]| {
        let reply = rules.call(draft, words)?;
        if draft.pending_bytes() > pending_max { Err(Abort::Memory) } else { Ok(reply) }
    };
    let result = lua::run(script, Duration::from_millis(SCRIPT_MS), &mut call);
    if result.is_err() || rules.lists.are_wanted() {
        draft.go_back(before);
    }
    result.unwrap_or_else(|abort| abort.reply())
}

/// `SCRIPT LOAD`, `EXISTS`, `FLUSH` and `KILL`.
pub(super) fn script(session: &mut Session, shard: &ShardHandle, args: &[Bytes]) -> Reply {
    let scripts = &shard.service.redis.scripts;
    match (&*word(&args[1]), &args[2..]) {
        ("load", [text]) => Reply::Text(scripts.keep(text)),
        ("exists", names @ [_, ..]) => {
            let is_there = |name: &Bytes| Reply::Integer(scripts.find(&word(name)).is_some().into());
            Reply::Array(names.iter().map(is_there).collect())
        }
        ("flush", [] | [_]) => {
            // All users share the scripts of a node.
            let bucket = session.scope.bucket();
            if let Some(who) = session.who().filter(|who| !who.may_with(Right::Write, bucket, b"")) {
                return Reply::Error(format!(
                    "NOPERM this user has no permissions to run the 'script|flush' command here: {} lacks the right write:{bucket}",
                    who.name()
                ));
            }
            scripts.known(|known| *known = Known::default());
            Reply::Ok
        }
        ("kill", []) => Reply::Error("NOTBUSY No scripts in execution right now.".into()),
        _ => super::session::unknown_subcommand("SCRIPT", &args[1]),
    }
}

/// How many scripts a node remembers, and how many bytes they may have together.
const SCRIPTS_MAX: usize = 10_000;
const SCRIPT_BYTES_MAX: usize = 16 << 20;

//! Scripts: EVAL, EVALSHA, their read-only forms, and SCRIPT.
//!
//! A script is one command over keys. What it calls runs on the draft of that command: so it reads its own writes, and nothing is
//! written before it ends. If somebody changes one of its keys meanwhile, it runs again. It may use keys that it has not named;
//! then it runs again too, once they have been read, and so it does once KEYS has found what it asks for.

mod lua;

use super::ShardHandle;
use super::command::{Action, KeyCommand};
use super::numbers::integer;
use super::reply::Reply;
use super::scope::Scope;
use super::session::Session;
use super::table::{self, Entry, Run};
use super::{keyspace, word};
use crate::keys::{Draft, Looks};
use crate::metrics::Op;
use crate::service::Service;
use bytes::Bytes;
use gramme_core::Key;
use std::cell::{Cell, RefCell};
use std::collections::{BTreeMap, VecDeque};
use std::rc::Rc;
use std::sync::{Mutex, PoisonError};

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

/// What KEYS has found for a script, by pattern.
#[derive(Default)]
pub(super) struct Lists {
    /// Whether the script runs by itself. Between MULTI and EXEC nobody would wait for KEYS.
    pub(super) are_possible: Cell<bool>,
    found: RefCell<BTreeMap<Bytes, Reply>>,
    wanted: RefCell<Option<Bytes>>,
}

impl Lists {
    /// Finds the keys that the script has asked for, and returns whether there were any to find.
    pub(super) async fn find(&self, shard: &ShardHandle, scope: Scope) -> bool {
        let Some(pattern) = self.wanted.take() else { return false };
        let found = keyspace::keys(shard, scope, &[Bytes::from_static(b"KEYS"), pattern.clone()]).await;
        self.found.borrow_mut().insert(pattern, found);
        true
    }

    /// Returns the keys that match a pattern, or none if they have yet to be found.
    fn get(&self, pattern: &Bytes) -> Reply {
        let found = self.found.borrow();
        match found.get(pattern) {
            Some(Reply::Failed(failure)) => Reply::err(failure),
            Some(found) => found.clone(),
            None if self.are_possible.get() && found.len() < LISTS_MAX => {
                self.wanted.borrow_mut().get_or_insert_with(|| pattern.clone());
                Reply::Array(Vec::new())
            }
            None => Reply::err("a script may call KEYS with 16 patterns, and not between MULTI and EXEC"),
        }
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
    let run = move |draft: &mut Draft<'_>| {
        let before = draft.so_far();
        let mut call = |words: Vec<Bytes>| rules.call(draft, &words);
        let answer = lua::run(&text, &name, [&keys, &arguments], &mut call);
        if answer.is_err() || rules.lists.wanted.borrow().is_some() {
            draft.go_back(before);
        }
        answer.unwrap_or_else(|limit| limit)
    };
    let op = if entry.writes() { Op::Put } else { Op::Get };
    Ok(KeyCommand::of_script(named, Action::Run { looks: Looks::Anything, op, run: Box::new(run) }, lists))
}

/// What a script may do.
struct Rules {
    scope: Scope,
    reads_only: bool,
    named: Vec<Option<Key>>,
    lists: Rc<Lists>,
}

impl Rules {
    /// Runs a command of the script.
    fn call(&self, draft: &mut Draft<'_>, words: &[Bytes]) -> Reply {
        let Some(entry) = table::find(&words[0]) else {
            let instead = table::instead_of(&word(&words[0]));
            return Reply::err(match instead {
                Some(_) => "Gramme does not support this command in scripts",
                None => "Unknown Redis command called from script",
            });
        };
        if !entry.takes(words.len()) {
            return Reply::err("Wrong number of args calling Redis command from script");
        }
        let action = match entry.run {
            Run::Keys(action) => action,
            _ if entry.name == "time" => {
                let ms = draft.now_ms();
                return Reply::texts([(ms / 1000).to_string(), (ms % 1000 * 1000).to_string()]);
            }
            _ if entry.name == "keys" && !self.scope.has_limits => return self.list(draft, &words[1]),
            _ => return Reply::err("This Redis command is not allowed from script"),
        };
        if self.reads_only && entry.writes() {
            return Reply::err("Write commands are not allowed from read-only scripts.");
        }
        let command = match KeyCommand::parse(entry, action, self.scope.bucket(), words) {
            Ok(command) => command,
            Err(refusal) => return refusal,
        };
        let is_named = || command.named().iter().all(|key| self.named.contains(key));
        if self.scope.has_limits && (command.may_use_any_key() || !is_named()) {
            return Reply::Error(
                "NOPERM a user with rights on some keys must name those of a script in KEYS".into(),
            );
        }
        // If a key has not been read yet, the answer does not matter: the script will run again.
        draft.within(&command).unwrap_or(Reply::Null)
    }
}

impl Rules {
    /// Answers KEYS, without the keys that the script has deleted.
    fn list(&self, draft: &Draft<'_>, pattern: &Bytes) -> Reply {
        let is_deleted = |name: &Reply| match name {
            Reply::Value(name) => {
                Key::new(self.scope.bucket(), name).is_ok_and(|key| draft.has_deleted(&key))
            }
            _ => false,
        };
        match self.lists.get(pattern) {
            Reply::Array(names) => Reply::Array(names.into_iter().filter(|name| !is_deleted(name)).collect()),
            other => other,
        }
    }
}

/// `SCRIPT LOAD`, `EXISTS`, `FLUSH` and `KILL`.
pub(super) fn script(_: &mut Session, shard: &ShardHandle, args: &[Bytes]) -> Reply {
    let scripts = &shard.service.redis.scripts;
    match (&*word(&args[1]), &args[2..]) {
        ("load", [text]) => Reply::Text(scripts.keep(text)),
        ("exists", names @ [_, ..]) => {
            let is_there = |name: &Bytes| Reply::Integer(scripts.find(&word(name)).is_some().into());
            Reply::Array(names.iter().map(is_there).collect())
        }
        ("flush", [] | [_]) => {
            scripts.known(|known| *known = Known::default());
            Reply::Ok
        }
        ("kill", []) => Reply::Error("NOTBUSY No scripts in execution right now.".into()),
        _ => super::session::unknown_subcommand("SCRIPT", &args[1]),
    }
}

/// How many patterns a script may look for.
const LISTS_MAX: usize = 16;
/// How many scripts a node remembers, and how many bytes they may have together.
const SCRIPTS_MAX: usize = 10_000;
const SCRIPT_BYTES_MAX: usize = 16 << 20;

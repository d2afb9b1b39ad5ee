//! The commands that a script calls. An error that Redis would answer too goes to the script. One that only Gramme has aborts it.

use super::watchdog::Abort;
use crate::doors::resp::command::KeyCommand;
use crate::doors::resp::reply::Reply;
use crate::doors::resp::scope::Scope;
use crate::doors::resp::table::{self, Run};
use crate::doors::resp::{ShardHandle, keyspace, word};
use crate::keys::Draft;
use bytes::Bytes;
use gramme_core::Key;
use gramme_core::limits::SCRIPT_MEMORY_BYTES_MAX;
use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::rc::Rc;

/// What a script may do.
pub(super) struct Rules {
    pub(super) scope: Scope,
    pub(super) reads_only: bool,
    pub(super) named: Vec<Option<Key>>,
    pub(super) lists: Rc<Lists>,
}

impl Rules {
    /// Runs a command of the script.
    pub(super) fn call(&self, draft: &mut Draft<'_>, words: &[Bytes]) -> Result<Reply, Abort> {
        let Some(entry) = table::find(&words[0]) else {
            let name = word(&words[0].slice(..words[0].len().min(NAME_BYTES_MAX)));
            return match table::instead_of(&name).is_some() || is_beyond_redis_7_2(&name) {
                true => refuse(&name),
                false => Ok(Reply::err("Unknown Redis command called from script")),
            };
        };
        if !entry.takes(words.len()) {
            return Ok(Reply::err("Wrong number of args calling Redis command from script"));
        }
        let action = match entry.run {
            Run::Keys(action) => action,
            _ if entry.name == "time" => {
                let ms = draft.now_ms();
                return Ok(Reply::texts([(ms / 1000).to_string(), (ms % 1000 * 1000).to_string()]));
            }
            _ if entry.name == "keys" && self.scope.has_limits => return Err(Abort::UndeclaredKey),
            _ if entry.name == "keys" => return self.list(draft, &words[1]),
            _ => return refuse(entry.name),
        };
        if let Some((_, missing)) = MISSING_SUBCOMMANDS.iter().find(|(name, _)| *name == entry.name)
            && let Some(subcommand) =
                missing.iter().find(|name| words[1].eq_ignore_ascii_case(name.as_bytes()))
        {
            return refuse(&format!("{} {subcommand}", entry.name));
        }
        if self.reads_only && entry.writes() {
            return Ok(Reply::err("Write commands are not allowed from read-only scripts."));
        }
        let reply = match KeyCommand::parse(entry, action, self.scope.bucket(), words) {
            Ok(command) => self.run(draft, entry.name, &command)?,
            Err(refusal) => refusal,
        };
        abort_if_unsupported(entry.name, reply)
    }

    fn run(&self, draft: &mut Draft<'_>, name: &str, command: &KeyCommand) -> Result<Reply, Abort> {
        let is_named = || command.named().iter().all(|key| self.named.contains(key));
        if self.scope.has_limits && (command.may_use_any_key() || !is_named()) {
            return Err(Abort::UndeclaredKey);
        }
        let inner = draft.budget.for_script_call();
        let outer = std::mem::replace(&mut draft.budget, inner);
        // If a key has not been read yet, the reply does not matter: the script will run again.
        let reply = draft.within(command).unwrap_or(Reply::Null);
        match std::mem::replace(&mut draft.budget, outer).exceeded() {
            Some(limit) => Err(failed(name, limit)),
            None => Ok(reply),
        }
    }

    /// Answers KEYS, without the keys that the script has deleted.
    fn list(&self, draft: &Draft<'_>, pattern: &Bytes) -> Result<Reply, Abort> {
        let is_deleted = |name: &Reply| match name {
            Reply::Value(name) => {
                Key::new(self.scope.bucket(), name).is_ok_and(|key| draft.has_deleted(&key))
            }
            _ => false,
        };
        match self.lists.get(pattern)? {
            Reply::Array(names) => {
                Ok(Reply::Array(names.into_iter().filter(|name| !is_deleted(name)).collect()))
            }
            other => abort_if_unsupported("keys", other),
        }
    }
}

/// Refuses a command that scripts cannot call here.
fn refuse(name: &str) -> Result<Reply, Abort> {
    if FORBIDDEN_IN_REDIS.split(' ').any(|forbidden| forbidden == name) {
        return Ok(Reply::err("This Redis command is not allowed from script"));
    }
    let name = name.to_ascii_uppercase();
    Err(Abort::Unsupported(format!(
        "it calls {}, and Gramme does not support this command in scripts",
        name.escape_debug()
    )))
}

/// Returns whether a later release of Redis or Valkey has this command, or a module may have it.
fn is_beyond_redis_7_2(name: &str) -> bool {
    name.contains('.') || NEWER_COMMANDS.split(' ').any(|newer| newer == name)
}

fn abort_if_unsupported(name: &str, reply: Reply) -> Result<Reply, Abort> {
    match reply {
        Reply::Unsupported(why) => Err(failed(name, why)),
        Reply::Failed(failure) => Err(failed(name, failure)),
        other => Ok(other),
    }
}

fn failed(name: &str, why: impl std::fmt::Display) -> Abort {
    Abort::Unsupported(format!("in {}, {why}", name.to_ascii_uppercase()))
}

/// What KEYS has found for a script, by pattern.
#[derive(Default)]
pub(in crate::doors::resp) struct Lists {
    /// Whether the script runs by itself. Between MULTI and EXEC nobody would wait for KEYS.
    pub(in crate::doors::resp) are_possible: Cell<bool>,
    found: RefCell<BTreeMap<Bytes, Reply>>,
    wanted: RefCell<Option<Bytes>>,
}

impl Lists {
    /// Finds the keys that the script has asked for, and returns whether there were any to find.
    pub(in crate::doors::resp) async fn find(&self, shard: &ShardHandle, scope: Scope) -> bool {
        let Some(pattern) = self.wanted.take() else { return false };
        let mut keys = keyspace::keys(shard, scope, &[Bytes::from_static(b"KEYS"), pattern.clone()]).await;
        let mut found = self.found.borrow_mut();
        if found.values().chain([&keys]).map(Reply::size).sum::<usize>() > SCRIPT_MEMORY_BYTES_MAX {
            let mib = SCRIPT_MEMORY_BYTES_MAX >> 20;
            keys =
                Reply::Unsupported(format!("the keys take more than {mib} MiB: use SCAN outside the script"));
        }
        found.insert(pattern, keys);
        true
    }

    /// Returns whether the script has asked for keys that have yet to be found.
    pub(super) fn are_wanted(&self) -> bool {
        self.wanted.borrow().is_some()
    }

    /// Returns the keys that match a pattern, or none if they have yet to be found.
    fn get(&self, pattern: &Bytes) -> Result<Reply, Abort> {
        let found = self.found.borrow();
        match found.get(pattern) {
            Some(found) => Ok(found.clone()),
            None if self.are_possible.get() && found.len() < LISTS_MAX => {
                self.wanted.borrow_mut().get_or_insert_with(|| pattern.clone());
                Ok(Reply::Array(Vec::new()))
            }
            None => Err(Abort::Unsupported(format!(
                "a script may call KEYS with {LISTS_MAX} patterns, and not between MULTI and EXEC"
            ))),
        }
    }
}

/// The commands that Redis 7.2 does not allow in scripts either.
const FORBIDDEN_IN_REDIS: &str = "acl auth bgrewriteaof bgsave client config debug discard eval eval_ro evalsha evalsha_ro exec \
    failover fcall fcall_ro function hello latency module monitor multi psubscribe psync punsubscribe quit replconf replicaof reset \
    role save script shutdown slaveof ssubscribe subscribe sunsubscribe sync unsubscribe unwatch watch";
const NEWER_COMMANDS: &str = "delex delifeq digest hexpire hexpireat hexpiretime hgetdel hgetex hpersist hpexpire hpexpireat \
    hpexpiretime hpttl hsetex httl msetex vadd vcard vdim vemb vgetattr vinfo vismember vlinks vrandmember vrange vrem vsetattr vsim \
    xackdel xdelex";
/// Subcommands of commands over keys that scripts can call in Redis.
const MISSING_SUBCOMMANDS: [(&str, &[&str]); 3] = [
    ("memory", &["doctor", "help", "malloc-stats", "purge", "stats"]),
    ("object", &["freq", "help", "idletime", "refcount"]),
    ("xinfo", &["consumers", "groups", "help"]),
];
/// How many bytes of an unknown command's name are looked at.
const NAME_BYTES_MAX: usize = 128;
/// How many patterns a script may look for.
const LISTS_MAX: usize = 16;

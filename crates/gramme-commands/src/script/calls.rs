//! The commands that a script calls. An error that Redis would answer too goes to the script. One that only Gramme has aborts it.

use super::watchdog::Abort;
use crate::glob::Pattern;
use crate::table::{self, Run};
use crate::{Draft, Exceeded, Interrupt, KeyCommand, word};
use bytes::Bytes;
use gramme_core::Key;
use gramme_wire::resp::Reply;
use std::collections::BTreeSet;
use std::rc::Rc;

/// What a script may do.
pub(super) struct Rules {
    pub(super) bucket: &'static str,
    pub(super) reads_only: bool,
    /// The keys of a script that may use no others.
    pub(super) declared_only: Option<Rc<[Option<Key>]>>,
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
        match entry.run {
            Run::Keys(_) | Run::Strings(_) => {}
            _ if entry.name == "time" => {
                let ms = draft.now_ms();
                return Ok(Reply::texts([(ms / 1000).to_string(), (ms % 1000 * 1000).to_string()]));
            }
            _ if entry.name == "ping" && words.len() == 1 => return Ok(Reply::Simple("PONG")),
            _ if matches!(entry.name, "ping" | "echo") && words.len() == 2 => {
                return Ok(Reply::Value(words[1].clone()));
            }
            _ if entry.name == "publish" => return self.publish(draft, words),
            _ if entry.name == "keys" && self.declared_only.is_some() => return Err(Abort::UndeclaredKey),
            _ if entry.name == "keys" => return self.list(draft, &words[1]),
            _ => return refuse(entry.name),
        }
        if let Some((_, missing)) = MISSING_SUBCOMMANDS.iter().find(|(name, _)| *name == entry.name)
            && let Some(subcommand) =
                missing.iter().find(|name| words[1].eq_ignore_ascii_case(name.as_bytes()))
        {
            return refuse(&format!("{} {subcommand}", entry.name));
        }
        if self.reads_only && entry.writes() {
            return Ok(Reply::err("Write commands are not allowed from read-only scripts."));
        }
        let reply = match KeyCommand::parse(entry, self.bucket, words) {
            Some(Ok(command)) => self.run(draft, entry.name, &command)?,
            Some(Err(refusal)) => refusal,
            None => return refuse(entry.name),
        };
        abort_if_unsupported(entry.name, reply)
    }

    /// Answers `redis.acl_check_cmd`: whether the permissions of this run allow a command.
    pub(super) fn is_allowed(&self, draft: &Draft<'_>, words: &[Bytes]) -> Reply {
        let Some(entry) = table::find(&words[0]) else {
            return Reply::err("Invalid command passed to redis.acl_check_cmd()");
        };
        let is_declared = |name: &Bytes| {
            let key = Key::new(self.bucket, name).ok();
            self.declared_only.as_ref().is_none_or(|declared| declared.contains(&key))
        };
        Reply::Boolean(match entry.name {
            "publish" | "spublish" => draft.may_publish,
            _ if self.reads_only && entry.writes() => false,
            _ => !entry.takes(words.len()) || entry.keys_among(words).all(is_declared),
        })
    }

    fn run(&self, draft: &mut Draft<'_>, name: &str, command: &KeyCommand) -> Result<Reply, Abort> {
        if let Some(declared) = &self.declared_only
            && (command.may_use_any_key() || !command.keys.iter().all(|key| declared.contains(key)))
        {
            return Err(Abort::UndeclaredKey);
        }
        let inner = draft.budget.for_script_call(draft.script_limits.visits_max);
        let outer = std::mem::replace(&mut draft.budget, inner);
        // If a key has not been read yet, the reply does not matter: the script will run again.
        let reply = draft.within(command).or_else(|| draft.reads_later().then_some(Reply::Null));
        match std::mem::replace(&mut draft.budget, outer).exceeded() {
            Some(limit) => {
                if let Exceeded::Visits(_) = limit {
                    draft.interrupt(Interrupt::ScriptLimit);
                }
                Err(failed(name, limit))
            }
            None => reply.ok_or_else(|| failed(name, "a key cannot be read")),
        }
    }

    fn publish(&self, draft: &mut Draft<'_>, words: &[Bytes]) -> Result<Reply, Abort> {
        if self.reads_only {
            return Ok(Reply::err("Write commands are not allowed from read-only scripts."));
        }
        if !draft.may_publish {
            return Err(failed("publish", "the user needs the permission to publish on all channels"));
        }
        let subscribers = draft.publish(&words[1], &words[2]);
        subscribers.map_or_else(|| refuse("publish"), |count| Ok(Reply::Integer(count as i64)))
    }

    /// Answers KEYS from a listing that the door has made, with the changes of the draft.
    fn list(&self, draft: &mut Draft<'_>, pattern: &Bytes) -> Result<Reply, Abort> {
        let listing =
            draft.listings.iter().find(|(listed, _)| listed == pattern).map(|(_, keys)| keys.clone());
        let mut names = match listing {
            Some(Reply::Array(names)) => names,
            Some(other) => return abort_if_unsupported("keys", other),
            None => {
                if draft.listings.len() < LISTS_MAX {
                    draft.interrupt(Interrupt::NeedsListing(pattern.clone()));
                }
                return Err(Abort::Unsupported(format!("a script may call KEYS with {LISTS_MAX} patterns")));
            }
        };
        let (Ok(pattern), bucket) = (Pattern::read(pattern), self.bucket) else {
            return Ok(Reply::Array(names));
        };
        let changed =
            || draft.changed_keys().filter(|(key, _)| key.bucket() == bucket && pattern.matches(key.key()));
        let stale: BTreeSet<&[u8]> = changed().map(|(key, _)| key.key()).collect();
        names.retain(|name| !matches!(name, Reply::Value(name) if stale.contains(&name[..])));
        let written = changed().filter(|(_, has_value)| *has_value);
        names.extend(written.map(|(key, _)| Reply::Value(Bytes::copy_from_slice(key.key()))));
        Ok(Reply::Array(names))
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

/// The commands that Redis 7.2 does not allow in scripts either.
const FORBIDDEN_IN_REDIS: &str = "acl auth bgrewriteaof bgsave client config debug discard eval eval_ro evalsha evalsha_ro exec \
    failover fcall fcall_ro function hello latency module monitor multi psubscribe psync punsubscribe quit replconf replicaof reset \
    role save script shutdown slaveof ssubscribe subscribe sunsubscribe sync unsubscribe unwatch watch";
const NEWER_COMMANDS: &str = "delex delifeq digest hexpire hexpireat hexpiretime hgetdel hgetex hpersist hpexpire hpexpireat \
    hpexpiretime hpttl hsetex httl msetex vadd vcard vdim vemb vgetattr vinfo vismember vlinks vrandmember vrange vrem vsetattr vsim \
    xackdel xdelex";
/// Subcommands of commands over keys that scripts can call in Redis.
const MISSING_SUBCOMMANDS: [(&str, &[&str]); 4] = [
    ("memory", &["doctor", "help", "malloc-stats", "purge", "stats"]),
    ("object", &["freq", "help", "idletime", "refcount"]),
    ("xgroup", &["help"]),
    ("xinfo", &["help"]),
];
/// How many bytes of an unknown command's name are looked at.
const NAME_BYTES_MAX: usize = 128;
/// How many patterns a script may look for.
const LISTS_MAX: usize = 16;

//! Runs the commands that a script calls. An error that Redis would also return goes to the script; one specific to Gramme aborts it.

mod databases;
mod queries;
mod results;

use super::watchdog::Abort;
use crate::errors::wrong_arity;
use crate::table::{self, Entry, Run};
use crate::{Draft, Exceeded, Interrupt, KeyCommand, word};
use bytes::Bytes;
use gramme_core::Key;
use gramme_wire::pubsub::Subject;
use gramme_wire::resp::Reply;
pub use queries::{Query, scan_page};
use std::cell::OnceCell;
use std::collections::BTreeSet;
use std::rc::Rc;

/// What a script may do.
pub(super) struct Rules {
    pub(super) bucket: &'static str,
    pub(super) reads_only: bool,
    pub(super) source: Bytes,
    /// The declared keys, if the script may use no others.
    pub(super) declared_only: Option<Rc<[Option<Key>]>>,
}

/// Handles the calls of one execution of a script.
pub(super) struct Calls<'r> {
    rules: &'r Rules,
    bucket: &'static str,
    /// How many times the script has called RANDOMKEY.
    random_keys: usize,
    /// Whether the script may look at the reply to PUBLISH.
    uses_publish_reply: OnceCell<bool>,
    /// The names of the keys that the script has read, if its client tracks them.
    pub(super) reads: BTreeSet<Bytes>,
}

impl<'r> Calls<'r> {
    pub(super) fn new(rules: &'r Rules) -> Calls<'r> {
        Calls {
            rules,
            bucket: rules.bucket,
            random_keys: 0,
            uses_publish_reply: OnceCell::new(),
            reads: BTreeSet::new(),
        }
    }

    pub(super) fn call(&mut self, draft: &mut Draft<'_>, words: &[Bytes]) -> Result<Reply, Abort> {
        let Some(entry) = table::find(&words[0]) else {
            let name = word(&words[0].slice(..words[0].len().min(NAME_BYTES_MAX)));
            // Redis 7.2 lacks all other commands too, so a script can test for them.
            return match table::alternative_to(&name).is_some() {
                true => refuse(&name),
                false => Ok(Reply::err("Unknown Redis command called from script")),
            };
        };
        if !entry.accepts_arity(words.len()) {
            return Ok(Reply::err("Wrong number of args calling Redis command from script"));
        }
        if queries::is_denied(draft, entry.name) {
            let name = entry.name;
            return Ok(Reply::err(format_args!(
                "ACL failure in script: this user has no permissions to run the '{name}' command"
            )));
        }
        if !matches!(entry.run, Run::Keys(_) | Run::Strings(_)) {
            return self.call_without_keys(draft, entry, words);
        }
        if let Some((_, missing)) = MISSING_SUBCOMMANDS.iter().find(|(name, _)| *name == entry.name)
            && let Some(subcommand) =
                missing.iter().find(|name| words[1].eq_ignore_ascii_case(name.as_bytes()))
        {
            return refuse(&format!("{} {subcommand}", entry.name));
        }
        if self.rules.reads_only && entry.writes() {
            return Ok(Reply::err(READS_ONLY));
        }
        let reply = match KeyCommand::parse(entry, self.bucket, words) {
            Some(Ok(command)) => {
                if !entry.writes() && super::tracking::is_requested(draft) {
                    self.reads.extend(command.keys().map(|key| Bytes::copy_from_slice(key.key())));
                }
                self.run(draft, entry.name, &command)?
            }
            Some(Err(refusal)) => refusal,
            None => return refuse(entry.name),
        };
        abort_if_unsupported(entry.name, reply)
    }

    fn call_without_keys(
        &mut self,
        draft: &mut Draft<'_>,
        entry: &Entry,
        words: &[Bytes],
    ) -> Result<Reply, Abort> {
        match (entry.name, &words[1..]) {
            ("ping", []) => Ok(Reply::Simple("PONG")),
            ("ping" | "echo", [text]) => Ok(Reply::Value(text.clone())),
            ("ping", _) => Ok(wrong_arity("ping")),
            ("readonly" | "readwrite" | "asking", _) => Ok(Reply::Ok),
            // No node has the script's writes yet.
            ("wait", _) => Ok(Reply::Integer(0)),
            ("time", _) => {
                let ms = draft.now_ms();
                Ok(Reply::texts([(ms / 1000).to_string(), (ms % 1000 * 1000).to_string()]))
            }
            ("publish" | "spublish", [channel, message]) => self.publish(draft, entry.name, channel, message),
            ("keys" | "scan" | "dbsize" | "randomkey" | "flushdb" | "flushall", _)
                if self.rules.declared_only.is_some() =>
            {
                Err(Abort::UndeclaredKey)
            }
            ("keys", pattern @ [_]) => self.keys(draft, pattern),
            ("scan", arguments) => self.scan(draft, arguments),
            ("dbsize", _) => self.count_keys(draft),
            ("randomkey", _) => self.random_key(draft),
            ("select", [number]) => self.select(draft, number),
            ("flushdb" | "flushall", options) => self.flush(draft, entry.name, options),
            ("cluster", [subcommand, ..])
                if self.rules.declared_only.is_some() && word(subcommand) == "countkeysinslot" =>
            {
                Err(Abort::UndeclaredKey)
            }
            ("info" | "pubsub" | "cluster" | "command" | "slowlog", arguments) => {
                self.query_door(draft, entry.name, arguments)
            }
            _ => refuse(entry.name),
        }
    }

    /// Implements `redis.acl_check_cmd`: whether this run's permissions allow a command.
    pub(super) fn is_allowed(&self, draft: &mut Draft<'_>, words: &[Bytes]) -> Result<Reply, Abort> {
        let Some(entry) = table::find(&words[0]) else {
            return Ok(Reply::err("Invalid command passed to redis.acl_check_cmd()"));
        };
        let is_declared = |name: &Bytes| {
            let key = Key::new(self.bucket, name).ok();
            self.rules.declared_only.as_ref().is_none_or(|declared| declared.contains(&key))
        };
        Ok(Reply::Boolean(match entry.name {
            "publish" | "spublish" => draft.may_publish,
            _ if self.rules.reads_only && entry.writes() || queries::is_denied(draft, entry.name) => false,
            // Only the door knows these permissions.
            "select" | "flushall" | "slowlog" | "pubsub" => {
                return self.query_door(draft, "acl", &[entry.name.into()]);
            }
            "keys" | "scan" | "dbsize" | "randomkey" | "flushdb" => self.rules.declared_only.is_none(),
            _ => !entry.accepts_arity(words.len()) || entry.keys_among(words).all(is_declared),
        }))
    }

    fn run(&self, draft: &mut Draft<'_>, name: &str, command: &KeyCommand) -> Result<Reply, Abort> {
        if let Some(declared) = &self.rules.declared_only
            && (command.may_use_any_key() || !command.keys.iter().all(|key| declared.contains(key)))
        {
            return Err(Abort::UndeclaredKey);
        }
        let inner = draft.budget.for_script_call(draft.script_limits.visits_max);
        let outer = std::mem::replace(&mut draft.budget, inner);
        let reply = draft.run_in_script(command);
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

    fn publish(
        &self,
        draft: &mut Draft<'_>,
        name: &'static str,
        channel: &Bytes,
        message: &Bytes,
    ) -> Result<Reply, Abort> {
        if self.rules.reads_only {
            return Ok(Reply::err(READS_ONLY));
        }
        if !draft.may_publish {
            return Err(failed(name, "the user needs permission to publish on all channels"));
        }
        let subject = if name == "publish" { Subject::Channel } else { Subject::ShardChannel };
        let Some(here) = draft.publish(subject, channel, message) else { return refuse(name) };
        // Only the door can count the subscribers of all nodes, and the script then runs again.
        let is_used =
            *self.uses_publish_reply.get_or_init(|| results::may_use_publish_reply(&self.rules.source));
        let query = self.query(name, std::slice::from_ref(channel));
        if is_used && queries::may_ask(draft, &query, PUBLISH_QUERIES_MAX) {
            return queries::door_reply(draft, name, query);
        }
        Ok(Reply::Integer(here as i64))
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

fn abort_if_unsupported(name: &str, reply: Reply) -> Result<Reply, Abort> {
    match reply {
        Reply::Unsupported(reason) => Err(failed(name, reason)),
        Reply::Failed(failure) => Err(failed(name, failure)),
        other => Ok(other),
    }
}

fn failed(name: &str, reason: impl std::fmt::Display) -> Abort {
    Abort::Unsupported(format!("in {}, {reason}", name.to_ascii_uppercase()))
}

const READS_ONLY: &str = "Write commands are not allowed from read-only scripts.";
/// The commands that Redis 7.2 does not allow in scripts either.
const FORBIDDEN_IN_REDIS: &str = "acl auth bgrewriteaof bgsave client config debug discard eval eval_ro evalsha evalsha_ro exec \
    failover fcall fcall_ro function hello latency module monitor multi psubscribe psync punsubscribe quit replconf replicaof reset \
    role save script shutdown slaveof ssubscribe subscribe sunsubscribe sync unsubscribe unwatch waitaof watch";
/// Subcommands of key commands that scripts can call in Redis, but not in Gramme.
const MISSING_SUBCOMMANDS: [(&str, &[&str]); 4] = [
    ("memory", &["doctor", "help", "malloc-stats", "purge", "stats"]),
    ("object", &["freq", "help", "idletime", "refcount"]),
    ("xgroup", &["help"]),
    ("xinfo", &["help"]),
];
/// A script that has made this many queries gets only its node's count for further channels.
const PUBLISH_QUERIES_MAX: usize = 32;
/// How many bytes of an unknown command's name are considered.
const NAME_BYTES_MAX: usize = 128;

//! The scripts that this node remembers for EVALSHA, and the command SCRIPT.

use super::scope::Scope;
use super::session::Session;
use super::{ShardHandle, keyspace, word};
use crate::service::Service;
use bytes::Bytes;
use gramme_commands::script::{self, ScriptCache, Text};
use gramme_commands::table::Entry;
use gramme_core::gossip::user::Right;
use gramme_core::limits::SCRIPT_MEMORY_BYTES_MAX;
use gramme_wire::resp::Reply;
use std::sync::{Mutex, MutexGuard, PoisonError};

#[derive(Default)]
pub(super) struct Scripts(Mutex<ScriptCache>);

impl Scripts {
    fn lock(&self) -> MutexGuard<'_, ScriptCache> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Remembers a script.
    fn keep(&self, source: &Bytes) -> Text {
        let text = Text::new(source.clone());
        self.lock().keep(&text);
        text
    }
}

/// Finds the script of `EVAL script numkeys key... arg...` or one of its kin.
pub(super) fn text_of(entry: &Entry, args: &[Bytes], service: &Service) -> Result<Text, Reply> {
    script::keys_among(args)?;
    let scripts = &service.redis.scripts;
    let text = match entry.name.starts_with("evalsha") {
        true => scripts.lock().find(&word(&args[1])),
        false => Some(scripts.keep(&args[1])),
    };
    text.ok_or_else(|| Reply::Error("NOSCRIPT No matching script. Please use EVAL.".into()))
}

/// Runs KEYS for a script, and adds the reply to those that the script gets when it runs again.
pub(super) async fn list_keys(
    shard: &ShardHandle,
    scope: Scope,
    pattern: Bytes,
    listings: &mut Vec<(Bytes, Reply)>,
) {
    let mut keys = keyspace::keys(shard, scope, &[Bytes::from_static(b"KEYS"), pattern.clone()]).await;
    let earlier: usize = listings.iter().map(|(_, keys)| keys.size()).sum();
    if earlier + keys.size() > SCRIPT_MEMORY_BYTES_MAX {
        let mib = SCRIPT_MEMORY_BYTES_MAX >> 20;
        keys = Reply::Unsupported(format!("the keys take more than {mib} MiB: use SCAN outside the script"));
    }
    listings.push((pattern, keys));
}

/// `SCRIPT LOAD`, `EXISTS`, `FLUSH` and `KILL`.
pub(super) fn script(session: &mut Session, shard: &ShardHandle, args: &[Bytes]) -> Reply {
    let scripts = &shard.service.redis.scripts;
    match (&*word(&args[1]), &args[2..]) {
        ("load", [text]) => Reply::Text(scripts.keep(text).name),
        ("exists", names @ [_, ..]) => {
            let is_there = |name: &Bytes| Reply::Integer(scripts.lock().find(&word(name)).is_some().into());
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
            *scripts.lock() = ScriptCache::default();
            Reply::Ok
        }
        ("kill", []) => Reply::Error("NOTBUSY No scripts in execution right now.".into()),
        _ => super::session::unknown_subcommand("SCRIPT", &args[1]),
    }
}

//! Looks up the script for EVAL and EVALSHA, and implements SCRIPT.

mod queries;

use crate::doors::resp::dispatch::handlers::ReplyFuture;
use crate::doors::resp::session::{Session, unknown_subcommand, wrong_arity};
use crate::doors::resp::{RespShard, word};
use crate::os::script_timer;
use crate::service::Service;
use bytes::Bytes;
use gramme_commands::are_flush_options;
use gramme_commands::script::{self, Text};
use gramme_commands::table::Entry;
use gramme_core::bucket::BUCKETS_OF_DATABASES;
use gramme_core::gossip::user::Right;
use gramme_core::limits::{REQUEST_MS, SCRIPT_MS, SHARD_SCRIPT_MS};
use gramme_node::request::{AdminRequest, Response};
use gramme_wire::resp::Reply;
pub(in crate::doors::resp) use queries::{answer as answer_query, too_much_listed};
use std::time::{Duration, Instant};

/// Returns the script of `EVAL script numkeys key... arg...` or one of its variants.
pub(crate) fn text_of(entry: &Entry, args: &[Bytes], service: &Service) -> Result<Text, Reply> {
    script::keys_among(args)?;
    let scripts = &service.cluster.scripts;
    if entry.name.starts_with("evalsha") {
        let unknown = || Reply::Error("NOSCRIPT No matching script. Please use EVAL.".into());
        return scripts.find(&word(&args[1])).ok_or_else(unknown);
    }
    let text = Text::new(args[1].clone());
    scripts.keep(&text);
    Ok(text)
}

/// Returns whether this is an EVALSHA of a script that this node does not have.
pub(crate) fn is_missing(service: &Service, args: &[Bytes]) -> bool {
    let is_evalsha = args[0].get(..7).is_some_and(|start| start.eq_ignore_ascii_case(b"evalsha"));
    is_evalsha && args.get(1).is_some_and(|name| service.cluster.scripts.find(&word(name)).is_none())
}

/// Fetches the scripts with these hashes from other nodes, if this node does not have them.
pub(crate) async fn fetch(shard: &RespShard, names: &[Bytes]) {
    let service = &shard.service;
    let missing = |names: &[Bytes]| -> Vec<Bytes> {
        let names = names.iter().filter(|name| name.len() == NAME_BYTES).map(word);
        names.filter(|name| service.cluster.scripts.find(name).is_none()).map(Bytes::from).collect()
    };
    // A node that has just started may not have connected to the others yet.
    let deadline = Instant::now() + shard.service.cluster.timeouts.request();
    while Instant::now() < deadline && shard.redis.loading_reason(service).await.is_some() {
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
    for names in names.chunks(NAMES_PER_REQUEST) {
        let mut wanted = missing(names);
        while !wanted.is_empty() {
            shard.relay.fetch_scripts(wanted.clone()).await;
            // A reply omits some scripts if their total size is large, so repeat while there is progress.
            let before = std::mem::replace(&mut wanted, missing(names)).len();
            if wanted.len() >= before {
                break;
            }
        }
    }
}

/// `SCRIPT LOAD`, `EXISTS`, `FLUSH` and `KILL`.
pub(crate) fn script<'a>(
    session: &'a mut Session,
    shard: &'a RespShard,
    args: &'a [Bytes],
) -> ReplyFuture<'a> {
    Box::pin(async move {
        match (&*word(&args[1]), &args[2..]) {
            ("load", [source]) => load(shard, Text::new(source.clone())).await,
            ("exists", names @ [_, ..]) => {
                fetch(shard, names).await;
                let exists = |name| shard.service.cluster.scripts.find(&word(name)).is_some();
                Reply::Array(names.iter().map(|name| Reply::Integer(exists(name).into())).collect())
            }
            ("flush", options) if are_flush_options(options) => flush(session, shard).await,
            ("flush", _) => Reply::err("SCRIPT FLUSH only support SYNC|ASYNC option"),
            ("kill", []) => kill(session, shard).await,
            (name @ ("load" | "exists" | "kill"), _) => wrong_arity(&format!("script|{name}")),
            _ => unknown_subcommand("SCRIPT", &args[1]),
        }
    })
}

async fn load(shard: &RespShard, text: Text) -> Reply {
    if let Err(refusal) = compile(shard, &text).await {
        return refusal;
    }
    shard.relay.load_script(&text).await;
    Reply::Text(text.name)
}

/// Compiles on the shard's thread if that is quick, and otherwise on another.
async fn compile(shard: &RespShard, text: &Text) -> Result<(), Reply> {
    if let Some(result) = script::compile(text, script_timer::start(SHARD_SCRIPT_MS)) {
        return result;
    }
    let (_guard, text) = (shard.redis.compiling.lock().await, text.clone());
    let compiled =
        tokio::task::spawn_blocking(move || script::compile(&text, script_timer::start(SCRIPT_MS)));
    let too_slow = || Err(Reply::err(format_args!("the script takes more than {SCRIPT_MS} ms to compile")));
    compiled.await.ok().flatten().unwrap_or_else(too_slow)
}

/// Only a script in a strict bucket blocks other keys. As in Redis, it may be in any database, but the user must be able to write there.
async fn kill(session: &Session, shard: &RespShard) -> Reply {
    let may_write = |bucket: &str| session.who().is_none_or(|who| who.may_with(Right::Write, bucket, b""));
    let buckets = Vec::from_iter(
        BUCKETS_OF_DATABASES
            .into_iter()
            .filter(|bucket| shard.service.is_strict(bucket) && may_write(bucket)),
    );
    for bucket in buckets {
        if let Response::Killed(true) =
            shard.service.call(REQUEST_MS, AdminRequest::KillScript(bucket.to_owned()).into()).await
        {
            return Reply::Ok;
        }
    }
    Reply::Error("NOTBUSY No scripts in execution right now.".into())
}

async fn flush(session: &Session, shard: &RespShard) -> Reply {
    // All users share the scripts, so a flush needs write permission on the whole database.
    let bucket = session.scope.bucket();
    if let Some(who) = session.who().filter(|who| !who.may_with(Right::Write, bucket, b"")) {
        return Reply::Error(format!(
            "NOPERM this user has no permissions to run the 'script|flush' command here: {} lacks the permission write:{bucket}",
            who.name()
        ));
    }
    shard.relay.flush_scripts().await;
    Reply::Ok
}

/// The length of a SHA-1 in hexadecimal.
const NAME_BYTES: usize = 40;
const NAMES_PER_REQUEST: usize = 1000;

//! Blocking commands such as BLPOP. The command is retried whenever one of its keys changes, and the client's later commands wait behind
//! it.

use super::command::Command;
use crate::doors::resp::conn::scope::Scope;
use crate::doors::resp::{RespShard, table, word};
use crate::keys::{AwaitedType, QueueEntry};
use bytes::Bytes;
use gramme_commands::group_among;
use gramme_core::Key;
use gramme_node::Delivery;
use gramme_wire::resp::Reply;
use std::sync::Arc;

/// A reply, with the deliveries of the elements that it carries.
type Served = (Reply, Vec<Delivery>);

/// A blocked command.
pub(crate) struct Waiting {
    pub(crate) command: Command,
    /// The command's arguments, to recheck its permissions.
    pub(crate) args: Vec<Bytes>,
    /// The deadline, or `None` to wait forever.
    deadline: Option<tokio::time::Instant>,
    awaited: AwaitedType,
    queue_entry: QueueEntry,
    _blocked: Arc<()>,
}

/// The result of a blocking command's first attempt.
pub(crate) enum Started {
    Served(Box<Command>, Served),
    Blocked(Box<Waiting>),
}

/// Runs a blocking command for the first time.
pub(crate) async fn start(shard: &RespShard, command: Command, args: &[Bytes]) -> Started {
    let (awaited, key_count) = match &*word(&args[0]) {
        "xread" => (AwaitedType::Stream, usize::MAX),
        "xreadgroup" => (AwaitedType::Group(group_among(args).cloned().unwrap_or_default()), usize::MAX),
        "bzpopmin" | "bzpopmax" | "bzmpop" => (AwaitedType::SortedSet, usize::MAX),
        // The second key is the destination.
        "blmove" | "brpoplpush" => (AwaitedType::List, 1),
        _ => (AwaitedType::List, usize::MAX),
    };
    let deadline = command
        .block_timeout()
        .flatten()
        .and_then(|timeout| tokio::time::Instant::now().checked_add(timeout));
    let keys: Vec<Key> = command.keys().take(key_count).cloned().collect();
    let command = match awaited {
        AwaitedType::Stream => match with_last_ids(shard, command.scope, args, &keys).await {
            Ok(command) => command,
            Err(error) => return Started::Served(command.into(), (error, Vec::new())),
        },
        _ => command,
    };
    shard.keys.arrivals.yield_to_blocked(&keys, &awaited).await;
    let served = command.run_waiting(shard).await;
    if !is_nothing(&served.0) {
        return Started::Served(command.into(), served);
    }
    let (queue_entry, _blocked) =
        (shard.keys.arrivals.join(shard, keys, awaited.clone()), shard.redis.blocked.clone());
    let args = args.to_vec();
    Started::Blocked(Box::new(Waiting { command, args, deadline, awaited, queue_entry, _blocked }))
}

impl Waiting {
    /// Resolves when the command should be retried, or has timed out. Cancel-safe.
    pub(crate) async fn due(&self) {
        match self.deadline {
            None => self.queue_entry.woken().await,
            Some(deadline) => _ = tokio::time::timeout_at(deadline, self.queue_entry.woken()).await,
        }
    }

    /// Retries the command. Returns `None` if the client must keep waiting.
    pub(crate) async fn retry(&mut self, shard: &RespShard) -> Option<Served> {
        let served = self.queue_entry.attempt(self.attempt(shard)).await;
        let has_timed_out = self.deadline.is_some_and(|deadline| tokio::time::Instant::now() >= deadline);
        // On timeout, Redis replies with a null array regardless of the command.
        served.or_else(|| has_timed_out.then_some((Reply::NoArray, Vec::new())))
    }

    /// As in Redis, a key of another type does not end the wait. WRONGTYPE is returned only once there is something to pop, for example
    /// when the destination of BLMOVE is not a list.
    async fn attempt(&self, shard: &RespShard) -> Option<Served> {
        let mut served = self.command.run_waiting(shard).await;
        if matches!(&served.0, Reply::Error(error) if error.starts_with("WRONGTYPE")) {
            if !self.has_key_of_awaited_type(shard).await {
                return None;
            }
            served = self.command.run_waiting(shard).await;
        }
        Some(served).filter(|(reply, _)| !is_nothing(reply))
    }

    async fn has_key_of_awaited_type(&self, shard: &RespShard) -> bool {
        let count = match self.awaited {
            AwaitedType::List => "LLEN",
            AwaitedType::SortedSet => "ZCARD",
            AwaitedType::Stream => "XLEN",
            // The group was deleted with its stream, so there is nothing left to wait for.
            AwaitedType::Group(_) => return true,
        };
        for key in self.queue_entry.keys() {
            match run(shard, self.command.scope, count, key, &[]).await {
                Reply::Integer(0) | Reply::Error(_) => {}
                _ => return true,
            }
        }
        false
    }
}

fn is_nothing(reply: &Reply) -> bool {
    matches!(reply, Reply::Null | Reply::NoArray)
}

/// Returns the XREAD with each `$` replaced by the id of its stream's last entry, so that every retry reads from the same position.
/// A `+` of an empty stream waits for all new entries.
async fn with_last_ids(
    shard: &RespShard,
    scope: Scope,
    args: &[Bytes],
    keys: &[Key],
) -> Result<Command, Reply> {
    let mut args = args.to_vec();
    for (id, key) in args.iter_mut().rev().zip(keys.iter().rev()).filter(|(id, _)| **id == "$" || **id == "+")
    {
        *id = match run(shard, scope, "XREVRANGE", key, &["+", "-", "COUNT", "1"]).await {
            Reply::Array(entries) if *id == "+" && !entries.is_empty() => continue,
            Reply::Array(entries) => first_text(&entries).unwrap_or_else(|| "0-0".into()),
            error => return Err(error),
        };
    }
    parse(shard, scope, &args)
}

fn first_text(replies: &[Reply]) -> Option<Bytes> {
    match replies.first()? {
        Reply::Array(parts) => first_text(parts),
        Reply::Value(text) => Some(text.clone()),
        Reply::Text(text) => Some(text.clone().into()),
        _ => None,
    }
}

/// Runs a command on a key that the client is permitted to use.
async fn run(shard: &RespShard, scope: Scope, name: &'static str, key: &Key, rest: &[&'static str]) -> Reply {
    let start = [name.into(), Bytes::copy_from_slice(key.key())];
    let args: Vec<Bytes> = start.into_iter().chain(rest.iter().copied().map(Bytes::from)).collect();
    match parse(shard, scope, &args) {
        Ok(command) => Box::pin(command.run(shard)).await,
        Err(error) => error,
    }
}

fn parse(shard: &RespShard, scope: Scope, args: &[Bytes]) -> Result<Command, Reply> {
    let command = table::find(&args[0]).and_then(|entry| Command::parse(entry, args, shard, scope));
    command.expect("the table has these commands over keys")
}

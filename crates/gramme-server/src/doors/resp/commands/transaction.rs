//! MULTI, EXEC, DISCARD, WATCH and UNWATCH. Each connection keeps the commands that its client queues, and the keys
//! that its client watches.

mod exec;
mod watched;

use crate::doors::resp::RespShard;
use crate::doors::resp::conn::record::Transaction;
use crate::doors::resp::dispatch::handlers::ReplyFuture;
use crate::doors::resp::dispatch::rounds;
use crate::doors::resp::session::{Session, help};
use bytes::Bytes;
use gramme_commands::table::{self, Entry};
use gramme_core::Key;
use gramme_core::limits::{TRANSACTION_BYTES_MAX, TRANSACTION_COMMANDS_MAX, WATCHED_KEYS_MAX};
use gramme_wire::resp::Reply;
pub(crate) use watched::Watched;

/// The commands that a connection has queued since MULTI.
#[derive(Default)]
pub(crate) struct Queue {
    commands: Vec<Vec<Bytes>>,
    bytes: usize,
    is_refused: bool,
}

impl Queue {
    /// Returns the number of queued commands.
    pub(crate) fn len(&self) -> usize {
        self.commands.len()
    }

    /// Returns how many bytes the commands take in memory.
    pub(crate) fn bytes(&self) -> usize {
        self.bytes
    }

    /// Refuses a command. EXEC then runs none of the queued commands.
    pub(crate) fn refuse(&mut self, error: Reply) -> Reply {
        *self = Queue { is_refused: true, ..Queue::default() };
        error
    }

    /// Queues a command, or refuses it. `affordable_bytes` is what the node's memory limit allows for a transaction.
    pub(crate) fn add(&mut self, entry: &Entry, args: &[Bytes], affordable_bytes: usize) -> Reply {
        let bytes_max = TRANSACTION_BYTES_MAX.min(affordable_bytes);
        let bytes = self.bytes + args.iter().map(|arg| arg.len() + size_of::<Bytes>()).sum::<usize>();
        // CLIENT REPLY would leave holes in the reply of EXEC.
        let mutes = entry.name == "client" && args[1].eq_ignore_ascii_case(b"reply");
        // A login cannot take effect between two commands that commit together.
        let logs_in = matches!(entry.name, "auth" | "hello");
        let refusal = if entry.is_refused_in_multi() || mutes || logs_in {
            Reply::err("Command not allowed inside a transaction")
        } else if let Some(unknown) = bad_subcommand(entry, args) {
            unknown
        } else if self.commands.len() >= TRANSACTION_COMMANDS_MAX || bytes > bytes_max {
            Reply::err(format_args!(
                "the transaction is too large: the limit is {TRANSACTION_COMMANDS_MAX} commands and {bytes_max} bytes in total"
            ))
        } else {
            if !self.is_refused {
                self.commands.push(args.to_vec());
                self.bytes = bytes;
            }
            return Reply::Simple("QUEUED");
        };
        self.refuse(refusal)
    }
}

/// Returns the error for a key command with an invalid subcommand.
fn bad_subcommand(entry: &Entry, args: &[Bytes]) -> Option<Reply> {
    match entry.run {
        table::Run::Keys(kind) if help::has_subcommands(entry.name) => kind(args).err(),
        _ => None,
    }
}

/// Returns whether a command runs immediately between MULTI and EXEC, instead of being queued.
pub(crate) fn is_transaction_control(entry: &Entry) -> bool {
    matches!(entry.name, "multi" | "exec" | "discard" | "watch" | "reset" | "quit")
}

impl Session {
    pub(crate) fn multi(&mut self, _: &RespShard, _: &[Bytes]) -> Reply {
        if self.queue.is_some() {
            return Reply::err("MULTI calls can not be nested");
        }
        self.queue = Some(Queue::default());
        Reply::Ok
    }

    pub(crate) fn discard(&mut self, _: &RespShard, _: &[Bytes]) -> Reply {
        if self.queue.take().is_none() {
            return Reply::err("DISCARD without MULTI");
        }
        self.watched.clear();
        Reply::Ok
    }

    /// Ends the transaction because EXEC itself was refused, for example for a wrong number of arguments.
    pub(crate) fn abort(&mut self, refusal: Reply) -> Reply {
        (self.queue, self.watched) = (None, Watched::default());
        match refusal {
            Reply::Error(text) => discarded(text.strip_prefix("ERR ").unwrap_or(&text)),
            other => other,
        }
    }

    pub(crate) fn unwatch(&mut self, _: &RespShard, _: &[Bytes]) -> Reply {
        self.watched.clear();
        Reply::Ok
    }
}

/// Returns the reply to an EXEC that has run nothing.
fn discarded(reason: impl std::fmt::Display) -> Reply {
    Reply::Error(format!("EXECABORT Transaction discarded because of: {reason}"))
}

/// `WATCH key [key...]`.
pub(crate) fn watch<'a>(
    session: &'a mut Session,
    shard: &'a RespShard,
    args: &'a [Bytes],
) -> ReplyFuture<'a> {
    Box::pin(async move {
        if session.queue.is_some() {
            return Reply::err("WATCH inside MULTI is not allowed");
        }
        let mut keys = Vec::new();
        for arg in &args[1..] {
            match Key::new(session.scope.bucket(), arg) {
                Ok(key) => keys.push(key),
                Err(bad) => return Reply::err(bad),
            }
        }
        keys.retain(|key| !session.watched.contains(key));
        if session.watched.len() + keys.len() > WATCHED_KEYS_MAX {
            return Reply::err(format_args!("a client may watch at most {WATCHED_KEYS_MAX} keys"));
        }
        match rounds::watch(shard, session.scope, &keys).await {
            Ok(seen) => {
                session.watched.add(shard, seen);
                Reply::Ok
            }
            Err(failure) => Reply::Failed(failure),
        }
    })
}

/// `EXEC`.
pub(crate) fn exec<'a>(session: &'a mut Session, shard: &'a RespShard, _: &'a [Bytes]) -> ReplyFuture<'a> {
    Box::pin(async move {
        let Some(queue) = session.queue.take() else { return Reply::err("EXEC without MULTI") };
        let watched = std::mem::take(&mut session.watched).into_states();
        if queue.is_refused {
            return Reply::Error("EXECABORT Transaction discarded because of previous errors.".into());
        }
        let Some(watched) = watched else { return Reply::NoArray };
        let before = session.scope;
        session.defer_monitor_lines();
        let result = exec::run(session, shard, &queue.commands, watched).await;
        session.executed =
            Some(Box::new(Transaction { database: before.database, commands: queue.commands }));
        session.end_deferred_lines(shard, result != Err(Reply::NoArray));
        if result.is_err() {
            session.scope.restore_options(before);
        }
        result.map_or_else(|refusal| refusal, reply_of_exec)
    })
}

/// Builds EXEC's reply. An UNSUBSCRIBE's reply includes the messages still pending for the client. They cannot go inside EXEC's array, so
/// they are sent before it.
fn reply_of_exec(mut replies: Vec<Reply>) -> Reply {
    let mut messages = Vec::new();
    for reply in &mut replies {
        if let Reply::Several(parts) = reply {
            messages.extend(parts.extract_if(.., |part| is_message(part)));
        }
    }
    if messages.is_empty() {
        return Reply::Array(replies);
    }
    messages.push(Reply::Array(replies));
    Reply::Several(messages)
}

fn is_message(reply: &Reply) -> bool {
    matches!(reply, Reply::Push(parts) if matches!(parts.first(), Some(Reply::Value(kind)) if kind.ends_with(b"message")))
}

/// The bytes reserved for each command in EXEC's reply, however large the earlier replies are: enough for an error.
pub(crate) const RESERVED_BYTES: usize = 256;

//! Runs the commands that a client has sent, in batches.

use super::record::{Record, RunningCommand, log_some_deletes};
use crate::doors::resp::commands::{frequency, script, wait};
use crate::doors::resp::dispatch::command::Command;
use crate::doors::resp::dispatch::waiting::Started;
use crate::doors::resp::dispatch::{rounds, waiting};
use crate::doors::resp::session::blocked::Awaited;
use crate::doors::resp::session::{Dispatched, Session};
use crate::doors::resp::{RespShard, table};
use crate::net::client_state;
use bytes::{Buf, Bytes, BytesMut};
use futures_util::future::join_all;
use gramme_core::Outcome;
use gramme_core::limits::{UNREAD_CLIENT_BYTES_MAX, UNREAD_PAUSE_BYTES};
use gramme_wire::resp::{Parser, Replies, Reply};
use gramme_wire::{Failure, Outgoing};
use std::cell::Cell;
use std::time::Instant;

/// Whether the buffer may hold another complete command.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Taken {
    /// The buffer may hold another complete command.
    Some,
    /// The buffer holds no complete command: more bytes must arrive first.
    All,
}

/// Runs the complete commands in the buffer, and queues their replies. Stops early if many replies are unsent, or partway through a long
/// pipeline, so that the client gets its first replies and other clients are not starved.
pub(crate) async fn take_commands(
    shard: &RespShard,
    session: &mut Session,
    parser: &mut Parser,
    buf: &mut BytesMut,
    batch: &mut Batch,
    out: &mut Outgoing,
) -> Taken {
    let arrived = buf.len();
    loop {
        let is_long = arrived - buf.len() > FLUSH_AFTER_BYTES;
        if session.should_close() || is_long || out.remaining() > UNREAD_PAUSE_BYTES {
            batch.finish(shard, session, out).await;
            return Taken::Some;
        }
        parser.set_unauthenticated(!session.is_admitted());
        let args = match parser.next(buf) {
            Ok(Some(args)) => args,
            Ok(None) => {
                batch.finish(shard, session, out).await;
                batch.commands = Vec::new();
                return Taken::All;
            }
            Err(e) => {
                batch.finish(shard, session, out).await;
                Reply::Error(e.to_string()).write(&mut Replies::new(session.version(), out));
                session.end();
                return Taken::Some;
            }
        };
        if is_http(&args, buf) {
            batch.finish(shard, session, out).await;
            let address = shard.service.addresses.http;
            let refusal = Reply::err(format_args!("this is the Redis port: HTTP is served at {address}"));
            refusal.write(&mut Replies::new(session.version(), out));
            session.end();
            return Taken::Some;
        }
        let started = Instant::now();
        session.begin_command();
        if script::is_missing(&shard.service, &args) && session.is_admitted() {
            Box::pin(script::fetch(shard, &args[1..2])).await;
        }
        if frequency::is_asked(&args) && session.is_admitted() {
            Box::pin(shard.redis.hot_keys.refresh(&shard.service)).await;
        }
        let dispatched = match session.open_database(shard, &args).await {
            Some(refusal) => Dispatched::NotRun(refusal),
            None => session.dispatch(shard, &args),
        };
        match dispatched {
            Dispatched::Data(command) if command.block_timeout().is_some() => {
                batch.finish(shard, session, out).await;
                match Box::pin(waiting::start(shard, command, &args)).await {
                    Started::Served(command, (result, deliveries)) => {
                        session.deliveries.extend(deliveries);
                        write_reply(
                            shard,
                            session,
                            out,
                            Some(&command),
                            &RunningCommand::new(args, started),
                            &result,
                        );
                    }
                    Started::Blocked(waiting) => {
                        session.block(Awaited::Keys(waiting));
                        return Taken::Some;
                    }
                }
            }
            Dispatched::Data(command) => {
                if !batch.accepts(&command) {
                    batch.finish(shard, session, out).await;
                }
                let running = match command
                    .for_round()
                    .filter(|sent| sent.script.is_none() && command.frequency.is_none())
                {
                    Some(sent) => RunningCommand::new(sent.words.clone(), started),
                    None => RunningCommand::new(args, started),
                };
                batch.add(command, running);
            }
            Dispatched::Session(entry) if matches!(entry.name, "wait" | "waitaof") => {
                batch.finish(shard, session, out).await;
                match Box::pin(wait::start(shard, &args)).await {
                    Ok(result) => write_reply(
                        shard,
                        session,
                        out,
                        None,
                        &RunningCommand::new(args, Instant::now()),
                        &result,
                    ),
                    Err(awaited) => {
                        session.block(Awaited::Copies(awaited));
                        return Taken::Some;
                    }
                }
            }
            Dispatched::Session(entry) => {
                batch.finish(shard, session, out).await;
                let result = session.execute(shard, entry, &args).await;
                let mut running = match entry.may_hold_password() {
                    true => RunningCommand::named(&args, started),
                    false => RunningCommand::new(args, started),
                };
                running.transaction = session.executed.take();
                write_reply(shard, session, out, None, &running, &result);
            }
            Dispatched::Replied(result) => {
                batch.finish(shard, session, out).await;
                write_reply(shard, session, out, None, &RunningCommand::named(&args, started), &result);
            }
            Dispatched::NotRun(result) => {
                batch.finish(shard, session, out).await;
                write_reply(
                    shard,
                    session,
                    out,
                    None,
                    &RunningCommand::named(&args, started).not_run(),
                    &result,
                );
            }
        }
    }
}

/// Commands that run together.
pub(crate) struct Batch {
    commands: Vec<(Command, RunningCommand)>,
    /// How many keys the batch's commands read. The first command may exceed `reads_max`.
    reads: usize,
    /// How many keys may be read concurrently. It adapts to the size of recent values, since all their replies are in memory at once.
    reads_max: usize,
    /// Whether all its commands are [bulk writes](is_bulk).
    is_bulk: bool,
}

impl Default for Batch {
    fn default() -> Batch {
        Batch { commands: Vec::new(), reads: 0, reads_max: READS_FIRST, is_bulk: false }
    }
}

impl Batch {
    /// Returns whether a command may run together with those in this batch.
    fn accepts(&self, command: &Command) -> bool {
        let Some((first, _)) = self.commands.first() else { return true };
        let commands_max = if self.is_bulk && is_bulk(command) { BULK_BATCH_MAX } else { BATCH_MAX };
        let has_capacity =
            self.commands.len() < commands_max && self.reads + reads_of(command) <= self.reads_max;
        has_capacity
            && match (first.for_round(), command.for_round()) {
                (Some(_), Some(_)) => true,
                (None, None) => self.commands.iter().all(|(other, _)| other.is_independent_of(command)),
                _ => false,
            }
    }

    fn add(&mut self, command: Command, running: RunningCommand) {
        self.reads += reads_of(&command);
        self.is_bulk = (self.is_bulk || self.commands.is_empty()) && is_bulk(&command);
        self.commands.push((command, running));
    }

    /// Runs all commands of the batch, and replies in order.
    async fn finish(&mut self, shard: &RespShard, session: &Session, out: &mut Outgoing) {
        let (reads, before) = (std::mem::take(&mut self.reads), out.remaining());
        client_state::clear_waits();
        self.run(shard, session, out).await;
        client_state::clear_waits();
        self.commands.clear();
        // The replies are not sent before the log has all their deletes.
        while log_some_deletes(shard, session) {
            tokio::task::yield_now().await;
        }
        if let Some(each) = (out.remaining() - before).checked_div(reads) {
            self.reads_max = (UNREAD_PAUSE_BYTES / each.max(1)).clamp(1, BATCH_MAX);
        }
    }

    async fn run(&self, shard: &RespShard, session: &Session, out: &mut Outgoing) {
        match &self.commands[..] {
            [] => {}
            [(command, running)] => {
                let result = command.run(shard).await;
                write_reply(shard, session, out, Some(command), running, &result);
            }
            all @ [(first, _), ..] if first.for_round().is_some() => {
                Box::pin(run_in_rounds(shard, session, out, all)).await
            }
            all => {
                // All replies are in memory at once. A write's reply is never dropped: the client must learn its outcome.
                let replied = Cell::new(0);
                let run = async |command: &Command| {
                    let result = command.run(shard).await;
                    let together = replied.get() + result.size();
                    if together > UNREAD_CLIENT_BYTES_MAX && !command.writes() {
                        return too_many_replies();
                    }
                    replied.set(together);
                    result
                };
                let results = join_all(all.iter().map(|(command, _)| run(command))).await;
                for ((command, running), result) in all.iter().zip(results) {
                    write_reply(shard, session, out, Some(command), running, &result);
                }
            }
        }
    }
}

/// Runs consecutive commands of a pipeline in order, in as few rounds as the size of their replies and writes allows.
///
/// A round reads the keys of its whole run, even if it has room for only the first commands. So the next run is at most twice as long as
/// what has fitted. Sending all the rest each time would take quadratic time.
async fn run_in_rounds(
    shard: &RespShard,
    session: &Session,
    out: &mut Outgoing,
    mut remaining: &[(Command, RunningCommand)],
) {
    remaining.iter().for_each(|(command, _)| command.count_load(&shard.service));
    let mut commands_max = remaining.len();
    while let Some((first, _)) = remaining.first() {
        let sent = &remaining[..commands_max.min(remaining.len())];
        let mut commands = Vec::with_capacity(sent.len());
        commands.extend(sent.iter().filter_map(|(command, _)| command.for_round().cloned()));
        let replies =
            match rounds::run(shard, first.scope, rounds::pipeline(shard, first.scope, commands)).await {
                Ok(ran) => ran.replies,
                Err(failure) => {
                    let outcome = |command: &Command| {
                        if command.writes() { failure.outcome } else { Outcome::NotApplied }
                    };
                    let failed = |command| {
                        Reply::Failed(Box::new(Failure { outcome: outcome(command), ..(*failure).clone() }))
                    };
                    sent.iter().map(|(command, _)| failed(command)).collect()
                }
            };
        for ((command, running), result) in remaining.iter().zip(&replies) {
            // A write's reply is never dropped: the client must learn its outcome.
            let is_too_much = !command.writes() && out.remaining() + result.size() > UNREAD_CLIENT_BYTES_MAX;
            write_reply(
                shard,
                session,
                out,
                Some(command),
                running,
                is_too_much.then(too_many_replies).as_ref().unwrap_or(result),
            );
        }
        remaining = remaining.get(replies.len()..).unwrap_or_default();
        commands_max = 2 * replies.len().max(1);
    }
}

fn too_many_replies() -> Reply {
    Reply::err(format_args!(
        "the replies of this pipeline would exceed {} MiB: send fewer large reads at once",
        UNREAD_CLIENT_BYTES_MAX >> 20
    ))
}

/// Whether a command is of the kind that loads data: a write, but not a script, which may hold its round's locks for long.
fn is_bulk(command: &Command) -> bool {
    command.writes() && command.for_round().is_some_and(|sent| sent.script.is_none())
}

/// Returns how many stored values the command's reply may hold.
fn reads_of(command: &Command) -> usize {
    let is = |word: &Bytes, name: &str| word.eq_ignore_ascii_case(name.as_bytes());
    let returns_old = |words: &[Bytes]| match is(&words[0], "set") {
        true => words[3..].iter().any(|option| is(option, "get")),
        false => TAKES.iter().any(|name| is(&words[0], name)),
    };
    match command.writes() {
        true => usize::from(command.for_round().is_some_and(|sent| returns_old(&sent.words))),
        false => command.keys().count(),
    }
}

/// The writes that reply with a stored value. Their replies must be sent before too many pile up, or the client would lose them.
const TAKES: [&str; 11] =
    ["getdel", "getset", "getex", "hgetdel", "hgetex", "lpop", "rpop", "lmpop", "lmove", "rpoplpush", "spop"];

/// Writes a command's reply, and records the command. `command` is `None` unless it is a key command.
pub(crate) fn write_reply(
    shard: &RespShard,
    session: &Session,
    out: &mut Outgoing,
    command: Option<&Command>,
    running: &RunningCommand,
    result: &Reply,
) {
    let frequency = command.and_then(|command| command.frequency_reply(result));
    let (result, before) = (frequency.as_ref().unwrap_or(result), out.remaining());
    if session.takes_reply(result) {
        result.write(&mut Replies::new(session.version(), out));
    }
    Record { session, command, running }.finish(shard, result, out.remaining() - before);
}

/// Returns whether a client speaks HTTP. A web page can make a browser send a request to this door, with commands in
/// its body, or with one such as DEL as its method. `unparsed` is the input after `args`.
fn is_http(args: &[Bytes], unparsed: &[u8]) -> bool {
    let is = |name: &[u8]| args[0].eq_ignore_ascii_case(name);
    let is_request = || {
        let is_command = table::find(&args[0]).is_some_and(|entry| entry.accepts_arity(args.len()));
        let has_host = unparsed.get(..5).is_some_and(|start| start.eq_ignore_ascii_case(b"host:"));
        args.last().is_some_and(|last| last.starts_with(b"HTTP/")) && (!is_command || has_host)
    };
    is(b"post") || is(b"host:") || (args.len() == 3 && is_request())
}

/// How many commands of one client run together.
const BATCH_MAX: usize = 128;
/// The same if all are bulk writes. Each round costs several round trips and syncs, whatever its size.
const BULK_BATCH_MAX: usize = 1024;
/// How many keys are read concurrently before any value size is known.
const READS_FIRST: usize = 8;
/// After this many bytes of commands, the replies so far are sent.
pub(crate) const FLUSH_AFTER_BYTES: usize = 128 << 10;

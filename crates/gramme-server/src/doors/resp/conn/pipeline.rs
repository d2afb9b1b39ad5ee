//! Runs the commands that a client has sent, in batches.

use crate::doors::resp::RespShard;
use crate::doors::resp::commands::{script, wait};
use crate::doors::resp::dispatch::command::Command;
use crate::doors::resp::dispatch::waiting;
use crate::doors::resp::dispatch::waiting::Started;
use crate::doors::resp::dispatch::{legacy, rounds};
use crate::doors::resp::session::blocked::Awaited;
use crate::doors::resp::session::{Dispatched, Session};
use crate::doors::resp::state::slow_log::{Began, SLOW};
use crate::doors::resp::table;
use crate::net::Door;
use crate::telemetry::metrics::Op;
use bytes::{Buf, Bytes, BytesMut};
use futures_util::future::join_all;
use gramme_core::Outcome;
use gramme_core::limits::{UNREAD_CLIENT_BYTES_MAX, UNREAD_PAUSE_BYTES};
use gramme_wire::resp::Reply;
use gramme_wire::resp::{Parser, Replies};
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
        let is_long = arrived - buf.len() > STRETCH_BYTES;
        if session.is_over() || is_long || out.remaining() > UNREAD_PAUSE_BYTES {
            batch.finish(shard, session, out).await;
            return Taken::Some;
        }
        parser.set_stranger(!session.is_admitted());
        let args = match parser.next(buf) {
            Ok(Some(args)) => args,
            Ok(None) => {
                batch.finish(shard, session, out).await;
                return Taken::All;
            }
            Err(e) => {
                batch.finish(shard, session, out).await;
                Reply::Error(e.to_string()).write(&mut Replies::new(session.version(), out));
                session.end();
                return Taken::Some;
            }
        };
        if is_http(&args) {
            batch.finish(shard, session, out).await;
            let address = shard.service.addresses.http;
            let refusal = Reply::err(format_args!("this is the Redis door: HTTP is spoken at {address}"));
            refusal.write(&mut Replies::new(session.version(), out));
            session.end();
            return Taken::Some;
        }
        let started = Instant::now();
        if script::is_lacking(&shard.service, &args) && session.is_admitted() {
            Box::pin(script::fetch(shard, &args[1..2])).await;
        }
        let dispatched = match session.open_database(shard, &args).await {
            Some(refusal) => Dispatched::Answered(refusal),
            None => session.dispatch(shard, &args),
        };
        match dispatched {
            Dispatched::Data(command) if command.patience().is_some() => {
                batch.finish(shard, session, out).await;
                let (op, began) = (command.op(), Began::new(args.clone(), started));
                match Box::pin(waiting::start(shard, command, &args, &began)).await {
                    Started::Served((answer, deliveries)) => {
                        session.deliveries.extend(deliveries);
                        reply(shard, session, out, op, &began, &answer);
                    }
                    Started::Blocked(waiting) => {
                        session.block(Awaited::Keys(waiting));
                        return Taken::Some;
                    }
                }
            }
            Dispatched::Data(command) => {
                if !batch.takes(&command) {
                    batch.finish(shard, session, out).await;
                }
                batch.add(command, Began::new(args, started));
            }
            Dispatched::Session(entry) if matches!(entry.name, "wait" | "waitaof") => {
                batch.finish(shard, session, out).await;
                match Box::pin(wait::start(shard, &args)).await {
                    Ok(answer) => {
                        reply(shard, session, out, Op::Other, &Began::new(args, Instant::now()), &answer)
                    }
                    Err(awaited) => {
                        session.block(Awaited::Copies(awaited));
                        return Taken::Some;
                    }
                }
            }
            Dispatched::Session(entry) => {
                batch.finish(shard, session, out).await;
                let answer = session.execute(shard, entry, &args).await;
                // The command may contain a password, which the slow log must not show.
                let args = if entry.may_hold_password() { Vec::new() } else { args };
                reply(shard, session, out, Op::Other, &Began::new(args, started), &answer);
            }
            Dispatched::Answered(answer) => {
                batch.finish(shard, session, out).await;
                reply(shard, session, out, Op::Other, &Began::new(Vec::new(), started), &answer);
            }
        }
    }
}

/// Commands that run together.
pub(crate) struct Batch {
    commands: Vec<(Command, Began)>,
    /// How many keys its commands read. There is no limit for the first command.
    reads: usize,
    /// How many keys may be read concurrently. It adapts to the size of recent values, since all their replies are in memory at once.
    reads_max: usize,
}

impl Default for Batch {
    fn default() -> Batch {
        Batch { commands: Vec::new(), reads: 0, reads_max: READS_FIRST }
    }
}

impl Batch {
    /// Returns whether a command may run together with those in this batch.
    fn takes(&self, command: &Command) -> bool {
        let Some((first, _)) = self.commands.first() else { return true };
        let has_room = self.commands.len() < BATCH_MAX && self.reads + reads_of(command) <= self.reads_max;
        has_room
            && match (first.for_round(), command.for_round()) {
                (Some(_), Some(_)) => true,
                (None, None) => {
                    self.commands.iter().all(|(other, _)| legacy::are_independent(other, command))
                }
                _ => false,
            }
    }

    fn add(&mut self, command: Command, began: Began) {
        self.reads += reads_of(&command);
        self.commands.push((command, began));
    }

    /// Runs all commands of the batch, and replies in order.
    async fn finish(&mut self, shard: &RespShard, session: &Session, out: &mut Outgoing) {
        let (reads, before) = (std::mem::take(&mut self.reads), out.remaining());
        self.run(shard, session, out).await;
        if let Some(each) = (out.remaining() - before).checked_div(reads) {
            self.reads_max = (UNREAD_PAUSE_BYTES / each.max(1)).clamp(1, BATCH_MAX);
        }
    }

    async fn run(&mut self, shard: &RespShard, session: &Session, out: &mut Outgoing) {
        let mut commands = self.commands.drain(..);
        match (commands.next(), commands.len()) {
            (None, _) => {}
            (Some((command, began)), 0) => {
                let answer = command.run(shard).await;
                reply(shard, session, out, command.op(), &began, &answer);
            }
            (Some(first), _) if first.0.for_round().is_some() => {
                let all: Vec<(Command, Began)> = std::iter::once(first).chain(commands).collect();
                Box::pin(run_in_rounds(shard, session, out, &all)).await;
            }
            (Some(first), _) => {
                let all: Vec<(Command, Began)> = std::iter::once(first).chain(commands).collect();
                // All replies are in memory at once. A write's reply is never dropped: the client must learn its outcome.
                let replied = Cell::new(0);
                let run = async |command: &Command| {
                    let answer = command.run(shard).await;
                    let together = replied.get() + answer.size();
                    if together > UNREAD_CLIENT_BYTES_MAX && !command.writes() {
                        return too_many_replies();
                    }
                    replied.set(together);
                    answer
                };
                let answers = join_all(all.iter().map(|(command, _)| run(command))).await;
                for ((command, began), answer) in all.iter().zip(answers) {
                    reply(shard, session, out, command.op(), began, &answer);
                }
            }
        }
    }
}

/// Runs consecutive commands of a pipeline in order, in as few rounds as the size of their replies allows.
async fn run_in_rounds(
    shard: &RespShard,
    session: &Session,
    out: &mut Outgoing,
    mut left: &[(Command, Began)],
) {
    left.iter().for_each(|(command, _)| command.count_load(&shard.service));
    while let Some((first, _)) = left.first() {
        let commands = left.iter().filter_map(|(command, _)| command.for_round().cloned()).collect();
        let replies =
            match rounds::run(shard, first.scope, rounds::pipeline(shard, first.scope, commands), None).await
            {
                Ok(ran) => ran.replies,
                Err(failure) => {
                    let outcome = |command: &Command| {
                        if command.writes() { failure.outcome } else { Outcome::NotApplied }
                    };
                    let failed = |command| {
                        Reply::Failed(Box::new(Failure { outcome: outcome(command), ..(*failure).clone() }))
                    };
                    left.iter().map(|(command, _)| failed(command)).collect()
                }
            };
        for ((command, began), answer) in left.iter().zip(&replies) {
            // A write's reply is never dropped: the client must learn its outcome.
            let is_too_much = !command.writes() && out.remaining() + answer.size() > UNREAD_CLIENT_BYTES_MAX;
            reply(
                shard,
                session,
                out,
                command.op(),
                began,
                is_too_much.then(too_many_replies).as_ref().unwrap_or(answer),
            );
        }
        left = left.get(replies.len()..).unwrap_or_default();
    }
}

fn too_many_replies() -> Reply {
    Reply::err(format_args!(
        "the replies of this pipeline would have more than {} MiB at once: send fewer large reads together",
        UNREAD_CLIENT_BYTES_MAX >> 20
    ))
}

fn reads_of(command: &Command) -> usize {
    if command.writes() { 0 } else { command.keys().count() }
}

/// Writes a command's reply, and records it in the metrics and the slow log.
pub(crate) fn reply(
    shard: &RespShard,
    session: &Session,
    out: &mut Outgoing,
    op: Op,
    began: &Began,
    answer: &Reply,
) {
    if session.takes_reply(answer) {
        answer.write(&mut Replies::new(session.version(), out));
    }
    let (service, took) = (&shard.service, began.at.elapsed());
    shard.metrics.request(Door::Resp, op, answer.label(), took);
    if took >= SLOW {
        shard.redis.slow.note(began, took, service.cluster.time_ms(), session.listed.client());
    }
}

/// Returns whether a client speaks HTTP. A web page can make a browser send a request to this door, with commands in
/// its body.
fn is_http(args: &[Bytes]) -> bool {
    let is = |name: &[u8]| args[0].eq_ignore_ascii_case(name);
    let is_request = || {
        let is_command = table::find(&args[0]).is_some_and(|entry| entry.takes(args.len()));
        args.last().is_some_and(|last| last.starts_with(b"HTTP/")) && !is_command
    };
    is(b"post") || is(b"host:") || (args.len() == 3 && is_request())
}

/// How many commands of one client run together.
const BATCH_MAX: usize = 128;
/// How many keys are read concurrently before any value size is known.
const READS_FIRST: usize = 8;
/// After this many bytes of commands, the replies so far are sent.
const STRETCH_BYTES: usize = 64 << 10;

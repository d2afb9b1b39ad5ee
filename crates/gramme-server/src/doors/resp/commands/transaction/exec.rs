//! Runs the commands between MULTI and EXEC. All key commands form one run, even across databases. PUBLISH and connection commands execute
//! after that run has committed. Only a command that cannot be part of a round, such as KEYS or FLUSHDB, splits the transaction.

use super::RESERVED_BYTES;
use crate::doors::resp::RespShard;
use crate::doors::resp::conn::scope::Scope;
use crate::doors::resp::dispatch::rounds;
use crate::doors::resp::session::{Dispatched, Session};
use crate::keys::TimeSlice;
use bytes::Bytes;
use gramme_commands::table::{self, Entry};
use gramme_commands::{Budget, Exceeded};
use gramme_core::Outcome;
use gramme_wire::Failure;
use gramme_wire::resp::Reply;
use gramme_wire::transact::{Command, Run, Watched};
use std::time::Duration;

/// Returns the reply of each command. The error is the reply to an EXEC that has failed as a whole.
pub(super) async fn run(
    session: &mut Session,
    shard: &RespShard,
    commands: Vec<Vec<Bytes>>,
    watched: Vec<Watched>,
) -> Result<Vec<Reply>, Reply> {
    let replied = commands.len() * RESERVED_BYTES;
    let (pending, replies) = (Vec::new(), Vec::with_capacity(commands.len()));
    let mut exec = Exec { session, shard, watched, pending, replies, replied, has_written: false };
    let mut time_slice = TimeSlice::begin();
    for args in &commands {
        time_slice.step().await;
        exec.add(args).await?;
    }
    exec.commit().await?;
    // Their time counts for EXEC.
    for (args, reply) in commands.iter().zip(&exec.replies) {
        shard.metrics.tally.redis.command(table::position(&args[0]), Some(Duration::ZERO), reply);
    }
    Ok(exec.replies)
}

struct Exec<'e> {
    session: &'e mut Session,
    shard: &'e RespShard,
    /// The watched keys. Each run checks that they are unchanged, until the transaction has written something.
    watched: Vec<Watched>,
    pending: Vec<Pending<'e>>,
    replies: Vec<Reply>,
    /// The size of the replies so far, plus the bytes reserved for the remaining commands.
    replied: usize,
    has_written: bool,
}

/// A command that gets its reply at the next commit.
enum Pending<'e> {
    InRound(Command, bool),
    /// Runs after the commit, with the options that the connection had at that point in the transaction.
    Later(Dispatched, &'e [Bytes], Scope),
}

impl<'e> Exec<'e> {
    async fn add(&mut self, args: &'e [Bytes]) -> Result<(), Reply> {
        let (shard, scope) = (self.shard, self.session.scope);
        let dispatched = match self.session.open_database(shard, args).await {
            Some(refusal) => Dispatched::Replied(refusal),
            None => self.session.dispatch(shard, args),
        };
        let pending = match dispatched {
            Dispatched::Data(ref command) if let Some(for_round) = command.for_round() => {
                command.count_load(&shard.service);
                Pending::InRound(for_round.clone(), command.writes())
            }
            // Run SELECT and SCRIPT immediately: later commands depend on them, and no other client notices them.
            Dispatched::Session(entry) if matches!(entry.name, "select" | "script") => Pending::Later(
                Dispatched::Replied(self.session.execute(shard, entry, args).await),
                args,
                scope,
            ),
            dispatched if splits_transaction(&dispatched) => {
                self.commit().await?;
                self.run_here(dispatched, args).await;
                return Ok(());
            }
            dispatched => Pending::Later(dispatched, args, scope),
        };
        self.pending.push(pending);
        Ok(())
    }

    /// Runs the pending commands. If the round fails after an earlier part has written, each of its commands gets the error.
    async fn commit(&mut self) -> Result<(), Reply> {
        let pending = std::mem::take(&mut self.pending);
        let in_round = |pending: &Pending<'_>| {
            if let Pending::InRound(command, _) = pending { Some(command.clone()) } else { None }
        };
        let mut replies = match self.run_round(pending.iter().filter_map(in_round).collect()).await {
            Ok(Some(replies)) => Ok(replies.into_iter()),
            Ok(None) => return Err(Reply::NoArray),
            Err(failure) if !self.has_written => return Err(Reply::Failed(failure)),
            Err(failure) => Err(failure),
        };
        let (last_scope, mut time_slice) = (self.session.scope, TimeSlice::begin());
        for command in pending {
            time_slice.step().await;
            match (command, &mut replies) {
                (Pending::InRound(_, writes), Ok(replies)) => {
                    self.has_written |= writes;
                    self.add_reply(replies.next().unwrap_or(Reply::Null));
                }
                (Pending::InRound(_, writes), Err(failure)) => {
                    let outcome = if writes { failure.outcome } else { Outcome::NotApplied };
                    self.add_reply(Reply::Failed(Box::new(Failure { outcome, ..(**failure).clone() })));
                }
                (Pending::Later(dispatched, args, scope), _) => {
                    self.session.scope = scope;
                    self.run_here(dispatched, args).await;
                }
            }
        }
        self.session.scope = last_scope;
        Ok(())
    }

    /// Returns `None` if a watched key has changed.
    async fn run_round(&mut self, commands: Vec<Command>) -> Result<Option<Vec<Reply>>, Box<Failure>> {
        if commands.is_empty() && (self.watched.is_empty() || self.has_written) {
            return Ok(Some(Vec::new()));
        }
        let (shard, scope) = (self.shard, self.session.scope);
        let replied_bytes = (self.replied - commands.len() * RESERVED_BYTES) as u64;
        let watched = if self.has_written { Vec::new() } else { self.watched.clone() };
        let run = Run { is_multi: true, watched, replied_bytes, ..rounds::pipeline(shard, scope, commands) };
        let ran = rounds::run(shard, scope, run).await?;
        Ok((!ran.is_aborted()).then_some(ran.replies))
    }

    async fn run_here(&mut self, dispatched: Dispatched, args: &[Bytes]) {
        let writes = table::find(&args[0]).is_some_and(Entry::writes);
        self.has_written |= match &dispatched {
            Dispatched::Data(command) => writes || command.publishes(),
            Dispatched::Session(_) => writes,
            Dispatched::Replied(_) | Dispatched::NotRun(_) => false,
        };
        let reply = match dispatched {
            Dispatched::Data(command) => command.run(self.shard).await,
            Dispatched::Session(entry) => self.session.execute(self.shard, entry, args).await,
            Dispatched::Replied(reply) | Dispatched::NotRun(reply) => reply,
        };
        let max = Budget::new(self.shard.service.memory.budget.buffer_bytes(usize::MAX), 0).reply_bytes_max();
        // A write's reply is never dropped: the client must learn its outcome.
        let is_too_large = !writes && reply.size() > RESERVED_BYTES && self.replied + reply.size() > max;
        self.add_reply(if is_too_large { Exceeded::ReplyBytes(max).into() } else { reply });
    }

    fn add_reply(&mut self, reply: Reply) {
        self.replied = self.replied - RESERVED_BYTES + reply.size();
        self.replies.push(reply);
    }
}

/// Whether a command splits the transaction: it must run after the earlier commands have committed, and before the later ones.
fn splits_transaction(dispatched: &Dispatched) -> bool {
    match dispatched {
        Dispatched::Data(command) => !command.publishes(),
        Dispatched::Session(entry) => {
            entry.needs_database()
                || entry.writes()
                || matches!(entry.name, "auth" | "hello" | "acl" | "info")
        }
        Dispatched::Replied(_) | Dispatched::NotRun(_) => false,
    }
}

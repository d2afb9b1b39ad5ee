//! Runs the commands between MULTI and EXEC. All that use keys form one run, even across databases. PUBLISH and the commands about the
//! connection or the server execute after that run has committed. A transaction that cannot be one run is refused before it changes a key.

use super::{RESERVED_BYTES, discarded};
use crate::doors::resp::RespShard;
use crate::doors::resp::conn::scope::Scope;
use crate::doors::resp::dispatch::rounds;
use crate::doors::resp::session::{Dispatched, Session};
use crate::keys::TimeSlice;
use bytes::Bytes;
use gramme_commands::table::{self, Entry};
use gramme_commands::{Budget, Exceeded};
use gramme_core::limits::SCRIPT_QUERIES_MAX;
use gramme_wire::resp::Reply;
use gramme_wire::transact::{Command, Run, Watched};
use std::time::Duration;

/// Returns the reply of each command. The error is the reply to an EXEC that has failed as a whole.
pub(super) async fn run(
    session: &mut Session,
    shard: &RespShard,
    commands: &[Vec<Bytes>],
    watched: Vec<Watched>,
) -> Result<Vec<Reply>, Reply> {
    let replied = commands.len() * RESERVED_BYTES;
    let (pending, replies) = (Vec::new(), Vec::with_capacity(commands.len()));
    let mut exec = Exec { session, shard, pending, uses: Uses::default(), replies, replied };
    let mut time_slice = TimeSlice::begin();
    for args in commands {
        time_slice.step().await;
        exec.add(args).await?;
    }
    exec.commit(watched).await?;
    // Their time counts for EXEC.
    for (args, reply) in commands.iter().zip(&exec.replies) {
        shard.metrics.tally.redis.command(table::position(&args[0]), Some(Duration::ZERO), reply);
    }
    Ok(exec.replies)
}

struct Exec<'e> {
    session: &'e mut Session,
    shard: &'e RespShard,
    pending: Vec<Pending<'e>>,
    uses: Uses,
    replies: Vec<Reply>,
    /// The size of the replies so far, plus the bytes reserved for the remaining commands.
    replied: usize,
}

enum Pending<'e> {
    InRound(Command),
    /// Runs after the commit, with the options that the connection had at that point in the transaction.
    Later(Dispatched, &'e [Bytes], Scope),
}

/// What a transaction's commands do with keys.
#[derive(Default)]
struct Uses {
    /// The key commands and scripts.
    commands: usize,
    flushes: usize,
    /// The commands like KEYS and DBSIZE.
    listings: usize,
    /// The commands that no round can run, such as GRAMME.PUT.
    others: usize,
    /// The connection's options at the first of all these.
    scope: Option<Scope>,
}

impl Uses {
    /// Returns whether the flushes and listings must be part of the round. Otherwise they run as they do outside a transaction, where a
    /// database may have any size. The error says why the transaction cannot be atomic.
    fn round_spans_databases(&self, watches: bool) -> Result<bool, String> {
        let spanning = self.flushes + self.listings;
        let is_single = self.commands + spanning + self.others <= 1 && !watches;
        let only_lists = self.commands + self.flushes == 0 && !watches;
        if self.others > 0 && !is_single {
            Err("a GRAMME command cannot be atomic with WATCH or with other commands on keys: send it outside the transaction".into())
        } else if is_single || only_lists {
            Ok(false)
        } else if spanning > SCRIPT_QUERIES_MAX {
            Err(format!("a transaction may have at most {SCRIPT_QUERIES_MAX} commands like KEYS and FLUSHDB"))
        } else {
            Ok(spanning > 0)
        }
    }
}

impl<'e> Exec<'e> {
    async fn add(&mut self, args: &'e [Bytes]) -> Result<(), Reply> {
        let (shard, scope) = (self.shard, self.session.scope);
        let mut dispatched = match self.session.open_database(shard, args).await {
            Some(refusal) => Dispatched::Replied(refusal),
            None => self.session.dispatch(shard, args),
        };
        let uses = &mut self.uses;
        let counter = match dispatched {
            Dispatched::Data(ref command) if command.for_round().is_some() => Some(&mut uses.commands),
            Dispatched::Data(ref command) if !command.publishes() => Some(&mut uses.others),
            Dispatched::Session(entry) if entry.name == "gramme.conflicts" => Some(&mut uses.others),
            Dispatched::Session(entry) if entry.spans_database() && entry.writes() => Some(&mut uses.flushes),
            Dispatched::Session(entry) if entry.spans_database() => Some(&mut uses.listings),
            // These run immediately: later commands depend on them, and no other client notices them.
            Dispatched::Session(entry)
                if matches!(entry.name, "select" | "script" | "gramme.consistency") =>
            {
                dispatched = Dispatched::Replied(self.session.execute(shard, entry, args).await);
                None
            }
            _ => None,
        };
        if let Some(counter) = counter {
            *counter += 1;
            let first = uses.scope.get_or_insert(scope);
            if (first.r, first.w) != (scope.r, scope.w) {
                return Err(discarded("all commands of a transaction need the same GRAMME.CONSISTENCY"));
            }
        }
        self.pending.push(match dispatched {
            Dispatched::Data(ref command) if let Some(for_round) = command.for_round() => {
                command.count_load(&shard.service);
                Pending::InRound(for_round.clone())
            }
            dispatched => Pending::Later(dispatched, args, scope),
        });
        Ok(())
    }

    async fn commit(&mut self, watched: Vec<Watched>) -> Result<(), Reply> {
        let spans_databases = self.uses.round_spans_databases(!watched.is_empty()).map_err(discarded)?;
        let mut pending = std::mem::take(&mut self.pending);
        let mut commands = Vec::with_capacity(self.uses.commands);
        for pending in &mut pending {
            if let Pending::Later(Dispatched::Session(entry), args, scope) = pending
                && spans_databases
                && entry.spans_database()
            {
                *pending = Pending::InRound(rounds::command(entry, args, None, *scope));
            }
            if let Pending::InRound(command) = pending {
                commands.push(command.clone());
            }
        }
        let mut replies = self.run_round(commands, watched, spans_databases).await?.into_iter();
        let (last_scope, mut time_slice) = (self.session.scope, TimeSlice::begin());
        for command in pending {
            time_slice.step().await;
            match command {
                Pending::InRound(_) => self.add_reply(replies.next().unwrap_or(Reply::Null)),
                Pending::Later(dispatched, args, scope) => {
                    self.session.scope.restore_options(scope);
                    self.run_here(dispatched, args).await;
                }
            }
        }
        self.session.scope.restore_options(last_scope);
        Ok(())
    }

    async fn run_round(
        &self,
        commands: Vec<Command>,
        watched: Vec<Watched>,
        spans_databases: bool,
    ) -> Result<Vec<Reply>, Reply> {
        if commands.is_empty() && watched.is_empty() {
            return Ok(Vec::new());
        }
        let (shard, scope) = (self.shard, self.uses.scope.unwrap_or(self.session.scope));
        rounds::check_key_count(shard, &commands)?;
        let replied_bytes = (self.replied - commands.len() * RESERVED_BYTES) as u64;
        let run = Run { is_multi: true, watched, replied_bytes, ..rounds::pipeline(shard, scope, commands) };
        let ran = match spans_databases {
            true => Box::pin(rounds::run_with_queries(shard, scope, run)).await,
            false => rounds::run(shard, scope, run).await,
        };
        let ran = ran.map_err(Reply::Failed)?;
        if ran.is_aborted() { Err(Reply::NoArray) } else { Ok(ran.replies) }
    }

    async fn run_here(&mut self, dispatched: Dispatched, args: &[Bytes]) {
        let writes = table::find(&args[0]).is_some_and(Entry::writes);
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

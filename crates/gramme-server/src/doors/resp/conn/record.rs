//! Describes a command that has its reply, for the metrics, `gramme top`, the slow log, the watchers and the audit log.

use crate::doors::resp::dispatch::command::Command;
use crate::doors::resp::session::Session;
use crate::doors::resp::{RespShard, table};
use crate::keys::databases::BUCKETS;
use crate::net::{Door, client_state};
use crate::telemetry::activity::{Details, Finished, Sender};
use crate::telemetry::metrics::{Op, RequestResult};
use bytes::Bytes;
use gramme_commands::numbers::integer;
use gramme_commands::script;
use gramme_commands::table::{Entry, Run};
use gramme_core::Key;
use gramme_wire::resp::Reply;
use gramme_wire::transact::{Deleted, Waits};
use std::sync::Arc;
use std::time::Instant;

/// A command that has started and has no reply yet.
pub(crate) struct RunningCommand {
    at: Instant,
    /// The command's position in the table.
    position: Option<usize>,
    has_run: bool,
    args: Arc<[Bytes]>,
    /// The length of all arguments, also if they are not kept.
    bytes: usize,
    /// For EXEC.
    pub(crate) transaction: Option<Box<Transaction>>,
}

/// The commands of a transaction, and the database in which they begin.
pub(crate) struct Transaction {
    pub(crate) database: usize,
    pub(crate) commands: Vec<Vec<Bytes>>,
}

impl RunningCommand {
    /// Records a command that started at `at`.
    pub(crate) fn new(args: impl Into<Arc<[Bytes]>>, at: Instant) -> RunningCommand {
        let args = args.into();
        let (position, bytes) = (table::position(&args[0]), args.iter().map(Bytes::len).sum());
        RunningCommand { at, position, has_run: true, args, bytes, transaction: None }
    }

    /// Like [`RunningCommand::new`], but keeps only the name, since the arguments may hold a password. So may an unknown name.
    pub(crate) fn named(args: &[Bytes], at: Instant) -> RunningCommand {
        let name = table::find(&args[0]).map_or(Bytes::from_static(b"(unknown)"), |_| args[0].clone());
        RunningCommand { bytes: args.iter().map(Bytes::len).sum(), ..RunningCommand::new([name], at) }
    }

    /// Marks a command that was rejected or queued.
    pub(crate) fn not_run(self) -> RunningCommand {
        RunningCommand { has_run: false, ..self }
    }
}

/// A command with its connection. `command` is `None` unless it is a key command.
pub(crate) struct Record<'r> {
    pub(crate) session: &'r Session,
    pub(crate) command: Option<&'r Command>,
    pub(crate) running: &'r RunningCommand,
}

impl Record<'_> {
    pub(crate) fn finish(&self, shard: &RespShard, reply: &Reply, sent_bytes: usize) {
        let Record { session, command, running } = *self;
        let (ended, result) = (Instant::now(), reply.label());
        let took = ended.saturating_duration_since(running.at);
        let uses_database =
            || running.position.is_some_and(|position| table::all()[position].needs_database());
        shard.metrics.request(&Finished {
            door: Door::Resp,
            op: command.map_or(Op::Other, Command::op),
            result,
            command: running.position.filter(|_| running.has_run),
            bucket: match command {
                Some(command) => command.bucket(),
                None => (session.is_admitted() && uses_database()).then(|| session.scope.bucket()),
            },
            received_bytes: running.bytes as u64,
            sent_bytes: sent_bytes as u64,
            ended,
            took,
            is_from_client: true,
            is_logged: running.has_run || result != RequestResult::Ok,
            details: self,
        });
        shard.metrics.tally.redis.command(running.position, running.has_run.then_some(took), reply);
        session.request_count.update(|count| count + 1);
        // No executor has said what such a command has deleted, so all keys that it names are logged.
        if result == RequestResult::MaybeApplied {
            self.visit_keys_of(&Entry::may_delete, &mut |bucket, key| {
                if let (true, Ok(key)) = (shard.node.audits_deletes(bucket), Key::new(bucket, key)) {
                    shard
                        .receipts
                        .borrow_mut()
                        .deleted
                        .push((Deleted { key, command: running.args[0].clone() }, result));
                }
            });
        }
        log_some_deletes(shard, session);
    }

    /// Visits the keys of the commands that `is_wanted` accepts.
    fn visit_keys_of(&self, is_wanted: &dyn Fn(&Entry) -> bool, visit: &mut dyn FnMut(&str, &[u8])) {
        let mut of_args = |database: usize, args: &[Bytes]| {
            let entry =
                table::find(&args[0]).filter(|entry| entry.accepts_arity(args.len()) && is_wanted(entry));
            let Some(entry) = entry else { return };
            let declared = if matches!(entry.run, Run::Script) {
                script::keys_among(args).unwrap_or_default()
            } else {
                &[]
            };
            entry.keys_among(args).chain(declared).for_each(|key| visit(BUCKETS[database], key));
        };
        if let Some(Transaction { database, commands }) = self.running.transaction.as_deref() {
            let mut database = *database;
            for args in commands {
                let selected = || {
                    usize::try_from(integer(args.get(1)?).ok()?).ok().filter(|&number| number < BUCKETS.len())
                };
                database =
                    args[0].eq_ignore_ascii_case(b"select").then(selected).flatten().unwrap_or(database);
                of_args(database, args);
            }
        } else if let Some(command) = self.command {
            let is_wanted = self.running.position.is_some_and(|position| is_wanted(table::all()[position]));
            command.keys().filter(|_| is_wanted).for_each(|key| visit(key.bucket(), key.key()));
        } else {
            of_args(self.session.scope.database, &self.running.args);
        }
    }
}

impl Details for Record<'_> {
    fn sender(&self) -> Sender<'_> {
        self.session.sender()
    }

    fn visit_keys(&self, visit: &mut dyn FnMut(&str, &[u8])) {
        self.visit_keys_of(&|_| true, visit);
    }

    fn words(&self) -> &[Bytes] {
        &self.running.args
    }

    fn queued(&self) -> Vec<Bytes> {
        let commands = self.running.transaction.iter().flat_map(|transaction| &transaction.commands);
        commands.map(|args| args[0].clone()).collect()
    }

    fn waits(&self) -> Waits {
        client_state::waits()
    }
}

/// Writes a few of a connection's deletes to the audit log. Returns whether more are waiting.
pub(super) fn log_some_deletes(shard: &RespShard, session: &Session) -> bool {
    let waiting = &mut shard.receipts.borrow_mut().deleted;
    if waiting.is_empty() {
        return false;
    }
    let sender = session.sender();
    for (Deleted { key, command }, result) in waiting.drain(waiting.len().saturating_sub(DELETES_AT_ONCE)..) {
        shard.metrics.activity.note_delete((&sender, Door::Resp), &command, &key, result);
    }
    if waiting.is_empty() {
        *waiting = Vec::new();
    }
    !waiting.is_empty()
}

/// So many lines block the shard for about a millisecond.
const DELETES_AT_ONCE: usize = 128;

//! MULTI, EXEC, DISCARD, WATCH and UNWATCH. Each connection keeps the commands that its client queues, and the keys
//! that its client watches.

use super::ShardHandle;
use super::command::{Command, failed};
use super::handlers::ReplyFuture;
use super::session::{Dispatched, Session, help};
use crate::keys::{Committed, Found, KeyClient, Refusal, TOGETHER, Turn, commit, current};
use bytes::Bytes;
use futures_util::future::join_all;
use gramme_commands::table::{self, Entry};
use gramme_commands::{Budget, Exceeded, KeyCommand};
use gramme_core::Key;
use gramme_core::limits::{TRANSACTION_BYTES_MAX, TRANSACTION_COMMANDS_MAX, WATCHED_KEYS_MAX};
use gramme_node::request::Got;
use gramme_wire::resp::Reply;
use gramme_wire::{Failure, Reason};
use std::collections::BTreeMap;

/// The keys that a client watches, with what it saw.
pub(super) type Watched = BTreeMap<Key, Seen>;

/// What a client saw of a key.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) struct Seen {
    is_there: bool,
    /// The tag of the record; `None` if the record is empty.
    tag: Option<u64>,
}

impl Seen {
    fn of(got: &Got) -> Seen {
        let is_known = !got.record.siblings().is_empty();
        Seen { is_there: current(got).sibling().is_some(), tag: is_known.then(|| got.record.tag()) }
    }

    /// Returns whether somebody has written the key since it was seen, or its value has expired. `now` is what the key
    /// holds now.
    fn has_become(self, now: Seen) -> bool {
        // Homes remove a tombstone after a while. This does not count as a change.
        let is_forgotten = !self.is_there && now.tag.is_none();
        self != now && !is_forgotten
    }
}

/// The commands of a connection since MULTI.
#[derive(Default)]
pub(super) struct Queue {
    commands: Vec<Vec<Bytes>>,
    bytes: usize,
    is_refused: bool,
}

impl Queue {
    /// Returns how many commands there are.
    pub(super) fn len(&self) -> usize {
        self.commands.len()
    }

    /// Returns how many bytes the commands take in memory.
    pub(super) fn bytes(&self) -> usize {
        self.bytes
    }

    /// Refuses a command. EXEC then runs none of the queued commands.
    pub(super) fn refuse(&mut self, answer: Reply) -> Reply {
        *self = Queue { is_refused: true, ..Queue::default() };
        answer
    }

    /// Queues a command, or refuses it. `affordable_bytes` is what the node's memory limit allows for a transaction.
    pub(super) fn add(&mut self, entry: &Entry, args: &[Bytes], affordable_bytes: usize) -> Reply {
        let bytes_max = TRANSACTION_BYTES_MAX.min(affordable_bytes);
        let bytes = self.bytes + args.iter().map(|arg| arg.len() + size_of::<Bytes>()).sum::<usize>();
        let refusal = if entry.is_alone() {
            Reply::err("Command not allowed inside a transaction")
        } else if let Some(unknown) = bad_subcommand(entry, args) {
            unknown
        } else if self.commands.len() >= TRANSACTION_COMMANDS_MAX || bytes > bytes_max {
            Reply::err(format_args!(
                "the transaction is too large: it may have {TRANSACTION_COMMANDS_MAX} commands with {bytes_max} bytes together"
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

/// Returns the error for a command over keys whose subcommand is wrong, if it is.
fn bad_subcommand(entry: &Entry, args: &[Bytes]) -> Option<Reply> {
    match entry.run {
        table::Run::Keys(kind) if help::has_subcommands(entry.name) => kind(args).err(),
        _ => None,
    }
}

/// Returns whether a command runs at once between MULTI and EXEC, and is not queued.
pub(super) fn is_about_transactions(entry: &Entry) -> bool {
    matches!(entry.name, "multi" | "exec" | "discard" | "watch" | "reset" | "quit")
}

impl Session {
    pub(super) fn multi(&mut self, _: &ShardHandle, _: &[Bytes]) -> Reply {
        if self.queue.is_some() {
            return Reply::err("MULTI calls can not be nested");
        }
        self.queue = Some(Queue::default());
        Reply::Ok
    }

    pub(super) fn discard(&mut self, _: &ShardHandle, _: &[Bytes]) -> Reply {
        if self.queue.take().is_none() {
            return Reply::err("DISCARD without MULTI");
        }
        self.watched.clear();
        Reply::Ok
    }

    /// Ends the transaction because EXEC itself was refused, for example for a wrong number of arguments.
    pub(super) fn abort(&mut self, refusal: Reply) -> Reply {
        (self.queue, self.watched) = (None, Watched::new());
        match refusal {
            Reply::Error(text) => {
                let why = text.strip_prefix("ERR ").unwrap_or(&text);
                Reply::Error(format!("EXECABORT Transaction discarded because of: {why}"))
            }
            other => other,
        }
    }

    pub(super) fn unwatch(&mut self, _: &ShardHandle, _: &[Bytes]) -> Reply {
        self.watched.clear();
        Reply::Ok
    }
}

/// `WATCH key [key...]`.
pub(super) fn watch<'a>(
    session: &'a mut Session,
    shard: &'a ShardHandle,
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
        keys.retain(|key| !session.watched.contains_key(key));
        if session.watched.len() + keys.len() > WATCHED_KEYS_MAX {
            return Reply::err(format_args!("a client may watch {WATCHED_KEYS_MAX} keys"));
        }
        let client = session.scope.client(shard, false);
        match look(&client, &keys).await {
            Ok(found) => {
                session.watched.extend(found.into_iter().map(|(key, got)| (key.detached(), Seen::of(&got))));
                Reply::Ok
            }
            Err(failure) => Reply::Failed(failure),
        }
    })
}

async fn look(client: &KeyClient<'_>, keys: &[Key]) -> Result<Found, Box<Failure>> {
    let mut found = Found::new();
    for some in keys.chunks(TOGETHER) {
        for (key, got) in some.iter().zip(join_all(some.iter().map(|key| client.read(key))).await) {
            found.insert(key.clone(), got?);
        }
    }
    Ok(found)
}

/// `EXEC`.
pub(super) fn exec<'a>(session: &'a mut Session, shard: &'a ShardHandle, _: &'a [Bytes]) -> ReplyFuture<'a> {
    Box::pin(async move {
        let Some(queue) = session.queue.take() else { return Reply::err("EXEC without MULTI") };
        let watched = std::mem::take(&mut session.watched);
        if queue.is_refused {
            return Reply::Error("EXECABORT Transaction discarded because of previous errors.".into());
        }
        let before = session.scope;
        let client = before.client(shard, false);
        let found = match look(&client, &watched.keys().cloned().collect::<Vec<_>>()).await {
            Ok(found) => found,
            Err(failure) => return Reply::Failed(failure),
        };
        if watched.iter().any(|(key, seen)| found.get(key).is_none_or(|got| seen.has_become(Seen::of(got)))) {
            return Reply::NoArray;
        }
        let replied = queue.commands.len() * RESERVED_BYTES;
        let mut run =
            Run { shard, found, waiting: Vec::new(), answers: Vec::new(), replied, has_written: false };
        match run.all(session, queue.commands).await {
            Ok(()) => Reply::Array(run.answers),
            Err(refusal) => {
                session.scope = before;
                match refusal {
                    Refusal::Changed => Reply::NoArray,
                    Refusal::Failed(failure) => failed(failure),
                }
            }
        }
    })
}

struct Run<'c> {
    shard: &'c ShardHandle,
    /// What the watched keys hold. Once the transaction may have changed a key, it is an ordinary one.
    found: Found,
    /// Commands over keys that will run together.
    waiting: Vec<Command>,
    answers: Vec<Reply>,
    /// The size of the answers, and what is reserved for the commands that have none yet.
    replied: usize,
    has_written: bool,
}

impl Run<'_> {
    /// Runs the commands in order. Commands over keys that follow each other run together, and all others run one by
    /// one.
    async fn all(&mut self, session: &mut Session, commands: Vec<Vec<Bytes>>) -> Result<(), Refusal> {
        let max = Budget::new(self.shard.service.memory.budget.buffer_bytes(usize::MAX), 0).reply_bytes_max();
        let mut turn = Turn::begin();
        for args in &commands {
            turn.step().await;
            let dispatched = match session.open_database(self.shard, args).await {
                Some(refusal) => Dispatched::Answered(refusal),
                None => session.dispatch(self.shard, args),
            };
            let dispatched = match dispatched {
                Dispatched::Data(command) if command.for_transaction().is_some() => {
                    self.waiting.push(command);
                    continue;
                }
                other => other,
            };
            self.as_one(session).await?;
            let writes = table::find(&args[0]).is_some_and(Entry::writes);
            let mut answer = match dispatched {
                Dispatched::Data(command) => {
                    self.has_written |= writes;
                    command.keys().filter(|_| writes).for_each(|key| _ = self.found.remove(key));
                    command.run(self.shard).await
                }
                Dispatched::Session(entry) => {
                    self.has_written |= writes;
                    self.found.retain(|_, _| !writes);
                    session.execute(self.shard, entry, args).await
                }
                Dispatched::Answered(answer) => answer,
            };
            // The client must learn what became of a write.
            if !writes && answer.size() > RESERVED_BYTES && self.replied + answer.size() > max {
                answer = Exceeded::ReplyBytes(max).into();
            }
            self.add_answer(answer);
        }
        self.as_one(session).await
    }

    fn add_answer(&mut self, answer: Reply) {
        self.replied = self.replied - RESERVED_BYTES + answer.size();
        self.answers.push(answer);
    }

    /// Runs the commands in `waiting` together. If that fails and the transaction has written nothing yet, the whole
    /// transaction is refused. If it has written something, each of these commands gets the error as its answer.
    async fn as_one(&mut self, session: &Session) -> Result<(), Refusal> {
        let waiting = std::mem::take(&mut self.waiting);
        let commands: Vec<&KeyCommand> = waiting.iter().filter_map(Command::for_transaction).collect();
        if commands.is_empty() {
            return Ok(());
        }
        let client = session.scope.client(self.shard, false);
        let found = self.found.clone();
        let is_watched = |key: &Key| self.found.contains_key(key);
        let replied = self.replied - commands.len() * RESERVED_BYTES;
        match commit(&client, &commands, found, &is_watched, replied, None).await {
            Ok(Committed { answers, changed, .. }) => {
                answers.into_iter().for_each(|answer| self.add_answer(answer.unwrap_or_else(failed)));
                self.has_written |= !changed.is_empty();
                changed.iter().for_each(|key| _ = self.found.remove(key));
            }
            Err(refusal) if !self.has_written => return Err(refusal),
            Err(Refusal::Changed) => {
                let changed = Failure::not_applied(Reason::Unexpected);
                commands.iter().for_each(|_| self.add_answer(Reply::Failed(Box::new(changed.clone()))));
            }
            Err(Refusal::Failed(failure)) => {
                commands.iter().for_each(|_| self.add_answer(Reply::Failed(failure.clone())));
            }
        }
        Ok(())
    }
}

/// The room that each command has in the reply of EXEC, however large the answers before it are: enough for an error.
const RESERVED_BYTES: usize = 256;

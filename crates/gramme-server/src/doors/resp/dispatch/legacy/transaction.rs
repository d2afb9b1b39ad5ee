//! WATCH and EXEC without locks.

use crate::doors::resp::RespShard;
use crate::doors::resp::commands::transaction::RESERVED_BYTES;
use crate::doors::resp::dispatch::command::{Command, failed};
use crate::doors::resp::session::{Dispatched, Session};
use crate::keys::{CONCURRENT_KEYS, Committed, KeyClient, KeyReads, Refusal, TimeSlice, commit, current};
use bytes::Bytes;
use futures_util::future::join_all;
use gramme_commands::table::{self, Entry};
use gramme_commands::{Budget, Exceeded, KeyCommand};
use gramme_core::Key;
use gramme_node::request::Got;
use gramme_wire::resp::Reply;
use gramme_wire::transact::Watched;
use gramme_wire::{Failure, Reason};

/// Returns the current state of these keys, for WATCH.
pub(in crate::doors::resp) async fn watch(
    client: &KeyClient<'_>,
    keys: &[Key],
) -> Result<Vec<Watched>, Box<Failure>> {
    Ok(read_keys(client, keys).await?.iter().map(|(key, got)| watched_state(key, got)).collect())
}

fn watched_state(key: &Key, got: &Got) -> Watched {
    let tag = (!got.record.siblings().is_empty()).then(|| got.record.tag());
    Watched { key: key.clone(), has_value: current(got).sibling().is_some(), tag }
}

async fn read_keys(client: &KeyClient<'_>, keys: &[Key]) -> Result<KeyReads, Box<Failure>> {
    let mut found = KeyReads::new();
    for chunk in keys.chunks(CONCURRENT_KEYS) {
        for (key, got) in chunk.iter().zip(join_all(chunk.iter().map(|key| client.read(key))).await) {
            found.insert(key.clone(), got?);
        }
    }
    Ok(found)
}

/// Runs the commands of a transaction. The error is the reply to an EXEC that changed nothing.
pub(in crate::doors::resp) async fn exec(
    session: &mut Session,
    shard: &RespShard,
    commands: Vec<Vec<Bytes>>,
    watched: Vec<Watched>,
) -> Result<Vec<Reply>, Reply> {
    let keys: Vec<Key> = watched.iter().map(|watched| watched.key.clone()).collect();
    let found = read_keys(&session.scope.client(shard, false), &keys).await.map_err(Reply::Failed)?;
    if watched.iter().any(|before| before.differs_from(&watched_state(&before.key, &found[&before.key]))) {
        return Err(Reply::NoArray);
    }
    let replied = commands.len() * RESERVED_BYTES;
    let mut run = Run { shard, found, waiting: Vec::new(), replies: Vec::new(), replied, has_written: false };
    match run.run_all(session, commands).await {
        Ok(()) => Ok(run.replies),
        Err(Refusal::Changed) => Err(Reply::NoArray),
        Err(Refusal::Failed(failure)) => Err(failed(failure)),
    }
}

struct Run<'c> {
    shard: &'c RespShard,
    /// The contents of the watched keys. A key is removed once the transaction may have changed it.
    found: KeyReads,
    /// Key commands that will run together.
    waiting: Vec<Command>,
    replies: Vec<Reply>,
    /// The size of the replies so far, plus the bytes reserved for the remaining commands.
    replied: usize,
    has_written: bool,
}

impl Run<'_> {
    /// Runs the commands in order. Consecutive key commands run together, and all others one by one.
    async fn run_all(&mut self, session: &mut Session, commands: Vec<Vec<Bytes>>) -> Result<(), Refusal> {
        let max = Budget::new(self.shard.service.memory.budget.buffer_bytes(usize::MAX), 0).reply_bytes_max();
        let mut time_slice = TimeSlice::begin();
        for args in &commands {
            time_slice.step().await;
            let dispatched = match session.open_database(self.shard, args).await {
                Some(refusal) => Dispatched::Replied(refusal),
                None => session.dispatch(self.shard, args),
            };
            let dispatched = match dispatched {
                Dispatched::Data(command) if command.for_transaction().is_some() => {
                    self.waiting.push(command);
                    continue;
                }
                other => other,
            };
            self.run_waiting(session).await?;
            let writes = table::find(&args[0]).is_some_and(Entry::writes);
            let mut reply = match dispatched {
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
                Dispatched::Replied(reply) => reply,
            };
            // A write's reply is never dropped: the client must learn its outcome.
            if !writes && reply.size() > RESERVED_BYTES && self.replied + reply.size() > max {
                reply = Exceeded::ReplyBytes(max).into();
            }
            self.add_reply(reply);
        }
        self.run_waiting(session).await
    }

    fn add_reply(&mut self, reply: Reply) {
        self.replied = self.replied - RESERVED_BYTES + reply.size();
        self.replies.push(reply);
    }

    /// Runs the commands in `waiting` together. If that fails before the transaction has written anything, the whole transaction fails.
    /// Otherwise each of these commands gets the error as its reply.
    async fn run_waiting(&mut self, session: &Session) -> Result<(), Refusal> {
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
            Ok(Committed { replies: answers, changed, .. }) => {
                answers.into_iter().for_each(|reply| self.add_reply(reply.unwrap_or_else(failed)));
                self.has_written |= !changed.is_empty();
                changed.iter().for_each(|key| _ = self.found.remove(key));
            }
            Err(refusal) if !self.has_written => return Err(refusal),
            Err(Refusal::Changed) => {
                let changed = Failure::not_applied(Reason::Unexpected);
                commands.iter().for_each(|_| self.add_reply(Reply::Failed(Box::new(changed.clone()))));
            }
            Err(Refusal::Failed(failure)) => {
                commands.iter().for_each(|_| self.add_reply(Reply::Failed(failure.clone())));
            }
        }
        Ok(())
    }
}

//! A key command with validated arguments, and the options of its connection.

use super::handlers::{Handler, handler};
use super::rounds;
use crate::doors::resp::RespShard;
use crate::doors::resp::commands::publish::Publish;
use crate::doors::resp::commands::{gramme, script};
use crate::doors::resp::conn::scope::Scope;
use crate::keys::{KeyClient, current};
use crate::service::Service;
use crate::telemetry::metrics::Op;
use bytes::Bytes;
use gramme_commands::table::{Entry, Run};
use gramme_commands::{Access, Action, Expiry, KeyCommand, get_reply};
use gramme_core::limits::REQUEST_MS;
use gramme_core::notifications::Event;
use gramme_core::record::Content;
use gramme_core::{Key, Outcome};
use gramme_node::Delivery;
use gramme_node::request::{Get, Request};
use gramme_wire::resp::Reply;
use gramme_wire::{Failure, Put, Reason, transact};
use std::time::Duration;

pub(crate) struct Command {
    kind: CommandKind,
    pub(crate) scope: Scope,
    explain: bool,
    /// Set if this is an EXISTS that stands for OBJECT FREQ.
    pub(crate) frequency: Option<u8>,
}

enum CommandKind {
    /// A key command, also in the form that is sent to an executor.
    Keys(KeyCommand, transact::Command),
    Gramme(Box<gramme::Command>),
    Publish(Box<Publish>),
}

impl Command {
    /// Parses a command. Returns `None` if it is not a key command. The error is the reply for the client.
    pub(crate) fn parse(
        entry: &Entry,
        args: &[Bytes],
        shard: &RespShard,
        scope: Scope,
    ) -> Option<Result<Command, Reply>> {
        let bucket = scope.bucket();
        let keys = |command, text| {
            let for_round = rounds::command(entry, args, text, scope);
            rounds::check_key_count(shard, std::slice::from_ref(&for_round))?;
            Ok(CommandKind::Keys(command, for_round))
        };
        let kind = match entry.run {
            Run::Keys(_) | Run::Strings(_) => {
                KeyCommand::parse(entry, bucket, args)?.and_then(|command| keys(command, None))
            }
            Run::Script => script::text_of(entry, args, &shard.service).and_then(|text| {
                gramme_commands::script::parse(entry, args, text.clone(), bucket, scope.has_limits)
                    .and_then(|command| keys(command, Some(text)))
            }),
            Run::Door => match handler(entry)? {
                Handler::Gramme(parse) => {
                    parse(args, bucket, &shard.service).map(Box::new).map(CommandKind::Gramme)
                }
                Handler::Publish => Publish::parse(args).map(Box::new).map(CommandKind::Publish),
                _ => return None,
            },
        };
        Some(kind.map(|kind| Command { kind, scope, explain: false, frequency: None }))
    }

    /// Returns the command in the form that is sent to an executor, if it can share a round with others.
    pub(crate) fn for_round(&self) -> Option<&transact::Command> {
        match &self.kind {
            CommandKind::Keys(_, for_round) if !self.explain => Some(for_round),
            _ => None,
        }
    }

    /// Counts the command in the load of its keys' partitions.
    pub(crate) fn count_load(&self, service: &Service) {
        self.keys().for_each(|key| service.load.count_key(key, self.writes()));
    }

    /// Returns the same command, set to include the steps taken in its reply.
    pub(crate) fn explained(self) -> Command {
        Command { explain: true, ..self }
    }

    /// Returns the keys, in the order of the arguments.
    pub(crate) fn keys(&self) -> impl Iterator<Item = &Key> {
        let (several, one) = match &self.kind {
            CommandKind::Keys(command, _) => (Some(command.keys()), None),
            CommandKind::Gramme(command) => (None, Some(command.key())),
            CommandKind::Publish(_) => (None, None),
        };
        several.into_iter().flatten().chain(one)
    }

    pub(crate) fn bucket(&self) -> Option<&str> {
        match &self.kind {
            CommandKind::Keys(..) => Some(self.scope.bucket()),
            CommandKind::Gramme(command) => Some(command.key().bucket()),
            CommandKind::Publish(_) => None,
        }
    }

    /// Returns the reply to OBJECT FREQ, given that of its EXISTS.
    pub(crate) fn frequency_reply(&self, exists: &Reply) -> Option<Reply> {
        match (self.frequency?, exists) {
            (_, Reply::Integer(0)) => Some(Reply::Null),
            (frequency, Reply::Integer(_)) => Some(Reply::Integer(frequency.into())),
            _ => None,
        }
    }

    pub(crate) fn writes(&self) -> bool {
        self.op() != Op::Get
    }

    /// Returns how long the client blocks if the reply is null: `None` if the command never blocks, and `Some(None)` if it blocks forever.
    pub(crate) fn block_timeout(&self) -> Option<Option<Duration>> {
        match &self.kind {
            CommandKind::Keys(KeyCommand { action: Action::Wait(timeout, _), .. }, _) if !self.explain => {
                Some(*timeout)
            }
            _ => None,
        }
    }

    /// Returns the command's operation label in the metrics.
    pub(crate) fn op(&self) -> Op {
        match &self.kind {
            CommandKind::Keys(command, _) => match command.access() {
                Access::Read => Op::Get,
                Access::Write => Op::Put,
                Access::Delete => Op::Delete,
            },
            CommandKind::Gramme(command) => command.op(),
            CommandKind::Publish(_) => Op::Other,
        }
    }

    /// Whether two adjacent commands of a pipeline, which share no round, may run concurrently.
    pub(crate) fn is_independent_of(&self, other: &Command) -> bool {
        let shares_a_key = || self.keys().any(|key| other.keys().any(|theirs| theirs == key));
        !(self.explain || other.explain)
            && self.publishes() == other.publishes()
            && !((self.writes() || other.writes()) && shares_a_key())
    }

    /// Returns whether the command publishes a message. Subscribers may then read keys that were written before it.
    pub(crate) fn publishes(&self) -> bool {
        matches!(self.kind, CommandKind::Publish(_))
    }

    pub(crate) async fn run(&self, shard: &RespShard) -> Reply {
        let client = self.scope.client(shard, self.explain);
        let reply = self.execute(shard, &client).await;
        if !self.explain {
            return reply;
        }
        let label = reply.label();
        let steps = Reply::texts(client.into_steps());
        let pairs = vec![(Reply::Text("answer".into()), reply), (Reply::Text("steps".into()), steps)];
        Reply::Counted(label, Box::new(Reply::Map(pairs)))
    }

    /// Runs a blocking command. Also returns the deliveries of the elements that it popped.
    pub(super) async fn run_waiting(&self, shard: &RespShard) -> (Reply, Vec<Delivery>) {
        let command = self.for_round().expect("a command that blocks runs in a round").clone();
        self.count_load(&shard.service);
        rounds::run_blocking(shard, self.scope, command).await
    }

    async fn execute(&self, shard: &RespShard, client: &KeyClient<'_>) -> Reply {
        let done = match &self.kind {
            CommandKind::Keys(command, for_round) => self.run_alone(shard, command, for_round, client).await,
            CommandKind::Gramme(command) => {
                command.run(client).await.inspect(|reply| command.note_delete(shard, reply))
            }
            CommandKind::Publish(message) => Ok(message.run(shard).await),
        };
        done.unwrap_or_else(failed)
    }

    /// Runs a command by itself. GET and SET take the fast path.
    async fn run_alone(
        &self,
        shard: &RespShard,
        command: &KeyCommand,
        for_round: &transact::Command,
        client: &KeyClient<'_>,
    ) -> Result<Reply, Box<Failure>> {
        let Scope { r, w, .. } = self.scope;
        let is_past =
            |expiry: &Expiry| matches!(expiry, Expiry::At(at) if *at <= shard.service.cluster.time_ms());
        // GRAMME.EXPLAIN shows the steps of an ordinary get or put. A put that adds a sibling overwrites nothing, and needs no lock.
        let skips_primary = || self.explain || shard.node.keeps_siblings(self.scope.bucket());
        // A strict bucket has no fast path, and every shard can reach its leader.
        let key = command.keys().next().filter(|key| self.explain || !shard.node.is_strict(key.bucket()));
        match (&command.action, key) {
            (Action::Get, Some(key)) if skips_primary() => Ok(get_reply(current(&client.read(key).await?))),
            (Action::Set(value, expiry), Some(key)) if skips_primary() => {
                let content = expiry.content(value.clone(), shard.service.cluster.time_ms());
                client.write_as(client.put_until(key, content, *expiry), REQUEST_MS).await.map(|_| Reply::Ok)
            }
            // Only a round publishes the `keymiss` event, so GET skips the fast path while that is enabled.
            (Action::Get, Some(key))
                if !shard.service.cluster.channels.notifications().flags.wants(Event::Keymiss) =>
            {
                shard.reply_to(Request::GetString(Get { r, ..Get::new(key.clone()) })).await
            }
            (Action::Set(value, expiry), Some(key)) if !is_past(expiry) => {
                let put = Put { w, ..client.put_until(key, Content::Value(value.clone()), *expiry) };
                shard.reply_to(Request::SetString(Box::new(put))).await
            }
            _ => {
                self.count_load(&shard.service);
                let run = transact::Run {
                    explain: self.explain,
                    ..rounds::pipeline(shard, self.scope, vec![for_round.clone()])
                };
                let is_read = |_: &&Key| {
                    !self.writes() && command.keys().nth(1).is_none() && for_round.script.is_none()
                };
                let ran = match key.filter(is_read).and_then(|key| shard.shard_with_copy(key)) {
                    Some(owner) => Box::pin(rounds::read_on(shard, owner, run)).await?,
                    None => Box::pin(rounds::run(shard, self.scope, run)).await?,
                };
                client.add_steps(ran.steps);
                rounds::only_reply(ran.replies)
            }
        }
    }
}

/// Returns the reply for a command that the cluster failed to execute.
pub(crate) fn failed(failure: Box<Failure>) -> Reply {
    match failure.reason {
        Reason::ConditionFailed if failure.outcome == Outcome::NotApplied => {
            Reply::Error("TRYAGAIN other clients kept changing the key (outcome=not_applied)".into())
        }
        _ => Reply::Failed(failure),
    }
}

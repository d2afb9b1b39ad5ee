//! A command over keys whose arguments are checked, with the options of its connection.

use super::handlers::{Handler, handler};
use super::publish::Publish;
use super::scope::Scope;
use super::{ShardHandle, gramme, script};
use crate::keys::{KeyClient, commit_one, current, needs_numbers};
use crate::metrics::Op;
use crate::peers::Delivery;
use crate::service::Service;
use bytes::Bytes;
use gramme_commands::table::{Entry, Run};
use gramme_commands::{Access, Action, Expiry, KeyCommand, get_reply};
use gramme_core::limits::REQUEST_MS;
use gramme_core::record::Content;
use gramme_core::{Key, Outcome};
use gramme_wire::resp::Reply;
use gramme_wire::{Failure, Put, Reason};
use std::time::Duration;

pub(super) struct Command {
    what: What,
    scope: Scope,
    explain: bool,
}

enum What {
    Keys(KeyCommand),
    Gramme(Box<gramme::Command>),
    Publish(Box<Publish>),
}

impl Command {
    /// Reads a command. Returns `None` if the command is not about keys. The error is the answer for the client.
    pub(super) fn parse(
        entry: &Entry,
        args: &[Bytes],
        service: &Service,
        scope: Scope,
    ) -> Option<Result<Command, Reply>> {
        let what = match entry.run {
            Run::Keys(_) | Run::Strings(_) => KeyCommand::parse(entry, scope.bucket(), args)?.map(What::Keys),
            Run::Script => script::parse(entry, args, service, scope).map(What::Keys),
            Run::Door => match handler(entry)? {
                Handler::Gramme(parse) => {
                    parse(args, scope.bucket(), service).map(Box::new).map(What::Gramme)
                }
                Handler::Publish => Publish::parse(args).map(Box::new).map(What::Publish),
                _ => return None,
            },
        };
        Some(what.map(|what| Command { what, scope, explain: false }))
    }

    /// Returns the same command, with the option that its answer includes the steps that were taken.
    pub(super) fn explained(self) -> Command {
        Command { explain: true, ..self }
    }

    /// Returns the command if it can run together with others of a transaction.
    pub(super) fn for_transaction(&self) -> Option<&KeyCommand> {
        match &self.what {
            What::Keys(command) if !self.explain => Some(command),
            _ => None,
        }
    }

    /// Returns the keys, in the order of the arguments.
    pub(super) fn keys(&self) -> impl Iterator<Item = &Key> {
        let (several, one) = match &self.what {
            What::Keys(command) => (Some(command.keys()), None),
            What::Gramme(command) => (None, Some(command.key())),
            What::Publish(_) => (None, None),
        };
        several.into_iter().flatten().chain(one)
    }

    pub(super) fn writes(&self) -> bool {
        self.op() != Op::Get
    }

    /// Returns how long the client waits if the answer is null; `None` if the command never waits, and `Some(None)` if it waits
    /// for ever.
    pub(super) fn patience(&self) -> Option<Option<Duration>> {
        match &self.what {
            What::Keys(KeyCommand { action: Action::Wait(patience, _), .. }) if !self.explain => {
                Some(*patience)
            }
            _ => None,
        }
    }

    /// Returns the operation as which the metrics count the command.
    pub(super) fn op(&self) -> Op {
        match &self.what {
            What::Keys(command) => match command.access() {
                Access::Read => Op::Get,
                Access::Write => Op::Put,
                Access::Delete => Op::Delete,
            },
            What::Gramme(command) => command.op(),
            What::Publish(_) => Op::Other,
        }
    }

    /// Returns whether the command may use keys that its arguments do not name.
    pub(super) fn may_use_any_key(&self) -> bool {
        matches!(&self.what, What::Keys(command) if command.may_use_any_key())
    }

    /// Returns whether the command publishes a message. Its readers may look at keys that were written before.
    pub(super) fn publishes(&self) -> bool {
        matches!(self.what, What::Publish(_))
    }

    pub(super) async fn run(&self, shard: &ShardHandle) -> Reply {
        let client = self.scope.client(shard, self.explain);
        let answer = self.answer(&client).await;
        if !self.explain {
            return answer;
        }
        let counts = answer.label();
        let steps = Reply::texts(client.into_steps());
        let pairs = vec![(Reply::Text("answer".into()), answer), (Reply::Text("steps".into()), steps)];
        Reply::Counted(counts, Box::new(Reply::Map(pairs)))
    }

    /// Runs a command whose client waits for elements. Also returns what is on its way to the client.
    pub(super) async fn run_waiting(&self, shard: &ShardHandle) -> (Reply, Vec<Delivery>) {
        let client = self.scope.client(shard, false).waiting();
        (self.answer(&client).await, client.take_deliveries())
    }

    async fn answer(&self, client: &KeyClient<'_>) -> Reply {
        let done = match &self.what {
            What::Keys(command) => run_alone(command, client, self.scope).await,
            What::Gramme(command) => command.run(client).await,
            What::Publish(message) => Ok(message.run(client.shard).await),
        };
        done.unwrap_or_else(failed)
    }
}

/// Runs a command by itself. A plain GET is one read, and a plain SET one write.
async fn run_alone(
    command: &KeyCommand,
    client: &KeyClient<'_>,
    scope: Scope,
) -> Result<Reply, Box<Failure>> {
    match (&command.action, command.keys().next()) {
        (Action::Get, Some(key)) => Ok(get_reply(current(&client.read(key).await?))),
        (Action::Set(value, expiry), Some(key)) => {
            let now_ms = match expiry {
                Expiry::At(_) => client.shard.service.cluster.time_ms(),
                _ => 0,
            };
            let content = expiry.begin(value.clone(), now_ms);
            client.write_as(client.put_until(key, content, *expiry), REQUEST_MS).await?;
            Ok(Reply::Ok)
        }
        (Action::Add(by), Some(key)) if client.merges(key) => add(client, key, *by).await,
        _ => {
            let mut listings = Vec::new();
            loop {
                match commit_one(client, command, &listings).await? {
                    Ok(reply) => return Ok(reply),
                    Err(pattern) => script::list_keys(client.shard, scope, pattern, &mut listings).await,
                }
            }
        }
    }
}

/// Lets the first home of a key add to it.
async fn add(client: &KeyClient<'_>, key: &Key, by: i64) -> Result<Reply, Box<Failure>> {
    needs_numbers(&client.shard.service).await?;
    let put = Put { op: gramme_wire::Op::add(by), ..client.put(key, Content::Value(Bytes::new())) };
    match client.write_as(put, REQUEST_MS).await {
        Ok(done) => Ok(Reply::Integer(done.number.unwrap_or_default())),
        Err(failure) => match failure.reason {
            Reason::WrongType => Ok(Reply::Error(gramme_commands::WRONG_TYPE.into())),
            Reason::NoSum(no_sum) => Ok(Reply::err(no_sum)),
            Reason::Invalid(why) => Ok(Reply::err(why)),
            _ => Err(failure),
        },
    }
}

/// Returns the answer for a command that the cluster did not carry out.
pub(super) fn failed(failure: Box<Failure>) -> Reply {
    match failure.reason {
        Reason::Unexpected if failure.outcome == Outcome::NotApplied => {
            Reply::Error("TRYAGAIN others kept changing the key meanwhile (outcome=not_applied)".into())
        }
        _ => Reply::Failed(failure),
    }
}

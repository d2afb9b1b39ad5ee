//! A command over keys whose arguments are checked, with the options of its connection.

use super::publish::Publish;
use super::reply::Reply;
use super::scope::Scope;
use super::script::Lists;
use super::table::{Entry, Run};
use super::{ShardHandle, gramme, script};
use crate::keys::{Current, Draft, Expiry, KeyClient, Looks, commit_one, needs_numbers};
use crate::metrics::Op;
use crate::peers::Delivery;
use crate::service::Service;
use bytes::Bytes;
use gramme_core::limits::REQUEST_MS;
use gramme_core::record::Content;
use gramme_core::{Key, Outcome};
use gramme_wire::{Failure, Put, Reason};
use std::rc::Rc;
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

/// A command over keys of the connection's database.
pub(super) struct KeyCommand {
    keys: Vec<Option<Key>>,
    action: Action,
    /// Whether the command works only with strings.
    wants_text: bool,
    /// What a script finds with KEYS.
    lists: Option<Rc<Lists>>,
}

/// What a command does with its keys, once its other arguments are checked.
pub(super) enum Action {
    /// Reads the only key.
    Get,
    /// Sets the only key, whatever it holds.
    Set(Bytes, Expiry),
    /// Adds to the number under the only key.
    Add(i64),
    /// The same as another action. If its answer is null, the client waits for so long, or for ever.
    Wait(Option<Duration>, Box<Action>),
    /// Whatever a function does with a draft of the keys.
    Run { looks: Looks, op: Op, run: Box<dyn Fn(&mut Draft<'_>) -> Reply> },
}

impl Action {
    /// Makes the action of a command that only looks at values.
    pub(super) fn look(run: impl Fn(&mut Draft<'_>) -> Reply + 'static) -> Action {
        Action::Run { looks: Looks::Values, op: Op::Get, run: Box::new(run) }
    }

    /// Makes the action of a command that changes keys, and looks at their values first.
    pub(super) fn change(run: impl Fn(&mut Draft<'_>) -> Reply + 'static) -> Action {
        Action::Run { looks: Looks::Values, op: Op::Put, run: Box::new(run) }
    }

    fn op(&self) -> Op {
        match self {
            Action::Get => Op::Get,
            Action::Set(..) | Action::Add(_) => Op::Put,
            Action::Wait(_, action) => action.op(),
            Action::Run { op, .. } => *op,
        }
    }

    fn looks(&self) -> Looks {
        match self {
            Action::Get => Looks::Values,
            Action::Add(_) => Looks::Values,
            Action::Set(..) => Looks::Nothing,
            Action::Wait(_, action) => action.looks(),
            Action::Run { looks, .. } => *looks,
        }
    }

    fn run(&self, draft: &mut Draft<'_>) -> Reply {
        match self {
            Action::Get => value_of(draft.current(0)),
            Action::Set(value, expiry) => {
                draft.set(0, value.clone(), *expiry);
                Reply::Ok
            }
            Action::Add(by) => draft.add(0, *by).map_or_else(Reply::err, Reply::Integer),
            Action::Wait(_, action) => action.run(draft),
            Action::Run { run, .. } => run(draft),
        }
    }
}

impl Command {
    /// Reads a command. Returns `None` if the command is not about keys. The error is the answer for the client.
    pub(super) fn parse(
        entry: &Entry,
        args: &[Bytes],
        service: &Service,
        scope: Scope,
    ) -> Option<Result<Command, Reply>> {
        let what = match &entry.run {
            Run::Keys(action) => KeyCommand::parse(entry, *action, scope.bucket(), args).map(What::Keys),
            Run::Gramme(parse) => parse(args, scope.bucket(), service).map(|it| What::Gramme(Box::new(it))),
            Run::Publish => Publish::parse(args).map(|it| What::Publish(Box::new(it))),
            Run::Script => script::parse(entry, args, service, scope).map(What::Keys),
            Run::Session(_) | Run::Connection(_) | Run::Server(_) | Run::Explain => return None,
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
            What::Keys(command) => (&command.keys[..], None),
            What::Gramme(command) => (&[][..], Some(command.key())),
            What::Publish(_) => (&[][..], None),
        };
        several.iter().flatten().chain(one)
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
            What::Keys(command) => command.op(),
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
            What::Keys(command) => command.run_alone(client, self.scope).await,
            What::Gramme(command) => command.run(client).await,
            What::Publish(message) => Ok(message.run(client.shard).await),
        };
        done.unwrap_or_else(failed)
    }
}

impl KeyCommand {
    pub(super) fn of_script(keys: Vec<Option<Key>>, action: Action, lists: Rc<Lists>) -> KeyCommand {
        KeyCommand { keys, action, wants_text: false, lists: Some(lists) }
    }

    /// Returns the keys among the arguments; `None` stands for one that cannot exist.
    pub(super) fn named(&self) -> &[Option<Key>] {
        &self.keys
    }

    pub(super) fn may_use_any_key(&self) -> bool {
        self.action.looks() == Looks::Anything
    }

    /// Reads a command. `action` checks the arguments that are no keys. The error is the answer for the client.
    pub(super) fn parse(
        entry: &Entry,
        action: fn(&[Bytes]) -> Result<Action, Reply>,
        bucket: &str,
        args: &[Bytes],
    ) -> Result<KeyCommand, Reply> {
        let action = action(args)?;
        let may_lack = entry.reads_or_deletes();
        let key = |arg: &Bytes| match Key::new(bucket, arg) {
            Ok(key) => Ok(Some(key)),
            // The argument is empty or too long, so there is no such key.
            Err(_) if may_lack => Ok(None),
            Err(bad) => Err(Reply::Unsupported(bad.to_string())),
        };
        let keys = entry.keys_among(args).map(key).collect::<Result<_, _>>()?;
        let wants_text = TEXT_COMMANDS.contains(&entry.name);
        Ok(KeyCommand { keys, action, wants_text, lists: None })
    }

    fn op(&self) -> Op {
        self.action.op()
    }

    /// Runs the command by itself. A plain GET is one read, and a plain SET one write.
    async fn run_alone(&self, client: &KeyClient<'_>, scope: Scope) -> Result<Reply, Box<Failure>> {
        match (&self.action, self.keys.first()) {
            (Action::Get, Some(Some(key))) => {
                let got = client.read(key).await?;
                let held = Current::of(&got);
                Ok(if held.kind().is_some() { Reply::Error(WRONG_TYPE.into()) } else { value_of(held) })
            }
            (Action::Set(value, expiry), Some(Some(key))) => {
                let now_ms = match expiry {
                    Expiry::At(_) => client.shard.service.cluster.time_ms(),
                    _ => 0,
                };
                let content = expiry.begin(value.clone(), now_ms);
                client.write_as(client.put_until(key, content, *expiry), REQUEST_MS).await?;
                Ok(Reply::Ok)
            }
            (Action::Add(by), Some(Some(key))) if client.merges(key) => add(client, key, *by).await,
            _ => match &self.lists {
                None => commit_one(client, self).await,
                Some(lists) => {
                    lists.are_possible.set(true);
                    loop {
                        let answer = commit_one(client, self).await?;
                        if !lists.find(client.shard, scope).await {
                            return Ok(answer);
                        }
                    }
                }
            },
        }
    }
}

impl crate::keys::Command for KeyCommand {
    type Answer = Reply;

    fn keys(&self) -> &[Option<Key>] {
        &self.keys
    }

    fn looks(&self) -> Looks {
        self.action.looks()
    }

    fn writes(&self) -> bool {
        self.op() != Op::Get
    }

    fn run(&self, draft: &mut Draft<'_>) -> Reply {
        let is_wrong_type = self.wants_text && (0..draft.len()).any(|at| draft.current(at).kind().is_some());
        let reply = if is_wrong_type { Reply::Error(WRONG_TYPE.into()) } else { self.action.run(draft) };
        draft.budget.finish_command(reply.size());
        reply
    }
}

/// The commands that Redis refuses for keys that hold no string.
const TEXT_COMMANDS: [&str; 17] = [
    "get",
    "strlen",
    "getrange",
    "substr",
    "getbit",
    "getex",
    "getdel",
    "getset",
    "append",
    "setrange",
    "incr",
    "decr",
    "incrby",
    "decrby",
    "incrbyfloat",
    "bitcount",
    "setbit",
];
pub(super) const WRONG_TYPE: &str = "WRONGTYPE Operation against a key holding the wrong kind of value";

/// Lets the first home of a key add to it.
async fn add(client: &KeyClient<'_>, key: &Key, by: i64) -> Result<Reply, Box<Failure>> {
    needs_numbers(&client.shard.service).await?;
    let put = Put { adds: Some(by), ..client.put(key, Content::Value(Bytes::new())) };
    match client.write_as(put, REQUEST_MS).await {
        Ok(done) => Ok(Reply::Integer(done.number.unwrap_or_default())),
        Err(failure) => match failure.reason {
            Reason::Invalid(why) if why.starts_with("WRONGTYPE") => Ok(Reply::Error(why)),
            Reason::Invalid(why) => Ok(Reply::err(why)),
            _ => Err(failure),
        },
    }
}

/// Returns the present value of a key as the answer to GET.
pub(super) fn value_of(current: Current<'_>) -> Reply {
    current.value().map_or(Reply::Null, |value| Reply::Value(value.clone()))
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

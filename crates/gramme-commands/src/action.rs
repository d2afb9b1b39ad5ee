//! A parsed key command, ready to run on a draft.

use crate::events::Rule;
use crate::table::{Entry, Run};
use crate::{Current, Draft, Expiry};
use bytes::Bytes;
use gramme_core::Key;
use gramme_wire::resp::Reply;
use std::rc::Rc;
use std::time::Duration;

pub struct KeyCommand {
    /// In argument order. `None` stands for an argument that is not a valid key: it has no value, and writes to it are dropped.
    pub(crate) keys: Rc<[Option<Key>]>,
    pub action: Action,
    /// Whether the command works only with strings.
    pub(crate) wants_strings: bool,
    events: Rule,
}

/// Whether a command reads, writes or deletes its keys.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Access {
    Read,
    Write,
    Delete,
}

/// How much of its keys a command must read before it runs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ReadMode {
    /// Nothing: the command writes regardless of the current values.
    Nothing,
    /// Only whether the keys exist.
    Presence,
    Values,
    /// Whichever keys the command asks for while it runs, including undeclared ones. Scripts work this way.
    Anything,
}

/// What a command does with its keys, once its other arguments are parsed.
pub enum Action {
    /// Reads the only key.
    Get,
    /// Sets the only key unconditionally.
    Set(Bytes, Expiry),
    /// Adds to the counter at the only key.
    Add(i64),
    /// The blocking form of another action. If that action replies null, the client waits for a change until the timeout, or forever if
    /// there is none.
    Wait(Option<Duration>, Box<Action>),
    /// Runs a closure on the draft.
    Run { read_mode: ReadMode, access: Access, run: Box<dyn Fn(&mut Draft<'_>) -> Reply> },
}

impl Action {
    /// Creates the action of a read-only command.
    pub(crate) fn read_only(run: impl Fn(&mut Draft<'_>) -> Reply + 'static) -> Action {
        Action::Run { read_mode: ReadMode::Values, access: Access::Read, run: Box::new(run) }
    }

    /// Creates the action of a read-modify-write command.
    pub(crate) fn change(run: impl Fn(&mut Draft<'_>) -> Reply + 'static) -> Action {
        Action::Run { read_mode: ReadMode::Values, access: Access::Write, run: Box::new(run) }
    }

    fn access(&self) -> Access {
        match self {
            Action::Get => Access::Read,
            Action::Set(..) | Action::Add(_) => Access::Write,
            Action::Wait(_, action) => action.access(),
            Action::Run { access, .. } => *access,
        }
    }

    fn read_mode(&self) -> ReadMode {
        match self {
            Action::Get => ReadMode::Values,
            Action::Add(_) => ReadMode::Values,
            Action::Set(..) => ReadMode::Nothing,
            Action::Wait(_, action) => action.read_mode(),
            Action::Run { read_mode, .. } => *read_mode,
        }
    }

    fn run(&self, draft: &mut Draft<'_>) -> Reply {
        match self {
            Action::Get => value_reply(draft.current(0)),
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

impl KeyCommand {
    pub(crate) fn new(keys: Rc<[Option<Key>]>, action: Action) -> KeyCommand {
        KeyCommand { keys, action, wants_strings: false, events: Rule::Silent }
    }

    /// Parses a command whose arity has been checked. Returns `None` for scripts and for commands without keys. The error is the reply for
    /// the client.
    pub fn parse(entry: &Entry, bucket: &str, args: &[Bytes]) -> Option<Result<KeyCommand, Reply>> {
        let (Run::Keys(parse) | Run::Strings(parse)) = entry.run else { return None };
        let key = |arg: &Bytes| match Key::new(bucket, arg) {
            Ok(key) => Ok(Some(key)),
            // The argument is empty or too long, so there is no such key.
            Err(_) if entry.reads_or_deletes() => Ok(None),
            Err(error) => Err(Reply::Unsupported(error.to_string())),
        };
        Some(parse(args).and_then(|action| {
            let mut names = entry.keys_among(args).peekable();
            let keys = match (names.next(), names.peek()) {
                (Some(only), None) => Rc::from([key(only)?]),
                (first, _) => first.into_iter().chain(names).map(key).collect::<Result<_, _>>()?,
            };
            let events = Rule::for_command(entry, args, &action);
            Ok(KeyCommand { keys, action, events, wants_strings: matches!(entry.run, Run::Strings(_)) })
        }))
    }

    /// Returns the keys among the arguments.
    pub fn keys(&self) -> impl Iterator<Item = &Key> + Clone {
        self.keys.iter().flatten()
    }

    pub fn read_mode(&self) -> ReadMode {
        self.action.read_mode()
    }

    pub fn access(&self) -> Access {
        self.action.access()
    }

    /// Returns whether the command may change its keys.
    pub fn writes(&self) -> bool {
        self.access() != Access::Read
    }

    /// Returns whether the command may use keys that its arguments do not name.
    pub fn may_use_any_key(&self) -> bool {
        self.read_mode() == ReadMode::Anything
    }

    pub(crate) fn run(&self, draft: &mut Draft<'_>) -> Reply {
        let is_wrong_type =
            self.wants_strings && (0..draft.len()).any(|at| draft.current(at).kind().is_some());
        let reply = if is_wrong_type {
            Reply::Error(WRONG_TYPE.into())
        } else {
            draft.with_events(self.events, |draft| self.action.run(draft))
        };
        draft.budget.finish_command(reply.size());
        reply
    }
}

/// Returns the value of a key, or null if it holds no string.
pub(crate) fn value_reply(current: Current<'_>) -> Reply {
    current.value().map_or(Reply::Null, |value| Reply::Value(value.clone()))
}

/// Returns the reply to GET.
pub fn get_reply(current: Current<'_>) -> Reply {
    if current.kind().is_some() { Reply::Error(WRONG_TYPE.into()) } else { value_reply(current) }
}

pub const WRONG_TYPE: &str = "WRONGTYPE Operation against a key holding the wrong kind of value";

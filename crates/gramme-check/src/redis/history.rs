//! The operations of Redis clients, and the checkers' verdicts on them.

use super::scripts::Script;
use std::collections::BTreeMap;
use std::fmt;

/// A command with its arguments.
pub type Words = Vec<String>;

/// What a client sends before it waits for replies.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Request {
    Command(Words),
    /// Commands that take effect in order, though not atomically.
    Pipeline(Vec<Words>),
    /// WATCH of these keys.
    Watch(Vec<String>),
    /// MULTI, the commands, and EXEC. If `watched` is set, the transaction depends on the client's last WATCH. If the connection of that
    /// WATCH was lost, the driver sends nothing and reports [`Reply::NotApplied`].
    Multi {
        commands: Vec<Words>,
        watched: bool,
    },
}

impl Request {
    /// Returns the commands, without WATCH, MULTI and EXEC.
    pub fn commands(&self) -> &[Words] {
        match self {
            Request::Command(words) => std::slice::from_ref(words),
            Request::Pipeline(commands) | Request::Multi { commands, .. } => commands,
            Request::Watch(_) => &[],
        }
    }

    /// Returns the replies to record if the whole request fails.
    pub fn failed(&self, failure: Reply) -> Vec<Reply> {
        match self {
            Request::Pipeline(commands) => vec![failure; commands.len()],
            _ => vec![failure],
        }
    }

    /// Returns the group of its keys.
    pub fn group(&self) -> &str {
        let key = match (self, self.commands().first()) {
            (Request::Watch(keys), _) => keys.first(),
            (_, Some(words)) if Script::called_by(words).is_some() => words.get(3),
            (_, Some(words)) => words.get(if words[0] == "MSETEX" { 2 } else { 1 }),
            (_, None) => None,
        };
        key.and_then(|key| key.split_once('/')).map_or("", |(group, _)| group)
    }
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Reply {
    Nil,
    Integer(i64),
    /// A bulk string, or a status such as `OK`.
    Text(String),
    Array(Vec<Reply>),
    /// An error that Redis gives too, such as `ERR no such key`.
    Error(String),
    /// The request failed and changed nothing.
    NotApplied,
    /// The request failed or got no reply. It may take effect at any later time.
    MaybeApplied,
}

impl Reply {
    pub fn ok() -> Reply {
        Reply::Text("OK".to_owned())
    }

    pub fn is_failure(&self) -> bool {
        matches!(self, Reply::NotApplied | Reply::MaybeApplied)
    }

    /// Returns all strings in the reply.
    pub fn texts(&self) -> Vec<&str> {
        match self {
            Reply::Text(text) => vec![text],
            Reply::Array(items) => items.iter().flat_map(Reply::texts).collect(),
            _ => Vec::new(),
        }
    }

    /// Returns the value of a counter, which is 0 if its key is absent.
    pub(super) fn number(&self) -> Option<i64> {
        match self {
            Reply::Nil => Some(0),
            Reply::Integer(number) => Some(*number),
            Reply::Text(text) => text.parse().ok(),
            _ => None,
        }
    }
}

/// A request with its replies. Times are microseconds on one clock for all clients.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Operation {
    pub client: usize,
    pub invoked: u64,
    /// When the last reply came, or the client gave up.
    pub returned: u64,
    pub request: Request,
    /// One reply per command for a pipeline, and a single reply otherwise. For a MULTI, that is the reply to EXEC.
    pub replies: Vec<Reply>,
}

impl Operation {
    pub fn has_failed(&self) -> bool {
        self.replies.iter().any(Reply::is_failure)
    }

    /// Returns a reply by its position. One that never came counts as [`Reply::MaybeApplied`].
    pub(super) fn reply(&self, position: usize) -> &Reply {
        self.replies.get(position).unwrap_or(&Reply::MaybeApplied)
    }

    /// Returns each command with its own reply. The commands of an aborted MULTI are [`Reply::NotApplied`].
    pub fn commands_with_replies(&self) -> impl Iterator<Item = (&Words, &Reply)> {
        self.request.commands().iter().enumerate().map(|(position, words)| {
            let reply = match (&self.request, self.reply(0)) {
                (Request::Multi { .. }, Reply::Array(items)) => {
                    items.get(position).unwrap_or(&Reply::MaybeApplied)
                }
                (Request::Multi { .. }, Reply::Nil) => &Reply::NotApplied,
                (Request::Multi { .. }, failure) => failure,
                _ => self.reply(position),
            };
            (words, reply)
        })
    }
}

/// Splits a history by groups of keys. Within a group, operations are in the order of their invocation.
pub(super) fn by_group(history: &[Operation]) -> BTreeMap<&str, Vec<&Operation>> {
    let mut groups: BTreeMap<&str, Vec<&Operation>> = BTreeMap::new();
    for operation in history {
        groups.entry(operation.request.group()).or_default().push(operation);
    }
    for operations in groups.values_mut() {
        operations.sort_by_key(|operation| operation.invoked);
    }
    groups
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Verdict {
    pub anomalies: Vec<Anomaly>,
    /// The groups with an unknown result, because the search for a valid order hit its limit.
    pub undecided: Vec<String>,
    /// Describes the unacknowledged transactions that were only partly applied. Some faults allow this.
    pub torn: Vec<String>,
    /// An entry for each key whose final value is right only because of an exemption.
    pub excused: Vec<Excuse>,
}

/// A reason why a final value that seems wrong is not an anomaly.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Excuse {
    /// Of two strings that were written closer together than the clock skew, the older has won.
    ClockSkew,
    /// Elements are missing that pops without a reply may have taken.
    PopWithoutReply,
    /// So many increments were uncertain that only the bounds of their sum were checked.
    TooManyUncertain,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Anomaly {
    pub kind: AnomalyKind,
    pub group: String,
    /// What happened, with the operations involved on lines of their own.
    pub description: String,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum AnomalyKind {
    /// No serial order of the operations both respects real time and produces their replies.
    NotSerializable,
    /// An acknowledged write is lost.
    Lost,
    /// A command took effect twice.
    Duplicated,
    /// A read returned a value that nobody wrote, or whose write was `not_applied`.
    Phantom,
    /// A command got an error that Redis would not give.
    UnexpectedError,
}

impl AnomalyKind {
    pub fn as_str(self) -> &'static str {
        match self {
            AnomalyKind::NotSerializable => "not serializable",
            AnomalyKind::Lost => "lost",
            AnomalyKind::Duplicated => "duplicated",
            AnomalyKind::Phantom => "phantom",
            AnomalyKind::UnexpectedError => "unexpected error",
        }
    }
}

impl fmt::Display for Anomaly {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}: {}", self.kind.as_str(), self.description)
    }
}

impl fmt::Display for Reply {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Reply::Nil => f.write_str("nil"),
            Reply::Integer(number) => write!(f, "{number}"),
            Reply::Text(text) => write!(f, "{text:?}"),
            Reply::Array(items) => write!(f, "[{}]", list(items)),
            Reply::Error(text) => write!(f, "error {text:?}"),
            Reply::NotApplied => f.write_str("not_applied"),
            Reply::MaybeApplied => f.write_str("maybe_applied"),
        }
    }
}

fn list(replies: &[Reply]) -> String {
    replies.iter().map(Reply::to_string).collect::<Vec<_>>().join(", ")
}

/// Returns a command on one line, with the name of a script in place of its text.
pub(super) fn command_line(words: &[String]) -> String {
    match Script::called_by(words) {
        Some(call) => format!("EVAL <{}> {}", call.script.name(), words[2..].join(" ")),
        None => words.join(" "),
    }
}

impl fmt::Display for Request {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let commands = self.commands().iter().map(|words| command_line(words)).collect::<Vec<_>>().join("; ");
        match self {
            Request::Command(_) | Request::Pipeline(_) => f.write_str(&commands),
            Request::Watch(keys) => write!(f, "WATCH {}", keys.join(" ")),
            Request::Multi { .. } => write!(f, "MULTI; {commands}; EXEC"),
        }
    }
}

impl fmt::Display for Operation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (from, to) = (self.invoked as f64 / 1e3, self.returned as f64 / 1e3);
        write!(
            f,
            "client {}, {from:.3} to {to:.3} ms: {} -> {}",
            self.client,
            self.request,
            list(&self.replies)
        )
    }
}

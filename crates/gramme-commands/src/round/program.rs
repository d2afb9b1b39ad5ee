//! Parses a run's commands into a program, and chooses the run's queue.

use crate::errors::wrong_arity;
use crate::script::{self, ScriptCache, Text};
use crate::table::{self, Entry};
use crate::{KeyCommand, ReadMode, word};
use bytes::Bytes;
use gramme_core::Key;
use gramme_wire::resp::Reply;
use gramme_wire::transact::{Command, Read, Run};
use std::sync::Arc;

pub struct Program {
    run: Arc<Run>,
    /// One for each command.
    pub(super) steps: Vec<Step>,
    /// Whether this is only the first part of the run that the door sent.
    pub(super) is_truncated: bool,
}

pub(super) enum Step {
    Keys(KeyCommand),
    Watch(Vec<Key>),
    /// The command was rejected during parsing, with this reply.
    Refused(Reply),
}

impl Program {
    /// Parses a run's commands, and caches the scripts that the run carries. Returns `None` if it refers to an unknown script.
    pub fn parse(mut run: Arc<Run>, scripts: &mut ScriptCache) -> Option<Program> {
        for position in 0..run.commands.len() {
            let command = &run.commands[position];
            let Some(name) = script_name(command) else { continue };
            match &command.script {
                Some(source) => scripts.insert(&Text { source: source.clone(), name }),
                None => Arc::make_mut(&mut run).commands[position].script = Some(scripts.find(&name)?.source),
            }
        }
        Some(Program::new(run))
    }

    /// Parses the commands of a run that has the texts of all its scripts.
    pub fn new(run: Arc<Run>) -> Program {
        let steps =
            run.commands.iter().map(|command| Step::parse(command).unwrap_or_else(Step::Refused)).collect();
        Program { run, steps, is_truncated: false }
    }

    pub fn run(&self) -> &Arc<Run> {
        &self.run
    }

    /// Returns the first of so many equal parts of a pipeline, or `None` if the run cannot be split. The door will resend the rest.
    pub fn first_part(&self, parts: usize) -> Option<Program> {
        let commands = self
            .run
            .commands
            .get(..self.steps.len() / parts)
            .filter(|part| !part.is_empty() && !self.run.is_multi)?;
        let run = Run { commands: commands.to_vec(), watched: Vec::new(), ..*self.run };
        Some(Program { is_truncated: true, ..Program::new(Arc::new(run)) })
    }

    /// Returns a function that rebuilds this program on another thread.
    pub fn for_thread(&self) -> impl FnOnce() -> Program + Send + use<> {
        let (run, is_truncated) = (self.run.clone(), self.is_truncated);
        move || Program { is_truncated, ..Program::new(run) }
    }

    /// Returns the declared keys, each with how much of it must be read. A key may appear several times.
    pub fn keys(&self) -> impl Iterator<Item = (&Key, Read)> {
        let declared = self.steps.iter().flat_map(|step| step.keys().map(|key| (key, step.read())));
        declared.chain(self.run.watched.iter().map(|watched| (&watched.key, Read::Presence)))
    }

    /// Whether the program may change a key or publish a message.
    pub fn writes(&self) -> bool {
        self.commands().any(KeyCommand::writes)
    }

    pub fn may_use_any_key(&self) -> bool {
        self.commands().any(KeyCommand::may_use_any_key)
    }

    /// Whether some reply must show several keys as they were at one moment.
    pub fn reads_keys_together(&self) -> bool {
        let reads_several = |step: &Step| step.read() != Read::Nothing && step.keys().nth(1).is_some();
        self.run.is_multi || self.may_use_any_key() || self.steps.iter().any(reads_several)
    }

    /// Whether the command at a position overwrites one key, whatever its value, outside any transaction.
    pub(super) fn is_blind_set(&self, position: usize) -> bool {
        let is_blind = |step: &Step| step.read() == Read::Nothing && step.keys().nth(1).is_none();
        !self.run.is_multi && self.run.watched.is_empty() && self.steps.get(position).is_some_and(is_blind)
    }

    /// Whether every command that reads nothing is a blind SET. Otherwise some are MSETs, or part of a transaction.
    pub fn overwrites_only_singly(&self) -> bool {
        (0..self.steps.len()).all(|at| self.steps[at].read() != Read::Nothing || self.is_blind_set(at))
    }

    fn commands(&self) -> impl Iterator<Item = &KeyCommand> {
        self.steps.iter().filter_map(|step| if let Step::Keys(command) = step { Some(command) } else { None })
    }
}

impl Step {
    fn parse(command: &Command) -> Result<Step, Reply> {
        let (words, bucket) = (&command.words, command.bucket());
        let not_for_rounds = || Reply::err("this is not a key command");
        let Some(entry) = table::find(&words[0]) else {
            return super::put_back::parse(command).map(Step::Keys).ok_or_else(not_for_rounds);
        };
        if !entry.accepts_arity(words.len()) {
            return Err(wrong_arity(entry.name));
        }
        if entry.name == "watch" {
            let keys = words[1..].iter().map(|name| Key::new(bucket, name).map_err(Reply::err));
            return keys.collect::<Result<_, _>>().map(Step::Watch);
        }
        if let table::Run::Script = entry.run {
            let text = match command.script.clone().zip(script_name(command)) {
                Some((source, name)) => Text { source, name },
                None => Text::new(words[1].clone()),
            };
            return script::parse(entry, words, text, bucket, command.declared_only).map(Step::Keys);
        }
        match KeyCommand::parse(entry, bucket, words) {
            Some(parsed) => parsed.map(Step::Keys),
            None if entry.spans_database() => {
                Ok(Step::Keys(script::keyspace::parse(entry, words.clone(), bucket)))
            }
            None => Err(not_for_rounds()),
        }
    }

    pub(super) fn keys(&self) -> impl Iterator<Item = &Key> {
        let (named, watched) = match self {
            Step::Keys(command) => (&command.keys[..], &[][..]),
            Step::Watch(keys) => (&[][..], &keys[..]),
            Step::Refused(_) => (&[][..], &[][..]),
        };
        named.iter().flatten().chain(watched)
    }

    fn read(&self) -> Read {
        let Step::Keys(command) = self else { return Read::Presence };
        match command.read_mode() {
            ReadMode::Nothing => Read::Nothing,
            ReadMode::Presence => Read::Presence,
            ReadMode::Values | ReadMode::Anything => Read::Value,
        }
    }
}

/// Returns the SHA-1 by which an EVALSHA or EVALSHA_RO names its script.
fn script_name(command: &Command) -> Option<String> {
    let is_named = command.words[0].get(..7).is_some_and(|start| start.eq_ignore_ascii_case(b"evalsha"));
    command.words.get(1).filter(|_| is_named).map(word)
}

/// What a door must know to send a run.
pub struct Route {
    /// The name of the run's queue. The name is hashed like a key, and the run goes to that key's primary. With `None`, the run stays at
    /// the door.
    pub queue: Option<Key>,
    /// Whether the run may change something.
    pub writes: bool,
    /// Whether the run has scripts, or commands like KEYS that run in the same way.
    pub has_scripts: bool,
    /// Whether the run is a single command that only reads `queue`, and whose reply does not show the time.
    pub is_simple_read: bool,
}

/// Chooses the queue of a run (`docs/rounds.md#where-a-command-runs`). Runs that are likely to use the same keys go to the same queue, so
/// that they can share rounds. The choice affects only speed.
pub fn route(run: &Run) -> Route {
    let (mut writes, mut has_scripts, mut is_independent) = (false, false, true);
    let (mut first, mut shared, mut has_several) = (None::<(&str, &Bytes)>, 0, false);
    for command in &run.commands {
        let entry = table::find(&command.words[0]).filter(|entry| entry.accepts_arity(command.words.len()));
        let Some(entry) = entry else { continue };
        let is_script = matches!(entry.run, table::Run::Script);
        writes |= entry.writes();
        has_scripts |= is_script || matches!(entry.run, table::Run::Door) && entry.spans_database();
        is_independent &= handles_keys_independently(entry, &command.words);
        let declared = if is_script { script::keys_among(&command.words).unwrap_or_default() } else { &[] };
        for key in entry.keys_among(&command.words).chain(declared) {
            let Some((_, first)) = first else {
                (first, shared) = (Some((command.bucket(), key)), key.len());
                continue;
            };
            has_several |= key != first;
            shared = first[..shared].iter().zip(key.iter()).take_while(|(one, other)| one == other).count();
        }
    }
    let queue = first.filter(|_| !(has_several && is_independent)).and_then(|(bucket, first)| {
        let is_grouped = has_several && (has_scripts || run.commands.len() > 1);
        let colon = first[..shared].iter().rposition(|&byte| byte == b':').filter(|_| is_grouped);
        Key::new(bucket, colon.map_or(&first[..], |at| &first[..=at])).ok()
    });
    let is_simple_read =
        !(writes || has_scripts || has_several || run.is_multi || run.is_blocking || run.explain)
            && run.watched.is_empty()
            && matches!(&run.commands[..], [only] if !needs_primary(&only.words[0]));
    Route { queue, writes, has_scripts, is_simple_read }
}

/// Whether a read must run at its key's primary: to lock the key, or so that all clients see the times of one clock.
fn needs_primary(name: &[u8]) -> bool {
    let names = ["watch", "ttl", "pttl", "httl", "hpttl", "xinfo", "xpending"];
    names.iter().any(|other| other.as_bytes().eq_ignore_ascii_case(name))
}

/// Whether a command handles each of its keys independently, so that it gains nothing from sharing a queue with other runs.
fn handles_keys_independently(entry: &Entry, words: &[Bytes]) -> bool {
    match entry.name {
        "set" => !words[3..].iter().any(|option| matches!(&*word(option), "nx" | "xx" | "get" | "keepttl")),
        "setex" | "psetex" | "mset" | "del" | "unlink" | "watch" => true,
        _ => !entry.writes() && !matches!(entry.run, table::Run::Script),
    }
}

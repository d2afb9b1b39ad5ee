//! Keeps the latest slow commands, for SLOWLOG and LATENCY.

use super::clients::Client;
use crate::doors::resp::session::{unknown_subcommand, wrong_arity};
use crate::doors::resp::word;
use bytes::Bytes;
use gramme_commands::numbers::integer;
use gramme_commands::table;
use gramme_core::limits::{SLOW_COMMAND_MS, SLOW_COMMANDS_MAX};
use gramme_wire::resp::Reply;
use std::collections::VecDeque;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

#[derive(Default)]
pub(crate) struct SlowLog(Mutex<Slow>);

#[derive(Default)]
struct Slow {
    /// The slow commands, the latest first.
    commands: VecDeque<SlowCommand>,
    next: i64,
    /// LATENCY reports only commands with this id or a later one. LATENCY RESET raises it.
    first: i64,
}

struct SlowCommand {
    id: i64,
    /// The time of the reply, as Unix time in milliseconds.
    at_ms: u64,
    took: Duration,
    args: Vec<Bytes>,
    address: String,
    name: Bytes,
}

impl SlowLog {
    /// Adds a slow command.
    pub(crate) fn note(&self, running: &RunningCommand, took: Duration, at_ms: u64, client: &Client) {
        let mut slow = self.lock();
        let id = slow.next;
        slow.next += 1;
        slow.commands.truncate(SLOW_COMMANDS_MAX - 1);
        let (address, name) = (client.address.to_string(), client.state().name.clone());
        slow.commands.push_front(SlowCommand { id, at_ms, took, args: running.shortened(), address, name });
    }

    fn lock(&self) -> MutexGuard<'_, Slow> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Returns the slowest commands, for the dashboard.
    pub(crate) fn slowest(&self) -> Vec<gramme_api::redis::SlowCommand> {
        let slow = self.lock();
        let mut commands = Vec::from_iter(&slow.commands);
        commands.sort_by_key(|command| std::cmp::Reverse(command.took));
        let listed = commands.into_iter().take(SLOWEST_MAX).map(|command| gramme_api::redis::SlowCommand {
            time: gramme_text::time::iso(command.at_ms),
            took_us: command.took.as_micros() as u64,
            words: command.args.iter().map(|word| String::from_utf8_lossy(word).into_owned()).collect(),
            client: command.address.clone(),
        });
        listed.collect()
    }

    /// `SLOWLOG GET [count] | LEN | RESET`.
    pub(crate) fn slowlog(&self, args: &[Bytes]) -> Reply {
        match (&*word(&args[1]), &args[2..]) {
            ("get", [] | [_]) => {
                let count = args.get(2).map_or(Ok(10), |count| integer(count));
                let Some(count) = count.ok().filter(|&count| count >= -1) else {
                    return Reply::err("count should be greater than or equal to -1");
                };
                let count = usize::try_from(count).unwrap_or(usize::MAX);
                Reply::Array(self.lock().commands.iter().take(count).map(SlowCommand::to_reply).collect())
            }
            ("len", []) => Reply::Integer(self.lock().commands.len() as i64),
            ("reset", []) => {
                self.lock().commands.clear();
                Reply::Ok
            }
            (known @ ("get" | "len" | "reset"), _) => wrong_arity(&format!("slowlog|{known}")),
            _ => unknown_subcommand("SLOWLOG", &args[1]),
        }
    }

    /// `LATENCY LATEST | HISTORY event | RESET [event...]`. The only event is a slow command.
    pub(crate) fn latency(&self, args: &[Bytes]) -> Reply {
        let mut slow = self.lock();
        let first = slow.first;
        let known = slow.commands.iter().filter(|command| command.id >= first);
        let at = |command: &SlowCommand| Reply::Integer((command.at_ms / 1000) as i64);
        let ms = |took: Duration| Reply::Integer(took.as_millis() as i64);
        match (&*word(&args[1]), &args[2..]) {
            ("latest", []) => match (known.clone().next(), known.map(|command| command.took).max()) {
                (Some(last), Some(longest)) => {
                    let event = vec![Reply::Text(EVENT.into()), at(last), ms(last.took), ms(longest)];
                    Reply::Array(vec![Reply::Array(event)])
                }
                _ => Reply::Array(Vec::new()),
            },
            ("history", [event]) if word(event) == EVENT => Reply::Array(
                known.rev().map(|command| Reply::Array(vec![at(command), ms(command.took)])).collect(),
            ),
            ("history", [_]) => Reply::Array(Vec::new()),
            ("reset", events) => {
                let is_selected = events.is_empty() || events.iter().any(|event| word(event) == EVENT);
                let had_events = is_selected && known.count() > 0;
                if is_selected {
                    slow.first = slow.next;
                }
                Reply::Integer(had_events.into())
            }
            (known @ ("latest" | "history"), _) => wrong_arity(&format!("latency|{known}")),
            _ => unknown_subcommand("LATENCY", &args[1]),
        }
    }
}

impl SlowCommand {
    fn to_reply(&self) -> Reply {
        Reply::Array(vec![
            Reply::Integer(self.id),
            Reply::Integer((self.at_ms / 1000) as i64),
            Reply::Integer(self.took.as_micros() as i64),
            Reply::values(self.args.iter().cloned()),
            Reply::Text(self.address.clone()),
            Reply::Value(self.name.clone()),
        ])
    }
}

/// A command that has started and has no reply yet.
#[derive(Clone)]
pub(crate) struct RunningCommand {
    pub(crate) at: Instant,
    /// The command's position in the table.
    pub(crate) position: Option<usize>,
    pub(crate) has_run: bool,
    /// The command's arguments, or at least the first `ARGS_MAX`. `count` is how many arguments it had in total.
    args: Arc<[Bytes]>,
    count: usize,
}

impl RunningCommand {
    /// Records a command that started at `at`.
    pub(crate) fn new(args: Vec<Bytes>, at: Instant) -> RunningCommand {
        let count = args.len();
        let position = args.first().and_then(|name| table::position(name));
        RunningCommand { at, position, has_run: true, args: args.into_iter().take(ARGS_MAX).collect(), count }
    }

    /// Like [`RunningCommand::new`], but keeps only the name, since the arguments may hold a password.
    pub(crate) fn named(args: &[Bytes], at: Instant) -> RunningCommand {
        RunningCommand::new(args[..1].to_vec(), at)
    }

    /// Marks a command that was rejected or queued.
    pub(crate) fn not_run(self) -> RunningCommand {
        RunningCommand { has_run: false, ..self }
    }

    /// Like [`RunningCommand::new`], for arguments that stay in memory anyway.
    pub(crate) fn sharing(args: Arc<[Bytes]>, at: Instant) -> RunningCommand {
        RunningCommand { at, position: table::position(&args[0]), has_run: true, count: args.len(), args }
    }

    /// Returns the arguments, shortened as Redis does, to keep the log small.
    fn shortened(&self) -> Vec<Bytes> {
        if self.count <= ARGS_MAX {
            return self.args.iter().map(short).collect();
        }
        let more = format!("... ({} more arguments)", self.count - ARGS_MAX + 1);
        self.args[..ARGS_MAX - 1].iter().map(short).chain([more.into()]).collect()
    }
}

fn short(arg: &Bytes) -> Bytes {
    match arg.len().checked_sub(ARG_BYTES_MAX) {
        None | Some(0) => Bytes::copy_from_slice(arg),
        Some(more) => {
            let more = format!("... ({more} more bytes)");
            [&arg[..ARG_BYTES_MAX], more.as_bytes()].concat().into()
        }
    }
}

pub(crate) const SLOW: Duration = Duration::from_millis(SLOW_COMMAND_MS);
const SLOWEST_MAX: usize = 10;
const EVENT: &str = "command";
const ARGS_MAX: usize = 32;
const ARG_BYTES_MAX: usize = 128;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn long_commands_are_remembered_by_their_beginning() {
        let long = Bytes::from(vec![b'x'; ARG_BYTES_MAX + 5]);
        let short = RunningCommand::new(vec![Bytes::from_static(b"SET"), long], Instant::now()).shortened();
        assert!(short[0] == "SET" && short[1].ends_with(b"x... (5 more bytes)"));
        let many = RunningCommand::new(vec![Bytes::from_static(b"k"); 40], Instant::now()).shortened();
        assert_eq!((many.len(), &*many[31]), (ARGS_MAX, &b"... (9 more arguments)"[..]));
    }
}

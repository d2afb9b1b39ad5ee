//! MONITOR: shows administrators the commands that this node's clients send.

use super::Session;
use crate::doors::resp::state::clients::Client;
use crate::doors::resp::{RespShard, Shared};
use bytes::Bytes;
use gramme_commands::table::Entry;
use gramme_wire::resp::Reply;
use std::fmt::Write as _;
use std::sync::atomic::AtomicBool;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

#[derive(Default)]
pub(in crate::doors::resp) struct Monitors {
    has_any: AtomicBool,
    clients: Mutex<Vec<Arc<Client>>>,
}

impl Monitors {
    fn change(&self, change: impl FnOnce(&mut Vec<Arc<Client>>)) {
        let mut clients = self.lock();
        change(&mut clients);
        self.has_any.store(!clients.is_empty(), Relaxed);
    }

    /// A monitor that has fallen behind is disconnected, so that it knows.
    fn show(&self, line: &Arc<str>) {
        self.change(|clients| {
            clients.extract_if(.., |client| !client.inbox.monitor(line)).for_each(|client| client.kill())
        });
    }

    fn lock(&self) -> MutexGuard<'_, Vec<Arc<Client>>> {
        self.clients.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// A connection gets the lines until this is dropped.
pub(super) struct Monitoring {
    redis: Arc<Shared>,
    id: i64,
}

impl Drop for Monitoring {
    fn drop(&mut self) {
        self.redis.monitors.change(|clients| clients.retain(|client| client.id != self.id));
    }
}

impl Session {
    /// `MONITOR`.
    pub(in crate::doors::resp) fn monitor(&mut self, shard: &RespShard, _: &[Bytes]) -> Reply {
        if self.monitoring.is_none() {
            let client = self.client_entry.client();
            shard.redis.monitors.change(|clients| clients.push(client.clone()));
            client.state().is_monitor = true;
            self.monitoring = Some(Monitoring { redis: shard.redis.clone(), id: client.id });
            self.log_audit("MONITOR", "done");
        }
        Reply::Ok
    }

    /// Shows the monitors a command that is about to run.
    pub(super) fn show_monitors(&mut self, shard: &RespShard, entry: &Entry, args: &[Bytes]) {
        if !shard.redis.monitors.has_any.load(Relaxed) {
            return;
        }
        let (now_ms, address) = (shard.service.cluster.time_ms(), self.client_entry.client().address);
        let head = format!("{}.{:03}000 [{} {address}]", now_ms / 1000, now_ms % 1000, self.scope.database);
        let line = Arc::from(line(head, entry, args));
        match &mut self.deferred_lines {
            Some(lines) => lines.push(line),
            None => shard.redis.monitors.show(&line),
        }
    }

    pub(in crate::doors::resp) fn defer_monitor_lines(&mut self) {
        self.deferred_lines = Some(Vec::new());
    }

    pub(in crate::doors::resp) fn end_deferred_lines(&mut self, shard: &RespShard, has_run: bool) {
        let lines = self.deferred_lines.take().filter(|_| has_run);
        lines.iter().flatten().for_each(|line| shard.redis.monitors.show(line));
    }
}

/// Appends a command's arguments, quoted as in Redis.
fn line(mut line: String, entry: &Entry, args: &[Bytes]) -> String {
    // GRAMME.EXPLAIN may be given any command.
    let explained = args
        .get(1)
        .filter(|_| entry.name == "gramme.explain")
        .and_then(|name| gramme_commands::table::find(name));
    let is_secret = explained.unwrap_or(entry).may_hold_password();
    for (position, arg) in args.iter().enumerate() {
        let shown = &arg[..arg.len().min(ARG_BYTES_MAX)];
        // Writing to a `String` never fails.
        let _ = match arg.len() - shown.len() {
            _ if line.len() > LINE_BYTES_MAX => {
                return format!("{line} \"... ({} more arguments)\"", args.len() - position);
            }
            _ if is_secret && position > 0 => write!(line, " \"(redacted)\""),
            0 => write!(line, " \"{}\"", escaped(shown)),
            more => write!(line, " \"{}... ({more} more bytes)\"", escaped(shown)),
        };
    }
    line
}

fn escaped(bytes: &[u8]) -> String {
    bytes
        .split(|&byte| byte == b'\'')
        .map(|part| part.escape_ascii().to_string())
        .collect::<Vec<_>>()
        .join("'")
}

const ARG_BYTES_MAX: usize = 4 << 10;
const LINE_BYTES_MAX: usize = 64 << 10;

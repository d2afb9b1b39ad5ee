//! The record of a finished request. It has what is cheap to know. The rest is fetched only for the few requests that are sampled, slow or
//! watched.

use crate::net::Door;
use crate::telemetry::metrics::{Op, RequestResult};
use bytes::Bytes;
use gramme_commands::table;
use gramme_core::Key;
use gramme_wire::transact::Waits;
use std::net::SocketAddr;
use std::sync::LazyLock;
use std::time::{Duration, Instant};

pub(crate) struct Finished<'r> {
    pub(crate) door: Door,
    pub(crate) op: Op,
    pub(crate) result: RequestResult,
    /// The position of a Redis command in the table, or [`http_command`]. `None` if no command has run.
    pub(crate) command: Option<usize>,
    pub(crate) bucket: Option<&'r str>,
    pub(crate) received_bytes: u64,
    pub(crate) sent_bytes: u64,
    pub(crate) ended: Instant,
    /// The time from arrival to reply, without that for which the client has asked to wait.
    pub(crate) took: Duration,
    /// Whether `top` counts it. Health checks, the dashboard's files and the requests of other nodes are left out.
    pub(crate) is_from_client: bool,
    /// Whether the slow log and the watchers get it. Admin requests and commands that are only queued are left out.
    pub(crate) is_logged: bool,
    pub(crate) details: &'r dyn Details,
}

impl Finished<'_> {
    pub(crate) fn is_error(&self) -> bool {
        !matches!(self.result, RequestResult::Ok | RequestResult::NotFound | RequestResult::Siblings)
    }
}

pub(crate) trait Details {
    fn sender(&self) -> Sender<'_>;

    /// Calls `visit` with the bucket and name of each key that the request names.
    fn visit_keys(&self, visit: &mut dyn FnMut(&str, &[u8]));

    /// Returns the command and its arguments, or the method and the path. They hold no password.
    fn words(&self) -> &[Bytes];

    /// Returns the names of a transaction's commands.
    fn queued(&self) -> Vec<Bytes> {
        Vec::new()
    }

    /// Returns the waits of the request, and of those that have run together with it.
    fn waits(&self) -> Waits;
}

impl dyn Details + '_ {
    /// Returns the first `max` of the keys that `is_wanted` accepts, and the number of all keys.
    pub(super) fn keys(&self, max: usize, is_wanted: impl Fn(&str, &[u8]) -> bool) -> (Vec<Key>, u64) {
        let (mut keys, mut count) = (Vec::new(), 0);
        self.visit_keys(&mut |bucket, key| {
            count += 1;
            if keys.len() < max && is_wanted(bucket, key) {
                keys.extend(Key::new(bucket, key).ok());
            }
        });
        (keys, count)
    }
}

pub(crate) struct Sender<'r> {
    /// `None` if the client has not authenticated.
    pub(crate) user: Option<&'r str>,
    pub(crate) address: SocketAddr,
    /// From CLIENT SETNAME.
    pub(crate) name: Bytes,
    /// From CLIENT SETINFO, or the `User-Agent`.
    pub(crate) library: Bytes,
    /// How many requests its connection has sent before.
    pub(crate) earlier_requests: u64,
}

impl Sender<'_> {
    pub(super) fn user(&self) -> &str {
        self.user.unwrap_or("nobody")
    }

    pub(super) fn describe(&self, door: Door, has_port: bool) -> gramme_api::activity::Sender {
        let address = gramme_text::canonical_address(self.address);
        let name = if self.name.is_empty() { &self.library } else { &self.name };
        gramme_api::activity::Sender {
            user: self.user().to_owned(),
            client: if has_port { address.to_string() } else { address.ip().to_string() },
            client_name: String::from_utf8_lossy(&name[..name.len().min(NAME_BYTES_MAX)]).into_owned(),
            door: door.as_str().to_owned(),
        }
    }
}

/// Returns the [`Finished::command`] of an HTTP request for data.
pub(crate) fn http_command(op: Op, method: &str) -> Option<usize> {
    let name = if op == Op::List { "list" } else { method };
    let position = HTTP_COMMANDS.iter().position(|known| known.eq_ignore_ascii_case(name))?;
    (op != Op::Other).then_some(*COMMANDS - HTTP_COMMANDS.len() + position)
}

pub(in crate::telemetry) fn command_name(command: usize) -> (Door, &'static str) {
    match table::all().get(command) {
        Some(entry) => (Door::Resp, entry.name),
        None => (Door::Http, HTTP_COMMANDS[command - table::all().len()]),
    }
}

/// How many commands both doors have together.
pub(in crate::telemetry) static COMMANDS: LazyLock<usize> =
    LazyLock::new(|| table::all().len() + HTTP_COMMANDS.len());
const HTTP_COMMANDS: [&str; 7] = ["get", "put", "delete", "post", "patch", "head", "list"];
const NAME_BYTES_MAX: usize = 128;

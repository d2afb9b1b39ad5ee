//! A connection's state, and the connection and server commands. Reply texts follow Redis 7.2.

mod audit;
pub(super) mod blocked;
pub(super) mod client;
pub(super) mod cluster;
pub(super) mod command;
pub(super) mod config;
pub(super) mod help;
mod login;
pub(super) mod monitor;
mod pushes;
pub(super) mod sentinel;
pub(super) mod server;
pub(super) mod subscribe;
pub(super) mod tracking;

use super::commands::transaction::{Queue, Watched};
use super::commands::{frequency, transaction};
use super::conn::permissions;
use super::conn::record::Transaction;
use super::conn::scope::Scope;
use super::dispatch::command::Command;
use super::dispatch::handlers::{Handler, ReplyFuture, handler};
use super::state::clients::ClientEntry;
use super::{table, word};
use crate::doors::resp::RespShard;
use crate::keys::databases;
use crate::keys::databases::Closed;
use crate::service::Service;
use crate::users::{DEFAULT, Principal};
use blocked::Blocked;
use bytes::Bytes;
use client::Muted;
use gramme_commands::errors::SHOWN_BYTES_MAX;
pub(super) use gramme_commands::errors::{unknown_subcommand, wrong_arity};
use gramme_commands::numbers::integer;
use gramme_commands::table::{Entry, Run};
use gramme_core::Key;
use gramme_core::gossip::user::Right;
use gramme_core::limits::DATABASES;
use gramme_node::Delivery;
use gramme_text::options;
use gramme_wire::resp::{Reply, Version};
use std::cell::Cell;
use std::fmt::Write as _;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Instant;
use subscribe::{SUBJECTS, Subscriptions};

/// The state of one connection.
pub(crate) struct Session {
    pub(super) client_entry: ClientEntry,
    version: Version,
    /// The client's identity, or `None` until it has authenticated.
    who: Option<Principal>,
    /// The revision of the user table against which `who` was last checked.
    revision: u64,
    pub(super) scope: Scope,
    /// The commands since MULTI; `None` outside a transaction.
    pub(super) queue: Option<Queue>,
    pub(super) watched: Watched,
    subscriptions: Subscriptions,
    pub(super) waiting: Option<Blocked>,
    muted: Cell<Muted>,
    /// The deliveries of popped elements that are in flight to the client.
    pub(super) deliveries: Vec<Delivery>,
    /// Whether the node is tracking this client's unread replies.
    pub(super) has_unread: bool,
    tracker: Option<Box<tracking::Tracker>>,
    /// While clients track keys, those that this one's commands may have written since its last replies.
    written: Vec<Key>,
    monitoring: Option<monitor::Monitoring>,
    /// During EXEC, the lines for monitors. WATCH may yet abort their commands.
    deferred_lines: Option<Vec<Arc<str>>>,
    /// The commands of the EXEC that has just run, until it is recorded.
    pub(super) executed: Option<Box<Transaction>>,
    pub(super) request_count: Cell<u64>,
    is_closing: bool,
    /// Whether the client has probably given up on its commands long ago, so that its writes could undo newer ones.
    pub(super) is_abandoned: bool,
}

/// The result of checking a command.
pub(super) enum Dispatched {
    /// A key command, ready to run.
    Data(Command),
    /// A connection or server command.
    Session(&'static Entry),
    /// The command already has its reply, for example because its arguments are invalid.
    Replied(Reply),
    /// The command does not run now, because it is unknown, forbidden or queued.
    NotRun(Reply),
}

impl Session {
    /// Creates the state of a new connection.
    pub(super) fn new(shard: &RespShard, address: SocketAddr, door: SocketAddr) -> Session {
        let (service, client_entry) = (&shard.service, ClientEntry::new(shard, address, door));
        let mut session = Session {
            subscriptions: Subscriptions::new(service, client_entry.client().id),
            scope: Scope { client_id: client_entry.client().id, ..Scope::default() },
            client_entry,
            version: Version::Resp2,
            revision: service.cluster.users.revision(),
            who: None,
            queue: None,
            watched: Watched::default(),
            waiting: None,
            muted: Cell::new(Muted::No),
            deliveries: Vec::new(),
            has_unread: false,
            tracker: None,
            written: Vec::new(),
            monitoring: None,
            deferred_lines: None,
            executed: None,
            request_count: Cell::new(0),
            is_closing: false,
            is_abandoned: false,
        };
        session.set_who(service.cluster.users.anonymous(service.token.as_ref()));
        session
    }

    /// Returns the protocol version that the client chose.
    pub(super) fn version(&self) -> Version {
        self.version
    }

    /// Returns whether the client may do more than authenticate.
    pub(super) fn is_admitted(&self) -> bool {
        self.who.is_some()
    }

    /// Returns the client's identity, or `None` until it has authenticated.
    pub(super) fn who(&self) -> Option<&Principal> {
        self.who.as_ref()
    }

    /// Refreshes the client's permissions, if the users have changed since the last check.
    fn refresh_permissions(&mut self, service: &Service) {
        let users = &service.cluster.users;
        let revision = users.revision();
        if revision == self.revision {
            return;
        }
        self.revision = revision;
        self.set_who(match &self.who {
            Some(who) => users.revalidate(service.token.as_ref(), who),
            None => users.anonymous(service.token.as_ref()),
        });
    }

    fn set_who(&mut self, who: Option<Principal>) {
        let may =
            |check: fn(&Principal) -> bool| who.as_ref().is_some_and(|who| who.is_admin() || check(who));
        self.scope.may_list_channels = may(|who| who.may_with(Right::Read, permissions::CHANNELS, b""));
        self.scope.may_use_all_databases = may(|who| who.may(Right::Read) && who.may(Right::Write));
        self.scope.may_read_all = may(|who| who.may(Right::Read));
        self.scope.is_admin = may(|_| false);
        self.scope.denied = who.as_ref().map(Principal::denied).unwrap_or_default();
        self.who = who;
    }

    /// Records the authenticated user.
    pub(super) fn admit(&mut self, who: Principal) {
        self.client_entry.client().state().user = who.name().to_owned();
        self.set_who(Some(who));
    }

    /// Returns whether the connection is to be closed.
    pub(super) fn should_close(&self) -> bool {
        self.is_closing
    }

    /// Closes the connection once its replies are written.
    pub(super) fn end(&mut self) {
        self.is_closing = true;
    }

    /// Returns how many bytes the commands since MULTI take.
    pub(super) fn queued_bytes(&self) -> usize {
        self.queue.as_ref().map_or(0, Queue::bytes)
    }

    /// Looks up a command, and checks it against the client's current permissions.
    fn permitted(&mut self, service: &Service, args: &[Bytes]) -> Result<&'static Entry, Reply> {
        self.refresh_permissions(service);
        table_entry(args).and_then(|entry| match &self.who {
            _ if self.is_abandoned && entry.writes() => Err(Reply::Error(ABANDONED.into())),
            None if !entry.needs_no_auth() => Err(Reply::Error("NOAUTH Authentication required.".into())),
            Some(who) => {
                let address = self.client_entry.client().address;
                permissions::check(service, who, self.scope, entry, args, address).map(|()| entry)
            }
            None => Ok(entry),
        })
    }

    /// Validates a command as Redis does: its name, its arity, and the client's authentication. Between MULTI and EXEC, also queues it.
    pub(super) fn dispatch(&mut self, shard: &RespShard, args: &[Bytes]) -> Dispatched {
        let entry = self.permitted(&shard.service, args);
        let entry = entry.and_then(|entry| self.subscriber_mode_error(entry).map_or(Ok(entry), Err));
        if let Ok(entry) = entry {
            self.update_client_info(entry);
        }
        match (&mut self.queue, entry) {
            (_, Err(error)) if word(&args[0]) == "exec" => Dispatched::NotRun(self.abort(error)),
            (Some(queue), Err(error)) => Dispatched::NotRun(queue.refuse(error)),
            (Some(queue), Ok(entry)) if !transaction::is_transaction_control(entry) => {
                Dispatched::NotRun(queue.add(entry, args, shard.service.memory.budget.command_bytes()))
            }
            (None, Err(error)) => Dispatched::NotRun(error),
            (_, Ok(entry)) => {
                // EXEC shows itself after its commands.
                if entry.name != "exec" {
                    self.show_monitors(shard, entry, args);
                }
                let dispatched = self.parse_command(shard, entry, args);
                if let Dispatched::Data(command) = &dispatched
                    && shard.redis.tracking.is_used()
                {
                    self.track(shard, command);
                }
                dispatched
            }
        }
    }

    /// Updates the client's entry in the list of clients.
    fn update_client_info(&self, entry: &Entry) {
        let mut state = self.client_entry.client().state();
        (state.command, state.last_command_at) = (entry.name, Instant::now());
        (state.database, state.protocol) = (self.scope.database, self.version.number());
        state.subscriptions = SUBJECTS.map(|subject| self.subscriptions.count(subject));
        state.watched = self.watched.len();
        state.queued = self.queue.as_ref().map(Queue::len);
    }

    fn parse_command(&self, shard: &RespShard, entry: &'static Entry, args: &[Bytes]) -> Dispatched {
        if let [_, subcommand] = args
            && subcommand.eq_ignore_ascii_case(b"help")
            && let Some(help) = help::reply(entry.name)
        {
            return Dispatched::Replied(help);
        }
        if entry.name == "object" && frequency::is_asked(args) {
            let exists = [Bytes::from("EXISTS"), args[2].clone()];
            let mut parsed = self.parse_command(shard, table::find(&exists[0]).expect("a command"), &exists);
            if let Dispatched::Data(command) = &mut parsed {
                let frequency = command.keys().next().map(|key| shard.redis.hot_keys.frequency(key));
                command.frequency = frequency;
            }
            return parsed;
        }
        let (entry, args, explain) = if matches!((entry.run, entry.name), (Run::Door, "gramme.explain")) {
            match table_entry(&args[1..]) {
                Ok(explained) => (explained, &args[1..], true),
                Err(error) => return Dispatched::Replied(error),
            }
        } else {
            (entry, args, false)
        };
        let has_limits = matches!(entry.run, Run::Script)
            && self.who.as_ref().is_some_and(|who| {
                let bucket = self.scope.bucket();
                !who.is_admin()
                    && ![Right::Read, Right::Write]
                        .iter()
                        .all(|&permission| who.may_with(permission, bucket, b""))
            });
        let has_closed_channels = matches!(entry.run, Run::Script)
            && self.who.as_ref().is_some_and(|who| {
                !who.is_admin() && !who.may_with(Right::Write, permissions::CHANNELS, b"")
            });
        let tracks_script = matches!(entry.run, Run::Script) && self.tracks_reads();
        let scope = Scope { has_limits, has_closed_channels, tracks_script, ..self.scope };
        match Command::parse(entry, args, shard, scope) {
            Some(Ok(command)) if explain => Dispatched::Data(command.explained()),
            Some(Ok(command)) => Dispatched::Data(command),
            Some(Err(error)) => Dispatched::Replied(error),
            None if explain => Dispatched::Replied(Reply::err(
                "GRAMME.EXPLAIN explains commands that read or write keys, such as GET, SET and GRAMME.PUT",
            )),
            None => Dispatched::Session(entry),
        }
    }

    /// Runs a connection or server command.
    pub(super) async fn execute(&mut self, shard: &RespShard, entry: &Entry, args: &[Bytes]) -> Reply {
        match handler(entry) {
            Some(Handler::Session(run)) => run(self, shard, args),
            Some(Handler::Connection(run)) => {
                let reply = run(self, shard, args).await;
                if entry.name == "exec" {
                    self.show_monitors(shard, entry, args);
                }
                reply
            }
            Some(Handler::Server(run)) => {
                let reply = run(shard, self.scope, args).await;
                self.audit(shard, entry, args, &reply);
                reply
            }
            Some(Handler::Gramme(_) | Handler::Publish | Handler::Explain) | None => {
                Reply::err("syntax error")
            }
        }
    }

    /// Prepares the selected database's bucket, if SELECT could not. If that fails again, returns the error for a command that needs the
    /// database.
    pub(super) async fn open_database(&mut self, shard: &RespShard, args: &[Bytes]) -> Option<Reply> {
        if !self.scope.is_closed {
            return None;
        }
        let entry = table::find(&args[0]).filter(|entry| entry.needs_database())?;
        // Between MULTI and EXEC commands are only queued.
        if self.queue.is_some() != (entry.name == "exec") {
            return None;
        }
        let refusal = match databases::open(shard, self.scope.database).await {
            Ok(()) => {
                self.scope.is_closed = false;
                return None;
            }
            Err(Closed::Failed(failure)) => Reply::Failed(failure),
            Err(Closed::Taken) => bucket_taken_error(self.scope.database),
        };
        Some(if self.queue.is_some() { self.abort(refusal) } else { refusal })
    }

    fn pong(&self, args: &[Bytes]) -> Reply {
        match args {
            [_] | [_, _] if self.is_in_subscriber_mode() => {
                let text = args.get(1).cloned().unwrap_or_default();
                Reply::Array(vec![Reply::Text("pong".into()), Reply::Value(text)])
            }
            [_] => Reply::Simple("PONG"),
            [_, text] => Reply::Value(text.clone()),
            _ => wrong_arity("ping"),
        }
    }

    pub(super) fn echo(&mut self, _: &RespShard, args: &[Bytes]) -> Reply {
        Reply::Value(args[1].clone())
    }

    pub(super) fn quit(&mut self, _: &RespShard, _: &[Bytes]) -> Reply {
        self.is_closing = true;
        Reply::Ok
    }

    /// `RESET`: returns the connection to its initial state.
    pub(super) fn reset(&mut self, shard: &RespShard, _: &[Bytes]) -> Reply {
        self.client_entry.client().state().name = Bytes::new();
        let service = &shard.service;
        self.version = Version::Resp2;
        self.client_entry.client().state().user = DEFAULT.to_owned();
        (self.scope, self.queue) = (Scope { client_id: self.scope.client_id, ..Scope::default() }, None);
        self.set_who(service.cluster.users.anonymous(service.token.as_ref()));
        self.watched.clear();
        self.subscriptions.clear();
        self.muted.set(Muted::No);
        self.stop_tracking(shard);
        (self.monitoring, self.client_entry.client().state().is_monitor) = (None, false);
        Reply::Simple("RESET")
    }

    /// `GRAMME.CONSISTENCY`: sets the connection's default R and W.
    pub(super) fn consistency(&mut self, shard: &RespShard, args: &[Bytes]) -> Reply {
        match args {
            [_] => {}
            [_, level] if word(level) == "default" => self.scope = Scope { r: None, w: None, ..self.scope },
            [_, level] => match options::level("GRAMME.CONSISTENCY", &word(level), &shard.service.layout()) {
                Ok(level) => self.scope = Scope { r: Some(level), w: Some(level), ..self.scope },
                Err(sentence) => return Reply::err(sentence),
            },
            _ => return wrong_arity("gramme.consistency"),
        }
        Reply::Text(self.scope.r.map_or("default".to_owned(), |level| level.to_string()))
    }
}

/// `PING [text]`: replies with an error until this node has become ready for the first time.
pub(super) fn ping<'a>(session: &'a mut Session, shard: &'a RespShard, args: &'a [Bytes]) -> ReplyFuture<'a> {
    Box::pin(async move {
        match shard.redis.loading_reason(&shard.service).await {
            Some(reason) => Reply::Error(format!("LOADING this node cannot serve yet: {reason}")),
            None => session.pong(args),
        }
    })
}

/// `SELECT index`. If the cluster cannot currently tell whether the database is usable, it is selected anyway: many clients ignore an error
/// here, and would keep writing to their previous database.
pub(super) fn select<'a>(
    session: &'a mut Session,
    shard: &'a RespShard,
    args: &'a [Bytes],
) -> ReplyFuture<'a> {
    Box::pin(async move {
        let number = match integer(&args[1]) {
            Ok(number) if i32::try_from(number).is_err() => {
                let (least, most) = (i32::MIN, i32::MAX);
                return Reply::err(format_args!(
                    "value is out of range, value must between {least} and {most}"
                ));
            }
            Ok(number) => usize::try_from(number).ok().filter(|&number| number < DATABASES),
            Err(error) => return error,
        };
        let Some(database) = number else { return Reply::err("DB index is out of range") };
        let is_closed = match databases::open(shard, database).await {
            Ok(()) => false,
            Err(Closed::Failed(_)) => true,
            Err(Closed::Taken) => return bucket_taken_error(database),
        };
        (session.scope.database, session.scope.is_closed) = (database, is_closed);
        Reply::Ok
    })
}

/// Returns the error for a database whose bucket is in use for something else.
fn bucket_taken_error(database: usize) -> Reply {
    let bucket = databases::BUCKETS[database];
    Reply::err(format_args!(
        "database {database} would store its keys in the bucket {bucket}, which is in use and keeps siblings: choose another, or set its mode to lww"
    ))
}

/// Finds a command's table entry, and checks its arity.
fn table_entry(args: &[Bytes]) -> Result<&'static Entry, Reply> {
    match table::find(&args[0]) {
        Some(entry) if entry.accepts_arity(args.len()) => Ok(entry),
        Some(entry) => Err(wrong_arity(entry.name)),
        None => Err(unknown_command(args)),
    }
}

fn unknown_command(args: &[Bytes]) -> Reply {
    let called = word(&args[0]);
    if called.starts_with(GRAMME_PREFIX) {
        let ours = |name: &&str| name.starts_with(GRAMME_PREFIX);
        let known: Vec<&str> = table::all().iter().map(|entry| entry.name).filter(ours).collect();
        return Reply::err(options::unknown("command", &called, &known));
    }
    let shown =
        |bytes: &[u8], max: usize| String::from_utf8_lossy(&bytes[..bytes.len().min(max)]).into_owned();
    let mut beginning = String::new();
    for arg in &args[1..] {
        if beginning.len() >= SHOWN_BYTES_MAX {
            break;
        }
        let remaining = SHOWN_BYTES_MAX - beginning.len();
        // Writing to a `String` never fails.
        let _ = write!(beginning, "'{}' ", shown(arg, remaining));
    }
    let name = shown(&args[0], SHOWN_BYTES_MAX);
    let instead = table::alternative_to(&called)
        .map(|alternative| format!("(instead: {alternative})"))
        .unwrap_or_default();
    Reply::err(format_args!("unknown command '{name}', with args beginning with: {beginning}{instead}"))
}

const ABANDONED: &str = "TRYAGAIN this node was overloaded a moment ago, and the client has already closed its side of the connection: keep it open until the reply arrives (outcome=not_applied)";
/// The name prefix of all Gramme-specific commands.
const GRAMME_PREFIX: &str = "gramme.";

//! The clients of the Redis door, as CLIENT LIST shows them. CLIENT KILL can disconnect each of them.

use super::RespShard;
use super::inbox::Inbox;
use crate::doors::resp::session::blocked::Unblocking;
use crate::keys;
use crate::users::DEFAULT;
use bytes::Bytes;
use std::collections::BTreeMap;
use std::fmt;
use std::net::SocketAddr;
use std::sync::atomic::{AtomicBool, AtomicI64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, Weak};
use std::time::Instant;
use tokio::sync::Notify;

/// All connected clients, in order of connection.
#[derive(Default)]
pub(crate) struct Clients {
    connected: Mutex<BTreeMap<i64, Arc<Client>>>,
    last: AtomicI64,
}

impl Clients {
    pub(crate) fn all(&self) -> Vec<Arc<Client>> {
        self.lock().values().cloned().collect()
    }

    pub(crate) fn find(&self, id: i64) -> Option<Arc<Client>> {
        self.lock().get(&id).cloned()
    }

    /// Returns how many clients have connected since the start.
    pub(crate) fn total_connections(&self) -> i64 {
        self.last.load(Ordering::Relaxed)
    }

    fn lock(&self) -> MutexGuard<'_, BTreeMap<i64, Arc<Client>>> {
        self.connected.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

pub(crate) struct Client {
    pub(crate) id: i64,
    /// The client's end of the connection.
    pub(crate) address: SocketAddr,
    /// The node's end of the connection.
    pub(crate) door: SocketAddr,
    since: Instant,
    pub(crate) inbox: Inbox,
    state: Mutex<State>,
    disconnected: Notify,
    is_leaving: AtomicBool,
}

/// The properties of a client that change while it is connected.
pub(crate) struct State {
    pub(crate) name: Bytes,
    pub(crate) user: String,
    pub(crate) library: Bytes,
    pub(crate) library_version: Bytes,
    pub(crate) protocol: i64,
    pub(crate) database: usize,
    /// How many channels, patterns and shard channels the client has subscribed to.
    pub(crate) subscriptions: [usize; 3],
    /// The number of commands since MULTI; `None` outside a transaction.
    pub(crate) queued: Option<usize>,
    pub(crate) watched: usize,
    /// If the client tracks keys, the id of the connection that gets its invalidations; 0 for its own.
    pub(crate) redirect: Option<i64>,
    pub(crate) is_monitor: bool,
    /// The client's last command, and when it arrived.
    pub(crate) command: &'static str,
    pub(crate) last_command_at: Instant,
    /// The target of CLIENT UNBLOCK. It can be upgraded only while the client is blocked.
    pub(crate) unblocking: Weak<Unblocking>,
}

impl State {
    /// Returns whether the client has subscribed to anything.
    pub(crate) fn is_subscribed(&self) -> bool {
        self.subscriptions.iter().any(|&count| count > 0)
    }
}

impl Client {
    pub(crate) fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Returns whether the client's connection is about to be closed.
    pub(crate) fn is_leaving(&self) -> bool {
        self.is_leaving.load(Ordering::Relaxed)
    }

    /// Closes the client's connection, after the replies that are being written.
    pub(crate) fn kill(&self) {
        self.is_leaving.store(true, Ordering::Relaxed);
        self.disconnected.notify_one();
    }
}

/// Writes the client's line in CLIENT LIST.
impl fmt::Display for Client {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let state = self.state();
        let text = |bytes: &Bytes| String::from_utf8_lossy(bytes).into_owned();
        let is_blocked = state.unblocking.strong_count() > 0;
        let flags = [
            ('O', state.is_monitor),
            ('P', state.is_subscribed()),
            ('b', is_blocked),
            ('t', state.redirect.is_some()),
        ];
        let flags = String::from_iter(flags.into_iter().filter_map(|(flag, is_set)| is_set.then_some(flag)));
        let flags = if flags.is_empty() { "N" } else { &flags };
        write!(f, "id={} addr={} laddr={} name={} ", self.id, self.address, self.door, text(&state.name))?;
        write!(
            f,
            "age={} idle={} ",
            self.since.elapsed().as_secs(),
            state.last_command_at.elapsed().as_secs()
        )?;
        write!(f, "flags={flags} db={} ", state.database)?;
        let [channels, patterns, shard_channels] = state.subscriptions;
        write!(f, "sub={channels} psub={patterns} ssub={shard_channels} ")?;
        let queued = state.queued.map_or(-1, |queued| queued as i64);
        write!(f, "multi={queued} watch={} cmd={} ", state.watched, state.command)?;
        write!(f, "user={} ", state.user)?;
        let (library, version) = (text(&state.library), text(&state.library_version));
        write!(f, "redir={} ", state.redirect.unwrap_or(-1))?;
        write!(f, "resp={} lib-name={library} lib-ver={version}", state.protocol)
    }
}

/// A client's entry in the list, which is removed on drop.
pub(crate) struct ClientEntry {
    redis: Arc<super::Shared>,
    keys: Arc<keys::Shared>,
    client: Arc<Client>,
}

impl ClientEntry {
    /// Adds a client that has just connected to the list.
    pub(crate) fn new(shard: &RespShard, address: SocketAddr, door: SocketAddr) -> ClientEntry {
        let clients = &shard.redis.clients;
        let now = Instant::now();
        let state = State {
            name: Bytes::new(),
            user: DEFAULT.to_owned(),
            library: Bytes::new(),
            library_version: Bytes::new(),
            protocol: 2,
            database: 0,
            subscriptions: [0; 3],
            queued: None,
            watched: 0,
            redirect: None,
            is_monitor: false,
            command: "NULL",
            last_command_at: now,
            unblocking: Weak::new(),
        };
        let id = clients.last.fetch_add(1, Ordering::Relaxed) + 1;
        let (state, disconnected, is_leaving) = (Mutex::new(state), Notify::new(), AtomicBool::new(false));
        let client = Arc::new(Client {
            id,
            address,
            door,
            since: now,
            inbox: Inbox::default(),
            state,
            disconnected,
            is_leaving,
        });
        clients.lock().insert(id, client.clone());
        ClientEntry { redis: shard.redis.clone(), keys: shard.keys.clone(), client }
    }

    pub(crate) fn client(&self) -> &Arc<Client> {
        &self.client
    }
}

impl Drop for ClientEntry {
    fn drop(&mut self) {
        self.keys.unread.forget(&*self.client);
        self.redis.clients.lock().remove(&self.client.id);
    }
}

/// Resolves when this client is killed.
pub(crate) async fn wait_for_kill(client: Arc<Client>) {
    client.disconnected.notified().await;
}

//! The clock, network, disk and randomness of a node: an [`Env`], which wraps a [`Runtime`]. Two types implement
//! `Runtime`: `TokioEnv` in gramme-server and `SimEnv` in gramme-sim.
//!
//! A node has S *shards*, and each has an [`Env`] of its own. Shard i is a single-threaded loop that owns the
//! partitions p with p mod S = i. Its futures stay on that thread, so they need not be `Send`.

mod shard_task;

pub use shard_task::ShardTask;

use crate::caches::CacheUsage;
use crate::clocks::Clocks;
use crate::data_state::DataState;
use crate::live::{NewLayouts, SwitchReport};
use crate::memory::Memory;
use crate::observations::Observations;
use crate::paths::Paths;
use crate::probe::Probe;
use crate::quotas::{Quotas, Totals};
use crate::request::Contacts;
use bytes::Bytes;
use gramme_commands::script::{Meter, count_checks};
use gramme_core::bucket::Buckets;
use gramme_core::gossip::user::User;
use gramme_core::locks::Address;
use gramme_core::notifications::Notifications;
use gramme_core::strict::StrictBuckets;
use gramme_core::{Layout, NodeId, RequestId};
use gramme_storage::AnyEngine;
use gramme_wire::pubsub::Subject;
use gramme_wire::transact::Transact;
use gramme_wire::{Digest, Message, TreeRoot};
use std::cell::{Cell, RefCell, RefMut};
use std::collections::{BTreeMap, BTreeSet};
use std::future::{Future, poll_fn};
use std::ops::{Add, Sub};
use std::pin::Pin;
use std::rc::Rc;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;
use tokio::sync::{Semaphore, oneshot};

/// A monotonic instant, in nanoseconds since the process or simulated node started.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct Mono(pub u64);

impl Mono {
    /// The time from `earlier` to this point; zero if `earlier` is the later one.
    pub fn since(self, earlier: Mono) -> Duration {
        Duration::from_nanos(self.0.saturating_sub(earlier.0))
    }
}

impl Add<Duration> for Mono {
    type Output = Mono;
    fn add(self, span: Duration) -> Mono {
        Mono(self.0.saturating_add(u64::try_from(span.as_nanos()).unwrap_or(u64::MAX)))
    }
}

impl Sub<Duration> for Mono {
    type Output = Mono;
    fn sub(self, span: Duration) -> Mono {
        Mono(self.0.saturating_sub(u64::try_from(span.as_nanos()).unwrap_or(u64::MAX)))
    }
}

/// An input to a shard. Match on it without a wildcard arm.
#[derive(Clone, Debug)]
pub enum Event {
    /// A peer has sent a message.
    Message {
        /// The sender, authenticated by the handshake.
        from: NodeId,
        /// A number that the connections to one process share while any of them is open. So delays measured with one process are never
        /// applied to the next.
        connection: u64,
        message: Message,
    },
    /// The peer is connected, so messages can be sent to it.
    PeerUp(NodeId),
    /// The last connection to the peer has closed. Messages in flight may or may not have arrived, and will get no reply.
    PeerDown(NodeId),
    /// A message from another shard of this process.
    Fact(Fact),
    /// A node of another region has sent a message. The handshake has shown only that it knows the secret.
    Region(Message),
}

/// A message between the shards of one process.
#[derive(Clone, Debug, PartialEq)]
pub enum Fact {
    /// The current bucket settings. Only shard 0 sends them.
    Buckets(Buckets),
    /// The roots of a peer's Merkle trees. Each shard compares those of its own partitions. Only shard 0 sends them.
    Roots {
        from: NodeId,
        /// Whether the peer wants this node's roots in return.
        reply: bool,
        /// All roots that the peer has sent.
        roots: Arc<[TreeRoot]>,
    },
    /// The new state of this node's data directory. The server sends it after its handshakes.
    Directory(DataState),
    /// Digests of a peer's seen clocks. Each shard replies for its own partitions. Only shard 0 sends them.
    Digests {
        from: NodeId,
        /// The correlation id that the replies must carry.
        correlation: u64,
        /// One digest for each partition that the peer compares.
        digests: Arc<[Digest]>,
    },
    /// The layouts that all shards must use from now on. Only shard 0 sends them.
    Layouts(Arc<NewLayouts>),
    /// A shard's progress in switching to new layouts. Only shard 0 uses it.
    Report(SwitchReport),
    /// The newest layout that this node knows, now that it has compared its gossip with a peer's. Only shard 0 sends it, once.
    NewestLayout(gramme_core::paxos::Decree),
    /// No member knows the strict buckets that this node remembers. Only shard 0 sends it, once.
    StrictBucketsLost,
    /// A peer uses different layouts than this node. Only shard 0 acts on this.
    Differs(NodeId),
    /// A peer has rejected this node because it was removed from the cluster. The server sends this after a handshake. A shard ignores it
    /// while a majority of the members is connected.
    Removed,
    /// A peer's port refuses connections, so its process has exited. The server sends this to the shard that dialed, and in a large cluster
    /// to all.
    Stopped(NodeId),
    /// A peer has left pings unanswered. Every shard then pings it, so that all of them find a relay or give up at the same time.
    Suspected(NodeId),
    /// A message about a round, for one shard.
    Transact(Box<Envelope>),
    /// What shard 0 knows of the peers and their clocks. It sends them only in a large cluster.
    Observations(Arc<Observations>),
    /// What shard 0 knows of other regions. It sends this every second, if there are any.
    Regions(Arc<Contacts>),
    /// What one shard has measured of the buckets with quotas. It sends this to shard 0 when it changes.
    Usage(usize, Vec<gramme_wire::transact::BucketUsage>),
    /// What those buckets use in the whole cluster. Only shard 0 sends it.
    UsageTotals(Arc<Totals>),
    /// Work for one shard.
    Task(ShardTask),
}

/// A message about a round, in transit between two shards of one process.
#[derive(Clone, Debug, PartialEq)]
pub struct Envelope {
    pub from: Address,
    pub message: Transact,
    pub deadline: Mono,
}

/// The ring as a node reports it to its [`Runtime`].
#[derive(Clone, Debug)]
pub struct Ring {
    pub reads: Arc<Layout>,
    /// The layout to which the ring is moving; the same as `reads` if nothing changes.
    pub newest: Arc<Layout>,
    /// The strict buckets of the last committed layout.
    pub strict: StrictBuckets,
    /// The nodes to keep a connection to: the other members of all live layouts, and removed nodes that still
    /// hand over data.
    pub peers: BTreeMap<NodeId, Peer>,
    /// Removed nodes that have handed over everything. No node talks to them.
    pub decommissioned: BTreeSet<NodeId>,
    /// Members of which this node has never heard anything, not even through others.
    pub unheard: BTreeSet<NodeId>,
    /// The connected peers that have not heard of the `unheard` members either; empty if there are none.
    pub agreeing: BTreeSet<NodeId>,
}

/// The cluster's users.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Accounts {
    /// All users, by name.
    pub users: BTreeMap<String, Arc<User>>,
    /// The names of users that were removed.
    pub removed: BTreeSet<String>,
}

/// The name and the address of a peer.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Peer {
    /// The human-readable name.
    pub name: String,
    /// The peer's `host:port` for node-to-node connections: the address that it advertises, or else the one in the layout.
    pub address: String,
}

/// The clock, network, disk and randomness of one shard; clones share them. The type of the [`Runtime`] is hidden
/// inside, so that this crate's code is compiled once, and not again for each runtime.
#[derive(Clone)]
pub struct Env {
    runtime: Rc<dyn Runtime>,
    clocks: Rc<RefCell<Clocks>>,
    paths: Rc<RefCell<Paths>>,
    quotas: Rc<RefCell<Quotas>>,
    /// For how many heartbeats no peer has been suspect or down.
    beats_since_missed_peer: Rc<Cell<u32>>,
    has_lagging_region: Rc<Cell<bool>>,
    /// The monotonic and the wall clock, during [`Env::with_one_clock_reading`].
    reading: Rc<Cell<Option<(Mono, u64)>>>,
}

impl Env {
    /// Wraps the runtime of one shard.
    pub fn new(runtime: impl Runtime) -> Env {
        Env {
            runtime: Rc::new(runtime),
            clocks: Rc::default(),
            paths: Rc::default(),
            quotas: Rc::default(),
            beats_since_missed_peer: Rc::new(Cell::new(1)),
            has_lagging_region: Rc::default(),
            reading: Rc::default(),
        }
    }

    /// See [`Runtime::now`].
    pub fn now(&self) -> Mono {
        self.reading.get().map_or_else(|| self.runtime.now(), |(now, _)| now)
    }

    /// See [`Runtime::wall_ms`].
    pub fn wall_ms(&self) -> u64 {
        self.reading.get().map_or_else(|| self.runtime.wall_ms(), |(_, wall_ms)| wall_ms)
    }

    /// Runs a short pass over a batch, during which the clocks stand still. It must not be used for work that detects pauses.
    pub(crate) fn with_one_clock_reading<T>(&self, pass: impl FnOnce() -> T) -> T {
        let outer = self.reading.replace(Some((self.now(), self.wall_ms())));
        let result = pass();
        self.reading.set(outer);
        result
    }

    /// Cluster time, in milliseconds since 1970: the time according to a majority of the members. Stamps and expiry use it.
    pub fn time_ms(&self) -> u64 {
        self.clocks.borrow().time_ms(self.wall_ms(), self.now())
    }

    /// The cutoff up to which expired values count as deleted, given a grace period of `after_ms`, in milliseconds since 1970. While this
    /// node is unsure of the time it is 0, so that no value counts as deleted.
    pub(crate) fn past_ms(&self, after_ms: u64) -> u64 {
        if self.clocks().is_sure() { self.time_ms().saturating_sub(after_ms) } else { 0 }
    }

    /// See [`Clocks::doubt`].
    pub(crate) fn time_in_doubt(&self) -> Option<std::ops::RangeInclusive<u64>> {
        self.clocks.borrow().doubt(self.wall_ms(), self.now())
    }

    /// What this shard knows of its node's and its peers' clocks.
    pub(crate) fn clocks(&self) -> RefMut<'_, Clocks> {
        self.clocks.borrow_mut()
    }

    /// Returns a random id for a write that has none from a client.
    pub(crate) fn new_request_id(&self) -> RequestId {
        RequestId(u128::from(self.random()) << 64 | u128::from(self.random()))
    }

    /// See [`Runtime::spawn`].
    pub fn spawn(&self, name: &'static str, task: impl Future<Output = ()> + 'static) {
        self.runtime.spawn(name, Box::pin(task));
    }

    /// Like [`Runtime::send`], but through a third node while the direct link is broken.
    pub fn send(&self, to: NodeId, message: Message) -> bool {
        self.paths().send(&*self.runtime, to, message)
    }

    /// See [`Runtime::send`].
    pub(crate) fn send_directly(&self, to: NodeId, message: &Message) -> bool {
        self.runtime.send(to, message)
    }

    /// The paths to this shard's peers.
    pub(crate) fn paths(&self) -> RefMut<'_, Paths> {
        self.paths.borrow_mut()
    }

    /// What the buckets with quotas use.
    pub(crate) fn quotas(&self) -> RefMut<'_, Quotas> {
        self.quotas.borrow_mut()
    }

    /// Whether any peer was suspect or down, or a linked region unreachable, at the last heartbeat.
    pub(crate) fn misses_a_peer(&self) -> bool {
        self.beats_since_missed_peer.get() == 0
    }

    /// Whether a peer that was cut off may have hints of which this node has not heard yet.
    pub(crate) fn has_missed_a_peer_lately(&self) -> bool {
        /// About a minute.
        const BEATS: u32 = 600;
        self.beats_since_missed_peer.get() < BEATS
    }

    pub(crate) fn set_misses_a_peer(&self, misses: bool) {
        self.beats_since_missed_peer.update(|beats| if misses { 0 } else { beats.saturating_add(1) });
    }

    /// Whether a linked region was far behind this shard's writes at the last heartbeat.
    pub(crate) fn has_lagging_region(&self) -> bool {
        self.has_lagging_region.get()
    }

    pub(crate) fn set_has_lagging_region(&self, is_lagging: bool) {
        self.has_lagging_region.set(is_lagging);
    }

    /// Waits for an event, then moves up to `max` events into `events`, in order of arrival.
    pub async fn recv_many(&self, events: &mut Vec<Event>, max: usize) {
        poll_fn(|cx| self.runtime.poll_events(cx, events, max)).await;
    }

    /// Runs a long computation on another thread, so that the shard serves its other clients meanwhile.
    pub(crate) async fn offload<T: Send + 'static>(&self, work: impl FnOnce() -> T + Send + 'static) -> T {
        let (sender, receiver) = oneshot::channel();
        self.runtime.run_in_pool(Box::new(move || _ = sender.send(work()))).await;
        match receiver.await {
            Ok(result) => result,
            // The process is ending.
            Err(_) => std::future::pending().await,
        }
    }

    /// Frees a large structure on another thread.
    pub(crate) fn discard(&self, garbage: impl Send + 'static) {
        drop(self.runtime.run_in_pool(Box::new(move || drop(garbage))));
    }
}

/// The methods of [`Env`] come first, so its `now`, `wall_ms`, `spawn` and `send` replace those of the runtime.
impl std::ops::Deref for Env {
    type Target = dyn Runtime;

    fn deref(&self) -> &Self::Target {
        &*self.runtime
    }
}

/// A future that a shard runs or waits for.
pub type Task = Pin<Box<dyn Future<Output = ()>>>;

/// The clock, network, disk and randomness that a node needs.
pub trait Runtime: 'static {
    /// The monotonic clock.
    fn now(&self) -> Mono;

    /// The wall clock, in milliseconds since 1970; it may be wrong and may jump. Nodes compute cluster time from the
    /// wall clocks of the members.
    fn wall_ms(&self) -> u64;

    /// 64 random bits: from the operating system in production, from the seed in the simulator.
    fn random(&self) -> u64;

    /// Returns a future that resolves at or after this time; dropping it costs nothing.
    fn sleep_until(&self, at: Mono) -> Task;

    /// Runs a task on this shard, until the task or the process ends. `name` is for logs and traces.
    fn spawn(&self, name: &'static str, task: Task);

    /// Queues a message for a peer without blocking. `false` guarantees that none of it is ever sent: there is no connection, or the queue
    /// is full. `true` does not guarantee delivery.
    fn send(&self, to: NodeId, message: &Message) -> bool;

    /// The least common multiple of the peers' numbers of shards. Partitions that are this far apart belong to the same shard at every
    /// peer. Only speed depends on it, so it is 1 where all nodes have as many shards.
    fn shard_stride(&self) -> usize {
        1
    }

    /// Like [`Runtime::send`], for the node of another region that has this peer address. Opens a connection if there is none. The node gets
    /// the message as [`Event::Region`].
    fn send_to_region(&self, _address: &str, _message: Message) -> bool {
        false
    }

    /// A counter that grows while large messages arrive from the node of another region at this address, even before they are complete.
    fn bulk_bytes_from(&self, _address: &str) -> u64 {
        0
    }

    /// Moves up to `max` events into `events`, in order of arrival; wakes the task once there are any.
    fn poll_events(&self, cx: &mut Context<'_>, events: &mut Vec<Event>, max: usize) -> Poll<()>;

    /// Sends a fact to every other shard of this process, which receives it as [`Event::Fact`].
    fn notify_shards(&self, fact: Fact);

    /// Sends a fact to one other shard of this process. Delivery is guaranteed.
    fn notify_shard(&self, shard: usize, fact: Fact);

    /// Yields to the shard's other tasks, so that queued messages get sent.
    fn yield_now(&self) -> Task {
        self.sleep_until(self.now() + Duration::from_micros(1))
    }

    /// Runs slow work, such as a script, on a thread of its own. Drops the work if no thread can be started.
    fn spawn_thread(&self, work: Box<dyn FnOnce() + Send>);

    /// Starts a computation on a pooled thread. A simulation runs it at once, and returns the time that it is supposed to take.
    fn run_in_pool(&self, work: Box<dyn FnOnce() + Send>) -> Task {
        work();
        Box::pin(std::future::ready(()))
    }

    /// One permit for each thread of [`Runtime::spawn_thread`] that the node has memory for. All shards share them.
    fn thread_slots(&self) -> Option<Arc<Semaphore>> {
        None
    }

    /// Whether the shard blocks while a script's thread runs, which keeps a simulation deterministic.
    fn waits_for_threads(&self) -> bool {
        true
    }

    /// Whether executors tell doors where the time of slow runs has gone. A simulation leaves that out, so that the sizes of its messages
    /// do not depend on its delays.
    fn sends_waits(&self) -> bool {
        false
    }

    /// How the time of scripts is measured.
    fn script_meter(&self) -> Meter {
        count_checks
    }

    /// The time after which a script is aborted, in milliseconds.
    fn script_ms(&self) -> u64 {
        gramme_core::limits::SCRIPT_MS
    }

    /// Sends a script's message or a keyspace notification to the subscribers of a channel at all nodes.
    fn publish(&self, _subject: Subject, _channel: &Bytes, _message: &Bytes) {}

    /// Returns how many clients of this node would get a message of this channel.
    fn subscribers(&self, _subject: Subject, _channel: &Bytes) -> u64 {
        0
    }

    /// Whether clients of some node cache keys, and must hear of this node's changes.
    fn is_tracked(&self) -> bool {
        false
    }

    /// Tells those clients that a row of any kind has a new value. Without one, it was removed or has expired.
    fn report_change(&self, _row: &Bytes, _value: Option<&Bytes>) {}

    /// The storage engine that this node uses.
    fn engine(&self) -> &dyn AnyEngine;

    /// The memory usage of the process. Called for every write, so it must be cheap.
    fn memory(&self) -> Memory {
        Memory::UNLIMITED
    }

    /// Records what this shard's caches use, and returns the sum of the latest reports of all shards.
    fn share_cache_usage(&self, own: CacheUsage) -> CacheUsage {
        own
    }

    /// Sets the layouts that this node uses, and the nodes that may be its peers. Only shard 0 calls this, at startup and on every change.
    fn set_ring(&self, ring: Arc<Ring>);

    /// Sets the cluster's users. Only shard 0 calls this, at startup and on every change.
    fn set_accounts(&self, _accounts: Accounts) {}

    /// The keyspace notification setting. Called for every write, so it must be cheap.
    fn notifications(&self) -> Notifications {
        Notifications::default()
    }

    /// Changes the keyspace notification setting for all shards at once. Only shard 0 calls this, at startup and on every change.
    fn set_notifications(&self, _setting: Notifications) {}

    /// Reports an event that is worth counting: as metrics in production, as coverage in the simulator.
    fn probe(&self, probe: Probe);
}

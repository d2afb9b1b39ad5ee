//! The simulated world: time, hosts, network and disks, and the loop that runs them.
//!
//! Time does not advance while any task can run. The world polls tasks in a random order until all of them wait. Then it sets the clock to
//! the next scheduled event and processes that event. Idle time costs no CPU. Only studies of latency give the hosts cores, on
//! which tasks take time.
//!
//! Invariant: everything that happens follows from the seed and from the calls of the driver ([`crate::harness::cluster`] and
//! [`crate::harness::simulation`]). The world releases every borrow of its state before it polls or drops a task, or wakes a waker.
//!
//! The world does not know what runs on its hosts. The driver starts the nodes, and a node sees the world only through
//! [`crate::world::env::SimEnv`].

pub(crate) mod agenda;
pub mod armed;
pub mod clock;
mod core;
pub mod disk;
pub mod engine;
pub mod env;
mod events;
pub mod executor;
mod hosts;
pub mod links;
pub mod log;
pub mod memory;
pub mod net;
pub mod open_bucket;
pub mod rng;
pub mod timer;
pub mod traffic;
pub mod truth;

use crate::world::agenda::{Agenda, ScheduledEvent};
use crate::world::clock::HostClock;
use crate::world::core::Core;
use crate::world::disk::{Disk, DiskProfile};
use crate::world::executor::{Executor, Owner, Ready};
use crate::world::log::{Log, Trace};
use crate::world::memory::HostMemory;
use crate::world::net::{Consequences, Flight, Net, NetProfile};
use crate::world::rng::Rng;
use crate::world::timer::Timers;
use crate::world::traffic::{Activity, Traffic};
use crate::world::truth::GroundTruth;
use bytes::BytesMut;
use gramme_core::{Dot, NodeId, RequestId};
use gramme_node::{Event, Fact, Ring};
use gramme_wire::{Message, peer};
use std::cell::{Cell, OnceCell, RefCell};
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::future::Future;
use std::rc::{Rc, Weak};
use std::task::Waker;

/// The options of a new world.
#[derive(Clone, Debug)]
pub struct WorldOptions {
    /// The seed of all random streams but the scheduler's.
    pub seed: u64,
    /// The seed of the scheduler, so that one plan can be run with different orders of polling.
    pub schedule: u64,
    pub hosts: usize,
    /// The number of shards of each host.
    pub shards: usize,
    /// The usual latencies of the network.
    pub net: NetProfile,
    /// The usual latencies of the disks.
    pub disk: DiskProfile,
    /// Where the log goes.
    pub trace: Trace,
}

/// The simulated world. Tasks, environments and engines share it by reference.
pub struct World {
    now: Cell<u64>,
    agenda: RefCell<Agenda>,
    pub(crate) timers: RefCell<Timers>,
    executor: Executor,
    scheduler: RefCell<Rng>,
    pub(crate) hosts: RefCell<Vec<Host>>,
    cores: RefCell<Vec<Core>>,
    read_queues: RefCell<Vec<Rc<core::ReadQueue>>>,
    pub(crate) net: RefCell<Net>,
    pub links: RefCell<links::Links>,
    pub log: RefCell<Log>,
    pub traffic: RefCell<Traffic>,
    /// `None` unless a study needs it.
    pub(crate) activity: RefCell<Option<Activity>>,
    /// `None` unless a checker needs it.
    pub(crate) truth: RefCell<Option<GroundTruth>>,
    /// The channel and the text of each message that a script has published, with a space between them.
    pub(crate) published: RefCell<Vec<String>>,
    /// The dots of the writes with which regions have applied forgotten deletes.
    pub(crate) region_deletes: RefCell<Vec<Dot>>,
    /// When a leader has reported the end of a conversion. One that dies at that moment does not.
    pub(crate) strict_opened_us: Cell<Option<u64>>,
    /// For each forwarded put, the nodes that were asked to coordinate it.
    forwards: RefCell<BTreeMap<RequestId, BTreeSet<NodeId>>>,
    /// The setting for keyspace notifications at all nodes.
    pub(crate) notifications: std::cell::Cell<gramme_core::notifications::Notifications>,
    fatal_error: RefCell<Option<FatalError>>,
    events: Cell<u64>,
    seed: u64,
    shards: usize,
    server: OnceCell<Weak<dyn Server>>,
}

/// The simulator's stand-in for the server that surrounds a node in production.
pub trait Server {
    /// Handles a new connection between two hosts: `host` learns which store id the peer remembers for it.
    fn on_connect(&self, host: usize, peer: usize);
    /// Handles a change of the ring that the node of a host reports.
    fn on_ring_change(&self, host: usize, ring: &Ring);
}

/// One simulated machine.
pub(crate) struct Host {
    pub(crate) boot: u32,
    pub(crate) up: bool,
    pub(crate) frozen: bool,
    /// Whether the host accepts connections from peers and clients.
    pub(crate) listening: bool,
    /// Whether the process has stopped while the machine keeps running, so that its port refuses connections.
    refuses: bool,
    /// Whether the node has reported that its store takes no more writes.
    pub(crate) broken: bool,
    pub(crate) clock: HostClock,
    pub(crate) disk: Disk,
    pub(crate) memory: HostMemory,
    pub(crate) shards: Vec<Shard>,
    parked: Vec<Ready>,
}

/// The state of one shard of the process that runs on a host.
pub(crate) struct Shard {
    pub(crate) inbox: VecDeque<Event>,
    pub(crate) reader: Option<Waker>,
    pub(crate) rng: Rng,
}

/// An error that ends a run at once.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct FatalError {
    /// The broken rule: `panic`, `livelock`, `trip-wire` or `codec`.
    pub rule: &'static str,
    pub text: String,
}

impl World {
    /// Returns a world at time 0, in which every host is down.
    pub fn new(options: WorldOptions) -> Rc<World> {
        let WorldOptions { seed, schedule, hosts, shards, net, disk, trace } = options;
        let host = |at| Host {
            boot: 0,
            up: false,
            frozen: false,
            listening: false,
            refuses: false,
            broken: false,
            clock: HostClock::default(),
            disk: Disk::new(seed, at, disk.clone()),
            memory: HostMemory::default(),
            shards: Vec::new(),
            parked: Vec::new(),
        };
        Rc::new(World {
            now: Cell::new(0),
            agenda: RefCell::default(),
            timers: RefCell::default(),
            executor: Executor::new(),
            scheduler: RefCell::new(Rng::stream(schedule, "scheduler", 0)),
            hosts: RefCell::new((0..hosts).map(host).collect()),
            cores: RefCell::default(),
            read_queues: RefCell::default(),
            net: RefCell::new(Net::new(seed, hosts, net)),
            links: RefCell::default(),
            log: RefCell::new(Log::new(trace)),
            traffic: RefCell::default(),
            activity: RefCell::default(),
            truth: RefCell::default(),
            published: RefCell::default(),
            region_deletes: RefCell::default(),
            strict_opened_us: Cell::default(),
            forwards: RefCell::default(),
            notifications: Default::default(),
            fatal_error: RefCell::new(None),
            events: Cell::new(0),
            seed,
            server: OnceCell::new(),
            shards,
        })
    }

    /// Returns the *true time* in nanoseconds: the simulation's own time, from which the hosts' clocks may deviate.
    pub fn now(&self) -> u64 {
        self.now.get()
    }

    /// Returns the number of shards of each host.
    pub fn shards(&self) -> usize {
        self.shards
    }

    pub fn host_count(&self) -> usize {
        self.hosts.borrow().len()
    }

    /// Returns how many events have happened so far; polls do not count.
    pub fn events(&self) -> u64 {
        self.events.get()
    }

    /// Returns how often tasks were polled so far.
    pub fn polls(&self) -> u64 {
        self.executor.polls()
    }

    /// Returns the error that ended the run, if there was one. After an error the world does nothing more.
    pub fn fatal_error(&self) -> Option<FatalError> {
        self.fatal_error.borrow().clone()
    }

    pub fn spawn(&self, owner: Owner, name: &'static str, task: impl Future<Output = ()> + 'static) {
        if self.is_alive(owner) {
            self.executor.spawn(owner, name, Box::pin(task));
        }
    }

    /// Whether tasks of this owner may still run.
    pub fn is_alive(&self, owner: Owner) -> bool {
        match owner {
            Owner::Harness => true,
            Owner::Host { host, boot } => {
                let hosts = self.hosts.borrow();
                hosts[host].up && hosts[host].boot == boot
            }
        }
    }

    /// Calls `work` with the network, and applies the consequences that it returns.
    pub fn with_net(&self, work: impl FnOnce(&mut Net) -> Consequences) {
        let consequences = work(&mut self.net.borrow_mut());
        self.apply_consequences(consequences);
    }

    /// Adds to the log how often network and disk faults took effect.
    pub fn count_fault_effects(&self) {
        let mut log = self.log.borrow_mut();
        let mut note = |counts: &crate::world::net::FaultCounts| {
            counts.iter().for_each(|(event, count)| log.count_many(event, *count));
        };
        note(&self.net.borrow().fault_counts);
        self.hosts.borrow().iter().for_each(|host| note(&host.disk.fault_counts));
    }

    /// Returns a random latency from one host to another, in nanoseconds. Passing the same host twice means a client and that host.
    pub fn net_delay(&self, from: usize, to: usize) -> u64 {
        self.net.borrow_mut().delay(from, to)
    }

    /// Delivers an event to a shard, unless its host is down or has restarted since `boot`.
    pub fn deliver(&self, host: usize, boot: u32, shard: usize, event: Event) {
        let reader = {
            let mut hosts = self.hosts.borrow_mut();
            let machine = &mut hosts[host];
            if !machine.up || machine.boot != boot {
                return;
            }
            machine.shards[shard].inbox.push_back(event);
            machine.shards[shard].reader.take()
        };
        if let Some(reader) = reader {
            reader.wake();
        }
    }

    /// Delivers a fact (a message between the shards of one process) to a shard after a delay.
    pub fn deliver_later(&self, delay: u64, host: usize, boot: u32, shard: usize, fact: Fact) {
        self.schedule(delay, ScheduledEvent::Fact { host, boot, shard, fact });
    }

    /// Runs the world until a true time, or until an error ends the run.
    pub fn run_until(&self, until: u64) {
        while self.fatal_error.borrow().is_none() {
            self.poll_all();
            let Some((at, event)) = self.next_before(until) else { break };
            self.now.set(at);
            self.process(event);
        }
        self.now.set(self.now().max(until));
    }

    /// Runs the world until `work` has ended and returns its result; `None` after `limit` nanoseconds, or after an
    /// error.
    pub fn run_for<T: 'static>(&self, limit: u64, work: impl Future<Output = T> + 'static) -> Option<T> {
        let result = Rc::new(RefCell::new(None));
        let to = result.clone();
        self.spawn(Owner::Harness, "driver", async move {
            let value = work.await;
            *to.borrow_mut() = Some(value);
        });
        let until = self.now() + limit;
        while self.fatal_error.borrow().is_none() {
            self.poll_all();
            if result.borrow().is_some() {
                break;
            }
            let Some((at, event)) = self.next_before(until) else { break };
            self.now.set(at);
            self.process(event);
        }
        result.take()
    }

    /// Ends the world: drops every task, because tasks hold references to the world and would keep it in memory.
    pub fn end(&self) {
        for host in self.hosts.borrow_mut().iter_mut() {
            host.up = false;
            host.parked.clear();
        }
        drop(self.executor.remove_tasks(|_| true));
        let shards: Vec<Vec<Shard>> =
            self.hosts.borrow_mut().iter_mut().map(|host| std::mem::take(&mut host.shards)).collect();
        drop(shards);
        let agenda = std::mem::take(&mut *self.agenda.borrow_mut());
        drop(agenda);
    }

    /// Writes an event into the log.
    pub fn note(&self, kind: &'static str, a: u64, b: u64, text: impl FnOnce() -> String) {
        self.log.borrow_mut().event(self.now(), kind, a, b, text);
    }

    /// Ends the run with an error. If there are several, the first is kept.
    pub fn fail(&self, rule: &'static str, text: String) {
        self.note("TROUBLE", 0, 0, || format!("{rule}: {text}"));
        self.fatal_error.borrow_mut().get_or_insert(FatalError { rule, text });
    }

    /// Sends a frame; returns `false` if it did not leave the sender.
    pub(crate) fn send(&self, from: usize, to: NodeId, message: &Message) -> bool {
        self.record_forward(to, message);
        let Some(to) = host_of(to).filter(|&to| to < self.host_count()) else { return false };
        self.record_truth(|truth, _| truth.record_replication(from, message));
        let sent = self.net.borrow_mut().send(from, to);
        let stall = self.net.borrow_mut().remaining_stall(from, to, self.now());
        let first_arrival = sent.as_ref().and_then(|(_, arrivals)| arrivals.iter().min());
        self.record_frame(from, to, first_arrival.map(|&delay| delay.max(stall)));
        let Some((connection, arrivals)) = sent else {
            self.note("unsent", from as u64, to as u64, || {
                format!("{} to {}: {message:?}", name(from), name(to))
            });
            return false;
        };
        let mut frame = BytesMut::new();
        if let Err(error) = peer::encode(message, &mut frame) {
            self.fail("codec", format!("{message:?} cannot be framed: {error}"));
            return false;
        }
        let frame = frame.freeze();
        self.traffic.borrow_mut().count(message, frame.len());
        self.record_activity(|activity, now| _ = activity.socket_writes.insert((now, from, to)));
        self.charge_message(from, frame.len());
        let hash = xxhash_rust::xxh3::xxh3_64(&frame);
        self.note("send", ((from as u64) << 32) | to as u64, hash ^ arrivals.len() as u64, || {
            format!("{} to {}, {} copies: {message:?}", name(from), name(to), arrivals.len())
        });
        let regions = self.net.borrow().regions;
        let queued = self.links.borrow_mut().transmit((from, to), regions, message, frame.len(), self.now());
        for delay in arrivals {
            self.schedule(
                queued + delay.max(stall),
                ScheduledEvent::Frame(Flight { from, to, connection }, frame.clone()),
            );
        }
        true
    }

    fn record_activity(&self, record: impl FnOnce(&mut Activity, u64)) {
        if let Some(activity) = &mut *self.activity.borrow_mut() {
            record(activity, self.now());
        }
    }

    pub(crate) fn sync_ends(&self, delay: u64, host: usize, boot: u32) {
        self.schedule(delay, ScheduledEvent::Synced { host, boot });
    }

    pub(crate) fn timer_fires(&self, at: u64, slot: usize, generation: u64) {
        self.schedule(at.saturating_sub(self.now()), ScheduledEvent::Timer(slot, generation));
    }

    fn schedule(&self, delay: u64, event: ScheduledEvent) {
        self.agenda.borrow_mut().add(self.now().saturating_add(delay), event);
    }

    /// Removes and returns the next event up to `until`; skips cancelled timers.
    fn next_before(&self, until: u64) -> Option<(u64, ScheduledEvent)> {
        self.agenda.borrow_mut().next_before(until, &self.timers.borrow())
    }

    /// Sets the stand-in for the server.
    pub fn set_server(&self, server: Weak<dyn Server>) {
        // `set` fails only if a value is set already. That never happens, because a world has one cluster.
        let _ = self.server.set(server);
    }

    /// Returns the stand-in for the server.
    pub(crate) fn server(&self) -> Option<Rc<dyn Server>> {
        self.server.get().and_then(Weak::upgrade)
    }
}

pub fn node_id(host: usize) -> NodeId {
    NodeId(host as u64 + 1)
}

pub fn host_of(node: NodeId) -> Option<usize> {
    usize::try_from(node.0).ok()?.checked_sub(1)
}

/// Returns the name of a host, as logs and reports show it.
pub fn name(host: usize) -> String {
    format!("n{}", host + 1)
}

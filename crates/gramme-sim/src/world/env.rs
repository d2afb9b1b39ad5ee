//! [`SimEnv`] is the world as one shard of a node sees it, for the lifetime of one process. After the process has stopped, every call does
//! nothing, so that tasks which are being dropped have no effects.

use crate::harness::coverage;
use crate::world::engine::SimEngine;
use crate::world::executor::Owner;
use crate::world::timer::Sleep;
use crate::world::{World, armed, host_of, name, node_id};
use bytes::Bytes;
use gramme_core::NodeId;
use gramme_node::env::Task;
use gramme_node::{CacheUsage, Event, Fact, Memory, Mono, Probe, Runtime};
use gramme_storage::AnyEngine;
use gramme_wire::Message;
use gramme_wire::pubsub::Subject;
use std::rc::Rc;
use std::task::{Context, Poll};

/// The environment of one shard.
#[derive(Clone)]
pub struct SimEnv {
    world: Rc<World>,
    host: usize,
    boot: u32,
    shard: usize,
    engine: SimEngine,
}

impl SimEnv {
    /// Returns the environment of a shard, for a host that has just started.
    pub fn new(world: Rc<World>, host: usize, boot: u32, shard: usize) -> SimEnv {
        let engine = SimEngine::new(world.clone(), host, boot);
        SimEnv { world, host, boot, shard, engine }
    }

    pub fn id(&self) -> NodeId {
        node_id(self.host)
    }

    /// Returns the owner of the tasks that this shard spawns.
    pub fn owner(&self) -> Owner {
        Owner::Host { host: self.host, boot: self.boot }
    }

    fn is_alive(&self) -> bool {
        self.world.is_alive(self.owner())
    }
}

impl Runtime for SimEnv {
    fn now(&self) -> Mono {
        Mono(self.world.hosts.borrow()[self.host].clock.mono(self.world.now()))
    }

    fn wall_ms(&self) -> u64 {
        self.world.hosts.borrow()[self.host].clock.wall_ms(self.world.now())
    }

    fn random(&self) -> u64 {
        if !self.is_alive() {
            return 0;
        }
        self.world.hosts.borrow_mut()[self.host].shards[self.shard].rng.draw()
    }

    fn sleep_until(&self, at: Mono) -> Task {
        let (world, host) = (self.world.clone(), self.host);
        Box::pin(async move {
            // Check the clock again after each sleep, because it may have been slowed or paused meanwhile.
            loop {
                let clock = world.hosts.borrow()[host].clock;
                Sleep::until(world.clone(), clock.when(at.0)).await;
                if world.hosts.borrow()[host].clock.mono(world.now()) >= at.0 {
                    break;
                }
            }
        })
    }

    fn spawn(&self, name: &'static str, task: Task) {
        self.world.spawn(self.owner(), name, task);
    }

    fn send(&self, to: NodeId, message: &Message) -> bool {
        self.is_alive() && self.world.send(self.host, to, message)
    }

    fn send_to_region(&self, address: &str, message: Message) -> bool {
        node_at(address).is_some_and(|node| self.send(node, &message))
    }

    fn bulk_bytes_from(&self, address: &str) -> u64 {
        let from = node_at(address).and_then(super::host_of);
        from.map_or(0, |from| self.world.links.borrow().bulk_progress(from, self.host, self.world.now()))
    }

    fn poll_events(&self, cx: &mut Context<'_>, events: &mut Vec<Event>, max: usize) -> Poll<()> {
        if !self.is_alive() {
            return Poll::Pending;
        }
        let mut hosts = self.world.hosts.borrow_mut();
        let shard = &mut hosts[self.host].shards[self.shard];
        if shard.inbox.is_empty() {
            let old = shard.reader.replace(cx.waker().clone());
            drop(hosts);
            drop(old);
            return Poll::Pending;
        }
        let count = shard.inbox.len().min(max.max(1));
        events.extend(shard.inbox.drain(..count));
        Poll::Ready(())
    }

    fn notify_shards(&self, fact: Fact) {
        let others = (0..self.world.shards()).filter(|&shard| shard != self.shard);
        others.for_each(|shard| self.notify_shard(shard, fact.clone()));
    }

    fn notify_shard(&self, shard: usize, fact: Fact) {
        if self.is_alive() {
            let delay = self.world.hosts.borrow_mut()[self.host].shards[self.shard].rng.below(200_000);
            self.world.deliver_later(delay, self.host, self.boot, shard, fact);
        }
    }

    /// Starts a real thread. The run stays deterministic, because the thread shares only a channel with the world, and its shard blocks
    /// until the thread sends on it.
    fn spawn_thread(&self, work: Box<dyn FnOnce() + Send>) {
        armed::exempt(|| std::thread::Builder::new().spawn(work)).expect("the system has a thread to spare");
    }

    fn run_in_pool(&self, work: Box<dyn FnOnce() + Send>) -> Task {
        work();
        self.sleep_until(self.now() + std::time::Duration::from_micros(self.random() % 5_000))
    }

    fn publish(&self, _: Subject, channel: &Bytes, message: &Bytes) {
        let (channel, message) = (String::from_utf8_lossy(channel), String::from_utf8_lossy(message));
        // The first region runs the commands, and the others only repeat its messages.
        if self.world.net.borrow().is_same_region(self.host, 0) {
            self.world.published.borrow_mut().push(format!("{channel} {message}"));
        }
    }

    fn notifications(&self) -> gramme_core::notifications::Notifications {
        self.world.notifications.get()
    }

    fn engine(&self) -> &dyn AnyEngine {
        &self.engine
    }

    fn memory(&self) -> Memory {
        let host = &mut self.world.hosts.borrow_mut()[self.host];
        host.memory.read(&host.disk, self.boot)
    }

    fn share_cache_usage(&self, own: CacheUsage) -> CacheUsage {
        if !self.is_alive() {
            return own;
        }
        self.world.hosts.borrow_mut()[self.host].memory.share(self.boot, self.shard, own)
    }

    /// Ends connections with peers that were removed from the cluster. All other peers may connect.
    fn set_ring(&self, ring: std::sync::Arc<gramme_node::Ring>) {
        if self.is_alive() {
            let gone: Vec<usize> = ring.decommissioned.iter().filter_map(|&node| host_of(node)).collect();
            self.world.with_net(|net| net.shut_out(self.host, &gone));
            if let Some(server) = self.world.server() {
                server.on_ring_change(self.host, &ring);
            }
        }
    }

    fn probe(&self, probe: Probe) {
        let event = coverage::name_of(&probe);
        if probe == Probe::StoreBroken && self.is_alive() {
            self.world.hosts.borrow_mut()[self.host].broken = true;
        }
        if let Probe::RegionDeleteApplied { dot } | Probe::RegionTombstoneDropped { dot } = probe {
            self.world.region_deletes.borrow_mut().push(dot);
        }
        if probe == Probe::StrictOpened {
            self.world.strict_opened_us.set(Some(self.world.now() / 1000));
        }
        self.world.note("probe", self.host as u64, event.len() as u64, || {
            format!("{}: {probe:?}", name(self.host))
        });
        self.world.log.borrow_mut().count(event);
    }
}

fn node_at(address: &str) -> Option<NodeId> {
    address.strip_prefix('n')?.split(':').next()?.parse().ok().map(NodeId)
}

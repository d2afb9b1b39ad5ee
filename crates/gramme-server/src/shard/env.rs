//! A shard's `Env` on tokio: the clock, random numbers, timers, tasks, peers and the disk.
//!
//! Each shard has its own `Env`, and only the shard's thread uses it.

use crate::config::store::Store;
use crate::os::clock::{mono, wall_ms};
use crate::os::random::Random;
use crate::os::script_timer;
use crate::peers::founding::verify_by_ring;
use crate::peers::{ClusterState, Links, Peers, RegionSender, Relay};
use crate::runtime::inbox::Inbox;
use crate::runtime::mailbox::{Envelope, Shards};
use crate::service::Service;
use crate::telemetry::memory::MemoryGauge;
use crate::telemetry::metrics::ShardMetrics;
use bytes::Bytes;
use gramme_commands::script::Meter;
use gramme_core::NodeId;
use gramme_core::notifications::Notifications;
use gramme_node::env::Task;
use gramme_node::{Accounts, CacheUsage, Event, Fact, Memory, Mono, Probe, Ring, Runtime};
use gramme_storage::AnyEngine;
use gramme_wire::Message;
use gramme_wire::pubsub::Subject;
use std::rc::Rc;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::task::{Context, Poll};
use std::time::Duration;

pub(crate) struct TokioEnv {
    /// The time when this process started, by [`crate::os::clock::boot_time`]. It is the same for all shards of the process.
    start: Duration,
    shard: usize,
    shards: Shards,
    cluster: Arc<ClusterState>,
    inbox: Rc<Inbox>,
    links: Rc<Links>,
    relay: Rc<Relay>,
    regions: Rc<RegionSender>,
    store: Store,
    memory: Arc<MemoryGauge>,
    metrics: Rc<ShardMetrics>,
    random: Random,
    script_ms: u64,
}

impl TokioEnv {
    /// Creates the environment of the shard that has these peer connections.
    pub(crate) fn new(service: &Service, peers: &Peers, start: Duration, script_ms: u64) -> TokioEnv {
        TokioEnv {
            start,
            shard: peers.shard,
            shards: service.shards.clone(),
            cluster: service.cluster.clone(),
            inbox: peers.inbox.clone(),
            links: peers.links.clone(),
            relay: peers.relay.clone(),
            regions: RegionSender::new(service.cluster.clone(), peers.inbox.clone()),
            store: service.store.clone(),
            memory: service.memory.clone(),
            metrics: peers.metrics.clone(),
            random: Random::default(),
            script_ms,
        }
    }
}

impl Runtime for TokioEnv {
    fn now(&self) -> Mono {
        mono(self.start)
    }

    fn wall_ms(&self) -> u64 {
        wall_ms()
    }

    fn random(&self) -> u64 {
        self.random.word()
    }

    fn sleep_until(&self, at: Mono) -> Task {
        // Clamps the time to avoid overflowing `Instant`. Centuries ahead is as good as never.
        let delay =
            Duration::from_nanos(at.0.min(u64::MAX / 4)).saturating_sub(Duration::from_nanos(self.now().0));
        Box::pin(tokio::time::sleep(delay))
    }

    fn spawn(&self, _name: &'static str, task: Task) {
        tokio::task::spawn_local(task);
    }

    fn shard_stride(&self) -> usize {
        self.cluster.shard_counts.stride()
    }

    fn send(&self, to: NodeId, message: &Message) -> bool {
        let sent = self.links.send(to, message);
        if sent { &self.metrics.sent } else { &self.metrics.dropped }.inc();
        sent
    }

    fn send_to_region(&self, address: &str, message: Message) -> bool {
        self.regions.send(address, &message)
    }

    fn bulk_bytes_from(&self, address: &str) -> u64 {
        self.regions.bulk_bytes_from(address)
    }

    fn poll_events(&self, cx: &mut Context<'_>, events: &mut Vec<Event>, max: usize) -> Poll<()> {
        self.inbox.poll_take(cx, events, max)
    }

    fn notify_shards(&self, fact: Fact) {
        self.shards.broadcast(&fact, Some(self.shard));
    }

    fn notify_shard(&self, shard: usize, fact: Fact) {
        self.shards.post(shard, Envelope::Event(Event::Fact(fact)));
    }

    fn yield_now(&self) -> Task {
        if !self.links.needs_flush() {
            return Box::pin(tokio::task::yield_now());
        }
        let links = self.links.clone();
        Box::pin(async move { _ = tokio::join!(links.flush(), tokio::task::yield_now()) })
    }

    fn spawn_thread(&self, work: Box<dyn FnOnce() + Send>) {
        if let Err(e) = std::thread::Builder::new().name("script".into()).spawn(work) {
            tracing::warn!("a slow script is refused, since no thread can be started for it: {e}");
        }
    }

    fn run_in_pool(&self, work: Box<dyn FnOnce() + Send>) -> Task {
        tokio::task::spawn_blocking(work);
        Box::pin(std::future::ready(()))
    }

    fn thread_slots(&self) -> Option<Arc<tokio::sync::Semaphore>> {
        Some(self.memory.script_threads.clone())
    }

    fn waits_for_threads(&self) -> bool {
        false
    }

    fn script_meter(&self) -> Meter {
        script_timer::start
    }

    fn sends_waits(&self) -> bool {
        true
    }

    fn script_ms(&self) -> u64 {
        self.script_ms
    }

    fn publish(&self, subject: Subject, channel: &Bytes, message: &Bytes) {
        self.relay.publish_for_script(subject, channel, message);
    }

    fn subscribers(&self, subject: Subject, channel: &Bytes) -> u64 {
        self.cluster.channels.receivers(subject, channel)
    }

    fn is_tracked(&self) -> bool {
        self.cluster.changes.is_polled()
    }

    fn report_change(&self, row: &Bytes, value: Option<&Bytes>) {
        self.cluster.report_change(row, value);
    }

    fn engine(&self) -> &dyn AnyEngine {
        &self.store
    }

    fn memory(&self) -> Memory {
        self.memory.read()
    }

    fn share_cache_usage(&self, own: CacheUsage) -> CacheUsage {
        self.memory.share_cache_usage(self.shard, own)
    }

    fn set_ring(&self, ring: Arc<Ring>) {
        self.cluster.set_ring(ring);
        tokio::task::spawn_local(verify_by_ring(self.cluster.clone(), self.shards.clone(), self.start));
    }

    fn set_accounts(&self, accounts: Accounts) {
        self.cluster.users.set(accounts);
    }

    fn notifications(&self) -> Notifications {
        self.cluster.channels.notifications()
    }

    fn set_notifications(&self, setting: Notifications) {
        self.cluster.channels.set_notifications(setting);
    }

    fn probe(&self, probe: Probe) {
        if let Probe::HintsAlarm(percent) = probe {
            tracing::warn!(
                percent,
                "a shard's hints use {percent} % of what storage.hints_mb allows it, or a partition has reached its hint limit: bring back the nodes they are for, see `gramme status`; beyond 100 % hints are refused and fewer copies are kept"
            );
        }
        if probe == Probe::OnlyCopyDamaged {
            tracing::error!(
                "a stored record is unreadable and this node has the only copy, so its data is lost. Reads of its key return an error; write the key again to replace it, and check the disk. gramme_damaged_rows counts such records; with N of 2 or more they are repaired from other nodes"
            );
        }
        match probe {
            Probe::NobodyToRefillFrom => tracing::error!(
                "this node's store has lost records, and no other node has copies of them: data that only this node stored may be missing, or show an older value. The node keeps serving all other data. Restore a backup without --overwrite, which brings back what is missing, and check the disk"
            ),
            Probe::Clock(ahead_ms) => {
                self.cluster.clock_ahead_ms.store(ahead_ms, Ordering::Relaxed);
                self.metrics.activity.set_clock_ahead(ahead_ms);
            }
            Probe::ClockOff(ahead_ms) => tracing::warn!(
                ahead_ms,
                "this machine's clock is {} s {} the clocks of most nodes; this node uses their time instead: correct the clock, see `timedatectl`",
                ahead_ms.unsigned_abs() / 1000,
                if ahead_ms > 0 { "ahead of" } else { "behind" }
            ),
            Probe::LayoutContradicted(decree) => tracing::error!(
                "two layouts are known for {decree}, which should be impossible: reads and writes continue, but no layout can be committed any more. Compare the nodes' histories with `gramme cluster history`, and do not stop or empty a node until you know which nodes follow which layout"
            ),
            Probe::StrictBucketsLost => {
                tracing::error!(
                    "all members have lost the strict buckets that this node remembers, so those are ordinary and empty now: restore a backup"
                );
                let cluster = self.cluster.clone();
                tokio::task::spawn_blocking(move || cluster.strict_file.note(cluster.ring().strict.clone()));
            }
            Probe::StrictDiverged => tracing::error!(
                "this node's replica of a strict bucket differs from the others, and is repaired from them: if a node has started on an old copy of its directory, acknowledged writes may be lost; otherwise check the disk, and run `gramme repair verify --all`"
            ),
            Probe::PutBack => {
                tracing::warn!("put back the elements of a blocking pop that may not have reached its client")
            }
            Probe::PutBackDropped => tracing::warn!(
                "the elements of a failed blocking pop cannot be put back: their key has another type now"
            ),
            Probe::ClockRight => tracing::info!("this machine's clock agrees with most nodes' again"),
            _ => {}
        }
        self.metrics.probe(probe);
    }
}

//! The phases of the Redis clients within a run: their work, the final reads, and, if the run had faults, a healthy phase at the end.

use super::client::{RedisClient, Shared};
use super::clocks::{clock_error_us, correct_tied_clocks, lease_error_us, stamp_skew_us};
use super::snapshots::{ReadSnapshot, SnapshotClient};
use super::tracer::{Tracers, add_planned_outages};
use super::{HEALTHY_REQUEST_MS, Phase, Promise, RedisHistory, RedisOptions};
use crate::harness::cluster::Cluster;
use crate::harness::run::Plan;
use crate::workload::Work;
use crate::workload::admin::AdminCommand;
use crate::workload::client::level;
use crate::workload::nemesis::Fault;
use crate::world::name;
use crate::world::rng::Rng;
use crate::world::timer::Sleep;
use crate::world::truth::GroundTruth;
use futures_util::future::join_all;
use gramme_check::redis::{Mix, Reply, Request, Workload, final_reads};
use gramme_core::Layout;
use gramme_core::notifications::{Flags, Notifications};
use std::cell::RefCell;
use std::collections::BTreeSet;
use std::rc::Rc;
use std::sync::Arc;

/// The Redis clients of one run.
pub(crate) struct Phases<'a> {
    plan: &'a Plan,
    options: &'a RedisOptions,
    work: Rc<Shared>,
    since_opening: Rc<Shared>,
    tracers: Rc<Tracers>,
    snapshots: Rc<RefCell<Vec<ReadSnapshot>>>,
    clock_error_us: Option<u64>,
    locks_left: RefCell<Vec<String>>,
}

impl<'a> Phases<'a> {
    /// Returns `None` if the plan has no Redis clients.
    pub(crate) fn new(plan: &'a Plan, cluster: &Cluster) -> Option<Phases<'a>> {
        let options = plan.knobs.redis.as_ref()?;
        if options.notifies {
            let flags = Flags::parse(b"KAn").expect("these flags exist");
            cluster.world().notifications.set(Notifications { flags, expired_since_ms: 0 });
        }
        let mut truth = GroundTruth::default();
        truth.strings = options.promises.contains(&Promise::Safe).then(Vec::new);
        cluster.world().truth.replace(Some(truth));
        let shared = || {
            let doors = (0..plan.knobs.machines()).filter(|host| !options.avoided_hosts.contains(host));
            let usual = Shared::new(cluster, doors.collect(), transient_hosts(plan), options.request_ms);
            Rc::new(Shared { r: level(plan.knobs.r), w: level(plan.knobs.w), ..usual })
        };
        Some(Phases {
            plan,
            options,
            work: shared(),
            since_opening: shared(),
            tracers: Rc::new(Tracers::new(plan, options, cluster.first_layout(0))),
            snapshots: Rc::default(),
            clock_error_us: clock_error_us(plan),
            locks_left: RefCell::default(),
        })
    }

    /// Returns the work of each client.
    pub(crate) fn clients(&self) -> Vec<Work> {
        let Shared { cluster, doors, transient, request_ms, .. } = &*self.work;
        let with_default_quorums =
            Rc::new(Shared::new(cluster, doors.clone(), transient.clone(), *request_ms));
        let mut clients = self.clients_of(self.options, "work", &self.work);
        clients.extend(self.tracers.clients(&with_default_quorums));
        clients.extend(self.clients_since_opening());
        if self.options.promises.contains(&Promise::Events) {
            clients.push(Box::pin(self.abandon_leases()));
        }
        if let Some(options) = self.options.snapshots {
            let (shared, results) = (self.work.clone(), self.snapshots.clone());
            let (partitions, rng) =
                (cluster.first_layout(0).partitions(), Rng::stream(self.plan.seed, "snapshots", 0));
            let client = SnapshotClient { shared, options, partitions, rng, results };
            clients.push(Box::pin(client.run(self.options.clone())));
        }
        clients
    }

    /// Sets keys that nobody touches again, and that expire one after another throughout the run.
    fn abandon_leases(&self) -> impl Future<Output = ()> + use<> {
        let rng = Rng::stream(self.plan.seed, "abandoned", 0);
        let mut client = RedisClient::new(self.options.clients, self.work.clone(), rng);
        let (world, from_ms) = (self.work.cluster.world().clone(), self.options.from_ms);
        let step_ms = (self.options.until_ms - from_ms) / ABANDONED_LEASES;
        async move {
            Sleep::until(world, from_ms * 1_000_000).await;
            let set = |number: u64| {
                let (key, ttl_ms) = (format!("abandoned.{number}.lease"), (number * step_ms).to_string());
                ["SET", &key, "holder", "PX", &ttl_ms].map(str::to_owned).to_vec()
            };
            client.send(Request::Pipeline((1..=ABANDONED_LEASES).map(set).collect())).await;
        }
    }

    /// The clients that begin on fresh keys as soon as a conversion has opened the bucket, or its former voters are gone.
    fn clients_since_opening(&self) -> Vec<Work> {
        let (options, world) = (self.options, self.work.cluster.world());
        let Some(strict) = options.strict.filter(|_| !options.promises.contains(&Promise::Serializable))
        else {
            return Vec::new();
        };
        let from_ms = strict.forgets_until_ms.or(destroyed_ms(self.plan));
        let until_ms = options.until_ms + SINCE_OPENING_MS;
        let options = RedisOptions { clients: 3, until_ms, period_ms: until_ms, ..options.clone() };
        let after_opening = |client: Work| {
            let world = world.clone();
            Box::pin(async move {
                Sleep::until(world.clone(), from_ms.unwrap_or(0) * 1_000_000).await;
                while from_ms.is_none()
                    && world.strict_opened_us.get().is_none()
                    && world.now() < until_ms * 1_000_000
                {
                    Sleep::span(world.clone(), 5_000_000).await;
                }
                client.await;
            }) as _
        };
        self.clients_of(&options, "opened", &self.since_opening).into_iter().map(after_opening).collect()
    }

    fn clients_of(&self, options: &RedisOptions, phase: &str, shared: &Rc<Shared>) -> Vec<Work> {
        let mut mixes = Mix::ALL.to_vec();
        mixes.retain(|mix| options.mixes.iter().any(|name| name == mix.as_str()));
        // Use locks instead of leases if clocks may be wrong, because a lease would expire at an unpredictable time. A strict bucket
        // must get its leases right even then.
        if lease_error_us(self.plan).is_none() && options.strict.is_none() {
            mixes.iter_mut().filter(|mix| **mix == Mix::Lease).for_each(|mix| *mix = Mix::Lock);
        }
        let workload = Rc::new(RefCell::new(Workload::new(self.plan.seed, phase, &mixes)));
        let client = |number: usize| {
            let client =
                RedisClient::new(number, shared.clone(), Rng::stream(self.plan.seed, phase, number as u64));
            Box::pin(work(client, number, options.clone(), shared.clone(), workload.clone())) as _
        };
        (0..options.clients).map(client).collect()
    }

    /// Records the outages, and leaked locks. In a healthy run, every lock must be released when its round ends, long before the lock's timeout.
    pub(crate) fn after_work(&self) {
        self.work.cluster.world().record_truth(|truth, now| add_planned_outages(truth, self.plan, now));
        if self.options.is_healthy {
            self.pause(RELEASE_MS);
            self.record_leaked_locks();
        }
    }

    /// Runs the last phases at the members of a cluster that has converged.
    pub(crate) fn finish(&self, members: Vec<usize>, layouts: &[Arc<Layout>]) -> RedisHistory {
        let cluster = &self.work.cluster;
        cluster.world().net.borrow_mut().end_stragglers();
        self.pause(RELEASE_MS);
        let shared = Rc::new(Shared::new(cluster, members.clone(), BTreeSet::new(), HEALTHY_REQUEST_MS));
        let work = self.work.phase.take();
        let final_reads = self.read_all(&work, &shared);
        let mut since_opening = self.since_opening.phase.take();
        since_opening.operations.extend(self.read_all(&since_opening, &shared).operations);
        if self.options.tracers > 0 {
            cluster.world().run_for(PHASE_NS, self.tracers.clone().read_all(shared.clone()));
        }
        if !self.options.is_healthy {
            // A strict bucket refuses TTLs while the time is in doubt.
            if self.options.strict.is_some() && correct_tied_clocks(cluster, &members) {
                self.pause(CLOCKS_SETTLE_MS);
            }
            let from_ms = cluster.world().now() / 1_000_000;
            let (until_ms, period_ms) = (from_ms + AFTERWARDS_MS, AFTERWARDS_MS);
            let options = RedisOptions {
                from_ms,
                until_ms,
                period_ms,
                burst: AFTERWARDS_REQUESTS,
                ..self.options.clone()
            };
            cluster.world().run_for(PHASE_NS, join_all(self.clients_of(&options, "afterwards", &shared)));
        }
        self.await_late_frames();
        self.pause(RELEASE_MS);
        self.record_leaked_locks();
        RedisHistory {
            is_safe: self.plan.knobs.is_safe,
            has_default_writes: self.plan.knobs.w == 0 && !self.plan.knobs.buffered,
            is_healthy: self.options.is_healthy,
            promises: self.options.promises.clone(),
            hosts: self.plan.knobs.machines(),
            traced: self.tracers.commands.take(),
            truth: cluster.world().truth.take().unwrap_or_default(),
            stopped_hosts: cluster.ended_between(0, u64::MAX),
            clock_error_us: self.clock_error_us,
            stamp_skew_us: stamp_skew_us(self.plan),
            lease_error_us: lease_error_us(self.plan),
            work,
            since_opening,
            destroyed_us: destroyed_ms(self.plan).map(|ms| ms * 1000),
            forgotten_us: self
                .options
                .strict
                .and_then(|strict| strict.forgets_until_ms)
                .and(rolled_back_us(self.plan)),
            final_reads,
            afterwards: shared.phase.take(),
            published: cluster.world().published.take(),
            locks_left: self.locks_left.take(),
            has_strict_bucket: self.options.strict.is_some(),
            converted_us: self
                .options
                .strict
                .filter(|strict| strict.begins_ordinary)
                .map(|_| cluster.world().strict_opened_us.get().map_or(0..=u64::MAX, |at| at..=at)),
            strict_difference: cluster.strict_difference(layouts),
            snapshots: self.snapshots.take(),
        }
    }

    fn read_all(&self, work: &Phase, shared: &Rc<Shared>) -> Phase {
        let mut reader =
            RedisClient::new(self.options.clients, shared.clone(), Rng::stream(self.plan.seed, "final", 0));
        let reads = final_reads(&work.operations);
        shared.cluster.world().run_for(PHASE_NS, async move {
            for read in reads {
                reader.record(read).await;
            }
        });
        shared.phase.take()
    }

    /// A slow node on a slow network can delay a `Lock` past the last phase. It then gets its lock for a round trip.
    fn await_late_frames(&self) {
        let (world, mut last_us) = (self.work.cluster.world(), 0);
        world.record_truth(|truth, _| last_us = truth.last_outage_end());
        world.run_until(world.now().max(last_us * 1000));
    }

    fn record_leaked_locks(&self) {
        let cluster = &self.work.cluster;
        let now_ms = cluster.world().now() / 1_000_000;
        for host in 0..self.plan.knobs.machines() {
            let locks: usize = cluster.nodes(host).iter().map(|node| node.status().locks).sum();
            if locks > 0 {
                self.locks_left
                    .borrow_mut()
                    .push(format!("{} still has {locks} locks at {now_ms} ms", name(host)));
            }
        }
    }

    fn pause(&self, ms: u64) {
        let world = self.work.cluster.world();
        world.run_until(world.now() + ms * 1_000_000);
    }
}

async fn work(
    mut client: RedisClient,
    number: usize,
    options: RedisOptions,
    shared: Rc<Shared>,
    workload: Rc<RefCell<Workload>>,
) {
    let world = shared.cluster.world();
    for start_ms in (options.from_ms..options.until_ms).step_by(options.period_ms as usize) {
        Sleep::until(world.clone(), start_ms * 1_000_000).await;
        for _ in 0..options.burst {
            Sleep::span(world.clone(), client.rng.spread(options.think_us) * 1000).await;
            if world.now() > options.until_ms * 1_000_000 {
                return;
            }
            let request = workload.borrow_mut().next(number);
            let replies = client.record(request).await;
            workload.borrow_mut().observe(number, &replies);
            if replies.iter().any(Reply::is_failure) {
                Sleep::span(world.clone(), client.rng.spread(BACKOFF_MS) * 1_000_000).await;
            }
        }
    }
}

/// Returns the hosts that stop, join or leave during a run.
fn transient_hosts(plan: &Plan) -> BTreeSet<usize> {
    let stopping = plan.faults.iter().filter_map(|timed| match timed.fault {
        Fault::Crash { host } | Fault::PowerOff { host } | Fault::Drain { host } | Fault::Stop { host } => {
            Some(host)
        }
        Fault::Order {
            order: AdminCommand::Leave { node } | AdminCommand::Replace { old: node, .. },
            ..
        } => Some(node),
        _ => None,
    });
    stopping.chain(plan.knobs.hosts..plan.knobs.machines()).collect()
}

/// Returns when the region with the voters of the strict bucket is destroyed, if it is.
fn destroyed_ms(plan: &Plan) -> Option<u64> {
    let destroyed = plan.faults.iter().find(|timed| matches!(timed.fault, Fault::Destroy { .. }));
    destroyed.map(|timed| timed.at_ms).filter(|_| plan.knobs.regions.is_some())
}

/// The time from the copy of a disk to its restore.
fn rolled_back_us(plan: &Plan) -> Option<std::ops::RangeInclusive<u64>> {
    let copy = plan.faults.iter().find(|timed| matches!(timed.fault, Fault::Copy { .. }))?;
    let restore = plan.faults.iter().find(|timed| matches!(timed.fault, Fault::Restore { .. }))?;
    Some(copy.at_ms * 1000..=restore.at_ms * 1000)
}

/// The time within which the last messages of a round arrive, stragglers included.
const RELEASE_MS: u64 = 1_000;
const ABANDONED_LEASES: u64 = 100;
/// The mean pause of a client after a failed request.
const BACKOFF_MS: u64 = 80;
/// How many requests each client sends in the healthy phase after faults. `AFTERWARDS_MS` is how long that phase lasts.
const AFTERWARDS_REQUESTS: usize = 12;
const AFTERWARDS_MS: u64 = 2_000;
/// Within this time, nodes ask each other for their clocks twice.
const CLOCKS_SETTLE_MS: u64 = 2 * gramme_core::limits::CLOCK_POLL_MS + 500;
/// How much longer than the others the clients work that begin at an opening.
const SINCE_OPENING_MS: u64 = 1_500;
/// The longest that one of the last phases may take.
const PHASE_NS: u64 = 600_000_000_000;

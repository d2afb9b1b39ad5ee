//! The phases of a run:
//!
//! 1. *Work*: clients send requests while faults are injected.
//! 2. *Heal*: every fault ends, and hosts that are down start.
//! 3. *Quiet*: with no client requests, the cluster must converge by itself within a time limit.
//! 4. *Dump*: the harness reads the disks while the world is paused.
//! 5. *Final reads*: their responses must match the dumps.
//!
//! No client reads between the work and the dump, so that read repair cannot hide what the checkers look for. Runs with [`Healer::Reads`]
//! test the opposite: anti-entropy is off, and one read of each key must repair it.

mod claims;
mod clients;
mod dumps;
mod feed;
mod regions;

use crate::check::evidence::{Dump, Evidence, RingHistory, Violation};
use crate::check::history::History;
use crate::check::{convergence, ring};
use crate::harness::cluster::Cluster;
use crate::harness::run::Plan;
use crate::harness::sizes;
use crate::workload::cache::CacheHistory;
use crate::workload::client::Client;
use crate::workload::counter::counter_key;
use crate::workload::fields::hash;
use crate::workload::last_reads::FinalReader;
use crate::workload::nemesis::Fault;
use crate::workload::options::Healer;
use crate::workload::queue::queue_key;
use crate::workload::redis::phases::Phases;
use crate::workload::{self, LWW};
use crate::world::{World, host_of, node_id};
use dumps::dump;
use gramme_core::gossip::Name;

use gramme_core::limits::{AUDIT_MS, RECLAIM_MS, RECLAIM_QUIET_ROUNDS};
use gramme_core::paxos::Decree;
use gramme_core::{Key, Layout, LayoutHash};
use gramme_node::rows::{self, KIND_CLUSTER, decode_gossip};
use std::cell::{Cell, RefCell};
use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;
use std::sync::Arc;

/// The phases of one run of a plan, and their shared state.
pub struct Simulation<'a> {
    plan: &'a Plan,
    /// The region whose layouts and disks are examined.
    region: usize,
    world: Rc<World>,
    cluster: Cluster,
    keys: Rc<Vec<Key>>,
    history: Rc<RefCell<History>>,
    working: Rc<Cell<usize>>,
    layouts: RefCell<BTreeMap<Decree, BTreeSet<LayoutHash>>>,
    redis: Option<Phases<'a>>,
    cache: Rc<RefCell<CacheHistory>>,
    mirrors: workload::feed::Mirrors,
}

impl<'a> Simulation<'a> {
    /// Prepares the run of a plan in a new world.
    pub fn new(world: Rc<World>, plan: &'a Plan) -> Simulation<'a> {
        let keys = workload::keys(&plan.knobs)
            .into_iter()
            .map(|(bucket, key)| Key::new(bucket, key.as_bytes()).expect("the workload's keys are valid"))
            .chain((plan.knobs.fields_clients > 0).then(hash))
            .chain((plan.knobs.counter_clients > 0).then(counter_key))
            .chain((plan.knobs.queue_clients > 0).then(queue_key))
            .collect();
        let cluster = Cluster::new(world.clone(), &plan.cluster_options());
        let history = Rc::default();
        let (working, layouts) = (Rc::default(), RefCell::default());
        plan.knobs.cache.iter().for_each(|cache| cache.apply(&cluster));
        let redis = Phases::new(plan, &cluster);
        Simulation {
            plan,
            region: 0,
            world,
            cluster,
            keys: Rc::new(keys),
            history,
            working,
            layouts,
            redis,
            cache: Rc::default(),
            mirrors: plan
                .knobs
                .feed
                .iter()
                .flat_map(|feed| workload::feed::mirrors(feed, plan.knobs.partitions))
                .collect(),
        }
    }

    /// Runs all phases; returns `None` if an error ended the run.
    pub fn run(&self) -> Option<(Evidence, Facts)> {
        let hosts = 0..self.plan.knobs.machines();
        if self.plan.knobs.buffered || hosts.clone().any(|host| self.has_unreliable_disk(host)) {
            hosts.for_each(|host| {
                self.world.with_disk(host, |disk| disk.witness = Some(Default::default()));
            });
        }
        self.work();
        self.redis.iter().for_each(Phases::after_work);
        let tombstones = self.dumps().iter().map(Dump::tombstones).sum();
        let mut facts = Facts { worked_until: self.world.now(), tombstones, ..Facts::default() };
        self.heal();
        let healed_ms = self.now_ms();
        self.advance(self.now_ms() + self.plan.knobs.linger_ms);
        if self.plan.knobs.regions.is_some() {
            let finished = self.finish_regions(facts);
            return self.world.fatal_error().is_none().then_some(finished);
        }
        let mut unread = Vec::new();
        match self.plan.knobs.healer {
            Healer::Exchange => facts.converged_ms = self.converge(),
            Healer::Reads => {
                self.await_ring();
                // Read one extra time, because a read does not repair a large collection that its node has just seen change.
                if self.plan.knobs.fields_clients > 0 {
                    self.asker().read_all();
                    self.advance(self.now_ms() + SETTLE_MS);
                }
                unread = self.asker().read_all();
                self.advance(self.now_ms() + SETTLE_MS);
                self.await_late_hints();
            }
        }
        let (dumps, claims) = (self.dumps(), self.claims());
        let asker = self.asker();
        if self.plan.knobs.healer == Healer::Exchange {
            self.history.borrow_mut().converged_at = self.world.now();
            unread = self.read_settled();
            // A read whose request was lost in a fault still repairs what it has found, at its deadline.
            self.advance(healed_ms + self.plan.knobs.stretched_ms(self.plan.knobs.request_ms));
            // Read everything twice, and count only the repairs of the second pass. The first pass may legitimately repair a key once: a
            // home that lost its copy may lack a tombstone that the others still have, or a disk may have lost a row silently.
            asker.read_all();
            self.advance(self.now_ms() + POLL_MS);
            let repairs = self.counted("read_repair");
            asker.read_all();
            // Count repairs only if no expired value can still be waiting for its tombstone. A tombstone that a node writes after the first
            // pass would cause a repair too.
            if claims.buried || !claims.buries {
                facts.needless_repairs = self.counted("read_repair") - repairs;
            }
        }
        facts.wrong_mirrors = self.wrong_mirrors();
        facts.counts = self.world.log.borrow().counts().clone();
        facts.wrong_sizes = self.wrong_sizes(&asker);
        // Stored Merkle trees do not reflect rows that were damaged or lost silently after the trees were built.
        let has_reliable_disks = !(0..self.plan.knobs.machines()).any(|host| self.has_unreliable_disk(host));
        if self.plan.knobs.audit_ms < SHORT_AUDIT_MS && has_reliable_disks {
            facts.wrong_trees = asker.verify_trees();
        }
        let settings = asker.settings();
        let listed = asker.list_all();
        let mut history = std::mem::take(&mut *self.history.borrow_mut());
        // At its memory cap, a stream would deliver only some of its entries to the last read.
        self.world.hosts.borrow_mut().iter_mut().for_each(|host| host.memory.limit_bytes = None);
        if self.plan.knobs.cache.is_some() {
            self.advance(self.now_ms() + SETTLE_MS);
        }
        history.redis = self
            .redis
            .as_ref()
            .map(|redis| redis.finish(asker.hosts.clone(), std::slice::from_ref(&asker.layout)));
        history.cache = self.cache.take();
        let evidence = Evidence {
            unread,
            settings,
            listed,
            keys_with_ttl: self.keys_with_ttl(&history, &dumps),
            lost_writes: self.lost_writes(&history),
            vanished: self.vanished_keys(),
            forgotten_by: self.forgotten_by(&history),
            last_writer_wins: BTreeSet::from([LWW.to_string()]),
            ring: RingHistory {
                first: self.first_layout().clone(),
                by_decree: self.layouts.take(),
                lost: self.lost().into_iter().map(node_id).collect(),
                changes_n: self.plan.faults.iter().any(|timed| timed.fault.changes_n()),
            },
            ..Evidence::new(asker.layout.clone(), history, dumps, claims)
        };
        self.world.fatal_error().is_none().then_some((evidence, facts))
    }

    fn work(&self) {
        (0..self.plan.knobs.machines()).for_each(|host| self.cluster.start(host));
        self.advance(CONNECT_MS);
        self.spawn_settings();
        self.spawn_region_settings();
        self.spawn_all(workload::active_active::clients(self.plan, &self.cluster, &self.history));
        self.spawn_clients();
        self.spawn_feed_clients();
        for timed in &self.plan.faults {
            self.advance(timed.at_ms);
            self.cluster.inject(timed.fault);
        }
        self.advance(self.plan.knobs.length_ms);
        while (self.working.get() > 0 || self.cluster.has_admin_commands())
            && self.world.fatal_error().is_none()
            && self.now_ms() < WORK_TIMEOUT_MS
        {
            self.advance(self.now_ms() + 100);
        }
    }

    fn heal(&self) {
        self.cluster.heal(&self.lost());
        self.advance(self.now_ms() + HEAL_MS);
        // Heals once more, after the supervisor has restarted every process that the last faults broke.
        self.cluster.heal(&self.lost());
    }

    /// Returns the hosts that were declared lost, alone or with their region.
    fn lost(&self) -> BTreeSet<usize> {
        let (options, mut lost) = (&self.plan.knobs, BTreeSet::new());
        for region in (0..options.region_count()).map(|region| self.for_region(region)) {
            let dumps: Vec<Dump> = region.hosts().map(|host| dump(&self.world, host)).collect();
            let chain = ring::newest(region.first_layout(), &dumps);
            lost.extend(ring::lost(&chain).into_iter().filter_map(host_of));
            lost.extend(
                (0..options.machines())
                    .filter(|&host| regions::is_removed(chain.head().1, options.region_of(host))),
            );
        }
        lost
    }

    fn hosts(&self) -> impl Iterator<Item = usize> {
        (self.region..self.plan.knobs.machines()).step_by(self.plan.knobs.region_count())
    }

    fn first_layout(&self) -> &Arc<Layout> {
        self.cluster.first_layout(self.region)
    }

    /// Returns the newest layout that any node knows.
    fn layout(&self) -> Arc<Layout> {
        ring::newest(self.first_layout(), &self.dumps()).head().1.clone()
    }

    fn asker(&self) -> FinalReader<'_> {
        let layout = self.layout();
        let hosts = layout.members().iter().filter_map(|member| host_of(member.id)).collect();
        FinalReader { cluster: &self.cluster, layout, hosts, options: &self.plan.knobs, keys: &self.keys }
    }

    /// Waits, with no clients running, until the nodes have finished every committed ring change.
    fn await_ring(&self) {
        let until = self.now_ms() + CONVERGE_MS;
        let is_changing = || !ring::differences(self.first_layout(), &self.dumps()).is_empty();
        while self.plan.knobs.spares > 0 && self.runs_before(until) && is_changing() {
            self.advance(self.now_ms() + POLL_MS);
        }
    }

    /// Records every layout that any node knows, by number.
    fn record_layouts(&self) {
        if self.plan.knobs.spares == 0 || self.plan.knobs.regions.is_some() {
            return;
        }
        let mut by_decree = self.layouts.borrow_mut();
        let from = rows::node_row(KIND_CLUSTER, &[]);
        for host in 0..self.plan.knobs.machines() {
            self.world.with_disk(host, |disk| {
                let rows = disk.rows().range(from.clone()..).take_while(|(row, _)| row.starts_with(&from));
                for (name, _) in rows.filter_map(|(_, value)| decode_gossip(value).ok()) {
                    // The rows of layouts come first.
                    let Name::Layout(decree, hash) = name else { break };
                    by_decree.entry(decree).or_default().insert(hash);
                }
            });
        }
    }

    /// Waits until no hint is left. A long-delayed frame may still deliver a hint, which its fallback then hands off.
    fn await_late_hints(&self) {
        let until = self.now_ms() + SETTLE_MS;
        let has_hints = || self.dumps().iter().any(|dump| !dump.hints.is_empty());
        while self.runs_before(until) && has_hints() {
            self.advance(self.now_ms() + POLL_MS);
        }
    }

    /// Runs without client requests until all homes have the same data, or the time for that has passed. Returns how long it took. If the
    /// homes still differ at the end, the checkers report it.
    fn converge(&self) -> Option<u64> {
        let began = self.now_ms();
        let first = self.first_layout();
        while self.runs_before(began + CONVERGE_MS + QUIET_FRONTIER_MS) {
            let hosts = 0..self.plan.knobs.machines();
            let idle = hosts
                .into_iter()
                .all(|host| self.cluster.is_away(host) || self.world.with_disk(host, |disk| disk.is_idle()));
            let dumps = self.dumps();
            if idle
                && ring::differences(first, &dumps).is_empty()
                && convergence::differences(ring::newest(first, &dumps).head().1, &dumps, self.claims())
                    .is_empty()
            {
                return Some(self.now_ms() - began);
            }
            let step = if self.now_ms() < began + SOON_MS { POLL_MS } else { LATE_POLL_MS };
            self.advance(self.now_ms() + step);
        }
        None
    }

    /// Reads every key once, as a client does, at one of the nodes. Returns the keys that could not be read.
    fn read_settled(&self) -> Vec<(Key, String)> {
        let mut unread = Vec::new();
        for key in 0..self.keys.len() {
            // A single attempt may fail because a frame is late.
            if !(0..READ_ATTEMPTS).any(|attempt| self.read_as_client(key, attempt)) {
                unread.push((self.keys[key].clone(), "no node answered".to_string()));
            }
        }
        unread
    }

    fn read_as_client(&self, key: usize, attempt: usize) -> bool {
        let (cluster, keys, history) = (self.cluster.clone(), self.keys.clone(), self.history.clone());
        let mut reader = Client::new(self.plan.knobs.clients, cluster, keys, history);
        let hosts = self.asker().hosts;
        let host = hosts[(key + attempt + self.plan.seed as usize % hosts.len()) % hosts.len()];
        let read = async move { reader.get(host, key, None, 0, None).await };
        self.world.run_for(READ_MS * 1_000_000, read).flatten().is_some()
    }

    fn dumps(&self) -> Vec<Dump> {
        let hosts = self.hosts().filter(|&host| !self.cluster.is_away(host));
        let dumps: Vec<Dump> = hosts.map(|host| dump(&self.world, host)).collect();
        let first = self.first_layout();
        let chain = ring::newest(first, &dumps);
        let was_lost = |dump: &Dump| host_of(dump.node).is_some_and(|host| self.cluster.was_lost(host));
        let is_stranger = |dump: &Dump| ring::is_stranger(&chain, first, dump, &dumps, was_lost(dump));
        let strange: Vec<bool> = dumps.iter().map(is_stranger).collect();
        dumps.into_iter().zip(strange).filter(|(_, strange)| !strange).map(|(dump, _)| dump).collect()
    }

    /// Describes where the bucket sizes in memory differ from the rows on disk. Allows time for scans and writes that are in progress.
    fn wrong_sizes(&self, asker: &FinalReader<'_>) -> Vec<String> {
        let differences = |&host: &usize| {
            let (shards, dump) = (self.cluster.nodes(host), dump(&self.world, host));
            sizes::differences(&asker.layout, host, &shards, &dump, self.has_unreliable_disk(host))
        };
        let loses_rows = |host: usize| {
            self.plan.faults.iter().any(|timed| match timed.fault {
                Fault::SilentLoss { host: affected } | Fault::Lies { host: affected, .. } => affected == host,
                _ => false,
            })
        };
        let deadline_ms = self.now_ms() + RECOUNT_MS;
        loop {
            let hosts = asker.hosts.iter().filter(|&&host| !loses_rows(host));
            let wrong: Vec<String> = hosts.flat_map(differences).collect();
            if wrong.is_empty() || self.now_ms() >= deadline_ms || self.world.fatal_error().is_some() {
                return wrong;
            }
            self.advance(self.now_ms() + POLL_MS);
        }
    }

    fn counted(&self, event: &str) -> u64 {
        self.world.log.borrow().count_of(event)
    }

    /// Runs the world until this time, and lets the supervisor restart processes meanwhile.
    fn advance(&self, until_ms: u64) {
        while self.runs_before(until_ms) {
            let next = (self.now_ms() + SUPERVISE_MS).min(until_ms);
            self.world.run_until(next * 1_000_000);
            self.cluster.supervise();
            self.record_layouts();
        }
    }

    /// An error stops the clock, so a loop that waited only for the time would never end.
    fn runs_before(&self, until_ms: u64) -> bool {
        self.now_ms() < until_ms && self.world.fatal_error().is_none()
    }

    fn now_ms(&self) -> u64 {
        self.world.now() / 1_000_000
    }
}

/// What the harness knows of a run beyond the evidence.
#[derive(Clone, Debug, Default)]
pub struct Facts {
    /// When the clients and the faults had finished, in nanoseconds.
    pub worked_until: u64,
    /// How long the cluster then took to converge by itself, in milliseconds.
    pub converged_ms: Option<u64>,
    /// The number of repairs that were caused by reads of keys on which all homes agreed.
    pub needless_repairs: u64,
    /// A description of each stored Merkle tree that differs from its home's rows.
    pub wrong_trees: Vec<String>,
    /// A description of each partition whose bucket sizes differ from its home's rows.
    pub wrong_sizes: Vec<String>,
    /// How the consumer of the change feeds differs from the buckets.
    pub wrong_mirrors: Vec<String>,
    /// How often each event had happened by the end of the final reads.
    pub counts: BTreeMap<&'static str, u64>,
    /// The number of keys for which a disk held nothing but tombstones when the faults ended, over all disks.
    pub tombstones: usize,
    /// In a run with regions, the violations in all of them.
    pub region_violations: Option<Vec<Violation>>,
}

/// With audits at least this frequent, the harness also checks the Merkle trees at the end.
const SHORT_AUDIT_MS: u64 = 10_000;
/// A wall clock counts as correct if it is off by at most this much.
pub(crate) const RIGHT_CLOCK_MS: u64 = 1_000;
/// The time from the start of a run until all nodes are connected.
const CONNECT_MS: u64 = 300;
/// The time between two checks by the supervisor.
const SUPERVISE_MS: u64 = 100;
/// The time of the run at which the harness stops waiting for clients. Even the slowest client has finished by then.
const WORK_TIMEOUT_MS: u64 = 60_000;
/// The time from the end of the faults until all nodes are connected and trust each other again. A host may notice a broken connection four
/// seconds after its link was restored.
const HEAL_MS: u64 = 6_000;
/// The time within which the idle cluster must converge. It is enough for hinted handoff, anti-entropy and refills, and for one audit,
/// which finds differences that have no dot.
const CONVERGE_MS: u64 = AUDIT_MS + 120_000;
/// How long the frontier of an idle partition may lag: two of its rare reclaim passes. Until then, an audit cannot even out a tombstone
/// that only some homes have reclaimed.
const QUIET_FRONTIER_MS: u64 = 2 * RECLAIM_QUIET_ROUNDS as u64 * RECLAIM_MS * 5 / 4;
/// Most clusters have converged by this time; later the harness checks less often.
const SOON_MS: u64 = 30_000;
/// The time between two checks after [`SOON_MS`].
const LATE_POLL_MS: u64 = 10_000;
/// The time between two checks of whether the cluster has converged.
const POLL_MS: u64 = 1_000;
/// The time within which a converged cluster answers a read.
const READ_MS: u64 = 4_000;
/// The time within which a home has counted its buckets. A scan that has failed is retried after 30 seconds.
const RECOUNT_MS: u64 = 40_000;
const READ_ATTEMPTS: usize = 4;
/// The time from the last read until its repairs are durable and bucket settings have spread.
const SETTLE_MS: u64 = 6_000;

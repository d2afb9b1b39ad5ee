//! Real nodes on simulated hosts. The cluster starts the nodes, restarts them as a supervisor would, delivers client calls, and injects
//! faults.
//!
//! It also stands in for the server that surrounds a node in production. When two hosts connect, each reports which store id it remembers
//! for the other. A process whose store is broken is restarted. The production code ([`gramme_node::data_state`]) decides whether a
//! directory is complete.

mod calls;
mod faults;
mod strict;

use crate::check::history::Waited;
use crate::workload::options::{Healer, RunOptions};
use crate::world::env::SimEnv;
use crate::world::{Server, World, name, node_id};
use bytes::Bytes;
pub use calls::CallResult;
use gramme_core::gossip::NodeFact;
use gramme_core::region::{LinkState, Region, Regions};
use gramme_core::strict::StrictBuckets;
use gramme_core::{Layout, Member, NodeId, RegionId, StoreId};
use gramme_node::data_state::{DataState, Directory, Hearsay, KnownStores};
use gramme_node::request::Response;
use gramme_node::{Env, Event, Fact, Node, Options, Ring};
use std::cell::{Cell, RefCell};
use std::collections::{BTreeMap, BTreeSet};
use std::rc::{Rc, Weak};
use std::sync::Arc;
pub use strict::{STRICT_BUCKET, strict_founders};

/// The simulated cluster. Clones share its state.
#[derive(Clone)]
pub struct Cluster(Rc<Inner>);

struct Inner {
    world: Rc<World>,
    /// The first layout of each region.
    layouts: Vec<Arc<Layout>>,
    options: RunOptions,
    hosts: RefCell<Vec<Machine>>,
    /// Each process exit: the host and the time.
    exits: RefCell<Vec<(usize, u64)>>,
    /// The number of admin commands in progress.
    admin_commands: Rc<Cell<usize>>,
    /// The record whose row, or one of whose elements, has rotted last.
    last_rotten: RefCell<Option<Bytes>>,
}

/// The state of one host, as its supervisor knows it.
struct Machine {
    nodes: Vec<Option<Node>>,
    directory: Directory,
    /// How many data directories the host has had.
    directories: u64,
    /// Whether the data directory was wiped.
    wiped: bool,
    /// Whether the process cannot continue, so that the supervisor must restart it.
    needs_restart: bool,
    /// Whether the process is finishing its requests before it exits.
    draining: bool,
    /// Whether the supervisor leaves the host down when its process exits.
    stays_down: bool,
    /// The last copy of the host's disk and data directory, if there is one.
    copy: Option<(BTreeMap<Bytes, Bytes>, Directory)>,
    /// Whether the disk was replaced by an earlier copy.
    restored: bool,
    /// Whether the host was destroyed and has not come back.
    destroyed: bool,
    /// The strict buckets that the node has noted outside its data directory.
    remembered: StrictBuckets,
}

/// A callback that gets how long a call waited in the sockets of a frozen host, and the node's response.
pub type OnResponse = Box<dyn FnOnce(Waited, &Response)>;

impl Cluster {
    /// Returns a cluster whose hosts are all down.
    pub fn new(world: Rc<World>, options: &RunOptions) -> Cluster {
        let layouts: Vec<_> = (0..options.region_count())
            .map(|region| Arc::new(strict::found(&world, options, region)))
            .collect();
        world.net.borrow_mut().regions = options.region_count();
        world.links.borrow_mut().bytes_per_s = options.regions.map_or(0, |regions| regions.link_bytes_per_s);
        let hosts = (0..options.machines())
            .map(|host| Machine {
                nodes: vec![None; options.shards],
                directory: first_directory(host, &layouts[options.region_of(host)], options),
                directories: 1,
                wiped: false,
                needs_restart: false,
                draining: false,
                stays_down: false,
                copy: None,
                restored: false,
                destroyed: false,
                remembered: StrictBuckets::default(),
            })
            .collect();
        for host in 0..options.machines() {
            world.set_clock(host, |clock| {
                clock.wall_offset_ms = options.wall_offset_ms.get(host).copied().unwrap_or(0);
                clock.mono_ppm = options.drift_ppm.get(host).copied().unwrap_or(0);
                clock.wall_ppm = 10 * clock.mono_ppm;
            });
        }
        let options = options.clone();
        let inner = Rc::new(Inner {
            world,
            layouts,
            options,
            hosts: RefCell::new(hosts),
            exits: RefCell::default(),
            admin_commands: Rc::default(),
            last_rotten: RefCell::default(),
        });
        let served_by: Weak<Inner> = Rc::downgrade(&inner);
        inner.world.set_server(served_by);
        Cluster(inner)
    }

    pub fn world(&self) -> &Rc<World> {
        &self.0.world
    }

    /// Returns the first layout of a host's region.
    pub fn first_layout(&self, host: usize) -> &Arc<Layout> {
        &self.0.layouts[self.0.options.region_of(host)]
    }

    pub fn options(&self) -> &RunOptions {
        &self.0.options
    }

    /// Returns the shards of a host that are running.
    pub fn nodes(&self, host: usize) -> Vec<Node> {
        self.0.hosts.borrow()[host].nodes.iter().flatten().cloned().collect()
    }

    /// Whether an admin command is still in progress.
    pub fn has_admin_commands(&self) -> bool {
        self.0.admin_commands.get() > 0
    }

    /// Returns the hosts whose processes exited between two true times, in nanoseconds.
    pub fn ended_between(&self, from: u64, to: u64) -> BTreeSet<usize> {
        self.0
            .exits
            .borrow()
            .iter()
            .filter(|(_, at)| (from..=to).contains(at))
            .map(|(host, _)| *host)
            .collect()
    }

    /// Whether a host's directory was wiped.
    pub fn was_wiped(&self, host: usize) -> bool {
        self.0.hosts.borrow()[host].wiped
    }

    /// Whether a host's disk was lost, or replaced by an old copy.
    pub fn was_lost(&self, host: usize) -> bool {
        let replaced = self.0.hosts.borrow()[host].restored;
        self.was_wiped(host) || replaced || self.is_away(host)
    }

    /// Whether a host was destroyed and has not come back.
    pub fn is_away(&self, host: usize) -> bool {
        self.0.hosts.borrow()[host].destroyed
    }

    /// Starts a host that is down.
    pub fn start(&self, host: usize) {
        let world = &self.0.world;
        self.0.hosts.borrow_mut()[host].stays_down = false;
        if world.boot_of(host).is_some() || self.is_away(host) {
            return;
        }
        let boot = world.start(host);
        let (store, directory) = {
            let mut hosts = self.0.hosts.borrow_mut();
            (hosts[host].needs_restart, hosts[host].draining) = (false, false);
            let directory = read_back(&hosts[host].directory, &self.0.all_nodes());
            hosts[host].directory = directory;
            (hosts[host].directory.store(), hosts[host].directory.state())
        };
        for shard in 0..self.0.options.shards {
            let env = SimEnv::new(world.clone(), host, boot, shard);
            let strict = strict::limits(&self.0.options);
            let options = Options {
                id: node_id(host),
                fact: self.fact(host),
                layout: self.first_layout(host).clone(),
                shard,
                shards: self.0.options.shards,
                store,
                directory,
                is_copy: false,
                remembered: self.0.hosts.borrow()[host].remembered.clone(),
                cache_bytes: self.0.options.cache_bytes,
                hint_bytes_max: HINT_BYTES_MAX,
                timeouts: gramme_node::Timeouts::times(self.0.options.timeout_factor),
                upkeep: gramme_node::Upkeep {
                    expiry_after_ms: self.0.options.expiry_after_ms,
                    expiry_early_ms: self.0.options.expiry_after_ms / 2,
                    audit_ms: self.0.options.audit_ms,
                    scrub_ms: self.0.options.scrub_ms,
                    region_audit_ms: match self.0.options.regions {
                        Some(regions) if regions.is_audit_daily => gramme_core::limits::REGION_AUDIT_MS,
                        _ => REGION_AUDIT_MS,
                    },
                    region_bytes_per_s: 0,
                    view_bytes_max: (self.0.options.redis.as_ref())
                        .and_then(|redis| redis.snapshots)
                        .map_or(usize::MAX, |snapshots| snapshots.view_bytes_max),
                    page_records_max: self
                        .0
                        .options
                        .flush
                        .map(|flush| flush.page_records_max)
                        .or(strict.map(|strict| strict.page_rows_max))
                        .or(self.0.options.feed.as_ref().map(|feed| feed.page_records_max))
                        .unwrap_or(usize::MAX),
                    // Regions and feeds read the log of recent writes too, and have scenarios of their own for its end.
                    recent_dots_max: match self.0.options.has_short_journals
                        && self.0.options.feed.is_none()
                        && self.0.options.regions.is_none()
                    {
                        true => 16,
                        false => gramme_core::limits::RECENT_DOTS_MAX,
                    },
                    tree_journal_bytes_max: self.0.options.has_short_journals.then_some(2000),
                    strict_log_bytes: strict
                        .map_or(gramme_node::Upkeep::default().strict_log_bytes, |strict| strict.log_bytes),
                    strict_session_ms: strict
                        .map_or(gramme_node::Upkeep::default().strict_session_ms, |strict| strict.session_ms),
                    strict_rebalance_ms: REBALANCE_MS,
                },
                exchange: self.0.options.healer == Healer::Exchange,
                mixes_paths: !self.0.options.usual_paths,
                is_eventual: !self.0.options.is_safe,
                large_from_keys: self.0.options.large_from_keys.unwrap_or(gramme_core::limits::BULK_FROM),
            };
            let cluster = self.clone();
            world.spawn(env.owner(), "shard", async move {
                match Node::open(Env::new(env), options).await {
                    Ok(node) => {
                        cluster.opened(host, shard, node.clone());
                        node.run().await;
                    }
                    Err(_) => cluster.0.hosts.borrow_mut()[host].needs_restart = true,
                }
            });
        }
    }

    /// Records that a shard has opened its store. Once all shards of a host have done so, the host accepts connections.
    fn opened(&self, host: usize, shard: usize, node: Node) {
        let all = {
            let nodes = &mut self.0.hosts.borrow_mut()[host].nodes;
            nodes[shard] = Some(node);
            nodes.iter().all(Option::is_some)
        };
        if all {
            self.0.world.listen(host);
        }
    }

    /// Stops a host's process. With `silently`, the host loses power, so its peers notice only that it is silent.
    pub fn stop(&self, host: usize, silently: bool) {
        let nodes = {
            let mut hosts = self.0.hosts.borrow_mut();
            std::mem::replace(&mut hosts[host].nodes, vec![None; self.0.options.shards])
        };
        if self.0.world.boot_of(host).is_some() {
            self.0.exits.borrow_mut().push((host, self.0.world.now()));
        }
        self.0.world.crash(host, silently);
        if silently && self.0.world.with_disk(host, |disk| disk.lose_power()) {
            ["lied", "fault: lie"].into_iter().for_each(|event| self.0.world.log.borrow_mut().count(event));
        }
        drop(nodes);
    }

    /// Restarts the processes that cannot continue, and records which hosts have finished their refill.
    pub fn supervise(&self) {
        for host in 0..self.0.options.machines() {
            let needs_restart = self.0.hosts.borrow()[host].needs_restart || self.0.world.is_broken(host);
            if needs_restart && !self.0.world.is_frozen(host) {
                self.stop(host, false);
                if !self.0.hosts.borrow()[host].stays_down {
                    self.start(host);
                }
            }
            self.poll_refill(host);
        }
    }

    /// Reports to a host's data directory which shards have finished their refill.
    fn poll_refill(&self, host: usize) {
        if self.0.hosts.borrow()[host].directory.state() != DataState::Refilling {
            return;
        }
        for shard in 0..self.0.options.shards {
            let node = self.0.hosts.borrow()[host].nodes[shard].clone();
            let is_refilled = |node: Node| {
                let status = node.status();
                status.directory == DataState::Refilling && status.refilling.is_empty()
            };
            let is_refilled = node.is_some_and(is_refilled);
            let shards = self.0.options.shards;
            if is_refilled && self.0.hosts.borrow_mut()[host].directory.mark_shard_refilled(shard, shards) {
                self.0.world.log.borrow_mut().count("whole again");
                self.0.notify_state(host);
            }
        }
    }

    fn fact(&self, host: usize) -> NodeFact {
        let member = member(host, &self.0.options);
        NodeFact {
            name: member.name,
            address: member.address,
            http: member.http,
            zone: member.zone,
            ..NodeFact::default()
        }
    }
}

impl Inner {
    fn all_nodes(&self) -> Vec<NodeId> {
        (0..self.options.machines()).map(node_id).collect()
    }

    /// Notifies a host's shards of the state of its directory.
    fn notify_state(&self, host: usize) {
        let state = self.hosts.borrow()[host].directory.state();
        if let Some(boot) = self.world.boot_of(host) {
            for shard in 0..self.options.shards {
                self.world.deliver(host, boot, shard, Event::Fact(Fact::Directory(state)));
            }
        }
    }

    /// Changes a host's data directory, and notifies the shards if its state has changed.
    fn change(&self, host: usize, change: impl FnOnce(&mut Directory)) {
        let before = self.hosts.borrow()[host].directory.state();
        change(&mut self.hosts.borrow_mut()[host].directory);
        if self.hosts.borrow()[host].directory.state() != before {
            self.notify_state(host);
        }
    }
}

impl Server for Inner {
    fn on_connect(&self, host: usize, peer: usize) {
        let remembered = {
            let mut hosts = self.hosts.borrow_mut();
            let shown = hosts[host].directory.store();
            let (known, remembered) = hosts[peer].directory.meet(node_id(host), shown);
            hosts[peer].directory.remember(node_id(host), known);
            remembered
        };
        self.change(host, |directory| _ = directory.on_peer_report(node_id(peer), remembered));
    }

    /// Passes an empty `Hearsay`: it describes members that never started, and the simulator starts every host.
    fn on_ring_change(&self, host: usize, ring: &Ring) {
        if strict::limits(&self.options).is_some_and(|strict| strict.is_remembered) && !ring.strict.is_empty()
        {
            self.hosts.borrow_mut()[host].remembered = ring.strict.clone();
        }
        let others = others(host, &ring.newest);
        self.change(host, |directory| _ = directory.set_members(others, Hearsay::default()));
    }
}

/// Returns the layout in the cluster file of a region.
pub fn first_layout(options: &RunOptions, region: usize) -> Layout {
    let hosts = (0..options.hosts).filter(|&host| options.region_of(host) == region);
    let first =
        Layout::first(hosts.map(|host| member(host, options)).collect(), options.n, options.partitions);
    let is_linked = |other: &usize| {
        *other != region && options.regions.is_some_and(|regions| regions.are_linked || *other == 0)
    };
    let link = |regions: Regions, other: usize| {
        let (id, addresses) = (RegionId(node_id(other).0), vec![member(other, options).address]);
        regions.with(
            &region_name(region),
            Region { id, name: region_name(other), state: LinkState::Linked, addresses },
        )
    };
    let regions = (0..options.region_count()).filter(is_linked).try_fold(Regions::default(), link);
    first.expect("generated options give a valid layout").with_regions(regions.expect("a few regions"))
}

pub fn region_name(region: usize) -> String {
    format!("r{region}")
}

fn others(host: usize, layout: &Layout) -> BTreeSet<NodeId> {
    layout.members().iter().map(|member| member.id).filter(|&id| id != node_id(host)).collect()
}

/// Returns the id of a host's data directory; `number` counts the directories that the host had before.
fn store_of(host: usize, number: u64, options: &RunOptions) -> StoreId {
    StoreId(number * options.machines() as u64 + host as u64 + 1)
}

/// Returns a host's initial data directory: either one that already knows its peers, or a new one.
fn first_directory(host: usize, layout: &Layout, options: &RunOptions) -> Directory {
    let store = |host| store_of(host, 0, options);
    let others = others(host, layout);
    if options.begin_unproven {
        return Directory::new(store(host), DataState::Unverified, Vec::new(), BTreeMap::new(), others);
    }
    let peers = (0..options.machines()).filter(|&peer| peer != host);
    let peers = peers.map(|peer| (node_id(peer), KnownStores { first: store(peer), other: None })).collect();
    Directory::new(store(host), DataState::Complete, Vec::new(), peers, others)
}

/// Returns the data directory as a restarted process reads it from the disk.
fn read_back(before: &Directory, nodes: &[NodeId]) -> Directory {
    let peers = nodes.iter().filter_map(|&node| Some((node, before.stores_of(node)?))).collect();
    let others = before.others().clone();
    Directory::new(before.store(), before.state(), before.former_stores().to_vec(), peers, others)
}

fn member(host: usize, options: &RunOptions) -> Member {
    Member {
        id: node_id(host),
        name: name(host),
        address: format!("{}:7402", name(host)),
        http: format!("{}:7400", name(host)),
        zone: format!("z{}", host / options.region_count() % options.zones.max(1)),
        weight: 1,
    }
}

/// The maximum size of one shard's hints, in bytes. No run reaches it.
const HINT_BYTES_MAX: u64 = 1 << 30;
const REBALANCE_MS: u64 = 2_000;
/// The time in which regions audit each other. It is long enough that most runs converge without an audit.
const REGION_AUDIT_MS: u64 = 80_000;

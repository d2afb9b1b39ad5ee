//! Measures how costs grow with the cluster. Each cluster is first idle, then serves the same load per node, and then takes in one more
//! node under that load. At the end, every acknowledged write is read back.
//!
//! The nodes have one shard each and are in three zones, with N=3 and as many partitions as `gramme cluster init --cores 1` would pick.

mod load;
pub mod report;

use crate::harness::cluster::Cluster;
use crate::workload::options::{HOUR_MS, Healer, RunOptions};
use crate::world::executor::Owner;
use crate::world::log::Trace;
use crate::world::name;
use crate::world::net::NetProfile;
use crate::world::timer::Sleep;
use crate::world::traffic::Traffic;
use gramme_core::layout::size::partitions_for;
use gramme_core::limits::AUDIT_MS;
use gramme_core::paxos::Decree;
use gramme_node::request::{AdminRequest, Call, ChangeRequest, Request, Response, RingStatus};
use load::Load;
use std::cell::RefCell;
use std::rc::Rc;

/// The results for one size of cluster.
#[derive(Clone, Debug)]
pub struct Point {
    pub nodes: usize,
    pub partitions: usize,
    /// What all nodes sent in [`WINDOW_S`] seconds without requests.
    pub idle: Traffic,
    /// What they sent in the same time under load.
    pub loaded: Traffic,
    /// The requests of clients in that time.
    pub requests: u64,
    /// The seconds from the commit of a join until every member knew the new layout.
    pub spread_s: f64,
    /// The seconds from the commit until every member read from the new layout.
    pub finished_s: f64,
    /// The acknowledged writes of the whole run, and how many of them the final reads missed.
    pub acknowledged: usize,
    pub lost: usize,
}

impl Point {
    pub fn messages_per_request(&self) -> f64 {
        self.loaded.request_messages as f64 / self.requests as f64
    }

    /// Converts a total of one window into a rate per node and second.
    pub fn rate(&self, total: u64) -> f64 {
        total as f64 / (self.nodes as u64 * WINDOW_S) as f64
    }

    pub fn idle_bytes(&self) -> f64 {
        self.rate(self.idle.background_bytes())
    }

    pub fn loaded_bytes(&self) -> f64 {
        self.rate(self.loaded.background_bytes())
    }
}

/// A name, and a cost that should not grow with the cluster.
type Cost = (&'static str, fn(&Point) -> f64);

const COSTS: [Cost; 3] = [
    ("messages per request", Point::messages_per_request),
    ("background bytes per node, idle", Point::idle_bytes),
    ("background bytes per node, under load", Point::loaded_bytes),
];

/// Describes each result that is out of bounds. The first point is the baseline.
pub fn misses(points: &[Point]) -> Vec<String> {
    let mut misses = Vec::new();
    for point in points {
        let mut miss = |text: String| misses.push(format!("{} nodes: {text}", point.nodes));
        for (name, cost) in COSTS {
            let growth = cost(point) / cost(&points[0]);
            if growth > GROWTH_MAX {
                miss(format!("{name}: {growth:.2} times the baseline, at most {GROWTH_MAX} is allowed"));
            }
        }
        if point.spread_s > SPREAD_S_MAX {
            miss(format!(
                "a join took {:.1} s to reach all nodes, at most {SPREAD_S_MAX} are allowed",
                point.spread_s
            ));
        }
        if point.lost > 0 {
            miss(format!("{} acknowledged writes were lost", point.lost));
        }
    }
    misses
}

/// Measures a cluster of this size.
pub fn measure(seed: u64, nodes: usize) -> Result<Point, String> {
    let options = options(nodes);
    let world = options.new_world(seed, seed, Trace::Off);
    let point = run(seed, &Cluster::new(world.clone(), &options), nodes);
    let error = world.fatal_error();
    world.end();
    error.map_or(point, |error| Err(format!("{}: {}", error.rule, error.text)))
}

pub(super) fn options(nodes: usize) -> RunOptions {
    let mut options = RunOptions::draw(0);
    (options.hosts, options.spares, options.zones, options.n, options.shards) = (nodes, 1, 3, 3, 1);
    options.partitions = partitions_for(nodes as u64, 1, 3) as usize;
    (options.begin_unproven, options.expiry_after_ms, options.cache_bytes) = (false, HOUR_MS, 1 << 20);
    (options.wall_offset_ms, options.drift_ppm) = (Vec::new(), Vec::new());
    (options.healer, options.audit_ms, options.request_ms) = (Healer::Exchange, AUDIT_MS, REQUEST_MS);
    options.net = NetProfile { base_us: 200, jitter_us: 100, straggler_permille: 0, closes_in_order: false };
    options.has_short_journals = false;
    (options.disk.sync_us, options.disk.read_waits_permille, options.disk.is_log) = (500, 0, false);
    options
}

fn run(seed: u64, cluster: &Cluster, nodes: usize) -> Result<Point, String> {
    let world = cluster.world();
    let traffic_of = |seconds: u64| {
        world.traffic.take();
        world.run_until(world.now() + seconds * SECOND_NS);
        world.traffic.take()
    };
    (0..nodes).for_each(|host| cluster.start(host));
    traffic_of(SETTLE_S);
    let idle = traffic_of(WINDOW_S);
    let load = Load::start(seed, cluster, nodes);
    let loaded = traffic_of(WINDOW_S);
    let requests = load.requests();
    cluster.start(nodes);
    traffic_of(SETTLE_S);
    let (spread_s, finished_s) = join(cluster, nodes)?;
    let (acknowledged, lost) = load.stop_and_verify();
    let partitions = cluster.first_layout(0).partitions();
    Ok(Point { nodes, partitions, idle, loaded, requests, spread_s, finished_s, acknowledged, lost })
}

/// Lets a host join the hosts before it. Returns [`Point::spread_s`] and [`Point::finished_s`].
fn join(cluster: &Cluster, joining: usize) -> Result<(f64, f64), String> {
    let world = cluster.world();
    let ask = |request: Request| run_call(cluster, CHANGE_NS_MAX, 0, request);
    ask(AdminRequest::Stage(ChangeRequest::Join { node: name(joining), weight: None, zone: None }).into());
    let plan = match ask(AdminRequest::Plan.into()) {
        Some(Response::Planned(planned)) => planned.plan,
        other => return Err(format!("the join was not planned: {other:?}")),
    };
    let (began, last) = (world.now(), Decree { lineage: 0, version: plan.last().version() });
    let times: Rc<RefCell<Vec<(u64, u64)>>> = Rc::default();
    for host in 0..=joining {
        let (cluster, times) = (cluster.clone(), times.clone());
        world.spawn(Owner::Harness, "watch the ring", async move {
            let known = wait_for(&cluster, host, |ring| ring.head.0 == last).await;
            let read = wait_for(&cluster, host, |ring| ring.reads.0 == last).await;
            times.borrow_mut().push((known - began, read - began));
        });
    }
    match ask(AdminRequest::Commit(plan.hash()).into()) {
        Some(Response::Committed(_)) => {}
        other => return Err(format!("the join was not committed: {other:?}")),
    }
    while times.borrow().len() <= joining {
        if world.now() > began + CHANGE_NS_MAX {
            return Err(format!("only {} nodes have finished the ring change", times.borrow().len()));
        }
        world.run_until(world.now() + POLL_NS);
    }
    let latest = |time: fn(&(u64, u64)) -> u64| times.borrow().iter().map(time).max().unwrap_or(0) as f64;
    Ok((latest(|time| time.0) / SECOND_NS as f64, latest(|time| time.1) / SECOND_NS as f64))
}

/// Polls a host until its ring has reached a state, and returns the time.
async fn wait_for(cluster: &Cluster, host: usize, is_reached: impl Fn(&RingStatus) -> bool) -> u64 {
    while !matches!(call(cluster, host, AdminRequest::Ring.into()).await, Some(Response::Ring(ring)) if is_reached(&ring))
    {
        Sleep::span(cluster.world().clone(), POLL_NS).await;
    }
    cluster.world().now()
}

pub(super) async fn call(cluster: &Cluster, host: usize, request: Request) -> Option<Response> {
    cluster.call(host, Call::new(REQUEST_MS, request)).await.response()
}

/// Runs the world until a call has ended, but at most for `limit_ns`.
pub(super) fn run_call(cluster: &Cluster, limit_ns: u64, host: usize, request: Request) -> Option<Response> {
    let client = cluster.clone();
    cluster.world().run_for(limit_ns, async move { call(&client, host, request).await })?
}

/// How many times the baseline a cost may be.
const GROWTH_MAX: f64 = 1.5;
const SPREAD_S_MAX: f64 = 10.0;
/// A multiple of the intervals of gossip, anti-entropy and clock polls.
pub const WINDOW_S: u64 = 20;
const SETTLE_S: u64 = 6;
const REQUEST_MS: u64 = 1_000;
const SECOND_NS: u64 = 1_000_000_000;
const POLL_NS: u64 = SECOND_NS / 10;
const CHANGE_NS_MAX: u64 = 120 * SECOND_NS;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_small_cluster_is_measured_and_each_miss_is_named() {
        let point = measure(0, 3).expect("a healthy cluster");
        assert!(point.acknowledged > 100 && point.idle.request_messages == 0, "{point:?}");
        assert!((2.0..6.0).contains(&point.messages_per_request()), "{point:?}");
        assert!(0.0 < point.spread_s && point.spread_s <= point.finished_s, "{point:?}");
        let worse =
            Point { nodes: 6, requests: point.requests / 2, spread_s: 11.0, lost: 1, ..point.clone() };
        let points = [point, worse];
        let misses = misses(&points);
        assert!(misses.len() == 3 && misses.iter().all(|miss| miss.starts_with("6 nodes")), "{misses:?}");
        assert_eq!(report::svg(&points).matches("<polyline").count(), 5);
        assert_eq!(report::as_json(&points)[1]["lost"], 1);
    }
}

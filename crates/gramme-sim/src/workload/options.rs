//! The options of one run. They are generated from the seed, printed with every failure, and saved with every regression.
//!
//! This is swarm testing: each seed has different hosts, limits and kinds of faults, so that no kind of fault hides the effects of another.

use crate::workload::Mix;
use crate::workload::cache::CacheOptions;
use crate::workload::flush::FlushOptions;
use crate::workload::jobs::JobOptions;
use crate::workload::redis::RedisOptions;
use crate::world::disk::DiskProfile;
use crate::world::log::Trace;
use crate::world::net::NetProfile;
use crate::world::rng::Rng;
use crate::world::{World, WorldOptions};
use gramme_core::limits::{AUDIT_MS, N_MAX, SCRUB_MS};
use gramme_node::Timeouts;
use serde::{Deserialize, Serialize};
use std::rc::Rc;

/// The options of one run.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RunOptions {
    /// The number of hosts that are members at the beginning.
    pub hosts: usize,
    /// N, the number of copies of each partition.
    pub n: usize,
    /// Q, the number of partitions of the ring.
    pub partitions: usize,
    /// S, the number of shards of each host.
    pub shards: usize,
    /// The number of zones that the hosts are spread over.
    pub zones: usize,
    /// How long the workload lasts, in simulated milliseconds.
    pub length_ms: u64,
    pub clients: usize,
    /// The number of keys in each bucket.
    pub keys: usize,
    /// The percentage of client steps that use the first key of a bucket.
    pub hot_percent: u32,
    /// The time that a client gives the node for a request, in milliseconds.
    pub request_ms: u64,
    /// The nodes' `server.timeout_factor`. It also stretches `request_ms`.
    #[serde(default = "timeout_factor_usual")]
    pub timeout_factor: u32,
    /// Whether the buckets are safe. Otherwise they are eventual.
    #[serde(default)]
    pub is_safe: bool,
    /// Whether the log of recent writes and the journal of Merkle trees fill up within a run.
    #[serde(default)]
    pub has_short_journals: bool,
    /// How long a client waits for the response to one attempt, in milliseconds.
    pub attempt_ms: u64,
    /// The mean pause between two steps of a client, in milliseconds.
    pub think_ms: u64,
    /// The size of each shard's cache of decoded records, in bytes.
    pub cache_bytes: usize,
    /// The maximum number of siblings in the bucket `own`.
    pub siblings_max: u64,
    /// R for client steps that name none; 0 uses the bucket's setting.
    pub r: u8,
    /// W for client steps that name none; 0 uses the bucket's setting.
    pub w: u8,
    /// The usual latencies of the network.
    pub net: NetProfile,
    /// The usual latencies of the disks.
    pub disk: DiskProfile,
    /// How far wall clocks are off at the start, in milliseconds: one number per host.
    pub wall_offset_ms: Vec<i64>,
    /// How much faster clocks run than true time, in ppm: one number per host.
    pub drift_ppm: Vec<i64>,
    /// Whether the data directories are new, so that each node's peers must first confirm that it has not lost an earlier directory.
    pub begin_unproven: bool,
    /// The kinds of faults that may happen.
    pub classes: Vec<FaultClass>,
    /// How the homes converge after the faults.
    #[serde(default)]
    pub healer: Healer,
    /// Which steps the clients take most.
    #[serde(default)]
    pub mix: Mix,
    /// The time between two audits of a partition with the same home, in milliseconds.
    #[serde(default = "audit_ms_usual")]
    pub audit_ms: u64,
    /// Whether some writes are conditional.
    #[serde(default)]
    pub conditions: bool,
    /// The minimum time between the expiry of a value and its replacement with a tombstone, in milliseconds.
    #[serde(default = "never_buried")]
    pub expiry_after_ms: u64,
    /// Whether some writes are buffered: acknowledged before they are on disk.
    #[serde(default)]
    pub buffered: bool,
    /// The time in which each home scrubs all its rows once, in milliseconds.
    #[serde(default = "scrub_ms_usual")]
    pub scrub_ms: u64,
    /// How much longer the healed cluster runs before it is checked, in milliseconds, so that long-delayed frames still arrive.
    #[serde(default)]
    pub linger_ms: u64,
    /// The number of hosts beyond the first members. Each runs a node that asks to join. Without such hosts the ring
    /// never changes.
    #[serde(default)]
    pub spares: usize,
    /// Whether one member may be destroyed and declared lost.
    #[serde(default)]
    pub loses_node: bool,
    /// Whether a node that was declared lost returns after the faults.
    #[serde(default)]
    pub lost_return: bool,
    /// The number of clients that change the fields of one hash.
    #[serde(default)]
    pub fields_clients: usize,
    /// The type of collection that the `fields_clients` really change: 0 for a hash, 1 for a set, 2 for a sorted set, 3 for a list.
    #[serde(default)]
    pub fields_kind: usize,
    /// Whether the `fields_clients` also delete the whole collection, and remove elements on condition that they are unchanged.
    #[serde(default)]
    pub fields_cleared: bool,
    /// The number of clients that add to one counter and change its time to live.
    #[serde(default)]
    pub counter_clients: usize,
    /// Whether the `counter_clients` deduplicate some additions by request id, and send them twice.
    #[serde(default)]
    pub counter_named: bool,
    /// The number of clients that push to and pop from one queue.
    #[serde(default)]
    pub queue_clients: usize,
    /// Whether the queue is a stream instead of a list.
    #[serde(default)]
    pub queue_is_stream: bool,
    /// Whether a client waits for changes of the keys.
    #[serde(default)]
    pub watches: bool,
    /// The Redis clients, which only scenarios have.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub redis: Option<RedisOptions>,
    /// When the clients of counters and collections stop, if they do before the faults end.
    #[serde(default)]
    pub writes_until_ms: Option<u64>,
    /// The times at which clients that lag skip their overdue steps.
    #[serde(default)]
    pub catch_up_ms: Vec<u64>,
    /// The clients of job queues, which only scenarios have.
    #[serde(default)]
    pub jobs: Option<JobOptions>,
    /// The clients of caches, which only scenarios have.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub cache: Option<CacheOptions>,
    /// The clients that fill and flush buckets, which only scenarios have.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub flush: Option<FlushOptions>,
    /// The consumer of change feeds, which only scenarios have.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub feed: Option<crate::workload::feed::FeedOptions>,
    /// Whether requests take the paths that they would take in production. Otherwise nodes also choose rare paths at random.
    #[serde(default)]
    pub usual_paths: bool,
    /// From how many keys on a transaction is large, if not as in production.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub large_from_keys: Option<usize>,
    /// The regions, which only scenarios have.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub regions: Option<RegionOptions>,
}

/// How the hosts of a run are divided into regions.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct RegionOptions {
    pub count: usize,
    /// Whether all regions are linked from the start. Otherwise the first knows of none, and the others ask it to link them.
    pub are_linked: bool,
    /// Whether a write counts as acknowledged only once another region has confirmed it.
    pub are_writes_confirmed: bool,
    /// Whether the regions audit each other only once a day, as real ones do.
    #[serde(default)]
    pub is_audit_daily: bool,
    /// Whether each region runs Redis commands on the same keys: see [`crate::workload::active_active`].
    #[serde(default)]
    pub is_active_active: bool,
    /// The bandwidth between two regions in each direction, or 0 for no limit.
    #[serde(default)]
    pub link_bytes_per_s: u64,
}

/// How the homes of a key converge after the faults.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum Healer {
    /// Read repair: the harness reads every key once from all its homes.
    #[default]
    Reads,
    /// The nodes themselves, by anti-entropy, refills and handoff; no client reads anything.
    Exchange,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum FaultClass {
    /// A process is killed and started again.
    Crash,
    /// The power of the whole cluster fails.
    PowerLoss,
    /// A network partition, one-way or both ways.
    Cut,
    /// Frames are lost, duplicated or late, or the sender's queue is full.
    Weather,
    /// One host's network or disk is slow.
    Slow,
    /// Syncs fail, a disk is full, or a disk is busy.
    DiskFault,
    ReadError,
    /// One directory is wiped.
    Wipe,
    /// A process is suspended for a while, and then resumes.
    Freeze,
    ClockJump,
    /// Rows of one disk are damaged.
    Rot,
    /// Disks stall, or become read-only.
    Stall,
    /// One row of one disk disappears silently. Gramme guarantees nothing in this case, and it is rarely chosen.
    SilentLoss,
    /// One disk lies about its syncs and loses power. Gramme guarantees nothing in this case, and it is rarely chosen.
    Lies,
}

/// The common kinds of faults.
pub const CLASSES: [FaultClass; 10] = [
    FaultClass::Crash,
    FaultClass::PowerLoss,
    FaultClass::Cut,
    FaultClass::Weather,
    FaultClass::Slow,
    FaultClass::DiskFault,
    FaultClass::ReadError,
    FaultClass::Wipe,
    FaultClass::Freeze,
    FaultClass::ClockJump,
];

impl FaultClass {
    /// Whether this fault makes one disk lose data, so that a write with a single copy may be lost.
    pub fn loses_data(self) -> bool {
        matches!(self, FaultClass::Wipe | FaultClass::Rot | FaultClass::SilentLoss | FaultClass::Lies)
    }
}

impl RunOptions {
    pub fn draw(seed: u64) -> RunOptions {
        let rng = &mut Rng::stream(seed, "knobs", 0);
        let hosts = rng.pick(&[3, 3, 4, 5, 5]);
        let n = rng.pick(&[3, 3, 3, 3, 3, 3, 2, 1]).min(hosts);
        let mut classes: Vec<FaultClass> = CLASSES.into_iter().filter(|_| rng.chance(350)).collect();
        // With N=1, a wiped disk loses data forever, whatever the nodes do.
        if n == 1 {
            classes.retain(|class| *class != FaultClass::Wipe);
        }
        let more = &mut Rng::stream(seed, "more classes", 0);
        let seldom = [
            (FaultClass::Stall, 200),
            (FaultClass::Rot, 250),
            (FaultClass::SilentLoss, 30),
            (FaultClass::Lies, 40),
        ];
        for (class, permille) in seldom {
            if more.chance(permille) && (n > 1 || class == FaultClass::Stall) {
                classes.push(class);
            }
        }
        if classes.is_empty() {
            classes.push(FaultClass::Crash);
        }
        let loses = classes.iter().any(|class| class.loses_data());
        let quorum = n / 2 + 1;
        let own_levels = rng.chance(300);
        let w_min = if loses { 2 } else { 1 };
        let wild_clocks = rng.chance(400);
        let mut options = RunOptions {
            hosts,
            n,
            partitions: rng.pick(&[4, 8, 16]),
            shards: rng.pick(&[1, 1, 2]),
            zones: rng.pick(&[1, hosts, 3]),
            length_ms: rng.between(2_500, 7_000),
            clients: rng.between(2, 5) as usize,
            keys: rng.between(1, 4) as usize,
            hot_percent: rng.pick(&[0, 30, 60]),
            request_ms: rng.pick(&[300, 600, 1000, 1000]),
            timeout_factor: 1,
            is_safe: Rng::stream(seed, "consistency", 0).chance(SAFE_PERMILLE),
            attempt_ms: rng.pick(&[150, 300, 300]),
            think_ms: rng.pick(&[20, 40, 80]),
            cache_bytes: rng.pick(&[0, 4096, 1 << 20]),
            siblings_max: rng.pick(&[3, 8, 100]),
            r: if own_levels { rng.between(1, n as u64) as u8 } else { 0 },
            w: if own_levels { rng.between(w_min.min(quorum as u64), n as u64) as u8 } else { 0 },
            net: NetProfile {
                base_us: rng.pick(&[50, 200, 1000]),
                jitter_us: rng.pick(&[50, 500, 3000]),
                straggler_permille: rng.pick(&[0, 1, 8]),
                closes_in_order: false,
            },
            disk: DiskProfile {
                sync_us: rng.pick(&[50, 500, 4000, 15_000]),
                read_waits_permille: rng.pick(&[0, 100, 500]),
                read_us: rng.pick(&[50, 1000]),
                reads_see_waiting: rng.chance(500),
                is_log: Rng::stream(seed, "engine", 0).chance(LOG_PERMILLE),
                has_index: Rng::stream(seed, "index", 0).chance(600),
                names_damaged_rows: Rng::stream(seed, "damaged keys", 0).chance(600),
                write_mb_per_s: 0,
            },
            wall_offset_ms: (0..hosts)
                .map(|_| {
                    if wild_clocks { rng.between(0, 240_000) as i64 - 120_000 } else { rng.below(20) as i64 }
                })
                .collect(),
            drift_ppm: (0..hosts).map(|_| rng.below(800) as i64 - 400).collect(),
            begin_unproven: rng.chance(300),
            classes,
            // Some runs heal by reads alone, to test that read repair makes homes equal without anti-entropy.
            healer: if rng.chance(150) { Healer::Reads } else { Healer::Exchange },
            mix: Mix::Ordinary,
            audit_ms: rng.pick(&[800, 2_500, AUDIT_MS, AUDIT_MS]),
            conditions: rng.chance(300),
            expiry_after_ms: rng.pick(&[500, 1_500, HOUR_MS, HOUR_MS]),
            buffered: rng.chance(300),
            scrub_ms: SCRUB_MS,
            linger_ms: 0,
            spares: 0,
            loses_node: false,
            lost_return: false,
            fields_clients: 0,
            fields_kind: 0,
            fields_cleared: false,
            counter_clients: 0,
            counter_named: Rng::stream(seed, "named additions", 0).chance(500),
            queue_clients: 0,
            queue_is_stream: false,
            watches: Rng::stream(seed, "watches", 0).chance(WATCHES_PERMILLE),
            redis: None,
            writes_until_ms: None,
            catch_up_ms: Vec::new(),
            jobs: None,
            cache: None,
            flush: None,
            feed: None,
            usual_paths: false,
            large_from_keys: None,
            has_short_journals: Rng::stream(seed, "short journals", 0).chance(500),
            regions: None,
        };
        // A home that detects a lost row needs a refill, which `Healer::Reads` would switch off.
        if options.classes.contains(&FaultClass::SilentLoss) {
            options.healer = Healer::Exchange;
        }
        options.draw_ring(seed, loses);
        options.draw_fields(seed);
        options.draw_scrub(seed);
        if Rng::stream(seed, "counter knobs", 0).chance(COUNTER_PERMILLE) {
            options.counter_clients = 2;
        }
        // Keep expired values in runs with `Healer::Reads`. The checkers read the disks only once there, and the tombstone of an expired
        // value might not have reached all homes by then.
        if options.healer == Healer::Reads {
            options.expiry_after_ms = HOUR_MS;
        }
        options
    }

    /// Raises N above three in some ordinary runs. They are few, because their additional hosts make them several times slower.
    pub fn draw_copies(&mut self, seed: u64) {
        let rng = &mut Rng::stream(seed, "copies", 0);
        if self.n < 3 || !rng.chance(MANY_COPIES_PERMILLE) {
            return;
        }
        self.n = rng.between(4, N_MAX as u64) as usize;
        self.hosts = self.n + rng.index(3);
        self.zones = rng.pick(&[1, self.hosts, 3]);
        if self.w > 0 {
            self.r = rng.between(1, self.n as u64) as u8;
            self.w = rng.between(self.w.min(2).into(), self.n as u64) as u8;
        }
        self.grow_machines(rng);
    }

    /// Stretches the nodes' timeouts in some runs. Most scenarios do not call this, since they demand replies within a fixed time.
    pub fn draw_timeout_factor(&mut self, seed: u64) {
        let rng = &mut Rng::stream(seed, "timeout factor", 0);
        if rng.chance(TIMEOUT_FACTOR_PERMILLE) {
            self.timeout_factor = rng.pick(&[2, 3, Timeouts::FACTOR_MAX]);
        }
    }

    /// Returns a timeout as the nodes stretch it.
    pub fn stretched_ms(&self, ms: u64) -> u64 {
        ms * u64::from(self.timeout_factor)
    }

    /// Enables ring changes in some runs.
    fn draw_ring(&mut self, seed: u64, loses: bool) {
        let rng = &mut Rng::stream(seed, "ring knobs", 0);
        // New homes get their data by anti-entropy, which `Healer::Reads` switches off.
        if !rng.chance(RING_PERMILLE) || self.healer == Healer::Reads {
            return;
        }
        self.spares = rng.between(1, 4) as usize;
        // Losing a node also loses its disk. So a run has either a lost node or a disk that loses data, never both.
        self.loses_node = rng.chance(400) && self.n > 1 && !loses;
        self.lost_return = rng.chance(500);
        if self.loses_node && self.w == 1 {
            self.w = 2;
        }
        self.grow_machines(rng);
    }

    /// Adds clients that change a hash or a queue to some runs.
    fn draw_fields(&mut self, seed: u64) {
        let rng = &mut Rng::stream(seed, "fields knobs", 0);
        if rng.chance(FIELDS_PERMILLE) {
            (self.fields_clients, self.fields_kind, self.fields_cleared) = (2, rng.index(4), rng.chance(500));
        }
        if rng.chance(QUEUE_PERMILLE) {
            (self.queue_clients, self.queue_is_stream) = (3, rng.chance(400));
        }
    }

    /// Lets the nodes scrub during most runs with rot, and during some others, in which they must find nothing.
    fn draw_scrub(&mut self, seed: u64) {
        let rng = &mut Rng::stream(seed, "scrub", 0);
        let permille = if self.classes.contains(&FaultClass::Rot) { 600 } else { 50 };
        if rng.chance(permille) && self.healer == Healer::Exchange {
            self.scrub_ms = rng.pick(&[3_000, SHORT_SCRUB_MS]);
        }
    }

    /// Generates clocks for the hosts that have none yet.
    pub fn grow_machines(&mut self, rng: &mut Rng) {
        let machines = self.machines();
        self.wall_offset_ms.resize_with(machines, || rng.below(20) as i64);
        self.drift_ppm.resize_with(machines, || rng.below(800) as i64 - 400);
    }

    /// Returns the number of all hosts: the first members, and the hosts that ask to join.
    pub fn machines(&self) -> usize {
        self.hosts + self.spares
    }

    /// Returns a world with these machines, disks and network.
    pub fn new_world(&self, seed: u64, schedule: u64, trace: Trace) -> Rc<World> {
        let (hosts, net, disk) = (self.machines(), self.net.clone(), self.disk.clone());
        World::new(WorldOptions { seed, schedule, hosts, shards: self.shards, net, disk, trace })
    }

    /// Returns when the clients of counters and collections stop, in milliseconds.
    pub fn writes_until_ms(&self) -> u64 {
        self.writes_until_ms.unwrap_or(self.length_ms)
    }

    pub fn region_count(&self) -> usize {
        self.regions.map_or(1, |regions| regions.count)
    }

    pub fn region_of(&self, host: usize) -> usize {
        host % self.region_count()
    }

    /// Whether a node or a disk may be lost, so that a write with a single copy may be lost.
    pub fn may_lose_data(&self) -> bool {
        self.loses_node || self.classes.iter().any(|class| class.loses_data())
    }

    /// Whether nodes replace expired values with tombstones during the run.
    pub fn buries(&self) -> bool {
        self.expiry_after_ms < HOUR_MS
    }

    /// Returns the maximum number of steps of one client.
    pub fn steps_max(&self) -> usize {
        let by_length = self.length_ms as usize / 30;
        (if self.clients > OVERLOAD_CLIENTS { 2 * STEPS_MAX } else { STEPS_MAX }).max(by_length)
    }
}

fn timeout_factor_usual() -> u32 {
    1
}

fn audit_ms_usual() -> u64 {
    AUDIT_MS
}

fn scrub_ms_usual() -> u64 {
    SCRUB_MS
}

fn never_buried() -> u64 {
    HOUR_MS
}

/// In how many runs per thousand N is 4 to 7 instead of 3.
const MANY_COPIES_PERMILLE: u32 = 150;
/// In how many runs per thousand the buckets are safe.
const SAFE_PERMILLE: u32 = 750;
/// In how many runs per thousand the timeouts are stretched.
const TIMEOUT_FACTOR_PERMILLE: u32 = 80;
/// In how many runs per thousand the ring changes.
const RING_PERMILLE: u32 = 300;
/// In how many runs per thousand clients change a hash.
const FIELDS_PERMILLE: u32 = 350;
/// In how many runs per thousand clients use a queue.
const QUEUE_PERMILLE: u32 = 250;
/// In how many runs per thousand a client watches keys.
const WATCHES_PERMILLE: u32 = 300;
/// In how many runs per thousand clients add to a counter.
const COUNTER_PERMILLE: u32 = 300;
/// If nodes scrub at least this often, a run waits until they have found all damage.
pub const SHORT_SCRUB_MS: u64 = 30_000;
/// An hour, which is longer than any run.
pub const HOUR_MS: u64 = 3_600_000;
/// In how many runs per thousand the disks use the log engine.
const LOG_PERMILLE: u32 = 300;
const STEPS_MAX: usize = 160;
/// A run with more clients than this is meant to overload the cluster.
const OVERLOAD_CLIENTS: usize = 8;

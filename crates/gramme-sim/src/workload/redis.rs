//! Simulated Redis clients. They send the workload of [`gramme_check::redis`] as real commands, scripts and transactions through several
//! nodes. [`crate::check::redis`] checks what they record.

mod client;
mod clocks;
pub(crate) mod phases;
pub mod snapshots;
pub mod tracer;

use crate::world::rng::Rng;
use crate::world::truth::GroundTruth;
use gramme_check::redis::{Mix, Operation};
use gramme_core::Key;
use serde::{Deserialize, Serialize};
use snapshots::{ReadSnapshot, SnapshotOptions};
use std::collections::BTreeSet;
use tracer::TracedCommand;

/// The Redis clients of one run.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RedisOptions {
    pub clients: usize,
    /// The names of the mixes that the clients draw from.
    pub mixes: Vec<String>,
    /// When the clients begin, in simulated milliseconds.
    pub from_ms: u64,
    /// The latest time at which a client begins a request.
    pub until_ms: u64,
    /// The time between two bursts. All clients send their bursts at the same time, which creates high contention with few requests.
    pub period_ms: u64,
    /// How many requests each client sends in a burst.
    pub burst: usize,
    /// The mean pause between two requests of a burst, in microseconds.
    pub think_us: u64,
    /// The timeout of a request, in milliseconds.
    pub request_ms: u64,
    /// Whether nodes can reach each other throughout. Then no request may fail, and the history must be strictly
    /// serializable.
    pub is_healthy: bool,
    /// What must hold although the run is not healthy.
    #[serde(default)]
    pub promises: Vec<Promise>,
    /// The number of [tracers](tracer), which work beside the other clients.
    #[serde(default)]
    pub tracers: usize,
    /// How many keys of each kind the tracers share. With few they conflict, and with many a returning home takes long to catch up.
    #[serde(default)]
    pub traced_keys: usize,
    /// Whether the tracers' elements are so long that their sets and lists soon become large collections.
    #[serde(default)]
    pub has_long_elements: bool,
    /// The hosts at which no client connects during the faults.
    #[serde(default)]
    pub avoided_hosts: Vec<usize>,
    /// Whether the cluster sends keyspace notifications.
    #[serde(default)]
    pub notifies: bool,
    /// If set, the clients use a strict bucket.
    #[serde(default)]
    pub strict: Option<StrictOptions>,
    /// If set, another client takes snapshots.
    #[serde(default)]
    pub snapshots: Option<SnapshotOptions>,
}

/// The limits of a strict bucket, which are low so that short runs reach them.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct StrictOptions {
    pub log_bytes: u64,
    pub session_ms: u64,
    /// How many rows a page of a copy has at most.
    pub page_rows_max: usize,
    /// Whether the bucket is an ordinary one until an administrator converts it.
    #[serde(default)]
    pub begins_ordinary: bool,
    /// The region that has the voters at first.
    #[serde(default)]
    pub region: usize,
    /// Whether the nodes can note the strict buckets outside their data directories.
    #[serde(default)]
    pub is_remembered: bool,
    /// If a majority of the voters forgets acknowledged writes, when all of them run again.
    #[serde(default)]
    pub forgets_until_ms: Option<u64>,
}

/// A guarantee that holds under the faults of some scenarios, on top of those that always hold.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Promise {
    /// The history is strictly serializable.
    Serializable,
    /// The same, except that a plain SET which was accepted without a majority of homes takes effect when it reaches one.
    Safe,
    /// No request fails, except at a node that stops.
    NoErrors,
    /// No transaction stays partly applied.
    Atomic,
    /// A side with W nodes and a home of the key accepts writes. In a safe bucket, those that read need a majority of the homes.
    Writeable,
    /// Clients that pause for `think_us` between requests regain most of their throughput after the fault.
    Throughput { fault_ms: u64, think_us: u64 },
    /// Each key's notifications form a possible sequence, and every lease sends `expired`.
    Events,
    /// Some write that begins after this time succeeds.
    Progress { after_ms: u64 },
}

impl RedisOptions {
    /// Generates clients that work from `from_ms` to `until_ms`, and send about `requests` requests in total.
    pub fn draw(rng: &mut Rng, from_ms: u64, until_ms: u64, requests: usize) -> RedisOptions {
        let clients = rng.between(3, 7) as usize;
        let burst = rng.pick(&[3, 8, 20]);
        let bursts = (requests / clients / burst).max(1) as u64;
        let mixes = (0..rng.pick(&[1, 1, 2, 3])).map(|_| rng.pick(Mix::COMMON).as_str().to_owned()).collect();
        RedisOptions {
            clients,
            mixes,
            from_ms,
            until_ms,
            period_ms: (until_ms - from_ms).div_ceil(bursts),
            burst,
            think_us: rng.pick(&[10, 300, 3_000]),
            request_ms: HEALTHY_REQUEST_MS,
            is_healthy: true,
            promises: Vec::new(),
            tracers: 4,
            traced_keys: rng.pick(&[1, 1, 2]),
            has_long_elements: false,
            avoided_hosts: Vec::new(),
            notifies: false,
            strict: None,
            snapshots: None,
        }
    }

    pub fn set_mixes(&mut self, mixes: &[Mix]) {
        self.mixes = mixes.iter().map(|mix| mix.as_str().to_owned()).collect();
    }

    /// Returns the maximum total number of requests.
    pub fn requests_max(&self) -> u64 {
        (self.until_ms - self.from_ms).div_ceil(self.period_ms) * (self.burst * self.clients) as u64
            + self.tracers as u64 * tracer::REQUESTS_MAX
    }
}

/// What the Redis clients of one phase have sent and received.
#[derive(Debug, Default)]
pub struct Phase {
    pub operations: Vec<Operation>,
    /// The host to which each operation went.
    pub doors: Vec<usize>,
    /// The host and the description of each failed request. Requests to a node that was down, stopping or not a member are omitted.
    pub failures: Vec<(usize, String)>,
}

/// Everything that the checker knows of the Redis clients of a run.
#[derive(Debug, Default)]
pub struct RedisHistory {
    /// Whether the clients' bucket is safe.
    pub is_safe: bool,
    /// Whether writes have the default quorum, and are not buffered.
    pub has_default_writes: bool,
    pub is_healthy: bool,
    pub promises: Vec<Promise>,
    pub hosts: usize,
    /// The requests of the tracers, with their final reads, in the order of their replies.
    pub traced: Vec<TracedCommand>,
    pub truth: GroundTruth,
    /// The hosts whose processes stopped during the run.
    pub stopped_hosts: BTreeSet<usize>,
    /// How far the clocks of two nodes may differ, in microseconds; `None` if that is unknown.
    pub clock_error_us: Option<u64>,
    /// How much a lease may be longer or shorter than requested, in microseconds; `None` if that is unknown.
    pub lease_error_us: Option<u64>,
    /// How far the timestamps of two nodes may differ, in microseconds. Unbounded if so many clocks are wrong that they cannot be outvoted.
    pub stamp_skew_us: u64,
    pub work: Phase,
    /// Where `work` spans a conversion or a loss of the voters, the work on fresh keys from then on, with its final reads.
    pub since_opening: Phase,
    /// When the voters' region was destroyed, if it was.
    pub destroyed_us: Option<u64>,
    /// The time whose writes a majority of the voters has forgotten, if any.
    pub forgotten_us: Option<std::ops::RangeInclusive<u64>>,
    /// The reads of all keys after the cluster has converged.
    pub final_reads: Phase,
    /// A healthy phase on fresh keys, which follows a run with faults.
    pub afterwards: Phase,
    /// The messages of scripts, and the keyspace notifications, in order.
    pub published: Vec<String>,
    /// A description of each shard that held locks when none should be left.
    pub locks_left: Vec<String>,
    pub has_strict_bucket: bool,
    /// The time within which a conversion has opened the strict bucket, if the run has one.
    pub converted_us: Option<std::ops::RangeInclusive<u64>>,
    /// How the replicas of the strict bucket differ at the end, if they do.
    pub strict_difference: Option<String>,
    pub snapshots: Vec<ReadSnapshot>,
}

impl RedisHistory {
    /// Whether the whole history must be strictly serializable.
    pub fn is_strict(&self) -> bool {
        self.is_healthy || self.promises.contains(&Promise::Serializable)
    }

    pub fn operations(&self) -> impl Iterator<Item = &Operation> {
        [&self.work, &self.since_opening, &self.final_reads, &self.afterwards]
            .into_iter()
            .flat_map(|phase| &phase.operations)
    }
}

/// Whether a key belongs to the Redis clients. No other client has a `/` in its keys.
pub fn is_redis_key(key: &Key) -> bool {
    key.key().contains(&b'/')
}

/// The timeout of requests in healthy runs. It is the server's default.
const HEALTHY_REQUEST_MS: u64 = gramme_core::limits::REQUEST_MS;

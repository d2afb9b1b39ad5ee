//! Clients that write more to caches than the hosts can hold. Each key has a single client, whose writes carry rising version numbers.
//! [`crate::check::cache`] checks what they record.

use crate::harness::cluster::{CallResult, Cluster};
use crate::workload::Work;
use crate::world::memory::CACHE_BUCKETS;
use crate::world::rng::Rng;
use crate::world::timer::Sleep;
use bytes::Bytes;
use gramme_core::bucket::{BucketSettings, Evict, Mode};
use gramme_core::limits::REQUEST_MS;
use gramme_core::{Content, Key, Outcome, RequestId};
use gramme_node::request::{AdminRequest, Call, Get, Request, Response};
use gramme_wire::resp::Reply;
use gramme_wire::transact::{Command, Run};
use gramme_wire::{Put, Reason};
use serde::{Deserialize, Serialize};
use std::cell::RefCell;
use std::collections::BTreeMap;
use std::rc::Rc;

/// The caches of one run, and their clients.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct CacheOptions {
    pub clients: usize,
    /// How many requests each client sends.
    pub requests: usize,
    /// The mean pause between two requests of a client, in microseconds.
    pub think_us: u64,
    pub scarce: Scarce,
    /// About how many keys each host has room for.
    pub room: Vec<u64>,
    /// See `HostMemory::scale_bits`.
    #[serde(default)]
    pub scale_bits: u32,
    /// Whether nodes can reach each other throughout. Then no request may fail, and every read must be current.
    pub is_healthy: bool,
    /// Whether a healthy cluster may still refuse writes for lack of memory.
    pub may_be_full: bool,
    /// Whether a majority has all acknowledged writes throughout. Then no write may fail for lack of memory, and every read must be current.
    #[serde(default)]
    pub has_majority: bool,
    /// Whether the clients move to the next region now and then.
    #[serde(default)]
    pub roams: bool,
    #[serde(default)]
    pub quota: Option<QuotaOptions>,
}

/// The quota of each bucket.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct QuotaOptions {
    pub keys_max: u64,
    /// Whether the first bucket is no cache, and so refuses new keys.
    pub first_refuses: bool,
    /// Whether the first bucket begins full of short-lived keys, and with a queue that a worker drains in the end.
    #[serde(default)]
    pub has_backlog: bool,
}

impl QuotaOptions {
    pub fn refuses(&self, bucket: &str) -> bool {
        self.first_refuses && bucket == CACHE_BUCKETS[0]
    }
}

/// What runs short.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Scarce {
    MemoryForValues,
    MemoryForKeys,
    Disk,
}

/// How a key is used.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Kind {
    /// SET and GET.
    String,
    /// A script that fills a missing hash, and changes one field of an existing one.
    Hash,
    /// INCR and GET. The version is the counter's value.
    Counter,
    /// Puts without a context and gets, in a bucket with siblings.
    Page,
    /// A string with a TTL, under `volatile-lru`.
    Volatile,
    /// A string without a TTL, under `volatile-lru`. It must never be evicted.
    Pinned,
}

/// A request of a key's client, with its result.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Access {
    Wrote(u64),
    Read(Option<u64>),
    /// The reply is impossible for a key that is either whole or gone.
    Torn(String),
    Failed(Outcome, Reason),
}

#[derive(Debug, Default)]
pub struct CacheHistory {
    pub is_healthy: bool,
    pub has_majority: bool,
    pub quota: Option<QuotaOptions>,
    pub keys: BTreeMap<Key, (Kind, Vec<Access>)>,
    /// Whether a quota has refused a request of the queue's worker.
    pub is_queue_trapped: bool,
}

impl CacheOptions {
    /// Limits the hosts.
    pub fn apply(&self, cluster: &Cluster) {
        for (host, keys) in cluster.world().hosts.borrow_mut().iter_mut().zip(&self.room) {
            let memory = &mut host.memory;
            (memory.holds_values, memory.scale_bits) =
                (self.scarce == Scarce::MemoryForValues, self.scale_bits);
            let bytes = keys * (VALUE_BYTES as u64 + 150);
            match self.scarce {
                Scarce::Disk => memory.usable_disk_bytes = Some(bytes),
                _ => memory.limit_bytes = Some(memory.row_bytes(*keys, bytes)),
            }
        }
    }
}

/// Returns the work of each client of a run.
pub fn clients(seed: u64, cluster: &Cluster, history: &Rc<RefCell<CacheHistory>>) -> Vec<Work> {
    let options = cluster.options();
    let Some(cache) = &options.cache else { return Vec::new() };
    history.borrow_mut().is_healthy = cache.is_healthy;
    history.borrow_mut().has_majority = cache.has_majority;
    history.borrow_mut().quota = cache.quota;
    let client = |number: usize| CacheClient {
        number,
        options: cache.clone(),
        hosts: (options.region_of(number)..options.hosts).step_by(options.region_count()).collect(),
        cluster: cluster.clone(),
        history: history.clone(),
        rng: Rng::stream(seed, "cache", number as u64),
        version: 0,
    };
    (0..cache.clients).map(|number| Box::pin(client(number).run()) as _).collect()
}

struct CacheClient {
    number: usize,
    options: CacheOptions,
    /// The members of the client's region.
    hosts: Vec<usize>,
    cluster: Cluster,
    history: Rc<RefCell<CacheHistory>>,
    rng: Rng,
    version: u64,
}

impl CacheClient {
    async fn run(mut self) {
        let world = self.cluster.world().clone();
        if self.number < self.cluster.options().region_count() {
            self.configure().await;
        }
        Sleep::until(world.clone(), BEGIN_MS * 1_000_000).await;
        let backlog = self.options.quota.filter(|quota| quota.has_backlog && self.number == 0);
        if let Some(quota) = backlog {
            let passing = (0..quota.keys_max).map(|number| format!("SET passing/{number} v PX 500"));
            self.transact(passing.chain(["RPUSH waiting a b c".to_owned()])).await;
        }
        for _ in 0..self.options.requests {
            Sleep::span(world.clone(), self.rng.spread(self.options.think_us) * 1000).await;
            if self.options.roams && self.rng.chance(20) {
                let (hosts, regions) = (self.cluster.options().hosts, self.cluster.options().region_count());
                self.hosts = ((self.hosts[0] + 1) % regions..hosts).step_by(regions).collect();
                // The regions' clocks differ a little, and decide which write is the last.
                Sleep::span(world.clone(), 100_000_000).await;
            }
            let (key, kind) = self.draw_key();
            let is_write = self.rng.chance(650);
            let access = self.access(&key, kind, is_write).await;
            world.note("cache", self.number as u64, self.version, || format!("{key:?}: {access:?}"));
            if self.options.may_be_full
                && matches!(access, Access::Failed(Outcome::NotApplied, Reason::OutOfMemory(_)))
            {
                continue;
            }
            self.history.borrow_mut().keys.entry(key).or_insert((kind, Vec::new())).1.push(access);
        }
        for line in ["LMOVE waiting active LEFT LEFT", "LPOP active"].repeat(backlog.map_or(0, |_| 3)) {
            let failure = self.transact([line.to_owned()].into_iter()).await;
            self.history.borrow_mut().is_queue_trapped |=
                matches!(failure, Some(Access::Failed(_, Reason::Quota(_))));
        }
    }

    /// Sends a MULTI for the first bucket until a node is reached. Returns its failure.
    async fn transact(&mut self, lines: impl Iterator<Item = String>) -> Option<Access> {
        let command =
            |line: String| Command::new(1, line.split(' ').map(|word| word.to_owned().into()).collect());
        let run = Run::multi(lines.map(command).collect(), Vec::new());
        loop {
            match self.call(Request::Run(Box::new(run.clone()))).await {
                Err(Access::Failed(Outcome::NotApplied, Reason::Unavailable)) => {
                    Sleep::span(self.cluster.world().clone(), 10_000_000).await;
                }
                result => return result.err(),
            }
        }
    }

    /// Sets the buckets' policies, as soon as a node accepts them.
    async fn configure(&mut self) {
        let policies =
            [(Mode::Lww, Evict::Lru), (Mode::Lww, Evict::VolatileLru), (Mode::Siblings, Evict::Lru)];
        for (bucket, (mode, evict)) in CACHE_BUCKETS.into_iter().zip(policies) {
            let quota = self.options.quota;
            let evict = if quota.is_some_and(|quota| quota.refuses(bucket)) { Evict::None } else { evict };
            let keys_max = quota.map_or(0, |quota| quota.keys_max);
            let settings = BucketSettings { mode, evict, keys_max, ..BucketSettings::default_for(bucket) };
            while self
                .call(AdminRequest::SetBucket(bucket.to_owned(), settings.clone()).into())
                .await
                .is_err()
            {
                Sleep::span(self.cluster.world().clone(), 50_000_000).await;
            }
        }
    }

    /// Draws a key. Low numbers are the likeliest.
    fn draw_key(&mut self) -> (Key, Kind) {
        let bound = self.rng.between(1, KEYS_PER_CLIENT);
        let number = self.rng.below(bound);
        let kinds = [Kind::String, Kind::Hash, Kind::Counter, Kind::Page, Kind::Volatile];
        let kind = if number == PINNED_KEY { Kind::Pinned } else { kinds[number as usize % kinds.len()] };
        let bucket = match kind {
            Kind::String | Kind::Hash | Kind::Counter => CACHE_BUCKETS[0],
            Kind::Volatile | Kind::Pinned => CACHE_BUCKETS[1],
            Kind::Page => CACHE_BUCKETS[2],
        };
        (Key::new(bucket, format!("{}/{number}", self.number).as_bytes()).expect("the key is valid"), kind)
    }

    async fn access(&mut self, key: &Key, kind: Kind, is_write: bool) -> Access {
        self.version += 1;
        let (name, version) = (String::from_utf8_lossy(key.key()), self.version.to_string());
        let value = format!("{version:VALUE_BYTES$}");
        let put = Put::new(
            key.clone(),
            Content::Value(value.clone().into()),
            RequestId(u128::from(self.rng.draw()) << 64),
        );
        let command = |words: &[&str]| {
            let words = words.iter().map(|word| Bytes::copy_from_slice(word.as_bytes())).collect();
            Request::Run(Box::new(Run::pipeline(vec![Command::new(1, words)])))
        };
        let request = match (kind, is_write) {
            (Kind::Hash, true) => command(&["EVAL", FILL_OR_UPDATE, "1", &name, &version, &value]),
            (Kind::Hash, false) => command(&["HMGET", &name, "version", "body"]),
            (Kind::Counter, true) => command(&["INCR", &name]),
            (Kind::Page, true) => Request::Put(Box::new(put)),
            (Kind::Page, false) => Request::Get(Get::new(key.clone())),
            (Kind::Volatile, true) => Request::SetString(Box::new(Put { ttl_ms: Some(TTL_MS), ..put })),
            (_, true) => Request::SetString(Box::new(put)),
            (_, false) => Request::GetString(Get::new(key.clone())),
        };
        let reply = match self.call(request).await {
            Err(failed) => return failed,
            Ok(Response::Got(got)) => {
                let values =
                    got.record.siblings().iter().filter_map(|sibling| sibling.live_value(got.now_ms));
                return Access::Read(values.filter_map(|value| parse_version(value)).max());
            }
            Ok(Response::Reply(reply)) => reply,
            Ok(Response::Ran(mut ran)) => ran.replies.remove(0),
            Ok(_) => Reply::Ok,
        };
        match reply {
            Reply::Failed(failure) => Access::Failed(failure.outcome, failure.reason),
            Reply::Integer(sum) if kind == Kind::Counter => Access::Wrote(sum as u64),
            Reply::Ok | Reply::Integer(_) if is_write => Access::Wrote(self.version),
            Reply::Null => Access::Read(None),
            Reply::Value(value) => Access::Read(parse_version(&value)),
            Reply::Array(ref fields) => match &fields[..] {
                [Reply::Null, Reply::Null] => Access::Read(None),
                [Reply::Value(version), Reply::Value(_)] => Access::Read(parse_version(version)),
                _ => Access::Torn(format!("{reply:?}")),
            },
            other => Access::Torn(format!("{other:?}")),
        }
    }

    /// Sends a request to a random host.
    async fn call(&mut self, request: Request) -> Result<Response, Access> {
        let called = self.cluster.call(self.rng.pick(&self.hosts), Call::new(REQUEST_MS, request));
        match self.cluster.world().within(TIMEOUT_MS, called).await {
            Some(CallResult::Answered(Response::Failed(failure))) => {
                Err(Access::Failed(failure.outcome, failure.reason))
            }
            Some(CallResult::Answered(response)) => Ok(response),
            Some(CallResult::Unreachable) => Err(Access::Failed(Outcome::NotApplied, Reason::Unavailable)),
            _ => Err(Access::Failed(Outcome::MaybeApplied, Reason::Unavailable)),
        }
    }
}

pub fn parse_version(value: &[u8]) -> Option<u64> {
    std::str::from_utf8(value).ok()?.trim().parse().ok()
}

const FILL_OR_UPDATE: &str = "if redis.call('EXISTS', KEYS[1]) == 0 then redis.call('HSET', KEYS[1], 'body', ARGV[2]) end \
    return redis.call('HSET', KEYS[1], 'version', ARGV[1])";
/// When the clients begin. By then all nodes have the buckets' settings.
pub const BEGIN_MS: u64 = 2_500;
const KEYS_PER_CLIENT: u64 = 200;
const PINNED_KEY: u64 = 40;
const VALUE_BYTES: usize = 1000;
/// Long enough to outlast any run.
const TTL_MS: u64 = 50 * 365 * 86_400_000;
const TIMEOUT_MS: u64 = 3_000;

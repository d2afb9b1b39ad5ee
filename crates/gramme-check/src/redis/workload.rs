//! The workload of concurrent Redis clients: common application patterns on a few hot keys.

mod mixes;

use super::history::{Reply, Request};
use mixes::{Client, Keys};
use std::collections::BTreeMap;

/// After this many requests all clients move to fresh keys. That bounds the size of values and the checkers' work.
const REQUESTS_PER_GENERATION: u64 = 2000;

/// A pattern of use, with its own group of keys.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Mix {
    /// GET, SET and related commands: alone, in pipelines and in scripts.
    Registers,
    /// Transfers between accounts by script, by WATCH and by MULTI, with audits.
    Transfers,
    /// Transfers that only add and subtract, so that the balances can be checked after faults too.
    Ledger,
    /// SET NX and the usual unlock script.
    Lock,
    /// A lock with a short time to live.
    Lease,
    /// Reliable queues.
    Queue,
    /// Races between SADD, SREM, ZREM and DEL, where the returned count tells which client won.
    Claims,
    /// A counter that only grows, and one that is also set and deleted.
    Counter,
    /// Transactions that add one entry to several collections. Nothing is removed, so a torn one is detectable.
    Journal,
    /// A script of 100,000 Lua instructions, mixed with short commands on the same keys.
    SlowScript,
    /// A stream with a consumer group.
    Stream,
    /// HyperLogLogs and bitmaps.
    Visitors,
    /// Fields with TTLs, and the conditional writes and other commands of Redis 8.
    Sessions,
}

impl Mix {
    pub const ALL: [Mix; 13] = [
        Mix::Registers,
        Mix::Transfers,
        Mix::Ledger,
        Mix::Lock,
        Mix::Lease,
        Mix::Queue,
        Mix::Claims,
        Mix::Counter,
        Mix::Journal,
        Mix::SlowScript,
        Mix::Visitors,
        Mix::Stream,
        Mix::Sessions,
    ];
    /// All but `Sessions`, which has scenarios of its own.
    pub const COMMON: &[Mix] = Mix::ALL.split_at(Mix::ALL.len() - 1).0;

    pub fn as_str(self) -> &'static str {
        match self {
            Mix::Registers => "registers",
            Mix::Transfers => "transfers",
            Mix::Ledger => "ledger",
            Mix::Lock => "lock",
            Mix::Lease => "lease",
            Mix::Queue => "queue",
            Mix::Claims => "claims",
            Mix::Counter => "counter",
            Mix::Journal => "journal",
            Mix::SlowScript => "slow-script",
            Mix::Stream => "stream",
            Mix::Visitors => "visitors",
            Mix::Sessions => "sessions",
        }
    }
}

/// The requests of any number of clients. Each client has one request in flight at a time.
#[derive(Debug)]
pub struct Workload {
    seed: u64,
    prefix: String,
    mixes: Vec<Mix>,
    clients: BTreeMap<usize, Client>,
    requests: u64,
}

impl Workload {
    /// Creates a workload whose keys all begin with `prefix`, which must not contain `/`. An empty `mixes` selects all mixes.
    pub fn new(seed: u64, prefix: &str, mixes: &[Mix]) -> Workload {
        let mixes = if mixes.is_empty() { &Mix::ALL } else { mixes };
        Workload {
            seed,
            prefix: prefix.to_owned(),
            mixes: mixes.to_vec(),
            clients: BTreeMap::new(),
            requests: 0,
        }
    }

    /// Returns the next request of a client.
    pub fn next(&mut self, client: usize) -> Request {
        let generation = self.requests / REQUESTS_PER_GENERATION;
        self.requests += 1;
        let state = self
            .clients
            .entry(client)
            .or_insert_with(|| Client::new(client, Rng::new(self.seed, client as u64)));
        state.follow_up().unwrap_or_else(|| {
            let mix = self.mixes[state.rng.below(self.mixes.len() as u64) as usize];
            // Keys that share a prefix up to a colon go to the same executor. Without a colon, several executors compete for the keys.
            let colon = if Rng::new(self.seed ^ generation, mix as u64).below(3) == 0 { ":" } else { "" };
            state.begin(mix, &Keys(format!("{}.{}.{generation}/{colon}", self.prefix, mix.as_str())))
        })
    }

    /// Records the replies to a client's last request. After a failure the client abandons its WATCH, so its driver must send UNWATCH or
    /// reconnect.
    pub fn observe(&mut self, client: usize, replies: &[Reply]) {
        if let Some(state) = self.clients.get_mut(&client) {
            state.observe(replies.first().unwrap_or(&Reply::MaybeApplied));
        }
    }
}

/// SplitMix64.
#[derive(Debug)]
pub(super) struct Rng(u64);

impl Rng {
    pub(super) fn new(seed: u64, stream: u64) -> Rng {
        Rng(Rng(seed).draw() ^ Rng(!stream).draw())
    }

    fn draw(&mut self) -> u64 {
        self.0 = self.0.wrapping_add(0x9e37_79b9_7f4a_7c15);
        let z = (self.0 ^ (self.0 >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        let z = (z ^ (z >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
        z ^ (z >> 31)
    }

    pub(super) fn below(&mut self, bound: u64) -> u64 {
        self.draw() % bound
    }
}

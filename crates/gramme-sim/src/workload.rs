//! Generates the clients' steps before a run.
//!
//! There are few keys, and clients use them often, so that writes conflict. About half of the writes build on what the client has read
//! before, as in applications; the others do not. There are three buckets: `carts` keeps siblings, `default` is last-write-wins, and `own`
//! has settings that change during the run.

pub mod active_active;
pub mod admin;
pub mod cache;
pub mod client;
pub mod counter;
pub mod feed;
pub mod fields;
pub mod flush;
pub mod jobs;
pub mod last_reads;
pub mod nemesis;
pub mod options;
pub mod queue;
pub mod redis;
pub mod watcher;

use crate::workload::options::RunOptions;
use crate::world::rng::Rng;
use futures_util::future::LocalBoxFuture;
use serde::{Deserialize, Serialize};

/// The work of one client.
pub type Work = LocalBoxFuture<'static, ()>;

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Step {
    /// The earliest time at which the step begins, in simulated milliseconds. The step also waits until the previous
    /// one has ended. So if a step is removed from the list, the others keep their times.
    pub at_ms: u64,
    /// The host that the client tries first. If the request fails there, it tries the next host.
    pub host: usize,
    /// The key, as an index into [`keys`].
    pub key: usize,
    pub action: Action,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Action {
    /// Reads the key, and keeps the context.
    Get {
        /// R: how many nodes must reply; 0 uses the run's setting.
        r: u8,
        /// How many of these nodes must be homes.
        pr: u8,
    },
    /// Reads the key with the token of the client's last response, so that the read returns that state or a newer one.
    SessionGet,
    /// Writes a value.
    Put {
        /// The context that the client sends.
        with: ContextSource,
        /// W: how many nodes must have the write; 0 uses the setting of the run.
        w: u8,
        /// How many of these nodes must be homes.
        pw: u8,
        /// The TTL in milliseconds, or 0 for none.
        ttl_ms: u64,
        /// The condition of the write.
        #[serde(default)]
        expect: Expected,
        /// Whether nodes may acknowledge the write before it is on disk; if not set, the bucket's setting decides.
        #[serde(default)]
        buffered: bool,
    },
    Delete {
        /// The context that the client sends.
        with: ContextSource,
    },
    /// Lists the keys of the key's partition, page by page.
    List {
        /// The maximum number of keys per page.
        keys_max: u32,
        /// Whether the client asks for values as well.
        values: bool,
    },
}

/// The condition of a write.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum Expected {
    /// There is no condition.
    #[default]
    Anything,
    /// The key must have no value.
    Absent,
    /// The key must have a value.
    Present,
    /// The key must have the tag (ETag) that the client last read. If the client has not read the key, it expects a tag that no key has.
    Tag,
}

/// The context that a client sends with a write.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum ContextSource {
    /// No context.
    Nothing,
    /// The context of the client's last read or write of the key; none if there was none.
    Held,
    /// The context of a read that the client makes just before the write.
    Fresh,
}

/// Which steps the clients take most.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum Mix {
    #[default]
    Ordinary,
    /// Clients often delete keys and write them again.
    Churn,
    /// Every step builds on what the client has read or written, and goes to another node.
    Roaming,
    /// Clients write without reading first.
    Blind,
}

/// Returns the buckets and keys of a run.
pub fn keys(options: &RunOptions) -> Vec<(&'static str, String)> {
    let keys_in = |bucket: &'static str| (0..options.keys).map(move |k| (bucket, format!("key-{k}")));
    keys_in(SIBLINGS).chain(keys_in(LWW)).chain(keys_in(OWN)).collect()
}

pub fn draw(seed: u64, options: &RunOptions) -> Vec<Vec<Step>> {
    (0..options.clients)
        .map(|client| {
            let mut rng = Rng::stream(seed, "workload", client as u64);
            let mut more = Rng::stream(seed, "more workload", client as u64);
            let mut at_ms = BEGIN_MS;
            let mut steps = Vec::new();
            while at_ms < options.length_ms && steps.len() < options.steps_max() {
                let mut step = step(&mut rng, options, at_ms);
                enrich(&mut more, options, &mut step);
                steps.push(step);
                at_ms += rng.spread(options.think_ms) + TYPICAL_MS;
            }
            steps
        })
        .collect()
}

fn step(rng: &mut Rng, options: &RunOptions, at_ms: u64) -> Step {
    let n = options.n as u64;
    let hot = rng.chance(options.hot_percent * 10);
    let bucket = rng.pick(&[0, 0, 0, 1, 1, 2]);
    let key = bucket * options.keys + if hot { 0 } else { rng.index(options.keys) };
    let strict = rng.chance(300);
    let level = |rng: &mut Rng, least: u64| if strict { rng.between(least.min(n), n) as u8 } else { 0 };
    let w_least = if options.may_lose_data() { 2 } else { 1 };
    // A random number from 0 to 19 chooses the kind of step. These are the exclusive upper bounds for a read, a session read, a put and a
    // delete. The rest are listings.
    let [gets, sessions, puts, deletes] = match options.mix {
        Mix::Ordinary => [5, 7, 16, 18],
        Mix::Churn => [4, 6, 13, 19],
        Mix::Roaming => [2, 11, 18, 20],
        Mix::Blind => [3, 5, 18, 20],
    };
    let action = match rng.below(20) {
        dice if dice < gets => {
            let r = level(rng, 1);
            Action::Get { r, pr: r }
        }
        dice if dice < sessions => Action::SessionGet,
        dice if dice < puts => {
            let w = level(rng, w_least);
            let with = match options.mix {
                Mix::Roaming => ContextSource::Held,
                Mix::Blind => ContextSource::Nothing,
                Mix::Ordinary | Mix::Churn => rng.pick(&[
                    ContextSource::Fresh,
                    ContextSource::Fresh,
                    ContextSource::Held,
                    ContextSource::Nothing,
                ]),
            };
            let ttl_ms = if rng.chance(50) { TTL_MS } else { 0 };
            Action::Put { with, w, pw: w, ttl_ms, expect: Expected::Anything, buffered: false }
        }
        dice if dice < deletes => Action::Delete {
            with: rng.pick(&[ContextSource::Held, ContextSource::Fresh, ContextSource::Nothing]),
        },
        _ => Action::List { keys_max: rng.pick(&[1, 2, 100]), values: rng.chance(500) },
    };
    Step { at_ms, host: rng.index(options.machines()), key, action }
}

/// Makes some puts conditional or buffered, or gives them a TTL, as far as the run's options allow.
fn enrich(rng: &mut Rng, options: &RunOptions, step: &mut Step) {
    let Action::Put { with, expect, ttl_ms, buffered, .. } = &mut step.action else { return };
    *buffered = options.buffered && rng.chance(400);
    if options.buries() && rng.chance(200) {
        *ttl_ms = TTL_MS;
    }
    if options.conditions && rng.chance(400) {
        let tag = if *with == ContextSource::Nothing { Expected::Anything } else { Expected::Tag };
        *expect = rng.pick(&[Expected::Absent, Expected::Present, tag, tag]);
    }
}

/// The bucket that keeps siblings.
pub const SIBLINGS: &str = "carts";
/// The bucket in which the last write wins.
pub const LWW: &str = "default";
/// The bucket whose settings change during the run.
pub const OWN: &str = "own";

/// The time to live of values that expire, in milliseconds.
pub const TTL_MS: u64 = 700;
/// The first step begins at this time, when the nodes are connected.
const BEGIN_MS: u64 = 310;
/// The time that a step takes without faults, in milliseconds.
const TYPICAL_MS: u64 = 5;

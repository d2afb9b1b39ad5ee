//! Tracers are Redis clients whose writes can be followed. Each write adds a unique [`Token`] to its key and removes none, so every read
//! shows exactly which writes it has missed. Tracers use the default quorums, which overlap, whatever the other clients use.

use super::client::{RedisClient, Shared};
use crate::harness::run::Plan;
use crate::workload::nemesis::Fault;
use crate::workload::{LWW, Work};
use crate::world::host_of;
use crate::world::rng::Rng;
use crate::world::timer::Sleep;
use crate::world::truth::{Component, FOREVER, GroundTruth, TRACED_PREFIX, Token};
use gramme_check::redis::{Operation, Reply, Request, Words};
use gramme_core::ring::partition_of;
use gramme_core::{Key, Layout, NodeId};
use std::cell::{Cell, RefCell};
use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::rc::Rc;

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum KeyKind {
    /// A string that all tracers APPEND to.
    Log,
    /// A string with one writer, which SETs it to all its tokens so far.
    Register,
    Set,
    List,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct TracedKey {
    pub kind: KeyKind,
    pub number: usize,
}

impl TracedKey {
    pub fn name(self) -> String {
        format!("{TRACED_PREFIX}{:?}{}", self.kind, self.number).to_lowercase()
    }

    pub fn homes(self, layout: &Layout) -> &[NodeId] {
        let key = Key::new(LWW, self.name().as_bytes()).expect("traced keys are valid");
        layout.homes(partition_of(&key, layout.partitions()))
    }

    fn read(self) -> Words {
        match self.kind {
            KeyKind::Log | KeyKind::Register => vec!["GET".into(), self.name()],
            KeyKind::Set => vec!["SMEMBERS".into(), self.name()],
            KeyKind::List => vec!["LRANGE".into(), self.name(), "0".into(), "-1".into()],
        }
    }

    fn write(self, value: String) -> Words {
        let command = match self.kind {
            KeyKind::Log => "APPEND",
            KeyKind::Register => "SET",
            KeyKind::Set => "SADD",
            KeyKind::List => "RPUSH",
        };
        vec![command.into(), self.name(), value]
    }
}

/// One request of a tracer.
#[derive(Clone, Debug)]
pub struct TracedCommand {
    pub key: TracedKey,
    /// The host that the client was connected to.
    pub door: usize,
    /// The hosts that were no members in any layout of the door. They cannot relay.
    pub outsiders: Vec<usize>,
    pub written: Option<Token>,
    /// The tokens in the key's value, if the request has read it. They include `written`.
    pub seen: Option<BTreeSet<Token>>,
    pub operation: Operation,
    /// The description of an unexpected failure.
    pub failure: Option<String>,
}

/// The tracers of one run.
pub(super) struct Tracers {
    seed: u64,
    count: usize,
    /// When the tracers work, in milliseconds. They go on until after the last fault has ended.
    span_ms: Range<u64>,
    faults_ms: BTreeSet<u64>,
    /// The keys that all tracers write.
    shared_keys: Vec<TracedKey>,
    /// The register of each tracer.
    registers: Vec<TracedKey>,
    /// What follows the token in an element of a set or list.
    padding: String,
    tokens: Cell<u32>,
    pub(super) commands: RefCell<Vec<TracedCommand>>,
}

impl Tracers {
    pub(super) fn new(plan: &Plan, options: &super::RedisOptions, layout: &Layout) -> Tracers {
        let mut rng = Rng::stream(plan.seed, "traced keys", 0);
        let count = options.traced_keys.max(1);
        let targets = if rng.chance(800) { faulty_hosts(plan, options) } else { BTreeSet::new() };
        let keys = |kind, count| keys_on(&targets, layout, kind, count);
        let faults_ms: BTreeSet<u64> = plan.faults.iter().map(|timed| timed.at_ms).collect();
        let until_ms = options.until_ms.max(faults_ms.last().map_or(0, |last| last + AFTER_FAULTS_MS));
        Tracers {
            seed: plan.seed,
            // Writes cross between regions after their acknowledgement, so there a command may miss a write that it could reach.
            count: if plan.knobs.regions.is_some() { 0 } else { options.tracers },
            span_ms: options.from_ms..until_ms,
            faults_ms,
            shared_keys: [
                keys(KeyKind::Log, 2 * count),
                keys(KeyKind::Set, count),
                keys(KeyKind::List, count),
            ]
            .concat(),
            registers: keys(KeyKind::Register, options.tracers),
            padding: ".".repeat(if options.has_long_elements { LONG_ELEMENT_BYTES } else { 0 }),
            tokens: Cell::new(0),
            commands: RefCell::default(),
        }
    }

    pub(super) fn clients(self: &Rc<Self>, shared: &Rc<Shared>) -> Vec<Work> {
        (0..self.count).map(|number| Box::pin(self.clone().work(number, shared.clone())) as _).collect()
    }

    /// Reads every key that was used.
    pub(super) async fn read_all(self: Rc<Self>, shared: Rc<Shared>) {
        let keys: BTreeSet<TracedKey> = self.commands.borrow().iter().map(|command| command.key).collect();
        let mut client = self.connect(self.count, shared);
        for key in keys {
            self.send(&mut client, key, None, Request::Command(key.read())).await;
        }
    }

    fn connect(&self, number: usize, shared: Rc<Shared>) -> RedisClient {
        RedisClient::new(FIRST_CLIENT + number, shared, Rng::stream(self.seed, "tracer", number as u64))
    }

    async fn work(self: Rc<Self>, number: usize, shared: Rc<Shared>) {
        let world = shared.cluster.world().clone();
        let mut client = self.connect(number, shared);
        let mut register = String::new();
        Sleep::until(world.clone(), self.span_ms.start * 1_000_000).await;
        loop {
            let pause_us = self.pause_us(world.now() / 1_000_000, &mut client.rng);
            Sleep::span(world.clone(), pause_us * 1000).await;
            if world.now() >= self.span_ms.end * 1_000_000 {
                return;
            }
            let keys = if client.rng.chance(REGISTER_PERMILLE) { &self.registers } else { &self.shared_keys };
            let mut key = client.rng.pick(keys);
            let written =
                client.rng.chance(WRITE_PERMILLE).then(|| Token(self.tokens.replace(self.tokens.get() + 1)));
            let request = match written {
                None => Request::Command(key.read()),
                Some(token) if key.kind == KeyKind::Register => {
                    key = self.registers[number];
                    register += &token.to_string();
                    Request::Command(key.write(register.clone()))
                }
                Some(token) => {
                    let padding = if key.kind == KeyKind::Log { "" } else { &self.padding };
                    Request::Multi {
                        commands: vec![key.write(format!("{token}{padding}")), key.read()],
                        watched: false,
                    }
                }
            };
            self.send(&mut client, key, written, request).await;
        }
    }

    /// Draws the pause before a request. Tracers are busiest when a fault begins or ends.
    fn pause_us(&self, now_ms: u64, rng: &mut Rng) -> u64 {
        let next_fault_ms = self.faults_ms.range(now_ms.saturating_sub(BUSY_AFTER_MS)..).next();
        let quiet_ms = next_fault_ms.map_or(u64::MAX, |at_ms| at_ms.saturating_sub(now_ms + BUSY_BEFORE_MS));
        rng.spread(BUSY_PAUSE_US) + rng.spread(QUIET_PAUSE_MS).min(quiet_ms) * 1000
    }

    async fn send(&self, client: &mut RedisClient, key: TracedKey, written: Option<Token>, request: Request) {
        let (door, reads) = (client.host(), request.commands().contains(&key.read()));
        let outsiders = client.outsiders();
        let (operation, failure) = client.send(request).await;
        let seen = (reads && !operation.has_failed()).then(|| {
            operation
                .replies
                .iter()
                .flat_map(Reply::texts)
                .flat_map(|text| Token::find_all(text.as_bytes()))
                .collect()
        });
        self.commands.borrow_mut().push(TracedCommand {
            key,
            door,
            outsiders,
            written,
            seen,
            operation,
            failure,
        });
    }
}

fn faulty_hosts(plan: &Plan, options: &super::RedisOptions) -> BTreeSet<usize> {
    if !options.avoided_hosts.is_empty() {
        return options.avoided_hosts.iter().copied().collect();
    }
    let hosts = plan.faults.iter().filter_map(|timed| match timed.fault {
        Fault::Crash { host }
        | Fault::PowerOff { host }
        | Fault::Stop { host }
        | Fault::Freeze { host }
        | Fault::Pause { host } => Some([host, host]),
        Fault::Cut { from, to } | Fault::StallLink { from, to, .. } => Some([from, to]),
        _ => None,
    });
    hosts.flatten().collect()
}

/// Returns keys that have many of their homes, and preferably the first, among these hosts.
fn keys_on(hosts: &BTreeSet<usize>, layout: &Layout, kind: KeyKind, count: usize) -> Vec<TracedKey> {
    let is_elsewhere = |home: &NodeId| host_of(*home).is_none_or(|host| !hosts.contains(&host));
    let mut keys: Vec<TracedKey> =
        (0..CANDIDATES_PER_KEY * count).map(|number| TracedKey { kind, number }).collect();
    keys.sort_by_cached_key(|key| {
        let homes = key.homes(layout);
        (homes.iter().filter(|home| is_elsewhere(home)).count(), is_elsewhere(&homes[0]))
    });
    keys.truncate(count);
    keys
}

/// Adds the outages that the world does not record itself. Those that the plan leaves open end at `healed`, in microseconds.
pub(super) fn add_planned_outages(truth: &mut GroundTruth, plan: &Plan, healed: u64) {
    let mut open: BTreeMap<(&str, usize, usize), usize> = BTreeMap::new();
    for timed in &plan.faults {
        let (id, component, begins) = match timed.fault {
            Fault::Cut { from, to } => (("cut", from, to), Component::Link(from, to), true),
            Fault::Mend { from, to } => (("cut", from, to), Component::Link(from, to), false),
            Fault::Stall { host, stalled } => (("stall", host, 0), Component::Disk(host), stalled),
            Fault::ReadErrors { host, permille } => {
                (("errors", host, 0), Component::Disk(host), permille > 0)
            }
            Fault::SlowDisk { host, factor } => (("slow", host, 0), Component::Disk(host), factor > 1),
            _ => continue,
        };
        if let Some(position) = open.remove(&id) {
            truth.outages[position].span.end = timed.at_ms * 1000;
        }
        if begins {
            open.insert(id, truth.outages.len());
            truth.add_outage(component, timed.at_ms * 1000..FOREVER);
        }
    }
    open.into_values().for_each(|position| truth.outages[position].span.end = healed);
}

/// Roughly how many requests a tracer sends in the longest runs.
pub(super) const REQUESTS_MAX: u64 = 300;
/// The number of the first tracer among the clients.
const FIRST_CLIENT: usize = 100;
const CANDIDATES_PER_KEY: usize = 5;
/// A collection is large from eight such elements on.
const LONG_ELEMENT_BYTES: usize = 1024;
const REGISTER_PERMILLE: u32 = 200;
const WRITE_PERMILLE: u32 = 650;
const AFTER_FAULTS_MS: u64 = 900;
const BUSY_BEFORE_MS: u64 = 30;
const BUSY_AFTER_MS: u64 = 350;
const BUSY_PAUSE_US: u64 = 8_000;
const QUIET_PAUSE_MS: u64 = 70;

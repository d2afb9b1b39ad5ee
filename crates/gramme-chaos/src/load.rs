//! The clients of a run. They run concurrently, and each sends one request at a time, to a few hot keys and many cold ones, with and
//! without contexts. Each client records only what it can learn from the responses.
//!
//! A value is text. It starts with the unique id of its write (the write's *name*). Some keys hold a grow-only map, whose entries then
//! follow.

use super::counts::Counts;
use fastrand::Rng;
use gramme_check::{Effect, FinalState, Key, Kind, Read, Write, WriteId};
use gramme_cli::failure::Failure;
use gramme_client::{Client, ContextToken, Error, Got, Options, Sibling};
use gramme_core::Outcome;
use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::rc::Rc;
use std::time::{Duration, Instant};

/// How a client chooses a node.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Class {
    /// Always tries the same node first, and another one if that node fails or does not respond.
    Sticky,
    /// Uses all nodes round-robin.
    Roaming,
}

impl Class {
    pub(super) fn as_str(self) -> &'static str {
        match self {
            Class::Sticky => "loyal",
            Class::Roaming => "roaming",
        }
    }
}

/// One client's requests and their results in one round.
#[derive(Debug)]
pub(super) struct ClientLog {
    pub(super) class: Class,
    pub(super) writes: Vec<Write>,
    pub(super) reads: Vec<Read>,
    pub(super) counts: Counts,
    /// The number of requests that a node served.
    pub(super) served: u64,
    /// Requests that no node served, with the errors.
    pub(super) failed: Vec<String>,
    /// The number of requests that every node would refuse, for example because the key has too many siblings.
    pub(super) refused: u64,
    /// The longest time without a served request, and when that time began.
    pub(super) gap: (Duration, u64),
    /// How long each served request took, in microseconds.
    pub(super) latencies: Vec<u32>,
}

/// The state that all clients of a run share.
pub(super) struct SharedState {
    begun: Instant,
    names: Cell<WriteId>,
    stop: Cell<bool>,
}

impl SharedState {
    pub(super) fn new() -> Rc<SharedState> {
        Rc::new(SharedState { begun: Instant::now(), names: Cell::new(0), stop: Cell::new(false) })
    }

    /// Returns the microseconds since the run began.
    pub(super) fn now(&self) -> u64 {
        self.begun.elapsed().as_micros() as u64
    }

    /// Makes the clients of a round stop after their current request, or lets the clients of the next round begin.
    pub(super) fn set_stop(&self, stop: bool) {
        self.stop.set(stop);
    }

    fn name(&self) -> WriteId {
        self.names.set(self.names.get() + 1);
        self.names.get()
    }
}

/// The keys of one round. Each round has its own keys, so that it can be checked separately, and again at the end.
#[derive(Clone, Copy, Debug)]
pub(super) struct Keys {
    pub(super) round: u32,
    pub(super) cold: u32,
}

impl Keys {
    /// Returns all keys of the round.
    pub(super) fn all(self) -> impl Iterator<Item = Key> {
        let first = self.round * KEYS_PER_ROUND;
        first..first + COLD + self.cold
    }

    fn pick(self, kind: Kind, rng: &mut Rng) -> Key {
        let within = match kind {
            Kind::Growing => rng.u32(..GROWING),
            Kind::LastWriteWins => GROWING + rng.u32(..LAST),
            Kind::Siblings if rng.u32(..3) == 0 => GROWING + LAST + rng.u32(..HOT),
            Kind::Siblings => COLD + rng.u32(..self.cold),
        };
        self.round * KEYS_PER_ROUND + within
    }
}

/// Returns the bucket and the name of a key.
pub(super) fn place(key: Key) -> (&'static str, String) {
    let (round, within) = (key / KEYS_PER_ROUND, key % KEYS_PER_ROUND);
    let is_last = (GROWING..GROWING + LAST).contains(&within) || within >= COUNTERS;
    let bucket = if is_last { "default" } else { "chaos" };
    (bucket, format!("round-{round}/key-{within}"))
}

/// Reads the write's name and the map entries from a value.
pub(super) fn parse(value: &[u8]) -> Option<(WriteId, BTreeMap<u64, u64>)> {
    let mut words = std::str::from_utf8(value).ok()?.split(' ');
    let name = words.next()?.parse().ok()?;
    let entry = |word: &str| {
        let (entry, number) = word.split_once(':')?;
        Some((entry.parse().ok()?, number.parse().ok()?))
    };
    Some((name, words.map(entry).collect::<Option<_>>()?))
}

/// Returns the values in a read's response, in the form that the checkers need. A value that no client wrote gets the name 0.
pub(super) fn values_of(got: &Got) -> FinalState {
    let mut values = FinalState::default();
    let mut add = |bytes: &[u8]| {
        let (name, entries) = parse(bytes).unwrap_or_default();
        values.shown.push(name);
        for (entry, number) in entries {
            let known = values.entries.entry(entry).or_default();
            *known = number.max(*known);
        }
    };
    match got {
        Got::One(value) => add(&value.bytes),
        Got::Siblings(several) => {
            several.siblings.iter().filter_map(|s: &Sibling| s.bytes.as_ref()).for_each(|b| add(b))
        }
        Got::Deleted(_) | Got::Missing => {}
    }
    values
}

/// A client's context for a key, and the writes that it covers.
#[derive(Clone, Debug)]
struct KeyContext {
    token: ContextToken,
    covers: Vec<WriteId>,
}

/// One client of one round.
pub(super) struct Worker {
    client: Client,
    number: u32,
    keys: Keys,
    rng: Rng,
    shared: Rc<SharedState>,
    contexts: BTreeMap<Key, KeyContext>,
    /// When this client's last request was served.
    served_at: Cell<u64>,
    log: RefCell<ClientLog>,
}

impl Worker {
    pub(super) fn new(
        number: u32,
        urls: &[String],
        keys: Keys,
        seed: u64,
        shared: Rc<SharedState>,
    ) -> Result<Worker, Failure> {
        let class = if number.is_multiple_of(2) { Class::Sticky } else { Class::Roaming };
        let mut order = urls.to_vec();
        order.rotate_left(number as usize / 2 % urls.len());
        let options = Options { token: None, spread: class == Class::Roaming };
        let log = ClientLog {
            class,
            writes: Vec::new(),
            reads: Vec::new(),
            counts: Counts::default(),
            served: 0,
            failed: Vec::new(),
            refused: 0,
            gap: (Duration::ZERO, 0),
            latencies: Vec::new(),
        };
        Ok(Worker {
            client: Client::without_asking(&order, options)?,
            number,
            keys,
            rng: Rng::with_seed(seed ^ (u64::from(keys.round) << 32) ^ u64::from(number)),
            served_at: Cell::new(shared.now()),
            shared,
            contexts: BTreeMap::new(),
            log: RefCell::new(log),
        })
    }

    /// Sends requests until the round ends, with at least this pause between two steps.
    pub(super) async fn work(mut self, pause: Duration) -> ClientLog {
        while !self.shared.stop.get() {
            self.step().await;
            if !pause.is_zero() {
                tokio::time::sleep(pause).await;
            }
            if self.rng.u32(..4) == 0 {
                tokio::time::sleep(Duration::from_millis(self.rng.u32(..8).into())).await;
            }
        }
        // The round is over, but the time since the last served request still counts as a gap.
        self.record_gap();
        self.log.into_inner()
    }

    async fn step(&mut self) {
        match self.rng.u32(..100) {
            0..15 => {
                let key = self.keys.pick(Kind::Siblings, &mut self.rng);
                self.get(key, true).await;
            }
            15..35 => self.grow().await,
            35..60 => self.rewrite().await,
            60..72 => {
                let key = self.keys.pick(Kind::Siblings, &mut self.rng);
                self.put(key, Kind::Siblings, None, None, BTreeMap::new()).await;
            }
            72..82 => {
                let key = self.keys.pick(Kind::Siblings, &mut self.rng);
                if self.get(key, false).await {
                    let context = self.contexts.get(&key).cloned();
                    if context.is_some() {
                        self.delete(key, context).await;
                    }
                }
            }
            82..86 => {
                let key = self.keys.pick(Kind::Siblings, &mut self.rng);
                self.delete(key, None).await;
            }
            86..90 => self.count().await,
            _ => {
                let key = self.keys.pick(Kind::LastWriteWins, &mut self.rng);
                self.put(key, Kind::LastWriteWins, None, None, BTreeMap::new()).await;
            }
        }
    }

    /// Increments a counter.
    async fn count(&mut self) {
        let key = self.keys.round * KEYS_PER_ROUND + COUNTERS + self.rng.u32(..COUNTERS_MAX);
        let mut counts = std::mem::take(&mut self.log.borrow_mut().counts);
        let begun = self.shared.now();
        if counts.add(&self.client, key, &mut self.rng).await {
            self.record_gap();
            self.served_at.set(self.shared.now());
            self.log.borrow_mut().served += 1;
        } else {
            // An increment that may have been applied is not retried, so its client waits for a silent home until the timeout. That wait
            // does not count as a gap.
            self.served_at.set(self.served_at.get() + self.shared.now() - begun);
        }
        self.log.borrow_mut().counts = counts;
    }

    /// Reads a grow-only map, merges its siblings, and writes it back with one change: a new set element, or an increment of the client's
    /// own counter.
    async fn grow(&mut self) {
        let key = self.keys.pick(Kind::Growing, &mut self.rng);
        let Some((context, values)) = self.read(key, false).await else { return };
        let mut entries = values.entries;
        let counts = key.is_multiple_of(2);
        let adds = if counts {
            let own = entries.get(&u64::from(self.number)).copied().unwrap_or_default() + 1;
            (u64::from(self.number), own)
        } else {
            (self.shared.names.get() + 1, 1)
        };
        entries.insert(adds.0, adds.1);
        self.put(key, Kind::Growing, context, Some(adds), entries).await;
    }

    /// Reads a key and replaces its value. In some cases it uses the context of an earlier read instead.
    async fn rewrite(&mut self) {
        let key = self.keys.pick(Kind::Siblings, &mut self.rng);
        if (self.rng.u32(..4) > 0 || !self.contexts.contains_key(&key)) && !self.get(key, false).await {
            return;
        }
        let context = self.contexts.get(&key).cloned();
        self.put(key, Kind::Siblings, context, None, BTreeMap::new()).await;
    }

    async fn get(&mut self, key: Key, with_token: bool) -> bool {
        let Some((context, _)) = self.read(key, with_token).await else { return false };
        match context {
            Some(context) => self.contexts.insert(key, context),
            None => self.contexts.remove(&key),
        };
        true
    }

    async fn read(&mut self, key: Key, with_token: bool) -> Option<(Option<KeyContext>, FinalState)> {
        let (bucket, name) = place(key);
        let min = self.contexts.get(&key).filter(|_| with_token).cloned();
        let read_options = gramme_client::Read {
            min: min.as_ref().map(|context| context.token.clone()),
            ..Default::default()
        };
        let invoked = self.shared.now();
        let response = self.client.get_with(bucket, name.as_bytes(), &read_options).await;
        let got = self.served(invoked, "GET", key, response)?.0;
        let values = values_of(&got);
        let context =
            got.context().map(|token| KeyContext { token: token.clone(), covers: values.shown.clone() });
        self.log.borrow_mut().reads.push(Read {
            client: self.number,
            key,
            invoked,
            returned: self.shared.now(),
            after: min.map(|context| context.covers).unwrap_or_default(),
            shown: values.shown.clone(),
        });
        Some((context, values))
    }

    async fn put(
        &mut self,
        key: Key,
        kind: Kind,
        context: Option<KeyContext>,
        adds: Option<(u64, u64)>,
        entries: BTreeMap<u64, u64>,
    ) {
        let (bucket, at) = place(key);
        let name = self.shared.name();
        let mut value = name.to_string();
        for (entry, number) in &entries {
            value.push_str(&format!(" {entry}:{number}"));
        }
        let token = context.as_ref().map(|context| context.token.clone());
        let mut covers = context.map(|context| context.covers).unwrap_or_default();
        let effect =
            if kind == Kind::LastWriteWins { Effect::Supersedes } else { Effect::Replaces(covers.clone()) };
        // In buckets that keep siblings, some values expire soon.
        let ttl = (kind == Kind::Siblings && self.rng.u32(..6) == 0).then_some(TTL_SECONDS);
        let write_options = gramme_client::Write { context: token, ttl_seconds: ttl, ..Default::default() };
        let invoked = self.shared.now();
        let response = self.client.put_with(bucket, at.as_bytes(), value, &write_options).await;
        let (outcome, left_behind) = match &response {
            Ok(written) => (Outcome::Applied, written.via.retried),
            Err(error) => (error.outcome(), true),
        };
        self.record(Write {
            name,
            client: self.number,
            key,
            kind,
            deletes: false,
            expires: ttl.is_some(),
            effect,
            adds,
            invoked,
            returned: self.shared.now(),
            outcome,
            has_abandoned_attempt: left_behind,
        });
        if let Some(written) = self.served(invoked, "PUT", key, response) {
            covers.push(name);
            self.contexts.insert(key, KeyContext { token: written.context, covers });
        }
    }

    async fn delete(&mut self, key: Key, context: Option<KeyContext>) {
        let (bucket, at) = place(key);
        let name = self.shared.name();
        let write_options = gramme_client::Write {
            context: context.as_ref().map(|context| context.token.clone()),
            ..Default::default()
        };
        let effect = match &context {
            Some(context) => Effect::Replaces(context.covers.clone()),
            None => Effect::Supersedes,
        };
        let invoked = self.shared.now();
        let response = self.client.delete(bucket, at.as_bytes(), &write_options).await;
        let (outcome, left_behind) = match &response {
            Ok(Some(written)) => (Outcome::Applied, written.via.retried),
            // There was nothing to delete. But an earlier attempt of the same request may have found and deleted
            // something.
            Ok(None) => (Outcome::MaybeApplied, true),
            Err(error) => (error.outcome(), true),
        };
        self.record(Write {
            name,
            client: self.number,
            key,
            kind: Kind::Siblings,
            deletes: true,
            expires: false,
            effect,
            adds: None,
            invoked,
            returned: self.shared.now(),
            outcome,
            has_abandoned_attempt: left_behind,
        });
        self.contexts.remove(&key);
        if let (Some(Some(written)), Some(context)) = (self.served(invoked, "DELETE", key, response), context)
        {
            let mut covers = context.covers;
            covers.push(name);
            self.contexts.insert(key, KeyContext { token: written.context, covers });
        }
    }

    fn record(&self, write: Write) {
        self.log.borrow_mut().writes.push(write);
    }

    fn served<T>(&self, invoked: u64, method: &str, key: Key, response: Result<T, Error>) -> Option<T> {
        let now = self.shared.now();
        match response {
            Ok(response) => {
                self.record_gap();
                self.served_at.set(now);
                let mut log = self.log.borrow_mut();
                log.served += 1;
                log.latencies.push((now - invoked).min(u32::MAX.into()) as u32);
                Some(response)
            }
            Err(error) if error.is_retryable() => {
                let message = format!("{method} {} at {} ms: {error}", place(key).1, invoked / 1000);
                self.log.borrow_mut().failed.push(message);
                None
            }
            Err(_) => {
                // The store refused the request, but it did respond, so the gap ends here.
                self.record_gap();
                self.served_at.set(now);
                self.log.borrow_mut().refused += 1;
                None
            }
        }
    }

    fn record_gap(&self) {
        let (since, now) = (self.served_at.get(), self.shared.now());
        let gap = Duration::from_micros(now - since);
        let mut log = self.log.borrow_mut();
        if gap > log.gap.0 {
            log.gap = (gap, since);
        }
    }
}

/// The TTL of values that expire.
pub(super) const TTL_SECONDS: u64 = 2;
const GROWING: u32 = 4;
const LAST: u32 = 4;
const HOT: u32 = 4;
/// The number of the first cold key of a round.
const COLD: u32 = GROWING + LAST + HOT;
const KEYS_PER_ROUND: u32 = 1 << 20;
/// The number of the first counter of a round. All other keys come before.
const COUNTERS: u32 = KEYS_PER_ROUND / 2;
const COUNTERS_MAX: u32 = 4;

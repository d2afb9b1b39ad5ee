//! A random walk over the three homes of a cache, with the production rules of [`gramme_core::cache`]. Its steps are:
//!
//! - blind writes, deletes and evictions at any home, as in a network partition or between regions;
//! - in every eighth walk, values that expire, and the tombstones that replace them;
//! - replication that is late, duplicated or lost, and reads of two homes;
//! - pull sessions that pass one key at a time, beside each other, and may be interrupted;
//! - the removal of tombstones that all homes have seen, or that only their own home has seen.
//!
//! A miss is always allowed, except for a key without a TTL under `volatile-lru`. A value that a later write has replaced is not.

mod home;

use super::check::ensure;
use super::step::Broken;
use super::{Invariant, Options, Tally, Violation};
use crate::world::rng::Rng;
use gramme_core::bucket::Evict;
use gramme_core::cache::Outline;
use gramme_core::reclaim::{Reply, fill, furthest, stable};
use gramme_core::{Content, Dot, Frontier, Record, Stamp};
use home::{Home, KEYS, Session};

pub(super) fn walk(seed: u64, steps: usize, mut trace: Option<&mut Vec<String>>) -> Result<Tally, Violation> {
    let mut world = World::new(seed);
    let mut result = (0..steps).try_for_each(|_| {
        let (step, at, other) = (world.rng.below(100), world.rng.index(HOMES), world.rng.index(HOMES));
        let result = world.step(step, at, other);
        trace
            .iter_mut()
            .for_each(|trace| trace.push(format!("step {step} at {at} with {other}: {:?}", world.homes[at])));
        result
    });
    if result.is_ok() {
        world.settle();
        result = (0..KEYS).try_for_each(|key| world.check_at_end(key));
    }
    let options = Options { caches: true, ..Options::default() };
    result.map(|()| world.tally).map_err(|(invariant, detail)| Violation {
        seed,
        steps,
        options,
        invariant,
        detail,
    })
}

struct World {
    rng: Rng,
    policy: Evict,
    has_short_ttls: bool,
    homes: Vec<Home>,
    /// Each session with its receiver.
    sessions: Vec<(usize, Session)>,
    /// The records in flight, each with its receiver, its key and its sender's frontier.
    wire: Vec<(usize, usize, Record, Frontier)>,
    /// The clients' writes to each key, in the order of their stamps.
    writes: [Vec<(Dot, Stamp)>; KEYS],
    now_ms: u64,
    tally: Tally,
}

impl World {
    fn new(seed: u64) -> World {
        let mut rng = Rng::stream(seed, "cache walk", 0);
        let policy = rng.pick(&[Evict::Lru, Evict::VolatileLru]);
        let homes = (0..HOMES).map(|number| Home::new(number, policy)).collect();
        let (sessions, wire, writes) = Default::default();
        World {
            rng,
            policy,
            has_short_ttls: seed.is_multiple_of(8),
            homes,
            sessions,
            wire,
            writes,
            now_ms: 1,
            tally: Tally { runs: 1, ..Tally::default() },
        }
    }

    fn step(&mut self, step: u64, at: usize, other: usize) -> Result<(), Broken> {
        self.advance_clock(1);
        let key = self.rng.index(KEYS);
        match step {
            0..=13 => self.write(at, key, Content::Value(Default::default())),
            14..=17 if !self.is_pinned(key) => self.write(at, key, Content::Tombstone),
            18..=23 if self.has_short_ttls => self.expire(at, key),
            18..=27 if !self.is_pinned(key) => self.evict(at, key),
            28..=44 => self.deliver(),
            45..=53 if at != other => self.begin_pull(at, other),
            54..=78 if !self.sessions.is_empty() => {
                let session = self.rng.index(self.sessions.len());
                self.next_page(session);
            }
            79 => _ = self.sessions.pop(),
            80..=87 if !self.is_serving(at) => self.tally.reclaimed += self.homes[at].forget(self.now_ms),
            88..=91 => self.reclaim(at),
            92.. if at != other => return self.read(at, other, key),
            _ => {}
        }
        Ok(())
    }

    fn advance_clock(&mut self, ms: u64) {
        self.now_ms += ms;
        self.homes.iter_mut().for_each(|home| home.past_ms = self.now_ms.saturating_sub(EXPIRY_AFTER_MS));
    }

    /// As in a node, records are compared with a later cutoff than that for reclaiming.
    fn past_ms(&self) -> u64 {
        self.now_ms.saturating_sub(EXPIRY_AFTER_MS / 2)
    }

    fn is_pinned(&self, key: usize) -> bool {
        self.policy == Evict::VolatileLru && key == 0
    }

    fn write(&mut self, at: usize, key: usize, content: Content) {
        let stamp = Stamp::from_ms(self.now_ms);
        let ttl_ms = match content {
            _ if self.is_pinned(key) => 0,
            Content::Tombstone => 0,
            _ if self.has_short_ttls && self.rng.chance(500) => self.rng.between(1, SHORT_TTL_MS_MAX),
            _ => LONG_TTL_MS,
        };
        self.tally.writes += 1;
        self.tally.deletes += u64::from(content == Content::Tombstone);
        self.writes[key].push((self.homes[at].write(key, content, stamp, ttl_ms), stamp));
        self.replicate(at, key);
    }

    fn evict(&mut self, at: usize, key: usize) {
        if let Some(stamp) = self.visible(&self.homes[at].records[key]) {
            self.homes[at].write(key, Content::Tombstone, stamp, 0);
            self.replicate(at, key);
        }
    }

    fn expire(&mut self, at: usize, key: usize) {
        if self.homes[at].expire(key) {
            self.replicate(at, key);
        }
    }

    fn replicate(&mut self, from: usize, key: usize) {
        for to in (0..HOMES).filter(|&to| to != from) {
            let home = &self.homes[from];
            let frontier = self.rng.pick(&[0, 1, 2]);
            let frontier = [Frontier::none(), home.reclaim.clone(), home.frontier()][frontier].clone();
            self.wire.extend(self.rng.chance(700).then(|| (to, key, home.records[key].clone(), frontier)));
        }
    }

    fn deliver(&mut self) {
        if !self.wire.is_empty() {
            let position = self.rng.index(self.wire.len());
            let (to, key, record, frontier) = if self.rng.chance(200) {
                self.wire[position].clone()
            } else {
                self.wire.swap_remove(position)
            };
            self.merge(to, key, &record, &frontier);
        }
    }

    fn merge(&mut self, at: usize, key: usize, record: &Record, sender_frontier: &Frontier) {
        let sessions =
            self.sessions.iter_mut().filter(|(receiver, _)| *receiver == at).map(|(_, session)| session);
        self.tally.stale += u64::from(!self.homes[at].merge(key, record, sender_frontier, sessions));
    }

    fn is_serving(&self, at: usize) -> bool {
        self.sessions.iter().any(|(_, session)| session.sender == at)
    }

    fn begin_pull(&mut self, at: usize, from: usize) {
        if self.sessions.len() < SESSIONS_MAX {
            self.sessions.push((at, self.homes[from].begin_session(from, &self.homes[at].seen)));
        }
    }

    fn next_page(&mut self, position: usize) {
        let (at, session) = self.sessions[position].clone();
        let (key, record) = (session.next_key, self.homes[session.sender].records[session.next_key].clone());
        if record.is_new_to(&session.receiver_seen) {
            self.merge(at, key, &record, &session.frontier);
        }
        if let Some(cache) = &session.cache {
            let past_ms = self.past_ms();
            self.tally.conflicts +=
                u64::from(self.homes[at].purge(key, &Outline::from_record(&record, past_ms), cache));
        }
        self.sessions[position].1.next_key += 1;
        if key + 1 == KEYS {
            self.tally.pulls += u64::from(self.homes[at].end_session(self.sessions.remove(position).1));
        }
    }

    fn reclaim(&mut self, at: usize) {
        let bases: Vec<Frontier> = self.homes.iter().map(|home| home.seen.bases()).collect();
        if !self.is_serving(at) {
            self.homes[at].settle(stable(bases.iter().map(Some)), furthest(bases.iter().map(Some)));
        }
    }

    /// Reads two homes. The result must be no older than any write whose tombstone one of them may have removed.
    fn read(&mut self, at: usize, other: usize, key: usize) -> Result<(), Broken> {
        let frontiers = [at, other].map(|home| self.homes[home].frontier());
        let vouched = [at, other].map(|home| self.homes[home].vouched());
        let records = [at, other].map(|home| self.homes[home].records[key].clone());
        let past_ms = self.past_ms();
        let result =
            fill(&[0, 1].map(|n| Reply { record: &records[n], frontier: &frontiers[n] }), past_ms).record;
        let shown = self.visible(&result);
        self.homes[at].purge_after_read(
            key,
            &Outline::after_read(&records[1], &records[0], &result, past_ms),
            &frontiers[1],
        );
        let is_settled = |(dot, _): &&(Dot, Stamp)| vouched.iter().any(|frontier| frontier.covers(*dot));
        let last = self.writes[key].iter().rfind(is_settled).map(|(_, stamp)| *stamp);
        ensure(shown.is_none() || shown >= last, Invariant::NoResurrection, || {
            format!("key {key}: homes {at} and {other} show the write of {shown:?}, after that of {last:?}")
        })
    }

    /// Lets all homes converge. The records that are still in flight arrive in between.
    fn settle(&mut self) {
        self.sessions.clear();
        self.advance_clock(SHORT_TTL_MS_MAX + EXPIRY_AFTER_MS);
        for round in 0..ROUNDS {
            for (at, from) in
                (0..HOMES * HOMES).map(|n| (n / HOMES, n % HOMES)).filter(|(at, from)| at != from)
            {
                self.begin_pull(at, from);
                (0..KEYS).for_each(|_| self.next_page(0));
            }
            (0..HOMES).for_each(|at| self.reclaim(at));
            (0..HOMES * KEYS).for_each(|n| _ = self.homes[n / KEYS].expire(n % KEYS));
            while round == ROUNDS / 2 && !self.wire.is_empty() {
                self.deliver();
            }
        }
    }

    fn check_at_end(&self, key: usize) -> Result<(), Broken> {
        let (shown, last) =
            (self.visible(&self.homes[0].records[key]), self.writes[key].last().map(|(_, stamp)| *stamp));
        for (at, home) in self.homes.iter().enumerate() {
            let (record, here) = (&home.records[key], self.visible(&home.records[key]));
            ensure(here == shown, Invariant::Convergence, || {
                format!("key {key}: home 0 shows {shown:?}, home {at} {here:?}")
            })?;
            let is_clean = home.caches.is_empty() && (record.is_empty() || record.values(0).next().is_some());
            ensure(is_clean, Invariant::TombstonesGo, || format!("key {key}: home {at} keeps {home:?}"))?;
        }
        let invariant = if shown.is_none() { Invariant::NoLoss } else { Invariant::NoResurrection };
        ensure(shown == last || shown.is_none() && !self.is_pinned(key), invariant, || {
            format!("key {key} shows the write of {shown:?}, but the last was at {last:?}")
        })
    }

    /// Returns the stamp of the value that readers see.
    fn visible(&self, record: &Record) -> Option<Stamp> {
        record.last_written().filter(|last| last.is_live(self.now_ms)).map(|last| last.stamp)
    }
}

const HOMES: usize = 3;
const SESSIONS_MAX: usize = 3;
const ROUNDS: usize = 10;
const EXPIRY_AFTER_MS: u64 = 6;
const SHORT_TTL_MS_MAX: u64 = 60;
/// Longer than any walk.
const LONG_TTL_MS: u64 = 1 << 40;

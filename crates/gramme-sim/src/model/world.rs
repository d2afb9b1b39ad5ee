//! The state of a walk (a randomized test of the versioning rules): its nodes, the messages in flight, and the ground truth about every
//! write, including its full causal history.
//!
//! A write is identified by its request id, which is also its index in `World::writes`. A retry counts as the same write.

mod parts;

pub(super) use parts::{ClientContext, Message, Node, Past, Session, Store, Write};

use super::counts::start;
use super::{Invariant, Tally};
use crate::world::rng::Rng;
use bytes::Bytes;
use gramme_core::closed::{self, Closed};
use gramme_core::collection::Kind;
use gramme_core::reclaim::{Admission, Reply, Settling, admit, fill, has_lost_data, purge, strip_clock};
use gramme_core::record::checksum;
use gramme_core::seen::SeenRow;
use gramme_core::{
    Content, Context, Dot, Frontier, Incarnation, NodeId, Record, RequestId, Seen, Sibling, Stamp,
};
use std::rc::Rc;

/// Nodes 0, 1 and 2 are the homes.
pub(super) const HOMES: [usize; 3] = [0, 1, 2];
pub(super) const FALLBACK: usize = 3;
pub(super) const NODES: usize = 4;
pub(super) const KEYS: usize = 2;
/// The maximum number of writes in one walk. After that, clients stop writing.
pub(super) const WRITES_MAX: usize = 64 * PAST_WORDS;
const PAST_WORDS: usize = 4;
/// The maximum clock skew between nodes, and the maximum TTL, both in ticks. Time advances by one tick with each write attempt.
const LAG_MAX: u64 = 4;
const TTL_MAX: u64 = 24;

pub(super) struct World<'a> {
    pub(super) rng: Rng,
    pub(super) nodes: Vec<Node>,
    pub(super) wire: Vec<Message>,
    /// Messages that arrive much later, or never.
    pub(super) late: Vec<Message>,
    pub(super) writes: Vec<Write>,
    pub(super) contexts: Vec<ClientContext>,
    pub(super) tally: Tally,
    /// Whether clients retry writes, possibly after an arbitrarily long delay. True in half of the walks.
    pub(super) clients_retry: bool,
    /// Whether clients add to counters.
    pub(super) counts: bool,
    /// Whether clients modify collections.
    pub(super) sets: bool,
    /// The type of collection that clients modify.
    pub(super) kind: Kind,
    pub(super) streams: super::streams::History,
    /// How many runs (sums of one coordinator's consecutive increments) a counter keeps; see [`gramme_core::counter`].
    pub(super) runs_kept: usize,
    /// Whether homes remove tombstones. They do in most walks.
    pub(super) reclaims: bool,
    /// Whether half of the values are written with a TTL. `lags` is how far each node's system clock is behind.
    pub(super) expires: bool,
    lags: [u64; NODES],
    pub(super) broken: Option<(Invariant, String)>,
    /// The pending proposal to close an incarnation, that is, to decide which of its writes are valid. `finals` holds the valid writes of
    /// each incarnation that is already closed.
    pub(super) closing: Option<super::ending::Proposal>,
    pub(super) finals: Vec<(Incarnation, SeenRow)>,
    pub(super) incarnations: u64,
    ticks: u64,
    trace: Option<&'a mut Vec<String>>,
}

impl<'a> World<'a> {
    pub(super) fn new(seed: u64, trace: Option<&'a mut Vec<String>>) -> World<'a> {
        let mut world = World {
            rng: Rng::stream(seed, "walk", 0),
            nodes: Vec::with_capacity(NODES),
            wire: Vec::new(),
            late: Vec::new(),
            writes: Vec::new(),
            contexts: Vec::new(),
            tally: Tally { runs: 1, ..Tally::default() },
            clients_retry: false,
            counts: false,
            sets: false,
            kind: [Kind::Hash, Kind::Sorted, Kind::Set, Kind::List, Kind::Stream][seed as usize % 5],
            streams: super::streams::History::new(seed.is_multiple_of(2)),
            runs_kept: 0,
            reclaims: true,
            expires: false,
            lags: [0; NODES],
            broken: None,
            closing: None,
            finals: Vec::new(),
            incarnations: 0,
            ticks: 0,
            trace,
        };
        world.clients_retry = world.rng.chance(500);
        world.reclaims = world.rng.chance(850);
        world.expires = world.rng.chance(400);
        world.lags = std::array::from_fn(|_| world.rng.below(LAG_MAX));
        for _ in 0..NODES {
            let store = Store::new(world.new_incarnation());
            world.nodes.push(Node { alive: true, live: store.clone(), durable: store, backup: None });
        }
        world
    }

    pub(super) fn log(&mut self, line: impl FnOnce() -> String) {
        if let Some(trace) = &mut self.trace {
            trace.push(line());
        }
    }

    /// Returns an incarnation that no node has had.
    pub(super) fn new_incarnation(&mut self) -> Incarnation {
        self.incarnations += 1;
        Incarnation(self.incarnations)
    }

    /// Returns a node's expiry cutoff: the node treats a value as expired if its TTL ended at or before this time.
    pub(super) fn past(&self, at: usize) -> u64 {
        self.ticks.saturating_sub(LAG_MAX + self.lags[at])
    }

    /// Advances time until every value with a TTL has expired.
    pub(super) fn expire_all(&mut self) {
        self.ticks += TTL_MAX + 2 * LAG_MAX;
    }

    /// Returns the result of a client read from these nodes: the merged record, and all writes in its causal history.
    pub(super) fn read(&self, key: usize, nodes: &[usize]) -> (Record, Past) {
        let frontiers: Vec<Frontier> = nodes.iter().map(|&node| self.nodes[node].live.vouched()).collect();
        let replies: Vec<Reply<'_>> = nodes
            .iter()
            .zip(&frontiers)
            .map(|(&node, frontier)| Reply { record: &self.nodes[node].live.records[key], frontier })
            .collect();
        let merged = fill(&replies, self.past(nodes[0])).record;
        let past = self.past_of(&merged);
        (merged, past)
    }

    /// Returns a record's causal history: the writes that created its siblings, and all writes that causally precede them.
    pub(super) fn past_of(&self, record: &Record) -> Past {
        let mut past = Past::default();
        for write in writes_of(record) {
            past.add(write);
            past.join(&self.writes[write].past);
        }
        past
    }

    /// Simulates a client write with the given context, coordinated by node `at`.
    pub(super) fn write(&mut self, at: usize, context: &ClientContext, delete: bool) {
        if self.writes.len() == WRITES_MAX {
            return;
        }
        let ttl =
            if self.expires && !delete && self.rng.chance(500) { 1 + self.rng.below(TTL_MAX) } else { 0 };
        self.tally.chained += u64::from(context.from_put);
        let number = self.begin(context, delete, 0, ttl);
        self.attempt(at, number);
    }

    /// Records a client's write, and returns its index.
    pub(super) fn begin(&mut self, context: &ClientContext, delete: bool, adds: i64, ttl: u64) -> usize {
        self.tally.writes += 1;
        self.tally.deletes += u64::from(delete);
        self.tally.additions += u64::from(adds > 0);
        self.writes.push(Write {
            key: context.key,
            delete,
            adds,
            ttl,
            past: context.past,
            context: context.context.clone(),
            dots: Vec::with_capacity(1),
            coordinators: 0,
            holders: 0,
            acked: false,
        });
        self.writes.len() - 1
    }

    /// Simulates a blind write (one without a context) to the first key.
    pub(super) fn write_blind(&mut self, at: usize) {
        let blind = ClientContext { key: 0, context: Rc::default(), past: Past::default(), from_put: false };
        self.write(at, &blind, false);
    }

    /// Makes one attempt at a write. If the coordinator has the write from an earlier attempt, it resends its record; otherwise it assigns
    /// a dot.
    pub(super) fn attempt(&mut self, at: usize, number: usize) {
        let (key, context) = (self.writes[number].key, self.writes[number].context.clone());
        let local = self.nodes[at].live.records[key].clone();
        let sibling = self.sibling(at, number);
        let taken = |s: &Sibling| s.request == sibling.request && s.checksum == sibling.checksum;
        if local.siblings().iter().any(taken) {
            self.replicate(at, key, &local);
            return;
        }
        self.coordinate(at, number, &local, &context, sibling);
    }

    /// Stores a write at its coordinator, replacing the versions that the context covers, and replicates it.
    pub(super) fn coordinate(
        &mut self,
        at: usize,
        number: usize,
        local: &Record,
        context: &Context,
        sibling: Sibling,
    ) {
        let (key, dot) = (self.writes[number].key, sibling.dot);
        if local.clock.last_of(dot.incarnation).is_some_and(|run| run.hi >= dot.n) {
            let detail = format!("key {key}: write {number} would be {dot}, which is already in use");
            self.broken = Some((Invariant::DotsOnce, detail));
            return;
        }
        self.nodes[at].live.n = dot.n;
        let mut record = local.put(context, sibling.clone());
        record.collapse_retries();
        let record = Rc::new(self.strip(at, record, local));
        let live = &mut self.nodes[at].live;
        Rc::make_mut(&mut live.seen).add(dot);
        live.records[key] = record.clone();
        let write = &mut self.writes[number];
        write.dots.push(dot);
        write.coordinators |= 1 << at;
        let mut past = write.past;
        past.add(number);
        let new_context = context.after_put(&sibling, NodeId(at as u64 + 1));
        self.contexts.push(ClientContext { key, context: Rc::new(new_context), past, from_put: true });
        self.log(|| format!("node {at} takes write {number} of key {key} as {dot}: {}", brief(&record)));
        self.replicate(at, key, &record);
    }

    pub(super) fn sibling(&mut self, at: usize, number: usize) -> Sibling {
        let live = &self.nodes[at].live;
        let dot = Dot::new(live.incarnation, live.n + 1);
        let value = if self.counts { start(number).to_string().into() } else { Bytes::new() };
        let content = if self.writes[number].delete { Content::Tombstone } else { Content::Value(value) };
        self.ticks += 1;
        Sibling {
            dot,
            checksum: checksum(&content),
            content,
            stamp: Stamp::from_ms(self.ticks),
            request: RequestId(number as u128),
            author: NodeId(at as u64 + 1),
            ttl_ms: self.writes[number].ttl,
            content_type: Default::default(),
            meta: Vec::new(),
        }
    }

    /// Sends a coordinator's record to the homes, and sometimes to the fallback.
    fn replicate(&mut self, at: usize, key: usize, record: &Rc<Record>) {
        let sender_frontier = self.nodes[at].live.vouched();
        for to in HOMES.into_iter().filter(|&to| to != at) {
            let message =
                Message::Record { to, key, record: record.clone(), sender_frontier: sender_frontier.clone() };
            if self.rng.chance(200) {
                self.late.push(message.clone());
                if self.rng.chance(400) {
                    continue;
                }
            }
            self.wire.push(message);
        }
        if at != FALLBACK && self.rng.chance(250) {
            self.wire.push(Message::Record { to: FALLBACK, key, record: record.clone(), sender_frontier });
        }
    }

    /// Merges a record from another node, as a real replica does. The node checks whether the record reveals local data loss (the
    /// tripwire), refuses void writes (those excluded when their incarnation was frozen or closed), ignores stale copies, merges the rest,
    /// and updates its seen clock. Returns `false` if it refused the record.
    pub(super) fn merge(
        &mut self,
        at: usize,
        key: usize,
        record: &Record,
        sender_frontier: &Frontier,
    ) -> bool {
        let mine = self.nodes[at].live.records[key].clone();
        let frontier = self.nodes[at].live.frontier.clone();
        if has_lost_data(&mine, record, self.nodes[at].live.incarnation, &frontier) {
            self.tally.trips += 1;
            self.log(|| format!("node {at} fires the tripwire for key {key}"));
            self.renew(at);
        }
        let past = self.past(at);
        let live = &mut self.nodes[at].live;
        let closed = live.closed.clone();
        let Some(record) = closed.admit(record) else {
            self.tally.void += 1;
            self.log(|| format!("node {at} refuses a void state of key {key}"));
            return false;
        };
        let admitted = match admit(&mine, record, &frontier, sender_frontier, past) {
            Admission::Join(admitted) => admitted,
            Admission::Stale => {
                self.tally.stale += 1;
                self.log(|| format!("node {at} ignores a late state of key {key}: {}", brief(record)));
                return true;
            }
        };
        if record.siblings().iter().any(|s| !live.seen.has(s.dot)) {
            let seen = Rc::make_mut(&mut live.seen);
            for s in record.siblings() {
                seen.add(s.dot);
            }
        }
        if mine.lacks(&admitted) {
            let mut joined = mine.join(&admitted);
            if joined.collapse_retries() {
                live.n += 1;
                let event = Dot::new(live.incarnation, live.n);
                Rc::make_mut(&mut live.seen).add(event);
                joined = joined.with_event(event);
            }
            let joined = self.strip(at, joined, &mine);
            self.log(|| format!("node {at} now has, of key {key}: {}", brief(&joined)));
            self.nodes[at].live.records[key] = Rc::new(joined);
            self.check_hidden(at, key, &mine);
        }
        true
    }

    /// After a node has changed a record, prunes old dots from the record's vector clock, as far as the node's frontier allows.
    fn strip(&mut self, at: usize, after: Record, before: &Record) -> Record {
        let runs = after.clock.span();
        let after = strip_clock(after, before, &self.nodes[at].live.vouched(), 0);
        self.tally.stripped += u64::from(after.clock.span() < runs);
        after
    }

    /// Checks that a deleted value is not resurrected: once a home has removed a tombstone, no older acknowledged value may appear there.
    /// In an `lww` bucket, the tombstone shadowed that value on every node that stored both. Values that only the fallback accepted are
    /// exempt, since no home knows of them.
    fn check_hidden(&mut self, at: usize, key: usize, before: &Record) {
        let live = &self.nodes[at].live;
        let is_shown = |s: &Sibling| {
            let write = &self.writes[writer_of(s)];
            let at_a_home = write.dots.len() == 1 && write.coordinators >> FALLBACK & 1 == 0;
            s.stamp < live.reclaimed_stamp[key] && !s.is_dead(u64::MAX) && write.acked && at_a_home
        };
        let is_new = |s: &Sibling| before.sibling(s.dot).is_none();
        let faults = self.tally.disk_faults + self.tally.silent_losses + u64::from(self.counts || self.sets);
        let shown = live.records[key].siblings().iter().find(|s| is_new(s) && is_shown(s)).map(writer_of);
        if let Some(shown) = shown.filter(|_| at != FALLBACK && faults == 0) {
            let detail =
                format!("key {key}: write {shown} comes to node {at}, which has removed a newer tombstone");
            self.broken = Some((Invariant::HiddenStaysHidden, detail));
        }
    }

    /// Gives a node a new incarnation, which is durable before its first use.
    pub(super) fn renew(&mut self, at: usize) {
        let incarnation = self.new_incarnation();
        let node = &mut self.nodes[at];
        for store in [&mut node.live, &mut node.durable] {
            store.incarnation = incarnation;
            store.n = 0;
        }
    }

    pub(super) fn deliver(&mut self, message: Message) {
        match message {
            Message::Record { to, key, record, sender_frontier } => {
                if self.nodes[to].alive {
                    self.merge(to, key, &record, &sender_frontier);
                    self.log(|| format!("node {to} is sent, for key {key}: {}", brief(&record)));
                }
            }
            Message::Pull { to, from, life, seen, closed } => self.serve_pull(to, from, life, &seen, &closed),
            Message::Pulled { to, from, life, session } => {
                if self.nodes[to].alive && self.nodes[to].live.incarnation == life {
                    self.take_session(to, from, &session);
                }
            }
            Message::Report { to, from, life, base } => {
                if self.nodes[to].alive {
                    let known = &mut self.nodes[to].live.reported[from];
                    match known {
                        Some((generation, _)) if *generation > life => {}
                        Some((generation, before)) if *generation == life => *before = before.join(&base),
                        _ => *known = Some((life, base)),
                    }
                }
            }
            Message::Close { to, incarnation, set } => {
                if self.nodes[to].alive {
                    self.end(to, incarnation, &set);
                }
            }
        }
    }

    /// Starts a pull session: `from` asks `to` for the writes that `from` has not seen, or for all writes if `from` has lost its data.
    pub(super) fn pull(&mut self, from: usize, to: usize) {
        let live = &self.nodes[from].live;
        let seen = if live.is_joining() { Rc::default() } else { live.seen.clone() };
        let (life, closed) = (live.incarnation, live.closed.clone());
        self.wire.push(Message::Pull { to, from, life, seen, closed });
    }

    fn serve_pull(&mut self, at: usize, to: usize, life: Incarnation, seen: &Seen, closed: &Closed) {
        if !self.nodes[at].alive || self.nodes[at].live.is_joining() {
            return;
        }
        self.learn_ends(at, closed);
        let live = &self.nodes[at].live;
        if live.is_joining() {
            return;
        }
        let session = Session {
            seen: live.seen.clone(),
            frontier: live.frontier.clone(),
            closed: live.closed.clone(),
            news: (0..KEYS).filter(|&key| live.records[key].is_new_to(seen)).collect(),
            records: live.records.clone(),
        };
        self.wire.push(Message::Pulled { to, from: at, life, session: Rc::new(session) });
    }

    fn take_session(&mut self, at: usize, from: usize, session: &Session) {
        self.learn_ends(at, &session.closed);
        let mut is_complete = true;
        for &key in &session.news {
            is_complete &= self.merge(at, key, &session.records[key], &session.frontier);
        }
        if !is_complete {
            return; // The node refused a record, so the whole session fails.
        }
        let live = &mut self.nodes[at].live;
        if live.is_joining() {
            for (mine, theirs) in live.records.iter_mut().zip(&session.records) {
                if let Some(purged) = purge(mine, theirs, &session.frontier, &live.frontier) {
                    *mine = Rc::new(purged);
                }
            }
        }
        live.frontier = live.frontier.join(&session.frontier);
        Rc::make_mut(&mut live.seen).join(&session.seen);
        live.awaits &= !(1 << from);
        self.tally.pulls += 1;
        self.log(|| format!("node {at} has pulled from node {from}"));
    }

    /// Sends home `to` a report of the writes that home `from` has seen and made durable.
    pub(super) fn report(&mut self, from: usize, to: usize) {
        let node = &self.nodes[from];
        if node.live.is_joining() || node.durable.is_joining() {
            return;
        }
        let (life, base) = (node.durable.generation, closed::bases(&node.durable.seen, &node.durable.closed));
        self.wire.push(Message::Report { to, from, life, base });
    }

    /// Makes everything in a node's memory durable. A write that is now durable at two nodes is acknowledged.
    pub(super) fn sync(&mut self, at: usize) {
        let node = &mut self.nodes[at];
        node.durable = node.live.clone();
        // A write counts as stored if the record contains it, or contains a later write whose client had seen it. The record's vector clock
        // cannot be trusted for this: after a home silently loses a key, its clock may cover writes that it no longer has.
        let stored = node.durable.records.clone().map(|record| {
            writes_of(&record).fold(Past::default(), |mut past, write| {
                past.add(write);
                past.join(&self.writes[write].past);
                past
            })
        });
        for (number, write) in self.writes.iter_mut().enumerate().filter(|(_, w)| !w.acked) {
            if stored[write.key].has(number) {
                write.holders |= 1 << at;
                write.acked = write.holders & write.coordinators != 0 && write.holders.count_ones() >= 2;
                self.tally.acked += u64::from(write.acked);
            }
        }
    }

    /// Restarts a node from its disk, with a new incarnation.
    pub(super) fn restart(&mut self, at: usize) {
        let mut store = self.nodes[at].durable.clone();
        store.incarnation = self.new_incarnation();
        store.n = 0;
        store.settling = Settling::default();
        let node = &mut self.nodes[at];
        (node.live, node.durable, node.alive) = (store.clone(), store, true);
        // A write that its coordinator has lost is never acknowledged, even if it arrives elsewhere later.
        let is_lost = |write: &&mut Write| !write.acked && write.holders >> at & 1 == 0;
        self.writes.iter_mut().filter(is_lost).for_each(|write| write.coordinators &= !(1 << at));
        self.tally.restarts += 1;
    }

    /// Discards a replica's data, because its disk was lost, restored from a backup or abandoned. The replica restarts empty with a new
    /// incarnation. The backup's records are sent to the other homes as late messages.
    pub(super) fn quarantine(&mut self, at: usize, backup: Option<Store>) {
        let mut store = Store::new(self.new_incarnation());
        if at != FALLBACK {
            store.awaits =
                HOMES.into_iter().filter(|&home| home != at).fold(0, |bits, home| bits | 1 << home);
        }
        store.generation = store.incarnation.0;
        for (key, record) in backup.iter().flat_map(|b| b.records.iter().enumerate()) {
            for to in HOMES.into_iter().filter(|&to| to != at && !record.is_empty()) {
                let sender_frontier = Frontier::none();
                self.late.push(Message::Record { to, key, record: record.clone(), sender_frontier });
            }
        }
        let node = &mut self.nodes[at];
        (node.live, node.durable, node.alive) = (store.clone(), store, true);
    }

    /// Deletes the fallback's hint store once it is drained, which also ends the store's incarnation. The fallback still knows which
    /// incarnations are closed.
    pub(super) fn drop_hints(&mut self) {
        let closed = self.nodes[FALLBACK].live.closed.clone();
        self.quarantine(FALLBACK, None);
        let node = &mut self.nodes[FALLBACK];
        node.live.closed = closed.clone();
        node.durable.closed = closed;
    }
}

/// Returns the indexes of the writes that created a record's siblings.
pub(super) fn writes_of(record: &Record) -> impl Iterator<Item = usize> {
    record.siblings().iter().map(writer_of)
}

/// Returns the index of the write that created a sibling.
pub(super) fn writer_of(sibling: &Sibling) -> usize {
    sibling.request.0 as usize
}

/// Formats a record on one line: the intervals of its clock, and its siblings with their writes.
fn brief(record: &Record) -> String {
    let runs = record.clock.intervals().iter();
    let runs: Vec<String> = runs.map(|i| format!("{}({},{}]", i.incarnation.0, i.lo, i.hi)).collect();
    let dot = |s: &Sibling| format!("{}.{}=write {}", s.dot.incarnation.0, s.dot.n, s.request.0);
    let siblings: Vec<String> = record.siblings().iter().map(dot).collect();
    let spent: Vec<String> = record.spent().iter().map(|s| s.request.0.to_string()).collect();
    format!("{} | {} | spent {}", runs.join(" "), siblings.join(", "), spent.join(" "))
}

#[cfg(test)]
mod tests;

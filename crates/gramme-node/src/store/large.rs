//! Large collections. The record's row holds only summaries, and each element has a row of its own, so a change writes little.
//! `docs/format/rows.md` has the byte layout.
//!
//! The checksum of a summary identifies one *state* of a collection. The store keeps states in memory, where they share their common
//! elements. Nodes send each other records with summaries, plus the delta of a write. A node completes such a record from the states that
//! it knows, or else fetches what it lacks ([`crate::shard::fetch`]).

mod busy;
mod damage;
mod element_rows;
mod latest;
mod prepared;
mod push_bases;
mod transient;

pub(super) use element_rows::element_pages;
pub(crate) use element_rows::{changed_elements, differ_in, may_have_elements};
pub(super) use prepared::BulkRows;
pub(crate) use prepared::Prepared;

use super::rows::{self, KIND_DATA, KIND_HINT};
use super::{Store, StoredRecord};
use crate::env::{Env, Mono};
use crate::memory::Pressure;
use bytes::Bytes;
use gramme_commands::round::collection_memory;
use gramme_core::Record;
use gramme_core::codec::{RecordPeek, decode_record};
use gramme_core::collection::{Changes, Elements};
use gramme_core::limits::{BULK_FROM, REQUEST_MS};
use latest::Latest;
use push_bases::PushBases;
use std::cell::Cell;
use std::collections::{BTreeMap, BTreeSet};
use std::rc::{Rc, Weak};
use std::sync::Arc;
use std::time::Duration;
use transient::Transient;

/// The states of large collections that a shard has in memory.
pub(super) struct Large {
    /// The latest records of this node's own rows.
    own: Latest<Rc<StoredRecord>>,
    /// The states last received from other nodes, if the local row has not changed since. They never count as this node's reply to a read.
    /// They only save peers from resending elements that this node already has.
    borrowed: Latest<Arc<Elements>>,
    transient: Transient,
    push_bases: PushBases,
    /// How many collections have entered `own` or `borrowed` since the last sweep of `transient`, and their memory.
    arrivals: (usize, u64),
    bytes_max: u64,
    /// The rows that are being read from the engine, each with whether it has changed meanwhile.
    loads: BTreeMap<Bytes, Weak<Cell<bool>>>,
    prepared: Vec<Weak<Prepared>>,
}

impl Default for Large {
    fn default() -> Large {
        Large::new(0, 0)
    }
}

impl Large {
    pub(super) fn new(seed: u64, bytes_max: u64) -> Large {
        let (own, borrowed) = (Latest::new(seed, bytes_max), Latest::new(seed, bytes_max));
        Large {
            own,
            borrowed,
            transient: Transient::default(),
            push_bases: PushBases::default(),
            arrivals: (0, 0),
            bytes_max,
            loads: BTreeMap::new(),
            prepared: Vec::new(),
        }
    }

    pub(super) fn latest(&mut self, row: &[u8]) -> Option<Rc<StoredRecord>> {
        self.own.get(row).cloned()
    }

    /// Records the new state of a changed row.
    pub(super) fn note_change(&mut self, row: &Bytes, stored: &Rc<StoredRecord>, now: impl FnOnce() -> Mono) {
        if let Some(has_changed) = self.loads.remove(row).and_then(|load| load.upgrade()) {
            has_changed.set(true);
        }
        self.borrowed.take(row);
        let before = if stored.is_large {
            self.note(row, stored)
        } else {
            self.own.take(row).map(|entry| entry.state)
        };
        if stored.is_large || before.is_some() {
            let now = now();
            self.own.count_change(row, now);
            before
                .iter()
                .flat_map(|record| record.large_collections())
                .for_each(|elements| self.transient.keep(row, elements, now));
        }
    }

    fn note(&mut self, row: &Bytes, stored: &Rc<StoredRecord>) -> Option<Rc<StoredRecord>> {
        let bytes = stored.large_collections().map(|elements| collection_memory(elements)).max().unwrap_or(0);
        let before = self.own.insert(row, stored.clone(), bytes);
        if before.is_none() {
            self.count_arrival(bytes);
        }
        before
    }

    /// Counts a collection that was not cached. When many pass through the caches, their transient states must leave soon after them.
    fn count_arrival(&mut self, bytes: u64) {
        self.arrivals = (self.arrivals.0 + 1, self.arrivals.1 + bytes);
        if self.arrivals.0 >= SWEEP_ARRIVALS_MIN && self.arrivals.1 >= self.bytes_max / 4 {
            self.arrivals = (0, 0);
            let cached = self.own.all().map(|(row, _)| row).chain(self.borrowed.all().map(|(row, _)| row));
            let keys: BTreeSet<Bytes> = cached.map(rows::rest).collect();
            self.transient.sweep(|key| keys.contains(key));
        }
    }

    /// Registers a load of a row. Returns a flag that is set when the row next changes.
    fn begin_load(&mut self, row: &Bytes) -> Rc<Cell<bool>> {
        self.loads.retain(|_, load| load.strong_count() > 0);
        let has_changed = self.loads.get(row).and_then(Weak::upgrade).unwrap_or_default();
        self.loads.insert(row.clone(), Rc::downgrade(&has_changed));
        has_changed
    }

    pub(super) fn forget(&mut self, row: &Bytes) {
        let forgotten = self.own.take(row);
        self.own.garbage.extend(forgotten.map(|entry| entry.state));
    }

    pub(super) fn forget_all(&mut self, prefix: &[u8]) {
        let rows = self.own.all().map(|(row, _)| row).filter(|row| row.starts_with(prefix));
        rows.cloned().collect::<Vec<_>>().iter().for_each(|row| self.forget(row));
    }

    /// Drops all collections except the `kept` most recently used, and the states that no write in flight is likely to need.
    pub(super) fn evict(&mut self, kept: usize, now: Mono) {
        self.own.evict(kept);
        self.borrowed.evict(kept);
        self.transient.expire_after(Duration::from_millis(REQUEST_MS / 4), now);
    }

    /// Frees the states that have left the caches on another thread. Freeing a million elements takes half a second.
    pub(super) fn discard_garbage(&mut self, env: &Env) {
        let mut garbage = std::mem::take(&mut self.transient.garbage);
        garbage.append(&mut self.borrowed.garbage);
        self.own.garbage.drain(..).for_each(|stored| garbage.extend(stored.large_collections().cloned()));
        garbage.retain(|elements| elements.len() >= BULK_FROM);
        if !garbage.is_empty() {
            env.discard(garbage);
        }
    }

    /// Whether it is time for [`Large::discard_garbage`]. The replaced states of a busy collection are many, and small.
    fn has_much_garbage(&self) -> bool {
        !self.own.garbage.is_empty()
            || !self.borrowed.garbage.is_empty()
            || self.transient.garbage.len() >= GARBAGE_STATES_MAX
    }

    /// Finds a matching state of a key's collection. Tries the borrowed state, then the home row `row`, then the key's hint.
    fn find(&mut self, row: &Bytes, matches: impl Fn(&&Arc<Elements>) -> bool) -> Option<Arc<Elements>> {
        let mut own = |row: &Bytes| self.own.get(row)?.large_collections().find(&matches).cloned();
        let borrowed = self.borrowed.get(row).filter(&matches).cloned();
        borrowed.or_else(|| own(row)).or_else(|| own(&hint_row(row)))
    }
}

pub(super) fn hint_row(row: &Bytes) -> Bytes {
    assert_eq!(row[2], KIND_DATA);
    [&row[..2], &[KIND_HINT], &row[3..]].concat().into()
}

/// In these functions `row` is the key's home row, even on a node that is not a home.
impl Store {
    /// Returns the state of a large collection that has this checksum, if it is in memory.
    pub(crate) fn state(&self, row: &Bytes, checksum: u64) -> Option<Arc<Elements>> {
        let large = &mut self.state.borrow_mut().large;
        let transient = large.transient.find(row, checksum).cloned();
        transient.or_else(|| large.find(row, |elements| elements.checksum() == checksum))
    }

    pub(crate) fn has_large(&self, row: impl FnOnce() -> Bytes) -> bool {
        let own = &self.state.borrow().large.own;
        !own.is_empty() && own.peek(&row()).is_some()
    }

    /// Returns the latest state of a large collection that this node knows.
    pub(crate) fn base(&self, row: &Bytes) -> Option<Arc<Elements>> {
        let large = &mut self.state.borrow_mut().large;
        if large.own.is_empty() && large.borrowed.is_empty() { None } else { large.find(row, |_| true) }
    }

    /// Replaces the summaries of a record with states from memory, applying the deltas in `changes` where needed.
    pub(crate) fn complete(&self, row: &Bytes, record: &mut Record, changes: &[u8]) {
        record.complete(|summary| {
            self.state(row, summary.checksum()).or_else(|| {
                let changes = Changes::read(changes).find(|changes| changes.to == summary.checksum())?;
                let elements = Arc::new(changes.apply(&*self.state(row, changes.from)?, summary).ok()?);
                self.keep_state(row, &elements);
                Some(elements)
            })
        });
    }

    /// Keeps a state for a moment, since the next changes may build on it, or another node may fetch it.
    pub(crate) fn keep_state(&self, row: &Bytes, elements: &Arc<Elements>) {
        self.state.borrow_mut().large.transient.keep(row, elements, self.env.now());
        self.limit_garbage();
    }

    /// Caches a state received from another node, for the next read.
    pub(crate) fn borrow(&self, row: &Bytes, elements: &Arc<Elements>) {
        let (large, now) = (&mut self.state.borrow_mut().large, self.env.now());
        let is_own = large
            .own
            .peek(row)
            .is_some_and(|own| own.state.large_collections().any(|state| state == elements));
        if is_own || large.borrowed.peek(row).is_some_and(|entry| entry.state == *elements) {
            return;
        }
        let bytes = collection_memory(elements);
        if let Some(before) = large.borrowed.insert(row, elements.clone(), bytes) {
            large.borrowed.count_change(row, now);
            large.transient.keep(row, &before, now);
        } else {
            large.count_arrival(bytes);
            large.discard_garbage(&self.env);
        }
    }

    /// Call this after the caches have grown.
    pub(super) fn limit_garbage(&self) {
        let large = &mut self.state.borrow_mut().large;
        if large.has_much_garbage() {
            large.discard_garbage(&self.env);
        }
    }

    /// Whether a large collection has changed so recently that this change, or the next, may still be replicating.
    pub(crate) fn is_changing(&self, row: &Bytes) -> bool {
        let large = &self.state.borrow().large;
        let own = large.own.peek(row).map(|entry| entry.changed_at);
        let changed_at = own.unwrap_or_else(|| large.borrowed.peek(row)?.changed_at);
        changed_at.is_some_and(|at| self.env.now().since(at) < Duration::from_millis(REQUEST_MS))
    }

    /// Drops expired transient states. While memory is full, also evicts the collections that have not been used since the last call.
    pub(crate) fn expire_states(&self) {
        let (large, now) = (&mut self.state.borrow_mut().large, self.env.now());
        large.transient.expire(now);
        large.push_bases.expire(now);
        let is_in_use = large.own.take_was_used() | large.borrowed.take_was_used();
        if self.env.memory().pressure >= Pressure::Full {
            large.evict(usize::from(is_in_use), now);
        }
        large.discard_garbage(&self.env);
    }

    /// Sets whether more memory for large collections would cost evicting buckets their keys.
    pub(crate) fn set_collections_displace_keys(&self, displaces_keys: bool) {
        let large = &mut self.state.borrow_mut().large;
        (large.own.displaces_keys, large.borrowed.displaces_keys) = (displaces_keys, displaces_keys);
    }

    /// Marks the large collections that have not been used since the last call as idle, and evicts those that exceed the size limit.
    pub(crate) fn age_collections(&self) {
        let large = &mut self.state.borrow_mut().large;
        large.own.age();
        large.borrowed.age();
        large.discard_garbage(&self.env);
    }
}

/// Whether some elements of an encoded record are in other rows.
pub(crate) fn has_summary(encoded: &Bytes) -> bool {
    match RecordPeek::parse(encoded) {
        Some(peek) => peek.is_summary(),
        None => decode_record(encoded).is_ok_and(|record| record.summaries().next().is_some()),
    }
}

/// This many fetches of several pages each can run at once without sweeping each other's states.
const SWEEP_ARRIVALS_MIN: usize = 8;
const GARBAGE_STATES_MAX: usize = 64;

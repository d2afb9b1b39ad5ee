//! Large collections. The row of such a record has only the summary of its elements, and each element has a row of its own. So a
//! change writes little. The store keeps the latest states in memory, where they share what they have in common. Byte tables:
//! `docs/format/rows.md`.
//!
//! The mark of a record with a summary names one state of the collection. Nodes tell each other such marks, and send all
//! elements only to a node that does not know the state.

mod borrowed;
mod busy;

use super::cache::ByRow;
use super::rows::{self, KIND_DATA, KIND_HINT, decode_element, decode_hint, element_row, encode_element};
use super::stored_record::ELEMENT_BYTES;
use super::{Pages, Store, StoredRecord};
use crate::env::Mono;
use busy::Pace;
use bytes::Bytes;
use foldhash::fast::FixedState;
use gramme_core::Record;
use gramme_core::codec::{Mark, decode_record, mark_of};
use gramme_core::collection::{Elements, elements_of};
use gramme_core::limits::{
    COLLECTION_STATES_BYTES_MIN, COLLECTION_STATES_KEPT, COLLECTIONS_IN_USE_TIMES, LOOKS_MAX, REQUEST_MS,
};
use gramme_storage::EngineError;
use std::collections::{BTreeMap, VecDeque};
use std::rc::Rc;
use std::time::Duration;

/// The latest states of large collections, by row.
#[derive(Default)]
pub(super) struct Large {
    rows: ByRow<States>,
    /// The rows in the order in which they were used last.
    used: BTreeMap<u64, Bytes>,
    uses: u64,
    /// The count of uses at the last two calls of [`Large::age`]. A row that was not used since the earlier one is idle.
    aged: [u64; 2],
    bytes: u64,
    bytes_max: u64,
}

#[derive(Default)]
struct States {
    /// The latest state comes last.
    all: VecDeque<(Mark, Rc<StoredRecord>)>,
    /// States that were just sent whole, with the time. By when a reader has decoded one, it may no longer be among the latest.
    sent: VecDeque<(Mono, (Mark, Rc<StoredRecord>))>,
    bytes: u64,
    used: u64,
    /// When the collection was last changed here, if it was since these states came into memory.
    changed_at: Option<Mono>,
    pace: Pace,
}

impl Large {
    /// Makes an empty list that takes about as much memory as the cache.
    pub(super) fn new(seed: u64, cache_bytes: usize) -> Large {
        let bytes_max = COLLECTION_STATES_BYTES_MIN.max(cache_bytes as u64);
        Large { rows: ByRow::with_hasher(FixedState::with_seed(seed)), bytes_max, ..Large::default() }
    }

    fn use_row(&mut self, row: &Bytes) -> &mut States {
        self.uses += 1;
        let states = self.rows.entry(row.clone()).or_default();
        self.used.remove(&states.used);
        states.used = self.uses;
        self.used.insert(self.uses, row.clone());
        states
    }

    fn note(&mut self, row: &Bytes, stored: &Rc<StoredRecord>) {
        let Some(mark) = mark_of(&stored.encoded) else { return };
        let states = self.use_row(row);
        let bytes = stored.large_collection().map_or(0, |elements| memory_of(elements));
        let before = std::mem::replace(&mut states.bytes, bytes);
        states.all.push_back((mark, stored.clone()));
        if states.all.len() > COLLECTION_STATES_KEPT {
            states.all.pop_front();
        }
        self.bytes = self.bytes + bytes - before;
        self.trim();
    }

    fn age(&mut self) {
        self.aged = [self.aged[1], self.uses];
        self.trim();
    }

    /// Drops the collections that were used least lately. Those in use may take more memory: if they pushed each other out, every
    /// command would read a whole collection from the disk.
    fn trim(&mut self) {
        while let Some((&used, _)) = self.used.first_key_value().filter(|_| self.rows.len() > 1) {
            let times = if used > self.aged[0] { COLLECTIONS_IN_USE_TIMES } else { 1 };
            if self.bytes <= times * self.bytes_max {
                return;
            }
            let Some((_, oldest)) = self.used.pop_first() else { return };
            self.bytes -= self.rows.remove(&oldest).map_or(0, |states| states.bytes);
        }
    }

    fn count_change(&mut self, row: &Bytes, now: Mono) {
        if let Some(states) = self.rows.get_mut(row) {
            states.pace.count(now);
            states.changed_at = Some(now);
            states.sent.retain(|(at, _)| now.since(*at) < SENT_KEPT);
        }
    }

    /// Returns the latest state of a collection, and does not count that as a use.
    fn last(&self, row: &Bytes) -> Option<&(Mark, Rc<StoredRecord>)> {
        self.rows.get(row)?.all.back()
    }

    pub(super) fn latest(&mut self, row: &Bytes) -> Option<Rc<StoredRecord>> {
        if self.rows.is_empty() || !self.rows.contains_key(row) {
            return None;
        }
        self.use_row(row).all.back().map(|(_, stored)| stored.clone())
    }

    pub(super) fn forget(&mut self, row: &Bytes) {
        if let Some(states) = self.rows.remove(row) {
            self.used.remove(&states.used);
            self.bytes -= states.bytes;
        }
    }

    pub(super) fn forget_all(&mut self, prefix: &[u8]) {
        let rows: Vec<Bytes> = self.rows.keys().filter(|row| row.starts_with(prefix)).cloned().collect();
        rows.iter().for_each(|row| self.forget(row));
    }

    fn find(&mut self, row: &Bytes, mark: Mark) -> Option<Rc<StoredRecord>> {
        let states = self.rows.get(row)?;
        let mut known = states.all.iter().rev().chain(states.sent.iter().map(|(_, state)| state));
        let stored = known.find(|(known, _)| *known == mark)?.1.clone();
        self.use_row(row);
        Some(stored)
    }

    /// Like [`Large::find`], for a state that goes to another node whole.
    fn find_to_send(&mut self, row: &Bytes, mark: Mark, now: Mono) -> Option<Rc<StoredRecord>> {
        let stored = self.find(row, mark)?;
        let sent = &mut self.rows.get_mut(row)?.sent;
        sent.truncate(COLLECTION_STATES_KEPT - 1);
        sent.push_front((now, (mark, stored.clone())));
        Some(stored)
    }
}

/// About how many bytes of memory a collection takes.
fn memory_of(elements: &Elements) -> u64 {
    elements.bytes() + elements.len() as u64 * ELEMENT_BYTES as u64
}

impl Store {
    /// Lets large collections leave the memory that nobody has used since the last call.
    pub(crate) fn age_collections(&self) {
        let mut state = self.state.borrow_mut();
        state.large.age();
        state.borrowed.age();
    }

    /// Returns a state of a large collection, if it is one of the latest.
    pub(crate) fn state(&self, row: &Bytes, mark: Mark) -> Option<Rc<StoredRecord>> {
        self.state.borrow_mut().large.find(row, mark)
    }

    /// Whether a state of a large collection is older than the latest one.
    pub(crate) fn is_former_state(&self, row: &Bytes, mark: Mark) -> bool {
        self.state.borrow().large.last(row).is_some_and(|(latest, _)| *latest != mark)
    }

    /// Whether a large collection has changed here so lately that the change, or the next one, may be on its way to other nodes.
    pub(crate) fn is_changing(&self, row: &Bytes) -> bool {
        let state = self.state.borrow();
        let states = state.large.rows.get(row).or_else(|| state.borrowed.rows.get(row));
        let changed_at = states.and_then(|states| states.changed_at);
        changed_at.is_some_and(|at| self.env.now().since(at) < Duration::from_millis(REQUEST_MS))
    }

    /// Returns the encoded record of a large collection, with its summary, if the latest state is in memory.
    pub(crate) fn state_at_hand(&self, row: &Bytes) -> Option<Bytes> {
        self.state.borrow().large.last(row).map(|(_, stored)| stored.encoded.clone())
    }

    /// Whether the store has states of a large collection in memory.
    pub(crate) fn knows_states(&self, row: &Bytes) -> bool {
        self.state.borrow().large.rows.contains_key(row)
    }

    /// Notes the state that a change has left.
    pub(super) fn note_change(&self, row: &Bytes, stored: &Rc<StoredRecord>) {
        self.note_state(row, stored);
        if stored.is_large {
            self.state.borrow_mut().large.count_change(row, self.env.now());
        }
    }

    fn note_state(&self, row: &Bytes, stored: &Rc<StoredRecord>) {
        let large = &mut self.state.borrow_mut().large;
        if stored.is_large {
            large.note(row, stored);
        } else if !large.rows.is_empty() {
            large.forget(row);
        }
    }

    /// Makes a record of the summary that another node has sent, the record on which it is built, and the changes since then.
    /// `None` if this node does not know that record.
    pub(crate) async fn changed(
        &self,
        row: &Bytes,
        encoded: &Bytes,
        after: Mark,
        changes: &Bytes,
    ) -> Option<StoredRecord> {
        if !self.knows_states(row) {
            self.latest(row).await.ok()?;
        }
        rebuilt(&*self.state(row, after)?, encoded, changes)
    }

    /// Returns a record's bytes for another node, with all elements of a collection. `encoded` is what its row has. If the row
    /// has changed meanwhile, returns its present state; empty if it is gone.
    pub(crate) async fn whole(&self, row: &Bytes, encoded: Bytes) -> Result<Bytes, EngineError> {
        if !is_summary(&encoded) {
            return Ok(encoded);
        }
        let find = |mark| self.state.borrow_mut().large.find_to_send(row, mark, self.env.now());
        match mark_of(&encoded).and_then(find) {
            Some(stored) => Ok(stored.whole()),
            None => Ok(self.durable(row).await?.whole()),
        }
    }

    /// Completes a record that was read with the summary of its elements. Returns `None` if the rows of the elements have
    /// changed since.
    pub(super) async fn complete(
        &self,
        row: &Bytes,
        stored: StoredRecord,
    ) -> Result<Option<Rc<StoredRecord>>, EngineError> {
        let Some(summary) = summary_in(stored.record()) else { return Ok(Some(Rc::new(stored))) };
        // Of many requests for a collection that is not in memory, one reads it.
        let _alone = if summary.len() > PAGE_ROWS { Some(self.loading.lock().await) } else { None };
        if let Some(known) = mark_of(&stored.encoded).and_then(|mark| self.state(row, mark)) {
            return Ok(Some(known));
        }
        let mut all = Vec::with_capacity(summary.len());
        for (row, value) in self.rows_of_elements(row).await? {
            let Ok(versions) = decode_element(&value) else { return Ok(None) };
            all.push((rows::name_in(&row), versions));
        }
        let Ok(elements) = summary.filled(all) else { return Ok(None) };
        let record = stored.record().with_elements(elements);
        let whole = Rc::new(StoredRecord::large(record, stored.encoded, stored.hint_for));
        self.note_state(row, &whole);
        Ok(Some(whole))
    }

    async fn rows_of_elements(&self, row: &Bytes) -> Result<Vec<(Bytes, Bytes)>, EngineError> {
        let mut pages = Pages::of(element_row(row, &[]), PAGE_ROWS, 1 << 20);
        let mut all = Vec::new();
        while let Some(page) = pages.next(|scan| self.env.engine().scan(scan)).await? {
            all.extend(page.rows);
        }
        Ok(all)
    }

    /// Returns the removal of all rows of elements, for a record whose own row cannot be read.
    pub(crate) async fn without_elements(
        &self,
        row: &Bytes,
    ) -> Result<Vec<(Bytes, Option<Bytes>)>, EngineError> {
        Ok(self.rows_of_elements(row).await?.into_iter().map(|(row, _)| (row, None)).collect())
    }
}

/// Makes a record of its summary, the record on which it is built, and the changes since then. `None` if they do not add up.
pub(crate) fn rebuilt(before: &StoredRecord, encoded: &Bytes, changes: &Bytes) -> Option<StoredRecord> {
    let record = decode_record(encoded).ok()?;
    let elements = summary_in(&record)?.after(before.large_collection()?, changes).ok()?;
    Some(StoredRecord::new(&record.with_elements(elements)))
}

fn summary_in(record: &Record) -> Option<&Elements> {
    let elements = record.siblings().iter().find_map(elements_of)?;
    Some(&**elements).filter(|elements| elements.is_summary())
}

/// Whether the elements of an encoded record are in other rows.
pub(crate) fn is_summary(encoded: &Bytes) -> bool {
    gramme_core::codec::Glance::of(encoded).is_some_and(|glance| glance.is_summary())
}

/// Whether a row may have a record whose elements are in other rows. Says yes for a record that cannot be read.
pub(crate) fn may_have_elements(row: &Bytes, value: &Bytes) -> bool {
    let encoded = match row.get(2) {
        Some(&KIND_DATA) => Some(value.clone()),
        Some(&KIND_HINT) => decode_hint(value).ok().map(|(_, _, encoded)| encoded),
        _ => return false,
    };
    let record = encoded.and_then(|encoded| decode_record(&encoded).ok());
    record.is_none_or(|record| summary_in(&record).is_some())
}

/// Returns the rows of elements that change with a record.
pub(crate) fn changed_elements(row: &Bytes, before: &Record, after: &Record) -> Vec<(Bytes, Option<Bytes>)> {
    let (old, new) = match (before.large_collection(), after.large_collection()) {
        (None, None) => return Vec::new(),
        (Some(old), Some(new)) => (old.clone(), new.clone()),
        (Some(old), None) => (old.clone(), Elements::new(old.kind()).into()),
        (None, Some(new)) => (Elements::new(new.kind()).into(), new.clone()),
    };
    let mut changed = Vec::new();
    new.changes(&old, |name, versions| {
        changed.push((element_row(row, name), versions.map(|it| encode_element(it))))
    });
    changed
}

/// How often a record and its elements are read if they change meanwhile.
pub(super) const READS_MAX: usize = 4 * LOOKS_MAX;
/// How long a home can tell what has changed since a state that it has sent whole.
const SENT_KEPT: Duration = Duration::from_secs(5);
/// How many elements the engine reads at a time.
const PAGE_ROWS: usize = 4096;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn collections_in_use_do_not_push_each_other_out() {
        let mut large = Large::new(1, 0);
        let row = |n: u8| Bytes::from(vec![n]);
        for n in 0..6 {
            large.use_row(&row(n)).bytes = COLLECTION_STATES_BYTES_MIN;
            large.bytes += COLLECTION_STATES_BYTES_MIN;
            large.trim();
        }
        assert_eq!(large.rows.len() as u64, COLLECTIONS_IN_USE_TIMES);
        large.age();
        [3, 4].into_iter().for_each(|n| _ = large.use_row(&row(n)));
        large.age();
        assert_eq!(large.used.into_values().collect::<Vec<_>>(), [row(3), row(4)]);
    }
}

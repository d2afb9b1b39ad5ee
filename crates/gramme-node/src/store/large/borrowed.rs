//! States of large collections that this node has read though it is no home of them. They never count as an answer. They only
//! spare the homes from sending elements that this node has already.

use super::{Store, StoredRecord, summary_in};
use bytes::Bytes;
use gramme_core::codec::{decode_record, mark_of};
use std::rc::Rc;

impl Store {
    /// Returns the state that a home has told last.
    pub(crate) fn last_borrowed(&self, row: &Bytes) -> Option<Rc<StoredRecord>> {
        self.state.borrow_mut().borrowed.latest(row)
    }

    /// Completes a record with a summary that a home has sent, if this node has its elements.
    pub(crate) fn borrowed(&self, row: &Bytes, encoded: &Bytes) -> Option<Rc<StoredRecord>> {
        let (record, state) = (decode_record(encoded).ok()?, self.state.borrow());
        let summary = summary_in(&record)?;
        let states = state.borrowed.rows.get(row)?.all.iter().rev();
        let elements = states.filter_map(|(_, it)| it.large_collection()).find(|it| ***it == *summary)?;
        let whole = record.with_elements((**elements).clone());
        Some(Rc::new(StoredRecord::large(whole, encoded.clone(), Vec::new())))
    }

    /// Keeps a state that a home has told.
    pub(crate) fn note_borrowed(&self, row: &Bytes, stored: &Rc<StoredRecord>) {
        let borrowed = &mut self.state.borrow_mut().borrowed;
        if mark_of(&stored.encoded).is_some_and(|mark| borrowed.find(row, mark).is_none()) {
            borrowed.count_change(row, self.env.now());
            borrowed.note(row, stored);
        }
    }
}

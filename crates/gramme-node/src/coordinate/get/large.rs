//! Reads a large collection without fetching all its elements.
//!
//! A home tells the others which state it has, and they answer what has changed since. Any other node first asks for the summary
//! alone, since only that answer has the home's frontier. If it lacks those elements, it asks what has changed since its last read.

use super::Reading;
use crate::store::StoredRecord;
use crate::store::large::{is_summary, rebuilt};
use bytes::Bytes;
use gramme_core::codec::mark_of;
use gramme_core::{Frontier, NodeId, Record};
use gramme_wire::PeerRequest;
use std::rc::Rc;

impl Reading {
    /// Returns whether summaries are of use to this read.
    pub(super) fn has_elements(&self) -> bool {
        is_summary(&self.have) || !self.is_home && self.node.0.store.last_borrowed(&self.row).is_some()
    }

    /// Returns the whole record for one with a summary, if this node has its elements.
    pub(super) fn completed(&self, encoded: &Bytes) -> Option<Rc<StoredRecord>> {
        let told = self.known.iter().find(|stored| stored.encoded == encoded).cloned();
        told.or_else(|| match self.is_home {
            true => self.node.0.store.state(&self.row, mark_of(encoded)?),
            false => self.node.0.store.borrowed(&self.row, encoded),
        })
    }

    /// Asks a replica again whose elements this node lacks: for the changes if it may know them, or else for all.
    pub(super) fn ask_for_elements(&mut self, replica: NodeId) {
        let times = self.bases.iter().filter(|(asked, _)| *asked == replica).count();
        let may_know = !self.is_home && replica != self.node.id() && times < CHANGES_ASKED_MAX;
        match self.node.0.store.last_borrowed(&self.row).filter(|_| may_know) {
            Some(base) => {
                let have = mark_of(&base.encoded);
                self.gather.ask(replica, PeerRequest::Read { key: self.key.clone(), have, summary: true });
                self.bases.push((replica, base));
            }
            None => self.ask(replica, false),
        }
    }

    /// Takes the answer of a home that tells what has changed.
    pub(super) fn take_changes(&mut self, from: NodeId, record: Bytes, changes: &Bytes, frontier: Frontier) {
        let asked = self.bases.iter().rfind(|(asked, _)| *asked == from).map(|(_, base)| base.clone());
        let base = asked.or_else(|| self.node.0.store.state(&self.row, mark_of(&self.have)?));
        let Some(rebuilt) = base.and_then(|base| rebuilt(&base, &record, changes)) else {
            return self.ask(from, false);
        };
        self.is_behind = self.is_home;
        self.known.push(Rc::new(rebuilt));
        self.take_record(from, true, Some(record), frontier);
    }

    /// Keeps what a home has answered for the next read, if this node has no copy of its own.
    pub(super) fn keep_for_later(&self, record: &Record) {
        if !self.is_home && record.large_collection().is_some() {
            self.node.0.store.note_borrowed(&self.row, &Rc::new(StoredRecord::new(record)));
        }
    }
}

/// How often a read asks one home for changes. The home may not have had the state yet on which they should build.
const CHANGES_ASKED_MAX: usize = 3;

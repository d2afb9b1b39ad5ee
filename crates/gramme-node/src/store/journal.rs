//! Stores the changes of a shard's Merkle trees as one row in each batch. [`crate::replica::Trees`] makes the entries, and replays them.
//!
//! Invariant: an entry is in the same batch as the record whose change it describes.

use super::{Store, rows};
use bytes::Bytes;
use gramme_core::codec::Writer;

/// The entries that wait for their batch to be sealed.
#[derive(Default)]
pub(super) struct Journal {
    shard: usize,
    /// The number of the next row.
    next: u64,
    entries: Writer,
    /// How many bytes of `entries` belong to the current batch. The rest waits for its record, which may begin the next one.
    attached: usize,
    /// The cost of all rows that this process has written.
    written_bytes: u64,
}

impl Journal {
    pub(super) fn attach_entries(&mut self) {
        self.attached = self.entries.len();
    }

    /// Returns the row for the batch that is being sealed, if that has entries.
    pub(super) fn take_row(&mut self) -> Option<(Bytes, Bytes)> {
        let attached = Some(std::mem::take(&mut self.attached)).filter(|&attached| attached > 0)?;
        let entries = std::mem::replace(&mut self.entries, Writer::with_capacity(attached.min(4096)));
        self.entries.raw(&entries.as_slice()[attached..]);
        let row =
            (rows::journal_row(self.shard, self.next), rows::encode_journal(&entries.as_slice()[..attached]));
        self.next += 1;
        self.written_bytes += rows::journal_cost(&row.1);
        Some(row)
    }
}

impl Store {
    pub(crate) fn continue_journal(&self, shard: usize, next: u64) {
        self.state.borrow_mut().journal = Journal { shard, next, ..Journal::default() };
    }

    /// Adds an entry for the record that the caller appends or removes next. Returns the number of the first row that may get it.
    pub(crate) fn add_to_journal(&self, write: impl FnOnce(&mut Writer)) -> u64 {
        let journal = &mut self.state.borrow_mut().journal;
        write(&mut journal.entries);
        journal.next
    }

    /// Returns the number of the journal's next row, and the cost of all rows that this process has written.
    pub(crate) fn journal_end(&self) -> (u64, u64) {
        let journal = &self.state.borrow().journal;
        (journal.next, journal.written_bytes)
    }
}

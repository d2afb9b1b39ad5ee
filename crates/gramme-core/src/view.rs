//! Decides for all protocols what a reader sees of a record: "never written", "deleted", one value or several.

use crate::bucket::Mode;
use crate::lifetime::{self, Aligned};
use crate::record::{Record, Sibling};
use crate::{collection, counter, hyperloglog, watch};
use alloc::borrow::Cow;
use alloc::vec::Vec;

/// What a reader sees of a record.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum View<'a> {
    /// None of the nodes that were asked knows of a write to the key.
    Missing,
    /// The key was deleted, or its value has expired. The context of the read covers the delete or the expired value.
    Deleted,
    One(&'a Sibling),
    /// Several values that no write has reconciled, in order of dot.
    Siblings(Vec<&'a Sibling>),
}

impl Record {
    /// Prepares a record for clients: the siblings of a counter, a collection or a HyperLogLog are merged into one value. The result must
    /// not be stored.
    pub fn resolve(&mut self, now_ms: u64) {
        self.align();
        hyperloglog::siblings::resolve(self);
        counter::resolve(self, now_ms);
        collection::resolve(self, now_ms);
        self.amend(lifetime::remove_from);
        self.amend(watch::remove_from);
    }

    /// Like [`Record::resolve`], but merges only collections.
    pub fn resolve_collection(&mut self, now_ms: u64) {
        if collection::has_history(self) {
            self.align();
            collection::resolve(self, now_ms);
        }
    }

    fn align(&mut self) {
        if let Cow::Owned(aligned) = Aligned::new(self).record {
            *self = aligned;
        }
    }

    /// Whether readers find a value. The siblings of a CRDT are merged first, which can turn values into none, or the reverse.
    pub fn has_visible_value(&self, mode: Mode, now_ms: u64) -> bool {
        let mut resolved = Cow::Borrowed(self);
        if self.siblings().len() > 1 {
            resolved.to_mut().resolve(now_ms);
        }
        !matches!(resolved.view(mode, now_ms), View::Missing | View::Deleted)
    }

    /// Returns the record's [tag](Record::tag), or 0 if readers find no value. So it does not change when a tombstone is removed.
    pub fn visible_tag(&self, mode: Mode, now_ms: u64) -> u64 {
        if self.has_visible_value(mode, now_ms) { self.tag() } else { 0 }
    }

    /// Returns what a reader sees of the record in a bucket of this mode at this time. In a `siblings` bucket, a concurrent tombstone does
    /// not hide a value. In an `lww` bucket, only the last written sibling counts.
    pub fn view(&self, mode: Mode, now_ms: u64) -> View<'_> {
        if self.siblings().is_empty() {
            return if self.clock.is_empty() { View::Missing } else { View::Deleted };
        }
        match mode {
            Mode::Lww => match self.last_written() {
                Some(last) if last.is_live(now_ms) => View::One(last),
                _ => View::Deleted,
            },
            Mode::Siblings => {
                let values: Vec<&Sibling> = self.values(now_ms).collect();
                match values.len() {
                    0 => View::Deleted,
                    1 => View::One(values[0]),
                    _ => View::Siblings(values),
                }
            }
        }
    }
}

//! Reads and changes the running command's keys, which it addresses by position.

use super::{Budget, Change, Draft, Expires, Replaces, Sum, new_sibling};
use crate::{Current, Expiry};
use bytes::Bytes;
use gramme_core::Key;
use gramme_core::collection::Edits;
use gramme_core::counter::{self, IncrementError};
use gramme_core::record::{Content, Sibling};

impl Draft<'_> {
    /// Removes and returns a key's pending change, so that a new one can replace it.
    pub(super) fn take_change(&mut self, at: usize) -> Option<Change> {
        let key = self.keys[at].clone()?;
        self.save_for_undo(&key);
        let change = self.changes.remove(&key);
        self.charge_replacement(change.as_ref(), 0);
        change
    }

    pub(super) fn change_members(
        &mut self,
        at: usize,
        sibling: Sibling,
        replaces: Replaces,
        edits: (Edits, Expires),
    ) {
        self.change(at, Change { sibling, replaces, sum: None, edits: Some(edits), is_no_op: false });
    }

    /// Runs a write of a key. `write` also returns whether it has changed the value; WATCH ignores it otherwise.
    pub(crate) fn rewrite<T>(&mut self, at: usize, write: impl FnOnce(&mut Self) -> (T, bool)) -> T {
        let was_unchanged = self.changed(at).is_none_or(|change| change.is_no_op) && self.exists(at);
        let (result, has_changed) = write(self);
        let is_no_op = was_unchanged && !has_changed;
        if is_no_op && let Some(change) = self.keys[at].as_ref().and_then(|key| self.changes.get_mut(key)) {
            change.is_no_op = true;
        }
        result
    }

    /// Returns how many keys the command has.
    pub(crate) fn len(&self) -> usize {
        self.keys.len()
    }

    /// Returns the value of the command's key at this position.
    pub(crate) fn current(&self, at: usize) -> Current<'_> {
        self.value_of(self.keys[at].as_ref())
    }

    /// Returns the value of another key in the same bucket.
    pub(crate) fn other(&mut self, name: &[u8]) -> Current<'_> {
        let key = self.keys[0].as_ref().and_then(|known| Key::new(known.bucket(), name).ok());
        key.iter().for_each(|key| _ = self.load(key));
        self.value_of(key.as_ref())
    }

    pub(super) fn value_of(&self, key: Option<&Key>) -> Current<'_> {
        let changed = key.and_then(|key| self.changes.get(key)).map(|change| &change.sibling);
        Current::new(changed.or_else(|| self.loaded.get(key?)?.as_ref()), self.now_ms)
    }

    /// Returns whether two positions have the same key.
    pub(crate) fn is_same(&self, one: usize, other: usize) -> bool {
        self.keys[one] == self.keys[other]
    }

    pub(crate) fn exists(&self, at: usize) -> bool {
        self.current(at).sibling().is_some()
    }

    /// Gives a key a new value.
    pub(crate) fn set(&mut self, at: usize, value: Bytes, expiry: Expiry) {
        let (content, ttl_ms) = (expiry.content(value, self.now_ms), expiry.ttl_ms(self.now_ms));
        let sibling = new_sibling(content, self.now_ms, ttl_ms.unwrap_or(self.ttl_ms));
        self.change(
            at,
            Change { sibling, replaces: self.replaces(at), sum: None, edits: None, is_no_op: false },
        );
    }

    /// Gives a key a new value of any type.
    pub(crate) fn restore(&mut self, at: usize, content: Content, expiry: Expiry) {
        if let Content::Elements(elements) = &content {
            _ = self
                .budget
                .visit(Budget::cost(elements))
                .and_then(|()| self.charge(elements.bytes() as usize, elements.len()))
                .and_then(|()| self.charge_new_elements(elements.len()));
        }
        let sibling = new_sibling(content, self.now_ms, expiry.ttl_ms(self.now_ms).unwrap_or(self.ttl_ms));
        self.change(
            at,
            Change { sibling, replaces: self.replaces(at), sum: None, edits: None, is_no_op: false },
        );
    }

    /// Replaces the value of a key, and keeps its expiry, content type and metadata.
    pub(crate) fn edit(&mut self, at: usize, value: Bytes) {
        match self.current(at).sibling().cloned() {
            Some(existing) => self.put_copy(at, &existing, Content::Value(value)),
            None => self.set(at, value, Expiry::ByBucket),
        }
    }

    /// Adds to the counter at a key, and returns the sum. Keeps the key's expiry.
    pub(crate) fn add(&mut self, at: usize, by: i64) -> Result<i64, IncrementError> {
        let before = match self.current(at).value() {
            Some(value) => counter::parse_integer(value).ok_or(IncrementError::NotAnInteger)?,
            None => 0,
        };
        let number = before.checked_add(by).ok_or(IncrementError::Overflow)?;
        let sum = match self.changed(at) {
            None => Some(Sum { by, expires: false }),
            Some(Change { replaces: Replaces::TtlOnly(_), sibling, .. }) => {
                (sibling.content != Content::Tombstone).then_some(Sum { by, expires: true })
            }
            // A sum that needs more than 64 bits is written as a new value.
            Some(change) => change.sum.and_then(|sum| Some(Sum { by: sum.by.checked_add(by)?, ..sum })),
        };
        self.edit(at, number.to_string().into());
        if let Some(change) = self.keys[at].clone().and_then(|key| self.changes.get_mut(&key)) {
            change.sum = sum;
        }
        Ok(number)
    }

    /// Gives the key at `to` the value of the one at `from`, with its expiry, content type and metadata.
    pub(crate) fn copy(&mut self, from: usize, to: usize) {
        if let Some(existing) = self.current(from).sibling().cloned() {
            let content = existing.content.clone();
            self.charge_copy(&content);
            self.put_copy(to, &existing, content);
        }
    }

    fn put_copy(&mut self, at: usize, existing: &Sibling, content: Content) {
        let ttl_ms = existing.expires_ms().map_or(0, |at| at.saturating_sub(self.now_ms).max(1));
        let Sibling { content_type, meta, .. } = existing.clone();
        let new = new_sibling(content, self.now_ms, ttl_ms);
        let sibling = Sibling { content_type, meta, ..new };
        self.change(
            at,
            Change { sibling, replaces: self.replaces(at), sum: None, edits: None, is_no_op: false },
        );
    }

    /// Changes a key's TTL.
    pub(crate) fn expire(&mut self, at: usize, expiry: Expiry) {
        let Some(existing) = self.current(at).sibling().cloned() else { return };
        let before = self.take_change(at);
        let replaces = before.as_ref().map_or(Replaces::TtlOnly(existing.stamp), |change| change.replaces);
        let sibling = match expiry.at(self.now_ms) {
            Some(at) if at <= self.now_ms => new_sibling(Content::Tombstone, 0, 0),
            Some(at) => Sibling { ttl_ms: at.saturating_sub(existing.stamp.ms()).max(1), ..existing },
            None => Sibling { ttl_ms: 0, ..existing },
        };
        let before = before.filter(|_| sibling.content != Content::Tombstone);
        let (sum, edits) = before.map_or((None, None), |change| (change.sum, change.edits));
        let sum = sum.map(|sum| Sum { expires: true, ..sum });
        let edits = edits.map(|(edits, _)| (edits, Expires::Changed));
        self.change(at, Change { sibling, replaces, sum, edits, is_no_op: false });
    }

    /// Deletes a key, and returns whether it existed. Concurrent writes survive.
    pub(crate) fn delete(&mut self, at: usize) -> bool {
        let exists = self.exists(at);
        if exists {
            let (sibling, replaces) = (new_sibling(Content::Tombstone, 0, 0), self.replaces(at));
            self.change(at, Change { sibling, replaces, sum: None, edits: None, is_no_op: false });
        }
        exists
    }

    /// Returns what a new value replaces, which depends on whether the commands have read the old one.
    pub(super) fn replaces(&self, at: usize) -> Replaces {
        let is_read = || self.keys[at].as_ref().is_some_and(|key| self.loaded.contains_key(key));
        match self.changed(at).map(|change| change.replaces) {
            Some(Replaces::Anything) => Replaces::Anything,
            None if !self.reads_keys && !is_read() => Replaces::Anything,
            _ => Replaces::ReadValue,
        }
    }

    pub(super) fn changed(&self, at: usize) -> Option<&Change> {
        self.changes.get(self.keys[at].as_ref()?)
    }

    fn change(&mut self, at: usize, change: Change) {
        if let Some(key) = self.keys[at].clone() {
            self.save_for_undo(&key);
            self.events.note_write(at);
            let bytes = change.value_bytes();
            let replaced = self.changes.insert(key, change);
            self.charge_replacement(replaced.as_ref(), bytes);
        }
    }
}

//! A draft of what keys hold, while commands run over them one after another: what was read, and what earlier commands
//! have made of it. Nothing is written to the cluster here.

mod budget;

use super::current::{Current, Expiry};
use budget::Pending;
pub(crate) use budget::{Budget, Exceeded};
use bytes::Bytes;
use gramme_core::collection::{Edit, Edits, To};
use gramme_core::counter::{self, NoSum};
use gramme_core::record::{Content, Sibling};
use gramme_core::{Dot, Key, NodeId, RequestId, Stamp};
use gramme_node::request::Got;
use std::borrow::Cow;
use std::collections::{BTreeMap, BTreeSet};

/// A command over keys. It sees and changes them through a draft.
pub(crate) trait Command {
    type Answer;

    /// The keys, in the order in which [`Command::run`] names them. `None` stands for an argument that cannot be a key;
    /// such a key has no value, and nothing may be written to it.
    fn keys(&self) -> &[Option<Key>];

    fn looks(&self) -> Looks;

    /// Whether it may change its keys.
    fn writes(&self) -> bool;

    fn run(&self, draft: &mut Draft<'_>) -> Self::Answer;
}

/// What a command wants to know of its keys before it runs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Looks {
    /// Nothing: it writes whatever the keys hold.
    Nothing,
    /// Whether they have values. It first runs as if they had none, which saves a read.
    Hopes,
    Presence,
    Values,
    /// Whatever it finds out while it runs, perhaps of keys that it has not named. So does a script.
    Anything,
}

/// The keys that were read, with what they held.
pub(crate) type Found = BTreeMap<Key, Got>;

pub(crate) struct Draft<'f> {
    found: &'f Found,
    changes: BTreeMap<Key, Change>,
    pending: Pending,
    pub(crate) budget: Budget,
    /// The keys of the command that runs, and whether it looks at them.
    keys: Cow<'f, [Option<Key>]>,
    looks: bool,
    /// Whether the command that runs is one of a script, which may depend on all answers before.
    is_script: bool,
    /// How many commands have run.
    ran: usize,
    /// Keys that a command within another one has asked for, and that have not been read.
    lacking: BTreeSet<Key>,
    now_ms: u64,
    /// The time to live that the bucket gives to new values.
    ttl_ms: u64,
}

/// What commands have changed.
pub(crate) struct Changes(BTreeMap<Key, Change>, Pending);

/// The new content of a key.
#[derive(Clone, Debug, PartialEq)]
pub(super) struct Change {
    /// Only content, time to live, content type and metadata count. The time to live begins at the stamp.
    pub(super) sibling: Sibling,
    /// Whether the bucket decides how long the value lives.
    pub(super) by_bucket: bool,
    pub(super) over: Over,
    /// Set if the commands only add to a number, and perhaps change its time to live.
    pub(super) sum: Option<Sum>,
    /// Set if the commands have changed elements of a collection.
    pub(super) edits: Option<(Edits, Expires)>,
}

/// Whether commands have changed the time to live of a collection.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Expires {
    AsBefore,
    Changed,
}

/// What commands have added to a number.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Sum {
    pub(super) by: i64,
    /// Whether they have also changed its time to live.
    pub(super) expires: bool,
}

impl Change {
    /// Whether this writes a sum or a collection, which older releases cannot read.
    pub(super) fn needs_numbers(&self) -> bool {
        self.sum.is_some() || self.edits.is_some()
    }

    /// Returns whether the key loses its value or some of its elements.
    pub(super) fn takes_away(&self) -> bool {
        let is_gone = |edit: &Edit| edit.to == To::Gone;
        self.sibling.content == Content::Tombstone
            || self.edits.as_ref().is_some_and(|(edits, _)| edits.list.iter().any(is_gone))
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Over {
    /// Whatever the key holds.
    Anything,
    /// What was read. What others write meanwhile stays.
    Found,
    /// What was read, if the key has not changed since. Otherwise the commands run again.
    Unchanged,
    /// The elements that the change names, if they have not changed since, and the first is still at this index. Otherwise the commands
    /// run again.
    Elements(Option<i64>),
    /// The value with this stamp by itself, with another time to live. The stamp stays. So if others write the key
    /// meanwhile, their value is newer, and readers see it.
    Same(Stamp),
}

impl<'f> Draft<'f> {
    /// Starts with the keys as they were read.
    pub(super) fn new(found: &'f Found, now_ms: u64, ttl_ms: u64) -> Draft<'f> {
        let (changes, keys, lacking) = (BTreeMap::new(), Cow::Borrowed(&[][..]), BTreeSet::new());
        let (pending, budget) = (Pending::default(), Budget::default());
        Draft {
            found,
            changes,
            pending,
            budget,
            keys,
            looks: false,
            is_script: false,
            ran: 0,
            lacking,
            now_ms,
            ttl_ms,
        }
    }

    /// Runs a command. The keys that it looks at must have been read, or set by an earlier command.
    pub(super) fn run<C: Command>(&mut self, command: &'f C) -> C::Answer {
        (self.keys, self.looks) = (Cow::Borrowed(command.keys()), command.looks() != Looks::Nothing);
        self.ran += 1;
        command.run(self)
    }

    /// Runs a command within the one that runs. Returns `None` if one of its keys has not been read. Then the outer command runs
    /// again, after that.
    pub(crate) fn within<C: Command>(&mut self, command: &C) -> Option<C::Answer> {
        let looks = command.looks() != Looks::Nothing;
        let is_unread = |key: &&Key| !self.changes.contains_key(*key) && !self.found.contains_key(*key);
        let unread: Vec<Key> =
            command.keys().iter().flatten().filter(|_| looks).filter(is_unread).cloned().collect();
        if !unread.is_empty() {
            self.lacking.extend(unread);
            return None;
        }
        let outer = (std::mem::replace(&mut self.keys, command.keys().to_vec().into()), self.looks);
        (self.looks, self.is_script) = (looks, true);
        let answer = command.run(self);
        (self.keys, self.looks) = outer;
        self.is_script = false;
        Some(answer)
    }

    pub(super) fn is_script(&self) -> bool {
        self.is_script
    }

    /// Returns the time to live that the bucket gives to new values.
    pub(super) fn usual_ttl_ms(&self) -> u64 {
        self.ttl_ms
    }

    /// Returns what the commands have changed of a key, for a change that takes its place.
    pub(super) fn take_change(&mut self, at: usize) -> Option<Change> {
        let change = self.changes.remove(self.keys[at].as_ref()?);
        self.charge_replacement(change.as_ref(), 0);
        change
    }

    pub(super) fn change_members(
        &mut self,
        at: usize,
        sibling: Sibling,
        by_bucket: bool,
        over: Over,
        edits: (Edits, Expires),
    ) {
        self.change(at, Change { sibling, by_bucket, over, sum: None, edits: Some(edits) });
    }

    /// Returns what the commands have changed so far, for [`Draft::go_back`].
    pub(crate) fn so_far(&self) -> Changes {
        Changes(self.changes.clone(), self.pending)
    }

    /// Forgets all that was changed since then.
    pub(crate) fn go_back(&mut self, before: Changes) {
        Changes(self.changes, self.pending) = before;
    }

    /// Returns whether the commands have deleted a key.
    pub(crate) fn has_deleted(&self, key: &Key) -> bool {
        self.changes.get(key).is_some_and(|change| change.sibling.content == Content::Tombstone)
    }

    /// Returns the time at which the commands run, in milliseconds since 1970.
    pub(crate) fn now_ms(&self) -> u64 {
        self.now_ms
    }

    /// Returns what the commands have changed, or which keys must be read before they run again.
    pub(super) fn into_changes(mut self) -> Result<BTreeMap<Key, Change>, Vec<Key>> {
        // The answers of the other commands may depend on any element.
        for change in
            self.changes.values_mut().filter(|it| self.ran > 1 && matches!(it.over, Over::Elements(_)))
        {
            change.over = Over::Unchanged;
        }
        if self.lacking.is_empty() { Ok(self.changes) } else { Err(self.lacking.into_iter().collect()) }
    }

    /// Returns how many keys the command has.
    pub(crate) fn len(&self) -> usize {
        self.keys.len()
    }

    /// Returns what the key at this position among the command's keys holds.
    pub(crate) fn current(&self, at: usize) -> Current<'_> {
        self.held_by(self.keys[at].as_ref())
    }

    /// Returns what another key of the same bucket holds. If it has not been read yet, the command runs again, after that.
    pub(crate) fn other(&mut self, name: &[u8]) -> Current<'_> {
        let key = self.keys[0].as_ref().and_then(|known| Key::new(known.bucket(), name).ok());
        let is_read = |key: &Key| self.changes.contains_key(key) || self.found.contains_key(key);
        self.lacking.extend(key.clone().filter(|key| !is_read(key)));
        self.held_by(key.as_ref())
    }

    fn held_by(&self, key: Option<&Key>) -> Current<'_> {
        let Some(key) = key else { return Current::new(None, self.now_ms) };
        match (self.changes.get(key), self.found.get(key)) {
            (Some(change), _) => Current::new(Some(&change.sibling), self.now_ms),
            (None, Some(got)) => Current::at(got, self.now_ms),
            (None, None) => Current::new(None, self.now_ms),
        }
    }

    /// Returns whether two positions have the same key.
    pub(crate) fn is_same(&self, one: usize, other: usize) -> bool {
        self.keys[one] == self.keys[other]
    }

    pub(crate) fn is_there(&self, at: usize) -> bool {
        self.current(at).sibling().is_some()
    }

    /// Gives a key a new value.
    pub(crate) fn set(&mut self, at: usize, value: Bytes, expiry: Expiry) {
        let (content, ttl_ms) = (expiry.begin(value, self.now_ms), expiry.ttl_ms(self.now_ms));
        let sibling = new_sibling(content, self.now_ms, ttl_ms.unwrap_or(self.ttl_ms));
        self.change(
            at,
            Change { sibling, by_bucket: ttl_ms.is_none(), over: self.over(at), sum: None, edits: None },
        );
    }

    /// Replaces the value of a key. Its expiry, content type and metadata stay.
    pub(crate) fn edit(&mut self, at: usize, value: Bytes) {
        match self.current(at).sibling().cloned() {
            Some(held) => self.put_copy(at, &held, Content::Value(value)),
            None => self.set(at, value, Expiry::ByBucket),
        }
    }

    /// Adds to the number under a key, and returns the sum. Its expiry stays.
    pub(crate) fn add(&mut self, at: usize, by: i64) -> Result<i64, NoSum> {
        let before = match self.current(at).value() {
            Some(value) => counter::whole(value).ok_or(NoSum::NoInteger)?,
            None => 0,
        };
        let number = before.checked_add(by).ok_or(NoSum::Overflow)?;
        let sum = match self.changed(at) {
            None => Some(Sum { by, expires: false }),
            Some(Change { over: Over::Same(_), sibling, .. }) => {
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
        if let Some(held) = self.current(from).sibling().cloned() {
            let content = held.content.clone();
            self.charge_copy(&content);
            self.put_copy(to, &held, content);
        }
    }

    fn put_copy(&mut self, at: usize, held: &Sibling, content: Content) {
        let ttl_ms = held.expires_ms().map_or(0, |at| at.saturating_sub(self.now_ms).max(1));
        let Sibling { content_type, meta, .. } = held.clone();
        let new = new_sibling(content, self.now_ms, ttl_ms);
        let sibling = Sibling { content_type, meta, ..new };
        self.change(at, Change { sibling, by_bucket: false, over: self.over(at), sum: None, edits: None });
    }

    /// Changes how long the value of a key lives.
    pub(crate) fn expire(&mut self, at: usize, expiry: Expiry) {
        let Some(held) = self.current(at).sibling().cloned() else { return };
        let before = self.take_change(at);
        let over = before.as_ref().map_or(Over::Same(held.stamp), |change| change.over);
        let sibling = match expiry.at(self.now_ms) {
            Some(at) if at <= self.now_ms => new_sibling(Content::Tombstone, 0, 0),
            Some(at) => Sibling { ttl_ms: at.saturating_sub(held.stamp.ms()).max(1), ..held },
            None => Sibling { ttl_ms: 0, ..held },
        };
        let before = before.filter(|_| sibling.content != Content::Tombstone);
        let (sum, edits) = before.map_or((None, None), |change| (change.sum, change.edits));
        let sum = sum.map(|sum| Sum { expires: true, ..sum });
        let edits = edits.map(|(edits, _)| (edits, Expires::Changed));
        self.change(at, Change { sibling, by_bucket: false, over, sum, edits });
    }

    /// Deletes what a key holds, and returns whether it had a value. What others write meanwhile stays.
    pub(crate) fn delete(&mut self, at: usize) -> bool {
        let is_there = self.is_there(at);
        if is_there {
            // The deletion of a collection would take what others add meanwhile. An earlier command may have read it all.
            let is_read = self.current(at).kind().is_some() && (self.ran > 1 || self.is_script);
            let over = match self.changed(at).map(|change| change.over) {
                None | Some(Over::Same(_)) if is_read => Over::Unchanged,
                None | Some(Over::Same(_)) => Over::Found,
                Some(over) => over,
            };
            self.remove(at, over);
        }
        is_there
    }

    /// Deletes the value of a key that the command has used. If others change it meanwhile, the command runs again.
    pub(crate) fn take(&mut self, at: usize) {
        if self.is_there(at) {
            self.remove(at, self.over(at));
        }
    }

    fn remove(&mut self, at: usize, over: Over) {
        let sibling = new_sibling(Content::Tombstone, 0, 0);
        self.change(at, Change { sibling, by_bucket: false, over, sum: None, edits: None });
    }

    /// Returns what a new content replaces if it depends on everything that the commands have looked at.
    pub(super) fn over(&self, at: usize) -> Over {
        let is_read = || self.keys[at].as_ref().is_some_and(|key| self.found.contains_key(key));
        match self.changed(at).map(|change| change.over) {
            Some(Over::Anything) => Over::Anything,
            None if !self.looks && !is_read() => Over::Anything,
            _ => Over::Unchanged,
        }
    }

    pub(super) fn changed(&self, at: usize) -> Option<&Change> {
        self.changes.get(self.keys[at].as_ref()?)
    }

    fn change(&mut self, at: usize, change: Change) {
        if let Some(key) = &self.keys[at] {
            let bytes = change.value_bytes();
            let replaced = self.changes.insert(key.clone(), change);
            self.charge_replacement(replaced.as_ref(), bytes);
        }
    }
}

/// Makes the new content of a key.
pub(super) fn new_sibling(content: Content, now_ms: u64, ttl_ms: u64) -> Sibling {
    Sibling {
        dot: Dot::default(),
        checksum: 0,
        content,
        stamp: Stamp::from_ms(now_ms),
        request: RequestId::default(),
        author: NodeId::default(),
        ttl_ms,
        content_type: Bytes::new(),
        meta: Vec::new(),
    }
}

/// Returns what a command would write to keys that hold this.
#[cfg(test)]
pub(crate) fn written_by<C: Command>(command: &C, found: &Found, now_ms: u64) -> Vec<Sibling> {
    let mut draft = Draft::new(found, now_ms, 0);
    draft.run(command);
    draft.into_changes().unwrap_or_default().into_values().map(|change| change.sibling).collect()
}

#[cfg(test)]
mod tests;

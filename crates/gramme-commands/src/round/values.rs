//! The source of values for a round's commands: its locked keys, and lookups at the executor for all others.

use super::{Program, StoreLimits};
use crate::Source;
use bytes::Bytes;
use gramme_core::collection::Elements;
use gramme_core::locks::Address;
use gramme_core::{Key, PartitionId, Sibling, watch};
use gramme_wire::pubsub::Subject;
use gramme_wire::transact::{Grant, Read, Watched};
use gramme_wire::{Failure, Reason};
use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;

/// The keys that a round has locked.
pub type Locks = BTreeMap<Key, Locked>;

#[derive(Clone, Debug)]
pub struct Locked {
    pub partition: PartitionId,
    pub primary: Address,
    /// The key's value, or why the primary could not read it.
    pub grant: Result<Grant, Box<Failure>>,
    pub limits: StoreLimits,
}

/// What running commands may ask of the executor.
pub trait Outside {
    /// Returns the value of a key that is not locked yet, which may be a guess.
    fn look_up(&mut self, key: &Key) -> Result<Grant, Box<Failure>>;

    /// Returns how many clients of the executor's node would receive a message on this channel.
    fn subscribers(&mut self, subject: Subject, channel: &Bytes) -> u64;
}

pub(super) struct Values<'v> {
    locks: &'v Locks,
    outside: RefCell<&'v mut dyn Outside>,
    looked_up: RefCell<BTreeMap<Key, Grant>>,
    has_new_keys: Cell<bool>,
    /// Why a key of the running command could not be read.
    failure: RefCell<Option<Box<Failure>>>,
    /// Whether the running command is a blind SET, which may use a key that lacks a majority.
    is_blind: Cell<bool>,
    /// Whether one has done so. The draft then has a value that no other command may see.
    has_used_minority: Cell<bool>,
}

impl<'v> Values<'v> {
    pub(super) fn new(locks: &'v Locks, outside: &'v mut dyn Outside) -> Values<'v> {
        let (looked_up, has_new_keys, failure, is_blind, has_used_minority) = Default::default();
        let outside = RefCell::new(outside);
        Values { locks, outside, looked_up, has_new_keys, failure, is_blind, has_used_minority }
    }

    /// Says whether the commands that run next are a blind SET. Returns whether they may run in this round.
    pub(super) fn begin(&self, is_blind: bool) -> bool {
        self.is_blind.set(is_blind);
        is_blind || !self.has_used_minority.get()
    }

    /// Returns a key's grant, if the running command may use it.
    fn grant<'l>(&self, locked: &'l Locked) -> Result<&'l Grant, Box<Failure>> {
        let grant = locked.grant.as_ref().map_err(Clone::clone)?;
        if grant.lacks_majority {
            if !self.is_blind.get() {
                return Err(Box::new(Failure::not_applied(Reason::Minority)));
            }
            self.has_used_minority.set(true);
        }
        Ok(grant)
    }

    /// Returns a key's state for WATCH. The round must have locked the key before its first command.
    pub(super) fn watched(&self, key: &Key, now_ms: u64) -> Result<Watched, Box<Failure>> {
        let grant = self.grant(&self.locks[key])?;
        let has_value = grant.value.as_ref().is_some_and(|value| value.is_live(now_ms));
        let tag = grant.tag.map(|tag| watch::tag(tag, grant.value.as_ref()));
        Ok(Watched { key: key.clone(), has_value, tag })
    }

    /// Returns the lock of a key that a command changes; `None` if the key has yet to be locked.
    pub(super) fn lock_for_change(&self, key: &Key) -> Result<Option<&Locked>, Box<Failure>> {
        let locked = self.locks.get(key);
        self.has_new_keys.set(self.has_new_keys.get() || locked.is_none());
        locked.map(|locked| self.grant(locked).map(|_| locked)).transpose()
    }

    /// Returns the value that a locked key had before the round.
    pub(super) fn locked_value(&self, key: &Key) -> Option<&Sibling> {
        self.locks.get(key)?.grant.as_ref().ok()?.value.as_ref()
    }

    /// Whether a key is known to have had no value before the round.
    pub(super) fn was_missing(&self, key: &Key, now_ms: u64) -> bool {
        let (looked_up, locked) = (self.looked_up.borrow(), self.locks.get(key));
        let grant = locked.and_then(|locked| locked.grant.as_ref().ok()).or_else(|| looked_up.get(key));
        grant.is_some_and(|grant| {
            grant.read != Read::Nothing && !grant.value.as_ref().is_some_and(|value| value.is_live(now_ms))
        })
    }

    pub(super) fn take_failure(&self) -> Option<Box<Failure>> {
        self.failure.take()
    }

    /// Returns whether the program that has just run has used a key that is not locked.
    pub(super) fn take_has_new_keys(&self, program: &Program) -> bool {
        self.has_new_keys.take() && program.may_use_any_key()
    }

    pub(super) fn into_looked_up(self) -> BTreeMap<Key, Grant> {
        self.looked_up.into_inner()
    }
}

impl Source for &Values<'_> {
    fn load(&mut self, key: &Key) -> Option<Option<Sibling>> {
        let value = match self.locks.get(key) {
            Some(locked) => self.grant(locked).map(|grant| grant.value.clone()),
            None if let Some(guess) = self.looked_up.borrow().get(key) => Ok(guess.value.clone()),
            None => self.outside.borrow_mut().look_up(key).map(|grant| {
                self.has_new_keys.set(true);
                let value = grant.value.clone();
                self.looked_up.borrow_mut().insert(key.clone(), grant);
                value
            }),
        };
        value.map_err(|failure| self.failure.replace(Some(failure))).ok()
    }

    fn pending_entries_max(&self, key: &Key, stream: &Elements, name_bytes: usize) -> usize {
        self.locks.get(key).map_or(usize::MAX, |locked| locked.limits.pending_entries_max(stream, name_bytes))
    }

    fn collection_memory_max(&self, key: &Key) -> Option<u64> {
        self.locks.get(key).map(|locked| locked.limits.collection_bytes_max)
    }

    fn subscribers(&mut self, subject: Subject, channel: &Bytes) -> Option<u64> {
        Some(self.outside.borrow_mut().subscribers(subject, channel))
    }
}

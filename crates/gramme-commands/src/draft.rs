//! A draft of what keys hold while commands run over them, one after another: what was read, and what earlier commands have made
//! of it. Nothing is stored here.

mod budget;
mod change;
mod events;
mod members;
mod patch;
mod registers;
mod undo;
mod values;

use crate::{KeyCommand, Looks, script};
use budget::Pending;
pub use budget::{Budget, Exceeded};
use bytes::Bytes;
pub use change::{Change, Expires, Over, Sum, new_sibling};
use gramme_core::Key;
use gramme_core::gossip::level::NUMBERS_FROM;
use gramme_core::record::Sibling;
use gramme_wire::pubsub::Subject;
use gramme_wire::resp::Reply;
pub(crate) use members::ReliesOn;
use std::cell::Cell;
use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;
use undo::Checkpoint;

/// Where a draft gets what keys hold. It asks for each key once.
pub trait Source {
    /// Returns the value that a key shows, or `Some(None)` if it has none. `None` means that the key must be read first: the
    /// commands then run to their end all the same, and must run again.
    fn load(&mut self, key: &Key) -> Option<Option<Sibling>>;

    /// Whether a key for which `load` has returned `None` will be read. Otherwise it cannot be read, and a script ends at once.
    fn reads_later(&self) -> bool {
        true
    }

    /// Returns how many clients would get a message of this channel; `None` if scripts cannot publish.
    fn subscribers(&mut self, _subject: Subject, _channel: &Bytes) -> Option<u64> {
        None
    }
}

/// What a command needs before its reply counts.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Interrupt {
    /// A script has called a command that only a door can answer, such as SCAN. This is the encoded query.
    NeedsQuery(Bytes),
    /// A script has used up its time or its visits. Unless it can run again with more, its reply stands.
    ScriptLimit,
}

/// The kind of a channel, its name, and a message for it.
pub(crate) type Published = (Subject, Bytes, Bytes);

pub struct Draft<'s> {
    source: &'s mut dyn Source,
    /// What the keys held before the commands.
    found: BTreeMap<Key, Option<Sibling>>,
    /// The keys that the source lacked.
    lacking: BTreeSet<Key>,
    changes: BTreeMap<Key, Change>,
    /// What scripts have published.
    messages: Vec<Published>,
    events: events::Events,
    checkpoints: Vec<Checkpoint>,
    pending: Pending,
    pub budget: Budget,
    pub script_limits: script::Limits,
    /// The door's replies to the queries of scripts.
    pub query_replies: Vec<(Bytes, Reply)>,
    /// Whether the user of a script may publish.
    pub(crate) may_publish: bool,
    /// The time to live that the bucket gives to new values.
    pub ttl_ms: u64,
    /// The level of formats that commands may write.
    pub(crate) level: u32,
    /// The keys of the running command, and whether it looks at them.
    keys: Rc<[Option<Key>]>,
    looks: bool,
    /// Whether a script has called the running command, which may then depend on all earlier replies.
    is_script: bool,
    /// How many commands have run.
    ran: usize,
    random: Cell<u64>,
    interrupt: Option<Interrupt>,
    now_ms: u64,
}

impl<'s> Draft<'s> {
    /// Starts without changes. All commands run at the time `now_ms`.
    pub fn new(source: &'s mut dyn Source, now_ms: u64, script_limits: script::Limits) -> Draft<'s> {
        Draft {
            source,
            found: BTreeMap::new(),
            lacking: BTreeSet::new(),
            changes: BTreeMap::new(),
            messages: Vec::new(),
            events: events::Events::default(),
            checkpoints: Vec::new(),
            pending: Pending::default(),
            budget: Budget::default(),
            script_limits,
            query_replies: Vec::new(),
            may_publish: true,
            ttl_ms: 0,
            level: NUMBERS_FROM,
            keys: Rc::default(),
            looks: false,
            is_script: false,
            ran: 0,
            random: Cell::new(0),
            interrupt: None,
            now_ms,
        }
    }

    /// Runs a command. A key that it names and that the source lacks counts as empty. With the same seed and the same values, the
    /// command makes the same random choices.
    pub fn run(&mut self, command: &KeyCommand, seed: u64) -> Reply {
        (self.keys, self.looks) = (command.keys.clone(), command.looks() != Looks::Nothing);
        self.ran += 1;
        self.random.set(seed);
        if self.looks {
            command.keys().for_each(|key| _ = self.load(key));
        }
        command.run(self)
    }

    /// Runs a command that a script calls. Returns `None` if the source lacks one of its keys.
    pub(crate) fn within(&mut self, command: &KeyCommand) -> Option<Reply> {
        let looks = command.looks() != Looks::Nothing;
        if looks && command.keys().filter(|key| !self.require(key)).count() > 0 {
            return None;
        }
        let outer = (std::mem::replace(&mut self.keys, command.keys.clone()), self.looks);
        (self.looks, self.is_script) = (looks, true);
        let reply = command.run(self);
        (self.keys, self.looks) = outer;
        self.is_script = false;
        Some(reply)
    }

    /// Gets a key from the source, unless the draft knows it. Returns whether it knows the key then.
    pub fn load(&mut self, key: &Key) -> bool {
        if self.changes.contains_key(key) || self.found.contains_key(key) {
            return true;
        }
        self.source.load(key).map(|value| self.found.insert(key.clone(), value)).is_some()
    }

    /// Like [`Draft::load`], but the commands must run again if the source lacks the key.
    fn require(&mut self, key: &Key) -> bool {
        let is_known = self.load(key);
        if !is_known {
            self.lacking.insert(key.clone());
        }
        is_known
    }

    pub(crate) fn reads_later(&self) -> bool {
        self.source.reads_later()
    }

    /// Returns the value that a key shows now, without running a command.
    pub(crate) fn peek(&mut self, key: &Key) -> Option<&Sibling> {
        self.load(key);
        self.value_of(Some(key)).sibling()
    }

    /// Returns what the commands have made of a key, if they have changed it.
    pub(crate) fn change_of(&self, key: &Key) -> Option<&Change> {
        self.changes.get(key)
    }

    /// Keeps a script's message until its writes are stored. Returns the number of subscribers; `None` if scripts cannot publish.
    pub(crate) fn publish(&mut self, subject: Subject, channel: &Bytes, message: &Bytes) -> Option<u64> {
        let subscribers = self.source.subscribers(subject, channel)?;
        self.charge_message(channel.len() + message.len());
        self.messages.push((subject, channel.clone(), message.clone()));
        Some(subscribers)
    }

    /// Returns what the commands have changed under locks, and what they have published.
    pub(crate) fn finish(self) -> (BTreeMap<Key, Change>, Vec<Published>) {
        (self.changes, self.messages)
    }

    /// Returns 64 random bits (SplitMix64).
    pub(crate) fn random(&self) -> u64 {
        let state = self.random.get().wrapping_add(0x9e37_79b9_7f4a_7c15);
        self.random.set(state);
        let mixed = (state ^ state >> 30).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        let mixed = (mixed ^ mixed >> 27).wrapping_mul(0x94d0_49bb_1331_11eb);
        mixed ^ mixed >> 31
    }

    pub(crate) fn interrupt(&mut self, why: Interrupt) {
        self.interrupt.get_or_insert(why);
    }

    /// Returns what the last command needs before its reply counts, if anything.
    pub fn take_interrupt(&mut self) -> Option<Interrupt> {
        self.interrupt.take()
    }

    /// Returns the keys that the commands have changed, each with whether it has a value now.
    pub(crate) fn changed_keys(&self) -> impl Iterator<Item = (&Key, bool)> {
        self.changes.iter().map(|(key, change)| (key, change.sibling.is_live(self.now_ms)))
    }

    /// Returns the time at which the commands run, in milliseconds since 1970.
    pub(crate) fn now_ms(&self) -> u64 {
        self.now_ms
    }

    /// Returns what the commands have changed, or which keys must be read before they run again.
    pub fn into_changes(mut self) -> Result<BTreeMap<Key, Change>, Vec<Key>> {
        // The replies of the other commands may depend on any element.
        for change in self.changes.values_mut().filter(|change| matches!(change.over, Over::Elements(_))) {
            if self.ran > 1 {
                change.over = Over::Unchanged;
            }
        }
        if self.lacking.is_empty() { Ok(self.changes) } else { Err(self.lacking.into_iter().collect()) }
    }
}

/// Returns the seed of the command at this position among those that share a seed.
pub fn seed_of(shared: u64, position: usize) -> u64 {
    shared ^ (position as u64).wrapping_mul(0xd6e8_feb8_6659_fd93)
}

#[cfg(test)]
pub(crate) mod tests;

//! The draft: a private working copy of keys, on which commands run one after another. It holds the values that were read, and the changes
//! made so far. Nothing is stored from here.

mod budget;
mod change;
mod events;
mod members;
mod patch;
mod registers;
mod undo;
mod values;

use crate::{KeyCommand, ReadMode, script};
use budget::Pending;
pub use budget::{Budget, Exceeded};
use bytes::Bytes;
pub use change::{Change, Expires, Replaces, Sum, new_sibling};
use gramme_core::Key;
use gramme_core::collection::{Elements, field_ttls};
use gramme_core::record::Sibling;
use gramme_wire::pubsub::Subject;
use gramme_wire::resp::Reply;
use std::cell::Cell;
use std::collections::BTreeMap;
use std::rc::Rc;
use undo::Checkpoint;

/// Where a draft loads values from. It loads each key once.
pub trait Source {
    /// Returns a key's value, or `Some(None)` if it has none. `None` means that the key cannot be read.
    fn load(&mut self, key: &Key) -> Option<Option<Sibling>>;

    /// Returns how many more pending entries fit into the memory of a stream, if their group's and consumer's names take `name_bytes`.
    fn pending_entries_max(&self, _key: &Key, _stream: &Elements, _name_bytes: usize) -> usize {
        usize::MAX
    }

    /// Returns the most memory that a key's collection may take, if that is known.
    fn collection_memory_max(&self, _key: &Key) -> Option<u64> {
        None
    }

    /// Returns how many clients would receive a message on this channel; `None` if scripts cannot publish.
    fn subscribers(&mut self, _subject: Subject, _channel: &Bytes) -> Option<u64> {
        None
    }
}

/// Why a command's reply is not final yet.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Interrupt {
    /// A script has called a command that only a door can serve, such as SCAN. Holds the encoded query.
    NeedsQuery(Bytes),
    /// A script has reached its limit on time or on visited elements. Its reply is final, unless it can rerun with higher limits.
    ScriptLimit,
    /// The command could not finish, for this reason, so its whole transaction fails.
    Failed(String),
}

/// The kind of a channel, its name, and a message for it.
pub(crate) type Published = (Subject, Bytes, Bytes);

pub struct Draft<'s> {
    source: &'s mut dyn Source,
    /// The keys' values before the commands.
    loaded: BTreeMap<Key, Option<Sibling>>,
    changes: BTreeMap<Key, Change>,
    /// The messages that scripts have published.
    messages: Vec<Published>,
    events: events::Events,
    checkpoints: Vec<Checkpoint>,
    copied_edits: usize,
    pending: Pending,
    pub budget: Budget,
    pub script_limits: script::Limits,
    /// The door's replies to the queries of scripts.
    pub query_replies: Vec<(Bytes, Reply)>,
    /// Whether the user of a script may publish.
    pub(crate) may_publish: bool,
    /// The bucket's default TTL for new values.
    pub ttl_ms: u64,
    /// The keys of the running command, and whether it reads them.
    keys: Rc<[Option<Key>]>,
    reads_keys: bool,
    random: Cell<u64>,
    interrupt: Option<Interrupt>,
    now_ms: u64,
}

impl<'s> Draft<'s> {
    /// Starts without changes. All commands run at the time `now_ms`.
    pub fn new(source: &'s mut dyn Source, now_ms: u64, script_limits: script::Limits) -> Draft<'s> {
        Draft {
            source,
            loaded: BTreeMap::new(),
            changes: BTreeMap::new(),
            messages: Vec::new(),
            events: events::Events::default(),
            checkpoints: Vec::new(),
            copied_edits: 0,
            pending: Pending::default(),
            budget: Budget::default(),
            script_limits,
            query_replies: Vec::new(),
            may_publish: true,
            ttl_ms: 0,
            keys: Rc::default(),
            reads_keys: false,
            random: Cell::new(0),
            interrupt: None,
            now_ms,
        }
    }

    /// Runs a command. A declared key that the source lacks counts as missing. Given the same seed and values, the command makes the same
    /// random choices.
    pub fn run(&mut self, command: &KeyCommand, seed: u64) -> Reply {
        (self.keys, self.reads_keys) = (command.keys.clone(), command.read_mode() != ReadMode::Nothing);
        self.random.set(seed);
        if self.reads_keys {
            command.keys().for_each(|key| _ = self.load(key));
        }
        command.run(self)
    }

    /// Runs a command that a script calls. Returns `None` if the source lacks one of its keys.
    pub(crate) fn run_in_script(&mut self, command: &KeyCommand) -> Option<Reply> {
        let reads_keys = command.read_mode() != ReadMode::Nothing;
        if reads_keys && command.keys().filter(|key| !self.load(key)).count() > 0 {
            return None;
        }
        let outer = (std::mem::replace(&mut self.keys, command.keys.clone()), self.reads_keys);
        self.reads_keys = reads_keys;
        let reply = command.run(self);
        (self.keys, self.reads_keys) = outer;
        Some(reply)
    }

    /// Loads a key from the source, unless the draft already has it. Returns whether the draft has it now.
    pub fn load(&mut self, key: &Key) -> bool {
        if self.changes.contains_key(key) || self.loaded.contains_key(key) {
            return true;
        }
        let Some(mut value) = self.source.load(key) else { return false };
        value.iter_mut().for_each(|value| field_ttls::hide_expired(value, self.now_ms));
        self.loaded.insert(key.clone(), value);
        true
    }

    /// Returns the most memory that a new collection at a key may take.
    pub(crate) fn collection_memory_max(&self, at: usize) -> u64 {
        let known = self.keys[at].as_ref().and_then(|key| self.source.collection_memory_max(key));
        known.unwrap_or(self.budget.new_elements_memory_max())
    }

    /// See [`Source::pending_entries_max`].
    pub(crate) fn pending_entries_max(&self, at: usize, stream: &Elements, name_bytes: usize) -> usize {
        self.keys[at]
            .as_ref()
            .map_or(usize::MAX, |key| self.source.pending_entries_max(key, stream, name_bytes))
    }

    /// Returns a key's current value, without running a command.
    pub(crate) fn peek(&mut self, key: &Key) -> Option<&Sibling> {
        self.load(key);
        self.value_of(Some(key)).sibling()
    }

    /// Returns the pending change of a key, if any.
    pub(crate) fn change_of(&self, key: &Key) -> Option<&Change> {
        self.changes.get(key)
    }

    /// Buffers a script's message until its writes are stored. Returns the number of subscribers; `None` if scripts cannot publish.
    pub(crate) fn publish(&mut self, subject: Subject, channel: &Bytes, message: &Bytes) -> Option<u64> {
        let subscribers = self.source.subscribers(subject, channel)?;
        self.charge_message(channel.len() + message.len());
        self.messages.push((subject, channel.clone(), message.clone()));
        Some(subscribers)
    }

    pub(crate) fn message_count(&self) -> usize {
        self.messages.len()
    }

    /// Returns the changes and the published messages.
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

    pub(crate) fn interrupt(&mut self, interrupt: Interrupt) {
        self.interrupt.get_or_insert(interrupt);
    }

    /// Takes the reason why the last command's reply is not final, if there is one.
    pub fn take_interrupt(&mut self) -> Option<Interrupt> {
        self.interrupt.take()
    }

    /// Returns the keys that the commands have changed, each with whether it has a value now.
    pub(crate) fn changed_keys(&self) -> impl Iterator<Item = (&Key, bool)> {
        self.changes.iter().map(|(key, change)| (key, change.sibling.is_live(self.now_ms)))
    }

    /// Returns the time at which the commands run, in Unix milliseconds.
    pub(crate) fn now_ms(&self) -> u64 {
        self.now_ms
    }

    pub fn into_changes(self) -> BTreeMap<Key, Change> {
        self.changes
    }

    /// Makes the next commands load these keys again, so that only their own reads decide what their changes replace.
    pub(crate) fn forget_reads(&mut self, is_forgotten: impl Fn(&Key) -> bool) {
        self.loaded.retain(|key, _| !is_forgotten(key));
    }
}

/// Derives the seed for the command at `position` from its run's seed.
pub fn command_seed(shared: u64, position: usize) -> u64 {
    shared ^ (position as u64).wrapping_mul(0xd6e8_feb8_6659_fd93)
}

#[cfg(test)]
pub(crate) mod tests;

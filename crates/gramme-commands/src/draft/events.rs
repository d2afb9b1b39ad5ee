//! Collects the keyspace notifications of the commands that run on a draft. [`crate::events`] has the rules.

use super::Draft;
use crate::events::{Effect, Rule};
use crate::{Current, Expiry};
use gramme_core::Key;
use gramme_core::collection::elements_of;
use gramme_core::limits::ROUND_EVENTS_MAX;
use gramme_core::notifications::{Event, Flags};
use gramme_wire::resp::Reply;
use std::collections::{BTreeMap, BTreeSet};

#[derive(Default)]
pub(super) struct Events {
    flags: Flags,
    /// The enabled events so far, in order.
    pub(super) list: Vec<(Key, Event)>,
    /// For each key of the running command, its effect and the events that it has raised. Empty while notifications are off.
    running: Vec<(Effect, Vec<Event>)>,
}

impl Events {
    pub(super) fn note_write(&mut self, at: usize) {
        if let Some((effect, _)) = self.running.get_mut(at) {
            effect.is_written = true;
        }
    }
}

impl Draft<'_> {
    /// Enables the events that these flags select.
    pub(crate) fn want_events(&mut self, flags: Flags) {
        self.events.flags = flags;
    }

    /// Raises an event for the running command that its rule cannot infer from the key.
    pub(crate) fn raise(&mut self, at: usize, event: Event) {
        if let Some((_, raised)) = self.events.running.get_mut(at) {
            raised.push(event);
        }
    }

    /// Runs a command, and records its events.
    pub(crate) fn with_events(&mut self, rule: Rule, run: impl FnOnce(&mut Self) -> Reply) -> Reply {
        if !self.events.flags.is_on() {
            return run(self);
        }
        let before = (0..self.len())
            .map(|at| (Effect { before: self.size_before(at), ..Effect::default() }, Vec::new()));
        let running = before.collect();
        let outer = std::mem::replace(&mut self.events.running, running);
        let reply = run(self);
        let running = std::mem::replace(&mut self.events.running, outer);
        let (keys, mut written) = (self.keys.clone(), BTreeSet::new());
        for (at, (key, (mut effect, raised))) in keys.iter().zip(running).enumerate() {
            let Some(key) = key else { continue };
            let current = self.current(at);
            (effect.after, effect.expires) =
                (element_count(current), matches!(current.expiry(), Expiry::At(_)));
            let is_miss = rule.reads(at) && effect.before.is_none();
            if effect.is_written && !written.insert(key) {
                // The command names the key twice. MSET then gets two `set` events, while LMOVE already got both of its events at the first
                // position.
                if matches!(rule, Rule::Lmove { .. }) {
                    continue;
                }
                effect.before = effect.after;
            }
            let events =
                is_miss.then_some(Event::Keymiss).into_iter().chain(rule.events(at, effect, &raised, &reply));
            let Events { flags, list, .. } = &mut self.events;
            let capacity = ROUND_EVENTS_MAX.saturating_sub(list.len());
            list.extend(
                events.filter(|event| flags.wants(*event)).take(capacity).map(|event| (key.clone(), event)),
            );
        }
        reply
    }

    /// Runs commands that send no events.
    pub(crate) fn without_events<T>(&mut self, run: impl FnOnce(&mut Self) -> T) -> T {
        let flags = std::mem::take(&mut self.events.flags);
        let result = run(self);
        self.events.flags = flags;
        result
    }

    /// Returns a key's size before the command. A key that the command only overwrites has not been read, so it is loaded here only if the
    /// `new` event is enabled.
    fn size_before(&mut self, at: usize) -> Option<usize> {
        let key = self.keys[at].as_ref()?;
        let is_known = self.changes.contains_key(key) || self.loaded.contains_key(key);
        if is_known || !self.events.flags.wants(Event::New) {
            return element_count(self.current(at));
        }
        element_count(Current::new(self.source.load(key)?.as_ref(), self.now_ms))
    }

    /// Takes the events of all commands, by key.
    pub(crate) fn take_events(&mut self) -> BTreeMap<Key, Vec<Event>> {
        let mut by_key: BTreeMap<Key, Vec<Event>> = BTreeMap::new();
        self.events.list.drain(..).for_each(|(key, event)| by_key.entry(key).or_default().push(event));
        by_key
    }
}

fn element_count(current: Current<'_>) -> Option<usize> {
    current.sibling().map(|sibling| elements_of(sibling).map_or(0, |elements| elements.len()))
}

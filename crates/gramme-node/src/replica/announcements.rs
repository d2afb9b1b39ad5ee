//! Keyspace notifications about the writes that a replica coordinates (`docs/notifications.md`).
//!
//! A write joins its key's queue when it is stored. Its events are published once it and all earlier writes of the key have finished.

use crate::env::Env;
use crate::replica::Replica;
use gramme_core::bucket::Mode;
use gramme_core::collection::{EditOp, Edits, Kind};
use gramme_core::notifications::{Event, database_of};
use gramme_core::{Key, Record};
use gramme_wire::pubsub::Subject;
use gramme_wire::{Op, Put};
use std::cell::RefCell;
use std::collections::btree_map::Entry;
use std::collections::{BTreeMap, VecDeque};
use std::rc::Rc;

#[derive(Default)]
pub(super) struct EventQueues(RefCell<BTreeMap<Key, EventQueue>>);

#[derive(Default)]
struct EventQueue {
    /// How many writes have left the queue.
    sent: usize,
    /// The events of the remaining writes, in order; `None` while a write is in flight.
    waiting: VecDeque<Option<Vec<Event>>>,
}

/// The events of a write in flight. They are published on drop, because a write that is stored here takes effect even if its client has
/// gone or too few nodes have replied.
pub(crate) struct Announcement {
    env: Env,
    queues: Rc<EventQueues>,
    key: Key,
    position: usize,
    events: Vec<Event>,
}

impl Announcement {
    /// Drops the events unpublished, because the write could not be stored.
    pub(crate) fn cancel(&mut self) {
        self.events.clear();
    }
}

impl Drop for Announcement {
    fn drop(&mut self) {
        let (mut queues, flags) = (self.queues.0.borrow_mut(), self.env.notifications().flags);
        let Entry::Occupied(mut entry) = queues.entry(self.key.clone()) else { return };
        let queue = entry.get_mut();
        queue.waiting[self.position - queue.sent] = Some(std::mem::take(&mut self.events));
        while let Some(events) = queue.waiting.front_mut().and_then(Option::take) {
            queue.waiting.pop_front();
            queue.sent += 1;
            let messages = events.into_iter().flat_map(|event| flags.messages(&self.key, event));
            messages.for_each(|(channel, message)| self.env.publish(Subject::Channel, &channel, &message));
        }
        if queue.waiting.is_empty() {
            entry.remove();
        }
    }
}

impl Replica {
    /// Queues the events of a write that has just been stored.
    pub(super) fn announce(&self, key: &Key, events: Vec<Event>) -> Option<Box<Announcement>> {
        if events.is_empty() {
            return None;
        }
        let mut queues = self.event_queues.0.borrow_mut();
        let queue = queues.entry(key.clone()).or_default();
        let position = queue.sent + queue.waiting.len();
        queue.waiting.push_back(None);
        let (env, queues, key) = (self.env.clone(), self.event_queues.clone(), key.clone());
        Some(Box::new(Announcement { env, queues, key, position, events }))
    }
}

/// Returns the enabled events for a put that turns `before` into `after`.
pub(crate) fn events_of(
    env: &Env,
    put: &Put,
    [before, after]: [&Record; 2],
    mode: Mode,
    now_ms: u64,
) -> Vec<Event> {
    let setting = env.notifications();
    if !setting.flags.is_on() || database_of(&put.key).is_none() {
        return Vec::new();
    }
    let mut events = Vec::from_iter(setting.owes_expired(before, mode, now_ms).then_some(Event::Expired));
    match &put.events {
        Some(given) => events.extend(given),
        None => {
            let [existed, exists] = [before, after].map(|record| record.has_visible_value(mode, now_ms));
            events.extend((exists && !existed).then_some(Event::New));
            events.extend(events_of_operation(put).into_iter().flatten());
            events.extend((existed && !exists).then_some(Event::Del));
        }
    }
    events.retain(|event| setting.flags.wants(*event));
    events
}

/// Returns the events of the Redis command that does the same as a put.
fn events_of_operation(put: &Put) -> [Option<Event>; 2] {
    let expires = put.ttl_ms.is_some_and(|ms| ms > 0);
    match &put.op {
        Op::Set(_) => [Some(Event::Set), expires.then_some(Event::Expire)],
        Op::SetTtl { .. } => [Some(if expires { Event::Expire } else { Event::Persist }), None],
        Op::AddRegisters(_) => [Some(Event::Pfadd), None],
        Op::Add { .. } => [Some(Event::Incrby), None],
        Op::Edit { edits, .. } if *edits == Edits::remove_expired() => [Some(Event::Hexpired), None],
        Op::Edit { edits: Edits { kind, list, .. }, .. } => {
            let (added, removed) = match kind {
                Kind::Hash => (Event::Hset, Event::Hdel),
                Kind::Set => (Event::Sadd, Event::Srem),
                Kind::Sorted => (Event::Zadd, Event::Zrem),
                Kind::List => (Event::Rpush, Event::Lrem),
                Kind::Stream => (Event::Xadd, Event::Xdel),
            };
            let has = |is_gone: bool| list.iter().any(|edit| (edit.to == EditOp::Remove) == is_gone);
            [has(false).then_some(added), has(true).then_some(removed)]
        }
        Op::Delete { .. } | Op::Expire { .. } => [None, None],
    }
}

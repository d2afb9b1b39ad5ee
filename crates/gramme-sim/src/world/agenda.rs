//! The events that are scheduled, in order of time. Events for the same time keep the order in which they were added.

use crate::world::net::{Flight, NetEvent};
use crate::world::timer::Timers;
use bytes::Bytes;
use gramme_node::Fact;
use std::cmp::Reverse;
use std::collections::{BTreeMap, BinaryHeap};

/// The scheduled events.
#[derive(Default)]
pub(crate) struct Agenda {
    heap: BinaryHeap<Reverse<Entry>>,
    seq: u64,
    /// For each sender and receiver, the `seq` of the newest frame that has arrived.
    arrived: BTreeMap<(usize, usize), u64>,
}

/// An event that can be scheduled.
pub(crate) enum ScheduledEvent {
    /// A timer fires. The numbers are its slot and its generation.
    Timer(usize, u64),
    Frame(Flight, Bytes),
    /// A host notices the end of a connection, or two hosts try to connect.
    Net(NetEvent),
    /// A sync of a host's disk ends.
    Synced {
        host: usize,
        /// How often the host had started when the sync began.
        boot: u32,
    },
    /// The core of this host has finished its work.
    CoreFree(usize),
    /// A shard gets a fact from another shard of its process.
    Fact {
        host: usize,
        /// How often the host had started when the fact was sent.
        boot: u32,
        /// The shard that gets the fact.
        shard: usize,
        fact: Fact,
    },
}

struct Entry {
    at: u64,
    seq: u64,
    event: ScheduledEvent,
}

impl Agenda {
    /// Schedules an event for the true time `at`.
    pub(crate) fn add(&mut self, at: u64, event: ScheduledEvent) {
        self.seq += 1;
        self.heap.push(Reverse(Entry { at, seq: self.seq, event }));
    }

    /// Drops the frames in flight from one host to another that were sent after the newest frame that has arrived.
    pub(crate) fn drop_last_frames(&mut self, from: usize, to: usize) {
        let arrived = self.arrived.get(&(from, to)).copied().unwrap_or(0);
        self.heap.retain(|Reverse(entry)| {
            let is_on_link =
                matches!(&entry.event, ScheduledEvent::Frame(flight, _) if (flight.from, flight.to) == (from, to));
            !is_on_link || entry.seq < arrived
        });
    }

    /// Removes the earliest event up to `until` and returns it with its time. Drops cancelled timers on the way.
    pub(crate) fn next_before(&mut self, until: u64, timers: &Timers) -> Option<(u64, ScheduledEvent)> {
        loop {
            let Reverse(next) = self.heap.peek()?;
            let cancelled = match next.event {
                ScheduledEvent::Timer(slot, generation) => !timers.is_set(slot, generation),
                _ => false,
            };
            if !cancelled && next.at > until {
                return None;
            }
            let Reverse(entry) = self.heap.pop()?;
            if let ScheduledEvent::Frame(flight, _) = &entry.event {
                let newest = self.arrived.entry((flight.from, flight.to)).or_default();
                *newest = entry.seq.max(*newest);
            }
            if !cancelled {
                return Some((entry.at, entry.event));
            }
        }
    }
}

impl PartialEq for Entry {
    fn eq(&self, other: &Entry) -> bool {
        (self.at, self.seq) == (other.at, other.seq)
    }
}

impl Eq for Entry {}

impl PartialOrd for Entry {
    fn partial_cmp(&self, other: &Entry) -> Option<std::cmp::Ordering> {
        Some(self.cmp(other))
    }
}

impl Ord for Entry {
    fn cmp(&self, other: &Entry) -> std::cmp::Ordering {
        (self.at, self.seq).cmp(&(other.at, other.seq))
    }
}

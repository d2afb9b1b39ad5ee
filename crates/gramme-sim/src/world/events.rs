//! Processes the events of the agenda, and polls the tasks that they wake.

use super::{World, armed, name, node_id};
use crate::world::agenda::ScheduledEvent;
use crate::world::disk::Disk;
use crate::world::executor::{Owner, Polled};
use crate::world::net::{Consequences, Flight, LinkChange, NetEvent};
use crate::world::truth::{Component, FOREVER};
use bytes::{Bytes, BytesMut};
use gramme_node::{Event, Fact};
use gramme_wire::{FrameReader, Message, peer};

impl World {
    pub(super) fn process(&self, event: ScheduledEvent) {
        self.events.set(self.events.get() + 1);
        match event {
            ScheduledEvent::Timer(slot, generation) => {
                let waker = self.timers.borrow_mut().fire(slot, generation);
                if let Some(waker) = waker {
                    waker.wake();
                }
            }
            ScheduledEvent::Frame(flight, frame) => self.frame_arrives(flight, frame),
            ScheduledEvent::Net(NetEvent::Notice { host, peer, number }) => {
                if self.net.borrow().connection(host, peer) == Some(number) {
                    self.record_frame(host, peer, None);
                }
                let consequences = self.net.borrow_mut().notice(host, peer, number);
                self.apply_consequences(consequences);
            }
            ScheduledEvent::Net(NetEvent::Dial(a, b)) => {
                // A host that is down connects to its peers when it listens again. If a host is frozen or the link is down, the network
                // tries again later.
                if self.listens(a) && self.listens(b) {
                    let able = !self.is_frozen(a) && !self.is_frozen(b);
                    let consequences = self.net.borrow_mut().dial(a, b, able);
                    self.apply_consequences(consequences);
                } else {
                    self.net.borrow_mut().hang_up(a, b);
                }
            }
            ScheduledEvent::Synced { host, boot } => self.sync_ended(host, boot),
            ScheduledEvent::CoreFree(host) => self.core_is_free(host),
            ScheduledEvent::Fact { host, boot, shard, fact } => {
                self.deliver(host, boot, shard, Event::Fact(fact))
            }
        }
    }

    fn frame_arrives(&self, flight: Flight, frame: Bytes) {
        let Flight { from, to, connection } = flight;
        let (known, consequences) = self.net.borrow_mut().arrive(flight);
        self.apply_consequences(consequences);
        let Some(boot) = self.boot_of(to).filter(|_| known) else { return };
        self.charge_message(to, frame.len());
        match self.on_core(Owner::Host { host: to, boot }, || decode(frame)) {
            Ok(message) => {
                let shard = message.shard(self.shards);
                self.note("arrive", ((from as u64) << 32) | to as u64, message.correlation, || {
                    format!("{} from {}: {}", name(to), name(from), kind(&message))
                });
                let event = match self.net.borrow().is_same_region(from, to) {
                    true => Event::Message { from: node_id(from), connection, message },
                    false => Event::Region(message),
                };
                self.deliver(to, boot, shard, event);
            }
            Err(error) => self.fail("codec", format!("a frame of {} to {}: {error}", name(from), name(to))),
        }
    }

    fn sync_ended(&self, host: usize, boot: u32) {
        if self.boot_of(host) != Some(boot) {
            return;
        }
        let (results, next) = self.with_disk(host, Disk::end_sync);
        self.record_stored(host);
        self.record_activity(|activity, _| activity.syncs += 1);
        self.note("synced", host as u64, results.len() as u64, || {
            format!("{}: {} batches", name(host), results.len())
        });
        if let Some(delay) = next {
            self.sync_ends(delay, host, boot);
        }
        for (sender, result) in results {
            // The caller may have stopped waiting; the batch is durable nevertheless.
            let _ = sender.send(result);
        }
    }

    pub(super) fn apply_consequences(&self, consequences: Consequences) {
        for change in consequences.changes {
            // Nodes hear nothing of their connections to other regions.
            let (LinkChange::Up(host, peer) | LinkChange::Down(host, peer) | LinkChange::Refused(host, peer)) =
                change;
            if !self.net.borrow().is_same_region(host, peer) {
                continue;
            }
            if let LinkChange::Up(host, peer) = change
                && let Some(server) = self.server()
            {
                server.on_connect(host, peer);
            }
            if let LinkChange::Refused(..) = change {
                self.record_truth(|truth, now| truth.add_outage(Component::Link(host, peer), now..FOREVER));
            }
            let (host, event) = match change {
                LinkChange::Up(host, peer) => (host, Event::PeerUp(node_id(peer))),
                LinkChange::Down(host, peer) => (host, Event::PeerDown(node_id(peer))),
                LinkChange::Refused(host, _) => (host, Event::Fact(Fact::Removed)),
            };
            self.note("link", host as u64, 0, || format!("{}: {event:?}", name(host)));
            let Some(boot) = self.boot_of(host) else { continue };
            (0..self.shards).for_each(|shard| self.deliver(host, boot, shard, event.clone()));
            if let LinkChange::Down(_, peer) = change
                && self.hosts.borrow()[peer].refuses
                && self.net.borrow().is_open(host, peer)
            {
                let stopped = || Fact::Stopped(node_id(peer));
                (0..self.shards)
                    .for_each(|shard| self.deliver_later(REDIAL_NS, host, boot, shard, stopped()));
            }
        }
        for (delay, later) in consequences.later {
            self.schedule(delay, ScheduledEvent::Net(later));
        }
    }

    /// Polls tasks until none is ready.
    pub(super) fn poll_all(&self) {
        for _ in 0..POLLS_PER_INSTANT_MAX {
            let Some(ready) = self.executor.next_ready(&mut self.scheduler.borrow_mut()) else { return };
            if let Owner::Host { host, .. } = ready.owner
                && self.is_frozen(host)
            {
                self.hosts.borrow_mut()[host].parked.push(ready);
                continue;
            }
            let Some(ready) = self.unless_core_is_busy(ready) else { continue };
            if let Owner::Host { host, .. } = ready.owner {
                self.record_activity(|activity, now| _ = activity.wakeups.insert((now, host)));
            }
            let label = ready.name;
            self.note("poll", label.len() as u64, self.polls(), || label.to_string());
            let polled = self.on_core(ready.owner, || armed::while_armed(|| self.executor.poll(ready)));
            if let Polled::Panicked { name, message } = polled {
                return self.fail(
                    "panic",
                    format!("task '{name}' panicked at {}: {message}", crate::harness::batch::panic_place()),
                );
            }
            if let Some(call) = armed::take_report() {
                return self.fail("trip-wire", format!("task '{label}' touched the outside: {call}"));
            }
        }
        self.fail("livelock", format!("{POLLS_PER_INSTANT_MAX} polls and time stands still"));
    }
}

/// Returns the name of a message's variant.
pub(super) fn kind(message: &Message) -> String {
    let shown = format!("{:?}", message.body);
    shown.split([' ', '{']).next().unwrap_or_default().to_string()
}

fn decode(frame: Bytes) -> Result<Message, gramme_wire::WireError> {
    let mut buffer = BytesMut::from(frame);
    match FrameReader::new().next(&mut buffer)? {
        Some(frame) => peer::decode(frame.body),
        None => Err(gramme_wire::WireError::Malformed),
    }
}

/// The time from the end of a connection until a host has redialed and found the port closed.
const REDIAL_NS: u64 = 40_000_000;
/// The maximum number of polls at one instant, more than any run needs. A task that keeps waking itself would otherwise stop the clock.
const POLLS_PER_INSTANT_MAX: u32 = 50_000;

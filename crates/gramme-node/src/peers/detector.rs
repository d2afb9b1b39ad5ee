//! The failure detector. Each node rates its peers independently, from its own requests and from pings to idle peers. The ratings are never
//! shared, and membership never depends on them (the paper, 4.8.3).
//!
//! A peer is up, suspect (asked last and never made a coordinator, but still sent every write) or down (replaced by another node).
//! Administrators see these as green, yellow and red. A peer is suspect if it
//!
//! - is *silent*: a request has been pending for longer than usual, and the peer has sent nothing else since. Pending requests stop waiting
//!   for it immediately, and new ones do not wait for it. So a frozen peer costs one bounded wait, not one per request;
//! - ignores requests although it sends other messages;
//! - is *degraded*: for ten seconds it has been much slower than its neighbours (the other peers in its zone), or has failed where they do
//!   not.
//!
//! A node that was itself frozen does not blame its peers, and restarts their silence timers. A node whose own event loop or disk is slow
//! lengthens its timeouts for all peers (as in Lifeguard).

mod latency;
mod slowness;
#[cfg(test)]
mod tests;

use crate::env::Mono;
use crate::request::Health;
use gramme_core::limits::{
    FALLBACK_AFTER_MS_MAX, FALLBACK_AFTER_MS_MIN, HEDGE_AFTER_MS_MAX, HEDGE_AFTER_MS_MIN,
};
use gramme_core::{Member, NodeId};
use latency::Latency;
use slowness::{PART, Part, Slowness, is_bad};
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

/// The kind of a request. Latencies are compared only within one kind.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Question {
    /// The peer reads something.
    Read,
    /// The peer makes something durable.
    Merge,
    /// The peer only has to reply.
    Ping,
    /// Any other request. The reply may take a long time.
    Long,
}

/// The failure detector's state for all peers. Callers pass in the current time.
pub(crate) struct Detector {
    peers: BTreeMap<NodeId, Opinion>,
    /// The factor by which timeouts are lengthened while this node's own event loop or disk is slow; otherwise 1.
    widened: u32,
    judged_at: Mono,
}

struct Opinion {
    zone: String,
    connected: bool,
    heard_at: Mono,
    /// When the first request was sent since the peer was last heard from, if there was one.
    asked_at: Option<Mono>,
    silent_since: Option<Mono>,
    /// The peer stays suspect until this time, because it has only just recovered from a silence.
    watched_until: Mono,
    unanswered: u32,
    unanswered_at: Mono,
    in_flight: u32,
    reads: Latency,
    merges: Latency,
    slowness: Slowness,
}

impl Detector {
    /// All peers count as down until they connect.
    pub(crate) fn new<'a>(peers: impl IntoIterator<Item = &'a Member>) -> Detector {
        let peers = peers.into_iter().map(|peer| (peer.id, Opinion::blank(&peer.zone))).collect();
        Detector { peers, widened: 1, judged_at: Mono(0) }
    }

    /// Updates the list of members. The state of a non-member is kept for as long as it is connected.
    pub(crate) fn members_are<'a>(&mut self, members: impl IntoIterator<Item = &'a Member>) {
        let mut named = BTreeSet::new();
        for member in members {
            let opinion = self.peers.entry(member.id).or_insert_with(|| Opinion::blank(&member.zone));
            opinion.zone = member.zone.clone();
            named.insert(member.id);
        }
        self.peers.retain(|id, opinion| opinion.connected || named.contains(id));
    }

    /// Notes that a peer has connected. The peer may not be a member yet.
    pub(crate) fn connected(&mut self, peer: NodeId, now: Mono) {
        self.peers.entry(peer).or_insert_with(|| Opinion::blank(""));
        self.change(peer, |o| {
            o.connected = true;
            o.unanswered = 0;
            o.hear(now);
        });
    }

    /// Notes that the last connection to a peer has closed.
    pub(crate) fn disconnected(&mut self, peer: NodeId) {
        self.change(peer, |o| {
            o.connected = false;
            o.asked_at = None;
        });
    }

    /// Records that a peer has sent any message. This does not reset its count of unanswered requests, because a peer whose disk hangs
    /// still sends messages.
    pub(crate) fn heard(&mut self, peer: NodeId, now: Mono) {
        self.change(peer, |o| o.hear(now));
    }

    /// Records that a request was sent to a peer.
    pub(crate) fn asked(&mut self, peer: NodeId, question: Question, now: Mono) {
        self.change(peer, |o| {
            if question != Question::Ping {
                o.in_flight += 1;
            }
            if question != Question::Long {
                o.asked_at = o.asked_at.or(Some(now));
            }
        });
    }

    /// Records a peer's reply and its latency.
    pub(crate) fn answered(&mut self, peer: NodeId, question: Question, now: Mono, took: Duration) {
        self.change(peer, |o| {
            o.hear(now);
            o.unanswered = 0;
            o.in_flight = o.in_flight.saturating_sub(1);
            match question {
                Question::Read => {
                    o.reads.record(took, now);
                    o.slowness.answered(0, took);
                }
                Question::Merge => {
                    o.merges.record(took, now);
                    o.slowness.answered(1, took);
                }
                Question::Ping | Question::Long => {}
            }
        });
    }

    /// Records that a peer has refused a request because of a disk error or overload.
    pub(crate) fn failed(&mut self, peer: NodeId) {
        self.change(peer, |o| o.slowness.failed());
    }

    /// Records that this node has stopped waiting for a reply. That counts against the peer if the wait was long.
    pub(crate) fn unanswered(&mut self, peer: NodeId, question: Question, now: Mono, waited: Duration) {
        self.change(peer, |o| {
            o.in_flight = o.in_flight.saturating_sub(1);
            if waited >= UNANSWERED && question != Question::Long {
                o.unanswered = o.unanswered.saturating_add(1);
                o.unanswered_at = now;
                o.slowness.failed();
            }
        });
    }

    /// Returns the peers that have gone silent since the last call: a request has been pending for longer than `fallback_after`, and
    /// nothing has arrived from the peer since it was sent.
    pub(crate) fn listen(&mut self, now: Mono) -> Vec<NodeId> {
        let widened = self.widened;
        let mut gone = Vec::new();
        for (&peer, o) in &mut self.peers {
            let open = o.asked_at.map_or(Duration::ZERO, |asked| now.since(asked));
            if o.connected && o.silent_since.is_none() && open >= o.patience() * widened {
                o.silent_since = Some(now);
                gone.push(peer);
            }
        }
        gone
    }

    /// Whether [`Detector::detect_silence`] has found the peer to be silent.
    pub(crate) fn is_silent(&self, peer: NodeId) -> bool {
        self.peers.get(&peer).is_some_and(|o| o.silent_since.is_some())
    }

    /// Compares the peers with each other every few seconds. Returns each peer that has become degraded, with `true`,
    /// and each that is no longer degraded, with `false`.
    pub(crate) fn judge(&mut self, now: Mono) -> Vec<(NodeId, bool)> {
        if now.since(self.judged_at) < PART {
            return Vec::new();
        }
        self.judged_at = now;
        let parts: Vec<(NodeId, String, Part)> =
            self.peers.iter_mut().map(|(&id, o)| (id, o.zone.clone(), o.slowness.end_part())).collect();
        let mut changed = Vec::new();
        for (id, zone, part) in &parts {
            let neighbours: Vec<Part> = parts
                .iter()
                .filter(|(other, its_zone, _)| other != id && its_zone == zone)
                .map(|(.., part)| *part)
                .collect();
            let verdict = is_bad(part, &neighbours);
            if let Some(o) = self.peers.get_mut(id)
                && o.slowness.judge(verdict)
            {
                changed.push((*id, o.slowness.degraded()));
            }
        }
        changed
    }

    /// Whether a peer is much slower than its neighbours, or fails where they do not.
    pub(crate) fn is_degraded(&self, peer: NodeId) -> bool {
        self.peers.get(&peer).is_some_and(|o| o.slowness.degraded())
    }

    /// Restarts the silence timers of all peers, because this node itself was frozen until now.
    pub(crate) fn thawed(&mut self, now: Mono) {
        for opinion in self.peers.values_mut() {
            opinion.heard_at = now;
            opinion.asked_at = None;
            opinion.silent_since = None;
            opinion.unanswered = 0;
        }
    }

    /// Records how late this node's own timer fired, or how long its disk has stalled. A long delay lengthens the timeouts for all peers.
    pub(crate) fn own_delay(&mut self, late: Duration) {
        let steps = u32::try_from(late.as_millis() / LAG.as_millis()).unwrap_or(u32::MAX);
        self.widened = match steps {
            0 => self.widened.saturating_sub(1).max(1),
            _ => self.widened.saturating_add(steps).min(WIDENED_MAX),
        };
    }

    /// Whether this node considers a peer up, suspect or down.
    pub(crate) fn health(&self, peer: NodeId, now: Mono) -> Health {
        let Some(o) = self.peers.get(&peer) else { return Health::Down };
        if !o.connected {
            return Health::Down;
        }
        let quiet = now.since(o.heard_at);
        if quiet > DOWN_AFTER * self.widened {
            Health::Down
        } else if quiet > SUSPECT_AFTER * self.widened
            || o.silent_since.is_some()
            || now < o.watched_until
            || o.is_poor(now)
        {
            Health::Suspect
        } else {
            Health::Up
        }
    }

    /// Whether a peer is suspect for more than a short silence.
    pub(crate) fn is_poor(&self, peer: NodeId, now: Mono) -> bool {
        self.peers.get(&peer).is_some_and(|o| o.is_poor(now))
    }

    /// For how long this node has heard nothing from a peer.
    pub(crate) fn quiet_for(&self, peer: NodeId, now: Mono) -> Duration {
        self.peers.get(&peer).map_or(Duration::ZERO, |o| now.since(o.heard_at))
    }

    pub(crate) fn is_connected(&self, peer: NodeId) -> bool {
        self.peers.get(&peer).is_some_and(|o| o.connected)
    }

    /// How long a read waits for a peer before it asks another replica.
    pub(crate) fn hedge_after(&self, peer: NodeId) -> Duration {
        let p95_us = self.peers.get(&peer).map_or(0, |o| o.reads.p95_us);
        let least = Duration::from_millis(HEDGE_AFTER_MS_MIN);
        Duration::from_micros(p95_us).clamp(least, Duration::from_millis(HEDGE_AFTER_MS_MAX))
    }

    /// How long a put waits for a peer before it asks a fallback instead. Once a peer has been silent for that long,
    /// no request waits for it.
    pub(crate) fn fallback_after(&self, peer: NodeId) -> Duration {
        self.peers.get(&peer).map_or(PATIENCE_MIN, Opinion::patience) * self.widened
    }

    /// The median and 99th percentile of a peer's read latency, in microseconds, or of its write latency if there are no reads.
    pub(crate) fn latency_us(&self, peer: NodeId) -> (u64, u64) {
        let Some(o) = self.peers.get(&peer) else { return (0, 0) };
        let shown = if o.reads.at(0.5) > 0 { &o.reads } else { &o.merges };
        (shown.at(0.5), shown.at(0.99))
    }

    /// The cost of a request to a peer, for choosing between replicas: its expected latency times the cube of its queue length, as far as
    /// this node knows it (C3, NSDI 2015).
    pub(crate) fn cost(&self, peer: NodeId, now: Mono) -> u64 {
        self.peers.get(&peer).map_or(u64::MAX, |o| {
            let queue = u64::from(o.in_flight) + 1;
            o.reads.expected_us(now).saturating_mul(queue.saturating_pow(3))
        })
    }

    fn change(&mut self, peer: NodeId, f: impl FnOnce(&mut Opinion)) {
        if let Some(opinion) = self.peers.get_mut(&peer) {
            f(opinion);
        }
    }
}

impl Opinion {
    fn blank(zone: &str) -> Opinion {
        Opinion {
            zone: zone.to_string(),
            connected: false,
            heard_at: Mono(0),
            asked_at: None,
            silent_since: None,
            watched_until: Mono(0),
            unanswered: 0,
            unanswered_at: Mono(0),
            in_flight: 0,
            reads: Latency::new(),
            merges: Latency::new(),
            slowness: Slowness::new(),
        }
    }

    fn hear(&mut self, now: Mono) {
        self.heard_at = now;
        self.asked_at = None;
        if let Some(since) = self.silent_since.take()
            && now.since(since) > BLINK
        {
            self.watched_until = now + WATCHED;
        }
    }

    fn patience(&self) -> Duration {
        let p99_us = self.reads.p99_us.max(self.merges.p99_us);
        Duration::from_micros(p99_us).clamp(PATIENCE_MIN, PATIENCE_MAX)
    }

    fn is_poor(&self, now: Mono) -> bool {
        self.leaves_unanswered(now) || self.slowness.degraded()
    }

    /// Whether the peer has recently left several requests unanswered. They expire after a while, or a peer that gets no more requests
    /// would stay suspect forever.
    fn leaves_unanswered(&self, now: Mono) -> bool {
        self.unanswered >= UNANSWERED_MAX && now.since(self.unanswered_at) < FORGIVEN_AFTER
    }
}

/// A working peer answers pings long before this, so a longer silence is a reason to suspect it.
const SUSPECT_AFTER: Duration = Duration::from_millis(600);
const DOWN_AFTER: Duration = Duration::from_millis(1500);
const PATIENCE_MIN: Duration = Duration::from_millis(FALLBACK_AFTER_MS_MIN);
const PATIENCE_MAX: Duration = Duration::from_millis(FALLBACK_AFTER_MS_MAX);
/// A request that stays unanswered for this long counts against the peer.
const UNANSWERED: Duration = Duration::from_millis(150);
const UNANSWERED_MAX: u32 = 3;
const FORGIVEN_AFTER: Duration = Duration::from_millis(1500);
/// After a silence no longer than this, a peer counts as up again immediately.
const BLINK: Duration = Duration::from_millis(150);
/// After a longer silence, the peer stays suspect for this long.
const WATCHED: Duration = Duration::from_millis(1000);
/// The timeout factor grows by one for each such amount of local delay.
const LAG: Duration = Duration::from_millis(50);
const WIDENED_MAX: u32 = 4;

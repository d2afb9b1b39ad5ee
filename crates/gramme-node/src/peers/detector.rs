//! The failure detector. Each node rates its peers independently, from its own requests and from pings to the idle peers that it
//! [monitors](super::monitored). The ratings are never shared, and membership never depends on them (the paper, 4.8.3).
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

use super::monitored;
use crate::env::Mono;
use crate::request::Health;
use crate::timeouts::Timeouts;
use gramme_core::limits::{
    FALLBACK_AFTER_MS_MAX, FALLBACK_AFTER_MS_MIN, HEDGE_AFTER_MS_MAX, HEDGE_AFTER_MS_MIN,
};
use gramme_core::{Member, NodeId};
use latency::Latency;
use slowness::{INTERVAL, IntervalStats, Slowness, is_bad};
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

/// The kind of a request. Latencies are compared only within one kind.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum RequestKind {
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
    peers: BTreeMap<NodeId, PeerState>,
    /// The factor by which timeouts are lengthened while this node's own event loop or disk is slow; otherwise 1.
    timeout_factor: u32,
    timeouts: Timeouts,
    judged_at: Mono,
}

#[derive(Default)]
struct PeerState {
    zone: String,
    connected: bool,
    heard_at: Mono,
    /// Since when the peer is pinged whenever it is quiet; `None` if it is not.
    monitored_since: Option<Mono>,
    /// The send time of the first request since the peer was last heard from, if any.
    asked_at: Option<Mono>,
    silent_since: Option<Mono>,
    /// The peer stays suspect until this time, because it has only just recovered from a silence.
    probation_until: Mono,
    unanswered: u32,
    unanswered_at: Mono,
    in_flight: u32,
    reads: Latency,
    merges: Latency,
    slowness: Slowness,
}

impl Detector {
    /// All peers count as down until they connect.
    pub(crate) fn new<'a>(peers: impl IntoIterator<Item = &'a Member>, timeouts: Timeouts) -> Detector {
        let peers = peers.into_iter().map(|peer| (peer.id, PeerState::new(&peer.zone))).collect();
        Detector { peers, timeout_factor: 1, timeouts, judged_at: Mono(0) }
    }

    /// Updates the list of members. The state of a non-member is kept for as long as it is connected.
    pub(crate) fn set_members<'a>(&mut self, members: impl IntoIterator<Item = &'a Member>) {
        let mut member_ids = BTreeSet::new();
        for member in members {
            let state = self.peers.entry(member.id).or_insert_with(|| PeerState::new(&member.zone));
            state.zone = member.zone.clone();
            member_ids.insert(member.id);
        }
        self.peers.retain(|id, state| state.connected || member_ids.contains(id));
    }

    /// Notes that a peer has connected. The peer may not be a member yet.
    pub(crate) fn connected(&mut self, peer: NodeId, now: Mono) {
        self.peers.entry(peer).or_insert_with(|| PeerState::new(""));
        self.change(peer, |state| {
            state.connected = true;
            state.unanswered = 0;
            state.hear(now);
        });
    }

    /// Notes that the last connection to a peer has closed.
    pub(crate) fn disconnected(&mut self, peer: NodeId) {
        self.change(peer, |state| {
            state.connected = false;
            state.asked_at = None;
        });
    }

    /// Chooses the peers to monitor. Call this after a peer has connected or disconnected.
    pub(crate) fn choose_monitored(&mut self, me: NodeId, now: Mono) {
        let connected: Vec<NodeId> = self.connected_peers().collect();
        let chosen = monitored::choose(me, &connected);
        for (id, state) in &mut self.peers {
            let since = state.monitored_since.or(state.asked_at).unwrap_or(now);
            state.monitored_since = chosen.contains(id).then_some(since);
        }
    }

    pub(crate) fn stop_monitoring(&mut self) {
        self.peers.values_mut().for_each(|state| state.monitored_since = None);
    }

    /// Returns the connected peers that are suspect or down because they are quiet, each with the time since when it should have been heard.
    pub(crate) fn unresponsive(&self, now: Mono) -> Vec<(NodeId, Mono)> {
        let overdue = self.overdue(self.timeouts.suspect_after() * self.timeout_factor, now);
        overdue.into_iter().map(|peer| (peer, now - self.peers[&peer].overdue_for(now))).collect()
    }

    /// Records that another shard has found a peer unresponsive. Unless this one has heard from it lately, that counts as if it had asked.
    pub(crate) fn suspect(&mut self, peer: NodeId, since: Mono, now: Mono) {
        let suspect_after = self.timeouts.suspect_after();
        self.change(peer, |state| {
            if state.connected && now.since(state.heard_at) >= suspect_after {
                state.asked_at = Some(state.asked_at.unwrap_or(now).min(since.max(state.heard_at)));
            }
        });
    }

    fn connected_peers(&self) -> impl Iterator<Item = NodeId> {
        self.peers.iter().filter(|(_, state)| state.connected).map(|(id, _)| *id)
    }

    pub(crate) fn is_monitored(&self, peer: NodeId) -> bool {
        self.peers.get(&peer).is_some_and(|state| state.monitored_since.is_some())
    }

    /// Returns the connected peers that should have been heard from within `span`, and were not.
    pub(crate) fn overdue(&self, span: Duration, now: Mono) -> Vec<NodeId> {
        let overdue =
            self.peers.iter().filter(|(_, state)| state.connected && state.overdue_for(now) >= span);
        overdue.map(|(id, _)| *id).collect()
    }

    /// Returns the peers that are disconnected, or overdue for `span`.
    pub(crate) fn missing(&self, span: Duration, now: Mono) -> Vec<NodeId> {
        let missing =
            self.peers.iter().filter(|(_, state)| !state.connected || state.overdue_for(now) >= span);
        missing.map(|(id, _)| *id).collect()
    }

    pub(crate) fn are_all_up(&self, now: Mono) -> bool {
        self.peers.keys().all(|&peer| self.health(peer, now) == Health::Up)
    }

    /// Records that a peer has sent any message. This does not reset its count of unanswered requests, because a peer whose disk hangs
    /// still sends messages.
    pub(crate) fn heard(&mut self, peer: NodeId, now: Mono) {
        self.change(peer, |state| state.hear(now));
    }

    /// Records that a request was sent to a peer.
    pub(crate) fn asked(&mut self, peer: NodeId, kind: RequestKind, now: Mono) {
        self.change(peer, |state| {
            if kind != RequestKind::Ping {
                state.in_flight += 1;
            }
            if kind != RequestKind::Long {
                state.asked_at = state.asked_at.or(Some(now));
            }
        });
    }

    /// Records a peer's reply and its latency.
    pub(crate) fn replied(&mut self, peer: NodeId, kind: RequestKind, now: Mono, took: Duration) {
        self.change(peer, |state| {
            state.hear(now);
            state.unanswered = 0;
            state.in_flight = state.in_flight.saturating_sub(1);
            match kind {
                RequestKind::Read => {
                    state.reads.record(took, now);
                    state.slowness.record(0, took);
                }
                RequestKind::Merge => {
                    state.merges.record(took, now);
                    state.slowness.record(1, took);
                }
                RequestKind::Ping | RequestKind::Long => {}
            }
        });
    }

    /// Records that a peer has refused a request because of a disk error or overload.
    pub(crate) fn failed(&mut self, peer: NodeId) {
        self.change(peer, |state| state.slowness.failed());
    }

    /// Records that this node has stopped waiting for a reply. That counts against the peer if the wait was long.
    pub(crate) fn unanswered(&mut self, peer: NodeId, kind: RequestKind, now: Mono, waited: Duration) {
        self.change(peer, |state| {
            state.in_flight = state.in_flight.saturating_sub(1);
            if waited >= UNANSWERED && kind != RequestKind::Long {
                state.unanswered = state.unanswered.saturating_add(1);
                state.unanswered_at = now;
                state.slowness.failed();
            }
        });
    }

    /// Returns the peers that have gone silent since the last call: a request has been pending for longer than `fallback_after`, and
    /// nothing has arrived from the peer since it was sent.
    pub(crate) fn detect_silence(&mut self, now: Mono) -> Vec<NodeId> {
        let factor = self.timeout_factor;
        let mut silent = Vec::new();
        for (&peer, state) in &mut self.peers {
            let pending_for = state.asked_at.map_or(Duration::ZERO, |asked| now.since(asked));
            if state.connected && state.silent_since.is_none() && pending_for >= state.timeout() * factor {
                state.silent_since = Some(now);
                silent.push(peer);
            }
        }
        silent
    }

    /// Whether [`Detector::detect_silence`] has found the peer to be silent.
    pub(crate) fn is_silent(&self, peer: NodeId) -> bool {
        self.peers.get(&peer).is_some_and(|state| state.silent_since.is_some())
    }

    /// Compares the peers with each other every few seconds. Returns each peer that has become degraded, with `true`,
    /// and each that is no longer degraded, with `false`. Under overload, a peer is compared only with
    /// others, and not with its own past.
    pub(crate) fn judge(&mut self, now: Mono, is_overloaded: bool) -> Vec<(NodeId, bool)> {
        if now.since(self.judged_at) < INTERVAL {
            return Vec::new();
        }
        self.judged_at = now;
        let intervals: Vec<(NodeId, String, IntervalStats)> = self
            .peers
            .iter_mut()
            .map(|(&id, state)| (id, state.zone.clone(), state.slowness.end_interval()))
            .collect();
        let mut changed = Vec::new();
        for (id, zone, stats) in &intervals {
            // Most peers of a large cluster have no samples, and comparing them all would take quadratic time.
            let others = if stats.has_samples() { &intervals[..] } else { &[] };
            let neighbours: Vec<IntervalStats> = others
                .iter()
                .filter(|(other, other_zone, _)| other != id && other_zone == zone)
                .map(|(.., other_stats)| *other_stats)
                .collect();
            let is_comparable = !is_overloaded || neighbours.iter().any(IntervalStats::has_samples);
            let verdict = is_bad(stats, &neighbours).filter(|_| is_comparable);
            if let Some(state) = self.peers.get_mut(id)
                && state.slowness.judge(verdict)
            {
                changed.push((*id, state.slowness.degraded()));
            }
        }
        changed
    }

    /// Whether a peer is much slower than its neighbours, or fails where they do not.
    pub(crate) fn is_degraded(&self, peer: NodeId) -> bool {
        self.peers.get(&peer).is_some_and(|state| state.slowness.degraded())
    }

    /// Restarts the silence timers of all peers, because this node itself was frozen until now.
    pub(crate) fn thawed(&mut self, now: Mono) {
        for state in self.peers.values_mut() {
            state.heard_at = now;
            state.asked_at = None;
            state.silent_since = None;
            state.unanswered = 0;
        }
    }

    /// Records how late this node's own timer fired, or how long its disk has stalled. A long delay lengthens the timeouts for all peers.
    pub(crate) fn own_delay(&mut self, late: Duration) {
        let steps = u32::try_from(late.as_millis() / LAG.as_millis()).unwrap_or(u32::MAX);
        self.timeout_factor = match steps {
            0 => self.timeout_factor.saturating_sub(1).max(1),
            _ => self.timeout_factor.saturating_add(steps).min(TIMEOUT_FACTOR_MAX),
        };
    }

    /// Whether this node considers a peer up, suspect or down.
    pub(crate) fn health(&self, peer: NodeId, now: Mono) -> Health {
        let Some(state) = self.peers.get(&peer) else { return Health::Down };
        if !state.connected {
            return Health::Down;
        }
        let quiet = state.overdue_for(now);
        if quiet > self.timeouts.down_after() * self.timeout_factor {
            Health::Down
        } else if quiet > self.timeouts.suspect_after() * self.timeout_factor
            || state.silent_since.is_some()
            || now < state.probation_until
            || state.is_poor(now)
        {
            Health::Suspect
        } else {
            Health::Up
        }
    }

    /// Whether a peer is suspect for a more serious reason than a short silence: it leaves requests unanswered, or is degraded.
    pub(crate) fn is_poor(&self, peer: NodeId, now: Mono) -> bool {
        self.peers.get(&peer).is_some_and(|state| state.is_poor(now))
    }

    /// For how long this node has heard nothing from a peer.
    pub(crate) fn quiet_for(&self, peer: NodeId, now: Mono) -> Duration {
        self.peers.get(&peer).map_or(Duration::ZERO, |state| now.since(state.heard_at))
    }

    /// Whether a peer has owed a reply for this long, without sending anything.
    pub(crate) fn has_ignored(&self, peer: NodeId, span: Duration, now: Mono) -> bool {
        self.peers.get(&peer).and_then(|state| state.asked_at).is_some_and(|at| now.since(at) >= span)
    }

    /// Whether this process has heard from a peer within this span.
    pub(crate) fn was_heard_within(&self, peer: NodeId, span: Duration, now: Mono) -> bool {
        self.peers
            .get(&peer)
            .is_some_and(|state| state.heard_at > Mono(0) && now.since(state.heard_at) < span)
    }

    pub(crate) fn is_connected(&self, peer: NodeId) -> bool {
        self.peers.get(&peer).is_some_and(|state| state.connected)
    }

    /// How long a read waits for a peer before it asks another replica.
    pub(crate) fn hedge_after(&self, peer: NodeId) -> Duration {
        let p95_us = self.peers.get(&peer).map_or(0, |state| state.reads.p95_us);
        let least = Duration::from_millis(HEDGE_AFTER_MS_MIN);
        Duration::from_micros(p95_us).clamp(least, Duration::from_millis(HEDGE_AFTER_MS_MAX))
    }

    /// How long a put waits for a peer before it asks a fallback instead. Once a peer has been silent for that long,
    /// no request waits for it.
    pub(crate) fn fallback_after(&self, peer: NodeId) -> Duration {
        self.peers.get(&peer).map_or(TIMEOUT_MIN, PeerState::timeout) * self.timeout_factor
    }

    /// The median and 99th percentile of a peer's read latency, in microseconds, or of its write latency if there are no reads.
    pub(crate) fn latency_us(&self, peer: NodeId) -> (u64, u64) {
        let Some(state) = self.peers.get(&peer) else { return (0, 0) };
        let latency = if state.reads.at(0.5) > 0 { &state.reads } else { &state.merges };
        (latency.at(0.5), latency.at(0.99))
    }

    /// The cost of a request to a peer, for choosing between replicas: its expected latency times the cube of its queue length, as far as
    /// this node knows it (C3, NSDI 2015).
    pub(crate) fn cost(&self, peer: NodeId, now: Mono) -> u64 {
        self.peers.get(&peer).map_or(u64::MAX, |state| {
            let queue = u64::from(state.in_flight) + 1;
            state.reads.expected_us(now).saturating_mul(queue.saturating_pow(3))
        })
    }

    fn change(&mut self, peer: NodeId, f: impl FnOnce(&mut PeerState)) {
        if let Some(state) = self.peers.get_mut(&peer) {
            f(state);
        }
    }
}

impl PeerState {
    fn new(zone: &str) -> PeerState {
        PeerState { zone: zone.to_string(), monitored_since: Some(Mono(0)), ..PeerState::default() }
    }

    /// For how long the peer has been quiet although it should not be. A peer that is not monitored owes nothing until it is asked.
    fn overdue_for(&self, now: Mono) -> Duration {
        self.monitored_since
            .or(self.asked_at)
            .map_or(Duration::ZERO, |since| now.since(since.max(self.heard_at)))
    }

    fn hear(&mut self, now: Mono) {
        self.heard_at = now;
        self.asked_at = None;
        if let Some(since) = self.silent_since.take()
            && now.since(since) > SHORT_SILENCE
        {
            self.probation_until = now + PROBATION;
        }
    }

    fn timeout(&self) -> Duration {
        let p99_us = self.reads.p99_us.max(self.merges.p99_us);
        Duration::from_micros(p99_us).clamp(TIMEOUT_MIN, TIMEOUT_MAX)
    }

    fn is_poor(&self, now: Mono) -> bool {
        self.leaves_unanswered(now) || self.slowness.degraded()
    }

    /// Whether the peer has recently left several requests unanswered. That count expires after a while; otherwise a peer that gets no more
    /// requests would stay suspect forever.
    fn leaves_unanswered(&self, now: Mono) -> bool {
        self.unanswered >= UNANSWERED_MAX && now.since(self.unanswered_at) < FORGIVEN_AFTER
    }
}

const TIMEOUT_MIN: Duration = Duration::from_millis(FALLBACK_AFTER_MS_MIN);
const TIMEOUT_MAX: Duration = Duration::from_millis(FALLBACK_AFTER_MS_MAX);
/// A request that stays unanswered for this long counts against the peer.
const UNANSWERED: Duration = Duration::from_millis(150);
const UNANSWERED_MAX: u32 = 3;
const FORGIVEN_AFTER: Duration = Duration::from_millis(1500);
/// After a silence no longer than this, a peer counts as up again immediately.
const SHORT_SILENCE: Duration = Duration::from_millis(150);
/// After a longer silence, the peer stays suspect for this long.
const PROBATION: Duration = Duration::from_millis(1000);
/// The timeout factor grows by one for each multiple of this local delay.
const LAG: Duration = Duration::from_millis(50);
const TIMEOUT_FACTOR_MAX: u32 = 4;

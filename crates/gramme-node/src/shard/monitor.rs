//! Detects stalls of this node and silent peers, and sends pings.

use super::Node;
use crate::env::Mono;
use crate::peers::RequestKind;
use crate::probe::Probe;
use gramme_core::NodeId;
use gramme_core::limits::{FALLBACK_AFTER_MS_MIN, IN_FLIGHT_MAX, PING_MS, SERVED_MAX};
use gramme_wire::{Message, PeerRequest};
use std::time::Duration;

impl Node {
    pub(crate) fn beat(&self) {
        let now = self.0.env.now();
        let gap = self.0.pulse.borrow().gap(now);
        if self.0.pulse.borrow_mut().beat(now) {
            self.thaw(now);
        } else if gap >= self.timeouts().takeover_gap() && !self.0.reach.borrow().is_busy(now - gap) {
            self.0.locks.thawed();
        }
    }

    /// Called when this node's own clock or its peers' show that it was frozen. The node then refuses writes for a moment, and does not
    /// blame its peers for the silence. It also asks for their clocks immediately: any message that arrives after such a reply must have
    /// been sent after the stall.
    pub(crate) fn thaw(&self, now: Mono) {
        self.0.pulse.borrow_mut().thaw(now);
        self.0.env.probe(Probe::Thawed);
        self.0.detector.borrow_mut().thawed(now);
        self.0.locks.thawed();
        self.0.ask_clocks_at.set(now);
        self.0.asks_all_clocks.set(true);
    }

    /// Re-evaluates the health of all peers. `late` is how late this node's own timer fired.
    pub(crate) fn check_health(&self, late: Duration) {
        let now = self.0.env.now();
        let stall = self.0.store.stalls_for();
        if stall > Duration::ZERO && !self.0.disk_stalls.replace(stall > Duration::ZERO) {
            self.0.env.probe(Probe::DiskStalled);
        }
        self.0.disk_stalls.set(stall > Duration::ZERO);
        self.0.detector.borrow_mut().own_delay(late.max(stall).max(2 * self.latency_under_overload()));
        self.detect_silence();
        let changed = self.0.detector.borrow_mut().judge(now, self.is_overloaded());
        for (_, degraded) in changed {
            self.0.env.probe(if degraded { Probe::PeerDegraded } else { Probe::PeerRestored });
        }
    }

    /// Finds the peers that have gone silent, notifies the requests that wait for them, and pings those peers.
    pub(crate) fn detect_silence(&self) {
        let now = self.0.env.now();
        let silent = self.0.detector.borrow_mut().detect_silence(now);
        for peer in silent {
            self.0.env.probe(Probe::PeerSilent);
            self.0.routes.gone_silent(peer);
            self.ping(peer);
        }
    }

    /// Whether a peer has gone silent: see [`Detector::detect_silence`].
    pub(crate) fn is_silent(&self, peer: NodeId) -> bool {
        peer != self.id() && self.0.detector.borrow().is_silent(peer)
    }

    /// Pings a peer that has been quiet for a while. Call this before a slow request, during which only a ping shows whether the peer is
    /// still responsive.
    pub(crate) fn ping_if_quiet(&self, peer: NodeId) {
        let quiet = self.0.detector.borrow().quiet_for(peer, self.0.env.now());
        if quiet >= Duration::from_millis(FALLBACK_AFTER_MS_MIN) {
            self.ping(peer);
        }
    }

    pub(crate) fn ping(&self, peer: NodeId) {
        let now = self.0.env.now();
        self.0.detector.borrow_mut().asked(peer, RequestKind::Ping, now);
        let deadline = now + Duration::from_millis(PING_MS);
        self.0.routes.send(peer, Message::NO_PARTITION, PeerRequest::Ping, deadline);
    }

    /// The fill level of this shard's fullest queue, in percent.
    pub(crate) fn queues_percent(&self) -> u64 {
        let percent = |used: usize, max: usize| (100 * used / max) as u64;
        let inner = &self.0;
        let serving = percent(inner.served.get(), SERVED_MAX);
        percent(inner.in_flight.get(), IN_FLIGHT_MAX).max(serving).max(inner.store.fill_percent())
    }

    /// Pings the monitored peers that are quiet, and the others while they owe a reply.
    pub(crate) fn ping_quiet_peers(&self) {
        let overdue = self.0.detector.borrow().overdue(Duration::from_millis(PING_MS), self.0.env.now());
        overdue.into_iter().for_each(|peer| self.ping(peer));
    }

    pub(crate) fn choose_monitored(&self) {
        match self.0.sharing.is_following() {
            true => self.0.detector.borrow_mut().stop_monitoring(),
            false => self.0.detector.borrow_mut().choose_monitored(self.id(), self.0.env.now()),
        }
    }
}

//! Detects stalls of this node and silent peers, and sends pings.

use crate::env::Mono;
use crate::peers::RequestKind;
use crate::probe::Probe;
use crate::shard::Shard;
use gramme_core::NodeId;
use gramme_core::limits::{FALLBACK_AFTER_MS_MIN, IN_FLIGHT_MAX, PING_MS, SERVED_MAX};
use gramme_wire::{Message, PeerRequest};
use std::time::Duration;

impl Shard {
    pub(crate) fn beat(&self) {
        let now = self.env.now();
        let gap = self.pulse.borrow().gap(now);
        if self.pulse.borrow_mut().beat(now) {
            self.thaw(now);
        } else if gap >= self.timeouts().takeover_gap() && !self.reach.borrow().is_busy(now - gap) {
            self.locks.thawed();
        }
    }

    /// Called when this node's own clock or its peers' show that it was frozen. The node then refuses writes for a moment, and does not
    /// blame its peers for the silence. It also asks for their clocks immediately: any message that arrives after such a reply must have
    /// been sent after the stall.
    pub(crate) fn thaw(&self, now: Mono) {
        self.env.probe(Probe::Thawed);
        self.extend_thaw(now);
    }

    /// Like [`Self::thaw`], for another sign of a pause that is already counted.
    pub(super) fn extend_thaw(&self, now: Mono) {
        self.pulse.borrow_mut().thaw(now);
        self.detector.borrow_mut().thawed(now);
        self.locks.thawed();
        self.clock_polls.ask_all_at(now);
    }

    /// Re-evaluates the health of all peers. `late` is how late this node's own timer fired.
    pub(crate) fn check_health(&self, late: Duration) {
        let now = self.env.now();
        let stall = self.store.stalls_for();
        let has_stalled = std::mem::replace(&mut self.pulse.borrow_mut().disk_stalls, stall > Duration::ZERO);
        if stall > Duration::ZERO && !has_stalled {
            self.env.probe(Probe::DiskStalled);
        }
        self.detector.borrow_mut().own_delay(late.max(stall).max(2 * self.latency_under_overload()));
        self.detect_silence();
        let regions = self.linked_regions();
        self.env
            .set_has_lagging_region(regions.iter().any(|&region| self.region_lag(region) > REGION_LAG_MAX));
        let misses_a_region = regions.iter().any(|&region| !self.reaches_region(region));
        self.env.set_misses_a_peer(misses_a_region || !self.detector.borrow().are_all_up(now));
        let changed = self.detector.borrow_mut().judge(now, self.is_overloaded());
        for (_, degraded) in changed {
            self.env.probe(if degraded { Probe::PeerDegraded } else { Probe::PeerRestored });
        }
    }

    /// Finds the peers that have gone silent, notifies the requests that wait for them, and pings those peers.
    pub(crate) fn detect_silence(&self) {
        let now = self.env.now();
        let silent = self.detector.borrow_mut().detect_silence(now);
        for peer in silent {
            self.env.probe(Probe::PeerSilent);
            self.routes.gone_silent(peer);
            self.ping(peer);
        }
    }

    /// Whether a peer has gone silent: see [`Detector::detect_silence`].
    pub(crate) fn is_silent(&self, peer: NodeId) -> bool {
        peer != self.id() && self.detector.borrow().is_silent(peer)
    }

    /// Pings a peer that has been quiet for a while. Call this before a slow request, during which only a ping shows whether the peer is
    /// still responsive.
    pub(crate) fn ping_if_quiet(&self, peer: NodeId) {
        let quiet = self.detector.borrow().quiet_for(peer, self.env.now());
        if quiet >= Duration::from_millis(FALLBACK_AFTER_MS_MIN) {
            self.ping(peer);
        }
    }

    pub(crate) fn ping(&self, peer: NodeId) {
        let now = self.env.now();
        self.detector.borrow_mut().asked(peer, RequestKind::Ping, now);
        let deadline = now + Duration::from_millis(PING_MS);
        self.routes.send(peer, Message::NO_PARTITION, PeerRequest::Ping, deadline);
    }

    /// The fill level of this shard's fullest queue, in percent.
    pub(crate) fn queues_percent(&self) -> u64 {
        let percent = |used: usize, max: usize| (100 * used / max) as u64;
        let serving = percent(self.tasks.served.get(), SERVED_MAX);
        percent(self.tasks.in_flight.get(), IN_FLIGHT_MAX).max(serving).max(self.store.fill_percent())
    }

    /// Pings the monitored peers that are quiet, and the others while they owe a reply.
    pub(crate) fn ping_quiet_peers(&self) {
        let overdue = self.detector.borrow().overdue(Duration::from_millis(PING_MS), self.env.now());
        overdue.into_iter().for_each(|peer| self.ping(peer));
    }

    pub(crate) fn choose_monitored(&self) {
        match self.sharing.is_following() {
            true => self.detector.borrow_mut().stop_monitoring(),
            false => self.detector.borrow_mut().choose_monitored(self.id(), self.env.now()),
        }
    }
}

/// A region counts as unreachable only after seconds, in which a busy collection would drop the marks of the cut's first additions.
const REGION_LAG_MAX: Duration = Duration::from_millis(400);

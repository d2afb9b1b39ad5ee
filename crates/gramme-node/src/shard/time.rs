//! Asks the peers for their clocks, and delays writes while this node's time may be wrong. [`crate::clocks`] computes cluster time from the
//! replies.
//!
//! In a very large cluster, a peer's turn is too rare to follow a clock that is being slewed. So a node whose clock drifts from those that it
//! monitors asks all peers at once, and each of them notices the drift in that request and asks back.

use crate::clocks::{Clocks, Schedule, TOLERANCE_MS};
use crate::env::Mono;
use crate::peers::{Arrival, RequestKind};
use crate::probe::Probe;
use crate::request::{ClockStatus, Health};
use crate::shard::Shard;
use crate::signal::Signal;
use crate::timeouts::STARTUP_WAIT;
use gramme_core::limits::{
    CLOCK_POLL_MS, CLOCK_WAIT_MS, CLOCKS_AGREE_MS, FREEZE_MS, PING_MS, SMALL_CLUSTER_PEERS_MAX,
};
use gramme_core::{NodeId, Stamp};
use gramme_wire::{Body, Message, PeerReply, PeerRequest};
use std::cell::Cell;
use std::time::Duration;

#[derive(Default)]
pub(super) struct ClockPolls {
    started_at: Mono,
    is_ready_for_clients: Cell<bool>,
    /// When this shard asks the peers that it monitors for their clocks again.
    next_at: Cell<Mono>,
    count: Cell<u64>,
    /// Whether the next poll skips the peers whose turn it is not.
    takes_turns: Cell<bool>,
    /// How far this node's own clock was ahead of cluster time when the shard last reported it.
    ahead_ms: Cell<i64>,
    /// Notified when a peer has reported its clock.
    reported: Signal,
    /// When a peer's clock jumped ahead, while it is open whether this node was paused.
    pause_suspected_at: Cell<Option<Mono>>,
    /// A peer that was heard from lately, so that a write need not look at all of them.
    recent_peer: Cell<Option<NodeId>>,
}

impl ClockPolls {
    pub(super) fn new(started_at: Mono) -> ClockPolls {
        ClockPolls { started_at, ..ClockPolls::default() }
    }

    pub(super) fn ask_all_at(&self, now: Mono) {
        self.next_at.set(now);
        self.takes_turns.set(false);
    }
}

impl Shard {
    /// Returns a stamp for an entry that this node publishes now. The stamp is later than `before`, even if that came
    /// from a clock far ahead.
    pub(crate) fn stamp_after(&self, before: Stamp) -> Stamp {
        self.next_stamp().max(Stamp(before.0.saturating_add(1)))
    }

    /// Recomputes cluster time, and asks the peers for their clocks: the monitored ones every second, the others in turns.
    pub(crate) fn keep_time(&self) {
        let now = self.env.now();
        let suspected_at = self.clock_polls.pause_suspected_at.get();
        if suspected_at.is_some_and(|at| now.since(at) >= Duration::from_millis(CLOCK_WAIT_MS)) {
            self.assume_pause(now);
        }
        if now >= self.clock_polls.next_at.get() {
            self.clock_polls.next_at.set(now + Duration::from_millis(CLOCK_POLL_MS));
            self.poll_clocks(now);
        }
        if !self.sharing.is_following() {
            self.settle_time();
        }
        self.keep_sharing(now);
        self.check_readiness(now);
        if self.options.shard == 0 {
            self.report_clock();
        }
    }

    fn poll_clocks(&self, now: Mono) {
        let (schedule, asks_all) = (self.clock_schedule(), !self.clock_polls.takes_turns.replace(true));
        let poll = self.clock_polls.count.replace(self.clock_polls.count.get() + 1);
        if self.sharing.is_following() && !asks_all {
            return;
        }
        for peer in self.peers().filter(|&peer| self.is_connected(peer)) {
            if self.detector.borrow().is_monitored(peer) {
                self.ask_clock(peer);
            } else if asks_all || schedule.is_due(peer, poll) {
                // While there are no requests, only this one shows whether the peer still responds.
                self.detector.borrow_mut().asked(peer, RequestKind::Ping, now);
                self.ask_clock(peer);
            }
        }
    }

    fn clock_schedule(&self) -> Schedule {
        Schedule::new(self.live.borrow().reads().members().len().saturating_sub(1))
    }

    /// Asks a peer for its clock out of turn if its ping suggests that the clock has drifted.
    fn ask_back(&self, from: NodeId, now: Mono) {
        let last_poll = now - Duration::from_millis(CLOCK_POLL_MS);
        // A ping that was merely queued looks the same, so two busy nodes must not keep asking each other.
        if self.clock_schedule().is_slow()
            && self.transit.borrow().is_unexpected(from, now)
            && !self.env.clocks().has_asked(from, last_poll)
        {
            self.ask_clock(from);
        }
    }

    fn report_clock(&self) {
        let clock = self.clock();
        let before = self.clock_polls.ahead_ms.get();
        if clock.ahead_ms.abs_diff(before) < REPORT_THRESHOLD_MS {
            return;
        }
        self.clock_polls.ahead_ms.set(clock.ahead_ms);
        self.env.probe(Probe::Clock(clock.ahead_ms));
        let is_off = |ahead_ms: i64| ahead_ms.unsigned_abs() > CLOCKS_AGREE_MS;
        match (is_off(before), is_off(clock.ahead_ms)) {
            (false, true) => self.env.probe(Probe::ClockOff(clock.ahead_ms)),
            (true, false) => self.env.probe(Probe::ClockRight),
            _ => {}
        }
    }

    pub(crate) fn ask_clock(&self, peer: NodeId) {
        let now = self.env.now();
        let deadline = now + Duration::from_millis(PING_MS);
        if let Some(correlation) = self.routes.announce(peer, PeerRequest::Ping, deadline) {
            self.env.clocks().request_sent(peer, correlation, now);
        }
    }

    /// Compares the send time, which every message carries, with this node's clock, to detect whether this node was paused. A relayed
    /// message has no `connection`.
    pub(crate) fn heard_time(&self, from: NodeId, connection: Option<u64>, message: &Message) {
        let now = self.env.now();
        let pause = match connection {
            Some(connection) => self.transit.borrow_mut().heard(from, connection, message.sent_ns, now),
            None => {
                self.transit.borrow_mut().heard_relayed(from, message.sent_ns, now);
                None
            }
        };
        if let Some(ns) = pause {
            self.env.clocks().compensate_stall(ns);
            self.thaw(now);
            self.note_pause(now);
        }
        if matches!(message.body, Body::Request(PeerRequest::Ping)) {
            self.ask_back(from, now);
        }
        let Body::Reply(PeerReply::Ping { time }) = message.body else { return };
        let Some(took_ns) = self.env.clocks().reply_received(from, message.correlation, now) else { return };
        let peer_was_paused = self.transit.borrow_mut().replied(from, message.sent_ns, took_ns, now);
        if peer_was_paused {
            self.ask_clock(from);
        }
        let jumped = self.env.clocks().update_peer(from, time, took_ns, self.env.wall_ms(), now);
        if jumped {
            self.suspect_pause(from, now);
        }
        self.review_suspected_pause(from, now);
        let is_monitored = self.detector.borrow().is_monitored(from);
        if is_monitored && self.clock_schedule().is_slow() && self.transit.borrow_mut().has_drifted(from) {
            self.clock_polls.takes_turns.set(false);
        }
        // The replies to a poll of all peers would take quadratic time. One more agreeing clock can wait for the next heartbeat.
        let can_wait = self.env.clocks().is_sure() && !is_monitored;
        if !can_wait {
            self.settle_time();
        }
        self.clock_polls.reported.notify();
    }

    /// A peer's clock has jumped ahead. Either this node was paused, or that clock was set, perhaps while its node was down. Cluster time does
    /// not follow one clock, so any peer's cluster time tells which. If this peer has none yet, others are asked.
    fn suspect_pause(&self, peer: NodeId, now: Mono) {
        let lag_ms = self.env.clocks().lag_behind(peer);
        let witnesses = self.peers().filter(|&other| other != peer && self.is_reachable(other));
        let witnesses = Vec::from_iter(witnesses.take(WITNESSES_MAX));
        match lag_ms {
            Some(lag_ms) if lag_ms <= FREEZE_MS as i64 => {}
            None if !witnesses.is_empty() => {
                self.clock_polls.pause_suspected_at.set(Some(now));
                witnesses.into_iter().for_each(|witness| self.ask_clock(witness));
            }
            _ => self.assume_pause(now),
        }
    }

    fn review_suspected_pause(&self, witness: NodeId, now: Mono) {
        let Some(suspected_at) = self.clock_polls.pause_suspected_at.get() else { return };
        let is_fresh = self.env.clocks().has_replied(witness, suspected_at);
        let lag_ms = self.env.clocks().lag_behind(witness).filter(|_| is_fresh);
        match lag_ms {
            Some(lag_ms) if lag_ms > FREEZE_MS as i64 => self.assume_pause(now),
            Some(_) => self.clock_polls.pause_suspected_at.set(None),
            None => {}
        }
    }

    fn assume_pause(&self, now: Mono) {
        self.clock_polls.pause_suspected_at.set(None);
        self.thaw(now);
        self.settle_time();
        self.note_pause(now);
    }

    fn settle_time(&self) {
        let live = self.live();
        let me = self.id();
        let others: Vec<NodeId> =
            live.reads().members().iter().map(|member| member.id).filter(|&id| id != me).collect();
        self.update_clocks(|clocks| clocks.recompute(&others, self.env.wall_ms(), self.env.now()));
    }

    /// Changes cluster time. If that replaces a guess which was ahead, the hybrid clock steps back too. A step forward counts as a pause,
    /// since the writes that have waited would otherwise get new timestamps. Before the first reports of the peers, it is the only sign of one.
    pub(super) fn update_clocks(&self, update: impl FnOnce(&mut Clocks)) {
        let (before_ms, was_guess) = (self.env.time_ms(), !self.knows_time());
        update(&mut self.env.clocks());
        let (time_ms, now) = (self.env.time_ms(), self.env.now());
        if was_guess && before_ms > time_ms + TOLERANCE_MS as u64 {
            self.hlc.borrow_mut().step_back(time_ms);
        } else if before_ms + FREEZE_MS < time_ms && self.peers().next().is_some() {
            if self.is_thawing(now) { self.extend_thaw(now) } else { self.thaw(now) }
        }
        self.check_readiness(now);
    }

    fn is_thawing(&self, now: Mono) -> bool {
        self.pulse.borrow().refuses(Arrival::from_here(now), now)
    }

    /// Whether the client ports may open. A node that has just started cannot tell a slow clock from a pause, and refuses writes after
    /// either. So it first learns the time, unless no peer connects soon.
    pub fn is_ready_for_clients(&self) -> bool {
        self.clock_polls.is_ready_for_clients.get() || self.peers().next().is_none()
    }

    fn check_readiness(&self, now: Mono) {
        let uptime = now.since(self.clock_polls.started_at);
        if uptime >= READY_WITHIN || ((self.knows_time() || uptime >= STARTUP_WAIT) && !self.is_thawing(now))
        {
            self.clock_polls.is_ready_for_clients.set(true);
        }
    }

    /// Whether this shard knows cluster time beyond doubt.
    pub fn knows_time(&self) -> bool {
        self.env.time_in_doubt().is_none()
    }

    /// Delays a write briefly while this node's time may be wrong. Returns immediately if no peer is reachable. There are three cases:
    ///
    /// - All peers have been quiet, so this node may have been paused without its own clocks showing a gap. It waits for one peer to reply
    ///   to a new request.
    /// - Some peer has never reported its time. This node waits until every peer has replied at least once.
    /// - A peer's clock has jumped. This node waits until another peer has shown whether it was paused, and otherwise assumes so.
    pub(crate) async fn confirm_time(&self, deadline: Mono) {
        let env = &self.env;
        let start = env.now();
        let (all_quiet, all_heard) = self.heard_of_peers(start);
        if all_heard && !all_quiet {
            return;
        }
        let reachable: Vec<NodeId> = self.peers().filter(|&peer| self.is_reachable(peer)).collect();
        if reachable.is_empty() {
            return;
        }
        // Otherwise, each write would ask hundreds of peers while it waits for one that has just connected.
        let asks_all = all_quiet || reachable.len() <= SMALL_CLUSTER_PEERS_MAX;
        let is_needed = |&&peer: &&NodeId| asks_all || !env.clocks().has_replied(peer, Mono(0));
        reachable.iter().filter(is_needed).for_each(|&peer| self.ask_clock(peer));
        let since = if all_quiet { start } else { Mono(0) };
        let until = deadline.min(start + Duration::from_millis(CLOCK_WAIT_MS));
        let is_certain = || {
            let has_replied = |peer: &NodeId| env.clocks().has_replied(*peer, since);
            let mut peers = reachable.iter().filter(|&&peer| self.is_reachable(peer)).peekable();
            let enough = peers.peek().is_none()
                || if all_quiet { peers.any(has_replied) } else { peers.all(has_replied) };
            (enough && !self.suspects_pause()).then_some(())
        };
        self.wait_until(until, &self.clock_polls.reported, is_certain).await;
        if self.suspects_pause() {
            self.assume_pause(env.now());
        }
    }

    fn suspects_pause(&self) -> bool {
        self.clock_polls.pause_suspected_at.get().is_some()
    }

    /// Whether [`Self::confirm_time`] would return immediately.
    pub(crate) fn is_certain_of_time(&self, now: Mono) -> bool {
        let (all_quiet, all_heard) = self.heard_of_peers(now);
        all_heard && (!all_quiet || !self.peers().any(|peer| self.is_reachable(peer)))
    }

    /// Returns whether all reachable peers have been quiet lately, and whether no report of their time is outstanding.
    fn heard_of_peers(&self, now: Mono) -> (bool, bool) {
        let all_heard = !self.env.clocks().unreported().any(|peer| self.is_reachable_participant(peer));
        (!self.has_heard_lately(now), all_heard && !self.suspects_pause())
    }

    /// Whether some reachable peer has been heard from lately. Looks at all peers only if the one that it found last has become quiet.
    fn has_heard_lately(&self, now: Mono) -> bool {
        let is_recent = |at: Mono| now.since(at) < Duration::from_millis(FREEZE_MS);
        let is_heard =
            |peer: NodeId| is_recent(self.heard_at(peer, now)) && self.is_reachable_participant(peer);
        if self.sharing.heard_at().is_some_and(is_recent)
            || self.clock_polls.recent_peer.get().is_some_and(is_heard)
        {
            return true;
        }
        let last = self.last_heard();
        self.clock_polls.recent_peer.set(last.map(|(_, peer)| peer));
        last.is_some_and(|(at, _)| is_recent(at))
    }

    /// Returns when this shard last heard from a reachable peer, and from which.
    pub(super) fn last_heard(&self) -> Option<(Mono, NodeId)> {
        let now = self.env.now();
        self.peers()
            .filter(|&peer| self.is_reachable(peer))
            .map(|peer| (self.heard_at(peer, now), peer))
            .max()
    }

    fn heard_at(&self, peer: NodeId, now: Mono) -> Mono {
        now - self.detector.borrow().quiet_for(peer, now)
    }

    fn is_reachable_participant(&self, peer: NodeId) -> bool {
        self.live.borrow().participants().contains(&peer) && self.is_reachable(peer)
    }

    pub(crate) fn is_connected(&self, peer: NodeId) -> bool {
        self.detector.borrow().is_connected(peer)
    }

    /// Whether a node is neither silent nor down.
    pub(crate) fn is_reachable(&self, peer: NodeId) -> bool {
        !self.is_silent(peer) && self.health(peer) != Health::Down
    }

    /// How this node's own clock compares with cluster time.
    pub(crate) fn clock(&self) -> ClockStatus {
        let env = &self.env;
        let ahead_ms = env.wall_ms() as i64 - env.time_ms() as i64;
        ClockStatus { sure: env.clocks().is_sure(), ahead_ms }
    }
}

/// How many peers are asked whether this node was paused.
const WITNESSES_MAX: usize = 3;
/// A node whose event loop keeps stalling still opens its client ports after this long.
const READY_WITHIN: Duration = Duration::from_secs(1);
/// The smallest change in this node's offset from cluster time that shard 0 reports, in milliseconds.
const REPORT_THRESHOLD_MS: u64 = 100;

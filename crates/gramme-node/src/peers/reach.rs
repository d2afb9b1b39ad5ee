//! Decides which peers a shard treats as unreachable when it chooses primaries and releases locks.
//!
//! This verdict is slower than the failure detector's, because a wrong one gives a partition two primaries. A peer is lost once it has
//! ignored pings for [`Timeouts::silence`], also those through relays. Only time in which this shard was running counts, so its own stalls are
//! not blamed on a peer.

use crate::env::Mono;
use crate::timeouts::{REDIAL, Timeouts};
use gramme_core::NodeId;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

/// The reachability of all peers. Callers pass in the current time.
#[derive(Debug, Default)]
pub(crate) struct Reach {
    /// The peers with an unanswered ping, and how long each has been silent.
    probed: BTreeMap<NodeId, Silence>,
    silent: BTreeSet<NodeId>,
    /// The silent or disconnected peers, and the time by which their last messages will have taken effect.
    settles_at: BTreeMap<NodeId, Mono>,
    /// The peers whose processes have exited.
    stopped: BTreeSet<NodeId>,
    busy_until: Mono,
    /// Until when the network counts as lossy, because a link has stalled and recovered.
    lossy_until: Mono,
    /// When each peer last became reachable.
    returned_at: BTreeMap<NodeId, Mono>,
    /// How often any peer has become reachable, or has broken a long silence.
    returns: u64,
    /// When each peer was last lost.
    lost_at: BTreeMap<NodeId, Mono>,
    /// The end of the grace period after startup, in which peers may still be connecting.
    grace_until: Mono,
    timeouts: Timeouts,
}

#[derive(Clone, Copy, Debug, Default)]
struct Silence {
    /// The time since this shard's first ping.
    own: Duration,
    /// The same, plus the time for which another shard had already waited.
    total: Duration,
}

impl Reach {
    pub(crate) fn new(now: Mono, timeouts: Timeouts) -> Reach {
        Reach { grace_until: now + timeouts.startup_grace(), timeouts, ..Reach::default() }
    }

    pub(crate) fn is_silent(&self, peer: NodeId) -> bool {
        self.silent.contains(&peer)
    }

    pub(crate) fn has_silent_peers(&self) -> bool {
        !self.silent.is_empty()
    }

    /// Starts to measure a peer's silence. Returns whether the caller must ping it.
    pub(crate) fn probe(&mut self, peer: NodeId) -> bool {
        !self.is_silent(peer)
            && !self.probed.contains_key(&peer)
            && self.probed.insert(peer, Silence::default()).is_none()
    }

    pub(crate) fn probed(&self) -> impl Iterator<Item = NodeId> {
        self.probed.keys().copied()
    }

    /// Records that another shard, here or at another node, has been waiting for a probed peer.
    pub(crate) fn suspected(&mut self, peer: NodeId) {
        if let Some(silence) = self.probed.get_mut(&peer) {
            silence.total = silence.total.max(self.timeouts.hearsay());
        }
    }

    /// Returns the peers that need another path, each with whether this shard knows that from its own pings alone.
    pub(crate) fn overdue(&self) -> Vec<(NodeId, bool)> {
        let limit = self.timeouts.search_after();
        let overdue = self.probed.iter().filter(|(_, silence)| silence.total >= limit);
        overdue.map(|(&peer, silence)| (peer, silence.own >= limit)).collect()
    }

    /// Records that a link works again after a stall, which suggests packet loss.
    pub(crate) fn link_recovered(&mut self, now: Mono) {
        self.lossy_until = now + self.timeouts.lossy_for();
    }

    pub(crate) fn is_lossy(&self, now: Mono) -> bool {
        now < self.lossy_until
    }

    /// Records any reply from a peer. Returns whether the peer had been lost.
    pub(crate) fn replied(&mut self, peer: NodeId) -> bool {
        self.probed.remove(&peer);
        self.silent.remove(&peer)
    }

    /// Adds `running`, a time in which this shard was not stalled, to the silence of all probed peers. Returns those that have now been
    /// silent for too long.
    pub(crate) fn add_silence(&mut self, running: Duration, now: Mono) -> Vec<NodeId> {
        if self.is_busy(now) {
            return Vec::new();
        }
        for silence in self.probed.values_mut() {
            *silence = Silence { own: silence.own + running, total: silence.total + running };
        }
        let limit = if self.is_lossy(now) { self.timeouts.lossy_silence() } else { self.timeouts.silence() };
        self.probed.iter().filter(|(_, silence)| silence.total >= limit).map(|(peer, _)| *peer).collect()
    }

    /// Marks a peer as lost although it is still connected.
    pub(crate) fn went_silent(&mut self, peer: NodeId, now: Mono) {
        self.probed.remove(&peer);
        self.silent.insert(peer);
        self.lost_at.insert(peer, now);
        self.settles_at.insert(peer, now + self.timeouts.settle());
    }

    pub(crate) fn disconnected(&mut self, peer: NodeId, now: Mono) {
        self.replied(peer);
        self.lost_at.insert(peer, now);
        self.settles_at.insert(peer, now + REDIAL + self.timeouts.settle());
    }

    pub(crate) fn connected(&mut self, peer: NodeId) {
        self.replied(peer);
        self.stopped.remove(&peer);
        self.settles_at.remove(&peer);
    }

    pub(crate) fn note_return(&mut self, peer: NodeId, now: Mono) {
        self.returned_at.insert(peer, now);
        self.count_return();
    }

    /// Counts the return of a peer that this shard may not have treated as lost.
    pub(crate) fn count_return(&mut self) {
        self.returns += 1;
    }

    pub(crate) fn returns(&self) -> u64 {
        self.returns
    }

    /// How long ago a peer has returned, if that is so recent that other nodes may not have noticed.
    pub(crate) fn just_returned(&self, peer: NodeId, now: Mono) -> Option<Duration> {
        self.returned_at.get(&peer).map(|&at| now.since(at)).filter(|&ago| ago < DISCOVERY)
    }

    /// Whether this node or a peer has returned so recently that it may still lack writes.
    pub(crate) fn has_recent_return(&self, now: Mono) -> bool {
        self.returned_at.values().any(|&at| now.since(at) < CATCH_UP)
    }

    /// Records that a peer's process has exited. Returns `false` if that was already known.
    pub(crate) fn stopped(&mut self, peer: NodeId, now: Mono) -> bool {
        let is_new = self.stopped.insert(peer);
        if is_new {
            let at = self.settles_at.entry(peer).or_insert(self.grace_until);
            *at = (*at).min(now + self.timeouts.settle());
        }
        is_new
    }

    pub(crate) fn has_stopped(&self, peer: NodeId) -> bool {
        self.stopped.contains(&peer)
    }

    /// Whether there has been enough time to resend what a lost peer left unfinished, or for a new peer to connect.
    pub(crate) fn has_settled(&self, peer: NodeId, now: Mono) -> bool {
        now >= *self.settles_at.get(&peer).unwrap_or(&self.grace_until)
    }

    /// Whether a peer was lost so recently that its changes may still be on their way to the next primaries, even if it is back.
    pub(crate) fn was_just_lost(&self, peer: NodeId, now: Mono) -> bool {
        self.lost_at.get(&peer).is_some_and(|&at| now.since(at) < REDIAL + 2 * self.timeouts.settle())
    }

    /// Suspends the counting of silence until `until`, because a large command is keeping nodes busy.
    pub(crate) fn mark_busy(&mut self, until: Mono) {
        self.busy_until = self.busy_until.max(until);
    }

    pub(crate) fn is_busy(&self, now: Mono) -> bool {
        now < self.busy_until
    }

    pub(crate) fn busy_for(&self, now: Mono) -> Duration {
        self.busy_until.since(now)
    }
}

const DISCOVERY: Duration = Duration::from_secs(3);
const CATCH_UP: Duration = Duration::from_secs(600);

#[cfg(test)]
mod tests {
    use super::*;
    use gramme_core::limits::SILENCE_MS;

    const PEER: NodeId = NodeId(2);
    const STEP: Duration = Duration::from_millis(SILENCE_MS / 2);

    #[test]
    fn a_probed_peer_is_lost_by_silence_and_returns_with_a_reply() {
        let mut reach = Reach::default();
        assert!(reach.probe(PEER) && !reach.probe(PEER));
        assert_eq!(reach.add_silence(STEP, Mono(0)), []);
        assert!(!reach.replied(PEER), "in time");
        reach.probe(PEER);
        assert_eq!(
            [reach.add_silence(STEP, Mono(0)), reach.add_silence(STEP, Mono(0))],
            [vec![], vec![PEER]]
        );
        reach.went_silent(PEER, Mono(0));
        assert!(reach.is_silent(PEER) && reach.replied(PEER) && !reach.is_silent(PEER));
    }

    #[test]
    fn a_shard_that_has_just_started_waits_for_its_peers_unless_their_ports_refuse() {
        let mut reach = Reach::new(Mono(0), Timeouts::default());
        assert!(
            !reach.has_settled(PEER, Mono(0) + STEP)
                && reach.has_settled(PEER, Mono(0) + Timeouts::default().startup_grace())
        );
        reach.stopped(PEER, Mono(0));
        assert!(reach.has_settled(PEER, Mono(0) + STEP));
    }

    #[test]
    fn hearsay_starts_a_search_sooner_but_is_not_passed_on() {
        let mut reach = Reach::default();
        reach.probe(PEER);
        reach.suspected(PEER);
        assert_eq!(reach.overdue(), []);
        reach.add_silence(Timeouts::default().search_after() / 2, Mono(0));
        assert_eq!(reach.overdue(), [(PEER, false)]);
        reach.add_silence(Timeouts::default().search_after() / 2, Mono(0));
        assert_eq!(reach.overdue(), [(PEER, true)]);
    }

    #[test]
    fn on_a_lossy_network_a_peer_may_be_silent_for_longer() {
        let mut reach = Reach::default();
        reach.link_recovered(Mono(0));
        reach.probe(PEER);
        assert_eq!(reach.add_silence(2 * Timeouts::default().silence(), Mono(0)), []);
        assert_eq!(reach.add_silence(Duration::ZERO, Mono(0) + Timeouts::default().lossy_for()), [PEER]);
    }

    #[test]
    fn with_longer_timeouts_a_peer_may_be_silent_for_longer() {
        let mut reach = Reach::new(Mono(0), Timeouts::times(3));
        reach.probe(PEER);
        assert_eq!(reach.add_silence(2 * Timeouts::default().silence(), Mono(0)), []);
        assert_eq!(reach.add_silence(Timeouts::default().silence(), Mono(0)), [PEER]);
    }

    #[test]
    fn silence_does_not_count_while_a_large_command_runs() {
        let mut reach = Reach::default();
        reach.probe(PEER);
        reach.mark_busy(Mono(5));
        assert_eq!(reach.add_silence(4 * STEP, Mono(4)), []);
        assert_eq!(reach.add_silence(2 * STEP, Mono(5)), [PEER]);
    }
}

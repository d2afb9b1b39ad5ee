//! Estimates a message's queueing delay, and subtracts it from the message's remaining time. The clocks of two nodes are not comparable.
//! But on one connection, the smallest *offset* (receive time minus send time) belongs to a message that was not queued, and any excess
//! over that is queueing delay.
//!
//! While NTP slews a clock, the clock can run up to a twelfth too fast or too slow for minutes, so the minimum offset moves. Each reply
//! gives a lower bound for the current minimum: the reply's own offset minus the round-trip time. Queueing lengthens the round trip too, so
//! it is never mistaken for clock drift.
//!
//! If the offset drops by half a second, this node's own clock has stopped: its virtual machine was paused, which it cannot detect with its
//! own clocks. Until the first reply arrives, the baseline is the first message. That message may itself have been queued, so a drop before
//! the first reply shows only a possible pause of unknown length.
//!
//! If the minimum offset grows by half a second, the peer's clock has stopped. The peer may not know that yet, and may forward old requests
//! from its sockets. So its messages count as late until it replies to a request that this node sent after noticing the pause.

use crate::env::Mono;
use gramme_core::NodeId;
use gramme_core::limits::FREEZE_MS;
use std::collections::BTreeMap;
use std::time::Duration;

/// What this node has measured on the newest connection of each peer.
#[derive(Clone, Debug, Default, PartialEq)]
pub(crate) struct Transit {
    links: BTreeMap<NodeId, Link>,
}

#[derive(Clone, Copy, Debug, PartialEq)]
struct Link {
    connection: u64,
    /// The offset of the first message.
    first: i128,
    /// The smallest offset of all messages.
    min_offset: i128,
    /// The minimum offset as of the peer's last reply, and an upper bound on its error: the round-trip time if the reply was slow,
    /// otherwise 0.
    measured: Option<(i128, i128)>,
    /// The measured offset when [`Transit::has_drifted`] last returned `true`, or was first called.
    baseline: Option<i128>,
    /// When this node noticed that the peer's clock had stopped. Cleared once the peer replies to a later request, since by then the peer
    /// has noticed its pause too.
    pause_noticed: Option<Mono>,
    /// When the peer learned of its pause, by its own clock, and the minimum offset for messages sent before that.
    before_pause: Option<(u64, i128)>,
    /// When this node last heard from the peer.
    heard_at: Mono,
    /// When the peer sent the message just heard, by its own clock.
    sent_ns: u64,
    /// The send times of the latest request that the peer has replied to, and of that reply, each by its sender's clock.
    exchanged: (Mono, u64),
}

impl Link {
    /// Returns for how long this node's clock must have stopped, if a message can have this offset.
    fn pause_ns(&self, offset_ns: i128) -> Option<i128> {
        let (before, excess) = self.measured.unwrap_or((self.first, 0));
        Some(before - offset_ns).filter(|&pause_ns| pause_ns >= i128::from(FREEZE_MS * 1_000_000) + excess)
    }
}

impl Transit {
    /// Like [`Transit::heard`], for a relayed message. That may come from an earlier process of the peer, whose clock was further on. So
    /// it proves no pause: a real one shows in the relay's envelope.
    pub(crate) fn heard_relayed(&mut self, from: NodeId, sent_ns: u64, now: Mono) {
        match self.links.get_mut(&from) {
            Some(link) if link.pause_ns(offset(sent_ns, now)).is_some() => link.sent_ns = 0,
            link => {
                // The delays that were measured on the direct link still apply, so messages that were stuck there count as late.
                let connection = link.map_or(NO_CONNECTION, |link| link.connection);
                self.heard(from, connection, sent_ns, now);
            }
        }
    }

    /// Records a message's send time. If it shows that this node's clock has stopped, returns the length of the pause in nanoseconds, or 0
    /// for a possible pause of unknown length.
    pub(crate) fn heard(&mut self, from: NodeId, connection: u64, sent_ns: u64, now: Mono) -> Option<u64> {
        let offset_ns = offset(sent_ns, now);
        let (measured, pause_noticed, before_pause) = (None, None, None);
        let fresh = Link {
            connection,
            first: offset_ns,
            min_offset: offset_ns,
            measured,
            baseline: None,
            pause_noticed,
            before_pause,
            heard_at: now,
            sent_ns,
            exchanged: (Mono(0), 0),
        };
        let link = self.links.entry(from).or_insert(fresh);
        if link.connection != connection {
            *link = fresh;
        }
        let drift = i128::from(now.0.saturating_sub(link.heard_at.0) / DRIFT);
        link.min_offset = offset_ns.min(link.min_offset + drift);
        link.heard_at = link.heard_at.max(now);
        link.sent_ns = sent_ns;
        let pause_ns = link.pause_ns(offset_ns)?;
        if link.measured.is_none() {
            link.first = offset_ns;
            return Some(0);
        }
        // Every peer's messages show this pause. Shift the measurements of all peers by it, so that it is reported only once and the next
        // pause is measured from here.
        for link in self.links.values_mut() {
            link.first -= pause_ns;
            link.measured = link.measured.map(|(least, excess)| (least - pause_ns, excess));
        }
        u64::try_from(pause_ns).ok()
    }

    /// Records that the message just heard is a reply, with a round trip of `took_ns`. Returns `true` on noticing that the peer was paused,
    /// in which case the caller should send it another request.
    pub(crate) fn replied(&mut self, from: NodeId, sent_ns: u64, took_ns: u64, now: Mono) -> bool {
        let Some(link) = self.links.get_mut(&from) else { return false };
        let least = offset(sent_ns, now) - i128::from(took_ns);
        let was_paused = least - link.min_offset > i128::from(FREEZE_MS * 1_000_000);
        let asked = Mono(now.0.saturating_sub(took_ns));
        link.exchanged = link.exchanged.max((asked, sent_ns));
        if was_paused && link.pause_noticed.is_none_or(|since| asked < since) {
            let is_new = link.pause_noticed.is_none();
            link.pause_noticed.get_or_insert(now);
            return is_new;
        }
        if link.pause_noticed.take().is_some() {
            link.before_pause = Some((sent_ns, link.min_offset));
        }
        link.min_offset = link.min_offset.max(least);
        let excess = if took_ns < FREEZE_MS * 1_000_000 / 4 { 0 } else { i128::from(took_ns) };
        if link.measured.is_none_or(|(_, before)| excess <= before) {
            link.measured = Some((link.min_offset, excess));
        }
        false
    }

    /// Whether the replies show that the two clocks have drifted apart since this last returned `true`.
    pub(crate) fn has_drifted(&mut self, from: NodeId) -> bool {
        let Some(link) = self.links.get_mut(&from) else { return false };
        let Some((least, 0)) = link.measured else { return false };
        let baseline = link.baseline.get_or_insert(least);
        let has_drifted = baseline.abs_diff(least) > DRIFTED_NS;
        if has_drifted {
            *baseline = least;
        }
        has_drifted
    }

    /// Whether the message just heard is so early or so late that the last measurement may be outdated.
    pub(crate) fn is_unexpected(&self, from: NodeId, now: Mono) -> bool {
        self.links.get(&from).is_some_and(|link| {
            link.measured.is_none_or(|(least, _)| least.abs_diff(offset(link.sent_ns, now)) > UNEXPECTED_NS)
        })
    }

    /// Returns a lower bound on when the peer sent the message just heard. Anything that it sent after a reply was also sent after the
    /// request.
    pub(crate) fn sent_after(&self, from: NodeId) -> Mono {
        let link = self.links.get(&from).filter(|link| link.sent_ns >= link.exchanged.1);
        link.map_or(Mono(0), |link| link.exchanged.0)
    }

    /// Discards the measurements of a peer that may have restarted.
    pub(crate) fn forget(&mut self, peer: NodeId) {
        self.links.remove(&peer);
    }

    /// Replaces the measurements with those of another shard, but remembers later replies.
    pub(crate) fn adopt(&mut self, other: &Transit) {
        for (peer, own) in std::mem::replace(&mut self.links, other.links.clone()) {
            if let Some(link) = self.links.get_mut(&peer).filter(|link| link.connection == own.connection) {
                link.exchanged = link.exchanged.max(own.exchanged);
            }
        }
    }

    /// Converts the time left for a message to a deadline on this node's clock.
    pub(crate) fn deadline(&self, from: NodeId, sent_ns: u64, remaining_us: u32, now: Mono) -> Mono {
        let least = |link: &Link| match link.before_pause {
            Some((knew_ns, least)) if sent_ns < knew_ns => least,
            _ => link.min_offset,
        };
        let least = self.links.get(&from).map_or(i128::MAX, least);
        let waited = u64::try_from((offset(sent_ns, now) - least).max(0)).unwrap_or(u64::MAX);
        now + Duration::from_micros(remaining_us.into()).saturating_sub(Duration::from_nanos(waited))
    }
}

fn offset(sent_ns: u64, now: Mono) -> i128 {
    i128::from(now.0) - i128::from(sent_ns)
}

/// The connection number of a peer that is heard only through a relay.
const NO_CONNECTION: u64 = u64::MAX;
/// The maximum drift between two working clocks is 1 / `DRIFT`. The minimum offset may grow at that rate even without replies.
const DRIFT: u64 = 5_000;
/// A drift that must be measured before it grows enough to look like a pause.
const DRIFTED_NS: u128 = FREEZE_MS as u128 * 1_000_000 / 4;
/// Less than `DRIFTED_NS`, so that the peers of a node that has drifted notice it too.
const UNEXPECTED_NS: u128 = DRIFTED_NS * 3 / 4;

#[cfg(test)]
mod tests {
    use super::*;

    const PEER: NodeId = NodeId(7);
    const MS: u64 = 1_000_000;

    fn deadline(transit: &mut Transit, connection: u64, sent_ns: u64, left_us: u32, now: u64) -> Mono {
        assert_eq!(transit.heard(PEER, connection, sent_ns, Mono(now)), None);
        transit.deadline(PEER, sent_ns, left_us, Mono(now))
    }

    #[test]
    fn waiting_beyond_the_fastest_message_shortens_the_time_that_is_left() {
        let mut transit = Transit::default();
        let first = deadline(&mut transit, 1, 0, 100_000, 5 * MS);
        assert_eq!(first, Mono(105 * MS), "the first message sets the measure");
        let queued = deadline(&mut transit, 1, MS, 100_000, 66 * MS);
        let drift = 61 * MS / 5_000;
        assert_eq!(queued, Mono(106 * MS + drift), "60 ms of queueing leave 60 ms less");
    }

    #[test]
    fn clocks_that_part_slowly_make_nobody_late_and_an_hour_in_a_queue_still_does() {
        let mut transit = Transit::default();
        let hour = 3_600_000_000_000;
        let mut now = 0;
        for _ in 0..1_000 {
            now += hour;
            // This clock is 50 ppm faster than the peer's.
            let sent_ns = now - now / 20_000;
            assert_eq!(deadline(&mut transit, 1, sent_ns, 1_000, now), Mono(now + MS));
        }
        let sent_ns = now - now / 20_000;
        let late = deadline(&mut transit, 1, sent_ns, 1_000_000, now + hour);
        assert_eq!(late, Mono(now + hour), "its second is long over");
    }

    /// While a time service slews a clock by a twelfth, a node must not treat its peers' requests as late.
    #[test]
    fn a_clock_that_is_corrected_slowly_makes_nobody_late_either_way() {
        for slower in [true, false] {
            let mut transit = Transit::default();
            for second in 0..60 {
                let sent_ns = 100_000 * MS + second * 1_000 * MS;
                let gained = second * 83 * MS;
                let now = if slower { sent_ns - gained } else { sent_ns + gained };
                let left = deadline(&mut transit, 1, sent_ns, 1_000_000, now).since(Mono(now));
                assert!(left >= Duration::from_millis(900), "{left:?} left in second {second}");
                transit.replied(PEER, sent_ns, MS, Mono(now));
            }
        }
    }

    #[test]
    fn a_queue_that_never_empties_does_not_pass_for_a_clock_that_has_moved() {
        let mut transit = Transit::default();
        deadline(&mut transit, 1, 0, 0, MS);
        for second in 1..60 {
            let (sent_ns, now) = (second * 1_000 * MS, second * 1_000 * MS + 400 * MS);
            let left = deadline(&mut transit, 1, sent_ns, 300_000, now).since(Mono(now));
            assert_eq!(left, Duration::ZERO, "400 ms in the queue, 300 ms to live");
            transit.replied(PEER, sent_ns, 401 * MS, Mono(now));
        }
    }

    #[test]
    fn a_message_from_later_than_can_be_says_that_this_clock_stood_still() {
        let mut transit = Transit::default();
        assert_eq!(transit.heard(PEER, 1, 0, Mono(MS)), None);
        transit.replied(PEER, 0, MS, Mono(MS));
        // First come messages that were queued during the pause, each with a smaller offset than the one before.
        assert_eq!(transit.heard(PEER, 1, 300 * MS, Mono(2 * MS)), None);
        assert_eq!(transit.heard(PEER, 1, 4_000 * MS, Mono(2 * MS)), Some(3_999 * MS));
        assert_eq!(transit.heard(PEER, 1, 4_001 * MS, Mono(3 * MS)), None, "once is enough");
    }

    /// If each peer's message reported the pause, cluster time would run ahead once for each of them.
    #[test]
    fn a_pause_that_several_peers_show_is_told_once() {
        let mut transit = Transit::default();
        let peers = [PEER, NodeId(PEER.0 + 1), NodeId(PEER.0 + 2)];
        for peer in peers {
            assert_eq!(transit.heard(peer, 1, 0, Mono(MS)), None);
            transit.replied(peer, 0, MS, Mono(MS));
        }
        let pauses = peers.map(|peer| transit.heard(peer, 1, 2_001 * MS, Mono(2 * MS)));
        assert_eq!(pauses, [Some(2_000 * MS), None, None]);
    }

    /// A machine that is paused twice in a second must notice both pauses, or it would forward old messages.
    #[test]
    fn a_clock_that_stands_still_again_at_once_is_noticed_again() {
        let mut transit = Transit::default();
        assert_eq!(transit.heard(PEER, 1, 0, Mono(MS)), None);
        transit.replied(PEER, 0, MS, Mono(MS));
        assert_eq!(transit.heard(PEER, 1, 2_001 * MS, Mono(2 * MS)), Some(2_000 * MS));
        assert_eq!(transit.heard(PEER, 1, 4_002 * MS, Mono(3 * MS)), Some(2_000 * MS));
    }

    /// A node that is paused right after startup must notice the pause, or it would forward old messages.
    #[test]
    fn a_clock_that_stands_still_before_any_answer_has_come_is_noticed() {
        let mut transit = Transit::default();
        assert_eq!(transit.heard(PEER, 1, 0, Mono(MS)), None);
        // Messages that were queued during the pause have ever smaller offsets.
        assert_eq!(transit.heard(PEER, 1, 400 * MS, Mono(2 * MS)), None);
        assert_eq!(transit.heard(PEER, 1, 800 * MS, Mono(2 * MS)), Some(0));
        assert_eq!(transit.heard(PEER, 1, 801 * MS, Mono(3 * MS)), None);
    }

    /// A paused machine must notice its pause even on a slow network, where every reply takes long.
    #[test]
    fn slow_answers_still_tell_that_this_clock_stood_still_for_longer_than_they_took() {
        let mut transit = Transit::default();
        assert_eq!(transit.heard(PEER, 1, 0, Mono(400 * MS)), None);
        transit.replied(PEER, 0, 400 * MS, Mono(400 * MS));
        assert_eq!(
            transit.heard(PEER, 1, 801 * MS, Mono(401 * MS)),
            None,
            "the answer itself may have waited"
        );
        assert_eq!(transit.heard(PEER, 1, 3_402 * MS, Mono(402 * MS)), Some(3_400 * MS));
    }

    /// Otherwise a paused machine could forward a write that had waited for a second, and the write would get a new stamp.
    #[test]
    fn what_a_peer_that_stood_still_sends_is_late_until_it_must_know() {
        let mut transit = Transit::default();
        deadline(&mut transit, 1, 0, 0, MS);
        assert!(!transit.replied(PEER, 0, MS, Mono(MS)));
        // The peer is paused for three seconds, and then replies to a request sent in the meantime.
        let now = 3_100 * MS;
        assert_eq!(transit.heard(PEER, 1, 100 * MS, Mono(now)), None);
        assert!(transit.replied(PEER, 100 * MS, 80 * MS, Mono(now)), "it has to be asked again");
        assert_eq!(deadline(&mut transit, 1, 101 * MS, 300_000, now + MS), Mono(now + MS), "late");
        assert!(!transit.replied(PEER, 102 * MS, MS, Mono(now + 2 * MS)));
        assert!(
            deadline(&mut transit, 1, 103 * MS, 300_000, now + 3 * MS) >= Mono(now + 302 * MS),
            "in time"
        );
    }

    /// Connections that share a number do not keep each other's order.
    #[test]
    fn a_message_that_a_reply_has_overtaken_may_be_older_than_the_request() {
        let mut transit = Transit::default();
        transit.heard(PEER, 1, 50 * MS, Mono(51 * MS));
        transit.replied(PEER, 50 * MS, 2 * MS, Mono(51 * MS));
        for (sent_ms, after_ms) in [(10, 0), (51, 49)] {
            transit.heard(PEER, 1, sent_ms * MS, Mono(52 * MS));
            assert_eq!(transit.sent_after(PEER), Mono(after_ms * MS));
        }
    }

    #[test]
    fn a_new_connection_is_measured_anew() {
        let mut transit = Transit::default();
        deadline(&mut transit, 1, 900 * MS, 100, 1);
        let after_reboot = deadline(&mut transit, 2, 0, 100_000, 5_000 * MS);
        assert_eq!(after_reboot, Mono(5_100 * MS), "a peer whose clock began again is not late for ever");
    }
}

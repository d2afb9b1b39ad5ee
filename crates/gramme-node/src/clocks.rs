//! Computes cluster time: the time according to most members' clocks, rather than this node's own. A node that trusted its own wrong clock
//! would overwrite newer writes, and drop values that have not expired.
//!
//! A node queries its peers' clocks every second, or in a large cluster [in turns](schedule). *Cluster time* [follows](steer) the median of
//! the largest group of clocks that agree, with this node's own among the candidates. The node is *sure* of the time while that group is a
//! majority of the members. Between replies, and while it is not sure, the node advances cluster time by its monotonic clock. A node that has never been
//! sure adopts a peer's cluster time, or else the median of at least three clocks.
//!
//! If most clocks are wrong by the same amount, nodes follow them, because they are indistinguishable from correct ones.

mod schedule;
mod steer;

pub(crate) use schedule::Schedule;
pub(crate) use steer::TOLERANCE_MS;

use crate::env::Mono;
use gramme_core::NodeId;
use gramme_core::limits::{CLOCK_REPORT_VALID_MS, CLOCKS_AGREE_MS, FREEZE_MS};
use gramme_wire::TimeReport;
use std::collections::{BTreeMap, BTreeSet};
use std::ops::RangeInclusive;
use std::time::Duration;
use steer::Readings;

/// What one shard knows of its node's and its peers' clocks. Callers pass in the current time.
#[derive(Clone, Debug, Default, PartialEq)]
pub(crate) struct Clocks {
    peers: BTreeMap<NodeId, Peer>,
    /// The connected peers that have not replied yet.
    unreported: BTreeSet<NodeId>,
    /// Cluster time minus the monotonic clock, in milliseconds; `None` while this shard knows no cluster time.
    agreed: Option<i64>,
    sure: bool,
    /// Whether `agreed` has begun among clocks that differ, and may still step to a time with which most members have begun instead.
    is_provisional: bool,
    /// Until when a provisional time counts as new, also once it is confirmed.
    new_until: Mono,
    /// When `agreed` was last slewed.
    slewed_at: Mono,
    /// Since when a majority has agreed, but too loosely to begin cluster time with.
    undecided_since: Option<Mono>,
    /// The earliest and the latest of the clocks, each minus the monotonic clock; `None` without a peer's.
    extremes: Option<(i64, i64)>,
}

#[derive(Clone, Copy, Debug, Default, PartialEq)]
struct Peer {
    /// The outstanding clock request: its correlation number, and when it was sent.
    pending: Option<(u64, Mono)>,
    /// When this node sent the last request that the peer has replied to on its current connection.
    answered: Option<Mono>,
    /// The peer's wall clock, and its cluster time if it knows any, each minus this node's monotonic clock.
    wall: Option<i64>,
    agreed: Option<i64>,
}

impl Clocks {
    /// Records that a clock request was sent to a peer.
    pub(crate) fn request_sent(&mut self, peer: NodeId, correlation: u64, now: Mono) {
        self.peers.entry(peer).or_default().pending = Some((correlation, now));
    }

    /// If a peer's reply belongs to the outstanding clock request, completes that request and returns the round-trip time in nanoseconds.
    pub(crate) fn reply_received(&mut self, from: NodeId, correlation: u64, now: Mono) -> Option<u64> {
        let peer = self.peers.get_mut(&from)?;
        let (_, sent_at) = peer.pending.take_if(|(pending, _)| *pending == correlation)?;
        peer.answered = Some(sent_at);
        self.unreported.remove(&from);
        Some(now.0.saturating_sub(sent_at.0))
    }

    /// Records the times in a peer's reply. Returns whether the peer's clock has moved so far ahead of this node's since the last reply
    /// that one of the two must have jumped or stalled.
    pub(crate) fn update_peer(
        &mut self,
        from: NodeId,
        report: TimeReport,
        round_trip_ns: u64,
        wall_ms: u64,
        now: Mono,
    ) -> bool {
        let Some(peer) = self.peers.get_mut(&from) else { return false };
        // The peer read its clock at some moment between request and reply. A slow round trip, for example because a node was frozen, is
        // less precise, so the known value stays unless the reply rules it out. That value is imprecise too, so if it misses only narrowly,
        // it moves no further than it must: the middle of a slow round trip would look like a jump. Until a value is known, this node's
        // own clock stands in for it, or one slow reply would set the time wrong although all clocks are right.
        let half = (round_trip_ns / 2_000_000) as i64;
        let (then, own) = (in_ms(now) - half, wall_ms as i64 - in_ms(now));
        let estimate = |known: Option<i64>, ms: u64| {
            let measured = ms as i64 - then;
            let close = known.or(Some(own)).filter(|known| (measured - known).abs() <= half + NARROW_MISS_MS);
            close.map_or(measured, |known| known.clamp(measured - half, measured + half))
        };
        let before = peer.wall;
        let wall = estimate(before, report.wall_ms);
        peer.wall = Some(wall);
        peer.agreed = report.agreed_ms.map(|ms| estimate(peer.agreed, ms));
        before.is_some_and(|before| wall - before > FREEZE_MS as i64)
    }

    /// How far this node's cluster time is behind a peer's, in milliseconds; `None` unless both know one.
    pub(crate) fn lag_behind(&self, peer: NodeId) -> Option<i64> {
        Some(self.peers.get(&peer)?.agreed? - self.agreed?)
    }

    /// Takes over the time and the peers' reports from another shard. A peer that has not replied to this shard must still do so.
    pub(crate) fn adopt(&mut self, other: &Clocks) {
        if other.agreed.is_none() {
            self.extremes = other.extremes.or(self.extremes);
            return;
        }
        (self.agreed, self.sure, self.slewed_at) = (other.agreed, other.sure, other.slewed_at);
        (self.is_provisional, self.new_until, self.extremes) =
            (other.is_provisional, other.new_until, other.extremes);
        for (id, theirs) in other.peers.iter().filter(|(_, theirs)| theirs.wall.is_some()) {
            let own = self.peers.entry(*id).or_default();
            let answered = own.answered.and(own.answered.max(theirs.answered));
            *own = Peer { pending: own.pending, answered, ..*theirs };
        }
    }

    pub(crate) fn connected(&mut self, peer: NodeId) {
        if !self.has_replied(peer, Mono(0)) {
            self.unreported.insert(peer);
        }
    }

    /// Returns the connected peers that have never replied.
    pub(crate) fn unreported(&self) -> impl Iterator<Item = NodeId> {
        self.unreported.iter().copied()
    }

    /// Records that a peer has disconnected. Its earlier replies no longer count.
    pub(crate) fn disconnected(&mut self, peer: NodeId) {
        self.unreported.remove(&peer);
        if let Some(peer) = self.peers.get_mut(&peer) {
            peer.pending = None;
            peer.answered = None;
        }
    }

    /// Whether a peer has replied to a request that was sent at or after `since`.
    pub(crate) fn has_replied(&self, peer: NodeId, since: Mono) -> bool {
        self.peers.get(&peer).and_then(|peer| peer.answered).is_some_and(|sent_at| sent_at >= since)
    }

    /// Whether this node has sent a peer a request at or after `since`.
    pub(crate) fn has_asked(&self, peer: NodeId, since: Mono) -> bool {
        let pending = self.peers.get(&peer).and_then(|peer| peer.pending);
        pending.is_some_and(|(_, sent_at)| sent_at >= since) || self.has_replied(peer, since)
    }

    /// Moves all known times forward, because this node's monotonic clock stopped for `ns` nanoseconds.
    pub(crate) fn compensate_stall(&mut self, ns: u64) {
        let ms = (ns / 1_000_000) as i64;
        self.agreed = self.agreed.map(|agreed| agreed + ms);
        for peer in self.peers.values_mut() {
            peer.wall = peer.wall.map(|wall| wall + ms);
            peer.agreed = peer.agreed.map(|agreed| agreed + ms);
        }
    }

    /// Recomputes cluster time from this node's clock and those of the other members.
    pub(crate) fn recompute(&mut self, others: &[NodeId], wall_ms: u64, now: Mono) {
        let valid_ms = Schedule::new(others.len()).report_valid_for().as_millis();
        let fresh =
            |peer: &&Peer| peer.answered.is_some_and(|sent_at| now.since(sent_at).as_millis() <= valid_ms);
        let fresh_peers = || others.iter().filter_map(|id| self.peers.get(id)).filter(fresh);
        let own = wall_ms as i64 - in_ms(now);
        let mut clocks: Vec<i64> = fresh_peers().filter_map(|peer| peer.wall).chain([own]).collect();
        clocks.sort_unstable();
        let peer_times = Vec::from_iter(fresh_peers().filter_map(|peer| peer.agreed));
        let agreeing = largest_agreeing_group(&clocks);
        let sure = 2 * agreeing.len() > others.len() + 1;
        self.extremes = (clocks.len() > 1).then(|| (clocks[0], clocks[clocks.len() - 1]));
        if others.is_empty() {
            (self.agreed, self.is_provisional) = (Some(own), false);
        } else if sure {
            let is_recent = |peer: &&Peer| peer.answered.is_some_and(|sent_at| now.since(sent_at) <= RECENT);
            let cluster_times = fresh_peers().filter(is_recent).filter_map(|peer| peer.agreed).collect();
            let readings = Readings::new(agreeing, others.len() + 1, cluster_times);
            if self.agreed.is_none() && agreeing[agreeing.len() - 1] - agreeing[0] > TOLERANCE_MS {
                (self.is_provisional, self.new_until) = (true, now + NEW_MAX);
            }
            self.follow(&readings, clocks.len() > others.len(), now);
        } else if self.agreed.is_none() {
            // With two differing clocks, there is no way to know which is right. With three or more, the median is right as long as most of
            // them are.
            let has_majority = clocks.len() >= 3 && 2 * clocks.len() > others.len() + 1;
            let median = || has_majority.then(|| clocks[(clocks.len() - 1) / 2]);
            self.agreed = peer_times.first().copied().or_else(median);
        }
        let is_shared = |time: &&i64| self.agreed.is_some_and(|own| (own - **time).abs() <= TOLERANCE_MS);
        self.is_provisional &= 2 * (1 + peer_times.iter().filter(is_shared).count()) <= others.len() + 1;
        self.sure = sure && self.agreed.is_some();
    }

    fn follow(&mut self, readings: &Readings, has_all_clocks: bool, now: Mono) {
        let allowance_ms = now.since(self.slewed_at).min(RECENT).as_millis() as i64 / SLEW_SHARE;
        if allowance_ms > 0 {
            self.slewed_at = now;
        }
        let has_waited = now.since(*self.undecided_since.get_or_insert(now)) >= UNDECIDED_MAX;
        let is_new = now < self.new_until;
        self.agreed = match self.agreed.and_then(|previous| readings.advance(previous, allowance_ms, is_new))
        {
            None => readings.begin(has_all_clocks || has_waited || self.agreed.is_some()),
            advanced => advanced,
        };
    }

    /// While this node knows no cluster time, or a provisional one, returns the span in which the time lies if any of the known clocks is
    /// right, in Unix milliseconds. Its own clock alone says nothing about how late it is at least.
    pub(crate) fn doubt(&self, wall_ms: u64, now: Mono) -> Option<RangeInclusive<u64>> {
        let time_ms = |offset: i64| (in_ms(now) + offset).max(1) as u64;
        let span =
            self.extremes.map_or(1..=wall_ms, |(earliest, latest)| time_ms(earliest)..=time_ms(latest));
        (self.agreed.is_none() || self.is_provisional).then_some(span)
    }

    /// Cluster time in Unix milliseconds, or this node's own clock while it knows no cluster time.
    pub(crate) fn time_ms(&self, wall_ms: u64, now: Mono) -> u64 {
        match self.agreed {
            Some(agreed) => (in_ms(now) + agreed).max(0) as u64,
            None => wall_ms,
        }
    }

    /// Whether the clocks of more than half of the members agree.
    pub(crate) fn is_sure(&self) -> bool {
        self.sure
    }

    /// The times that this node sends in reply to a clock request.
    pub(crate) fn report(&self, wall_ms: u64, now: Mono) -> TimeReport {
        TimeReport { wall_ms, agreed_ms: self.agreed.map(|agreed| (in_ms(now) + agreed).max(0) as u64) }
    }
}

/// Returns the largest group of a sorted list in which all clocks agree with each other.
fn largest_agreeing_group(clocks: &[i64]) -> &[i64] {
    let from = |first: usize| {
        let count = clocks[first..].partition_point(|clock| clock - clocks[first] <= CLOCKS_AGREE_MS as i64);
        &clocks[first..first + count]
    };
    // Ties go to the earliest group, so that all nodes choose the same.
    (0..clocks.len()).rev().map(from).max_by_key(|agreeing| agreeing.len()).unwrap_or(&[])
}

fn in_ms(mono: Mono) -> i64 {
    (mono.0 / 1_000_000) as i64
}

/// Cluster time runs faster or slower by at most one part in this many.
const SLEW_SHARE: i64 = 100;
/// How long a node that has just started waits for further clocks, if those that agree differ much.
pub(crate) const UNDECIDED_MAX: Duration = Duration::from_secs(2);
/// By then, every peer that started at the same moment has begun too, and has been asked for its time.
const NEW_MAX: Duration = UNDECIDED_MAX.saturating_mul(2);
/// A peer's cluster time may have been slewed since an older reply.
const RECENT: Duration = Duration::from_millis(CLOCK_REPORT_VALID_MS);
/// How far an estimate of a peer's clock may be off although neither clock has jumped.
const NARROW_MISS_MS: i64 = FREEZE_MS as i64 / 4;

#[cfg(test)]
mod tests {
    use super::*;

    const DAY: u64 = 24 * 3600 * 1000;
    const WALL: u64 = 1_760_000_000_000;
    const OTHERS: [NodeId; 2] = [NodeId(2), NodeId(3)];

    fn at(ms: u64) -> Mono {
        Mono(ms * 1_000_000)
    }

    /// At `ms`, each peer in `reports` replies instantly, and then the node computes cluster time.
    fn settled(clocks: &mut Clocks, report: &[(NodeId, TimeReport)], wall_ms: u64, ms: u64) {
        for (correlation, &(peer, report)) in (1..).zip(report) {
            clocks.request_sent(peer, correlation, at(ms));
            let round_trip = clocks.reply_received(peer, correlation, at(ms)).expect("it was asked");
            clocks.update_peer(peer, report, round_trip, wall_ms, at(ms));
        }
        clocks.recompute(&OTHERS, wall_ms, at(ms));
    }

    fn says(wall_ms: u64) -> TimeReport {
        TimeReport { wall_ms, agreed_ms: None }
    }

    #[test]
    fn a_clock_a_day_ahead_follows_the_two_that_agree_and_is_followed_by_nobody() {
        let mut ahead = Clocks::default();
        settled(&mut ahead, &[(OTHERS[0], says(WALL)), (OTHERS[1], says(WALL + 3))], WALL + DAY, 1_000);
        assert!(ahead.is_sure());
        assert_eq!(ahead.time_ms(WALL + DAY + 50, at(1_050)), WALL + 50);
        let mut right = Clocks::default();
        settled(&mut right, &[(OTHERS[0], says(WALL + DAY)), (OTHERS[1], says(WALL))], WALL, 1_000);
        assert_eq!(right.time_ms(WALL, at(1_000)), WALL);
    }

    #[test]
    fn without_a_majority_time_goes_on_as_it_last_was_sure() {
        let mut clocks = Clocks::default();
        settled(&mut clocks, &[(OTHERS[0], says(WALL)), (OTHERS[1], says(WALL))], WALL + DAY, 0);
        let later = CLOCK_REPORT_VALID_MS + 1;
        clocks.recompute(&OTHERS, WALL + DAY + later, at(later));
        assert!(!clocks.is_sure());
        assert_eq!(clocks.time_ms(WALL + DAY + later, at(later)), WALL + later);
    }

    /// A node that trusted its own clock, weeks ahead, would stamp its gossip so far in the future that the others reject it, and a ring
    /// change would never finish.
    #[test]
    fn where_no_two_clocks_agree_nobody_goes_by_one_that_is_weeks_off() {
        let mut ahead = Clocks::default();
        let clocks = [(OTHERS[0], says(WALL)), (OTHERS[1], says(WALL + 60_000))];
        settled(&mut ahead, &clocks, WALL + 24 * DAY, 1_000);
        assert!(!ahead.is_sure());
        assert_eq!(ahead.time_ms(WALL + 24 * DAY, at(1_000)), WALL + 60_000);
    }

    #[test]
    fn a_node_that_starts_with_a_wrong_clock_beside_one_that_was_sure_believes_that_one() {
        let mut clocks = Clocks::default();
        let peer = TimeReport { wall_ms: WALL, agreed_ms: Some(WALL) };
        settled(&mut clocks, &[(OTHERS[0], peer)], WALL + DAY, 1_000);
        assert!(!clocks.is_sure(), "one clock against one");
        assert_eq!(clocks.time_ms(WALL + DAY, at(1_000)), WALL);
    }

    /// Regression test: a lock of 6 s lasted 1.5 s, if one clock was 4.5 s behind and another node restarted.
    #[test]
    fn time_does_not_step_when_a_node_leaves_and_returns() {
        let report = |ms, error_ms| TimeReport { wall_ms: WALL + ms - error_ms, agreed_ms: Some(WALL + ms) };
        let mut clocks = Clocks::default();
        for ms in (0..20_000).step_by(1_000) {
            let peers = [(OTHERS[0], report(ms, 4_500)), (OTHERS[1], report(ms, 0))];
            settled(&mut clocks, &peers[..if (5_000..15_000).contains(&ms) { 1 } else { 2 }], WALL + ms, ms);
            assert_eq!((clocks.is_sure(), clocks.time_ms(WALL + ms, at(ms))), (true, WALL + ms));
        }
    }

    /// Regression test: two nodes had just begun with the wrong clock, so the third stepped back, and a lease lasted 3 s longer.
    #[test]
    fn a_time_that_begins_among_differing_clocks_is_in_doubt_until_a_majority_has_it() {
        let mut clocks = Clocks::default();
        settled(&mut clocks, &[(OTHERS[0], says(WALL - 3_000)), (OTHERS[1], says(WALL))], WALL, 0);
        assert_eq!(clocks.doubt(WALL, at(0)), Some(WALL - 3_000..=WALL));
        let reports =
            [WALL - 2_000, WALL + 1_000].map(|wall_ms| TimeReport { wall_ms, agreed_ms: Some(WALL - 2_000) });
        settled(&mut clocks, &[(OTHERS[0], reports[0]), (OTHERS[1], reports[1])], WALL + 1_000, 1_000);
        assert_eq!(
            (clocks.doubt(WALL + 1_000, at(1_000)), clocks.time_ms(0, at(1_000))),
            (None, WALL - 1_990)
        );
    }

    /// Regression test: a strict bucket refused TTLs for good, because a ring change had removed a node whose clock agreed.
    #[test]
    fn a_majority_confirms_a_time_although_their_clocks_no_longer_agree() {
        let mut clocks = Clocks::default();
        settled(&mut clocks, &[(OTHERS[0], says(WALL - 3_000)), (OTHERS[1], says(WALL))], WALL, 0);
        let confirmation = TimeReport { wall_ms: WALL - DAY, agreed_ms: Some(WALL) };
        settled(&mut clocks, &[(OTHERS[0], confirmation), (OTHERS[1], says(WALL + DAY))], WALL, 0);
        assert_eq!((clocks.is_sure(), clocks.doubt(WALL, at(0))), (false, None));
    }

    /// Regression test: a node stepped to the guess of one peer, just after the other had confirmed its own time by this node's.
    #[test]
    fn a_new_time_yields_only_to_a_majority_until_all_peers_have_had_time_to_reply() {
        let mut clocks = Clocks::default();
        settled(&mut clocks, &[(OTHERS[0], says(WALL - 3_000)), (OTHERS[1], says(WALL))], WALL, 0);
        let mut lag_at = |ms| {
            let guess = TimeReport { wall_ms: WALL + ms - 3_000, agreed_ms: Some(WALL + ms - 3_000) };
            settled(&mut clocks, &[(OTHERS[0], guess), (OTHERS[1], says(WALL + ms))], WALL + ms, ms);
            ((WALL + ms - clocks.time_ms(0, at(ms))) / 100, clocks.doubt(WALL + ms, at(ms)).is_some())
        };
        assert_eq!([100, 3_900, 4_000].map(&mut lag_at), [(0, true), (0, true), (29, false)]);
    }

    #[test]
    fn a_time_that_began_with_a_wrong_clock_is_slewed() {
        let mut clocks = Clocks::default();
        let mut error_at = |ms, peers: usize| {
            let reports = [(OTHERS[0], says(WALL + ms - 4_000)), (OTHERS[1], says(WALL + ms))];
            settled(&mut clocks, &reports[..peers], WALL + ms, ms);
            clocks.is_sure().then(|| WALL + ms - clocks.time_ms(WALL + ms, at(ms)))
        };
        let errors = [(0, 1), (2_000, 1), (3_000, 2), (4_000, 2)].map(|(ms, peers)| error_at(ms, peers));
        assert_eq!(errors, [None, Some(4_000), Some(3_990), Some(3_980)]);
    }

    #[test]
    fn two_clocks_that_disagree_leave_the_time_in_doubt() {
        let mut clocks = Clocks::default();
        assert_eq!(clocks.doubt(WALL + DAY, at(0)), Some(1..=WALL + DAY));
        settled(&mut clocks, &[(OTHERS[0], says(WALL))], WALL + DAY, 0);
        assert_eq!(clocks.doubt(WALL + DAY, at(0)), Some(WALL..=WALL + DAY));
        settled(&mut clocks, &[(OTHERS[1], says(WALL))], WALL + DAY, 0);
        assert_eq!(clocks.doubt(WALL + DAY, at(0)), None);
    }

    #[test]
    fn a_member_alone_is_sure_of_its_own_clock_whatever_that_does() {
        let mut clocks = Clocks::default();
        for wall in [WALL, WALL + DAY, WALL] {
            clocks.recompute(&[], wall, at(1_000));
            assert!(clocks.is_sure());
            assert_eq!(clocks.time_ms(wall, at(1_000)), wall);
        }
    }

    /// If the time went back, expired values would reappear.
    #[test]
    fn an_answer_that_waited_through_a_freeze_does_not_set_the_time_back() {
        let mut clocks = Clocks::default();
        settled(&mut clocks, &OTHERS.map(|peer| (peer, says(WALL))), WALL, 0);
        for (correlation, peer) in (7..).zip(OTHERS) {
            clocks.request_sent(peer, correlation, at(1_000));
            let round_trip = clocks.reply_received(peer, correlation, at(3_400)).expect("it was asked");
            let has_jumped =
                clocks.update_peer(peer, says(WALL + 1_001), round_trip, WALL + 3_400, at(3_400));
            assert!(!has_jumped);
        }
        clocks.recompute(&OTHERS, WALL + 3_400, at(3_400));
        assert_eq!(clocks.time_ms(WALL + 3_400, at(3_400)), WALL + 3_400);
    }

    /// The time used to begin ahead by half of the round trip. When it stepped back, expired values reappeared.
    #[test]
    fn a_slow_first_reply_moves_the_time_from_the_own_clock_only_as_far_as_it_must() {
        for (behind_ms, error_ms) in [(0, 0), (520, 500), (DAY, 250)] {
            let (mut clocks, wall_ms) = (Clocks::default(), WALL + 500 - behind_ms);
            clocks.request_sent(OTHERS[0], 1, at(0));
            let round_trip = clocks.reply_received(OTHERS[0], 1, at(500)).expect("it was asked");
            let read_ms = if behind_ms == 0 { WALL + 500 } else { WALL };
            let report = TimeReport { wall_ms: read_ms, agreed_ms: Some(read_ms) };
            clocks.update_peer(OTHERS[0], report, round_trip, wall_ms, at(500));
            clocks.recompute(&OTHERS, wall_ms, at(500));
            assert_eq!(clocks.time_ms(wall_ms, at(500)), WALL + 500 - error_ms, "{behind_ms} ms behind");
        }
    }

    /// Otherwise a busy peer's late reply would make this node refuse its clients' writes, although it was not frozen.
    #[test]
    fn a_slow_reply_that_narrowly_rules_out_the_known_time_is_no_jump() {
        for (error_ms, waited_ms) in [(3, 2_400), (-3, 0)] {
            let mut clocks = Clocks::default();
            settled(&mut clocks, &[(OTHERS[0], says(WALL.saturating_add_signed(-error_ms)))], WALL, 0);
            for (sent_ms, read_ms, received_ms) in [(1_000, 1_000 + waited_ms, 3_400), (4_000, 4_000, 4_000)]
            {
                clocks.request_sent(OTHERS[0], sent_ms, at(sent_ms));
                let round_trip =
                    clocks.reply_received(OTHERS[0], sent_ms, at(received_ms)).expect("it was asked");
                let (report, wall_ms) = (says(WALL + read_ms), WALL + received_ms);
                assert!(!clocks.update_peer(OTHERS[0], report, round_trip, wall_ms, at(received_ms)));
            }
        }
    }

    #[test]
    fn an_answer_on_an_old_connection_does_not_count_for_the_new_one() {
        let mut clocks = Clocks::default();
        settled(&mut clocks, &[(OTHERS[0], says(WALL))], WALL, 1_000);
        assert!(clocks.has_replied(OTHERS[0], at(1_000)) && !clocks.has_replied(OTHERS[0], at(1_001)));
        clocks.disconnected(OTHERS[0]);
        assert!(!clocks.has_replied(OTHERS[0], at(0)));
        clocks.request_sent(OTHERS[0], 9, at(1_100));
        let round_trip = clocks.reply_received(OTHERS[0], 9, at(1_100)).expect("it was asked");
        assert!(
            clocks.update_peer(OTHERS[0], says(WALL + 5_000), round_trip, WALL + 100, at(1_100)),
            "this node missed five seconds"
        );
    }
}

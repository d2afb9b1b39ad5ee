//! The timeouts after which a node gives up on a request, on a peer, or on its own locks.
//!
//! They depend on each other. For example, a stalled node must resign before its peers replace it. So all derive from two,
//! [`Timeouts::silence`] and [`Timeouts::request`], one factor stretches those, and `assert_order` states what must hold between them.
//! Intervals for polling and resending stay beside their code.

use gramme_core::limits::{
    FREEZE_MS, PING_MS, REGION_SILENCE_MS, REQUEST_MS, REQUEST_MS_MAX, ROUND_MS, SILENCE_MS,
};
use std::time::Duration;

/// The time within which a node redials a peer, and so learns whether its process has exited.
pub(crate) const REDIAL: Duration = Duration::from_millis(80);
/// How long a shard that has just started waits for a peer's time and layouts. Connecting and comparing take about five round trips.
pub(crate) const STARTUP_WAIT: Duration = Duration::from_millis(500);
/// An overloaded shard lets a peer be silent for so many times longer.
pub(crate) const OVERLOAD_LENIENCY: u32 = 3;
/// The reclaim queue rounds its times down to this.
const RECLAIM_STEP: Duration = Duration::from_secs(1);

/// A node's timeouts, which must be the same in the whole cluster.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Timeouts {
    factor: u32,
}

impl Default for Timeouts {
    fn default() -> Timeouts {
        Timeouts::times(1)
    }
}

impl Timeouts {
    pub const FACTOR_MAX: u32 = 10;

    pub fn times(factor: u32) -> Timeouts {
        assert!((1..=Timeouts::FACTOR_MAX).contains(&factor), "the settings bound the factor");
        let timeouts = Timeouts { factor };
        timeouts.assert_order();
        timeouts
    }

    pub(crate) fn factor(self) -> u32 {
        self.factor
    }

    pub fn scale(self, timeout: Duration) -> Duration {
        timeout * self.factor
    }

    fn scale_ms(self, ms: u64) -> Duration {
        Duration::from_millis(ms * u64::from(self.factor))
    }

    /// Stretches the timeout of a request, but not beyond the longest that a client may set.
    pub(crate) fn scale_request(self, ms: u64) -> Duration {
        Duration::from_millis(ms.saturating_mul(self.factor.into()).min(REQUEST_MS_MAX).max(ms))
    }

    pub fn request(self) -> Duration {
        self.scale_ms(REQUEST_MS)
    }

    /// After this long without a reply to pings, a peer is lost.
    pub(crate) fn silence(self) -> Duration {
        self.scale_ms(SILENCE_MS)
    }

    /// The longest that a snapshot delays writes.
    pub(crate) fn hold(self) -> Duration {
        self.silence() / 2
    }

    /// A snapshot's view is dropped rather than delay a batch for longer.
    pub(crate) fn view_delay(self) -> Duration {
        self.request() / 4
    }

    /// After a longer stall of its event loop, a node refuses the writes that have waited.
    pub(crate) fn freeze(self) -> Duration {
        self.scale_ms(FREEZE_MS)
    }

    /// A command that has not begun to commit after this time fails. Scripts and large commands get more.
    pub(crate) fn round(self) -> Duration {
        self.scale_request(ROUND_MS)
    }

    fn assert_order(self) {
        let (silence, request) = (self.silence(), self.request());
        assert!(self.hearsay() < self.search_after(), "the direct link gets a chance before a relay");
        assert!(2 * self.search_after() < silence, "a relay can answer before the peer is lost");
        assert!(self.takeover_gap() < silence, "a stalled primary resigns before it is replaced");
        assert!(self.hold() < silence, "a node replies to a hold that fails, before it is given up on");
        assert!(self.claim() < silence, "a silent door delays the other runs of its round only briefly");
        assert!(Duration::from_millis(PING_MS) < self.missed_ping(), "an idle peer does not look quiet");
        assert!(self.missed_ping() < self.suspect_after(), "relays are tried before a peer is suspected");
        assert!(self.suspect_after() < self.down_after());
        assert!(self.lossy_silence() <= self.down_after(), "commands have given up on a peer that is down");
        assert!(self.lossy_silence() < self.lossy_for());
        assert!(
            self.search_after() - self.hearsay() < self.settle(),
            "nodes give up on a peer at about the same time"
        );
        assert!(
            REDIAL + self.settle() < self.orphan_grace(),
            "doors finish a proposal before the locks of its round end"
        );
        assert!(
            self.down_after() < self.unavailable_retry(),
            "a round retries until a dead member is known to be down"
        );
        assert!(self.unavailable_retry() <= self.round());
        assert!(
            self.entry_overdue() < self.held_key(),
            "a home resolves an entry before its keys are refused"
        );
        assert!(
            request + self.reply_grace() < self.finish_after(),
            "an executor resends before its door steps in"
        );
        assert!(
            self.lossy_silence() + self.settle() < self.resend_horizon(),
            "a lost executor's commits are finished"
        );
        assert!(self.finish_after() < self.resend_horizon(), "a proposal whose result was lost is finished");
        assert!(
            self.resend_horizon() < self.commit_wait(),
            "a door waits for as long as its commit can succeed"
        );
        assert!(
            self.resend_horizon() + RECLAIM_STEP <= self.reclaim_delay(),
            "a resent change meets the tombstone of its key"
        );
    }
}

/// Failure detection.
impl Timeouts {
    /// After this much silence, a shard searches for a relay.
    pub(crate) fn search_after(self) -> Duration {
        self.silence() / 3
    }

    /// The silence that another shard's suspicion counts for. It leaves the direct link time for one round trip.
    pub(crate) fn hearsay(self) -> Duration {
        self.search_after() * 4 / 5
    }

    /// After a stall of this length, the peers may have chosen other primaries.
    pub(crate) fn takeover_gap(self) -> Duration {
        self.silence() * 5 / 6
    }

    /// A peer that has been quiet for this long has missed a ping.
    pub(crate) fn missed_ping(self) -> Duration {
        self.silence() * 4 / 3
    }

    /// How long a node that has just started waits for its peers to connect.
    pub(crate) fn startup_grace(self) -> Duration {
        self.silence() * 2
    }

    /// A working peer answers pings long before this, so a longer silence is a reason to suspect it.
    pub(crate) fn suspect_after(self) -> Duration {
        self.silence() * 2
    }

    pub(crate) fn down_after(self) -> Duration {
        self.silence() * 5
    }

    /// After this long without an answer to greetings, a region is unreachable. It gets at least as long as a member of this one.
    pub(crate) fn region_silence(self) -> Duration {
        Duration::from_millis(REGION_SILENCE_MS).max(self.down_after())
    }

    /// [`Timeouts::silence`] on a lossy network, where all links of a node can wait for TCP's retransmission timers at once. This allows
    /// for three timeouts in a row.
    pub(crate) fn lossy_silence(self) -> Duration {
        self.silence() * 5
    }

    /// How long the network counts as lossy after a link has stalled and recovered.
    pub(crate) fn lossy_for(self) -> Duration {
        self.request() * 10
    }

    /// The time within which all nodes give up on a peer, and resend what it has left unfinished.
    pub(crate) fn settle(self) -> Duration {
        self.silence() / 6
    }
}

/// Rounds, and their failover.
impl Timeouts {
    /// A round continues without a door that has not replied to a claim for this long.
    pub(crate) fn claim(self) -> Duration {
        self.silence() / 3
    }

    /// How long a lost executor's locks stay, so that its doors can finish its proposals.
    pub(crate) fn orphan_grace(self) -> Duration {
        self.silence() * 8 / 15
    }

    /// The time allowed for a primary's reply to arrive, beyond its own timeout.
    pub(crate) fn reply_grace(self) -> Duration {
        self.request() / 4
    }

    /// How long a home leaves an entry to an executor that is alive.
    pub(crate) fn entry_overdue(self) -> Duration {
        self.request()
    }

    /// How long a write that needs no old value waits for an undecided entry on its key.
    pub(crate) fn held_key(self) -> Duration {
        self.request() * 3 / 2
    }

    /// How long a door or an executor waits for the votes on a proposal.
    pub(crate) fn vote(self) -> Duration {
        self.request() * 3 / 2
    }

    /// A door finishes a proposal whose result has not come for this long, in case that message was lost.
    pub(crate) fn finish_after(self) -> Duration {
        self.request() * 2
    }

    /// How long a round retries while a command is briefly unavailable.
    pub(crate) fn unavailable_retry(self) -> Duration {
        self.request() * 3
    }

    /// No node resends the changes of an older commit. Their keys may since have been deleted and the tombstones reclaimed, and then the
    /// fence could not stop them.
    pub(crate) fn resend_horizon(self) -> Duration {
        self.request() * 3
    }

    /// A home first checks a tombstone this long after the delete, unless it belongs to a cache.
    pub(crate) fn reclaim_delay(self) -> Duration {
        self.resend_horizon() + RECLAIM_STEP
    }

    /// How long past a command's deadline its door still waits for the commit, and its primaries keep its locks.
    pub(crate) fn commit_wait(self) -> Duration {
        self.request() * 5
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The order of the timeouts is asserted as they are built.
    #[test]
    fn a_larger_factor_keeps_a_commit_for_longer_than_a_silent_node_takes_to_be_noticed() {
        for timeouts in (1..=Timeouts::FACTOR_MAX).map(Timeouts::times) {
            assert!(timeouts.resend_horizon() >= 10 * timeouts.silence());
        }
    }
}

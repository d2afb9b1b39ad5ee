//! Chooses cluster time while a majority of the clocks agree. Those may still differ by seconds, so their median changes whenever a node
//! leaves or returns. Cluster time must not step with it, or a lease would end early.
//!
//! All times are relative to the node's monotonic clock, in milliseconds.

use gramme_core::limits::CLOCKS_AGREE_MS;
use std::ops::RangeInclusive;

pub(super) struct Readings {
    /// Where the median of all members' clocks lies, whatever the missing ones show.
    median: RangeInclusive<i64>,
    /// The cluster times of the peers that are near that.
    peers: Vec<i64>,
    majority: usize,
}

impl Readings {
    /// `agreeing` is sorted, and has the clocks of a majority of the members.
    pub(super) fn new(agreeing: &[i64], members: usize, mut peers: Vec<i64>) -> Readings {
        let majority = members / 2 + 1;
        let median = agreeing[agreeing.len() - majority]..=agreeing[majority - 1];
        peers.retain(|&time| is_near(time, &median));
        Readings { median, peers, majority }
    }

    /// Returns the time for a node that has none. Returns `None` if further clocks could change it much, unless it `must_decide`.
    pub(super) fn begin(&self, must_decide: bool) -> Option<i64> {
        let (earliest, latest) = (*self.median.start(), *self.median.end());
        lower_median(self.peers.clone())
            .or((must_decide || latest - earliest <= TOLERANCE_MS).then_some(earliest))
    }

    /// Returns the time that follows `previous`, slewed by up to `allowance_ms`. Returns `None` if most clocks have jumped.
    ///
    /// Nodes that start together may begin with different times, and one counts as confirmed as soon as a majority has it. So a time that
    /// `is_new` yields only to one that a majority has: a peer that has not replied yet may already rely on it.
    pub(super) fn advance(&self, previous: i64, allowance_ms: i64, is_new: bool) -> Option<i64> {
        let times = [&self.peers[..], &[previous]].concat();
        let has_majority = |time: &i64| {
            times.iter().filter(|other| (*other - time).abs() <= TOLERANCE_MS).count() >= self.majority
        };
        let common = lower_median(times.clone()).filter(|time| !is_new || has_majority(time));
        let common = common.unwrap_or(previous);
        // This node's monotonic clock has stopped, or runs at another rate.
        let from = if (common - previous).abs() > TOLERANCE_MS { common } else { previous };
        let error = common.clamp(*self.median.start(), *self.median.end()) - from;
        let correction =
            if error.abs() <= JITTER_MS { error } else { error.clamp(-allowance_ms, allowance_ms) };
        is_near(from, &self.median).then_some(from + correction)
    }
}

fn is_near(time: i64, span: &RangeInclusive<i64>) -> bool {
    time.abs_diff(time.clamp(*span.start(), *span.end())) <= CLOCKS_AGREE_MS
}

/// Of two times, the earlier one ends no lease early.
fn lower_median(mut times: Vec<i64>) -> Option<i64> {
    times.sort_unstable();
    times.get(times.len().checked_sub(1)? / 2).copied()
}

/// How far the cluster times of two nodes may differ.
pub(crate) const TOLERANCE_MS: i64 = 100;
/// A smaller error is corrected at once.
const JITTER_MS: i64 = 10;

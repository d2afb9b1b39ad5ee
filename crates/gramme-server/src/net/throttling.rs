//! Tracks when a door has held back new connections, and for how long their requests may still arrive. Callers pass in the current time.
//!
//! If the backlog fills during a handshake, the kernel drops its last packet. The client thinks that it is connected, sends a write, times
//! out, closes the connection, and writes newer values elsewhere. Its kernel still retransmits the old write, and doubles the interval each
//! time. So that write can arrive as long after the overload as the overload has lasted.
//!
//! Only the FIN that follows shows that the client has left. The kernel often sends it once the write is acknowledged, a round trip later.

use crate::config::tls::ClientStream;
use gramme_node::Timeouts;
use std::time::{Duration, Instant};

#[derive(Debug, Default)]
pub(super) struct Throttling {
    /// Whether clients were timing out when a shard last took a connection.
    is_active: bool,
    /// When that was first so, and when last.
    episode: Option<(Instant, Instant)>,
}

impl Throttling {
    /// Records that a shard takes a connection.
    pub(super) fn update(&mut self, is_active: bool, now: Instant) {
        self.is_active = is_active;
        if is_active {
            let ongoing = self.episode.filter(|_| self.expects_retransmissions(now));
            self.episode = Some((ongoing.map_or(now, |(began, _)| began), now));
        }
    }

    pub(super) fn is_active(&self) -> bool {
        self.is_active
    }

    /// Whether a new connection may be one whose packets were dropped.
    pub(super) fn expects_retransmissions(&self, now: Instant) -> bool {
        self.episode.is_some_and(|(began, last)| now < last + (last - began + MARGIN).min(INTERVAL_MAX))
    }
}

/// Whether the client of a request that has just arrived has left. A TLS client cannot have: it has completed a handshake with this node.
pub(crate) async fn is_retransmission(socket: &ClientStream, timeouts: Timeouts) -> bool {
    matches!(socket, ClientStream::Plain(_))
        && tokio::time::timeout(timeouts.scale(FIN_WAIT), socket.hung_up()).await.is_ok()
}

/// More than a round trip within a region, and less than the timeouts of clients.
pub(crate) const FIN_WAIT: Duration = Duration::from_millis(20);
/// The first interval, and the time until a shard knows that its clients time out.
const MARGIN: Duration = Duration::from_secs(5);
/// Linux's longest interval between retransmissions.
const INTERVAL_MAX: Duration = Duration::from_secs(120);

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns the first second without retransmissions, after throttling in these seconds.
    fn end_after(seconds: impl IntoIterator<Item = u64>) -> Option<u64> {
        let (start, mut throttling) = (Instant::now(), Throttling::default());
        let at = |second| start + Duration::from_secs(second);
        seconds.into_iter().for_each(|second| throttling.update(true, at(second)));
        (0..10_000).find(|&second| !throttling.expects_retransmissions(at(second)))
    }

    #[test]
    fn retransmissions_last_as_long_as_the_overload_but_two_minutes_at_most() {
        assert_eq!([end_after([]), end_after(0..=10), end_after(0..=1000)], [Some(0), Some(25), Some(1120)]);
    }

    #[test]
    fn a_short_break_does_not_end_an_overload() {
        assert_eq!([end_after((0..=10).chain([20])), end_after((0..=10).chain([30]))], [Some(45), Some(35)]);
    }
}

//! Where the time of a request has gone, for `gramme slow`.

use std::ops::AddAssign;
use std::time::Duration;

/// The microseconds that a request has spent on each of five things.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Waits {
    /// Waiting for its turn at an overloaded shard, or for a thread.
    pub queue_us: u32,
    /// Waiting for other requests that use its keys.
    pub lock_us: u32,
    /// Running commands and scripts.
    pub run_us: u32,
    pub disk_us: u32,
    pub peer_us: u32,
}

impl Waits {
    /// Nobody asks where the time of a faster request has gone, so it is neither sent nor kept.
    pub const WORTH_KNOWING: Duration = Duration::from_millis(1);

    /// Converts a duration to the unit of the fields, which hold up to 71 minutes.
    pub fn us(duration: Duration) -> u32 {
        duration.as_micros().try_into().unwrap_or(u32::MAX)
    }

    pub fn total(self) -> Duration {
        let all = [self.queue_us, self.lock_us, self.run_us, self.disk_us, self.peer_us];
        Duration::from_micros(all.into_iter().map(u64::from).sum())
    }
}

impl AddAssign for Waits {
    fn add_assign(&mut self, more: Waits) {
        self.queue_us = self.queue_us.saturating_add(more.queue_us);
        self.lock_us = self.lock_us.saturating_add(more.lock_us);
        self.run_us = self.run_us.saturating_add(more.run_us);
        self.disk_us = self.disk_us.saturating_add(more.disk_us);
        self.peer_us = self.peer_us.saturating_add(more.peer_us);
    }
}

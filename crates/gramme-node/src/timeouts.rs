//! The timeouts after which a node gives up on a request, on a peer, or on its own locks.
//!
//! They depend on each other. For example, a stalled node must resign before its peers replace it. So one factor stretches all of them.

use gramme_core::limits::{FREEZE_MS, REQUEST_MS, REQUEST_MS_MAX, SILENCE_MS};
use std::time::Duration;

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
        Timeouts { factor }
    }

    pub fn scale(self, timeout: Duration) -> Duration {
        timeout * self.factor
    }

    pub(crate) fn scale_ms(self, ms: u64) -> Duration {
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

    /// After a longer stall of its event loop, a node refuses the writes that have waited.
    pub(crate) fn freeze(self) -> Duration {
        self.scale_ms(FREEZE_MS)
    }
}

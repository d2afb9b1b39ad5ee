//! Makes a command that processes many keys yield to other clients.

use gramme_core::limits::SCAN_SLICE_US;
use std::time::{Duration, Instant};

/// When a command last yielded.
pub(crate) struct TimeSlice(Instant);

impl TimeSlice {
    pub(crate) fn begin() -> TimeSlice {
        TimeSlice(Instant::now())
    }

    /// Yields if the time slice is used up.
    pub(crate) async fn step(&mut self) {
        if self.0.elapsed() >= Duration::from_micros(SCAN_SLICE_US) {
            tokio::task::yield_now().await;
            *self = TimeSlice::begin();
        }
    }
}

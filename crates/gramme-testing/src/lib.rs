//! What the tests of running nodes share. Nothing here retries a request: tests that are not about failures give their nodes
//! [long timeouts](TIMEOUT_FACTOR) instead.
#![allow(clippy::unwrap_used, reason = "a test that panics has failed")]

mod http;
mod redis;
mod skip;

pub use http::{HttpResponse, http, http_over, try_http};
pub use redis::Redis;
pub use skip::skip;

use std::time::{Duration, Instant};

/// The `server.timeout_factor` with which a busy machine does not look like a failure.
pub const TIMEOUT_FACTOR: &str = "10";

/// A condition did not come true.
#[derive(Debug, PartialEq, Eq)]
pub struct TimedOut;

/// Polls until `condition` holds.
pub fn until(mut condition: impl FnMut() -> bool) -> Result<(), TimedOut> {
    poll(|| condition().then_some(()))
}

/// Polls until `observe` returns something.
pub fn poll<T>(mut observe: impl FnMut() -> Option<T>) -> Result<T, TimedOut> {
    let start = Instant::now();
    while start.elapsed() < TIMEOUT {
        if let Some(observed) = observe() {
            return Ok(observed);
        }
        // Frequent polling would take CPU time from the servers.
        std::thread::sleep((start.elapsed() / 10).clamp(INTERVAL_MIN, INTERVAL_MAX));
    }
    Err(TimedOut)
}

/// How long a test waits for a reply or a condition, which is far longer than a busy machine needs.
const TIMEOUT: Duration = Duration::from_secs(180);
const INTERVAL_MIN: Duration = Duration::from_millis(5);
const INTERVAL_MAX: Duration = Duration::from_millis(200);

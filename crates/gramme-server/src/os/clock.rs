//! The monotonic clock and the wall clock.

use gramme_node::Mono;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

/// Returns the monotonic time since the process started at `start`. All shards share this clock.
pub(crate) fn mono(start: Duration) -> Mono {
    Mono(u64::try_from(boot_time().saturating_sub(start).as_nanos()).unwrap_or(u64::MAX))
}

/// Returns the time since boot. Unlike `Instant`, it includes time spent suspended, so a node notices a suspend and refuses the writes that
/// were waiting in its sockets.
pub(crate) fn boot_time() -> Duration {
    let time = rustix::time::clock_gettime(CLOCK);
    Duration::new(time.tv_sec.unsigned_abs(), time.tv_nsec.unsigned_abs() as u32)
}

#[cfg(target_os = "linux")]
const CLOCK: rustix::time::ClockId = rustix::time::ClockId::Boottime;
#[cfg(not(target_os = "linux"))]
const CLOCK: rustix::time::ClockId = rustix::time::ClockId::Monotonic;

/// Returns the wall clock as Unix time in milliseconds, or 0 if it is before 1970.
pub(crate) fn wall_ms() -> u64 {
    SystemTime::now()
        .duration_since(UNIX_EPOCH)
        .map_or(0, |span| u64::try_from(span.as_millis()).unwrap_or(u64::MAX))
}

//! The monotonic clock and the wall clock.

use gramme_node::Mono;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

/// Returns the time by the clock of all shards of a process that started at `start`.
pub(crate) fn mono(start: Duration) -> Mono {
    Mono(u64::try_from(boot_time().saturating_sub(start).as_nanos()).unwrap_or(u64::MAX))
}

/// Returns the time since this machine started. Unlike an `Instant` it also counts while the machine is suspended. So a
/// node notices that it was suspended, and refuses the writes that waited in its sockets.
pub(crate) fn boot_time() -> Duration {
    let time = rustix::time::clock_gettime(CLOCK);
    Duration::new(time.tv_sec.unsigned_abs(), time.tv_nsec.unsigned_abs() as u32)
}

#[cfg(target_os = "linux")]
const CLOCK: rustix::time::ClockId = rustix::time::ClockId::Boottime;
#[cfg(not(target_os = "linux"))]
const CLOCK: rustix::time::ClockId = rustix::time::ClockId::Monotonic;

/// Returns the milliseconds since 1970 by the wall clock, or 0 if the clock shows an earlier time.
pub(crate) fn wall_ms() -> u64 {
    SystemTime::now()
        .duration_since(UNIX_EPOCH)
        .map_or(0, |span| u64::try_from(span.as_millis()).unwrap_or(u64::MAX))
}

//! The clocks of one host. The monotonic clock starts with the process and runs a little fast or slow. The wall clock has an offset, drifts
//! and jumps. A time service slews both, and both stop while the host is paused.

#[derive(Clone, Copy, Debug, Default)]
pub struct HostClock {
    /// The true time at which the monotonic clock last changed its speed, in nanoseconds.
    pub since: u64,
    /// What the monotonic clock showed at the time `since`.
    pub shown: u64,
    /// When the host was paused, if it is paused.
    pub paused_at: Option<u64>,
    /// The total time for which both clocks were paused, in nanoseconds.
    pub lost: u64,
    /// The true time at which the wall clock last changed its speed, in milliseconds.
    pub wall_since_ms: i64,
    /// How much faster than true time the monotonic clock runs, in ppm.
    pub mono_ppm: i64,
    /// How far the wall clock is off, in milliseconds.
    pub wall_offset_ms: i64,
    /// How much faster than true time the wall clock runs, in ppm.
    pub wall_ppm: i64,
}

impl HostClock {
    /// Returns what the monotonic clock shows at a true time, both in nanoseconds.
    pub fn mono(&self, now: u64) -> u64 {
        let elapsed = i128::from(now.saturating_sub(self.since));
        self.shown + (elapsed * i128::from(MILLION + self.mono_ppm) / i128::from(MILLION)) as u64
    }

    /// Returns the first true time at which the monotonic clock shows at least `mono`.
    pub fn when(&self, mono: u64) -> u64 {
        let rate = i128::from(MILLION + self.mono_ppm);
        let to_go = mono.saturating_sub(self.shown);
        let elapsed = (i128::from(to_go) * i128::from(MILLION) + rate - 1) / rate;
        let elapsed = u64::try_from(elapsed).unwrap_or(FAR);
        self.since.saturating_add(elapsed.min(FAR))
    }

    /// Returns what the wall clock shows at a true time, in milliseconds since 1970.
    pub fn wall_ms(&self, now: u64) -> u64 {
        let true_ms = now as i64 / 1_000_000;
        let gained = (true_ms - self.wall_since_ms) * self.wall_ppm / MILLION;
        (EPOCH_MS + true_ms + gained + self.wall_offset_ms).max(0) as u64
    }

    /// Sets the wall clock to the true time.
    pub fn correct(&mut self, now: u64) {
        (self.wall_since_ms, self.wall_offset_ms) = (now as i64 / 1_000_000, 0);
    }

    /// Restarts the monotonic clock with the process.
    pub fn start(&mut self, now: u64) {
        (self.since, self.shown, self.paused_at) = (now, 0, None);
    }

    /// Changes the speed of both clocks: `ppm` says how much faster than true time they run.
    pub fn slew(&mut self, now: u64, ppm: i64) {
        let true_ms = now as i64 / 1_000_000;
        self.wall_offset_ms += (true_ms - self.wall_since_ms) * self.wall_ppm / MILLION;
        (self.since, self.shown, self.wall_since_ms) = (now, self.mono(now), true_ms);
        (self.mono_ppm, self.wall_ppm) = (ppm, ppm);
    }

    /// Ends a pause. The clocks continue as if no time had passed.
    pub fn resume(&mut self, now: u64) {
        let Some(paused_at) = self.paused_at.take() else { return };
        let lost = now - paused_at;
        self.since += lost;
        self.lost += lost;
        self.wall_offset_ms -= (lost / 1_000_000) as i64;
    }
}

const MILLION: i64 = 1_000_000;
/// The wall time at which every run begins, in milliseconds since 1970.
pub const EPOCH_MS: i64 = 1_760_000_000_000;
/// A time after the end of any run, in nanoseconds.
const FAR: u64 = 1 << 60;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_paused_machine_finds_no_gap_on_any_of_its_clocks() {
        let mut clock = HostClock { paused_at: Some(2_000_000_000), ..HostClock::default() };
        let before = (clock.mono(2_000_000_000), clock.wall_ms(2_000_000_000));
        clock.resume(9_000_000_000);
        assert_eq!((clock.mono(9_000_000_000), clock.wall_ms(9_000_000_000)), before);
    }

    #[test]
    fn a_clock_that_is_corrected_slowly_never_leaps() {
        let mut clock = HostClock { wall_ppm: 4_000, ..HostClock::default() };
        for (second, ppm) in [(3, 83_333), (7, -83_333), (12, 0)] {
            let now = second * 1_000_000_000;
            let before = (clock.mono(now), clock.wall_ms(now));
            clock.slew(now, ppm);
            assert_eq!((clock.mono(now), clock.wall_ms(now)), before);
        }
    }

    #[test]
    fn a_timer_never_fires_before_its_clock_shows_the_time() {
        for ppm in [-400, -1, 0, 3, 400] {
            let clock = HostClock { since: 5_000, mono_ppm: ppm, ..HostClock::default() };
            for mono in [0, 1, 999, 1_000_000_007, 90_000_000_000] {
                let at = clock.when(mono);
                assert!(clock.mono(at) >= mono, "{ppm} ppm, {mono}");
                assert!(
                    at == clock.since || clock.mono(at - 1) < mono,
                    "{ppm} ppm, {mono}: not later than needed"
                );
            }
        }
    }
}

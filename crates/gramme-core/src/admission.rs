//! Adjusts the budget for background work, in bytes per second, to client latency (the paper, 6.5). The caller does the measuring.
//!
//! Every few seconds the caller passes new measurements, and [`BudgetController::step`] compares them with a baseline taken while there was
//! almost no background work. If requests were too slow both over the whole window and in its newest part, it halves the budget. If they
//! were slow in neither, it adds a fixed step. So background work backs off at once and recovers slowly.
//!
//! Invariant: the budget stays within [`BACKGROUND_BYTES_MIN`]`..=`[`BACKGROUND_BYTES_MAX`]. Repairs never
//! stop: a busy cluster would otherwise never be repaired.

use crate::limits::{BACKGROUND_BYTES_MAX, BACKGROUND_BYTES_MIN, BACKGROUND_BYTES_START};

/// The caller's latest measurements. Times are in microseconds, and 0 if there was nothing to measure.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Figures {
    /// The p99 latency of client requests over the whole window.
    pub window_us: u64,
    /// The same over the newest part of the window alone.
    pub newest_us: u64,
    /// The p99 time that writes waited for a sync, over the whole window.
    pub sync_window_us: u64,
    /// The same over the newest part of the window alone.
    pub sync_newest_us: u64,
    /// How full the fullest of the shard's queues is, in per cent.
    pub queues_percent: u64,
    /// Bytes of background work per second in the window.
    pub background_bytes_per_s: u64,
}

/// What a step did to the budget.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Steered {
    /// Clients' requests were slow, or a queue was filling up: the budget was halved.
    Cut,
    /// Requests were slow over the window or in its newest part, but not in both: the budget stayed.
    Held,
    /// Requests were fast: the budget grew.
    Grown,
}

/// The budget for background work, and the latency baselines used to adjust it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Steering {
    budget: u64,
    foreground: Quiet,
    sync: Quiet,
}

/// The usual latency with almost no background work, in microseconds; `None` before the first such window.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
struct Quiet(Option<u64>);

impl Default for Steering {
    fn default() -> Steering {
        Steering { budget: BACKGROUND_BYTES_START, foreground: Quiet::default(), sync: Quiet::default() }
    }
}

impl Steering {
    /// Returns the budget for background work, in bytes per second.
    pub fn budget(&self) -> u64 {
        self.budget
    }

    /// Returns the p99 request latency above which the budget is halved, in microseconds.
    pub fn limit_us(&self) -> u64 {
        self.foreground.limit_us()
    }

    /// Returns the same limit for sync latency.
    pub fn sync_limit_us(&self) -> u64 {
        self.sync.limit_us()
    }

    /// Adjusts the budget to new measurements.
    pub fn step(&mut self, seen: &Figures) -> Steered {
        // At the smallest budget, background work hardly disturbs clients. If requests are slow even then, something
        // else slows them down, and background work must not stay at the smallest budget because of it.
        let is_quiet = seen.background_bytes_per_s <= BACKGROUND_BYTES_MIN;
        if is_quiet {
            self.foreground.learn(seen.window_us);
            self.sync.learn(seen.sync_window_us);
        }
        let slow = |limit: u64, us: u64| us > limit;
        let window = slow(self.limit_us(), seen.window_us) || slow(self.sync_limit_us(), seen.sync_window_us);
        let newest = slow(self.limit_us(), seen.newest_us) || slow(self.sync_limit_us(), seen.sync_newest_us);
        let crowded = seen.queues_percent >= CROWDED_PERCENT;
        if crowded || (window && newest) {
            self.budget = (self.budget / 2).max(BACKGROUND_BYTES_MIN);
            Steered::Cut
        } else if window || newest {
            Steered::Held
        } else {
            self.budget = (self.budget + STEP_BYTES).min(BACKGROUND_BYTES_MAX);
            Steered::Grown
        }
    }
}

impl Quiet {
    /// Moves the baseline towards a latency measured with almost no background work: at once if it is lower, slowly if it is higher.
    fn learn(&mut self, us: u64) {
        if us == 0 {
            return;
        }
        self.0 = Some(match self.0 {
            Some(before) if us > before => before + (us - before).div_ceil(LEARN_SLOWNESS),
            _ => us,
        });
    }

    fn limit_us(&self) -> u64 {
        self.0.map_or(LIMIT_US_UNKNOWN, |quiet| (2 * quiet).max(LIMIT_US_MIN))
    }
}

/// The limit until there is a baseline: the paper's example.
const LIMIT_US_UNKNOWN: u64 = 50_000;
/// The lowest limit. Clients do not notice shorter times, however fast the node usually is.
const LIMIT_US_MIN: u64 = 5_000;
const STEP_BYTES: u64 = 2 << 20;
const CROWDED_PERCENT: u64 = 25;
const LEARN_SLOWNESS: u64 = 8;

#[cfg(test)]
mod tests {
    use super::*;

    fn calm() -> Figures {
        Figures {
            window_us: 2_000,
            newest_us: 2_000,
            sync_window_us: 1_000,
            sync_newest_us: 1_000,
            ..Figures::default()
        }
    }

    fn slow() -> Figures {
        let busy = BACKGROUND_BYTES_START;
        Figures { window_us: 80_000, newest_us: 80_000, background_bytes_per_s: busy, ..calm() }
    }

    #[test]
    fn a_slow_foreground_halves_the_budget_down_to_the_floor_and_no_further() {
        let mut steering = Steering::default();
        assert_eq!(steering.step(&slow()), Steered::Cut);
        assert_eq!(steering.budget(), BACKGROUND_BYTES_START / 2);
        for _ in 0..100 {
            steering.step(&slow());
        }
        assert_eq!(steering.budget(), BACKGROUND_BYTES_MIN);
    }

    #[test]
    fn calm_lets_it_grow_step_by_step_up_to_the_ceiling() {
        let mut steering = Steering::default();
        assert_eq!(steering.step(&calm()), Steered::Grown);
        assert_eq!(steering.budget(), BACKGROUND_BYTES_START + STEP_BYTES);
        for _ in 0..10_000 {
            steering.step(&calm());
        }
        assert_eq!(steering.budget(), BACKGROUND_BYTES_MAX);
    }

    #[test]
    fn a_foreground_that_is_recovering_is_left_in_peace() {
        let mut steering = Steering::default();
        assert_eq!(steering.step(&Figures { newest_us: 1_000, ..slow() }), Steered::Held);
        assert_eq!(steering.budget(), BACKGROUND_BYTES_START);
    }

    #[test]
    fn slow_syncs_and_full_queues_cut_it_too() {
        let busy = Figures { background_bytes_per_s: BACKGROUND_BYTES_START, ..calm() };
        let sync = Figures { sync_window_us: 90_000, sync_newest_us: 90_000, ..busy };
        assert_eq!(Steering::default().step(&sync), Steered::Cut);
        assert_eq!(
            Steering::default().step(&Figures { queues_percent: CROWDED_PERCENT, ..busy }),
            Steered::Cut
        );
    }

    #[test]
    fn the_limit_is_twice_what_it_is_in_quiet() {
        let mut steering = Steering::default();
        assert_eq!(steering.limit_us(), LIMIT_US_UNKNOWN);
        steering.step(&Figures { window_us: 10_000, ..Figures::default() });
        assert_eq!(steering.limit_us(), 20_000);
        steering.step(&Figures { window_us: 100, ..Figures::default() });
        assert_eq!(steering.limit_us(), LIMIT_US_MIN, "below that nobody is disturbed");
    }

    #[test]
    fn what_is_slow_by_itself_does_not_hold_background_work_at_the_floor_for_ever() {
        let mut steering = Steering::default();
        steering.step(&calm());
        let heavy = |steering: &Steering| Figures { background_bytes_per_s: steering.budget(), ..slow() };
        let mut steps = 0;
        while steering.budget() <= BACKGROUND_BYTES_START {
            steering.step(&heavy(&steering));
            steps += 1;
            assert!(steps < 200, "the budget stays at {}", steering.budget());
        }
    }

    #[test]
    fn nothing_measured_is_calm() {
        assert_eq!(Steering::default().step(&Figures::default()), Steered::Grown);
    }
}

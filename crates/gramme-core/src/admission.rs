//! Adjusts the budget for background work, in bytes per second, to client latency (section 6.5 of the Dynamo paper). The caller does the
//! measuring.
//!
//! Every few seconds the caller passes new measurements, and [`BudgetController::step`] compares them with a baseline taken while there was
//! almost no background work. If requests were too slow both over the whole measurement window and in its newest part, the budget is
//! halved. If they were fast in both, it grows by a fixed step. So background work backs off at once and recovers slowly (AIMD). Fast requests
//! prove nothing about a budget that is not in use, so that one falls back to its initial value, like TCP's congestion window (RFC 7661).
//!
//! Invariant: the budget stays within [`BACKGROUND_BYTES_MIN`]`..=`[`BACKGROUND_BYTES_MAX`]. Repairs never
//! stop: a busy cluster would otherwise never be repaired.

use crate::limits::{BACKGROUND_BYTES_MAX, BACKGROUND_BYTES_MIN, BACKGROUND_BYTES_START};

/// The caller's latest measurements. Times are in microseconds, and 0 if there was nothing to measure.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Measurements {
    /// The p99 latency of client requests over the whole window.
    pub window_us: u64,
    /// The p99 latency of client requests in the newest part of the window.
    pub newest_us: u64,
    /// The p99 time that writes waited for a sync, over the whole window.
    pub sync_window_us: u64,
    /// The p99 time that writes waited for a sync, in the newest part of the window.
    pub sync_newest_us: u64,
    /// How full the fullest of the shard's queues is, in per cent.
    pub queues_percent: u64,
    /// Bytes of background work per second in the window.
    pub background_bytes_per_s: u64,
    /// The same in the newest part of the window.
    pub newest_background_bytes_per_s: u64,
    /// How many writes the shard has missed, and has yet to fetch.
    pub backlog: u64,
}

/// What a step did to the budget.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Adjustment {
    /// Clients' requests were slow, or a queue was filling up: the budget was halved.
    Halved,
    /// Requests were slow over the window or in its newest part, but not in both: the budget stayed.
    Unchanged,
    /// Requests were fast: the budget grew.
    Grown,
    /// Background work used less than half of the budget, which was halved, but not below its initial value.
    Unused,
}

/// The budget for background work, and the latency baselines used to adjust it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct BudgetController {
    budget: u64,
    foreground: Baseline,
    sync: Baseline,
}

/// The usual latency with almost no background work, in microseconds; `None` before the first such window.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
struct Baseline(Option<u64>);

impl Default for BudgetController {
    fn default() -> BudgetController {
        BudgetController {
            budget: BACKGROUND_BYTES_START,
            foreground: Baseline::default(),
            sync: Baseline::default(),
        }
    }
}

impl BudgetController {
    /// Returns the budget for background work, in bytes per second.
    pub fn budget(&self) -> u64 {
        self.budget
    }

    /// Returns the p99 request latency above which the budget is halved, in microseconds.
    pub fn limit_us(&self) -> u64 {
        self.foreground.limit_us()
    }

    /// Returns the p99 sync latency above which the budget is halved, in microseconds.
    pub fn sync_limit_us(&self) -> u64 {
        self.sync.limit_us()
    }

    /// Adjusts the budget to new measurements.
    pub fn step(&mut self, measured: &Measurements) -> Adjustment {
        let adjustment = self.follow_latency(measured);
        // Until the shard has caught up, its keys have a copy too few. That matters more than latency, but not more than an overload.
        if measured.queues_percent < CROWDED_PERCENT {
            self.budget = self
                .budget
                .max(measured.backlog.saturating_mul(BYTES_PER_MISSED_WRITE).min(CATCH_UP_BYTES_MAX));
        }
        adjustment
    }

    fn follow_latency(&mut self, measured: &Measurements) -> Adjustment {
        // At the minimum budget, background work hardly disturbs clients. If requests are slow even then, the cause is elsewhere. The
        // baseline then rises, so that background work is not stuck at the minimum.
        let is_quiet = measured.background_bytes_per_s <= BACKGROUND_BYTES_MIN;
        if is_quiet {
            self.foreground.learn(measured.window_us);
            self.sync.learn(measured.sync_window_us);
        }
        let slow = |limit: u64, us: u64| us > limit;
        let window =
            slow(self.limit_us(), measured.window_us) || slow(self.sync_limit_us(), measured.sync_window_us);
        let newest =
            slow(self.limit_us(), measured.newest_us) || slow(self.sync_limit_us(), measured.sync_newest_us);
        let crowded = measured.queues_percent >= CROWDED_PERCENT;
        if crowded || (window && newest) {
            self.budget = (self.budget / 2).max(BACKGROUND_BYTES_MIN);
            Adjustment::Halved
        } else if self.budget >= BACKGROUND_BYTES_START
            && measured.newest_background_bytes_per_s < self.budget / 2
        {
            self.budget = (self.budget / 2).max(BACKGROUND_BYTES_START);
            Adjustment::Unused
        } else if window || newest {
            Adjustment::Unchanged
        } else {
            self.budget = (self.budget + STEP_BYTES).min(BACKGROUND_BYTES_MAX);
            Adjustment::Grown
        }
    }
}

impl Baseline {
    /// Moves the baseline towards a latency measured with almost no background work: at once if it is lower, slowly if it is higher.
    fn learn(&mut self, us: u64) {
        if us == 0 {
            return;
        }
        self.0 = Some(match self.0 {
            Some(before) if us > before => before + (us - before).div_ceil(BASELINE_SMOOTHING),
            _ => us,
        });
    }

    fn limit_us(&self) -> u64 {
        self.0.map_or(LIMIT_US_UNKNOWN, |baseline| (2 * baseline).max(LIMIT_US_MIN))
    }
}

/// The latency limit until there is a baseline. The value is the example in the Dynamo paper.
const LIMIT_US_UNKNOWN: u64 = 50_000;
/// The lowest latency limit, however fast the node usually is. Clients do not notice shorter delays.
const LIMIT_US_MIN: u64 = 5_000;
const STEP_BYTES: u64 = 2 << 20;
/// The least budget for each write of a backlog, which fetches the last ones within seconds.
const BYTES_PER_MISSED_WRITE: u64 = 512;
/// The most to which a backlog raises the budget: about a quarter of a shard's time.
const CATCH_UP_BYTES_MAX: u64 = 24 << 20;
const CROWDED_PERCENT: u64 = 25;
const BASELINE_SMOOTHING: u64 = 8;

#[cfg(test)]
mod tests {
    use super::*;

    fn calm() -> Measurements {
        Measurements {
            window_us: 2_000,
            newest_us: 2_000,
            sync_window_us: 1_000,
            sync_newest_us: 1_000,
            newest_background_bytes_per_s: BACKGROUND_BYTES_MAX,
            ..Measurements::default()
        }
    }

    fn slow() -> Measurements {
        let busy = BACKGROUND_BYTES_START;
        Measurements { window_us: 80_000, newest_us: 80_000, background_bytes_per_s: busy, ..calm() }
    }

    #[test]
    fn a_slow_foreground_halves_the_budget_down_to_the_floor_and_no_further() {
        let mut controller = BudgetController::default();
        assert_eq!(controller.step(&slow()), Adjustment::Halved);
        assert_eq!(controller.budget(), BACKGROUND_BYTES_START / 2);
        for _ in 0..100 {
            controller.step(&slow());
        }
        assert_eq!(controller.budget(), BACKGROUND_BYTES_MIN);
    }

    #[test]
    fn calm_lets_it_grow_step_by_step_up_to_the_ceiling() {
        let mut controller = BudgetController::default();
        assert_eq!(controller.step(&calm()), Adjustment::Grown);
        assert_eq!(controller.budget(), BACKGROUND_BYTES_START + STEP_BYTES);
        for _ in 0..10_000 {
            controller.step(&calm());
        }
        assert_eq!(controller.budget(), BACKGROUND_BYTES_MAX);
    }

    #[test]
    fn a_foreground_that_is_recovering_is_left_in_peace() {
        let mut controller = BudgetController::default();
        assert_eq!(controller.step(&Measurements { newest_us: 1_000, ..slow() }), Adjustment::Unchanged);
        assert_eq!(controller.budget(), BACKGROUND_BYTES_START);
    }

    #[test]
    fn slow_syncs_and_full_queues_cut_it_too() {
        let busy = Measurements { background_bytes_per_s: BACKGROUND_BYTES_START, ..calm() };
        let sync = Measurements { sync_window_us: 90_000, sync_newest_us: 90_000, ..busy };
        assert_eq!(BudgetController::default().step(&sync), Adjustment::Halved);
        assert_eq!(
            BudgetController::default().step(&Measurements { queues_percent: CROWDED_PERCENT, ..busy }),
            Adjustment::Halved
        );
    }

    #[test]
    fn the_limit_is_twice_what_it_is_in_quiet() {
        let mut controller = BudgetController::default();
        assert_eq!(controller.limit_us(), LIMIT_US_UNKNOWN);
        controller.step(&Measurements { window_us: 10_000, ..Measurements::default() });
        assert_eq!(controller.limit_us(), 20_000);
        controller.step(&Measurements { window_us: 100, ..Measurements::default() });
        assert_eq!(controller.limit_us(), LIMIT_US_MIN, "below that nobody is disturbed");
    }

    #[test]
    fn what_is_slow_by_itself_does_not_hold_background_work_at_the_floor_for_ever() {
        let mut controller = BudgetController::default();
        controller.step(&calm());
        let heavy = |controller: &BudgetController| Measurements {
            background_bytes_per_s: controller.budget(),
            ..slow()
        };
        let mut steps = 0;
        while controller.budget() <= BACKGROUND_BYTES_START {
            controller.step(&heavy(&controller));
            steps += 1;
            assert!(steps < 200, "the budget stays at {}", controller.budget());
        }
    }

    #[test]
    fn nothing_measured_is_calm() {
        let mut controller = BudgetController::default();
        controller.step(&slow());
        assert_eq!(controller.step(&Measurements::default()), Adjustment::Grown);
    }

    /// After ten quiet minutes, a join used to start at the largest budget, and needed half a minute to back off.
    #[test]
    fn a_budget_that_is_not_in_use_falls_back_to_its_initial_value() {
        let mut controller = BudgetController::default();
        (0..1000).for_each(|_| _ = controller.step(&calm()));
        let unused = Measurements { newest_background_bytes_per_s: 0, ..calm() };
        (0..4).for_each(|_| _ = controller.step(&unused));
        assert_eq!(controller.budget(), BACKGROUND_BYTES_START);
        assert_eq!(controller.step(&unused), Adjustment::Unused);
        assert_eq!(controller.budget(), BACKGROUND_BYTES_START);
    }

    /// A node once needed nine minutes for 700,000 writes, since its clients kept the budget at the minimum.
    #[test]
    fn a_backlog_keeps_the_budget_up_unless_the_shard_is_overloaded() {
        let budget = |backlog, queues_percent| {
            let mut controller = BudgetController::default();
            (0..10).for_each(|_| _ = controller.step(&Measurements { backlog, queues_percent, ..slow() }));
            controller.budget()
        };
        assert_eq!([budget(1_000_000, 0), budget(10_000, 0)], [CATCH_UP_BYTES_MAX, 5_120_000]);
        assert_eq!([budget(100, 0), budget(1_000_000, CROWDED_PERCENT)], [BACKGROUND_BYTES_MIN; 2]);
    }
}

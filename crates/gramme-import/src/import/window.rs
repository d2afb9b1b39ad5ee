//! Adapts the number of rows in flight to what the cluster can serve in time.

use super::store::RowOutcome;

pub(super) struct Window {
    rows: usize,
    rows_max: usize,
}

impl Window {
    pub(super) fn new(rows_max: usize) -> Window {
        Window { rows: rows_max, rows_max }
    }

    /// How many rows may be in flight. While rows only fail, it widens again, so that an unreachable cluster ends the import soon.
    pub(super) fn rows(&self, failed_in_a_row: u64) -> usize {
        (self.rows + ROWS_PER_FAILURE * failed_in_a_row as usize).min(self.rows_max)
    }

    pub(super) fn adapt(&mut self, outcome: &RowOutcome) {
        self.rows = match outcome {
            RowOutcome::Stored { retried: true } => (self.rows / 2).max(self.rows_max.div_ceil(16)),
            RowOutcome::Stored { retried: false } => (self.rows + 1).min(self.rows_max),
            RowOutcome::Expired => self.rows,
        };
    }
}

const ROWS_PER_FAILURE: usize = 4;

#[cfg(test)]
mod tests {
    use super::*;

    /// An import used to keep a slow cluster so busy that rows ran out of retries.
    #[test]
    fn retries_narrow_the_window_and_prompt_replies_widen_it() {
        let mut window = Window::new(64);
        let sizes = [true, true, true, true, true, false, false].map(|retried| {
            window.adapt(&RowOutcome::Stored { retried });
            window.rows(0)
        });
        assert_eq!(sizes, [32, 16, 8, 4, 4, 5, 6]);
        assert_eq!([1, 6, 30].map(|failures| window.rows(failures)), [10, 30, 64]);
    }
}

//! The schedule of an open loop.

use std::f64::consts::TAU;
use std::time::Duration;

/// How many operations are due each second.
#[derive(Clone, Copy, Debug)]
pub struct Pace {
    /// Operations per second; the peak rate if the load varies.
    pub rate: f64,
    /// The number of simulated day-night cycles during the run. With 0, the load is constant.
    pub days: u32,
}

/// The load at night, as a fraction of the peak.
const NIGHT: f64 = 0.2;

impl Pace {
    /// Returns when the next operation is due after one that was due at `due`, both in seconds since the run began.
    pub(crate) fn next(self, due: f64, run: Duration) -> f64 {
        let time = due / run.as_secs_f64() * f64::from(self.days);
        let day = (1.0 - (time * TAU).cos()) / 2.0;
        let part = if self.days == 0 { 1.0 } else { NIGHT + (1.0 - NIGHT) * day };
        due + 1.0 / (self.rate * part)
    }

    /// Returns the total number of operations that are due in a run.
    pub(crate) fn total(self, run: Duration) -> u64 {
        let mean = if self.days == 0 { 1.0 } else { (1.0 + NIGHT) / 2.0 };
        (self.rate * mean * run.as_secs_f64()) as u64
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// How many operations are due in each second.
    fn seconds(pace: Pace, run: Duration) -> Vec<u64> {
        let mut seconds = vec![0; run.as_secs() as usize];
        let mut due = 0.0;
        while due < run.as_secs_f64() {
            seconds[due as usize] += 1;
            due = pace.next(due, run);
        }
        seconds
    }

    #[test]
    fn a_load_stays_the_same_or_rises_and_falls_with_the_days() {
        let run = Duration::from_secs(20);
        assert_eq!(seconds(Pace { rate: 256.0, days: 0 }, run), [256; 20]);
        let pace = Pace { rate: 1000.0, days: 2 };
        let load = seconds(pace, run);
        assert!((200..230).contains(&load[0]) && (200..230).contains(&load[10]), "two nights: {load:?}");
        assert!(load[4] > 950 && load[15] > 950, "two noons: {load:?}");
        assert!(load.iter().sum::<u64>().abs_diff(pace.total(run)) < 10);
    }
}

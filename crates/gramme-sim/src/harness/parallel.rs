//! Shares work between threads, until it is done or a deadline has passed.

use clap::Args;
use std::ops::Range;
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

/// The options of the commands that can search until a deadline.
#[derive(Args, Clone, Copy, Debug)]
pub struct Effort {
    /// Start no further seeds after this many seconds, except those that a verdict needs
    #[arg(long)]
    pub seconds: Option<u64>,
    /// How many threads to use
    #[arg(long, default_value_t = 2)]
    pub threads: usize,
}

impl Effort {
    /// Returns how many seeds to run at most: the given number, or else as many as the time allows, or else the default.
    pub fn count(&self, given: Option<u64>, default: u64) -> u64 {
        given.unwrap_or(if self.seconds.is_some() { u64::MAX } else { default })
    }

    /// Starts the clock. Returns a function that tells whether the time is up.
    pub fn deadline(&self) -> impl Fn() -> bool + Sync + use<> {
        #[allow(clippy::disallowed_methods, reason = "a deadline is real time, outside every world")]
        let began = Instant::now();
        let limit = self.seconds.map(Duration::from_secs);
        move || limit.is_some_and(|limit| began.elapsed() >= limit)
    }
}

/// Does all jobs on this many threads. A thread takes the next job only when it is free, and finishes each one that it takes. So an
/// iterator that ends at a deadline leaves no gaps.
pub fn for_each<Job>(jobs: impl Iterator<Item = Job> + Send, threads: usize, work: impl Fn(Job) + Sync) {
    let jobs = Mutex::new(jobs.fuse());
    let next = || lock(&jobs).next();
    std::thread::scope(|scope| {
        for _ in 0..threads.max(1) {
            scope.spawn(|| std::iter::from_fn(next).for_each(&work));
        }
    });
}

/// Ignores poisoning, since [`for_each`] passes on the panic of any thread.
pub fn lock<T>(shared: &Mutex<T>) -> MutexGuard<'_, T> {
    shared.lock().unwrap_or_else(PoisonError::into_inner)
}

/// Returns `count` seeds from `first` on, or as many as there are.
pub fn seeds(first: u64, count: u64) -> Range<u64> {
    first..first.saturating_add(count)
}

/// Names the seeds that have run. The campaign records the lines that begin with this text.
pub fn describe_seeds(first: u64, count: u64) -> String {
    match count {
        0 => "no seeds".to_string(),
        _ => format!("seeds {first} to {}", first + (count - 1)),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::sync::Barrier;

    #[test]
    fn jobs_run_at_the_same_time_and_once_each() {
        let (both, done) = (Barrier::new(2), Mutex::new(Vec::new()));
        for_each(0..6, 2, |job| {
            both.wait();
            lock(&done).push(job);
        });
        lock(&done).sort_unstable();
        assert_eq!(*lock(&done), [0, 1, 2, 3, 4, 5]);
    }

    #[test]
    fn a_deadline_replaces_the_default_count() {
        let timed = Effort { seconds: Some(0), threads: 1 };
        let counted = Effort { seconds: None, threads: 1 };
        assert_eq!((timed.count(None, 50), timed.count(Some(7), 50)), (u64::MAX, 7));
        assert_eq!(counted.count(None, 50), 50);
        assert!(timed.deadline()() && !counted.deadline()());
    }
}

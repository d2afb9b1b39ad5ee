//! Decides which seeds the batches of one command run.
//!
//! The batches take turns, one seed each, and the first turn is always completed. A deadline can leave a batch too small to be judged: one
//! vacuous run out of five breaks the limit of 5 %, and five runs can miss an event by chance. Such a batch gets more seeds, and then has
//! to meet the same rules as any other.

use crate::harness::batch::{Outcome, Seeds};
use crate::harness::parallel::{self, lock};
use crate::harness::run::Verdict;
use crate::scenarios;
use std::sync::Mutex;
use std::sync::atomic::{AtomicBool, Ordering};

/// The size of a scenario's batch, unless the user gives a number or a deadline. No batch grows beyond it to reach an event.
pub const USUAL_RUNS: u64 = 50;
/// A batch that a deadline has left with too many vacuous runs is completed to this size. Stopping as soon as their share is low enough
/// would favour passing.
pub const FAIR_RUNS: u64 = 100;

/// Runs one batch for each element of `must_cover`, which names the events that the batch has to reach. `run` gets the index of a batch and
/// a seed. After each run, `progress` gets that index and the batch's results so far, with failures in the order in which they were found.
///
/// Each batch has consecutive seeds from `seeds.first` on. Unless `stop` ends them, they do not depend on the number of threads.
pub fn run(
    must_cover: &[&[&'static str]],
    seeds: Seeds,
    run: impl Fn(usize, u64) -> Verdict + Sync,
    stop: impl Fn() -> bool + Sync,
    progress: impl Fn(usize, &Outcome) + Sync,
) -> Vec<Outcome> {
    let batches = || 0..must_cover.len();
    let outcomes: Vec<Mutex<Outcome>> = batches().map(|_| Mutex::default()).collect();
    let has_failed = AtomicBool::new(false);
    let is_done = || seeds.until_failure && has_failed.load(Ordering::Relaxed);
    let run_seed = |(batch, seed): (usize, u64)| {
        let verdict = run(batch, seed);
        has_failed.fetch_or(!verdict.violations.is_empty(), Ordering::Relaxed);
        let mut outcome = lock(&outcomes[batch]);
        outcome.add(seed, verdict);
        progress(batch, &outcome);
    };
    let further_seeds = |batch: usize, runs_max: u64| {
        let runs = lock(&outcomes[batch]).runs as usize;
        parallel::seeds(seeds.first, runs_max).skip(runs).map(move |seed| (batch, seed))
    };

    let count = if must_cover.is_empty() { 0 } else { seeds.count };
    let turns = parallel::seeds(seeds.first, count)
        .flat_map(|seed| batches().map(move |batch| (batch, seed)))
        .take_while(|&(_, seed)| seed == seeds.first || !(stop() || is_done()));
    parallel::for_each(turns, seeds.threads, run_seed);

    parallel::for_each(batches(), seeds.threads, |batch| {
        further_seeds(batch, seeds.count.clamp(scenarios::BATCH, USUAL_RUNS))
            .take_while(|_| !lock(&outcomes[batch]).unseen(must_cover[batch]).is_empty())
            .for_each(run_seed);
    });

    let completions = batches()
        .filter(|&batch| !is_done() && lock(&outcomes[batch]).is_vacuous())
        .flat_map(|batch| further_seeds(batch, seeds.count.min(FAIR_RUNS)));
    parallel::for_each(completions, seeds.threads, run_seed);

    let sorted = |outcome: &Mutex<Outcome>| {
        let mut outcome = std::mem::take(&mut *lock(outcome));
        outcome.failed.sort_by_key(|failed| failed.seed);
        outcome.vacuous.sort_by_key(|vacuous| vacuous.0);
        outcome
    };
    outcomes.iter().map(sorted).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::check::evidence::Violation;
    use crate::harness::batch::empty_verdict;
    use std::sync::Barrier;

    const UNLIMITED: Seeds = Seeds { first: 1000, count: u64::MAX, threads: 2, until_failure: false };
    const ONE: Seeds = Seeds { count: 1, ..UNLIMITED };

    /// Runs one batch whose deadline has passed.
    fn late(seeds: Seeds, events: &[&'static str], verdict: impl Fn(u64) -> Verdict + Sync) -> Outcome {
        run(&[events], seeds, |_, seed| verdict(seed), || true, |_, _| {}).remove(0)
    }

    fn vacuous_if(is_vacuous: bool) -> Verdict {
        Verdict { vacuous: is_vacuous.then(String::new), ..empty_verdict() }
    }

    #[test]
    fn each_batch_runs_once_after_the_deadline_and_on_all_threads() {
        let both = Barrier::new(2);
        let verdict = |_, _| {
            both.wait();
            empty_verdict()
        };
        let outcomes = run(&[&[][..]; 4], UNLIMITED, verdict, || true, |_, _| {});
        assert_eq!(Vec::from_iter(outcomes.iter().map(|outcome| outcome.runs)), [1; 4]);
    }

    #[test]
    fn batches_take_turns() {
        let ran = Mutex::new(Vec::new());
        let verdict = |batch, seed| {
            lock(&ran).push((batch, seed));
            empty_verdict()
        };
        run(&[&[], &[]], Seeds { threads: 1, ..UNLIMITED }, verdict, || lock(&ran).len() == 3, |_, _| {});
        assert_eq!(*lock(&ran), [(0, 1000), (1, 1000), (0, 1001)]);
    }

    #[test]
    fn a_batch_grows_until_it_has_reached_its_events() {
        let verdict =
            |seed| Verdict { counts: [("rare", u64::from(seed == 1006))].into(), ..empty_verdict() };
        assert_eq!(late(UNLIMITED, &["rare"], verdict).runs, 7);
        for (seeds, runs) in [(ONE, scenarios::BATCH), (UNLIMITED, USUAL_RUNS)] {
            let outcome = late(seeds, &["never"], verdict);
            assert_eq!((outcome.runs, outcome.unseen(&["never"])), (runs, vec!["never"]));
        }
    }

    #[test]
    fn a_small_vacuous_batch_is_completed_before_it_is_judged() {
        for (one_in, is_vacuous) in [(20, false), (19, true)] {
            let outcome = late(UNLIMITED, &[], |seed| vacuous_if((seed - 1000).is_multiple_of(one_in)));
            assert_eq!((outcome.runs, outcome.is_vacuous()), (FAIR_RUNS, is_vacuous));
        }
    }

    #[test]
    fn a_vacuous_batch_of_the_size_that_was_asked_for_fails() {
        let outcome = late(ONE, &[], |seed| vacuous_if(seed == 1000));
        assert_eq!((outcome.runs, outcome.is_vacuous()), (1, true));
    }

    #[test]
    fn a_search_can_end_at_its_first_failure() {
        let violations =
            |seed| Vec::from_iter((seed >= 1003).then(|| Violation::new("no loss", String::new())));
        let verdict = |_, seed| Verdict { violations: violations(seed), ..empty_verdict() };
        let outcomes = run(&[&[]], Seeds { until_failure: true, ..UNLIMITED }, verdict, || false, |_, _| {});
        assert_eq!(outcomes[0].failed[0].seed, 1003);
    }
}

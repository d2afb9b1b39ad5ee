//! Runs many seeds on several threads. Each run has its own world, and stays on one thread.

use crate::check::evidence::{Evidence, Violation};
use crate::harness::run::{Plan, Verdict};
use crate::harness::simulation::Facts;
use crate::harness::{coverage, turns};
use crate::scenarios::Scenario;
use crate::world::log::Trace;
use std::collections::BTreeMap;
use std::panic::{AssertUnwindSafe, catch_unwind};

#[derive(Clone, Copy, Debug)]
pub struct Seeds {
    pub first: u64,
    pub count: u64,
    pub threads: usize,
    /// Whether the batch stops at the first failure.
    pub until_failure: bool,
}

#[derive(Clone, Debug)]
pub struct Failed {
    pub seed: u64,
    /// The rules that the run broke.
    pub violations: Vec<Violation>,
}

#[derive(Clone, Debug, Default)]
pub struct Outcome {
    pub runs: u64,
    /// The seeds that broke a rule, in order.
    pub failed: Vec<Failed>,
    /// The seeds whose runs are vacuous, with the reason: too few operations succeeded, or too few faults took effect.
    pub vacuous: Vec<(u64, String)>,
    /// How often each event happened in all runs together.
    pub counts: BTreeMap<&'static str, u64>,
    /// How many operations the clients began, and how many of them succeeded.
    pub operations: (u64, u64),
    /// The highest number of polls, and the highest number of events, in any one run.
    pub most: (u64, u64),
    /// The longest time that a cluster took to converge by itself, in milliseconds.
    pub slowest_ms: u64,
}

impl Outcome {
    /// Returns the events that a batch of this size should have covered, but did not.
    pub fn missing(&self) -> Vec<&'static str> {
        coverage::missing(self.runs, &self.counts)
    }

    /// Returns those of the events that no run has reached.
    pub fn unseen(&self, events: &[&'static str]) -> Vec<&'static str> {
        events
            .iter()
            .copied()
            .filter(|event| self.counts.get(event).is_none_or(|&count| count == 0))
            .collect()
    }

    /// Whether more than one run in twenty is vacuous.
    pub fn is_vacuous(&self) -> bool {
        self.vacuous.len() as u64 * 20 > self.runs
    }

    pub fn is_good(&self) -> bool {
        self.failed.is_empty() && !self.is_vacuous() && self.missing().is_empty()
    }

    pub(super) fn add(&mut self, seed: u64, verdict: Verdict) {
        self.runs += 1;
        for (event, count) in verdict.counts {
            *self.counts.entry(event).or_default() += count;
        }
        self.operations.0 += verdict.operations.0 as u64;
        self.operations.1 += verdict.operations.1 as u64;
        self.most = (self.most.0.max(verdict.polls), self.most.1.max(verdict.events));
        self.slowest_ms = self.slowest_ms.max(verdict.converged_ms.unwrap_or_default());
        self.vacuous.extend(verdict.vacuous.map(|reason| (seed, reason)));
        if !verdict.violations.is_empty() {
            self.failed.push(Failed { seed, violations: verdict.violations });
        }
    }
}

/// How the runs of a batch are planned and checked.
#[derive(Clone, Copy)]
pub struct Kind<'a> {
    /// The function that makes the plan of a seed.
    pub plan: &'a (dyn Fn(u64) -> Plan + Sync),
    /// An additional checker for these runs.
    pub extra_check: fn(&Evidence, &Facts) -> Vec<Violation>,
}

/// Ordinary runs: the whole plan is generated from the seed, and there is no additional checker.
pub const RANDOM: Kind<'static> = Kind { plan: &Plan::from_seed, extra_check: |_, _| Vec::new() };

/// Runs seeds until all are done or `stop` returns true. After each run it calls `progress` with the results so far,
/// whose failures are in the order in which they were found.
pub fn run(seeds: Seeds, stop: impl Fn() -> bool + Sync, progress: impl Fn(&Outcome) + Sync) -> Outcome {
    run_kind(RANDOM, seeds, stop, progress)
}

/// Like [`run`], for any kind of runs.
pub fn run_kind(
    kind: Kind<'_>,
    seeds: Seeds,
    stop: impl Fn() -> bool + Sync,
    progress: impl Fn(&Outcome) + Sync,
) -> Outcome {
    let run = |_, seed| run_one_with(&(kind.plan)(seed), Trace::Off, kind.extra_check);
    turns::run(&[&[]], seeds, run, stop, |_, so_far| progress(so_far)).remove(0)
}

/// Like [`run`], with a batch for each scenario. `progress` also gets the index of the scenario.
pub fn run_scenarios(
    scenarios: &[Scenario],
    seeds: Seeds,
    stop: impl Fn() -> bool + Sync,
    progress: impl Fn(usize, &Outcome) + Sync,
) -> Vec<Outcome> {
    let must_cover: Vec<_> = scenarios.iter().map(|scenario| scenario.must_cover).collect();
    let run = |index: usize, seed| {
        let scenario = &scenarios[index];
        run_one_with(&scenario.plan(seed), Trace::Off, scenario.extra_check)
    };
    turns::run(&must_cover, seeds, run, stop, progress)
}

/// Runs one plan. A panic outside the simulated tasks is reported as a violation.
pub fn run_one(plan: &Plan, trace: Trace) -> Verdict {
    run_one_with(plan, trace, RANDOM.extra_check)
}

/// Like [`run_one`], with an additional checker.
pub fn run_one_with(
    plan: &Plan,
    trace: Trace,
    extra_check: fn(&Evidence, &Facts) -> Vec<Violation>,
) -> Verdict {
    quiet_panics();
    catch_unwind(AssertUnwindSafe(|| plan.run_with(trace, extra_check))).unwrap_or_else(|cause| {
        let text = cause
            .downcast_ref::<String>()
            .cloned()
            .or_else(|| cause.downcast_ref::<&str>().map(|text| (*text).to_string()))
            .unwrap_or_default();
        let violations = vec![Violation::new("panic", format!("outside of any task: {text}"))];
        Verdict { violations, ..empty_verdict() }
    })
}

/// Returns the verdict of a run in which nothing has happened.
pub(super) fn empty_verdict() -> Verdict {
    Verdict {
        violations: Vec::new(),
        vacuous: None,
        digest: 0,
        counts: BTreeMap::new(),
        operations: (0, 0),
        polls: 0,
        events: 0,
        converged_ms: None,
        lines: Vec::new(),
        story: Vec::new(),
    }
}

/// Stops panics of simulated code from being printed, because they are reported as violations.
fn quiet_panics() {
    static ONCE: std::sync::Once = std::sync::Once::new();
    ONCE.call_once(|| {
        let default_hook = std::panic::take_hook();
        std::panic::set_hook(Box::new(move |panic| {
            if !crate::world::armed::disarm() {
                default_hook(panic);
            } else if let Some(place) = panic.location() {
                PLACE.with(|at| *at.borrow_mut() = format!("{}:{}", place.file(), place.line()));
            }
        }));
    });
}

/// Returns where the last panic of simulated code happened on this thread.
pub(crate) fn panic_place() -> String {
    PLACE.with(|at| at.take())
}

thread_local! {
    static PLACE: std::cell::RefCell<String> = const { std::cell::RefCell::new(String::new()) };
}

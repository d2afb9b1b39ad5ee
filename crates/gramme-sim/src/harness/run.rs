//! One run, from a plan to a verdict. [`crate::harness::simulation`] describes its phases.

use crate::check;
use crate::check::evidence::{Evidence, Violation};
use crate::harness::simulation::{Facts, RIGHT_CLOCK_MS, Simulation};
use crate::workload::admin::AdminCommand;
use crate::workload::nemesis::{Fault, TimedFault};
use crate::workload::options::{RunOptions, SHORT_SCRUB_MS};
use crate::workload::{self, Step, nemesis};
use crate::world::World;
use crate::world::log::Trace;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};

/// Everything that determines a run.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Plan {
    /// The seed of all random streams but the scheduler's.
    pub seed: u64,
    /// The seed of the scheduler.
    pub schedule: u64,
    pub knobs: RunOptions,
    /// The faults, in order of time.
    pub faults: Vec<TimedFault>,
    pub clients: Vec<Vec<Step>>,
}

#[derive(Clone, Debug)]
pub struct Verdict {
    /// The broken rules; none for a good run.
    pub violations: Vec<Violation>,
    /// Why a run without violations is vacuous, if it is: too few operations succeeded, or too few faults took effect.
    pub vacuous: Option<String>,
    /// The hash of everything that happened.
    pub digest: u64,
    /// How often each event happened.
    pub counts: BTreeMap<&'static str, u64>,
    /// How many operations the clients began, and how many of them succeeded.
    pub operations: (usize, usize),
    /// How often tasks were polled.
    pub polls: u64,
    pub events: u64,
    /// How long the cluster took to converge by itself, in milliseconds.
    pub converged_ms: Option<u64>,
    /// The lines of the log, if they were kept.
    pub lines: Vec<String>,
    /// The clients' requests and responses in order, if a log was requested.
    pub story: Vec<String>,
}

impl Plan {
    pub fn from_seed(seed: u64) -> Plan {
        let mut options = RunOptions::draw(seed);
        options.draw_copies(seed);
        options.draw_timeout_factor(seed);
        let faults = nemesis::draw(seed, &options);
        let clients = workload::draw(seed, &options);
        Plan { seed, schedule: seed, knobs: options, faults, clients }
    }

    /// Returns the options that the nodes run with. Only a scrub and then an audit find a row that has vanished, which normally takes up
    /// to a week. If the plan has that fault, both come soon enough for the run to require the repair.
    pub(crate) fn cluster_options(&self) -> RunOptions {
        let mut options = self.knobs.clone();
        if self.faults.iter().any(|timed| matches!(timed.fault, Fault::SilentLoss { .. })) {
            options.scrub_ms = options.scrub_ms.min(SHORT_SCRUB_MS);
            options.audit_ms = options.audit_ms.min(SHORT_SCRUB_MS);
        }
        options
    }

    /// Whether at most one host ever had a wrong clock, and there are enough other hosts to outvote it.
    pub(crate) fn has_one_wrong_clock(&self) -> bool {
        let wrong_at_first = |host: &usize| {
            self.knobs.wall_offset_ms.get(*host).is_some_and(|ms| ms.unsigned_abs() > RIGHT_CLOCK_MS)
        };
        let mut wrong: BTreeSet<usize> = (0..self.knobs.machines()).filter(wrong_at_first).collect();
        wrong.extend(self.disturbed_clocks());
        wrong.len() <= 1 && self.knobs.hosts / self.knobs.region_count() > 2
    }

    /// Whether no fault makes a clock jump, stop or change its pace.
    pub(crate) fn has_steady_clocks(&self) -> bool {
        self.disturbed_clocks().next().is_none()
    }

    fn disturbed_clocks(&self) -> impl Iterator<Item = usize> {
        self.faults.iter().filter_map(|timed| match timed.fault {
            Fault::ClockJump { host, .. } | Fault::Pause { host } | Fault::Slew { host, .. } => Some(host),
            _ => None,
        })
    }

    /// Finds false alarms: a node reports that it has lost data although no disk failed, or that a home has silently lost data although
    /// none did.
    fn false_alarms(&self, world: &World) -> Vec<Violation> {
        let forgets = |timed: &TimedFault| {
            matches!(
                timed.fault,
                Fault::SyncError { .. }
                    | Fault::ReadOnly { .. }
                    | Fault::Rot { .. }
                    | Fault::SilentLoss { .. }
                    | Fault::Lies { .. }
                    | Fault::Wipe { .. }
                    | Fault::Restore { .. }
            )
        };
        let loses = |timed: &TimedFault| matches!(timed.fault, Fault::SilentLoss { .. } | Fault::Lies { .. });
        let log = world.log.borrow();
        let was_raised = |alarm: &str| log.counts().contains_key(alarm);
        let mut violations = Vec::new();
        let mut report = |text: &str| violations.push(Violation::new("false alarm", text.to_string()));
        let forgets_writes =
            self.knobs.redis.as_ref().and_then(|redis| redis.strict?.forgets_until_ms).is_some();
        if was_raised("strict_diverged") && !forgets_writes && !self.faults.iter().any(loses) {
            report(
                "a replica of the strict bucket has diverged, although no majority has forgotten anything",
            );
        }
        if was_raised("tripwire") && !self.faults.iter().any(forgets) {
            report("a node reported that it had lost data, but it had not");
        }
        let damages = |timed: &TimedFault| matches!(timed.fault, Fault::Rot { .. }) || loses(timed);
        if was_raised("row_damaged") && !self.faults.iter().any(damages) {
            report("a node reported a damaged row, but there was none");
        }
        // If several clocks are wrong, the cluster's time may jump back. A value is then alive again at one home, while
        // another has removed it as expired.
        let is_expiry = self.knobs.buries() && !self.has_one_wrong_clock();
        if (was_raised("audit_conflict") || was_raised("conflict"))
            && !self.faults.iter().any(loses)
            && !is_expiry
        {
            report("a node reported silent data loss at a home, but there was none");
        }
        let parks = |timed: &TimedFault| {
            matches!(timed.fault, Fault::Order { order: AdminCommand::ParkRegion { .. }, .. })
        };
        // A region that is linked later may receive a tombstone that the other has already begun to remove.
        if was_raised("region_delete_applied")
            && self.knobs.regions.as_ref().is_some_and(|regions| regions.are_linked)
            && !self.faults.iter().any(|timed| parks(timed) || forgets(timed))
        {
            report("a region had forgotten a delete that a linked region had not seen");
        }
        violations
    }

    pub fn run(&self, trace: Trace) -> Verdict {
        self.run_with(trace, |_, _| Vec::new())
    }

    /// Runs the plan with an additional checker.
    pub fn run_with(
        &self,
        trace: Trace,
        extra_check: impl Fn(&Evidence, &Facts) -> Vec<Violation>,
    ) -> Verdict {
        let options = &self.knobs;
        let is_traced = trace != Trace::Off;
        let world = options.new_world(self.seed, self.schedule, trace);
        let simulation = Simulation::new(world.clone(), self);
        let ended = simulation.run();
        let mut violations: Vec<Violation> = world
            .fatal_error()
            .into_iter()
            .map(|trouble| Violation::new(trouble.rule, trouble.text))
            .collect();
        if let Some((evidence, facts)) = &ended
            && violations.is_empty()
        {
            violations = facts.region_violations.clone().unwrap_or_else(|| check::all(evidence));
            violations.extend(needless_repairs(facts));
            violations.extend(facts.wrong_trees.iter().map(|text| Violation::new("trees", text.clone())));
            violations.extend(facts.wrong_sizes.iter().map(|text| Violation::new("sizes", text.clone())));
            violations.extend(facts.wrong_mirrors.iter().map(|text| Violation::new("feed", text.clone())));
            violations.extend(extra_check(evidence, facts));
        }
        violations.extend(self.false_alarms(&world));
        let (polls, events) = (world.polls(), world.events());
        let ring = if options.spares > 0 { POLLS_MAX } else { 0 };
        // With regions, tombstones take a minute to go, and some runs wait for an audit.
        let ring = ring + options.regions.map_or(0, |_| 4 * POLLS_MAX);
        let redis = options.redis.as_ref().map_or(0, |redis| redis.requests_max() * PER_REDIS_REQUEST_MAX);
        let cache = options.cache.as_ref().map_or(0, |cache| (cache.clients * cache.requests) as u64);
        let is_strict = options.redis.as_ref().is_some_and(|redis| redis.strict.is_some());
        let heartbeats = if is_strict { world.now() / 1_000_000_000 * PER_STRICT_SECOND_MAX } else { 0 };
        let redis = redis + cache * PER_REDIS_REQUEST_MAX + heartbeats;
        let edits =
            ended.as_ref().map_or(0, |(evidence, _)| evidence.history.fields.len() as u64) * PER_EDIT_MAX;
        let steps = self.clients.iter().map(Vec::len).sum::<usize>().saturating_sub(ORDINARY_STEPS) as u64;
        let edits = edits + steps * PER_STEP_MAX;
        let scrubs =
            world.now() / 1_000_000 / options.scrub_ms * (options.partitions * options.machines()) as u64;
        // A run with Redis clients waits for its last frame.
        let history = ended.as_ref().and_then(|(evidence, _)| evidence.history.redis.as_ref());
        let length_ms =
            options.length_ms.max(history.map_or(0, |redis| redis.truth.last_outage_end() / 1_000));
        let longer = (options.linger_ms + length_ms) / 1_000 * PER_SECOND_MAX + ring + redis + edits;
        let longer = longer + scrubs * PER_SCRUB_MAX;
        // Idle traffic grows with the number of pairs of nodes, and the limits are set for nine nodes and three copies.
        let size = options.machines().pow(2).div_ceil(81).max(options.n.pow(2).div_ceil(9)) as u64;
        let (polls_max, events_max) = ((POLLS_MAX + longer) * size, (EVENTS_MAX + longer) * size);
        if polls > polls_max || events > events_max {
            let text = format!(
                "{polls} polls and {events} events: at most {polls_max} and {events_max} are allowed"
            );
            violations.push(Violation::new("effort", text));
        }
        let history = ended.as_ref().map(|(evidence, _)| &evidence.history);
        let operations = history.map(|history| history.ratio()).unwrap_or_default();
        let story = history.filter(|_| is_traced).map(|history| history.story()).unwrap_or_default();
        let converged_ms = ended.as_ref().and_then(|(_, facts)| facts.converged_ms);
        for (event, count) in ended.iter().flat_map(|(evidence, _)| evidence.excuses.take_events()) {
            world.log.borrow_mut().count_many(event, count);
        }
        world.count_fault_effects();
        drop(simulation);
        world.end();
        let log = world.log.borrow();
        Verdict {
            vacuous: violations
                .is_empty()
                .then(|| vacuity(self, operations).or_else(|| ineffective_faults(self, log.counts())))
                .flatten(),
            violations,
            digest: log.digest(),
            counts: log.counts().clone(),
            operations,
            polls,
            events,
            converged_ms,
            lines: log.kept().to_vec(),
            story,
        }
    }
}

/// Returns a violation if a read of homes that agree caused a repair.
fn needless_repairs(facts: &Facts) -> Option<Violation> {
    let repairs = facts.needless_repairs;
    let text = || format!("reads of keys on which all homes agreed caused {repairs} repairs");
    (repairs > 0).then(|| Violation::new("quiet reads", text()))
}

/// Returns why a run is vacuous, if too few operations succeeded. Normally 60 % must succeed. The threshold is 35 % if the plan has more
/// than [`HEAVY_FAULTS`] faults, or if N < 3, where one missing home fails every operation that needs a quorum of homes.
fn vacuity(plan: &Plan, (all, answered): (usize, usize)) -> Option<String> {
    let is_heavy = plan.faults.len() > HEAVY_FAULTS || plan.knobs.n < 3;
    let min_percent = if is_heavy { 35 } else { 60 };
    (answered * 100 < all * min_percent)
        .then(|| format!("only {answered} of {all} operations were answered as asked"))
}

/// Returns why a run is vacuous, if its faults hardly took effect. At least half of the kinds of faults in its plan must have changed
/// something.
fn ineffective_faults(plan: &Plan, counts: &BTreeMap<&'static str, u64>) -> Option<String> {
    let kinds: BTreeSet<&str> = plan.faults.iter().filter_map(|timed| timed.fault.kind()).collect();
    let idle: Vec<&str> = kinds.iter().copied().filter(|kind| !counts.contains_key(kind)).collect();
    (idle.len() * 2 > kinds.len() || kinds.is_empty() && plan.knobs.redis.is_none())
        .then(|| format!("of {} kinds of faults, these had no effect: {}", kinds.len(), idle.join(", ")))
}

/// The maximum number of polls in one run. It is five times what an ordinary run needs, because some clusters converge only with the next
/// audit, after five idle minutes.
pub const POLLS_MAX: u64 = 250_000;
/// The maximum number of events in one run; see [`POLLS_MAX`].
pub const EVENTS_MAX: u64 = 150_000;
/// How many more polls and events are allowed for each second that the run is meant to last.
pub const PER_SECOND_MAX: u64 = 1_000;
/// How many more polls and events are allowed for each request of a Redis client.
const PER_REDIS_REQUEST_MAX: u64 = 300;
/// The same for each second that a run with a strict bucket has lasted. Its leader sends 20 heartbeats a second to each follower.
const PER_STRICT_SECOND_MAX: u64 = 2_000;
/// The same for each change of the hash, whose clients work for the whole run.
const PER_EDIT_MAX: u64 = 100;
/// The same for each step of the other clients, beyond the steps of an ordinary run.
const PER_STEP_MAX: u64 = 25;
/// The same for each time that a node scrubs a partition.
const PER_SCRUB_MAX: u64 = 20;
const ORDINARY_STEPS: usize = 4_000;
/// In plans with more faults than this, fewer operations have to succeed.
const HEAVY_FAULTS: usize = 12;

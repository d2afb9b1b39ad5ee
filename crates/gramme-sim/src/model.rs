//! A random walk that tests the versioning rules with the production functions. It has three homes, one fallback, and two keys of one
//! partition. Its steps are:
//!
//! - puts, deletes, stale contexts and retries;
//! - late, duplicated and lost messages;
//! - crashes that lose unsynced writes, a lost disk, an old backup, and a home that leaves its partition and takes it back;
//! - pull sessions, and the handoff and removal of a hint store;
//! - reports of durable writes, reclaim, strip, and the closing of dead incarnations.
//!
//! The simulator runs whole nodes, but the walk runs only the records, clocks, seen clocks and contexts of [`gramme_core`]. That allows ten
//! thousand runs a second, which matters because bugs in the versioning rules show only in rare orders of a few events. Besides the
//! records, it keeps the full causal past of each event. At the end, every acknowledged write must be stored, or be in the causal past of a
//! stored write.
//!
//! The walk has no time, sockets or disks: each step applies a rule or a fault.

mod caches;
mod check;
mod cli;
mod counts;
mod ending;
mod regions;
mod sets;
mod step;
mod streams;
mod world;

pub use cli::{WalkArguments, run_cli};
pub use regions::cases::returning_region_drops_overwritten_value;

use std::collections::BTreeMap;
use std::fmt;
use std::ops::AddAssign;

/// The options of a walk, besides its seed and its length.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Options {
    /// Whether one home may lose a key without noticing it. The walk then ends with a full comparison of the homes.
    pub silent_loss: bool,
    /// Whether the walk is *calm*: no node crashes and no disk fails, so that homes remove far more tombstones while writes are in flight.
    pub calm: bool,
    /// Whether clients add to counters instead of writing values.
    pub counts: bool,
    /// Whether clients change sets, instead of writing values.
    pub sets: bool,
    /// Whether the walk is the one over several regions, which has none of the other options.
    pub regions: bool,
    /// Whether the walk is the one over caches, which has none of the other options either.
    pub caches: bool,
}

/// How often each event happened. A walk in which nothing happened proves nothing.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Tally {
    pub runs: u64,
    /// The number of writes by clients, including deletes.
    pub writes: u64,
    pub deletes: u64,
    pub additions: u64,
    /// The number of acknowledged writes: they were durable at a coordinator and at one more node.
    pub acked: u64,
    /// The number of retried writes.
    pub retries: u64,
    /// The number of writes that used the context from an earlier put's response.
    pub chained: u64,
    /// The number of crashes and restarts.
    pub restarts: u64,
    /// The number of lost disks, restored backups, and partitions that a home left and took back.
    pub disk_faults: u64,
    /// The number of keys that a home lost without noticing it.
    pub silent_losses: u64,
    /// How often a node took a new incarnation because of the tripwire.
    pub trips: u64,
    /// The number of hint stores that were destroyed after their handoff.
    pub handoffs: u64,
    /// The number of pull sessions that ended successfully.
    pub pulls: u64,
    /// The number of tombstones that were removed because all homes had seen them.
    pub reclaimed: u64,
    /// How often a home pruned the clock of a record that it changed.
    pub stripped: u64,
    pub closed: u64,
    /// The number of late records that a node ignored.
    pub stale: u64,
    /// The number of records that a node refused because of a void dot.
    pub void: u64,
    /// How often a home lacked a value that another home had, although its frontier said that every home had seen that write. With
    /// regions or caches, how often a home removed values whose delete another home had forgotten.
    pub conflicts: u64,
}

impl AddAssign for Tally {
    fn add_assign(&mut self, more: Tally) {
        let Tally { runs, writes, deletes, additions, acked, retries, chained, .. } = more;
        self.runs += runs;
        self.writes += writes;
        self.deletes += deletes;
        self.additions += additions;
        self.acked += acked;
        self.retries += retries;
        self.chained += chained;
        self.restarts += more.restarts;
        self.disk_faults += more.disk_faults;
        self.silent_losses += more.silent_losses;
        self.trips += more.trips;
        self.handoffs += more.handoffs;
        self.pulls += more.pulls;
        self.reclaimed += more.reclaimed;
        self.stripped += more.stripped;
        self.closed += more.closed;
        self.stale += more.stale;
        self.void += more.void;
        self.conflicts += more.conflicts;
    }
}

/// An invariant that a walk checks.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Invariant {
    /// At the end, every acknowledged write is stored, or is in the causal past of a write that is stored.
    NoLoss,
    /// A write that an acknowledged write has overwritten never becomes visible again.
    NoResurrection,
    /// All homes end with the same siblings.
    Convergence,
    /// A read of all homes, with or without the fallback, returns what each of them has.
    ReadAgreement,
    /// One client write leaves at most one sibling.
    OneSiblingPerRequest,
    /// No two writes have the same dot.
    DotsOnce,
    /// Once all nodes are up and have the same data, the homes remove all tombstones.
    TombstonesGo,
    /// A home does not remove a tombstone while an older value that another home has accepted is still in flight.
    HiddenStaysHidden,
    /// At the end, a counter includes each acknowledged addition once, except those that a SET or DEL had seen.
    CountsOnce,
    /// At the end, a set has every added member, unless a client that had seen the addition removed it.
    Members,
    /// At the end, each entry of a stream is unread or pending in its group, unless a client has acknowledged or skipped it.
    Delivery,
    /// Unless a region was parked, no region has a value whose delete another region has forgotten.
    ForgottenEarly,
}

/// A walk that broke an invariant.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Violation {
    pub seed: u64,
    pub steps: usize,
    pub options: Options,
    pub invariant: Invariant,
    /// A description that names the key, the write and the node.
    pub detail: String,
}

impl fmt::Display for Violation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Violation { seed, steps, options, invariant, detail } = self;
        let Options { silent_loss, calm, counts, sets, regions, caches } = *options;
        let all = [
            (silent_loss, " --silent"),
            (calm, " --calm"),
            (counts, " --counts"),
            (sets, " --sets"),
            (regions, " --regions"),
            (caches, " --caches"),
        ];
        let flags: String = all.iter().filter(|(is_set, _)| *is_set).map(|(_, flag)| *flag).collect();
        write!(
            f,
            "{invariant:?} broken: {detail} (again: gramme-sim walk{flags} --runs 1 --first-seed {seed} --steps {steps} --trace)"
        )
    }
}

impl std::error::Error for Violation {}

/// How many violations a report describes.
const SHOWN_MAX: usize = 10;

/// The results of many walks.
#[derive(Clone, Debug, Default)]
pub struct Report {
    /// How often each event happened in all walks together.
    pub tally: Tally,
    /// How many walks broke each invariant.
    pub broken: BTreeMap<Invariant, u64>,
    /// The first violations, at most `SHOWN_MAX`.
    pub first: Vec<Violation>,
    /// The seed of the first walk that broke no invariant but triggered the tripwire, so that a node took a new incarnation.
    pub tripped: Option<u64>,
}

impl Report {
    /// Returns how many walks broke an invariant.
    pub fn violations(&self) -> u64 {
        self.broken.values().sum()
    }
}

/// Runs one walk and its final checks.
pub fn walk(seed: u64, steps: usize, options: Options) -> Result<Tally, Violation> {
    step::walk(seed, steps, options, None)
}

/// Like [`walk`], but also describes every step, for debugging.
pub fn trace(seed: u64, steps: usize, options: Options) -> (Result<Tally, Violation>, Vec<String>) {
    let mut lines = Vec::new();
    let outcome = step::walk(seed, steps, options, Some(&mut lines));
    (outcome, lines)
}

/// Runs `runs` walks with consecutive seeds from `first_seed`, and continues after violations.
pub fn campaign(first_seed: u64, runs: u64, steps: usize, options: Options) -> Report {
    let mut report = Report::default();
    for seed in first_seed..first_seed + runs {
        match step::walk(seed, steps, options, None) {
            Ok(tally) => {
                report.tally += tally;
                report.tripped = report.tripped.or((tally.trips > 0).then_some(seed));
            }
            Err(violation) => {
                *report.broken.entry(violation.invariant).or_default() += 1;
                if report.first.len() < SHOWN_MAX {
                    report.first.push(violation);
                }
            }
        }
    }
    report
}

/// Runs at most `budget` walks, until one breaks an invariant.
pub fn find(first_seed: u64, budget: u64, steps: usize, options: Options) -> Option<Violation> {
    (first_seed..first_seed + budget).find_map(|seed| step::walk(seed, steps, options, None).err())
}

/// Checks a case that no walk reaches: a home that has a write only in memory does not report it as seen.
pub fn reports_only_what_is_durable() -> bool {
    let mut world = world::World::new(1, None);
    world.write_blind(0);
    world.wire.clear();
    world.report(0, 1);
    matches!(world.wire.pop(), Some(world::Message::Report { base, .. }) if base.is_none())
}

/// Checks a case that no walk reaches: destroying a hint store also discards its seen clock and its incarnation.
pub fn drops_its_hint_store_whole() -> bool {
    let mut world = world::World::new(1, None);
    world.write_blind(world::FALLBACK);
    let before = world.nodes[world::FALLBACK].live.incarnation;
    world.drop_hints();
    let hints = &world.nodes[world::FALLBACK].live;
    hints.incarnation != before && *hints.seen == gramme_core::Seen::new()
}

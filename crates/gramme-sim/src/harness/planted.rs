//! Mutation tests for the simulator. Faults are planted one at a time, and each must be found within its *budget*, a number of seeds. A
//! budget is several times the number of seeds that it took to find the fault when the budget was set.
//!
//! A planted fault is active in the whole process, so only one can be tried at a time.

use crate::harness::batch;
use crate::harness::batch::{Kind, Seeds};
use crate::harness::run::Plan;
use crate::scenarios::Scenario;
use gramme_core::planted::{self, Bug};

/// A fault, and the number of seeds within which the simulator must find it.
#[derive(Clone, Copy, Debug)]
pub struct Planted {
    pub bug: Bug,
    pub budget: u64,
    /// The scenario that finds the fault; none for ordinary runs.
    pub scenario: Option<&'static str>,
}

/// The result of the search for one fault.
#[derive(Clone, Debug)]
pub struct Hunt {
    pub planted: Planted,
    /// How many seeds were run until one failed, and the rule that the failed run broke.
    pub found: Option<(u64, &'static str)>,
}

/// Every fault that simulated nodes can reveal, with its budget. Faults in the versioning rules that show only if a disk silently loses
/// rows (`PerKeyCounter`, `LowZero`, `NoTripwire`) are left to the walk of [`crate::model`].
///
/// Some other faults are not listed, because random runs hit them too rarely to search for them on every change:
///
/// - The scripted tests of `gramme-node` find `RefilledByOne` and `RestoredTrusted`, which the next anti-entropy exchange would hide. They
///   also find `SilenceIgnored`, `LaggingHomeServes`, the audit faults, and the faults in rounds that need a narrow race or that a second
///   safeguard masks.
/// - The faults in closing incarnations need a message that arrives many seconds after its sender crashed. The walk and the scripted tests
///   find them.
/// - The walk also finds the other faults in reclaiming tombstones, those of caches included.
pub const ALL: &[Planted] = &[
    of(Bug::AckBeforeSync, 1000),
    of(Bug::ReplicaAckBeforeSync, 2000),
    of(Bug::DuplicateCounted, 4000),
    of(Bug::ReadOne, 600),
    of(Bug::AnswerOfAnother, 200),
    of(Bug::TakenOverBlindly, 200),
    of(Bug::HomeOutlived, 200),
    of(Bug::OverwriteOnMerge, 200),
    of(Bug::PutDropsAll, 200),
    of(Bug::BlindSupersedes, 200),
    of(Bug::NoReadRepair, 600),
    of(Bug::ErrorIsNotFound, 1000),
    within(Bug::QuarantineAnswers, "D5", 300),
    of(Bug::HintAmongHomes, 200),
    of(Bug::RetryForgotten, 200),
    of(Bug::FrozenWrites, 200),
    of(Bug::AnswerRecordClock, 200),
    of(Bug::IncarnationReused, 200),
    of(Bug::FullIsDone, 1000),
    of(Bug::CommitErrorSwallowed, 1000),
    of(Bug::MendAlone, 3000),
    within(Bug::ElementsUnscrubbed, "rot-twice", 50),
    within(Bug::StaleHomeRepairs, "rot-behind", 50),
    of(Bug::StoredUnseen, 10),
    of(Bug::RepairStorm, 500),
    of(Bug::SessionJoinedEarly, 1500),
    within(Bug::HintReplacesHint, "D24", 200),
    of(Bug::FallbackMintsFromClock, 500),
    within(Bug::HintDroppedAfterOne, "riak-2C21", 500),
    of(Bug::ExpiryByWall, 200),
    of(Bug::TreeForgetsRemovals, 200),
    of(Bug::ReclaimOnOwnBase, 1000),
    of(Bug::ReadNotFilled, 3000),
    within(Bug::WritesNewestOnly, "D14", 1000),
    within(Bug::NewHomeTrusted, "lone-copy", 200),
    within(Bug::ReadsSwitchEarly, "lone-copy", 2000),
    within(Bug::NoReadFence, "absent-stale", 500),
    within(Bug::DroppedEarly, "copies-lone", 200),
    within(Bug::RegionUncounted, "regions-cut", 100),
    within(Bug::ParkedTrusted, "regions-park", 100),
    within(Bug::SetBackTrusted, "regions-set-back", 100),
    within(Bug::ThirdTrusted, "regions-park-three", 100),
    within(Bug::MendedAlone, "regions-rot", 100),
    within(Bug::HoleClosedAlone, "regions-cut", 100),
    within(Bug::RegionRepairSkipped, "regions-lost-rows", 20),
    within(Bug::UnreadRemoved, "regions-redis", 50),
    within(Bug::PushEchoed, "regions-cut", 20),
    within(Bug::LeftDropped, "lone-left", 200),
    within(Bug::NoFence, "late-writer", 1000),
    of(Bug::LaggingHomeExtends, 1000),
    of(Bug::AdditionNameIgnored, 200),
    of(Bug::StaleTagAccepted, 200),
    of(Bug::PopIndexIgnored, 500),
    of(Bug::WatcherNotWoken, 500),
    within(Bug::ReadKeysUnlocked, "redis-healthy", 300),
    within(Bug::UndeclaredUnlocked, "redis-healthy", 300),
    within(Bug::GuessKept, "redis-healthy", 300),
    within(Bug::RerunUnlocked, "redis-healthy", 300),
    within(Bug::PublishFromDroppedRun, "redis-healthy", 300),
    within(Bug::ErrorFromGuess, "redis-healthy", 300),
    within(Bug::SharedForWriters, "redis-healthy", 300),
    within(Bug::WatchedUnlocked, "redis-healthy", 300),
    within(Bug::PipelineOutOfOrder, "redis-healthy", 300),
    within(Bug::NoWound, "redis-healthy", 300),
    within(Bug::WoundTakesLock, "redis-healthy", 300),
    within(Bug::StrayGrantKept, "redis-healthy", 300),
    within(Bug::SetAnywhere, "redis-strings", 300),
    within(Bug::SetIgnoresLock, "redis-strings", 300),
    within(Bug::GetAnywhere, "redis-strings", 300),
    within(Bug::GetIgnoresLock, "redis-strings", 300),
    within(Bug::NoTakeOver, "redis-handover", 300),
    within(Bug::AckBeforeQuorum, "redis-power", 300),
    within(Bug::RunsUnclaimed, "redis-kill", 300),
    within(Bug::ResentAfterClaim, "redis-kill", 300),
    within(Bug::LocksForEver, "redis-kill", 300),
    within(Bug::NoRecovery, "redis-kill", 300),
    within(Bug::SumStoredPlain, "redis-split", 300),
    within(Bug::QuorumSuffices, "redis-restart-two", 300),
    // Only an eventual bucket shows it.
    within(Bug::IdlePrimaryStays, "redis-heal", 4_000),
    within(Bug::MinorityDecides, "safe-split", 50),
    within(Bug::CommitKeyByKey, "safe-transactions", 200),
    within(Bug::NoRelay, "redis-link", 100),
    within(Bug::SlowDiskUnreported, "redis-disk", 100),
    within(Bug::ProposalUnfinished, "redis-death", 100),
    within(Bug::RefusedAfterCommit, "jobs-caps", 50),
    within(Bug::UndeclaredKeyUnchecked, "jobs-caps", 200),
    within(Bug::ReserveNotAsked, "jobs-caps", 200),
    within(Bug::FullStreamNotConsumed, "jobs-caps", 50),
    within(Bug::OpeningKeepsSiblings, "jobs-caps", 5),
    within(Bug::SiblingsCollapsed, "jobs-siblings", 20),
    within(Bug::ReadOfAnother, "jobs-siblings", 20),
    within(Bug::DeadDoorIgnored, "jobs-death", 100),
    within(Bug::SilenceTakenForDeath, "jobs-keeper", 200),
    within(Bug::HandoverUnconfirmed, "jobs-regions", 200),
    within(Bug::EvictsWithoutTtl, "cache-healthy", 50),
    within(Bug::EvictsUnlocked, "cache-healthy", 500),
    within(Bug::CacheNotPurged, "cache-absent", 20),
    within(Bug::QuotaIgnored, "quota-healthy", 20),
    within(Bug::QuotaEmptiesCache, "quota-healthy", 20),
    within(Bug::JournalNotReplayed, "journal-power", 20),
    within(Bug::MissedKeysTrusted, "journal-missed", 20),
    within(Bug::FlushNotRecorded, "flush-faults", 200),
    within(Bug::CreatedUnchecked, "flush-lagging", 200),
    within(Bug::ReplyBeforeCommit, "strict-elections", 200),
    within(Bug::ReadUnconfirmed, "strict-deposed", 100),
    within(Bug::ServesAtStartup, "strict-forgotten-alone", 100),
    within(Bug::FeedUnconfirmed, "feed-single", 500),
    within(Bug::TargetTakenLate, "feed-single", 200),
    within(Bug::HorizonIgnored, "feed-away", 200),
    within(Bug::HorizonOnlyAtStart, "feed-away", 2000),
    within(Bug::HorizonNotCopied, "feed-away", 2000),
    within(Bug::ReplyNotStored, "strict-healthy", 50),
    within(Bug::NoOpNotStored, "strict-elections", 1000),
    within(Bug::FloorIgnored, "strict-elections", 200),
    within(Bug::SessionReopened, "strict-elections", 100),
    within(Bug::RefusalTrusted, "strict-elections", 200),
    within(Bug::PageKeepsRows, "strict-elections", 50),
    within(Bug::IdReused, "strict-wipe", 50),
    within(Bug::NoStartupCheck, "strict-rollback", 50),
    within(Bug::AppendUnsynced, "strict-power", 50),
    within(Bug::StaleFollowerCache, "strict-elections", 50),
    within(Bug::RepairFromBehind, "strict-disks", 50),
    within(Bug::NoStrictRelay, "strict-failover", 200),
    within(Bug::FoundedTwice, "strict-wipe", 50),
    within(Bug::OpenBeforeAdopted, "strict-convert-late", 200),
    within(Bug::RegionNotAwaited, "strict-regions-lost", 20),
    within(Bug::OpenBeforeRegions, "strict-regions-convert", 100),
    within(Bug::TimeSteps, "strict-clock", 100),
    within(Bug::DoubtIgnored, "strict-cold-start", 100),
    within(Bug::PaceFixed, "strict-slow-disks", 300),
    within(Bug::PaceRemembered, "strict-slow-past", 200),
    within(Bug::DivergenceIgnored, "strict-diverge", 100),
    within(Bug::ForgottenServed, "strict-forgotten-pair", 100),
    within(Bug::ThirdNotGreeted, "strict-regions-third", 100),
    within(Bug::RecoveryUnconfirmed, "strict-regions-rivals", 100),
    within(Bug::PopAbandoned, "strict-jobs", 100),
    within(Bug::ExpiredNotCopied, "strict-convert-events", 100),
    within(Bug::ReleasedEarly, "snapshot-healthy", 300),
    within(Bug::RoundPassesBarrier, "snapshot-healthy", 100),
    within(Bug::ViewHasCurrentFrontier, "snapshot-slow", 100),
    within(Bug::ChangeUntracked, "snapshot-healthy", 100),
];

const fn of(bug: Bug, budget: u64) -> Planted {
    Planted { bug, budget, scenario: None }
}

/// Returns a fault that the scenario finds quickly, but that ordinary runs find too rarely.
const fn within(bug: Bug, scenario: &'static str, budget: u64) -> Planted {
    Planted { bug, budget, scenario: Some(scenario) }
}

/// Plants the fault that `GRAMME_PLANT` names, for any of the simulator's commands.
pub fn plant_what_is_asked_for() -> Result<(), String> {
    let Ok(name) = std::env::var("GRAMME_PLANT") else { return Ok(()) };
    let bug = planted::named(&name);
    let bug =
        bug.ok_or_else(|| format!("GRAMME_PLANT: there is no {name}: use one of {:?}", planted::ALL))?;
    planted::plant(Some(bug));
    Ok(())
}

/// Plants a fault, and runs seeds from `first` on until one fails.
pub fn hunt(planted: Planted, first: u64, threads: usize) -> Hunt {
    let seeds = Seeds { first, count: planted.budget, threads, until_failure: true };
    let scenario = planted.scenario.and_then(Scenario::find);
    let plan = |seed| scenario.map_or_else(|| Plan::from_seed(seed), |scenario| scenario.plan(seed));
    let extra_check = scenario.map_or(batch::RANDOM.extra_check, |scenario| scenario.extra_check);
    let kind = Kind { plan: &plan, extra_check };
    let outcome = planted::with(planted.bug, || batch::run_kind(kind, seeds, || false, |_| {}));
    let found = outcome.failed.first().map(|failed| (failed.seed - first + 1, failed.violations[0].rule));
    Hunt { planted, found }
}

/// Searches for the named faults, or for all if `names` is empty, and prints a table. Returns `false` if any was not found.
pub fn run_all(names: &[String], budget: Option<u64>, first: u64, threads: usize) -> bool {
    let of = |name: &String| ALL.iter().find(|known| format!("{:?}", known.bug).eq_ignore_ascii_case(name));
    if let Some(unknown) = names.iter().find(|name| of(name).is_none()) {
        let known: Vec<String> = ALL.iter().map(|planted| format!("{:?}", planted.bug)).collect();
        eprintln!("no fault {unknown} can be planted here: use some of {}", known.join(", "));
        return false;
    }
    let named: Vec<Planted> = names.iter().filter_map(of).copied().collect();
    let wanted = if named.is_empty() { ALL.to_vec() } else { named };
    println!("{:<22} {:>7} {:>9}  broken rule", "planted fault", "budget", "found at");
    let mut good = true;
    for planted in wanted {
        let planted = Planted { budget: budget.unwrap_or(planted.budget), ..planted };
        let hunt = hunt(planted, first, threads);
        good &= hunt.found.is_some();
        let bug = format!("{:?}", planted.bug);
        match hunt.found {
            Some((at, rule)) => println!("{bug:<22} {:>7} {at:>9}  {rule}", planted.budget),
            None => println!("{bug:<22} {:>7} {:>9}", planted.budget, "NOT FOUND"),
        }
    }
    good
}

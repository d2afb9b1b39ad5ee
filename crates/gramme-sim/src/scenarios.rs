//! The simulator's scenarios, each with an id. Besides D1 to D24, there are scenarios that reproduce Riak bugs, and scenarios with Redis
//! clients or caches. A scenario fixes the kind of cluster, the faults and the clients' steps, and may check more than the rules that hold for every
//! run. It generates an ordinary `Plan` for each run, so the run can be shrunk, saved and replayed like any other. `docs/simulator.md`
//! lists the scenarios.

mod absent;
mod cache;
mod copies;
pub mod expectations;
pub mod faults;
mod feed;
mod flush;
mod huge;
mod jobs;
mod journals;
mod large;
mod load;
mod redis;
mod regions;
mod ring;
mod rot;
mod snapshots;
mod votes;

use crate::check::evidence::{Evidence, Violation};
use crate::harness::run::Plan;
use crate::harness::simulation::Facts;
use crate::scenarios::faults::Script;
use crate::workload::nemesis::{Fault, TimedFault};
use crate::workload::options::{FaultClass, Healer, RunOptions};
use crate::workload::{self, Action, Mix, Step};
use crate::world::rng::Rng;
use gramme_core::Outcome;

#[derive(Clone, Copy)]
pub struct Scenario {
    pub id: &'static str,
    /// What happens, in one line.
    pub about: &'static str,
    /// Sets the options that the scenario fixes.
    pub set: fn(&mut RunOptions, &mut Rng),
    pub faults: fn(&mut Script),
    /// Adjusts the randomly generated steps of the clients.
    pub shape: fn(&RunOptions, &mut Vec<Vec<Step>>),
    /// An additional checker for the runs of the scenario.
    pub extra_check: fn(&Evidence, &Facts) -> Vec<Violation>,
    /// The events that must occur in every batch. If one is missing, the batch proves nothing.
    pub must_cover: &'static [&'static str],
}

/// A smaller batch grows up to this many runs, until it has covered the scenario's events.
pub const BATCH: u64 = 20;

impl Scenario {
    /// Returns the scenario with this id, in upper or lower case.
    pub fn find(id: &str) -> Option<Scenario> {
        every().find(|scenario| scenario.id.eq_ignore_ascii_case(id))
    }

    /// Returns the scenario with this id or, if there is none, all scenarios whose ids have the form `<id>-...`.
    pub fn family(id: &str) -> Vec<Scenario> {
        let is_member =
            |scenario: &Scenario| scenario.id.split_once('-').is_some_and(|(family, _)| family == id);
        Scenario::find(id).map_or_else(|| every().filter(is_member).collect(), |scenario| vec![scenario])
    }

    pub fn plan(&self, seed: u64) -> Plan {
        let mut options = RunOptions::draw(seed);
        let rng = &mut Rng::stream(seed, "scenario knobs", 0);
        standard(&mut options);
        (self.set)(&mut options, rng);
        let mut script = Script::new(seed, &options);
        (self.faults)(&mut script);
        let faults = script.finish();
        let mut clients = workload::draw(seed, &options);
        (self.shape)(&options, &mut clients);
        let is_large_jump =
            |timed: &TimedFault| matches!(timed.fault, Fault::ClockJump { by_ms, .. } if by_ms > DAY_MS);
        if faults.iter().any(is_large_jump) {
            clients.iter_mut().flatten().for_each(remove_ttl);
        }
        Plan { seed, schedule: seed, faults, clients, knobs: options }
    }
}

/// Removes the TTL of a value, because its expiry is unpredictable when clocks jump by weeks.
fn remove_ttl(step: &mut Step) {
    if let Action::Put { ttl_ms, .. } = &mut step.action {
        *ttl_ms = 0;
    }
}

/// Resets a step's R and W to the defaults, because a request that needs a reply from every home would wait for the slowest one.
fn default_quorums(step: &mut Step) {
    match &mut step.action {
        Action::Get { r, pr } => (*r, *pr) = (0, 0),
        Action::Put { w, pw, .. } => (*w, *pw) = (0, 0),
        _ => {}
    }
}

/// Sets the usual cluster of a scenario: five nodes, three zones, N=3, R=W=2, and ordinary latencies.
fn standard(options: &mut RunOptions) {
    (options.hosts, options.zones, options.n, options.r, options.w) = (5, 3, 3, 0, 0);
    options.wall_offset_ms = (0..5).map(|host| host * 3).collect();
    options.drift_ppm = (0..5).map(|host| 50 * host - 100).collect();
    options.classes = vec![FaultClass::Crash];
    options.siblings_max = 100;
    options.length_ms = 6_000;
    options.clients = 4;
    (options.healer, options.scrub_ms) = (Healer::Exchange, gramme_core::limits::SCRUB_MS);
    (options.spares, options.loses_node, options.lost_return) = (0, false, false);
}

const fn scenario(id: &'static str, about: &'static str, faults: fn(&mut Script)) -> Scenario {
    Scenario {
        id,
        about,
        set: |_, _| {},
        faults,
        shape: |_, _| {},
        extra_check: |_, _| Vec::new(),
        must_cover: &[],
    }
}

/// Returns the scenarios of [`ALL`], and then those that are too slow for it, or that the nodes do not pass yet.
pub fn every() -> impl Iterator<Item = Scenario> {
    ALL.into_iter().chain(huge::ALL).chain(redis::safe::INTERRUPTED)
}

/// The scenarios that `scenario all` runs, in order of id.
pub const ALL: [Scenario; 191] = [
    scenario("D1", "network partitions: halves, an isolated node, a bridge, one-way links", |s| {
        let mut at = BEGIN_MS;
        while at < s.length_ms {
            let span = at..at + s.rng.between(400, 1_500);
            at = span.end + 300;
            match s.rng.below(4) {
                0 => {
                    let half: Vec<usize> = (0..s.hosts).filter(|_| s.rng.chance(500)).collect();
                    s.cut_off(span, &half, false);
                }
                1 => {
                    let lonely = s.host();
                    s.cut_off(span, &[lonely], false);
                }
                2 => s.bridge(span),
                _ => {
                    let (a, b) = s.pair();
                    s.cut_off(span, &[a, b], true);
                }
            }
        }
    }),
    Scenario {
        set: |options, _| options.linger_ms = LATE_MS,
        ..scenario("D2", "frames are lost, duplicated and reordered, and some are twenty minutes late", |s| {
            s.at(BEGIN_MS, Fault::Loss { permille: 100 });
            s.at(BEGIN_MS, Fault::Duplicate { permille: 300 });
            s.at(BEGIN_MS, Fault::Hold { permille: 20, up_to_ms: LATE_MS });
        })
    },
    scenario("D3", "any subset of the nodes loses power, the whole cluster among them", |s| {
        let mut at = BEGIN_MS;
        while at < s.length_ms {
            let all = s.rng.chance(300);
            for host in 0..s.hosts {
                if all || s.rng.chance(400) {
                    let back = at + s.rng.between(50, 600);
                    s.at(at, Fault::PowerOff { host });
                    s.at(back, Fault::Start { host });
                }
            }
            at += s.rng.between(800, 1_800);
        }
    }),
    Scenario {
        set: |options, _| (options.classes, options.healer) = (vec![FaultClass::Wipe], Healer::Exchange),
        must_cover: &["wiped", "refilled"],
        ..scenario("D4", "one directory is emptied while clients write", |s| {
            let host = s.host();
            let span = s.span(1_000, 4_000, 900);
            s.at(span.start, Fault::Wipe { host });
            s.at(span.end, Fault::Start { host });
        })
    },
    Scenario {
        set: |options, _| (options.classes, options.healer) = (vec![FaultClass::Wipe], Healer::Exchange),
        must_cover: &["restored", "mistrusted", "refilled"],
        ..scenario(
            "D5",
            "one directory is replaced by an old copy of itself, sometimes three weeks old",
            |s| {
                let host = s.host();
                let copied = s.rng.between(BEGIN_MS, 2_500);
                let restored = s.rng.between(copied + 300, 5_500);
                let back = restored + s.rng.between(30, 900);
                s.at(copied, Fault::Copy { host });
                if s.rng.chance(500) {
                    (0..s.hosts).for_each(|host| {
                        s.at(copied + 150, Fault::ClockJump { host, by_ms: THREE_WEEKS_MS });
                    });
                }
                s.at(restored, Fault::Restore { host });
                s.at(back, Fault::Start { host });
            },
        )
    },
    Scenario {
        // Switches the cache off, because reads of cached records do not reach the disk. With fewer keys, the host may have none.
        set: |options, _| (options.cache_bytes, options.keys) = (0, options.keys + 6),
        must_cover: &["read_repair"],
        ..scenario("D6", "reads of one disk fail their checksums", |s| {
            let host = s.host();
            let permille = s.rng.pick(&[200, 500, 1000]);
            let span = s.span(BEGIN_MS, 3_000, 3_000);
            s.at(span.start, Fault::ReadErrors { host, permille });
            s.at(span.end, Fault::ReadErrors { host, permille: 0 });
        })
    },
    Scenario {
        set: |options, _| {
            options.classes = vec![FaultClass::SilentLoss];
            // With fewer keys, the host may have none to lose.
            options.keys += 6;
            (options.audit_ms, options.scrub_ms) = (2_500, 30_000);
        },
        must_cover: &["lost in silence", "tree_mismatch", "audit_repaired"],
        ..scenario("D7", "one key of one home is gone without a trace", |s| {
            let host = s.host();
            // A later write of the key would hide the loss.
            let at = if s.rng.chance(700) { s.length_ms } else { s.rng.between(2_500, s.length_ms) };
            s.at(at, Fault::SilentLoss { host });
        })
    },
    load::D8,
    scenario("D9", "wall clocks strobe, ten minutes either way, and one is in 2038", |s| {
        let ahead = s.host();
        s.at(BEGIN_MS, Fault::ClockJump { host: ahead, by_ms: 400_000_000_000 });
        let mut at = BEGIN_MS;
        while at < s.length_ms {
            let host = s.host();
            let by_ms = s.rng.between(0, 1_200_000) as i64 - 600_000;
            s.at(at, Fault::ClockJump { host, by_ms });
            at += s.rng.between(20, 300);
        }
    }),
    Scenario {
        set: |options, _| options.mix = Mix::Churn,
        ..scenario("D10", "a node is down for three weeks while keys are deleted and recreated", |s| {
            let host = s.host();
            s.at(1_200, Fault::PowerOff { host });
            for host in 0..s.hosts {
                s.at(3_000, Fault::ClockJump { host, by_ms: THREE_WEEKS_MS });
            }
            let back = s.length_ms;
            s.at(back, Fault::Start { host });
        })
    },
    Scenario {
        set: |options, _| options.mix = Mix::Churn,
        must_cover: &["hint_stored"],
        ..scenario("D11", "a fallback with hints is cut off until everyone else has moved on", |s| {
            let (home, fallback) = s.pair();
            s.down(BEGIN_MS..1_800, home);
            s.cut_off(1_900..s.length_ms, &[fallback], false);
        })
    },
    Scenario {
        set: |options, _| options.healer = Healer::Exchange,
        must_cover: &["pull_broken", "pull_whole"],
        ..scenario("D12", "links break all the time while nodes catch up", |s| {
            let host = s.host();
            s.down(BEGIN_MS..2_000, host);
            // On a fast network, a pull is over before the next cut. It also outlasts a short one.
            s.at(2_000, Fault::Slower { by: 10 });
            let mut at = 2_000;
            while at < s.length_ms {
                let (a, b) = s.pair();
                let longest = s.rng.pick(&[250, 250, 1_500]);
                let lasts = s.rng.between(20, longest).min(s.length_ms + 250 - at);
                s.cut(at..at + lasts, |from, to| (from, to) == (a, b) || (from, to) == (b, a));
                at += s.rng.between(60, 300);
            }
        })
    },
    Scenario {
        set: |options, _| (options.mix, options.keys) = (Mix::Churn, 1),
        must_cover: &["hint_stored"],
        ..scenario(
            "D13",
            "a delete reaches two homes and a fallback, the key is recreated, the fallback returns",
            |s| {
                let (home, fallback) = s.pair();
                s.down(900..2_500, home);
                s.down(2_000..4_500, fallback);
            },
        )
    },
    ring::D14,
    ring::D15,
    ring::D16,
    ring::D17,
    ring::D18,
    ring::D18_LEFT,
    Scenario {
        set: |options, _| (options.keys, options.hot_percent) = (2, 60),
        must_cover: &["hint_stored", "forwarded"],
        ..scenario("D19", "hot keys while homes leave and return in a loop", |s| {
            let mut at = BEGIN_MS;
            while at < s.length_ms {
                let (a, b) = s.pair();
                let lasts = s.rng.between(150, 700);
                s.down(at..at + lasts, a);
                s.cut_off(at + 50..at + lasts + 200, &[b], false);
                at += lasts + 300;
            }
        })
    },
    Scenario {
        set: |options, _| (options.attempt_ms, options.mix) = (150, Mix::Blind),
        must_cover: &["retry_adopted"],
        ..scenario("D20", "acknowledgements are lost and clients try again elsewhere", |s| {
            s.at(BEGIN_MS, Fault::Slower { by: 5 });
            let mut at = BEGIN_MS;
            while at < s.length_ms {
                let host = s.host();
                let lasts = s.rng.between(200, 800);
                s.cut_off(at..at + lasts, &[host], true);
                at += lasts;
            }
        })
    },
    Scenario {
        set: |options, _| (options.w, options.mix) = (3, Mix::Roaming),
        must_cover: &["put failed"],
        ..scenario("D21", "W cannot be reached for a long time; partial writes surface later", |s| {
            let mut at = BEGIN_MS;
            while at < s.length_ms {
                let (a, b) = s.pair();
                let lasts = s.rng.between(300, 1_500);
                s.cut_off(at..at + lasts, &[a, b], false);
                at += lasts + 200;
            }
        })
    },
    Scenario {
        set: |options, _| options.mix = Mix::Roaming,
        must_cover: &["session_waited"],
        ..scenario("D22", "clients change nodes at every step and pass their tokens", |s| {
            let mut at = BEGIN_MS;
            while at < s.length_ms {
                let host = s.host();
                let lasts = s.rng.between(200, 900);
                match s.rng.below(3) {
                    0 => s.down(at..at + lasts, host),
                    1 => s.cut_off(at..at + lasts, &[host], false),
                    _ => {
                        s.at(at, Fault::Slower { by: 20 });
                        s.at(at + lasts, Fault::Slower { by: 0 });
                    }
                }
                at += lasts;
            }
        })
    },
    load::D23,
    Scenario {
        extra_check: |evidence, _| acknowledged_at_least(evidence, 80),
        must_cover: &["hint_stored"],
        ..scenario("D24", "a zone is gone, then two zones flap", |s| {
            let gone = s.zone(2);
            s.cut_off(BEGIN_MS..2_500, &gone, false);
            let mut at = 2_600;
            while at < s.length_ms {
                let zone = s.rng.index(2);
                let flapping = s.zone(zone);
                let lasts = s.rng.between(100, 400);
                s.cut_off(at..at + lasts, &flapping, false);
                at += lasts + s.rng.between(100, 400);
            }
        })
    },
    Scenario {
        set: |options, _| (options.mix, options.attempt_ms) = (Mix::Blind, 150),
        must_cover: &["thawed", "retry_adopted"],
        ..scenario("riak-2A9", "coordinators are frozen in the middle of blind writes", |s| {
            let mut at = BEGIN_MS;
            while at < s.length_ms {
                let host = s.host();
                let lasts = s.rng.between(550, 1_600);
                s.frozen(at..at + lasts, host);
                at += lasts + s.rng.between(50, 400);
            }
        })
    },
    Scenario {
        set: |options, _| (options.classes, options.healer) = (vec![FaultClass::Wipe], Healer::Exchange),
        must_cover: &["hint_stored", "wiped", "refilled"],
        ..scenario("riak-2C21", "the first home to come back takes all hints and loses its disk", |s| {
            let homes: Vec<usize> = (0..s.zones()).map(|zone| s.one_of(zone)).collect();
            let back_ms = s.rng.between(1_500, 2_500);
            let lost_ms = back_ms + s.rng.between(800, 2_500);
            s.down(BEGIN_MS..back_ms, homes[0]);
            s.at(lost_ms, Fault::Wipe { host: homes[0] });
            s.at(lost_ms + 500, Fault::Start { host: homes[0] });
            for &away in &homes[1..] {
                s.down(BEGIN_MS..lost_ms + 100, away);
            }
        })
    },
    ring::RIAK_2C22,
    ring::RIAK_2C25,
    ring::RIAK_2C26,
    ring::GROW_SHRINK,
    ring::SINGLE,
    ring::LONE_COPY,
    ring::LONE_LEFT,
    ring::LATE_WRITER,
    copies::ROUND_TRIP,
    copies::LONE,
    copies::FAULTS,
    copies::REDIS,
    votes::IN_TURN,
    votes::AT_ONCE,
    votes::ABSENT,
    votes::CONTESTED,
    absent::DOWN,
    absent::STALE,
    absent::FAULTS,
    absent::REDIS,
    regions::FAULTS,
    regions::SMALL,
    regions::CUT,
    regions::LINK,
    regions::PARK,
    regions::PARK_THREE,
    regions::SET_BACK,
    regions::LOST,
    regions::LOST_ROWS,
    rot::AFTER_PULL,
    regions::CACHE,
    regions::CACHE_APART,
    regions::REDIS,
    regions::REDIS_FAULTS,
    regions::COMMANDS,
    regions::COMMANDS_FAULTS,
    ring::LOST_RETURNS,
    load::BULK,
    load::BULK_AWAY,
    redis::HEALTHY,
    redis::STRINGS,
    redis::SLOW,
    redis::RING,
    redis::RETURN,
    redis::RESTART,
    redis::HANDOVER,
    redis::EVENTS,
    redis::ECHO,
    redis::KILL,
    redis::POWER,
    redis::SPLIT,
    redis::VISITORS,
    redis::everyday::HEAL,
    redis::everyday::SIDES,
    redis::everyday::RESTART_TWO,
    redis::everyday::LINK,
    redis::everyday::STALLS,
    redis::everyday::STALLS_MANY,
    redis::everyday::DISK,
    redis::everyday::DEATH,
    redis::everyday::SLOW_DEATH,
    redis::everyday::RESET,
    redis::everyday::MUTE,
    redis::everyday::PAUSE,
    redis::everyday::SUCCESSION,
    redis::everyday::BACKLOG,
    redis::FAULTS,
    rot::AMONG_REDIS_CLIENTS,
    rot::TWICE,
    rot::BEHIND,
    feed::SINGLE,
    feed::FAULTS,
    feed::AWAY,
    feed::REDIS,
    feed::FLUSH,
    feed::CACHE,
    feed::REGIONS,
    feed::STRICT,
    feed::CONVERT,
    redis::safe::RESTART_TWO,
    redis::safe::SPLIT,
    redis::safe::TRANSACTIONS,
    redis::safe::TRANSACTIONS_FAULTS,
    redis::safe::LARGE_TRANSACTIONS,
    redis::safe::LARGE_TRANSACTIONS_FAULTS,
    snapshots::HEALTHY,
    snapshots::STRINGS,
    snapshots::RING,
    snapshots::RESTART,
    snapshots::LINK,
    snapshots::DEATH,
    snapshots::DOWN,
    snapshots::SLOW,
    snapshots::FAULTS,
    snapshots::STRICT,
    snapshots::STRICT_FAULTS,
    redis::sessions::RACE,
    redis::sessions::MOVE,
    redis::sessions::CRASH,
    redis::sessions::CUT,
    redis::sessions::STRICT,
    redis::strict::HEALTHY,
    redis::strict::FAILOVER,
    redis::strict::SECOND_FAILOVER,
    redis::strict::SLOW_PAST,
    redis::strict::DISKS,
    redis::strict::FAULTS,
    redis::strict::ELECTIONS,
    redis::strict::DEPOSED,
    redis::strict::POWER,
    redis::strict::RING,
    redis::strict::WIPE,
    redis::strict::ROLLBACK,
    redis::strict::DIVERGE,
    redis::timing::ORDINARY_CLOCK,
    redis::timing::CLOCK_STEP,
    redis::timing::CLOCK,
    redis::timing::COLD_START,
    redis::timing::SLOW_DISKS,
    redis::timing::SLOW_NETWORK,
    jobs::STRICT,
    redis::conversion::CONVERT,
    redis::conversion::CONVERT_POWER,
    redis::conversion::CONVERT_CUT,
    redis::conversion::CONVERT_LATE,
    redis::conversion::ABORT,
    redis::conversion::FORGOTTEN,
    redis::conversion::FORGOTTEN_ALONE,
    redis::conversion::FORGOTTEN_PAIR,
    redis::conversion::CONVERT_EVENTS,
    redis::conversion::RECOVER,
    redis::strict_regions::CUT,
    redis::strict_regions::FAULTS,
    redis::strict_regions::CONVERT,
    redis::strict_regions::LINK,
    redis::strict_regions::LOST,
    redis::strict_regions::THIRD,
    redis::strict_regions::RIVALS,
    cache::HEALTHY,
    cache::RING,
    cache::FAULTS,
    cache::ABSENT,
    cache::QUOTA_HEALTHY,
    cache::QUOTA_FAULTS,
    cache::QUOTA_BACKLOG,
    journals::POWER,
    journals::MISSED,
    flush::FAULTS,
    flush::LAGGING,
    flush::RING,
    jobs::CAPS,
    jobs::DEATH,
    jobs::KEEPER,
    jobs::LINK,
    jobs::SLOW,
    jobs::RESTART,
    jobs::REGIONS,
    jobs::SIBLINGS,
    large::ZONE,
    large::CHURN,
    large::JOIN,
    large::REDIS,
    large::FAULTS,
    large::COPIES,
];

/// Returns a violation unless at least `percent` % of the clients' writes were acknowledged.
fn acknowledged_at_least(evidence: &Evidence, percent: usize) -> Vec<Violation> {
    // A write whose condition did not hold got the right answer, and says nothing about availability.
    let puts: Vec<_> = evidence.history.puts.iter().filter(|op| !op.failed_condition()).collect();
    let acknowledged = puts.iter().filter(|op| op.outcome == Outcome::Applied).count();
    if acknowledged * 100 >= puts.len() * percent {
        return Vec::new();
    }
    let text = format!(
        "only {acknowledged} of {} writes were acknowledged: at least {percent} % are required",
        puts.len()
    );
    vec![Violation::new("availability", text)]
}

/// The longest delay of a late frame.
const LATE_MS: u64 = 20 * 60_000;
/// Faults begin after this time.
const BEGIN_MS: u64 = 600;
const DAY_MS: i64 = 24 * 3_600_000;
const THREE_WEEKS_MS: i64 = 21 * 24 * 3_600_000;

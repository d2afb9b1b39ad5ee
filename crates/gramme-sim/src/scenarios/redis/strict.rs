//! Redis clients in a strict bucket. Their history must be strictly serializable, whatever the faults.

use super::everyday::steady;
use super::{BEGIN_MS, BURST_MS as FAULT_MS, healthy, hiccups, redis};
use crate::harness::cluster::strict_founders;
use crate::scenarios::faults::Script;
use crate::scenarios::{Scenario, scenario};
use crate::workload::nemesis::{self, Fault};
use crate::workload::options::{FaultClass, RunOptions};
use crate::workload::redis::{Promise, StrictOptions};
use crate::world::rng::Rng;
use gramme_check::redis::Mix;
use std::ops::Range;

pub(crate) const HEALTHY: Scenario = Scenario {
    set: |options, rng| {
        healthy(options, rng, 2_500, 250);
        make_strict(options, rng);
    },
    must_cover: &["round_on_thread"],
    ..scenario("strict-healthy", "clients at all nodes race for a few keys of a strict bucket", |s| {
        hiccups(s);
        let permille = s.rng.pick(&[0, 30, 300]);
        s.at(BEGIN_MS, Fault::Duplicate { permille });
    })
};

pub(crate) const FAILOVER: Scenario = Scenario {
    set: |options, rng| {
        let hosts = rng.pick(&[3, 5]);
        steady(options, rng, hosts, 5_000, &[Promise::NoErrors]);
        make_strict(options, rng);
        let victim = strict_founders(options)[rng.pick(&[0, 0, 0, 1])];
        // With their grace period, clients give up after a second.
        (redis(options).avoided_hosts, redis(options).request_ms) = (vec![victim], 500);
    },
    must_cover: &["strict_run_relayed", "strict_run_resent"],
    ..scenario(
        "strict-failover",
        "a strict bucket's leader dies, pauses or loses links, and no other client notices",
        |s| {
            let (host, span) =
                (redis(&mut s.options).avoided_hosts[0], s.span(FAULT_MS, FAULT_MS + 300, 2_500));
            fail_host(s, host, span);
        },
    )
};

pub(crate) const SECOND_FAILOVER: Scenario = Scenario {
    set: |options, rng| {
        steady(options, rng, 3, SECOND_FAULT_MS + 3_000, &[Promise::NoErrors]);
        make_strict(options, rng);
        let victims = strict_founders(options)[..2].to_vec();
        (redis(options).avoided_hosts, redis(options).request_ms) = (victims, 500);
    },
    ..scenario("strict-second-failover", "the same, and soon after its return another home fails", |s| {
        let victims = redis(&mut s.options).avoided_hosts.clone();
        for (host, at) in victims.into_iter().zip([FAULT_MS, SECOND_FAULT_MS]) {
            let span = s.span(at, at + 300, 2_500);
            fail_host(s, host, span);
        }
    })
};

pub(crate) const SLOW_PAST: Scenario = Scenario {
    set: |options, rng| {
        steady(options, rng, 3, SECOND_FAULT_MS + 3_000, &[Promise::NoErrors]);
        make_strict(options, rng);
        options.disk.sync_us = 15_000;
        let victim = rng.pick(&strict_founders(options));
        let redis = redis(options);
        (redis.avoided_hosts, redis.request_ms, redis.from_ms) = (vec![victim], 500, SECOND_FAULT_MS - 500);
    },
    ..scenario("strict-slow-past", "a home dies soon after an election on a very slow network", |s| {
        s.at(FAULT_MS, Fault::Hold { permille: 1_000, up_to_ms: 500 });
        s.at(FAULT_MS + 2_500, Fault::Hold { permille: 0, up_to_ms: 0 });
        // The other two hold an election meanwhile.
        s.frozen(FAULT_MS + 100..FAULT_MS + 1_700, strict_founders(&s.options)[0]);
        let host = redis(&mut s.options).avoided_hosts[0];
        s.down(SECOND_FAULT_MS..SECOND_FAULT_MS + 2_500, host);
    })
};

pub(crate) const DISKS: Scenario = Scenario {
    set: |options, rng| {
        steady(options, rng, 3, 6_000, &[Promise::NoErrors]);
        make_strict(options, rng);
    },
    must_cover: &["strict_handed_over", "strict_rows_repaired"],
    ..scenario(
        "strict-disks",
        "one home's rows rot, while the others stop gracefully or have a full disk in turn",
        |s| {
            let homes = strict_founders(&s.options);
            let rotting = s.rng.pick(&homes);
            (FAULT_MS..s.length_ms).step_by(40).for_each(|at| s.at(at, Fault::Rot { host: rotting }));
            for (at, &host) in
                (FAULT_MS + 300..).step_by(1_400).zip(homes.iter().filter(|&&host| host != rotting))
            {
                if s.rng.chance(500) {
                    s.at(at, Fault::Drain { host });
                } else {
                    s.at(at, Fault::Full { host, full: true });
                    s.at(at + 800, Fault::Full { host, full: false });
                }
            }
        },
    )
};

pub(crate) const FAULTS: Scenario = Scenario {
    set: |options, rng| {
        (super::FAULTS.set)(options, rng);
        (options.n, options.timeout_factor) = (options.n.max(3), 1);
        // A leader serves a lost row until the scrub finds it, and Raft trusts its syncs.
        options.classes.retain(|class| !matches!(class, FaultClass::SilentLoss | FaultClass::Lies));
        // A group does not survive the loss of a majority of its disks.
        if options.loses_node {
            options.classes.retain(|class| *class != FaultClass::Wipe);
        }
        make_strict(options, rng);
    },
    must_cover: &["strict_round_failed", "strict_copied", "strict_voters_changed"],
    ..scenario("strict-faults", "a strict bucket under the faults and ring changes of an ordinary run", |s| {
        for timed in nemesis::draw(s.rng.draw(), &s.options) {
            s.at(timed.at_ms, timed.fault);
        }
    })
};

pub(crate) const ELECTIONS: Scenario = Scenario {
    set: |options, rng| {
        let hosts = rng.pick(&[3, 3, 4]);
        steady(options, rng, hosts, 7_000, &[]);
        make_strict(options, rng);
    },
    must_cover: &["strict_round_failed", "strict_run_resent", "strict_copied"],
    ..scenario(
        "strict-elections",
        "one home after another is cut off, paused or killed, while messages are late",
        |s| {
            let (permille, up_to_ms) = (s.rng.pick(&[0, 20, 60]), s.rng.pick(&[200, 700]));
            s.at(BEGIN_MS, Fault::Hold { permille, up_to_ms });
            s.at(BEGIN_MS, Fault::Duplicate { permille });
            let (homes, mut at) = (strict_founders(&s.options), FAULT_MS);
            while at < s.length_ms - 1_000 {
                let (host, span, is_one_way) =
                    (s.rng.pick(&homes), s.span(at, at + 200, 1_200), s.rng.chance(300));
                at = span.end - s.rng.below(200);
                match s.rng.below(4) {
                    0 => s.down(span, host),
                    1 => s.frozen(span, host),
                    _ => s.cut_off(span, &[host], is_one_way),
                }
            }
        },
    )
};

pub(crate) const DEPOSED: Scenario = Scenario {
    set: |options, rng| {
        steady(options, rng, 3, 6_000, &[]);
        make_strict(options, rng);
        let redis = redis(options);
        redis.set_mixes(&[Mix::Registers]);
        (redis.from_ms, redis.period_ms, redis.request_ms) = (FAULT_MS, QUIET_PERIOD_MS, 100);
        (redis.clients, redis.burst, redis.think_us) = (6, 4, 30_000);
    },
    ..scenario(
        "strict-deposed",
        "a leader is cut off while it is idle, and gets reads once it has a successor",
        |s| {
            let (homes, periods) =
                (strict_founders(&s.options), (FAULT_MS..s.length_ms).step_by(QUIET_PERIOD_MS as usize));
            for (nth, at) in periods.enumerate() {
                let start = at + QUIET_PERIOD_MS / 2;
                s.cut_off(start..start + QUIET_PERIOD_MS - 200, &[homes[nth % 3]], false);
            }
        },
    )
};

pub(crate) const POWER: Scenario = Scenario {
    set: |options, rng| {
        (super::POWER.set)(options, rng);
        make_strict(options, rng);
    },
    ..scenario(
        "strict-power",
        "all nodes lose power in the middle of a strict bucket's rounds",
        super::POWER.faults,
    )
};

pub(crate) const RING: Scenario = Scenario {
    set: |options, rng| {
        (super::RING.set)(options, rng);
        make_strict(options, rng);
    },
    must_cover: &["strict_voters_changed", "strict_replica_deleted"],
    ..scenario(
        "strict-ring",
        "members join and leave, and a strict bucket's voters follow",
        super::RING.faults,
    )
};

pub(crate) const WIPE: Scenario = Scenario {
    set: with_time_for_restarts,
    must_cover: &["wiped", "strict_voters_changed"],
    ..scenario(
        "strict-wipe",
        "one of the two homes that have the latest writes returns empty, long before the other",
        |s| {
            let (victim, other) = stop_all_with_one_lagging(s);
            s.at(STOP_MS, Fault::Wipe { host: victim });
            s.at(STOP_MS + 10, Fault::Start { host: victim });
            s.at(STOP_MS + 3_500, Fault::Start { host: other });
        },
    )
};

pub(crate) const ROLLBACK: Scenario = Scenario {
    set: with_time_for_restarts,
    must_cover: &["restored"],
    ..scenario(
        "strict-rollback",
        "one of the two homes that have the latest writes returns with an old copy of its disk",
        |s| {
            let (victim, other) = stop_all_with_one_lagging(s);
            s.at(FAULT_MS - 300, Fault::Copy { host: victim });
            s.at(STOP_MS, Fault::Restore { host: victim });
            s.at(STOP_MS + 10, Fault::Start { host: victim });
            let back = STOP_MS + s.rng.between(10, 1_500);
            s.at(back, Fault::Start { host: other });
        },
    )
};

pub(crate) const DIVERGE: Scenario = Scenario {
    set: |options, rng| {
        steady(options, rng, 3, 11_000, &[]);
        make_strict(options, rng);
        let redis = redis(options);
        redis.promises.clear();
        redis.strict.iter_mut().for_each(|strict| strict.forgets_until_ms = Some(LAST_START_MS));
    },
    must_cover: &["restored", "strict_diverged"],
    ..scenario(
        "strict-diverge",
        "the same, but the other returns only after the bucket has gone on without it",
        |s| {
            let (victim, other) = stop_all_with_one_lagging(s);
            s.at(FAULT_MS - 300, Fault::Copy { host: victim });
            s.at(STOP_MS, Fault::Restore { host: victim });
            s.at(STOP_MS + 10, Fault::Start { host: victim });
            s.at(LAST_START_MS, Fault::Start { host: other });
        },
    )
};

pub(crate) fn make_strict(options: &mut RunOptions, rng: &mut Rng) {
    let redis = redis(options);
    // With a short log, a replica that was away needs a copy.
    let (log_bytes, page_rows_max) = (rng.pick(&[2 << 10, 8 << 10, 1 << 20]), rng.pick(&[3, 20, 1000]));
    // A request whose session ends gets an error, so a fault outlasts a session only where errors are allowed.
    let allows_errors = !redis.is_healthy && !redis.promises.contains(&Promise::NoErrors);
    let session_ms = if allows_errors { rng.pick(&[300, 600_000]) } else { rng.pick(&[5_000, 600_000]) };
    redis.strict = Some(StrictOptions { log_bytes, session_ms, page_rows_max, ..StrictOptions::default() });
    redis.promises.extend([Promise::Serializable, Promise::Atomic]);
    redis.mixes.push(Mix::Lease.as_str().to_owned());
    // They explain a missed write by the nodes that had it. Here no write may be missed.
    redis.tracers = 0;
    // Clients begin once the founders have had time for their first election.
    redis.from_ms = redis.from_ms.max(BEGIN_MS + 400);
    // The scrub compares the replicas while clients write.
    options.scrub_ms = rng.pick(&[options.scrub_ms, options.scrub_ms, 2_000]);
}

/// Kills or pauses a host, or cuts some of its links.
fn fail_host(s: &mut Script, host: usize, span: Range<u64>) {
    let (other, is_one_way) = ((host + 1 + s.rng.index(s.hosts - 1)) % s.hosts, s.rng.chance(300));
    match s.rng.below(6) {
        0 | 1 => s.down(span, host),
        5 => s.cut(span, |from, to| to == host && from != host),
        2 => s.frozen(span, host),
        3 => s.cut_off(span, &[host], is_one_way),
        _ => {
            s.cut(span, |from, to| (from, to) == (host, other) || !is_one_way && (to, from) == (host, other))
        }
    }
}

fn with_time_for_restarts(options: &mut RunOptions, rng: &mut Rng) {
    steady(options, rng, 3, 7_500, &[]);
    make_strict(options, rng);
}

/// Lets one home miss some writes, kills all three, and starts that one. Returns the other two.
fn stop_all_with_one_lagging(s: &mut Script) -> (usize, usize) {
    let homes = strict_founders(&s.options);
    s.at(FAULT_MS, Fault::Crash { host: homes[2] });
    homes[..2].iter().for_each(|&host| s.at(STOP_MS, Fault::Crash { host }));
    s.at(STOP_MS + 10, Fault::Start { host: homes[2] });
    if s.rng.chance(500) { (homes[0], homes[1]) } else { (homes[1], homes[0]) }
}

/// The time between two bursts of strict-deposed. Half of it is enough for an election.
const QUIET_PERIOD_MS: u64 = 1_200;
/// By then, the first victim has been back for at least 1.5 s.
const SECOND_FAULT_MS: u64 = FAULT_MS + 4_300;
const STOP_MS: u64 = FAULT_MS + 500;
const LAST_START_MS: u64 = STOP_MS + 4_500;

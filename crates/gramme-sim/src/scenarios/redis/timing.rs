//! Leases beside a wrong clock, and strict buckets on slow disks and networks.

use super::everyday::steady;
use super::strict::make_strict;
use super::{BURST_MS as FAULT_MS, healthy, redis};
use crate::harness::cluster::strict_founders;
use crate::scenarios::faults::Script;
use crate::scenarios::{Scenario, scenario};
use crate::workload::nemesis::Fault;
use crate::workload::options::RunOptions;
use crate::workload::redis::Promise;
use crate::world::rng::Rng;
use gramme_check::redis::Mix;

pub(crate) const ORDINARY_CLOCK: Scenario = Scenario {
    set: |options, rng| {
        healthy(options, rng, 5_000, 600);
        (options.hosts, options.n, options.r, options.w) = (3, 3, 0, 0);
        with_clock_off_by_seconds(options, rng);
    },
    must_cover: &["drained"],
    ..scenario("redis-clock", "one clock is off by seconds, while a node restarts gracefully", |s| {
        let (host, at) = (s.host(), FAULT_MS + s.rng.below(1_500));
        s.at(at, Fault::Drain { host });
    })
};

pub(crate) const CLOCK_STEP: Scenario = Scenario {
    set: |options, rng| {
        healthy(options, rng, 5_000, 600);
        (options.hosts, options.n, options.r, options.w) = (3, 3, 0, 0);
        with_right_clocks(options);
    },
    ..scenario("redis-clock-step", "one clock is set ahead, while its node runs or restarts", |s| {
        let (host, at) = (s.host(), FAULT_MS + s.rng.below(1_500));
        if s.rng.chance(500) {
            s.at(at, Fault::Drain { host });
        }
        let by_ms = s.rng.pick(&[700, 3_000, 60_000]);
        s.at(at + 1, Fault::ClockJump { host, by_ms });
    })
};

pub(crate) const CLOCK: Scenario = Scenario {
    set: |options, rng| {
        steady(options, rng, 3, 7_000, &[]);
        make_strict(options, rng);
        with_clock_off_by_seconds(options, rng);
    },
    ..scenario("strict-clock", "one clock is off by seconds, while nodes leave and return", |s| {
        for at in [FAULT_MS, FAULT_MS + 2_700] {
            let (span, host) = (s.span(at, at + 200, 2_000), s.host());
            if s.rng.chance(700) { s.down(span, host) } else { s.cut_off(span, &[host], false) }
        }
    })
};

pub(crate) const COLD_START: Scenario = Scenario {
    set: |options, rng| {
        steady(options, rng, 3, 9_000, &[]);
        make_strict(options, rng);
        with_right_clocks(options);
        redis(options)
            .set_mixes(&[Mix::Lease, rng.pick(&[Mix::Queue, Mix::Counter, Mix::Stream, Mix::Registers])]);
        redis(options).from_ms = rng.pick(&[FAULT_MS - 800, FAULT_MS]);
    },
    ..scenario(
        "strict-cold-start",
        "after a power failure, two nodes start long before the third, and one has a wrong clock",
        |s| {
            let (wrong, late) = s.pair();
            // A clock that is behind rightly keeps the leases from before alive for longer.
            let has_leases = redis(&mut s.options).from_ms < FAULT_MS;
            let by_ms =
                s.rng.pick(&[3_000, 8_000, 3_600_000]) * if has_leases { 1 } else { s.rng.pick(&[1, -1]) };
            s.at(FAULT_MS, Fault::PowerLoss);
            s.at(FAULT_MS + 10, Fault::ClockJump { host: wrong, by_ms });
            for host in 0..s.hosts {
                let delay_ms =
                    if host == late { s.rng.between(1_000, 6_000) } else { s.rng.between(20, 300) };
                s.at(FAULT_MS + delay_ms, Fault::Start { host });
            }
        },
    )
};

pub(crate) const SLOW_DISKS: Scenario = Scenario {
    set: with_patience,
    ..scenario("strict-slow-disks", "syncs take up to 600 ms from the start, and the leader dies", |s| {
        let (ms, quick) = (s.rng.pick(&[120, 250, 600, 600]), s.rng.index(2 * s.hosts));
        (0..s.hosts).filter(|&host| host != quick).for_each(|host| s.at(0, Fault::SlowSync { host, ms }));
        kill_first_leader(s);
    })
};

pub(crate) const SLOW_NETWORK: Scenario = Scenario {
    set: with_patience,
    ..scenario("strict-slow-network", "messages take up to 100 ms from the start, and the leader dies", |s| {
        let by = s.rng.pick(&[50_000, 100_000]) / s.options.net.latency_max_us().max(1);
        s.at(0, Fault::Slower { by: by as u32 });
        kill_first_leader(s);
    })
};

fn with_right_clocks(options: &mut RunOptions) {
    (options.wall_offset_ms, options.drift_ppm) = (vec![0; options.hosts], vec![0; options.hosts]);
}

/// The clock still agrees with the others.
fn with_clock_off_by_seconds(options: &mut RunOptions, rng: &mut Rng) {
    with_right_clocks(options);
    options.wall_offset_ms[rng.index(options.hosts)] = rng.between(1_100, 4_900) as i64 * rng.pick(&[1, -1]);
    redis(options).set_mixes(&[Mix::Lease]);
}

fn with_patience(options: &mut RunOptions, rng: &mut Rng) {
    steady(options, rng, 3, DEATH_MS + 15_000, &[Promise::Progress { after_ms: DEATH_MS }]);
    make_strict(options, rng);
    let redis = redis(options);
    (redis.think_us, redis.request_ms) = (200_000, 10_000);
    redis.strict.iter_mut().for_each(|strict| strict.session_ms = 600_000);
}

fn kill_first_leader(s: &mut Script) {
    s.at(DEATH_MS, Fault::Crash { host: strict_founders(&s.options)[0] });
}

const DEATH_MS: u64 = 10_000;

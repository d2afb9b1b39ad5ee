//! Scenarios with job queues: blocking pops under faults, and transactions at memory caps.

use super::faults::Script;
use super::{Scenario, redis, regions, scenario};
use crate::workload::admin::AdminCommand;
use crate::workload::jobs::JobOptions;
use crate::workload::jobs::blocking::{BlockingOptions, Fate};
use crate::workload::jobs::capped::{self, CappedOptions};
use crate::workload::jobs::siblings::{self, SiblingOptions};
use crate::workload::nemesis::Fault;
use crate::workload::options::RunOptions;
use crate::workload::redis::RedisOptions;
use crate::world::rng::Rng;
use std::ops::Range;

pub(super) const CAPS: Scenario = Scenario {
    set: |options, rng| {
        without_clients(options, rng, capped::BEGIN_MS + 2_000);
        let limit_bytes =
            (0..options.hosts).map(|_| rng.pick(&[100_000, 100_000, 120_000, 200_000])).collect();
        let (fills_nodes, squeeze_after) =
            (rng.chance(700), rng.between(capped::REQUESTS / 3, capped::REQUESTS * 3 / 2));
        options.jobs = Some(JobOptions::Capped(CappedOptions { limit_bytes, fills_nodes, squeeze_after }));
    },
    must_cover: &[capped::REFUSED, "reserve_asked"],
    ..scenario(
        "jobs-caps",
        "transactions fill queues and nodes with different memory limits, then drain them",
        |s| {
            let permille = s.rng.pick(&[10, 50]);
            s.at(capped::BEGIN_MS, Fault::Hold { permille, up_to_ms: 20 });
        },
    )
};

pub(super) const DEATH: Scenario = Scenario {
    set: |options, rng| {
        with_workers(options, rng, Fate::Dies);
        options.spares = 1;
        options.grow_machines(rng);
    },
    must_cover: &["put_back", "delivery_taken_over"],
    ..scenario("jobs-death", "a node is killed or dies silently during blocking pops", kill)
};

pub(super) const KEEPER: Scenario = Scenario {
    set: |options, rng| with_workers(options, rng, Fate::IsAbsent),
    must_cover: &["put_back"],
    ..scenario("jobs-keeper", "a node that keeps copies of popped jobs is paused or cut off", |s| {
        let (host, span) = victim_and_span(s);
        match s.rng.below(4) {
            0 => s.frozen(span, host),
            1 => {
                s.at(span.start, Fault::Pause { host });
                s.at(span.end, Fault::Thaw { host });
            }
            2 => s.cut(span, |_, to| to == host),
            _ => s.cut_off(span, &[host], false),
        }
    })
};

pub(super) const LINK: Scenario = Scenario {
    set: |options, rng| with_workers(options, rng, Fate::StaysReachable),
    ..scenario("jobs-link", "one link breaks during blocking pops", |s| {
        let (host, span) = victim_and_span(s);
        let ends = [host, (host + 1 + s.rng.index(s.hosts - 1)) % s.hosts];
        s.cut(span, |from, to| ends.contains(&from) && ends.contains(&to));
    })
};

pub(super) const SLOW: Scenario = Scenario {
    set: |options, rng| with_workers(options, rng, Fate::StaysReachable),
    ..scenario("jobs-slow", "packets are retransmitted or a disk is slow during blocking pops", |s| {
        let (host, span) = victim_and_span(s);
        if s.rng.chance(500) {
            s.at(span.start, Fault::Hold { permille: 50, up_to_ms: 600 });
            s.at(span.end, Fault::Hold { permille: 0, up_to_ms: 0 });
        } else {
            s.at(
                span.start,
                Fault::SlowDisk { host, factor: (600_000 / s.options.disk.sync_us.max(1)) as u32 },
            );
            s.at(span.end, Fault::SlowDisk { host, factor: 1 });
        }
    })
};

pub(super) const RESTART: Scenario = Scenario {
    set: |options, rng| with_workers(options, rng, Fate::StaysReachable),
    must_cover: &["drained"],
    ..scenario("jobs-restart", "a node restarts gracefully during blocking pops", |s| {
        let (host, span) = victim_and_span(s);
        s.at(span.start, Fault::Drain { host });
    })
};

pub(super) const REGIONS: Scenario = Scenario {
    set: |options, rng| {
        without_clients(options, rng, REGIONS_FROM_MS + FAULT_MS);
        regions::set_regions(options, rng, 2);
        let workers =
            BlockingOptions { from_ms: REGIONS_FROM_MS, victim: rng.index(options.hosts), fate: Fate::Dies };
        options.jobs = Some(JobOptions::Blocking(workers));
    },
    ..scenario("jobs-regions", "a node dies while one region runs the blocking pops of two", |s| {
        let (host, span) = victim_and_span(s);
        s.down(span, host);
    })
};

pub(super) const STRICT: Scenario = Scenario {
    set: |options, rng| {
        with_workers(options, rng, Fate::Dies);
        options.redis = Some(RedisOptions {
            clients: 0,
            is_healthy: false,
            ..RedisOptions::draw(rng, FROM_MS, FROM_MS + 1, 0)
        });
        redis::strict::make_strict(options, rng);
    },
    must_cover: &["put_back", "delivery_taken_over"],
    ..scenario(
        "strict-jobs",
        "a node is killed or dies silently during blocking pops in a strict bucket",
        kill,
    )
};

pub(super) const SIBLINGS: Scenario = Scenario {
    set: |options, rng| {
        without_clients(options, rng, siblings::BEGIN_MS + FAULT_MS);
        let (victim, siblings_max) = (rng.index(options.hosts), rng.pick(&[12, 100]));
        options.jobs = Some(JobOptions::Siblings(SiblingOptions { victim, siblings_max }));
    },
    ..scenario("jobs-siblings", "a node dies while transactions add siblings to the same keys", kill)
};

fn kill(s: &mut Script) {
    let (host, span) = victim_and_span(s);
    match s.rng.below(3) {
        0 => {
            s.at(span.start, Fault::Destroy { host });
            // Nothing else tells a keeper that the door is not just paused.
            if s.options.spares > 0 {
                let replace = AdminCommand::Replace { old: host, new: s.options.hosts, force: false };
                s.change(span.start + 2_500, (host + 1) % s.options.hosts, &[replace]);
            }
        }
        1 => s.down(span, host),
        _ => {
            let (to, down_ms) = ((host + 1 + s.rng.index(s.hosts - 1)) % s.hosts, s.rng.between(100, 2_000));
            s.at(span.start, Fault::LoseUnsent { from: host, to });
            s.at(span.start, Fault::Crash { host });
            s.at(span.start + down_ms, Fault::Start { host });
        }
    }
}

fn without_clients(options: &mut RunOptions, rng: &mut Rng, length_ms: u64) {
    redis::healthy(options, rng, length_ms, 0);
    (options.n, options.r, options.w) = (3, 0, 0);
    (options.redis, options.partitions) = (None, options.partitions.max(4));
}

fn with_workers(options: &mut RunOptions, rng: &mut Rng, fate: Fate) {
    without_clients(options, rng, FROM_MS + FAULT_MS);
    options.jobs = Some(JobOptions::Blocking(BlockingOptions {
        from_ms: FROM_MS,
        victim: rng.index(options.hosts),
        fate,
    }));
}

/// Returns the victim, and a span that begins while commands are in flight.
fn victim_and_span(s: &mut Script) -> (usize, Range<u64>) {
    let (victim, from_ms) = match &s.options.jobs {
        Some(JobOptions::Blocking(workers)) => (workers.victim, workers.from_ms),
        Some(JobOptions::Siblings(producers)) => (producers.victim, siblings::BEGIN_MS),
        _ => panic!("the scenario has a victim"),
    };
    (victim, from_ms + s.rng.between(5, 90)..from_ms + FAULT_MS)
}

const FROM_MS: u64 = 2_000;
/// By then both regions know where commands run.
const REGIONS_FROM_MS: u64 = 9_000;
/// How long a fault lasts, which is longer than a keeper waits.
const FAULT_MS: u64 = 6_000;

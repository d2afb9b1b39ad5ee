//! Scenarios with concurrent Redis clients. The scenarios up to and including `redis-echo` are *healthy*: nodes can reach each other
//! throughout.

pub(crate) mod conversion;
pub(super) mod everyday;
pub(super) mod safe;
pub(super) mod sessions;
pub(super) mod strict;
pub(super) mod strict_regions;
pub(super) mod timing;

use super::{BEGIN_MS, Scenario, scenario};
use crate::scenarios::faults::Script;
use crate::workload::admin::AdminCommand;
use crate::workload::nemesis;
use crate::workload::nemesis::Fault;
use crate::workload::options::{FaultClass, Healer, RunOptions};
use crate::workload::redis::{Promise, RedisOptions};
use crate::world::rng::Rng;
use gramme_check::redis::Mix;

pub(super) const HEALTHY: Scenario = Scenario {
    set: |options, rng| healthy(options, rng, 2_000, 250),
    must_cover: &["round_wounded", "round_ran_again", "round_coalesced", "read_at_door"],
    ..scenario("redis-healthy", "Redis clients at all nodes race for a few keys", hiccups)
};

pub(super) const STRINGS: Scenario = Scenario {
    set: |options, rng| {
        healthy(options, rng, 2_000, 500);
        (options.n, options.r, options.w) = (3, 0, 0);
        redis(options).set_mixes(&[Mix::Registers]);
    },
    ..scenario("redis-strings", "plain GET and SET race with transactions whose messages are late", |s| {
        s.at(BEGIN_MS, Fault::Hold { permille: 100, up_to_ms: HICCUP_MS });
    })
};

pub(super) const SLOW: Scenario = Scenario {
    set: |options, rng| {
        healthy(options, rng, 2_000, 150);
        redis(options).set_mixes(&[Mix::SlowScript]);
    },
    must_cover: &["round_on_thread"],
    ..scenario("redis-slow", "a slow script competes with short commands for its keys", hiccups)
};

pub(super) const RING: Scenario = Scenario {
    set: |options, rng| {
        healthy(options, rng, 4_500, 700);
        // A write that needs all homes fails if one of them has moved on to the next layout.
        (options.n, options.r, options.w, options.spares) = (3, 0, 0, 2);
        options.grow_machines(rng);
    },
    must_cover: &["ring committed", "home_came", "home_left"],
    ..scenario("redis-ring", "members join, leave and change their weight under Redis clients", |s| {
        hiccups(s);
        let (spare, member) = (s.options.hosts, s.rng.index(s.options.hosts));
        let admin = (member + 1) % s.options.hosts;
        let first = match s.rng.below(3) {
            0 => vec![
                AdminCommand::Join { node: spare, weight: 3 },
                AdminCommand::Join { node: spare + 1, weight: 2 },
            ],
            1 => vec![AdminCommand::Join { node: spare, weight: 1 }, AdminCommand::Leave { node: member }],
            _ => vec![AdminCommand::Replace { old: member, new: spare, force: true }],
        };
        s.change(BEGIN_MS, admin, &first);
        let later = s.rng.between(1_500, 3_000);
        s.change(later, admin, &[AdminCommand::Weight { node: admin, weight: 4 }]);
    })
};

pub(super) const RETURN: Scenario = Scenario {
    set: |options, rng| {
        healthy(options, rng, 2_000, 400);
        (options.n, options.r, options.w) = (3, 0, 0);
        redis(options).from_ms = RETURN_LOAD_MS;
    },
    must_cover: &["took_over"],
    ..scenario("redis-return", "a node that was down returns under Redis clients", |s| {
        hiccups(s);
        let host = s.host();
        let redis = redis(&mut s.options).clone();
        // The node starts shortly before a burst, so that it connects to its peers under load.
        let bursts = (redis.until_ms - redis.from_ms) / redis.period_ms;
        let at = redis.from_ms + s.rng.between(1, bursts) * redis.period_ms - s.rng.below(100);
        s.at(BEGIN_MS, Fault::Crash { host });
        s.at(at, Fault::Start { host });
    })
};

pub(super) const RESTART: Scenario = Scenario {
    set: |options, rng| {
        healthy(options, rng, 2_000, 400);
        (options.n, options.r, options.w) = (3, 0, 0);
    },
    must_cover: &["drained"],
    ..scenario("redis-restart", "a node stops gracefully under Redis clients, and starts again", |s| {
        hiccups(s);
        let host = s.host();
        let redis = redis(&mut s.options).clone();
        let at = redis.from_ms + s.rng.between(1, 2) * redis.period_ms + s.rng.below(20);
        s.at(at, Fault::Drain { host });
    })
};

pub(super) const HANDOVER: Scenario = Scenario {
    set: |options, rng| {
        one_burst(options, rng);
        let redis = redis(options);
        redis.set_mixes(&[rng.pick(&[Mix::Registers, Mix::Transfers, Mix::Queue, Mix::Counter])]);
        (redis.burst, redis.is_healthy) = (60, true);
    },
    must_cover: &["took_over"],
    ..scenario(
        "redis-handover",
        "a primary stops or returns while its locks are busy and messages are late",
        |s| {
            let host = s.host();
            s.at(BEGIN_MS, Fault::Hold { permille: 150, up_to_ms: HICCUP_MS });
            if s.rng.chance(500) {
                s.at(BURST_MS + 100, Fault::Drain { host });
            } else {
                s.at(BEGIN_MS, Fault::Crash { host });
                s.at(BURST_MS + 50, Fault::Start { host });
            }
        },
    )
};

pub(super) const EVENTS: Scenario = Scenario {
    set: |options, rng| {
        (RING.set)(options, rng);
        let redis = redis(options);
        redis.set_mixes(&[Mix::Lease, rng.pick(&[Mix::Lease, Mix::Registers, Mix::Queue])]);
        redis.notifies = true;
    },
    ..scenario(
        "redis-events",
        "leases expire and send keyspace notifications while the ring changes",
        RING.faults,
    )
};

pub(super) const ECHO: Scenario = Scenario {
    set: |options, rng| healthy(options, rng, 2_000, 250),
    must_cover: &["fault: duplicate"],
    ..scenario("redis-echo", "messages between nodes arrive twice under Redis clients", |s| {
        let permille = s.rng.pick(&[30, 300]);
        s.at(BEGIN_MS, Fault::Duplicate { permille });
    })
};

pub(super) const KILL: Scenario = Scenario {
    set: |options, rng| {
        one_burst(options, rng);
        redis(options).promises = vec![Promise::NoErrors, Promise::Atomic];
    },
    must_cover: &["change_sent_again", "entry_adopted"],
    ..scenario("redis-kill", "one process is killed in the middle of Redis transactions", |s| {
        let (host, at) = (s.host(), within_burst(s));
        let to = s.host();
        s.at(at, Fault::LoseUnsent { from: host, to });
        s.at(at, Fault::Crash { host });
        s.at(at + 1_500, Fault::Start { host });
    })
};

pub(super) const POWER: Scenario = Scenario {
    set: |options, rng| {
        one_burst(options, rng);
        redis(options).promises = vec![Promise::Atomic];
    },
    ..scenario("redis-power", "all nodes lose power in the middle of Redis transactions", |s| {
        let at = within_burst(s);
        s.at(at, Fault::PowerLoss);
        (0..s.hosts).for_each(|host| s.at(at + 50, Fault::Start { host }));
    })
};

pub(super) const SPLIT: Scenario = Scenario {
    set: |options, rng| {
        one_burst(options, rng);
        // With W=1, the isolated node keeps acknowledging writes.
        (options.r, options.w) = rng.pick(&[(0, 0), (1, 1)]);
        options.length_ms = BURST_MS + 1_600;
        (redis(options).until_ms, redis(options).burst) = (BURST_MS + 1_600, 8);
    },
    ..scenario("redis-split", "one node is cut off or frozen in the middle of Redis transactions", |s| {
        let (host, at) = (s.host(), within_burst(s));
        let span = at..at + s.rng.between(350, 1_000);
        if s.rng.chance(500) { s.frozen(span, host) } else { s.cut_off(span, &[host], false) }
    })
};

pub(super) const VISITORS: Scenario = Scenario {
    set: |options, rng| {
        (SPLIT.set)(options, rng);
        (options.r, options.w) = (1, 1);
        redis(options).set_mixes(&[Mix::Visitors]);
    },
    ..scenario("redis-visitors", "both sides of a network partition add to the same HyperLogLogs", |s| {
        let (host, at) = (s.host(), within_burst(s));
        let span = at..at + s.rng.between(900, 1_400);
        s.cut_off(span, &[host], false);
    })
};

pub(super) const FAULTS: Scenario = Scenario {
    set: |options, rng| {
        *options = RunOptions::draw(rng.draw());
        options.classes.push(rng.pick(&[FaultClass::Crash, FaultClass::Cut, FaultClass::Freeze]));
        without_other_clients(options);
        (options.healer, options.clients) = (Healer::Exchange, 1);
        let redis = RedisOptions::draw(rng, BEGIN_MS, options.length_ms, 400);
        let has_long_elements = options.classes.iter().any(|class| class.loses_data());
        options.redis = Some(RedisOptions {
            request_ms: options.request_ms,
            is_healthy: false,
            has_long_elements,
            ..redis
        });
        options.draw_timeout_factor(rng.clone().draw());
    },
    must_cover: &["took_over", "change_fenced"],
    ..scenario("redis-faults", "Redis clients under the faults and ring changes of an ordinary run", |s| {
        for timed in nemesis::draw(s.rng.draw(), &s.options) {
            s.at(timed.at_ms, timed.fault);
        }
    })
};

/// Configures a cluster with R + W > N, no straggling messages, and only Redis clients.
pub(super) fn healthy(options: &mut RunOptions, rng: &mut Rng, length_ms: u64, requests: usize) {
    options.hosts = rng.pick(&[3, 3, 4, 5]);
    options.zones = rng.pick(&[1, 3]);
    (options.n, options.r, options.w) =
        rng.pick(&[(3, 0, 0), (3, 0, 0), (3, 0, 0), (3, 2, 3), (3, 3, 1), (2, 0, 0), (1, 0, 0)]);
    let offset_ms = rng.pick(&[1, 1, 10, 200]);
    options.wall_offset_ms = (0..options.hosts).map(|_| rng.below(offset_ms) as i64).collect();
    options.drift_ppm = (0..options.hosts).map(|_| rng.below(40) as i64 - 20).collect();
    (options.net.straggler_permille, options.net.closes_in_order) = (0, true);
    without_other_clients(options);
    (options.length_ms, options.begin_unproven) = (length_ms, false);
    options.request_ms = gramme_core::limits::REQUEST_MS;
    options.redis = Some(RedisOptions::draw(rng, BEGIN_MS, length_ms, requests));
}

/// Delays some messages in most runs, for several round trips but too briefly for any timeout.
fn hiccups(s: &mut Script) {
    if s.rng.chance(600) {
        let (permille, up_to_ms) = (s.rng.pick(&[20, 100]), s.rng.pick(&[HICCUP_MS / 4, HICCUP_MS]));
        s.at(BEGIN_MS, Fault::Hold { permille, up_to_ms });
    }
}

/// Configures clients that send one dense burst of writes whose loss or duplication can be detected.
fn one_burst(options: &mut RunOptions, rng: &mut Rng) {
    healthy(options, rng, BURST_MS + 400, 0);
    (options.n, options.r, options.w) = (3, 0, 0);
    let redis = redis(options);
    redis.set_mixes(rng.pick(&[
        &[Mix::Journal][..],
        &[Mix::Journal, Mix::Counter],
        &[Mix::Counter, Mix::Ledger],
    ]));
    (redis.clients, redis.burst, redis.think_us, redis.is_healthy) = (8, 16, 10, false);
    (redis.from_ms, redis.period_ms) = (BURST_MS, 400);
}

/// Draws a time at which the first requests of the burst from `one_burst` are in flight.
fn within_burst(s: &mut Script) -> u64 {
    // A request takes a few round trips and a sync.
    let request_us = 6 * (s.options.net.base_us + s.options.net.jitter_us) + s.options.disk.sync_us;
    BURST_MS + 1 + s.rng.between(request_us, 6 * request_us) / 1000
}

/// Spreads the bursts of `one_burst` over a longer run.
pub(super) fn run_for(options: &mut RunOptions, length_ms: u64) {
    (options.length_ms, redis(options).until_ms) = (length_ms, length_ms);
}

fn without_other_clients(options: &mut RunOptions) {
    (options.clients, options.fields_clients, options.counter_clients, options.queue_clients) = (0, 0, 0, 0);
    options.watches = false;
}

fn redis(options: &mut RunOptions) -> &mut RedisOptions {
    options.redis.as_mut().expect("the scenario has Redis clients")
}

/// The longest delay of a message in a healthy run.
const HICCUP_MS: u64 = 30;
/// When the clients of `redis-return` begin. By then the peers have noticed that a node was killed.
const RETURN_LOAD_MS: u64 = BEGIN_MS + 400;
/// The start of the burst during which a fault is injected.
const BURST_MS: u64 = 1_500;

//! Scenarios in which caches evict, beside clients of other buckets that must lose nothing.

use super::{Scenario, redis, scenario};
use crate::workload::admin::AdminCommand;
use crate::workload::cache::{BEGIN_MS, CacheOptions, QuotaOptions, Scarce};
use crate::workload::nemesis::Fault;
use crate::workload::options::RunOptions;
use crate::world::rng::Rng;

pub(super) const HEALTHY: Scenario = Scenario {
    set: |options, rng| {
        (redis::HEALTHY.set)(options, rng);
        add_caches(options, rng, true);
    },
    must_cover: &["evicted", "eviction_averted", "waited_for_eviction", "reclaimed"],
    ..scenario("cache-healthy", "clients write more to caches than the nodes can hold", |s| {
        let permille = s.rng.pick(&[0, 20, 100]);
        s.at(BEGIN_MS, Fault::Hold { permille, up_to_ms: 30 });
    })
};

pub(super) const RING: Scenario = Scenario {
    set: |options, rng| {
        (redis::RING.set)(options, rng);
        add_caches(options, rng, true);
        // A partition keeps its tombstones while it moves. So small nodes may fill up meanwhile, and the new node needs room for them.
        let cache = options.cache.as_mut().expect("the scenario has caches");
        cache.may_be_full = true;
        cache.room[options.hosts] = 10_000;
    },
    must_cover: &["evicted", "home_came", "home_left"],
    ..scenario("cache-ring", "a node joins while caches evict", |s| {
        let (at, admin, node) =
            (BEGIN_MS + s.rng.below(2_000), s.rng.index(s.options.hosts), s.options.hosts);
        s.change(at, admin, &[AdminCommand::Join { node, weight: 1 }]);
    })
};

pub(super) const FAULTS: Scenario = Scenario {
    set: |options, rng| {
        // Without fallbacks, no hint can bring back a value that was evicted.
        (options.hosts, options.net.straggler_permille) = (3, 0);
        (options.r, options.w) = rng.pick(&[(0, 0), (1, 1)]);
        add_caches(options, rng, false);
    },
    must_cover: &["evicted", "took_over", "reclaimed"],
    ..scenario("cache-faults", "nodes crash, freeze and are cut off while caches evict", |s| {
        let mut at = BEGIN_MS + 500;
        while at + 500 < s.length_ms {
            let (host, span) = (s.host(), at..at + s.rng.between(300, 1_500));
            at = span.end + s.rng.below(800);
            match s.rng.below(3) {
                0 => s.down(span, host),
                1 => s.frozen(span, host),
                _ => s.cut_off(span, &[host], false),
            }
        }
    })
};

pub(super) const ABSENT: Scenario = Scenario {
    set: |options, rng| {
        (options.hosts, options.net.straggler_permille) = (3, 0);
        add_long_caches(options, rng).has_majority = true;
    },
    must_cover: &["evicted", "cache_forgot", "cache_purged"],
    ..scenario("cache-absent", "a home is away while the caches turn over several times", |s| {
        let (host, from) = (s.host(), BEGIN_MS + s.rng.between(1_000, 4_000));
        let span = from..from + s.rng.between(5_000, 9_000);
        match s.rng.below(3) {
            0 => s.down(span, host),
            1 => s.frozen(span, host),
            _ => s.cut_off(span, &[host], false),
        }
    })
};

pub(super) const QUOTA_HEALTHY: Scenario = Scenario {
    set: |options, rng| {
        (HEALTHY.set)(options, rng);
        add_quotas(options, rng);
    },
    must_cover: &["evicted", "quota_refused"],
    ..scenario(
        "quota-healthy",
        "clients exceed the quotas of caches and of an ordinary bucket",
        HEALTHY.faults,
    )
};

pub(super) const QUOTA_FAULTS: Scenario = Scenario {
    set: |options, rng| {
        (FAULTS.set)(options, rng);
        add_quotas(options, rng);
    },
    must_cover: &["evicted", "quota_refused", "took_over"],
    ..scenario(
        "quota-faults",
        "nodes crash, freeze and are cut off while buckets are at their quotas",
        FAULTS.faults,
    )
};

pub(super) const QUOTA_BACKLOG: Scenario = Scenario {
    set: |options, rng| {
        (QUOTA_FAULTS.set)(options, rng);
        let quota =
            options.cache.as_mut().and_then(|cache| cache.quota.as_mut()).expect("the scenario has quotas");
        (quota.first_refuses, quota.has_backlog) = (true, true);
    },
    must_cover: &["quota_refused", "expired"],
    ..scenario("quota-backlog", "expired keys and a job queue fill a quota while a node is down", |s| {
        let host = s.host();
        s.down(BEGIN_MS - 500..s.length_ms, host);
    })
};

/// Limits the buckets by quotas instead of by the size of the hosts.
fn add_quotas(options: &mut RunOptions, rng: &mut Rng) {
    let cache = options.cache.as_mut().expect("the scenario has caches");
    cache.quota = Some(QuotaOptions {
        keys_max: rng.between(30, 60),
        first_refuses: rng.chance(500),
        has_backlog: false,
    });
    cache.think_us = 20_000;
    cache.room.fill(10_000);
}

/// Adds caches whose clients work for a quarter of a minute.
pub(super) fn add_long_caches<'o>(options: &'o mut RunOptions, rng: &mut Rng) -> &'o mut CacheOptions {
    add_caches(options, rng, false);
    (options.length_ms, options.think_ms) = (BEGIN_MS + 16_000, 500);
    // Long enough that nodes which are short of space remove expired values before they are due.
    options.expiry_after_ms = options.expiry_after_ms.max(8_000);
    let cache = options.cache.as_mut().expect("the scenario has caches");
    (cache.requests, cache.think_us) = (600, 25_000);
    cache
}

pub(super) fn add_caches(options: &mut RunOptions, rng: &mut Rng, is_healthy: bool) {
    options.length_ms = BEGIN_MS + 5_000;
    let (scarce, room) =
        (rng.pick(&[Scarce::MemoryForValues, Scarce::MemoryForKeys, Scarce::Disk]), rng.between(80, 160));
    // With memory for keys alone, the tombstones of a second's evictions must fit too.
    let room = if scarce == Scarce::MemoryForKeys { room + 100 } else { room };
    let room = room * options.n as u64 / options.hosts as u64 + 20;
    options.cache = Some(CacheOptions {
        clients: 4,
        requests: 200,
        think_us: rng.pick(&[5_000, 20_000]),
        scarce,
        room: (0..options.machines()).map(|_| room * rng.pick(&[1, 1, 1, 3])).collect(),
        scale_bits: 6,
        is_healthy,
        may_be_full: false,
        has_majority: false,
        roams: false,
        quota: None,
    });
}

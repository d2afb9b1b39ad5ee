//! Scenarios with two or three regions, 100 ms apart (docs/protocol/regions.md). Host h is in region h modulo the number of regions, and
//! clients use the hosts of all regions.

use super::faults::Script;
use super::large::ordinary_faults;
use super::{BEGIN_MS, Scenario, scenario};
use crate::workload::admin::AdminCommand;
use crate::workload::nemesis::{self, Fault};
use crate::workload::options::{FaultClass, Healer, RegionOptions, RunOptions};
use crate::workload::redis::RedisOptions;
use crate::workload::{Action, Mix, Step, active_active};
use crate::world::rng::Rng;
use std::ops::Range;

pub(super) const FAULTS: Scenario = Scenario {
    set: |options, rng| {
        *options = RunOptions::draw(rng.draw());
        let (count, spares) = (rng.pick(&[2, 2, 3]), options.spares);
        set_regions(options, rng, count);
        options.spares = spares;
        options.grow_machines(rng);
    },
    must_cover: &["region_push_confirmed", "region_push_dropped", "region_pull_whole", "region_read"],
    ..scenario(
        "regions-faults",
        "two or three regions under the faults and ring changes of an ordinary run",
        ordinary_faults_and_cut,
    )
};

/// A run takes a fraction of the time of one of [`FAULTS`], so a campaign can try many more orders of events.
pub(super) const SMALL: Scenario = Scenario {
    set: |options, rng| {
        *options = RunOptions::draw(rng.draw());
        let count = rng.pick(&[2, 2, 3]);
        set_regions(options, rng, count);
        (options.n, options.r, options.w) = (options.n.min(2), options.r.min(2), options.w.min(2));
        (options.hosts, options.partitions, options.shards) = (2 * count, 2, 1);
        (options.clients, options.think_ms, options.mix) = (3, 250, rng.pick(&[Mix::Ordinary, Mix::Churn]));
        (options.fields_clients, options.counter_clients, options.queue_clients) = (0, 0, 0);
        options.loses_node = false;
        options.wall_offset_ms.truncate(options.hosts);
        options.drift_ppm.truncate(options.hosts);
    },
    must_cover: &[
        "region_push_confirmed",
        "region_push_dropped",
        "region_pull_whole",
        "region_overwritten_seen",
    ],
    ..scenario(
        "regions-small",
        "two or three regions of two nodes and two partitions, under the faults of an ordinary run",
        ordinary_faults_and_cut,
    )
};

pub(super) const CUT: Scenario = Scenario {
    set: |options, rng| {
        let count = rng.pick(&[2, 3]);
        set_regions(options, rng, count);
        (options.mix, options.length_ms, options.think_ms) = (Mix::Churn, 40_000, 500);
        options.regions.iter_mut().for_each(|regions| regions.link_bytes_per_s = 125_000);
    },
    shape: |_, clients| clients.iter_mut().for_each(|steps| steps.retain(|step| step.at_ms < 16_000)),
    must_cover: &["region_pull_whole", "region_push_dropped"],
    ..scenario(
        "regions-cut",
        "clients delete while a region is cut off, and it returns long after they have stopped",
        |s| {
            let (from, region) = (s.rng.between(5_000, 9_000), s.rng.index(2));
            cut_region(s, from..s.length_ms, region);
        },
    )
};

pub(super) const LINK: Scenario = Scenario {
    set: |options, rng| {
        let count = rng.pick(&[2, 3]);
        set_regions(options, rng, count);
        (options.mix, options.length_ms, options.think_ms) = (Mix::Churn, 30_000, 300);
        options.classes = vec![FaultClass::Crash];
        options.regions.iter_mut().for_each(|regions| regions.are_linked = false);
    },
    must_cover: &["ring committed", "region_pull_whole"],
    ..scenario("regions-link", "regions are linked one by one while clients delete and nodes crash", |s| {
        let until = s.length_ms / 2;
        nemesis::draw(s.rng.draw(), &RunOptions { length_ms: until, ..s.options.clone() })
            .into_iter()
            .for_each(|timed| s.at(timed.at_ms, timed.fault));
        let links: &[(usize, usize)] =
            if s.options.region_count() == 2 { &[(0, 1)] } else { &[(0, 1), (0, 2), (1, 2), (2, 1)] };
        // An attempt during the crashes may fail, so each is repeated afterwards.
        for (turn, &(own, region)) in links.iter().enumerate() {
            for at in [s.rng.between(3_000, until), until + 3_000 * (turn as u64 + 1)] {
                s.change(at, own, &[AdminCommand::AddRegion { region }]);
            }
        }
    })
};

pub(super) const PARK: Scenario = Scenario {
    set: |options, rng| {
        set_regions(options, rng, 2);
        (options.mix, options.length_ms, options.think_ms) = (Mix::Churn, 60_000, 600);
        options.keys = 4;
        add_crdt_clients(options, rng.pick(&[24_000, 24_000, 60_000]));
    },
    shape: |_, clients| clients.iter_mut().for_each(|steps| steps.retain(|step| step.at_ms < 24_000)),
    must_cover: &["ring committed", "region_delete_applied"],
    ..scenario(
        "regions-park",
        "one region or both park the other during a long cut, forget deletes, and link it again",
        |s| {
            cut_region(s, 12_000..52_000, 1);
            for own in 0..s.rng.between(1, 2) as usize {
                s.change(13_000, own, &[AdminCommand::ParkRegion { region: 1 - own }]);
                let back = s.rng.between(50_000, 58_000);
                s.change(back, own, &[AdminCommand::ReturnRegion { region: 1 - own }]);
            }
            if s.rng.chance(300) {
                let (host, at) = (s.host(), s.rng.between(45_000, 52_000));
                s.at(at, Fault::SilentLoss { host });
                s.at(at + 1, Fault::Crash { host });
                s.at(at + 500, Fault::Start { host });
            }
        },
    )
};

pub(super) const PARK_THREE: Scenario = Scenario {
    set: |options, rng| {
        set_regions(options, rng, 3);
        (options.mix, options.length_ms, options.think_ms) = (Mix::Churn, 105_000, 600);
        options.keys = 4;
        // Their writes keep the third region behind the frontier of the second, so half of the runs do without.
        if rng.chance(500) {
            add_crdt_clients(options, 34_000);
        } else {
            (options.fields_clients, options.counter_clients, options.queue_clients) = (0, 0, 0);
        }
    },
    // Only the first region writes near the cut, so the third has seen everything below the frontier of the second.
    shape: |options, clients| {
        let is_kept = |step: &Step| {
            step.at_ms < 9_000 || (19_000..34_000).contains(&step.at_ms) && options.region_of(step.host) == 0
        };
        clients.iter_mut().for_each(|steps| steps.retain(is_kept));
    },
    must_cover: &["region_delete_applied", "region_check_postponed"],
    ..scenario(
        "regions-park-three",
        "three regions park each other, and two are linked again before the third",
        |s| {
            // The third region is most dangerous before the second has advanced its frontier.
            let latest = s.rng.pick(&[68_000, 68_000, 82_000]);
            let third_is_back = s.rng.between(64_000, latest);
            // The second region is cut off first, so it never has some of the values that the third keeps and the first deletes.
            s.cut(18_000..62_000, |from, to| from % 3 + to % 3 == 1);
            s.cut(18_000..third_is_back, |from, to| from % 3 + to % 3 == 3);
            s.cut(24_000..third_is_back, |from, to| from % 3 + to % 3 == 2 && from % 3 != 1);
            for own in 0..3 {
                let others = || (0..3).filter(move |&region| region != own);
                s.change(
                    25_000,
                    own,
                    &others().map(|region| AdminCommand::ParkRegion { region }).collect::<Vec<_>>(),
                );
            }
            let later = third_is_back + 16_000;
            for (at, own, region) in [
                (60_000, 0, 1),
                (60_000, 1, 0),
                (third_is_back, 1, 2),
                (third_is_back, 2, 1),
                (later, 0, 2),
                (later, 2, 0),
            ] {
                s.change(at, own, &[AdminCommand::ReturnRegion { region }]);
            }
        },
    )
};

pub(super) const SET_BACK: Scenario = Scenario {
    set: |options, rng| {
        set_regions(options, rng, 2);
        (options.mix, options.length_ms, options.think_ms) = (Mix::Churn, 70_000, 400);
        options.keys = 4;
        add_crdt_clients(options, 20_000);
    },
    shape: |_, clients| clients.iter_mut().for_each(|steps| steps.retain(|step| step.at_ms < 20_000)),
    must_cover: &["region_delete_applied"],
    ..scenario(
        "regions-set-back",
        "all disks of a region are restored from before deletes that the other has forgotten",
        |s| {
            let hosts = hosts_of(s, 1);
            hosts.iter().for_each(|&host| s.at(10_000, Fault::Copy { host }));
            hosts.iter().for_each(|&host| s.at(66_000, Fault::Restore { host }));
            hosts.iter().for_each(|&host| s.at(66_500, Fault::Start { host }));
        },
    )
};

pub(super) const LOST: Scenario = Scenario {
    set: |options, rng| {
        set_regions(options, rng, 2);
        options.length_ms = 14_000;
        add_crdt_clients(options, 14_000);
        (options.request_ms, options.attempt_ms, options.lost_return) = (1_000, 1_000, false);
        options.regions.iter_mut().for_each(|regions| regions.are_writes_confirmed = true);
    },
    shape: |_, clients| {
        let is_late = |step: &Step| step.at_ms > 3_000 && !matches!(step.action, Action::List { .. });
        clients.iter_mut().for_each(|steps| steps.retain(is_late));
    },
    must_cover: &["ring committed"],
    ..scenario("regions-lost", "a region is destroyed and removed, while clients write with regions=1", |s| {
        let at = s.rng.between(10_000, 13_000);
        hosts_of(s, 1).into_iter().for_each(|host| s.at(at, Fault::Destroy { host }));
        s.change(at + 500, 0, &[AdminCommand::RemoveRegion { region: 1 }]);
    })
};

pub(super) const LOST_ROWS: Scenario = Scenario {
    set: |options, rng| {
        set_regions(options, rng, 2);
        (options.fields_clients, options.queue_clients, options.keys) = (0, 0, 4);
        (options.classes, options.cache_bytes, options.think_ms) = (vec![FaultClass::SilentLoss], 0, 200);
    },
    shape: |_, clients| clients.iter_mut().for_each(|steps| steps.retain(|step| step.at_ms < 6_000)),
    must_cover: &["lost in silence", "region_repair_sent", "region_audit_equal"],
    ..scenario(
        "regions-lost-rows",
        "a disk silently loses rows just before another region pulls from it",
        |s| {
            cut_region(s, 3_000..s.length_ms, 1);
            let host = s.host();
            (0..10).for_each(|_| s.at(s.length_ms - 100, Fault::SilentLoss { host }));
        },
    )
};

pub(super) const CACHE: Scenario = Scenario {
    set: |options, rng| {
        set_regions(options, rng, 2);
        // Without fallbacks, no hint can bring back a value that was evicted.
        (options.hosts, options.net.straggler_permille, options.think_ms) = (6, 0, 300);
        super::cache::add_caches(options, rng, false);
    },
    must_cover: &["evicted", "reclaimed", "region_pull_whole", "used_in_other_region"],
    ..scenario("regions-cache", "two regions evict from the same caches, and their link fails", |s| {
        let span = s.span(3_000, 6_000, 3_000);
        cut_region(s, span, 1);
    })
};

pub(super) const CACHE_APART: Scenario = Scenario {
    set: |options, rng| {
        set_regions(options, rng, 2);
        (options.hosts, options.net.straggler_permille) = (6, 0);
        super::cache::add_long_caches(options, rng).roams = true;
    },
    must_cover: &["cache_forgot", "cache_purged", "cache_cut_off"],
    ..scenario(
        "regions-cache-apart",
        "clients write the same keys of a cache in two regions that are cut apart",
        |s| {
            let from = s.rng.between(3_500, 6_000);
            let span = from..from + s.rng.between(6_000, 10_000);
            cut_region(s, span, 1);
        },
    )
};

pub(super) const REDIS: Scenario = Scenario {
    set: active_active_clients,
    must_cover: &[
        "drained another region's write",
        "written after expiry",
        "ttl changed",
        "region_pull_whole",
    ],
    ..scenario("regions-redis", "each region runs Redis commands on the same keys, and the link fails", |s| {
        let (span, region) = (s.span(active_active::BEGIN_MS, s.length_ms, 5_000), s.rng.index(2));
        cut_region(s, span, region);
    })
};

pub(super) const REDIS_FAULTS: Scenario = Scenario {
    set: |options, rng| {
        active_active_clients(options, rng);
        options.classes = vec![FaultClass::Crash, FaultClass::Cut, FaultClass::Weather, FaultClass::Freeze];
    },
    must_cover: &["drained another region's write", "took_over"],
    ..scenario(
        "regions-redis-faults",
        "the same, while nodes crash, freeze and are cut off",
        ordinary_faults_and_cut,
    )
};

pub(super) const COMMANDS: Scenario = Scenario {
    set: redis_clients,
    must_cover: &["region_ran"],
    ..scenario(
        "regions-commands",
        "Redis clients in two regions race for keys whose commands run in the first",
        |_| {},
    )
};

pub(super) const COMMANDS_FAULTS: Scenario = Scenario {
    set: |options, rng| {
        redis_clients(options, rng);
        options.redis.iter_mut().for_each(|redis| redis.is_healthy = false);
    },
    must_cover: &["region_ran"],
    ..scenario(
        "regions-commands-faults",
        "the same, while the link fails, messages are duplicated and a node crashes",
        |s| {
            let span = s.span(REDIS_FROM_MS, s.length_ms, 6_000);
            s.at(REDIS_FROM_MS, Fault::Duplicate { permille: 200 });
            if s.rng.chance(500) {
                cut_region(s, span, 1);
            } else {
                let host = s.host();
                s.at(span.start, Fault::Crash { host });
                s.at(span.end, Fault::Start { host });
            }
        },
    )
};

fn active_active_clients(options: &mut RunOptions, rng: &mut Rng) {
    let count = rng.pick(&[2, 2, 3]);
    set_regions(options, rng, count);
    (options.clients, options.fields_clients, options.counter_clients, options.queue_clients) = (0, 0, 0, 0);
    (options.length_ms, options.partitions, options.watches) = (active_active::BEGIN_MS + 5_000, 4, false);
    options.regions.iter_mut().for_each(|regions| regions.is_active_active = true);
    // On a slow network, more pushes arrive between a round's read and its commit.
    options.net.base_us = rng.pick(&[options.net.base_us, 10_000]);
}

/// Adds clients of counters and collections. Only the Redis clients delete whole keys, since their checker knows what parking may undo.
fn add_crdt_clients(options: &mut RunOptions, until_ms: u64) {
    (options.counter_clients, options.fields_cleared, options.queue_clients) = (2, false, 0);
    let regions = options.regions.as_mut().expect("the scenario has regions");
    (regions.is_active_active, options.writes_until_ms) = (true, Some(until_ms));
}

fn redis_clients(options: &mut RunOptions, rng: &mut Rng) {
    super::redis::healthy(options, rng, 13_000, 0);
    (options.n, options.r, options.w) = (3, 0, 0);
    set_regions(options, rng, 2);
    options.wall_offset_ms.iter_mut().for_each(|offset_ms| *offset_ms = offset_ms.rem_euclid(10));
    options.drift_ppm.iter_mut().for_each(|ppm| *ppm %= 20);
    options.redis = Some(RedisOptions::draw(rng, REDIS_FROM_MS, options.length_ms, 250));
}

/// By this time, all nodes know which region runs the commands.
const REDIS_FROM_MS: u64 = 8_000;

/// Makes `count` linked regions of three or four nodes. A buffered write may be lost with its nodes, so these runs have none.
pub(super) fn set_regions(options: &mut RunOptions, rng: &mut Rng, count: usize) {
    options.regions = Some(RegionOptions { count, are_linked: true, ..RegionOptions::default() });
    (options.hosts, options.spares) = (count * if count == 2 { rng.pick(&[3, 4]) } else { 3 }, 0);
    (options.healer, options.partitions) = (Healer::Exchange, options.partitions.min(8));
    (options.buffered, options.n) = (false, options.n.min(3));
    (options.r, options.w) = (options.r.min(3), options.w.min(3));
    options.length_ms += 3_000;
    options.wall_offset_ms.truncate(options.hosts);
    options.drift_ppm.truncate(options.hosts);
    options.grow_machines(rng);
}

fn ordinary_faults_and_cut(s: &mut Script) {
    ordinary_faults(s);
    if s.rng.chance(500) {
        let (span, region) = (s.span(BEGIN_MS, s.length_ms, 9_000), s.rng.index(2));
        cut_region(s, span, region);
    }
}

pub(super) fn hosts_of(s: &Script, region: usize) -> Vec<usize> {
    (0..s.hosts).filter(|&host| s.options.region_of(host) == region).collect()
}

pub(super) fn cut_region(s: &mut Script, span: Range<u64>, region: usize) {
    let hosts = hosts_of(s, region);
    s.cut_off(span, &hosts, false);
}

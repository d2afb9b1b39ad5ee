//! A strict bucket with Redis clients in two or three regions, of which one has its voters.

use super::everyday::steady;
use super::strict::make_strict;
use super::{redis, run_for};
use crate::check::evidence::Violation;
use crate::harness::cluster::strict_founders;
use crate::scenarios::regions::{cut_region, hosts_of, set_regions};
use crate::scenarios::{Scenario, scenario};
use crate::workload::admin::AdminCommand;
use crate::workload::nemesis::{self, Fault};
use crate::workload::options::{FaultClass, RunOptions};
use crate::workload::redis::Promise;
use crate::world::rng::Rng;

pub(crate) const CUT: Scenario = Scenario {
    set: |options, rng| {
        let (count, is_confirmed) = (rng.pick(&[2, 2, 3]), rng.chance(300));
        in_regions(options, rng, count, is_confirmed);
    },
    must_cover: &["strict_run_resent", "strict_copied"],
    ..scenario("strict-regions-cut", "the link between regions fails, and so does the bucket's leader", |s| {
        let permille = s.rng.pick(&[0, 200]);
        s.at(FROM_MS, Fault::Duplicate { permille });
        let (cut, region) = (s.span(FROM_MS, UNTIL_MS, 6_000), s.rng.index(2));
        cut_region(s, cut, region);
        let (outage, leader) = (s.span(FROM_MS, UNTIL_MS, 2_000), strict_founders(&s.options)[0]);
        if s.rng.chance(500) { s.down(outage, leader) } else { s.frozen(outage, leader) }
    })
};

pub(crate) const FAULTS: Scenario = Scenario {
    set: |options, rng| {
        let is_confirmed = rng.chance(300);
        in_regions(options, rng, 2, is_confirmed);
        options.classes = vec![FaultClass::Crash, FaultClass::Cut, FaultClass::Weather, FaultClass::Freeze];
        options.spares = 2;
        options.grow_machines(rng);
    },
    must_cover: &["ring committed", "strict_voters_changed", "strict_replica_deleted"],
    ..scenario(
        "strict-regions-faults",
        "nodes of both regions crash, freeze, are cut off, join and leave",
        |s| {
            let while_clients_work = RunOptions { length_ms: s.length_ms - FROM_MS, ..s.options.clone() };
            for timed in nemesis::draw(s.rng.draw(), &while_clients_work) {
                s.at(FROM_MS + timed.at_ms, timed.fault);
            }
        },
    )
};

pub(crate) const CONVERT: Scenario = Scenario {
    set: |options, rng| {
        let count = rng.pick(&[2, 2, 3]);
        in_regions(options, rng, count, false);
        // The clients use all regions, of which the first runs their commands, or only the second.
        let avoided = if rng.chance(500) { hosts_outside(options, 1) } else { Vec::new() };
        let redis = redis(options);
        redis.avoided_hosts = avoided;
        redis.strict.iter_mut().for_each(|strict| strict.begins_ordinary = true);
        // If the conversion is aborted, the ordinary rules apply.
        redis.promises.clear();
        (redis.from_ms, redis.until_ms) = (FIRST_WRITE_MS, FIRST_WRITE_MS + 2_000);
    },
    must_cover: &["made strict", "strict_opened", "strict_not_empty"],
    ..scenario("strict-regions-convert", "an empty bucket is converted as its clients begin to write", |s| {
        let (hosts, lead_ms) = (hosts_of(s, 0), s.rng.pick(&[100, 500, 3_000]));
        let (at, host) = (FIRST_WRITE_MS + 30 - s.rng.below(lead_ms), s.rng.pick(&hosts));
        s.at(at, Fault::Order { host, order: AdminCommand::MakeStrict });
        if s.rng.chance(500) {
            let (span, victim) = (s.span(at, at + 2_000, 1_500), s.host());
            s.down(span, victim);
        }
    })
};

pub(crate) const LINK: Scenario = Scenario {
    set: |options, rng| {
        in_regions(options, rng, 2, false);
        options.regions.iter_mut().for_each(|regions| regions.are_linked = false);
        let new_region = hosts_outside(options, 0);
        let redis = redis(options);
        (redis.avoided_hosts, redis.from_ms, redis.until_ms) = (new_region, 2_000, 5_000);
        redis.promises.push(Promise::NoErrors);
    },
    must_cover: &["ring committed", "strict_copied"],
    ..scenario("strict-regions-link", "a new region is linked while clients use a strict bucket", |s| {
        let at = s.rng.between(2_000, 4_000);
        s.change(at, 0, &[AdminCommand::AddRegion { region: 1 }]);
    })
};

pub(crate) const LOST: Scenario = Scenario {
    set: |options, rng| {
        in_regions(options, rng, 2, true);
        options.lost_return = false;
        let redis = redis(options);
        redis.strict.iter_mut().for_each(|strict| strict.region = 1);
        // A read may have shown a write that was never acknowledged, and is lost.
        redis.promises.retain(|promise| *promise != Promise::Serializable);
    },
    must_cover: &["ring committed", "strict recovered", "strict_voters_changed"],
    ..scenario(
        "strict-regions-lost",
        "the voters' region is destroyed while clients write with regions=1",
        |s| {
            let at = s.rng.between(FROM_MS + 500, UNTIL_MS - 1_000);
            // What is on the way is lost too.
            cut_region(s, at - 200..at + 1, 1);
            hosts_of(s, 1).into_iter().for_each(|host| s.at(at, Fault::Destroy { host }));
            s.change(at + 500, 0, &[AdminCommand::RemoveRegion { region: 1 }]);
            s.at(at + 1_000, Fault::Order { host: 0, order: AdminCommand::Recover });
        },
    )
};

pub(crate) const THIRD: Scenario = Scenario {
    set: |options, rng| {
        in_regions(options, rng, 3, false);
        options.regions.iter_mut().for_each(|regions| regions.are_linked = false);
        let new_regions = hosts_outside(options, 0);
        redis(options).avoided_hosts = new_regions;
    },
    extra_check: |_, facts| match facts.counts.get("ring committed") {
        Some(3) => Vec::new(),
        commits => vec![Violation::new("regions linked", format!("{commits:?} of 3 plans were committed"))],
    },
    ..scenario(
        "strict-regions-third",
        "two new regions are linked with the first, and then with each other",
        |s| {
            s.change(3_000, 0, &[1, 2].map(|region| AdminCommand::AddRegion { region }));
            for (own, region) in [(1, 2), (2, 1)] {
                let at = s.rng.between(8_000, 9_500);
                s.change(at, own, &[AdminCommand::AddRegion { region }]);
            }
        },
    )
};

pub(crate) const RIVALS: Scenario = Scenario {
    set: |options, rng| {
        let is_confirmed = rng.chance(500);
        in_regions(options, rng, 3, is_confirmed);
        options.lost_return = false;
        run_for(options, UNTIL_MS + 4_000);
        let redis = redis(options);
        // Only without confirmation could the loser acknowledge a write. But then the writes before the loss have no copy elsewhere.
        if !is_confirmed {
            redis.from_ms = FROM_MS + 1_500;
        }
        redis.strict.iter_mut().for_each(|strict| strict.region = 1);
        redis.promises.retain(|promise| *promise != Promise::Serializable);
    },
    must_cover: &["strict recovered"],
    ..scenario(
        "strict-regions-rivals",
        "the voters' region is destroyed, and both others recover the bucket at once",
        |s| {
            let at = s.rng.between(FROM_MS + 500, FROM_MS + 1_500);
            hosts_of(s, 1).into_iter().for_each(|host| s.at(at, Fault::Destroy { host }));
            for host in [0, 2] {
                s.change(at + 500, host, &[AdminCommand::RemoveRegion { region: 1 }]);
                let later = at + 1_500 + s.rng.pick(&[0, 0, 30, 1_500]);
                s.at(later, Fault::Order { host, order: AdminCommand::Recover });
            }
        },
    )
};

fn in_regions(options: &mut RunOptions, rng: &mut Rng, count: usize, is_confirmed: bool) {
    steady(options, rng, 3, UNTIL_MS, &[]);
    set_regions(options, rng, count);
    options.regions.iter_mut().for_each(|regions| regions.are_writes_confirmed = is_confirmed);
    options.wall_offset_ms.iter_mut().for_each(|offset_ms| *offset_ms = offset_ms.rem_euclid(200));
    options.drift_ppm.iter_mut().for_each(|ppm| *ppm %= 20);
    make_strict(options, rng);
    redis(options).from_ms = FROM_MS;
}

fn hosts_outside(options: &RunOptions, region: usize) -> Vec<usize> {
    (0..options.hosts).filter(|&host| options.region_of(host) != region).collect()
}

/// When clients work. By then the regions are connected, and know the bucket's settings.
const FROM_MS: u64 = 6_000;
const UNTIL_MS: u64 = 10_000;
const FIRST_WRITE_MS: u64 = 8_000;

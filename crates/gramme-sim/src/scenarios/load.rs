//! Scenarios that measure throughput and latency: under load, with a slow disk, and when many keys are deleted
//! ([`crate::scenarios::expectations`]).

use super::{BEGIN_MS, Scenario, default_quorums, scenario};
use crate::scenarios::expectations;
use crate::workload::nemesis::Fault;
use crate::workload::options::RunOptions;
use crate::workload::{Action, ContextSource, Expected, Step};
use crate::world::node_id;
use std::ops::Range;

pub(super) const D8: Scenario = Scenario {
    set: |options, _| {
        (options.net.straggler_permille, options.disk.sync_us) = (0, 500);
        (options.request_ms, options.attempt_ms) = (1000, 300);
        (options.length_ms, options.think_ms, options.keys) = (40_000, 25, 4);
        // Use one shard and eight clients, because a node needs a few replies a second from a peer to judge its speed.
        (options.shards, options.clients) = (1, 8);
    },
    shape: |_, clients| clients.iter_mut().flatten().for_each(default_quorums),
    extra_check: |evidence, facts| expectations::slow_node(evidence, facts, node_id(SLOW), SLOW_MS),
    must_cover: &["peer_degraded"],
    ..scenario("D8", "one disk is a hundred times slower", |s| {
        s.at(SLOW_MS, Fault::SlowDisk { host: SLOW, factor: 100 });
        s.at(s.length_ms, Fault::SlowDisk { host: SLOW, factor: 1 });
    })
};

pub(super) const D23: Scenario = Scenario {
    set: |options, _| {
        (options.clients, options.think_ms, options.length_ms) = (14, 20, 34_000);
        (options.disk.sync_us, options.keys, options.siblings_max) = (15_000, 4, 8);
        // Frames are late only during the overload. At other times, a few of them would outweigh the 5 % that are measured.
        options.net.straggler_permille = 0;
        options.catch_up_ms =
            vec![expectations::BEFORE_MS.start, OVERLOAD_MS.end + expectations::RECOVERY_MS];
    },
    shape: |_, clients| {
        // Most clients send requests only during the overload.
        for steps in clients.iter_mut().skip(expectations::STEADY_CLIENTS) {
            steps.retain(|step| OVERLOAD_MS.contains(&step.at_ms));
            steps.truncate(60);
            steps.iter_mut().for_each(|step| step.at_ms = OVERLOAD_MS.start);
        }
        // The other clients take the same steps before and after the overload, so that the throughput can be compared.
        for steps in clients.iter_mut().take(expectations::STEADY_CLIENTS) {
            let before = steps.iter().filter(|step| expectations::BEFORE_MS.contains(&step.at_ms));
            let later = OVERLOAD_MS.end + expectations::RECOVERY_MS - expectations::BEFORE_MS.start;
            let again: Vec<Step> = before.map(|step| Step { at_ms: step.at_ms + later, ..*step }).collect();
            steps.retain(|step| step.at_ms < OVERLOAD_MS.end + expectations::RECOVERY_MS);
            steps.extend(again);
        }
    },
    extra_check: |evidence, _| expectations::goodput(evidence, OVERLOAD_MS),
    must_cover: &["slice", "pull_whole"],
    ..scenario("D23", "three times the load on slow disks, then an ordinary one", |s| {
        s.at(OVERLOAD_MS.start, Fault::Hold { permille: 8, up_to_ms: 700 });
        s.at(OVERLOAD_MS.end, Fault::Hold { permille: 0, up_to_ms: 700 });
        for host in 0..s.hosts {
            s.at(OVERLOAD_MS.start, Fault::SlowDisk { host, factor: 5 });
            s.at(OVERLOAD_MS.end, Fault::SlowDisk { host, factor: 1 });
        }
    })
};

pub(super) const BULK: Scenario = Scenario {
    set: |options, _| bulk(options),
    shape: |options, clients| *clients = bulk_deletes(options, None),
    extra_check: |_, facts| expectations::tombstones_gone(facts, 30_000),
    must_cover: &["reclaimed"],
    ..scenario("bulk", "hundreds of keys are deleted while all nodes are up", |s| {
        // The scenario needs a fault, so one clock is slightly off, which is harmless.
        s.at(BEGIN_MS, Fault::ClockJump { host: 0, by_ms: 100 });
    })
};

pub(super) const BULK_AWAY: Scenario = Scenario {
    set: |options, _| bulk(options),
    shape: |options, clients| *clients = bulk_deletes(options, Some(AWAY)),
    extra_check: |_, facts| {
        let stayed = expectations::tombstones_stayed(facts);
        stayed.into_iter().chain(expectations::tombstones_gone(facts, 600_000)).collect()
    },
    must_cover: &["reclaimed"],
    ..scenario("bulk-away", "hundreds of keys are deleted while one node is away", |s| {
        s.cut_off(2_000..60_000, &[AWAY], false);
    })
};

/// Sets up a run with many keys, each written and then deleted.
fn bulk(options: &mut RunOptions) {
    (options.keys, options.clients, options.length_ms) = (100, 4, 8_000);
    (options.conditions, options.buffered, options.begin_unproven) = (false, false, false);
}

/// Returns the clients' steps: each writes its share of the keys and deletes them, avoiding the host that is away.
fn bulk_deletes(options: &RunOptions, away: Option<usize>) -> Vec<Vec<Step>> {
    let keys = 3 * options.keys;
    let hosts: Vec<usize> = (0..options.hosts).filter(|host| Some(*host) != away).collect();
    let steps_of = |client: usize| {
        let own: Vec<usize> = (0..keys).filter(|key| key % options.clients == client).collect();
        let step = |at_ms, key: usize, action| Step { at_ms, host: hosts[key % hosts.len()], key, action };
        let put = Action::Put {
            with: ContextSource::Nothing,
            w: 0,
            pw: 0,
            ttl_ms: 0,
            expect: Expected::Anything,
            buffered: false,
        };
        let puts = own.iter().map(move |&key| step(BEGIN_MS, key, put));
        let deletes =
            own.iter().map(|&key| step(DELETES_MS, key, Action::Delete { with: ContextSource::Fresh }));
        puts.chain(deletes).collect()
    };
    (0..options.clients).map(steps_of).collect()
}

/// The host whose disk is slow.
const SLOW: usize = 3;
/// When that disk becomes slow.
const SLOW_MS: u64 = 10_000;
/// The time of the overload, with more clients than usual.
const OVERLOAD_MS: Range<u64> = 11_000..17_000;
const AWAY: usize = 4;
/// When the clients delete the keys.
const DELETES_MS: u64 = 3_000;

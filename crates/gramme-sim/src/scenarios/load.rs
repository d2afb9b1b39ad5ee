//! Scenarios that measure throughput and latency: under load, with a slow disk, and when many keys are deleted
//! ([`crate::scenarios::expectations`]).

use super::{BEGIN_MS, Scenario, scenario, undemanding};
use crate::scenarios::expectations;
use crate::workload::nemesis::Fault;
use crate::workload::options::Knobs;
use crate::workload::{Action, Expected, Step, With};
use crate::world::node_id;
use std::ops::Range;

pub(super) const D8: Scenario = Scenario {
    set: |knobs, _| {
        (knobs.net.straggler_permille, knobs.disk.sync_us) = (0, 500);
        (knobs.request_ms, knobs.attempt_ms) = (1000, 300);
        (knobs.length_ms, knobs.think_ms, knobs.keys) = (40_000, 25, 4);
        // Use one shard and eight clients, because a node needs a few replies a second from a peer to judge its speed.
        (knobs.shards, knobs.clients) = (1, 8);
    },
    shape: |_, clients| clients.iter_mut().flatten().for_each(undemanding),
    also: |evidence, facts| expectations::slow_node(evidence, facts, node_id(SLOW), SLOW_MS),
    must: &["peer degraded"],
    ..scenario("D8", "one disk is a hundred times slower", |s| {
        s.at(SLOW_MS, Fault::SlowDisk { host: SLOW, factor: 100 });
        s.at(s.length_ms, Fault::SlowDisk { host: SLOW, factor: 1 });
    })
};

pub(super) const D23: Scenario = Scenario {
    set: |knobs, _| {
        (knobs.clients, knobs.think_ms, knobs.length_ms) = (14, 20, 24_000);
        (knobs.disk.sync_us, knobs.keys, knobs.siblings_max) = (15_000, 4, 8);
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
            steps.retain(|step| step.at_ms < OVERLOAD_MS.end);
            steps.extend(again);
        }
    },
    also: |evidence, _| expectations::goodput(evidence, OVERLOAD_MS),
    must: &["slice", "pull whole"],
    ..scenario("D23", "three times the load on slow disks, then an ordinary one", |s| {
        for host in 0..s.hosts {
            s.at(OVERLOAD_MS.start, Fault::SlowDisk { host, factor: 5 });
            s.at(OVERLOAD_MS.end, Fault::SlowDisk { host, factor: 1 });
        }
    })
};

pub(super) const BULK: Scenario = Scenario {
    set: |knobs, _| bulk(knobs),
    shape: |knobs, clients| *clients = bulk_deletes(knobs, None),
    also: |_, facts| expectations::tombstones_gone(facts, 30_000),
    must: &["reclaimed"],
    ..scenario("bulk", "hundreds of keys are deleted while all nodes are up", |s| {
        // The scenario needs a fault, so one clock is slightly off, which is harmless.
        s.at(BEGIN_MS, Fault::ClockJump { host: 0, by_ms: 100 });
    })
};

pub(super) const BULK_AWAY: Scenario = Scenario {
    set: |knobs, _| bulk(knobs),
    shape: |knobs, clients| *clients = bulk_deletes(knobs, Some(AWAY)),
    also: |_, facts| {
        let stayed = expectations::tombstones_stayed(facts);
        stayed.into_iter().chain(expectations::tombstones_gone(facts, 600_000)).collect()
    },
    must: &["reclaimed"],
    ..scenario("bulk-away", "hundreds of keys are deleted while one node is away", |s| {
        s.cut_off(2_000..60_000, &[AWAY], false);
    })
};

/// Sets up a run with many keys, each written and then deleted.
fn bulk(knobs: &mut Knobs) {
    (knobs.keys, knobs.clients, knobs.length_ms) = (100, 4, 8_000);
    (knobs.conditions, knobs.buffered, knobs.begin_unproven) = (false, false, false);
}

/// Returns the clients' steps: each writes its share of the keys and deletes them, avoiding the host that is away.
fn bulk_deletes(knobs: &Knobs, away: Option<usize>) -> Vec<Vec<Step>> {
    let keys = 3 * knobs.keys;
    let hosts: Vec<usize> = (0..knobs.hosts).filter(|host| Some(*host) != away).collect();
    let of_client = |client: usize| {
        let own: Vec<usize> = (0..keys).filter(|key| key % knobs.clients == client).collect();
        let step = |at_ms, key: usize, action| Step { at_ms, host: hosts[key % hosts.len()], key, action };
        let put = Action::Put {
            with: With::Nothing,
            w: 0,
            pw: 0,
            ttl_ms: 0,
            expect: Expected::Anything,
            buffered: false,
        };
        let puts = own.iter().map(move |&key| step(BEGIN_MS, key, put));
        let deletes = own.iter().map(|&key| step(DELETES_MS, key, Action::Delete { with: With::Fresh }));
        puts.chain(deletes).collect()
    };
    (0..knobs.clients).map(of_client).collect()
}

/// The host whose disk is slow.
const SLOW: usize = 3;
/// When that disk becomes slow.
const SLOW_MS: u64 = 10_000;
/// The time of the overload, with more clients than usual.
const OVERLOAD_MS: Range<u64> = 6_000..12_000;
const AWAY: usize = 4;
/// When the clients delete the keys.
const DELETES_MS: u64 = 3_000;

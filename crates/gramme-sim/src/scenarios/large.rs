//! Scenarios with more nodes than each of them monitors, and with more than three copies.

use super::{BEGIN_MS, Scenario, acknowledged_at_least, default_quorums, redis, scenario};
use crate::workload::admin::AdminCommand;
use crate::workload::nemesis::{self, Fault};
use crate::workload::options::RunOptions;
use crate::world::rng::Rng;

pub(super) const ZONE: Scenario = Scenario {
    set: |options, rng| set_size(options, rng, 30, 0),
    shape: |_, clients| clients.iter_mut().flatten().for_each(default_quorums),
    extra_check: |evidence, _| acknowledged_at_least(evidence, 80),
    must_cover: &["hint_stored", "peer_silent"],
    ..scenario("large-zone", "one zone of 30 nodes loses power", |s| {
        for host in s.zone(2) {
            s.at(BEGIN_MS, Fault::PowerOff { host });
            s.at(s.length_ms - 1_000, Fault::Start { host });
        }
    })
};

pub(super) const CHURN: Scenario = Scenario {
    set: |options, rng| set_size(options, rng, 30, 0),
    shape: ZONE.shape,
    extra_check: ZONE.extra_check,
    must_cover: &["hint_stored", "thawed"],
    ..scenario("large-churn", "of 30 nodes, some are always down or frozen", |s| {
        for host in (0..s.hosts).step_by(3) {
            let span = s.span(BEGIN_MS, s.length_ms, 2_000);
            if s.rng.chance(500) { s.down(span, host) } else { s.frozen(span, host) }
        }
    })
};

pub(super) const JOIN: Scenario = Scenario {
    set: |options, rng| set_size(options, rng, 10, 20),
    must_cover: &["ring committed", "home_came", "home_left"],
    ..scenario("large-join", "twenty nodes join ten at once", |s| {
        let joins =
            (s.options.hosts..s.options.machines()).map(|node| AdminCommand::Join { node, weight: 1 });
        s.change(2 * BEGIN_MS, 0, &joins.collect::<Vec<_>>());
    })
};

pub(super) const REDIS: Scenario = Scenario {
    set: |options, rng| {
        (redis::SPLIT.set)(options, rng);
        set_size(options, rng, 14, 0);
    },
    ..scenario(
        "large-redis",
        "one of 14 nodes is cut off or frozen in the middle of Redis transactions",
        redis::SPLIT.faults,
    )
};

pub(super) const FAULTS: Scenario = Scenario {
    set: |options, rng| {
        *options = RunOptions::draw(rng.draw());
        (options.spares, options.loses_node, options.lost_return) = (0, false, false);
        set_size(options, rng, 12, 0);
        add_load(options);
    },
    ..scenario("large-faults", "12 nodes under the faults of an ordinary run", ordinary_faults)
};

pub(super) const COPIES: Scenario = Scenario {
    set: |options, rng| {
        *options = RunOptions::draw(rng.draw());
        options.n = rng.between(4, 7) as usize;
        options.hosts = options.n + rng.index(3);
        (options.r, options.w) = rng.pick(&[(0, 0), (0, 0), (2, options.n as u8 - 1), (1, 2)]);
        options.grow_machines(rng);
        add_load(options);
    },
    ..scenario(
        "large-copies",
        "N is 4 to 7, under the faults and ring changes of an ordinary run",
        ordinary_faults,
    )
};

pub(super) fn ordinary_faults(s: &mut super::Script) {
    for timed in nemesis::draw(s.rng.draw(), &s.options) {
        s.at(timed.at_ms, timed.fault);
    }
}

/// Adds keys and clients, since a disk fault takes effect only at a node that has keys and requests. A hot key keeps conflicts frequent.
fn add_load(options: &mut RunOptions) {
    (options.keys, options.clients) = (options.keys + 12, options.clients + 3);
    options.hot_percent = options.hot_percent.max(30);
}

pub(super) fn set_size(options: &mut RunOptions, rng: &mut Rng, hosts: usize, spares: usize) {
    (options.hosts, options.spares, options.zones) = (hosts, spares, 3);
    (options.partitions, options.shards) = (32, 1);
    options.grow_machines(rng);
}

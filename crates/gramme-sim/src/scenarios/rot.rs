//! Scenarios in which rows rot, and the scrub must find them.

use super::regions::{cut_region, hosts_of, set_regions};
use super::{BEGIN_MS, Scenario, default_quorums, redis, scenario};
use crate::workload::Mix;
use crate::workload::nemesis::{self, Fault};
use crate::workload::options::{FaultClass, RunOptions};
use crate::world::rng::Rng;

pub(super) const AMONG_REDIS_CLIENTS: Scenario = Scenario {
    set: |options, rng| {
        (redis::FAULTS.set)(options, rng);
        // Only one disk may lose data, and the default W gives a write a second copy.
        (options.n, options.r, options.w, options.loses_node) = (options.n.max(2), 0, 0, false);
        options.classes.retain(|class| !matches!(class, FaultClass::SilentLoss | FaultClass::Lies));
        options.redis.iter_mut().for_each(|redis| redis.has_long_elements = true);
        options.scrub_ms = rng.pick(&[SCRUB_MS, 10 * SCRUB_MS]);
    },
    must_cover: &["rotted", "element rotted", "row_mended"],
    ..scenario("redis-rot", "like redis-faults, while the rows of one disk keep rotting", |s| {
        let seed = s.rng.draw();
        nemesis::draw(seed, &s.options).into_iter().for_each(|timed| s.at(timed.at_ms, timed.fault));
        let host = nemesis::lossy_host(seed, &s.options);
        (BEGIN_MS..s.length_ms).step_by(400).for_each(|at| s.at(at, Fault::Rot { host }));
    })
};

pub(super) const TWICE: Scenario = Scenario {
    set: three_homes,
    must_cover: &["element rotted", "row_mended"],
    ..scenario("rot-twice", "the same key rots at two of its three homes at once", |s| {
        let (first, second) = s.pair();
        for at in (2_000..=s.length_ms).step_by(2_000) {
            s.at(at, Fault::Rot { host: first });
            s.at(at, Fault::RotAgain { host: second });
        }
    })
};

pub(super) const BEHIND: Scenario = Scenario {
    set: |options, rng| {
        three_homes(options, rng);
        (options.cache_bytes, options.fields_clients) = (0, 0);
    },
    shape: |_, clients| clients.iter_mut().flatten().for_each(default_quorums),
    must_cover: &["row_mended"],
    ..scenario("rot-behind", "rows rot at a home that can reach only a home that is behind", |s| {
        let (rotting, behind) = s.pair();
        let current = 3 - rotting - behind;
        s.down(BEGIN_MS..2_500, behind);
        s.down(2_400..3_400, current);
        (0..8).for_each(|_| s.at(2_450, Fault::Rot { host: rotting }));
    })
};

pub(super) const AFTER_PULL: Scenario = Scenario {
    set: |options, rng| {
        set_regions(options, rng, 2);
        (options.hosts, options.partitions, options.shards) = (4, 2, 1);
        (options.n, options.r, options.w) = (2, 0, 0);
        (options.mix, options.length_ms, options.think_ms, options.keys) = (Mix::Churn, 24_000, 250, 4);
        (options.fields_clients, options.counter_clients, options.queue_clients) = (0, 0, 0);
        (options.classes, options.scrub_ms, options.cache_bytes) = (vec![FaultClass::Rot], SCRUB_MS, 0);
        options.disk.names_damaged_rows = true;
        options.wall_offset_ms.truncate(options.hosts);
        options.drift_ppm.truncate(options.hosts);
    },
    shape: |_, clients| clients.iter_mut().for_each(|steps| steps.retain(|step| step.at_ms < 6_000)),
    must_cover: &["region_push_dropped", "row_mended"],
    ..scenario(
        "regions-rot",
        "rows rot at the only home of a region that has pulled them from the other",
        |s| {
            let (homes, first) = (hosts_of(s, 1), s.rng.index(2));
            let (rotting, behind) = (homes[first], homes[1 - first]);
            cut_region(s, 3_000..9_000, 1);
            s.cut_off(9_001..23_500, &[behind], false);
            (0..8).for_each(|_| s.at(23_000, Fault::Rot { host: rotting }));
        },
    )
};

fn three_homes(options: &mut RunOptions, rng: &mut Rng) {
    (options.hosts, options.classes, options.scrub_ms) = (3, vec![FaultClass::Rot], SCRUB_MS);
    (options.fields_clients, options.fields_kind, options.buffered) = (2, rng.index(4), false);
    options.disk.names_damaged_rows = true;
}

const SCRUB_MS: u64 = 1_000;

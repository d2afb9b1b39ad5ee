//! Scenarios with a consumer of change feeds. In the end, it must have what the buckets have.

use super::faults::Script;
use super::{BEGIN_MS, Scenario, cache, flush, redis, regions, scenario};
use crate::harness::cluster::STRICT_BUCKET;
use crate::workload::admin::AdminCommand;
use crate::workload::feed::{FeedOptions, MIRRORED};
use crate::workload::nemesis::Fault;
use crate::workload::options::{FaultClass, RunOptions};
use crate::workload::{self, LWW, SIBLINGS};
use crate::world::rng::Rng;

pub(super) const SINGLE: Scenario = Scenario {
    set: |options, rng| {
        add_writer(options, rng, 6_000);
        options.feed = options.feed.take().map(|feed| FeedOptions {
            retention_s: 3_600,
            away_ms: 1_500,
            may_reset: false,
            ..feed
        });
    },
    must_cover: &["feed page", "refilled"],
    ..scenario(
        "feed-single",
        "one node fails, or loses its disk while it is cut off, and no consumer starts over",
        |s| {
            let (host, span) = (s.host(), s.span(2_000, 3_000, 2_500));
            match s.rng.below(4) {
                0 => s.down(span, host),
                1 => s.frozen(span, host),
                _ => {
                    s.cut_off(span.clone(), &[host], false);
                    s.at(span.end - 1, Fault::Wipe { host });
                    s.at(span.end + 200, Fault::Start { host });
                }
            }
        },
    )
};

pub(super) const FAULTS: Scenario = Scenario {
    set: |options, rng| {
        add_writer(options, rng, 6_000);
        options.spares = 1;
        options.grow_machines(rng);
    },
    must_cover: &["feed page", "home_came", "refilled"],
    ..scenario("feed-faults", "nodes are killed and cut off, one loses its disk, and one joins", |s| {
        let (at, node) = (s.rng.between(1_500, 4_000), s.options.hosts);
        s.change(at, 0, &[AdminCommand::Join { node, weight: 1 }]);
        flush::strike(s);
    })
};

pub(super) const AWAY: Scenario = Scenario {
    set: |options, rng| {
        add_writer(options, rng, 22_000);
        options.feed = options.feed.take().map(|feed| FeedOptions { away_ms: 20_000, ..feed });
    },
    must_cover: &["feed reset", "reclaimed"],
    ..scenario("feed-away", "the consumer stays away for longer than the feed keeps deletes", replace_disk)
};

/// Defines a scenario that adds a consumer of some buckets to another one.
macro_rules! feed_in {
    ($base:expr, $buckets:expr, $name:literal, $about:literal) => {
        Scenario {
            set: |options, rng| {
                ($base.set)(options, rng);
                add_consumer(options, rng, &$buckets);
            },
            shape: $base.shape,
            must_cover: &["feed page"],
            ..scenario($name, $about, $base.faults)
        }
    };
}

pub(super) const REDIS: Scenario =
    feed_in!(redis::FAULTS, [LWW], "feed-redis", "redis-faults with a consumer");
pub(super) const FLUSH: Scenario =
    feed_in!(flush::FAULTS, [workload::flush::SIBLINGS], "feed-flush", "flush-faults with a consumer");
pub(super) const CACHE: Scenario = feed_in!(
    cache::FAULTS,
    crate::world::memory::CACHE_BUCKETS,
    "feed-cache",
    "cache-faults with a consumer"
);
pub(super) const REGIONS: Scenario =
    feed_in!(regions::CUT, [LWW, SIBLINGS], "feed-regions", "regions-cut with a consumer in one region");
pub(super) const STRICT: Scenario =
    feed_in!(redis::strict::ELECTIONS, [STRICT_BUCKET], "feed-strict", "strict-elections with a consumer");
pub(super) const CONVERT: Scenario =
    feed_in!(redis::conversion::CONVERT, [STRICT_BUCKET], "feed-convert", "strict-convert with a consumer");

fn add_writer(options: &mut RunOptions, rng: &mut Rng, length_ms: u64) {
    (options.hosts, options.partitions, options.length_ms) = (rng.pick(&[3, 3, 4]), 4, length_ms);
    (options.clients, options.think_ms, options.watches) = (1, length_ms / 15, false);
    (options.fields_clients, options.counter_clients, options.queue_clients) = (0, 0, 0);
    options.classes = vec![FaultClass::Crash, FaultClass::Wipe];
    add_consumer(options, rng, &[MIRRORED]);
}

fn add_consumer(options: &mut RunOptions, rng: &mut Rng, buckets: &[&str]) {
    options.feed = Some(FeedOptions {
        buckets: buckets.iter().map(|&bucket| bucket.to_owned()).collect(),
        retention_s: rng.pick(&[1, 1, 3]),
        page_records_max: rng.pick(&[1, 3, 100]),
        away_ms: 3_000,
        may_reset: true,
    });
}

/// Half of the runs replace a disk late, so that its home never has the tombstones that the others have removed. The rest restart a node.
fn replace_disk(s: &mut Script) {
    if s.rng.chance(500) {
        let (host, at) = (s.host(), BEGIN_MS + s.rng.between(14_000, 20_000));
        s.at(at, Fault::Wipe { host });
        s.at(at + 300, Fault::Start { host });
    } else {
        let (host, span) = (s.host(), s.span(2_000, 3_000, 2_500));
        s.down(span, host);
    }
}

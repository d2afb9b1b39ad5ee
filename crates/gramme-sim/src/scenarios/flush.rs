//! Scenarios in which clients fill and flush buckets. Pulls and flushes have pages of a few records, so that faults strike between them.

use super::faults::Script;
use super::{BEGIN_MS, Scenario, scenario};
use crate::workload::admin::AdminCommand;
use crate::workload::flush::FlushOptions;
use crate::workload::nemesis::Fault;
use crate::workload::options::{FaultClass, RunOptions};
use crate::world::rng::Rng;

pub(super) const FAULTS: Scenario = Scenario {
    set: |options, rng| add_flushes(options, rng, true),
    must_cover: &["page_flushed", "cache_purged", "keys created", "flush failed", "refilled"],
    ..scenario(
        "flush-faults",
        "nodes crash, freeze, lose a disk and are cut off during flushes and bulk writes",
        strike,
    )
};

pub(super) const LAGGING: Scenario = Scenario {
    set: |options, rng| add_flushes(options, rng, false),
    must_cover: &["keys created"],
    ..scenario(
        "flush-lagging",
        "full queues drop messages, so that a home lacks keys that others have",
        |s| {
            s.at(BEGIN_MS, Fault::Refuse { permille: 150 });
            s.at(s.length_ms, Fault::Refuse { permille: 0 });
        },
    )
};

pub(super) const RING: Scenario = Scenario {
    set: |options, rng| {
        add_flushes(options, rng, false);
        options.spares = 1;
        options.grow_machines(rng);
    },
    must_cover: &["page_flushed", "home_came", "home_left", "pull_broken"],
    ..scenario(
        "flush-ring",
        "the same while a node joins and another leaves, so that transfers break at any page",
        |s| {
            let (joins_at, leaves_at) = (s.rng.between(1_500, 3_000), s.rng.between(4_000, 6_000));
            s.change(joins_at, 0, &[AdminCommand::Join { node: 3, weight: 1 }]);
            s.change(leaves_at, 1, &[AdminCommand::Leave { node: 2 }]);
            strike(s);
        },
    )
};

/// Sets up three members. Fallbacks would let Redis commands miss writes, so a run that gets a fourth has no hashes.
fn add_flushes(options: &mut RunOptions, rng: &mut Rng, has_hashes: bool) {
    (options.hosts, options.partitions, options.length_ms) = (3, 4, 8_000);
    (options.clients, options.think_ms) = (2, 200);
    options.classes = vec![FaultClass::Crash, FaultClass::Wipe];
    options.flush = Some(FlushOptions {
        page_records_max: rng.pick(&[1, 3, 10]),
        pause_ms: rng.pick(&[200, 800, 2_000]),
        has_hashes,
    });
}

/// Adds one fault after another, with pauses in which all homes can begin a flush. At most one disk is lost.
pub(super) fn strike(s: &mut Script) {
    let (mut at, mut may_wipe) = (BEGIN_MS + s.rng.below(1_500), true);
    while at < s.length_ms {
        let (host, span) = (s.host(), at..at + s.rng.between(50, 900));
        at = span.end + s.rng.between(300, 1_500);
        match s.rng.below(6) {
            0 => s.frozen(span, host),
            1 | 2 => s.cut_off(span, &[host], false),
            3 if std::mem::take(&mut may_wipe) => {
                s.at(span.start, Fault::Wipe { host });
                s.at(span.end, Fault::Start { host });
            }
            _ => s.down(span, host),
        }
    }
}

//! Scenarios for the checkpoints and the journal of Merkle trees, and for the lists of missed keys.

use super::{BEGIN_MS, Scenario, default_quorums, scenario};
use crate::workload::nemesis::Fault;
use crate::workload::options::RunOptions;

/// Its runs are short, so that it can have many seeds.
pub(super) const POWER: Scenario = Scenario {
    set: |options, _| {
        use_journals(options);
        // With frequent audits, the run ends with a comparison of the trees and the rows.
        options.audit_ms = 2_500;
        (options.hosts, options.n, options.zones, options.partitions) = (1, 1, 1, 2);
        (options.clients, options.length_ms, options.think_ms, options.disk.is_log) = (1, 3_400, 80, true);
    },
    must_cover: &["power lost"],
    ..scenario("journal-power", "a single node loses power around the checkpoints of its Merkle trees", |s| {
        let mut at = s.rng.between(900, 2_200);
        while at < s.length_ms {
            s.at(at, Fault::PowerLoss);
            s.at(at + 50, Fault::Start { host: 0 });
            // A node checkpoints every second, so half of the failures hit the syncs of that.
            at += 50 + if s.rng.chance(500) { s.rng.between(995, 1_040) } else { s.rng.between(20, 2_000) };
        }
    })
};

pub(super) const MISSED: Scenario = Scenario {
    set: |options, _| {
        use_journals(options);
        // With so many keys, some are written only once.
        (options.hosts, options.length_ms, options.keys) = (3, 8_000, 60);
    },
    shape: |_, clients| clients.iter_mut().flatten().for_each(default_quorums),
    must_cover: &["missed_keys_read"],
    ..scenario("journal-missed", "a node misses more writes than the others have in memory", |s| {
        let (host, from) = (s.host(), s.rng.between(BEGIN_MS, 2_000));
        let until = s.rng.between(6_000, 8_000);
        s.down(from..until, host);
        // A restart drops the lists, so the next ones lack the earlier writes.
        for other in (0..s.hosts).filter(|&other| other != host) {
            if s.rng.chance(600) {
                let span = s.span(3_000, 4_000, 300);
                s.down(span, other);
            }
        }
    })
};

fn use_journals(options: &mut RunOptions) {
    options.has_short_journals = true;
}

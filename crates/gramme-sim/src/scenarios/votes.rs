//! Scenarios in which members lose their votes with their disks (docs/protocol/membership.md#lost-votes). Each ends with a ring change that
//! needs those votes, and the rule *ring* checks that no number got two layouts.

use super::faults::Script;
use super::ring::ring;
use super::{BEGIN_MS, Scenario, default_quorums, scenario};
use crate::check::evidence::{Evidence, Violation};
use crate::check::ring::RULE;
use crate::harness::cluster::first_layout;
use crate::harness::simulation::Facts;
use crate::workload::admin::AdminCommand;
use crate::workload::nemesis::Fault;
use crate::workload::options::{FaultClass, RunOptions};
use crate::world::node_id;
use crate::world::rng::Rng;
use gramme_core::PartitionId;

/// The weight that the last ring change gives to a member.
const LAST_WEIGHT: u32 = 9;

pub(super) const IN_TURN: Scenario = Scenario {
    set: |options, rng| wiping(options, rng, 3, 16_000),
    shape: |_, clients| {
        clients.iter_mut().for_each(|steps| steps.retain(|step| step.at_ms < 1_000));
        clients.iter_mut().flatten().for_each(default_quorums);
    },
    extra_check: has_last_change,
    must_cover: &["wiped", "refilled", "ring committed"],
    ..scenario(
        "votes-in-turn",
        "two of three members lose their disks one after another, and the ring changes",
        |s| {
            let first = s.rng.index(3);
            for turn in 0..3 {
                wipe(s, 3_000 + 4_000 * turn as u64, (first + turn % 2) % 3);
            }
            last_change(s, 15_000, first);
        },
    )
};

/// The writes end early, so the disk that is left has all of them.
pub(super) const AT_ONCE: Scenario = Scenario {
    set: |options, rng| {
        let hosts = rng.between(2, 3) as usize;
        wiping(options, rng, hosts, 9_000);
    },
    ..Scenario {
        id: "votes-at-once",
        about: "all members but one lose their disks at once, and the ring changes",
        faults: |s| {
            let (hosts, at) = (s.options.hosts, s.rng.between(4_000, 5_000));
            let survivor = s.rng.index(hosts);
            (0..hosts).filter(|&host| host != survivor).for_each(|host| wipe(s, at, host));
            let admin = s.rng.index(hosts);
            last_change(s, 8_000, admin);
        },
        ..IN_TURN
    }
};

/// Two members store nothing. One of them is away all along, and the other leaves once the vote should be back.
pub(super) const ABSENT: Scenario = Scenario {
    set: |options, rng| {
        (options.partitions, options.shards) = (1, 1);
        wiping(options, rng, 5, 26_000);
    },
    ..Scenario {
        id: "votes-absent",
        about: "a member loses its disk while another is down, and then its vote decides",
        faults: |s| {
            let layout = first_layout(&s.options, 0);
            let (homes, others): (Vec<usize>, Vec<usize>) =
                (0..5).partition(|&host| layout.is_home(PartitionId(0), node_id(host)));
            let wiped = s.rng.pick(&homes);
            s.down(2_000..26_000, others[0]);
            wipe(s, 4_000, wiped);
            s.down(15_000..26_000, others[1]);
            last_change(s, 16_000, wiped);
        },
        ..IN_TURN
    }
};

/// Slow frames and short partitions leave promises and accepted proposals with some members only, just when one of them loses its disk.
pub(super) const CONTESTED: Scenario = Scenario {
    set: |options, rng| {
        let hosts = rng.pick(&[3, 3, 5]);
        wiping(options, rng, hosts, 22_000);
    },
    ..Scenario {
        id: "votes-contested",
        about: "a member loses its disk while administrators at several nodes commit different plans",
        faults: |s| {
            let (hosts, lost_ms) = (s.options.hosts, s.rng.between(3_000, 4_500));
            s.at(BEGIN_MS + 2_000, Fault::Hold { permille: 300, up_to_ms: 2_500 });
            s.at(9_000, Fault::Hold { permille: 0, up_to_ms: 0 });
            for turn in 0..6 {
                let (at, admin) = (s.rng.between(2_900, 7_000), s.rng.index(hosts));
                let change = match turn {
                    0 => AdminCommand::Join { node: hosts, weight: 1 },
                    _ => AdminCommand::Weight { node: admin, weight: 1 + turn },
                };
                s.change(at, admin, &[change]);
                let (span, one_way) = (s.span(at + 100, at + 300, 3_000), s.rng.chance(500));
                s.cut_off(span, &[admin], one_way);
            }
            let wiped = s.rng.index(hosts);
            wipe(s, lost_ms, wiped);
            last_change(s, 21_000, wiped);
        },
        ..IN_TURN
    }
};

fn wiping(options: &mut RunOptions, rng: &mut Rng, hosts: usize, length_ms: u64) {
    (options.hosts, options.n, options.length_ms) = (hosts, hosts.min(3), length_ms);
    options.classes = vec![FaultClass::Wipe];
    (options.buffered, options.writes_until_ms) = (false, Some(1_000));
    ring(options, rng, 1);
}

fn wipe(s: &mut Script, at_ms: u64, host: usize) {
    let back = at_ms + s.rng.between(20, 600);
    s.at(at_ms, Fault::Wipe { host });
    s.at(back, Fault::Start { host });
}

fn last_change(s: &mut Script, at_ms: u64, admin: usize) {
    s.change(at_ms, admin, &[AdminCommand::Weight { node: admin, weight: LAST_WEIGHT }]);
}

fn has_last_change(evidence: &Evidence, _: &Facts) -> Vec<Violation> {
    let is_committed = evidence.layout.members().iter().any(|member| member.weight == LAST_WEIGHT);
    Vec::from_iter(
        (!is_committed).then(|| Violation::new(RULE, "the last ring change was not committed".to_string())),
    )
}

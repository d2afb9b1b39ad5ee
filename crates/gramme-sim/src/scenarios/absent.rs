//! Scenarios in which a ring change skips a member that is no home of a moving partition (docs/protocol/membership.md#absent-members).
//! Their clusters have so few partitions that a change leaves several members uninvolved.

use super::faults::Script;
use super::ring::ring;
use super::{BEGIN_MS, Scenario, default_quorums, redis, scenario};
use crate::harness::cluster::first_layout;
use crate::workload::admin::AdminCommand;
use crate::workload::nemesis::{self, Fault};
use crate::workload::options::{FaultClass, Healer, RunOptions};
use crate::workload::{Action, Mix};
use crate::world::node_id;
use crate::world::rng::Rng;
use gramme_core::PartitionId;

const HOSTS: usize = 9;
const PARTITIONS: usize = 4;
/// The member that is replaced.
const OLD: usize = 0;
const REPLACE: AdminCommand = AdminCommand::Replace { old: OLD, new: HOSTS, force: true };

pub(super) const DOWN: Scenario = Scenario {
    set: |options, rng| {
        sparse(options, rng);
        options.length_ms = 8_000;
    },
    shape: |_, clients| clients.iter_mut().flatten().for_each(default_quorums),
    must_cover: &["ring committed", "home_left", "layout_retired"],
    ..scenario(
        "absent-down",
        "a member is replaced while an uninvolved one is down, frozen or cut off",
        |s| {
            let (bystander, admin) = (bystander(s), 1 + s.rng.index(HOSTS - 1));
            let span = BEGIN_MS..s.rng.between(3_000, 7_500);
            match s.rng.below(3) {
                0 => s.down(span, bystander),
                1 => s.frozen(span, bystander),
                _ => s.cut_off(span, &[bystander], false),
            }
            s.change(1_500, if admin == bystander { OLD } else { admin }, &[REPLACE]);
        },
    )
};

/// With N=1, the old home alone would answer the bystander's reads, while the new home alone takes the writes. Just when the bystander
/// returns, its disk and the old home's stall, so neither can store how far the others have got.
pub(super) const STALE: Scenario = Scenario {
    set: |options, rng| {
        sparse(options, rng);
        options.length_ms = 9_000;
        (options.n, options.partitions, options.keys, options.mix) = (1, 16, 16, Mix::Blind);
        (options.buffered, options.conditions, options.clients, options.think_ms) = (false, false, 8, 20);
        (options.disk.sync_us, options.hot_percent, options.cache_bytes) = (2_000, 0, 1 << 20);
    },
    shape: |options, clients| {
        let bystander = bystanders(options)[0];
        for step in clients.iter_mut().flatten() {
            default_quorums(step);
            step.host = if matches!(step.action, Action::Get { .. }) { bystander } else { HOSTS };
        }
        clients.iter_mut().for_each(|steps| steps.retain(|step| step.at_ms > 2_500));
    },
    must_cover: &["ring committed", "layout_retired", "read_fenced"],
    ..scenario("absent-stale", "a skipped member serves reads before it has stored the new layout", |s| {
        let (bystander, back) = (bystanders(&s.options)[0], s.rng.between(4_000, 7_000));
        s.cut_off(BEGIN_MS..back, &[bystander], false);
        s.at(2_400, Fault::SlowDisk { host: OLD, factor: 50 });
        s.change(2_500, 1 + bystander % (HOSTS - 1), &[REPLACE]);
        for host in [OLD, bystander] {
            s.at(back - 10, Fault::Stall { host, stalled: true });
            s.at(back + 1_500, Fault::Stall { host, stalled: false });
        }
    })
};

pub(super) const FAULTS: Scenario = Scenario {
    set: |options, rng| {
        *options = RunOptions::draw(rng.draw());
        (options.hosts, options.partitions, options.spares) = (HOSTS, PARTITIONS, 2);
        options.length_ms = options.length_ms.max(6_000);
        options.healer = Healer::Exchange;
        // With N=2, a damaged row at one home blocks the other's refill, and so the ring change.
        options.classes.retain(|&class| class != FaultClass::Rot || options.n > 2);
        options.classes.push(FaultClass::Crash);
        options.grow_machines(rng);
    },
    must_cover: &["layout_retired"],
    ..scenario(
        "absent-faults",
        "one of nine members is long away during the faults and ring changes of an ordinary run",
        |s| {
            for timed in nemesis::draw(s.rng.draw(), &s.options) {
                s.at(timed.at_ms, timed.fault);
            }
            let (away, until) = (s.rng.index(HOSTS), s.rng.between(3_000, s.length_ms));
            s.cut_off(BEGIN_MS..until, &[away], false);
        },
    )
};

pub(super) const REDIS: Scenario = Scenario {
    set: |options, rng| {
        (redis::SPLIT.set)(options, rng);
        sparse(options, rng);
        redis::run_for(options, 5_000);
    },
    must_cover: &["layout_retired"],
    ..scenario(
        "absent-redis",
        "a member is replaced under Redis clients while an uninvolved one is cut off",
        |s| {
            let (bystander, until) = (bystander(s), s.rng.between(3_000, 4_500));
            s.cut_off(BEGIN_MS..until, &[bystander], false);
            s.change(1_000, OLD, &[REPLACE]);
        },
    )
};

fn sparse(options: &mut RunOptions, rng: &mut Rng) {
    (options.hosts, options.partitions, options.n, options.shards) =
        (HOSTS, PARTITIONS, 3, options.shards.min(2));
    ring(options, rng, 1);
}

fn bystander(s: &mut Script) -> usize {
    let all = bystanders(&s.options);
    s.rng.pick(&all)
}

/// Returns the hosts that share no partition with the member that is replaced.
fn bystanders(options: &RunOptions) -> Vec<usize> {
    let layout = first_layout(options, 0);
    let partitions = (0..layout.partitions() as u16).map(PartitionId);
    let moving: Vec<PartitionId> =
        partitions.filter(|&partition| layout.is_home(partition, node_id(OLD))).collect();
    let is_involved = |host: usize| moving.iter().any(|&partition| layout.is_home(partition, node_id(host)));
    (0..HOSTS).filter(|&host| host != OLD && !is_involved(host)).collect()
}

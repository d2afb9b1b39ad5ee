//! Scenarios in which the ring changes under load (docs/membership.md).

use super::{BEGIN_MS, Scenario, default_quorums, scenario};
use crate::workload::admin::AdminCommand;
use crate::workload::nemesis::Fault;
use crate::workload::options::{FaultClass, RunOptions};
use crate::workload::{Action, Mix, Step};
use crate::world::rng::Rng;

pub(super) const D14: Scenario = Scenario {
    set: |options, rng| ring(options, rng, 2),
    shape: |_, clients| clients.iter_mut().flatten().for_each(strict_quorums),
    must_cover: &["ring committed", "home_came", "pull_served_by_root", "home_left", "left_wiped"],
    ..scenario("D14", "members come and go while the network is partitioned and nodes crash", |s| {
        let admin = s.rng.index(3);
        s.change(
            BEGIN_MS,
            admin,
            &[AdminCommand::Join { node: 5, weight: 1 }, AdminCommand::Join { node: 6, weight: 1 }],
        );
        s.change(2_500, admin, &[AdminCommand::Leave { node: 3 }, AdminCommand::Leave { node: 4 }]);
        let mut at = BEGIN_MS + 200;
        while at < s.length_ms {
            let lasts = s.rng.between(200, 900);
            let (a, b) = s.pair();
            match s.rng.below(3) {
                0 => s.down(at..at + lasts, a),
                1 => s.cut_off(at..at + lasts, &[a, b], false),
                _ => s.cut_off(at..at + lasts, &[a], true),
            }
            at += lasts + s.rng.between(100, 500);
        }
    })
};

pub(super) const D15: Scenario = Scenario {
    set: |options, rng| {
        ring(options, rng, 1);
        options.loses_node = true;
    },
    must_cover: &["ring committed", "home_came", "refilled"],
    ..scenario(
        "D15",
        "a member is destroyed and replaced, and another dies while the new one is filled",
        |s| {
            let (dead, second) = (s.rng.index(2), 2 + s.rng.index(3));
            s.at(BEGIN_MS, Fault::Destroy { host: dead });
            let replace = AdminCommand::Replace { old: dead, new: 5, force: false };
            s.change(1_500, second, &[replace]);
            s.at(5_000, Fault::Order { host: second, order: AdminCommand::Commit });
            let at = s.rng.between(1_600, 5_500);
            let lasts = s.rng.between(200, 1_500);
            s.down(at..at + lasts, second);
        },
    )
};

pub(super) const D16: Scenario = Scenario {
    set: |options, rng| {
        ring(options, rng, 2);
        (options.loses_node, options.lost_return) = (true, true);
    },
    must_cover: &["ring committed", "ring forced"],
    ..scenario(
        "D16",
        "two administrators on two sides of a network partition; the minority side uses force",
        |s| {
            s.cut_off(BEGIN_MS..7_000, &[0, 1, 5], false);
            s.change(BEGIN_MS + 100, 3, &[AdminCommand::Weight { node: 4, weight: 2 }]);
            s.change(BEGIN_MS + 100, 0, &[AdminCommand::Weight { node: 1, weight: 2 }]);
            let commands = [2, 3, 4].map(|node| AdminCommand::Lost { node });
            for order in commands.into_iter().chain([AdminCommand::Join { node: 5, weight: 1 }]) {
                s.at(3_000, Fault::Order { host: 1, order });
            }
            s.at(5_500, Fault::Order { host: 1, order: AdminCommand::Force });
        },
    )
};

pub(super) const D17: Scenario = Scenario {
    set: |options, rng| {
        ring(options, rng, 2);
        (options.loses_node, options.lost_return, options.length_ms) = (true, true, 9_000);
    },
    must_cover: &["ring committed", "thawed"],
    ..scenario(
        "D17",
        "a member is frozen while it is replaced and the ring changes once more, then resumes",
        |s| {
            let frozen = s.rng.index(5);
            let admin = (frozen + 1) % 5;
            s.frozen(BEGIN_MS..8_000, frozen);
            s.change(1_500, admin, &[AdminCommand::Replace { old: frozen, new: 5, force: false }]);
            s.at(6_000, Fault::Order { host: admin, order: AdminCommand::Commit });
            s.change(6_500, admin, &[AdminCommand::Join { node: 6, weight: 1 }]);
        },
    )
};

/// A second member is down during the ring change, so the old layout stays live. Meanwhile the homes reclaim tombstones without waiting for
/// the lost node.
pub(super) const LOST_RETURNS: Scenario = Scenario {
    set: |options, rng| {
        (options.mix, options.length_ms, options.audit_ms) = (Mix::Churn, 45_000, 800);
        (options.partitions, options.keys, options.fields_clients, options.counter_clients) = (16, 4, 0, 0);
        options.queue_clients = 0;
        ring(options, rng, 1);
        (options.loses_node, options.lost_return) = (true, true);
    },
    shape: |_, clients| {
        for steps in clients {
            steps.retain(|step| match step.action {
                Action::Put { .. } => step.at_ms < 1_400,
                Action::Delete { .. } => (2_000..5_500).contains(&step.at_ms),
                _ => false,
            });
            steps.iter_mut().for_each(default_quorums);
        }
    },
    must_cover: &["ring committed", "reclaimed"],
    ..scenario(
        "lost-returns",
        "a member that was declared lost returns with deleted values while the ring changes",
        |s| {
            let lost = s.rng.index(5);
            let (admin, absent) = ((lost + 1) % 5, (lost + 2) % 5);
            s.cut_off(1_500..28_000, &[lost], false);
            s.down(6_000..45_000, absent);
            s.change(7_000, admin, &[AdminCommand::Lost { node: lost }]);
        },
    )
};

pub(super) const D18: Scenario = Scenario {
    set: |options, rng| {
        ring(options, rng, 1);
        (options.loses_node, options.lost_return, options.mix) = (true, true, Mix::Churn);
        options.linger_ms = 60_000;
    },
    must_cover: &["ring committed"],
    ..scenario("D18", "a member that was declared lost comes back an hour later", |s| {
        let lost = s.rng.index(5);
        let admin = (lost + 1) % 5;
        s.at(1_200, Fault::Destroy { host: lost });
        s.change(2_000, admin, &[AdminCommand::Replace { old: lost, new: 5, force: false }]);
        s.at(6_000, Fault::Order { host: admin, order: AdminCommand::Commit });
        (0..s.hosts).for_each(|host| s.at(3_500, Fault::ClockJump { host, by_ms: HOUR_MS }));
    })
};

pub(super) const D18_LEFT: Scenario = Scenario {
    set: |options, rng| {
        ring(options, rng, 0);
        options.mix = Mix::Churn;
    },
    must_cover: &["ring committed", "left_wiped"],
    ..scenario("D18-left", "a member leaves, stops before it has handed over, and comes back", |s| {
        let leaving = s.rng.index(5);
        s.change(1_500, (leaving + 1) % 5, &[AdminCommand::Leave { node: leaving }]);
        let at = s.rng.between(1_600, 3_500);
        s.down(at..s.length_ms, leaving);
    })
};

pub(super) const RIAK_2C22: Scenario = Scenario {
    set: |options, rng| ring(options, rng, 1),
    must_cover: &["hint_stored", "home_came", "hint_store_destroyed"],
    ..scenario(
        "riak-2C22",
        "a fallback with hints restarts while the home that they are for is replaced",
        |s| {
            let (home, fallback) = s.pair();
            let (home, fallback) = (home % 5, fallback % 5);
            s.down(BEGIN_MS..3_000, home);
            s.change(3_100, (home + 1) % 5, &[AdminCommand::Replace { old: home, new: 5, force: true }]);
            let lasts = s.rng.between(100, 700);
            s.down(3_150..3_150 + lasts, fallback);
        },
    )
};

pub(super) const RIAK_2C25: Scenario = Scenario {
    set: |options, rng| {
        ring(options, rng, 1);
        options.classes = vec![FaultClass::Rot];
    },
    must_cover: &["rotted", "home_came"],
    ..scenario("riak-2C25", "rows that cannot be read stop no transfer", |s| {
        let (host, admin) = (s.rng.index(5), s.rng.index(5));
        (0..4).for_each(|nth| s.at(2_400 + nth * 60, Fault::Rot { host }));
        s.change(2_500, admin, &[AdminCommand::Join { node: 5, weight: 2 }]);
    })
};

pub(super) const RIAK_2C26: Scenario = Scenario {
    set: |options, rng| ring(options, rng, 1),
    must_cover: &["home_came", "left_wiped"],
    ..scenario("riak-2C26", "the receiving node runs at a tenth of its speed", |s| {
        let admin = s.rng.index(5);
        s.at(1_400, Fault::SlowDisk { host: 5, factor: 10 });
        s.at(1_400, Fault::SlowNode { host: 5, factor: 10 });
        s.change(1_500, admin, &[AdminCommand::Join { node: 5, weight: 1 }]);
    })
};

pub(super) const GROW_SHRINK: Scenario = Scenario {
    set: |options, rng| {
        (options.hosts, options.mix, options.length_ms) = (3, Mix::Churn, 12_000);
        ring(options, rng, 3);
    },
    must_cover: &["ring committed", "home_came", "home_left", "left_wiped"],
    ..scenario("grow-shrink", "three members become six and three again while keys come and go", |s| {
        s.at(BEGIN_MS, Fault::ClockJump { host: 0, by_ms: 100 });
        s.change(1_000, 0, &[3, 4, 5].map(|node| AdminCommand::Join { node, weight: 1 }));
        s.change(6_000, 4, &[0, 1, 2].map(|node| AdminCommand::Leave { node }));
    })
};

pub(super) const SINGLE: Scenario = Scenario {
    set: |options, rng| {
        (options.hosts, options.n, options.r, options.w, options.length_ms) = (1, 1, 0, 0, 9_000);
        ring(options, rng, 2);
    },
    shape: |_, clients| clients.iter_mut().flatten().for_each(default_quorums),
    must_cover: &["ring committed", "home_came", "left_wiped"],
    ..scenario("single", "a single node grows to three, with one copy of everything", |s| {
        s.at(BEGIN_MS, Fault::ClockJump { host: 0, by_ms: 100 });
        s.change(1_000, 0, &[AdminCommand::Join { node: 1, weight: 1 }]);
        s.change(4_000, 0, &[AdminCommand::Join { node: 2, weight: 1 }]);
    })
};

/// While a node was cut off, it accepted writes that no other node has. The new home must wait until it can pull them from that node.
pub(super) const LONE_COPY: Scenario = Scenario {
    set: |options, rng| {
        (options.hosts, options.w, options.length_ms, options.buffered) = (3, 1, 8_000, false);
        ring(options, rng, 1);
    },
    shape: |_, clients| clients.iter_mut().flatten().for_each(one_writes_all_read),
    must_cover: &["ring committed", "home_came", "left_wiped"],
    ..scenario(
        "lone-copy",
        "the node with the only copy of some writes is replaced, and cannot be read for a while",
        |s| {
            let leaving = s.rng.index(3);
            s.cut_off(BEGIN_MS..1_500, &[leaving], false);
            s.at(1_400, Fault::ReadErrors { host: leaving, permille: 1000 });
            s.at(4_000, Fault::ReadErrors { host: leaving, permille: 0 });
            s.change(
                1_600,
                (leaving + 1) % 3,
                &[AdminCommand::Replace { old: leaving, new: 3, force: true }],
            );
        },
    )
};

/// A former home deletes its data only after the leases of its pull sessions have expired. The scenario keeps the new home cut off from the
/// remaining homes until then, and wipes its disk. Clients stop early, so that this disk never gets the only copy of a new write. The former
/// home returns first: it was declared lost, so a complete ring would not wait for it before closing its incarnation.
pub(super) const LONE_LEFT: Scenario = Scenario {
    set: |options, rng| {
        (options.hosts, options.w, options.r, options.length_ms) = (3, 1, 1, 26_000);
        (options.classes, options.mix) = (vec![FaultClass::Wipe], Mix::Blind);
        (options.buffered, options.conditions, options.writes_until_ms) = (false, false, Some(1_000));
        ring(options, rng, 1);
    },
    shape: |_, clients| {
        let is_put = |step: &Step| matches!(step.action, Action::Put { .. });
        clients.iter_mut().for_each(|steps| steps.retain(|step| step.at_ms < 1_000 && is_put(step)));
        clients.iter_mut().flatten().for_each(default_quorums);
    },
    must_cover: &["ring committed", "home_came", "left_wiped", "wiped", "refilled"],
    ..scenario(
        "lone-left",
        "the node that took over the only copy of some writes loses its disk before replicating them",
        |s| {
            let leaving = s.rng.index(3);
            let (apart_ms, lost_ms) = (s.rng.between(2_400, 2_700), s.rng.between(18_500, 19_500));
            s.change(
                1_500,
                (leaving + 1) % 3,
                &[AdminCommand::Replace { old: leaving, new: 3, force: true }],
            );
            let stays = |host: usize| host < 3 && host != leaving;
            s.cut(BEGIN_MS..20_000, |a, b| (a == leaving && stays(b)) || (stays(a) && b == leaving));
            s.cut(apart_ms..26_000, |a, b| (a == 3 && stays(b)) || (stays(a) && b == 3));
            s.at(lost_ms, Fault::Wipe { host: 3 });
            s.at(lost_ms + 300, Fault::Start { host: 3 });
        },
    )
};

/// The *late* node hears of the ring change late, so it sends its writes to the old home after the new home has pulled from there. It then
/// loses its own copies before any node pulls them. After that, clients only read, and only at the new home.
pub(super) const LATE_WRITER: Scenario = Scenario {
    set: |options, rng| {
        (options.hosts, options.n, options.w, options.r, options.length_ms) = (3, 2, 2, 1, 8_000);
        (options.classes, options.mix) = (vec![FaultClass::Wipe], Mix::Blind);
        (options.buffered, options.conditions, options.cache_bytes) = (false, false, 0);
        (options.clients, options.think_ms, options.attempt_ms, options.request_ms) = (8, 20, 300, 1_000);
        options.disk.sync_us = 4_000;
        ring(options, rng, 1);
    },
    shape: |_, clients| {
        let is_get = |step: &Step| matches!(step.action, Action::Get { .. });
        for steps in clients {
            steps.retain(|step| step.at_ms < 2_000 || (step.at_ms > 4_000 && is_get(step)));
            steps.iter_mut().filter(|step| step.at_ms > 4_000).for_each(|step| step.host = 3);
            steps.iter_mut().for_each(default_quorums);
        }
    },
    must_cover: &["ring committed", "home_came", "write_fenced", "wiped", "refilled"],
    ..scenario(
        "late-writer",
        "a node that hears late of a change writes with the old ring, and loses its disk",
        |s| {
            let late = s.rng.index(3);
            let (leaving, admin) = ((late + 1) % 3, (late + 2) % 3);
            let lost_ms = s.rng.between(1_850, 2_150);
            s.at(1_500, Fault::SlowDisk { host: late, factor: 30 });
            s.change(1_500, admin, &[AdminCommand::Replace { old: leaving, new: 3, force: true }]);
            s.at(lost_ms, Fault::Wipe { host: late });
            s.at(lost_ms, Fault::SlowDisk { host: late, factor: 1 });
            s.at(lost_ms + 200, Fault::Start { host: late });
            // Read errors at the old home keep the late node from refilling its data before the new home has pulled
            // from it.
            s.at(lost_ms, Fault::ReadErrors { host: leaving, permille: 1000 });
            s.at(lost_ms + 900, Fault::ReadErrors { host: leaving, permille: 0 });
        },
    )
};

/// Sets how many machines may join.
pub(super) fn ring(options: &mut RunOptions, rng: &mut Rng, spares: usize) {
    options.spares = spares.max(1);
    (options.loses_node, options.lost_return) = (false, false);
    options.wall_offset_ms.truncate(options.hosts);
    options.drift_ppm.truncate(options.hosts);
    options.grow_machines(rng);
}

/// Makes about every second read and write require two homes (`pr` or `pw` of 2), so that the quorums overlap.
fn strict_quorums(step: &mut Step) {
    match &mut step.action {
        Action::Get { r, pr } if step.at_ms.is_multiple_of(2) => (*r, *pr) = (2, 2),
        Action::Put { w, pw, .. } if step.at_ms.is_multiple_of(2) => (*w, *pw) = (2, 2),
        _ => {}
    }
}

/// Makes one copy enough for each write, and makes every second read query all homes.
fn one_writes_all_read(step: &mut Step) {
    default_quorums(step);
    match &mut step.action {
        Action::Get { r, pr } if step.at_ms.is_multiple_of(2) => (*r, *pr) = (3, 3),
        _ => {}
    }
}

const HOUR_MS: i64 = 3_600_000;

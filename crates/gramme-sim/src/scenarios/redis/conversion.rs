//! The life of a strict bucket: its conversion from an ordinary one, an aborted conversion, and its recovery.

use super::everyday::steady;
use super::strict::make_strict;
use super::{BURST_MS as FAULT_MS, redis};
use crate::harness::cluster::strict_founders;
use crate::scenarios::faults::Script;
use crate::scenarios::{Scenario, scenario};
use crate::workload::admin::AdminCommand;
use crate::workload::nemesis::Fault;
use crate::workload::options::RunOptions;
use crate::workload::redis::Promise;
use crate::world::rng::Rng;
use gramme_check::redis::Mix;

pub(crate) const CONVERT: Scenario = Scenario {
    set: |options, rng| begin_ordinary(options, rng, HOSTS, 5_000),
    must_cover: &["made strict", "strict_opened", "page_flushed"],
    ..scenario(
        "strict-convert",
        "a bucket is converted while clients use it, and a node dies at any step of that",
        |s| {
            let at = order(s, AdminCommand::MakeStrict);
            if s.rng.chance(850) {
                let (host, death) = (s.host(), at + s.rng.below(CONVERSION_MS));
                let back = death + s.rng.between(10, 1_500);
                s.down(death..back, host);
            }
        },
    )
};

pub(crate) const CONVERT_POWER: Scenario = Scenario {
    set: |options, rng| {
        begin_ordinary(options, rng, HOSTS, 5_000);
        // An ordinary bucket promises only to lose nothing.
        redis(options).promises.clear();
    },
    must_cover: &["made strict", "strict_opened"],
    ..scenario("strict-convert-power", "all nodes lose power at any step of a conversion", |s| {
        let at = order(s, AdminCommand::MakeStrict) + s.rng.below(CONVERSION_MS);
        for host in 0..s.hosts {
            let back = at + s.rng.between(10, 800);
            s.at(at, Fault::PowerOff { host });
            s.at(back, Fault::Start { host });
        }
    })
};

pub(crate) const CONVERT_CUT: Scenario = Scenario {
    set: |options, rng| {
        begin_ordinary(options, rng, &[5], 7_000);
        redis(options).promises.clear();
    },
    must_cover: &["made strict", "strict_opened"],
    ..scenario(
        "strict-convert-cut",
        "two nodes are cut off before they learn of a conversion, and go on writing",
        |s| {
            let (at, first) = (order(s, AdminCommand::MakeStrict) + s.rng.below(COMMIT_MS), s.host());
            let end = at + s.rng.between(300, 2_500);
            s.cut_off(at..end, &[first, (first + 1) % s.hosts], false);
        },
    )
};

pub(crate) const CONVERT_LATE: Scenario = Scenario {
    set: CONVERT_POWER.set,
    must_cover: &["made strict", "strict_opened"],
    ..scenario(
        "strict-convert-late",
        "messages are late, so that some nodes learn of a conversion long after others",
        |s| {
            let (at, permille) = (order(s, AdminCommand::MakeStrict), s.rng.pick(&[30, 100]));
            s.at(at, Fault::Hold { permille, up_to_ms: 900 });
            s.at(at + CONVERSION_MS / 4, Fault::Hold { permille: 0, up_to_ms: 0 });
        },
    )
};

pub(crate) const ABORT: Scenario = Scenario {
    set: |options, rng| {
        begin_ordinary(options, rng, HOSTS, 5_000);
        // Each node returns to the ordinary rules when it learns of the abort.
        redis(options).promises.retain(|promise| *promise != Promise::Serializable);
    },
    must_cover: &["made strict", "made ordinary", "strict_opened"],
    ..scenario("strict-abort", "an abort races with the end of a conversion", |s| {
        let (at, host) = (order(s, AdminCommand::MakeStrict) + s.rng.below(CONVERSION_MS), s.host());
        s.at(at, Fault::Order { host, order: AdminCommand::MakeOrdinary });
    })
};

pub(crate) const FORGOTTEN: Scenario = Scenario {
    set: |options, rng| {
        begin_ordinary(options, rng, HOSTS, 7_000);
        // An old copy keeps its expired leases until it replaces them with tombstones.
        options.expiry_after_ms = 1_500;
    },
    must_cover: &["strict_opened", "wiped", "restored"],
    ..scenario(
        "strict-forgotten",
        "a node returns on a directory that knows nothing of the conversion",
        |s| _ = forget(s),
    )
};

pub(crate) const FORGOTTEN_ALONE: Scenario = Scenario {
    set: |options, rng| {
        begin_ordinary(options, rng, &[3], 7_000);
        (options.r, options.w) = (1, 1);
        // The quorums do not overlap, so the clients begin once the bucket is strict.
        let redis = redis(options);
        (redis.from_ms, redis.clients) = (FAULT_MS + 3 * CONVERSION_MS, 8);
        redis.set_mixes(&[Mix::Registers]);
    },
    must_cover: FORGOTTEN.must_cover,
    ..scenario(
        "strict-forgotten-alone",
        "such a node gets requests with r=1 and w=1, which it could serve without its peers",
        |s| {
            let at = forget(s);
            s.at(at, Fault::Hold { permille: 1000, up_to_ms: 40 });
            s.at(at + 400, Fault::Hold { permille: 0, up_to_ms: 0 });
        },
    )
};

pub(crate) const FORGOTTEN_PAIR: Scenario = Scenario {
    set: |options, rng| {
        begin_ordinary(options, rng, &[3, 5, 5], 9_000);
        redis(options).strict.iter_mut().for_each(|strict| strict.is_remembered = true);
    },
    must_cover: &["strict_opened"],
    ..scenario("strict-forgotten-pair", "two such nodes reach only each other", |s| {
        let homes = strict_founders(&s.options);
        // Two of three homes would lose the bucket. So with three nodes, one is alone.
        let mut empty = Vec::from_iter((0..s.hosts).filter(|host| !homes.contains(host)));
        empty.extend(empty.is_empty().then(|| s.host()));
        let at = order(s, AdminCommand::MakeStrict) + 3 * CONVERSION_MS;
        s.cut_off(at..at + 2_500, &empty, false);
        for host in empty {
            s.at(at, Fault::Wipe { host });
            s.at(at + 10, Fault::Start { host });
        }
    })
};

pub(crate) const CONVERT_EVENTS: Scenario = Scenario {
    set: |options, rng| {
        begin_ordinary(options, rng, HOSTS, 4_000);
        let redis = redis(options);
        redis.set_mixes(&[Mix::Lease]);
        redis.promises.push(Promise::Events);
        redis.notifies = true;
    },
    must_cover: &["strict_opened"],
    ..scenario("strict-convert-events", "leases expire during a conversion", |s| {
        _ = order(s, AdminCommand::MakeStrict)
    })
};

/// Converts the bucket, and then restarts a node on a directory from before that. Returns when.
fn forget(s: &mut Script) -> u64 {
    let host = s.host();
    s.at(FAULT_MS - 100, Fault::Copy { host });
    let at = order(s, AdminCommand::MakeStrict) + 3 * CONVERSION_MS;
    let fault = if s.rng.chance(500) { Fault::Wipe { host } } else { Fault::Restore { host } };
    s.at(at, fault);
    s.at(at + 10, Fault::Start { host });
    at
}

pub(crate) const RECOVER: Scenario = Scenario {
    set: |options, rng| {
        let hosts = rng.pick(&[3, 5]);
        steady(options, rng, hosts, 9_000, &[]);
        make_strict(options, rng);
        // The survivor has every write, since the disks are lost between two bursts.
        let redis = redis(options);
        (redis.period_ms, redis.burst) = (BURST_PERIOD_MS, 10);
    },
    must_cover: &["strict recovered", "strict_voters_changed"],
    ..scenario(
        "strict-recover",
        "two homes lose their disks, and the bucket is recovered from the third, which may be away for a while",
        |s| {
            let (mut homes, at) =
                (strict_founders(&s.options), redis(&mut s.options).from_ms + 2 * BURST_PERIOD_MS - 300);
            let survivor = homes.swap_remove(s.rng.index(3));
            for host in homes {
                s.at(at, Fault::Wipe { host });
                s.at(at + 10, Fault::Start { host });
            }
            let (host, later) = (s.host(), at + s.rng.between(200, 1_500));
            s.at(later, Fault::Order { host, order: AdminCommand::Recover });
            let outage = s.span(at, later, 4_500);
            match s.rng.below(4) {
                0 => s.down(outage, survivor),
                1 => s.cut_off(outage, &[survivor], false),
                _ => {}
            }
        },
    )
};

fn begin_ordinary(options: &mut RunOptions, rng: &mut Rng, hosts: &[usize], length_ms: u64) {
    let hosts = rng.pick(hosts);
    steady(options, rng, hosts, length_ms, &[]);
    make_strict(options, rng);
    redis(options).strict.iter_mut().for_each(|strict| strict.begins_ordinary = true);
}

/// Gives a command at any host, once the clients have written for a while. Returns when.
fn order(s: &mut Script, order: AdminCommand) -> u64 {
    let (at, host) = (FAULT_MS + s.rng.between(300, 800), s.host());
    s.at(at, Fault::Order { host, order });
    at
}

const HOSTS: &[usize] = &[3, 4, 5];
/// About how long the conversion of a small bucket takes, with its cleaning.
const CONVERSION_MS: u64 = 1_000;
/// About how long the commit of a layout takes.
const COMMIT_MS: u64 = 30;
const BURST_PERIOD_MS: u64 = 1_500;

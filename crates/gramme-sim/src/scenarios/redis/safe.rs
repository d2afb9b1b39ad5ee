//! A safe bucket under faults, judged as `gramme-model` specifies: its history must be strictly serializable, except for sloppy SETs. The
//! nodes meet that for transactions, but not for a command on one key that a fault interrupts. So `scenario all` leaves out [`INTERRUPTED`].

use super::{everyday, one_burst, redis, within_burst};
use crate::scenarios::{Scenario, Script, scenario};
use crate::workload::nemesis::Fault;
use crate::workload::options::{FaultClass, RunOptions};
use crate::workload::redis::Promise;
use gramme_check::redis::Mix;

pub(in crate::scenarios) const INTERRUPTED: [Scenario; 4] = [SIDES, PAUSE, SUCCESSION, FAULTS];

const SIDES: Scenario = Scenario {
    set: |options, rng| {
        (everyday::SIDES.set)(options, rng);
        make_safe(options);
    },
    ..scenario("safe-sides", "at most one side of a 3|2 network partition decides", everyday::SIDES.faults)
};

pub(in crate::scenarios) const RESTART_TWO: Scenario = Scenario {
    set: |options, rng| {
        (everyday::RESTART_TWO.set)(options, rng);
        options.is_safe = true;
        let redis = redis(options);
        redis.promises = vec![Promise::Serializable];
        // A node that is stopping refuses its own clients.
        redis.promises.extend((!redis.avoided_hosts.is_empty()).then_some(Promise::Writeable));
    },
    must_cover: everyday::RESTART_TWO.must_cover,
    ..scenario(
        "safe-restart-two",
        "with two of five nodes stopped, only what lacks a majority is refused",
        everyday::RESTART_TWO.faults,
    )
};

pub(in crate::scenarios) const SPLIT: Scenario = Scenario {
    set: |options, rng| {
        (SIDES.set)(options, rng);
        let redis = redis(options);
        (redis.from_ms, redis.until_ms) = (everyday::FAULT_MS + 50, everyday::FAULT_MS + 2_000);
    },
    ..scenario(
        "safe-split",
        "the same for clients that begin and end during the network partition",
        everyday::SIDES.faults,
    )
};

pub(in crate::scenarios) const TRANSACTIONS: Scenario = Scenario {
    set: |options, rng| {
        one_burst(options, rng);
        make_safe(options);
        redis(options).set_mixes(&[Mix::Transfers]);
    },
    must_cover: &["entry_adopted", "transaction_resolved", "transaction_aborted"],
    ..scenario("safe-transactions", "one or two faults in the middle of transactions tear none", |s| {
        let at = within_burst(s);
        let again = at + s.rng.pick(&[0, 5, 320, 400]) + s.rng.below(40);
        let (first, second) = s.pair();
        interrupt(s, first, at);
        match s.rng.below(4) {
            0 => {}
            1 => {
                s.at(again, Fault::PowerLoss);
                (0..s.hosts).for_each(|host| s.at(again + 2_000, Fault::Start { host }));
            }
            _ => interrupt(s, second, again),
        }
    })
};

/// Pauses, cuts off or stops a host, for long enough that another takes over.
fn interrupt(s: &mut Script, host: usize, at: u64) {
    let span = at..at + s.rng.between(400, 1_500);
    match s.rng.below(6) {
        0 | 1 => s.frozen(span, host),
        2 => s.cut_off(span, &[host], false),
        3 => s.cut(span, |from, _| from == host),
        4 => s.cut(span, |_, to| to == host),
        _ => s.down(span, host),
    }
}

pub(in crate::scenarios) const TRANSACTIONS_FAULTS: Scenario = Scenario {
    set: |options, rng| {
        (FAULTS.set)(options, rng);
        redis(options).set_mixes(&[Mix::Transfers]);
    },
    must_cover: &["entry_adopted"],
    ..scenario(
        "safe-transactions-faults",
        "nor do the faults and ring changes of an ordinary run",
        super::FAULTS.faults,
    )
};

pub(in crate::scenarios) const LARGE_TRANSACTIONS: Scenario = Scenario {
    set: |options, rng| {
        (TRANSACTIONS.set)(options, rng);
        options.large_from_keys = Some(rng.pick(&[1, 1, 3]));
    },
    must_cover: &["entry_adopted", "transaction_resolved", "transaction_aborted", "large_entry_resent"],
    ..scenario(
        "safe-large",
        "like safe-transactions, with the steps of large transactions",
        TRANSACTIONS.faults,
    )
};

pub(in crate::scenarios) const LARGE_TRANSACTIONS_FAULTS: Scenario = Scenario {
    set: |options, rng| {
        (TRANSACTIONS_FAULTS.set)(options, rng);
        options.large_from_keys = Some(rng.pick(&[1, 1, 3]));
    },
    must_cover: &["entry_adopted", "large_entry_resent"],
    ..scenario("safe-large-faults", "the same for safe-transactions-faults", TRANSACTIONS_FAULTS.faults)
};

const PAUSE: Scenario = Scenario {
    set: |options, rng| {
        (everyday::PAUSE.set)(options, rng);
        redis(options).clients = 6;
        make_safe(options);
    },
    ..scenario("safe-pause", "a pause tears no transaction, and repeats no SET", everyday::PAUSE.faults)
};

const SUCCESSION: Scenario = Scenario {
    set: |options, rng| {
        (everyday::SUCCESSION.set)(options, rng);
        make_safe(options);
    },
    ..scenario(
        "safe-succession",
        "nor does a death just after another node's pause",
        everyday::SUCCESSION.faults,
    )
};

const FAULTS: Scenario = Scenario {
    set: |options, rng| {
        (super::FAULTS.set)(options, rng);
        // An explicit quorum of one, and the loss of a majority's disks, are beyond the guarantee.
        (options.n, options.r, options.w, options.buffered) = (options.n.max(3), 0, 0, false);
        options.classes.retain(|class| !matches!(class, FaultClass::SilentLoss | FaultClass::Lies));
        if options.loses_node {
            options.classes.retain(|class| *class != FaultClass::Wipe);
        }
        make_safe(options);
    },
    ..scenario(
        "safe-faults",
        "the same under the faults and ring changes of an ordinary run",
        super::FAULTS.faults,
    )
};

fn make_safe(options: &mut RunOptions) {
    options.is_safe = true;
    let redis = redis(options);
    redis.promises = vec![Promise::Safe, Promise::Atomic];
    // They excuse a write that is out of reach, and expect any side to run commands that read.
    redis.tracers = 0;
}

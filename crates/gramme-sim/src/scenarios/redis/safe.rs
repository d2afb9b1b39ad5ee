//! An ordinary bucket under faults, judged as `gramme-model` specifies: its history must be strictly serializable, except for sloppy SETs.
//! The nodes do not meet that yet, so `scenario all` leaves these out.

use super::{everyday, redis};
use crate::scenarios::{Scenario, scenario};
use crate::workload::options::{FaultClass, RunOptions};
use crate::workload::redis::Promise;

pub(in crate::scenarios) const ALL: [Scenario; 4] = [SIDES, PAUSE, SUCCESSION, FAULTS];

const SIDES: Scenario = Scenario {
    set: |options, rng| {
        (everyday::SIDES.set)(options, rng);
        make_safe(options);
    },
    ..scenario("safe-sides", "at most one side of a 3|2 network partition decides", everyday::SIDES.faults)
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
    let redis = redis(options);
    redis.promises = vec![Promise::Safe, Promise::Atomic];
    // They excuse a write that is out of reach, and expect any side to run commands that read.
    redis.tracers = 0;
}

//! Clients that set TTLs on fields, and use the other commands that are newer than Redis 7.2.

use super::{HEALTHY, KILL, RING, SPLIT, VISITORS, redis, strict};
use crate::scenarios::{Scenario, scenario};
use crate::workload::options::RunOptions;
use gramme_check::redis::Mix;

/// Defines a scenario with the cluster and the faults of another one.
macro_rules! sessions_in {
    ($base:expr, $faults:expr, $name:literal, $about:literal) => {
        Scenario {
            set: |options, rng| {
                ($base.set)(options, rng);
                use_sessions(options);
            },
            ..scenario($name, $about, $faults.faults)
        }
    };
}

pub(crate) const RACE: Scenario =
    sessions_in!(HEALTHY, HEALTHY, "sessions-healthy", "fields expire while clients race for their hash");
pub(crate) const MOVE: Scenario =
    sessions_in!(RING, RING, "sessions-ring", "fields expire while the ring changes");
pub(crate) const CRASH: Scenario =
    sessions_in!(KILL, KILL, "sessions-kill", "fields expire while a node is killed");
pub(crate) const CUT: Scenario =
    sessions_in!(SPLIT, VISITORS, "sessions-split", "fields expire on both sides of a network partition");
pub(crate) const STRICT: Scenario = sessions_in!(
    strict::ELECTIONS,
    strict::ELECTIONS,
    "sessions-strict",
    "fields expire in a strict bucket whose leader keeps changing"
);

fn use_sessions(options: &mut RunOptions) {
    redis(options).set_mixes(&[Mix::Sessions]);
}

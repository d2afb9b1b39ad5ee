//! Scenarios in which a client takes snapshots beside the Redis clients.

use super::redis::{self, everyday, strict};
use super::{BEGIN_MS, Scenario, scenario};
use crate::workload::nemesis::Fault;
use crate::workload::options::RunOptions;
use crate::workload::redis::snapshots::SnapshotOptions;
use crate::world::rng::Rng;
use gramme_check::redis::Mix;

/// Defines a scenario that adds snapshots to another one.
macro_rules! snapshots_in {
    ($base:expr, $name:literal, $about:literal) => {
        Scenario {
            set: |options, rng| {
                ($base.set)(options, rng);
                add_snapshots(options, rng);
            },
            shape: $base.shape,
            must_cover: &["snapshot read"],
            ..scenario($name, $about, $base.faults)
        }
    };
}

pub(super) const HEALTHY: Scenario = Scenario {
    must_cover: &["snapshot read", "snapshot changes read", "view_spilled"],
    ..snapshots_in!(redis::HEALTHY, "snapshot-healthy", "redis-healthy with snapshots")
};
pub(super) const STRINGS: Scenario =
    snapshots_in!(redis::STRINGS, "snapshot-strings", "redis-strings with snapshots");
pub(super) const RING: Scenario = snapshots_in!(redis::RING, "snapshot-ring", "redis-ring with snapshots");
pub(super) const RESTART: Scenario =
    snapshots_in!(everyday::RESTART_TWO, "snapshot-restart", "redis-restart-two with snapshots");
pub(super) const LINK: Scenario = snapshots_in!(everyday::LINK, "snapshot-link", "redis-link with snapshots");
pub(super) const DEATH: Scenario = Scenario {
    set: |options, rng| {
        (everyday::DEATH.set)(options, rng);
        // Few snapshots survive the death, so the clients go on until the node is back.
        redis::run_for(options, 6_000);
        options.redis.iter_mut().for_each(|clients| clients.period_ms = 1_200);
        add_snapshots(options, rng);
    },
    must_cover: &["snapshot read"],
    ..scenario("snapshot-death", "redis-death with snapshots", everyday::DEATH.faults)
};
pub(super) const FAULTS: Scenario =
    snapshots_in!(redis::FAULTS, "snapshot-faults", "redis-faults with snapshots");
pub(super) const STRICT: Scenario =
    snapshots_in!(strict::HEALTHY, "snapshot-strict", "strict-healthy with snapshots");
pub(super) const STRICT_FAULTS: Scenario =
    snapshots_in!(strict::FAULTS, "snapshot-strict-faults", "strict-faults with snapshots");

pub(super) const DOWN: Scenario = Scenario {
    set: |options, rng| {
        redis::healthy(options, rng, 2_000, 300);
        (options.n, options.r, options.w, options.length_ms) = (3, 0, 0, DOWN_MS + 2_000);
        let clients = options.redis.as_mut().expect("the scenario has Redis clients");
        (clients.from_ms, clients.until_ms) = (clients.from_ms + DOWN_MS, clients.until_ms + DOWN_MS);
        add_snapshots(options, rng);
    },
    must_cover: &["snapshot read", "snapshot changes read"],
    ..scenario("snapshot-down", "snapshots are taken while a node is down, and as it returns", |s| {
        let (host, back_at) = (s.host(), DOWN_MS + s.rng.between(1_000, 2_000));
        s.at(BEGIN_MS, Fault::Crash { host });
        s.at(back_at, Fault::Start { host });
    })
};

pub(super) const SLOW: Scenario = Scenario {
    set: |options, rng| {
        redis::healthy(options, rng, 3_000, 400);
        add_snapshots(options, rng);
        let clients = options.redis.as_mut().expect("the scenario has Redis clients");
        clients.set_mixes(&[Mix::Registers, Mix::Transfers, Mix::Queue]);
        clients.snapshots.iter_mut().for_each(|snapshots| snapshots.open_ms_max = 6_000);
    },
    must_cover: &["snapshot read", "reclaimed"],
    ..scenario(
        "snapshot-slow",
        "a snapshot of homes that differ is read while their frontiers advance",
        |s| {
            s.at(BEGIN_MS, Fault::Hold { permille: 150, up_to_ms: 30 });
        },
    )
};

fn add_snapshots(options: &mut RunOptions, rng: &mut Rng) {
    options.redis.as_mut().expect("the scenario has Redis clients").snapshots = Some(SnapshotOptions {
        view_bytes_max: rng.pick(&[0, 500, 1 << 20]),
        page_keys_max: rng.pick(&[2, 10, 1_000]),
        open_ms_max: rng.pick(&[100, 500]),
    });
}

/// Long enough for a snapshot to be taken without a node that was lost at the beginning.
const DOWN_MS: u64 = 3_500;

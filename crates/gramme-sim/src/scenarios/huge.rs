//! Scenarios with 200 nodes, the size of the clusters in the Dynamo paper. A run takes about a minute, so `scenario all` leaves them out.

use super::{Scenario, large, scenario};
use crate::check::evidence::{Evidence, Violation};
use crate::workload::admin::AdminCommand;
use crate::workload::nemesis::Fault;
use crate::workload::options::RunOptions;
use crate::world::rng::Rng;

pub(super) const ALL: [Scenario; 3] = [ZONE, CHURN, JOIN];

const ZONE: Scenario = Scenario {
    id: "huge-zone",
    about: "one zone of 200 nodes loses power",
    set: |options, rng| set_size(options, rng, 0),
    ..large::ZONE
};

const CHURN: Scenario = Scenario {
    id: "huge-churn",
    about: "of 200 nodes, some are always down or frozen",
    set: ZONE.set,
    ..large::CHURN
};

const JOIN: Scenario = Scenario {
    set: |options, rng| set_size(options, rng, JOINING),
    extra_check: |evidence, _| all_have_joined(evidence),
    must_cover: large::JOIN.must_cover,
    ..scenario("huge-join", "twenty nodes join 180 at once", |s| {
        for node in s.options.hosts..NODES {
            s.at(STAGE_AT_MS, Fault::Order { host: 0, order: AdminCommand::Join { node, weight: 1 } });
        }
        s.at(STAGE_AT_MS + 1_000, Fault::Order { host: 0, order: AdminCommand::Commit });
    })
};

/// Uses more keys than ordinary runs, so that most nodes are homes of some. Writes have no conditions, since one that fails would count
/// as unavailability.
fn set_size(options: &mut RunOptions, rng: &mut Rng, spares: usize) {
    large::set_size(options, rng, NODES - spares, spares);
    (options.partitions, options.shards, options.keys, options.clients) = (256, 1, 40, 8);
    options.conditions = false;
}

fn all_have_joined(evidence: &Evidence) -> Vec<Violation> {
    let members = evidence.layout.members().len();
    let text = || format!("the last layout has {members} members instead of {NODES}");
    (members != NODES).then(|| Violation::new("ring", text())).into_iter().collect()
}

const NODES: usize = 200;
const JOINING: usize = 20;
/// By this time gossip has told the first node of all that ask to join.
const STAGE_AT_MS: u64 = 2_500;

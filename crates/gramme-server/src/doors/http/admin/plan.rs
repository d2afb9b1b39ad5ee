//! Handles `GET /v1/cluster/plan`: what committing the staged changes would do. The plan is exact, and the same on every node. The data
//! volume and duration are this node's estimates, based on its own store size and background work budget.

use super::changes::{layout_id, layout_number};
use crate::config::partitions::ClusterSize;
use crate::doors::http::problem::Problem;
use crate::doors::http::{failed, input};
use crate::service::Service;
use axum::Json;
use axum::extract::State;
use axum::http::request::Parts;
use gramme_api::layout::NodeName;
use gramme_api::plan::{self as api, Estimate, Move, PlannedLayout, Zones};
use gramme_core::layout::plan::{Plan, Share};
use gramme_core::limits::{RECORD_COST_BYTES, REQUEST_MS};
use gramme_core::paxos::Decree;
use gramme_core::{Layout, NodeId};
use gramme_node::request::{AdminRequest, Planned, Response, Status};
use gramme_storage::Engine;
use gramme_text::figures::bytes;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

pub(crate) async fn plan(
    State(service): State<Arc<Service>>,
    parts: Parts,
) -> Result<Json<api::Plan>, Problem> {
    input::query(&parts.uri, &[])?;
    Ok(Json(report(&service).await?))
}

/// Returns the plan for the staged changes.
pub(crate) async fn report(service: &Service) -> Result<api::Plan, Problem> {
    let planned = match service.call(REQUEST_MS, AdminRequest::Plan.into()).await {
        Response::Planned(planned) => planned,
        other => return Err(failed(other)),
    };
    let keys = super::repair::keys(service).await?;
    let own = LocalStats::new(service.store.stats().stored_bytes, keys, &service.statuses().await);
    let total_bytes = own.bytes_per_replica.map(|bytes| bytes * planned.plan.last().partitions() as u64);
    let mut plan = describe(&planned, own);
    let known = service.cluster.ring().newest.regions().linked().map(|region| region.id).collect::<Vec<_>>();
    if planned.plan.last().regions().linked().any(|region| !known.contains(&region.id)) {
        let size = |total| format!("this region has about {} of data, not counting its copies", bytes(total));
        plan.region_effects.extend(total_bytes.map(size));
    }
    plan.warnings.extend(outgrown(planned.plan.last(), service.shards.count()));
    let last = planned.plan.last();
    plan.warnings.extend(crate::config::partitions::one_copy(last.n() as u64, last.members().len() as u64));
    Ok(plan)
}

/// Returns a warning if the layout has too few partitions for its members, assuming that each has as many shards as this node.
fn outgrown(layout: &Layout, shards: usize) -> Option<String> {
    let size =
        ClusterSize { nodes: layout.members().len() as u64, shards: shards as u64, n: layout.n() as u64 };
    size.outgrows(layout.partitions() as u64)
}

/// This node's statistics, on which the estimate is based. The estimate assumes that all other nodes are similar.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct LocalStats {
    /// The average size of this node's home replicas; `None` if it has none.
    bytes_per_replica: Option<u64>,
    /// The average number of keys per home replica.
    keys_per_replica: u64,
    /// This node's current budget for background work.
    bytes_per_s: u64,
}

impl LocalStats {
    fn new(stored_bytes: u64, keys: u64, shards: &[Status]) -> LocalStats {
        let homes: usize = shards.iter().map(|shard| shard.homes).sum();
        LocalStats {
            bytes_per_replica: stored_bytes.checked_div(homes as u64),
            keys_per_replica: keys.checked_div(homes as u64).unwrap_or(0),
            bytes_per_s: shards.iter().map(|shard| shard.admission.budget_bytes_per_s).sum(),
        }
    }
}

fn describe(planned: &Planned, own: LocalStats) -> api::Plan {
    let plan = &planned.plan;
    let last = plan.last();
    let mut shares: Vec<&Share> = plan.shares().iter().collect();
    shares.sort_by_key(|share| &share.name);
    api::Plan {
        hash: plan.hash().to_string(),
        after: layout_number(planned.after),
        versions: versions(plan, planned.after),
        n: last.n() as u64,
        n_before: (plan.n_before() != last.n()).then_some(plan.n_before() as u64),
        partitions: last.partitions() as u64,
        shares: shares.into_iter().map(|share| describe_share(share, plan)).collect(),
        replicas: plan.moves().len() as u64,
        moves: moves(plan),
        estimate: estimate(plan, own),
        zones: Zones { before: planned.zones.0, after: planned.zones.1, possible: last.n().min(zones(last)) },
        live_homes_kept: planned.live_homes_kept as u64,
        warnings: plan
            .warnings()
            .iter()
            .map(ToString::to_string)
            .chain(planned.bucket_warnings.clone())
            .collect(),
        region_effects: planned.region_effects.clone(),
    }
}

/// Returns the layouts that a commit creates, in order, and how many replicas each moves.
fn versions(plan: &Plan, after: Decree) -> Vec<PlannedLayout> {
    let entry = |layout: &Layout| {
        let decree = Decree { version: layout.version(), ..after };
        let replicas = plan.moves().iter().filter(|one| one.version == layout.version()).count();
        PlannedLayout { id: layout_id((decree, layout.hash())), replicas }
    };
    plan.chain().iter().map(entry).collect()
}

fn describe_share(share: &Share, plan: &Plan) -> api::Share {
    let last = plan.last();
    let percent =
        |count: usize, n: usize| (count as f64 * 1000.0 / (n * last.partitions()) as f64).round() / 10.0;
    let member = last.member(share.node);
    api::Share {
        node: share.node.to_string(),
        name: share.name.clone(),
        zone: member.map(|member| member.zone.clone()),
        weight: member.map(|member| member.weight),
        slots_before: share.before,
        slots_after: share.after,
        percent_before: percent(share.before, plan.n_before()),
        percent_after: percent(share.after, last.n()),
    }
}

fn moves(plan: &Plan) -> Vec<Move> {
    let name = |id: NodeId| {
        let share = plan.shares().iter().find(|share| share.node == id);
        share.map_or_else(|| id.to_string(), |share| share.name.clone())
    };
    let node = |id: NodeId| NodeName { node: id.to_string(), name: name(id) };
    let mut moved: Vec<((NodeId, NodeId), usize)> = plan.moved().into_iter().collect();
    moved.sort_by_cached_key(|((from, to), _)| (name(*from), name(*to)));
    let entry =
        |((from, to), replicas): ((NodeId, NodeId), usize)| Move { from: node(from), to: node(to), replicas };
    moved.into_iter().map(entry).collect()
}

/// Returns the estimate. Numbers that this node cannot estimate are null.
fn estimate(plan: &Plan, own: LocalStats) -> Estimate {
    let mut receivers: BTreeMap<NodeId, u64> = BTreeMap::new();
    let new_homes = plan.moves().iter().map(|one| &one.to).chain(plan.added());
    new_homes.for_each(|&home| *receivers.entry(home).or_default() += 1);
    // A new home fetches one copy. The other old homes usually have nothing more to send.
    let copies: u64 = receivers.values().sum();
    let bytes = own.bytes_per_replica.map(|bytes| bytes * copies);
    let bytes_per_s = own.bytes_per_s * receivers.len() as u64;
    // The budget charges a fixed cost per record, on top of its bytes.
    let work = bytes.map(|bytes| bytes + own.keys_per_replica * copies * RECORD_COST_BYTES);
    let sending = work.and_then(|work| if work == 0 { Some(0) } else { work.checked_div(bytes_per_s) });
    let most = receivers.values().max().copied().unwrap_or(0);
    let seconds = sending.map(|seconds| seconds + (most * PARTITION_MS).div_ceil(1000));
    Estimate {
        bytes,
        bytes_per_replica: own.bytes_per_replica,
        receivers: receivers.len(),
        bytes_per_s,
        seconds,
    }
}

/// The minimum time to fetch a partition, however small: the node queries each home, and syncs what it receives.
const PARTITION_MS: u64 = 25;

fn zones(layout: &Layout) -> usize {
    layout.members().iter().map(|member| &member.zone).collect::<BTreeSet<_>>().len()
}

#[cfg(test)]
#[allow(clippy::unwrap_used, reason = "a test that cannot go on should stop where it stands")]
mod tests {
    use super::*;
    use gramme_core::layout::plan::{min_zones, plan};
    use gramme_core::layout::staged::{Change, Staged};
    use gramme_core::{Member, Stamp};
    use serde_json::{Value, json};

    fn member(id: u64) -> Member {
        Member {
            id: NodeId(id),
            name: format!("n{id}"),
            address: format!("h{id}:2"),
            http: format!("h{id}:0"),
            zone: format!("z{id}"),
            weight: 1,
        }
    }

    fn a_fourth_joins() -> Planned {
        let layout = Layout::first((1..=3).map(member).collect(), 3, 64).unwrap();
        let mut staged = Staged::new();
        staged.stage(&layout, NodeId(4), Change::Join(member(4)), Stamp(1), NodeId(1)).unwrap();
        let plan = plan(&layout, &staged).unwrap();
        let zones = (min_zones(&layout), min_zones(plan.last()));
        let live_homes_kept = plan.live_homes_kept(|_| true);
        Planned {
            plan,
            after: Decree { lineage: 0, version: 1 },
            live_homes_kept,
            zones,
            bucket_warnings: Vec::new(),
            region_effects: Vec::new(),
        }
    }

    #[test]
    fn a_plan_tells_shares_moves_and_what_it_is_likely_to_take() {
        let planned = a_fourth_joins();
        let body = json!(describe(
            &planned,
            LocalStats { bytes_per_replica: Some(1000), keys_per_replica: 2, bytes_per_s: 100 },
        ));
        assert_eq!(body["hash"], planned.plan.hash().to_string());
        assert_eq!(body["after"], json!({ "version": 1, "lineage": 0 }));
        assert_eq!(body["replicas"], 48);
        assert_eq!(
            body["shares"][3],
            json!({
                "node": "0000000000000004", "name": "n4", "zone": "z4", "weight": 1,
                "slots_before": 0, "slots_after": 48, "percent_before": 0.0, "percent_after": 25.0,
            })
        );
        assert_eq!(
            (&body["shares"][0]["slots_before"], &body["shares"][0]["slots_after"]),
            (&json!(64), &json!(48))
        );
        assert_eq!(
            body["moves"][0],
            json!({
                "from": { "node": "0000000000000001", "name": "n1" },
                "to": { "node": "0000000000000004", "name": "n4" },
                "replicas": 16,
            })
        );
        assert_eq!(
            body["estimate"],
            json!({ "bytes": 48_000, "bytes_per_replica": 1000, "receivers": 1, "bytes_per_s": 100, "seconds": (48_000 + 2 * 48 * RECORD_COST_BYTES) / 100 + 2 })
        );
        assert_eq!(body["zones"], json!({ "before": 3, "after": 3, "of": 3 }));
        assert_eq!(body["live_homes_kept"], 2);
        let versions = body["versions"].as_array().unwrap();
        let moved: u64 = versions.iter().map(|version| version["replicas"].as_u64().unwrap()).sum();
        assert_eq!((versions.len(), moved), (planned.plan.chain().len(), 48));
        assert_eq!(versions.last().unwrap()["hash"], body["hash"]);
    }

    #[test]
    fn a_plan_warns_when_the_cluster_outgrows_its_partitions() {
        let planned = a_fourth_joins();
        assert_eq!(outgrown(planned.plan.last(), 16), None);
        let warning = outgrown(planned.plan.last(), 32).unwrap();
        assert!(warning.starts_with("with 64 partitions, each of 4 nodes holds only about 48"), "{warning}");
    }

    #[test]
    fn a_node_that_holds_nothing_estimates_nothing() {
        let body = json!(describe(&a_fourth_joins(), LocalStats::new(5000, 7, &[])));
        assert_eq!((&body["estimate"]["bytes"], &body["estimate"]["seconds"]), (&Value::Null, &Value::Null));
    }
}

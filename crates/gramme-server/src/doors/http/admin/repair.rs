//! Handles `/v1/cluster/repair`: how this node's replicas compare with those of the other homes, and the repairs that an operator can
//! start. A repair continues in the background, and the status shows its progress.

use crate::doors::http::problem::Problem;
use crate::doors::http::{failed, input};
use crate::service::Service;
use crate::telemetry::activity::key_name;
use axum::Json;
use axum::extract::State;
use axum::http::request::Parts;
use gramme_api::repair::{Comparison, Partition, Repair, RepairTask, Verification};
use gramme_api::status::Standing;
use gramme_core::NodeId;
use gramme_core::limits::REQUEST_MS;
use gramme_node::request::{
    AdminRequest, Call, PartitionRepair, PeerRepair, RepairStatus, Request, Response, Verify,
};
use std::collections::BTreeMap;
use std::sync::Arc;

/// `GET /v1/cluster/repair`.
pub(crate) async fn status(
    State(service): State<Arc<Service>>,
    parts: Parts,
) -> Result<Json<Repair>, Problem> {
    input::query(&parts.uri, &[])?;
    query(&service, AdminRequest::Repair.into()).await
}

/// `POST /v1/cluster/repair/now`: starts comparing every partition with all its other homes.
pub(crate) async fn now(State(service): State<Arc<Service>>, parts: Parts) -> Result<Json<Repair>, Problem> {
    input::query(&parts.uri, &[])?;
    query(&service, AdminRequest::RepairNow.into()).await
}

/// `POST /v1/cluster/repair/verify[?bucket=BUCKET]`: starts rereading one bucket, or everything.
pub(crate) async fn verify(
    State(service): State<Arc<Service>>,
    parts: Parts,
) -> Result<Json<Repair>, Problem> {
    let bucket = input::query(&parts.uri, &["bucket"])?.pop().map(|(_, bucket)| String::from_utf8(bucket));
    let bucket = bucket.transpose().map_err(|_| gramme_core::id::BadKey::BucketName)?;
    query(&service, AdminRequest::Verify(bucket).into()).await
}

/// Queries every shard, and combines the replies.
async fn query(service: &Service, request: Request) -> Result<Json<Repair>, Problem> {
    Ok(Json(combine(service, &query_shards(service, request).await?)))
}

/// Returns the number of keys that this node stores as a home, as far as they have been counted.
pub(crate) async fn keys(service: &Service) -> Result<u64, Problem> {
    let shards = query_shards(service, AdminRequest::Repair.into()).await?;
    Ok(shards.iter().flat_map(|shard| &shard.partitions).filter_map(|partition| partition.keys).sum())
}

async fn query_shards(service: &Service, request: Request) -> Result<Vec<RepairStatus>, Problem> {
    let mut shards = Vec::new();
    for shard in 0..service.shards.count() {
        let call = Call::new(REQUEST_MS, request.clone());
        match service.shards.call_on(shard, call).await {
            Response::Repair(status) => shards.push(*status),
            other => return Err(failed(other)),
        }
    }
    Ok(shards)
}

fn combine(service: &Service, shards: &[RepairStatus]) -> Repair {
    let mut partitions: Vec<&PartitionRepair> = shards.iter().flat_map(|shard| &shard.partitions).collect();
    partitions.sort_by_key(|partition| partition.partition);
    Repair {
        node: service.node().to_string(),
        name: service.name.clone(),
        audits_waiting: shards.iter().map(|shard| shard.audits_waiting as u64).sum(),
        damaged_rows: shards.iter().map(|shard| shard.damaged_rows as u64).sum(),
        damaged_keys: shards.iter().flat_map(|shard| &shard.damaged_keys).map(key_name).collect(),
        asked_ms: shards.iter().filter_map(|shard| shard.asked_ms).max(),
        verify: verification(shards),
        partitions: partitions.into_iter().map(|p| describe(service, p)).collect(),
        tasks: tasks(shards),
    }
}

fn tasks(shards: &[RepairStatus]) -> Vec<RepairTask> {
    let mut tasks: BTreeMap<&str, RepairTask> = BTreeMap::new();
    for status in shards.iter().flat_map(|shard| &shard.tasks) {
        let task = tasks.entry(status.name).or_default();
        status.name.clone_into(&mut task.name);
        task.succeeded_ms = task.succeeded_ms.into_iter().chain(status.succeeded_ms).min();
        task.failed_partitions += status.errors.len() as u64;
        if let Some((partition, error)) = status.errors.first() {
            task.error = Some(format!("partition {partition}: {error}"));
        }
    }
    tasks.into_values().collect()
}

fn describe(service: &Service, partition: &PartitionRepair) -> Partition {
    let name = |node: NodeId| service.cluster.name_of(node);
    let peer = |peer: &PeerRepair| Comparison {
        node: peer.node.to_string(),
        name: name(peer.node),
        verified_ms: peer.verified_ms,
        differs_ms: peer.differs_ms,
        unseen: peer.unseen,
        unseen_ms: peer.unseen_ms,
    };
    Partition {
        partition: partition.partition.0,
        standing: Standing::new(partition.complete),
        keys: partition.keys,
        scanned_ms: partition.scanned_ms,
        corrupt: partition.corrupt,
        peers: partition.peers.iter().map(peer).collect(),
    }
}

fn verification(shards: &[RepairStatus]) -> Option<Verification> {
    let all: Vec<&Verify> = shards.iter().filter_map(|shard| shard.verify.as_ref()).collect();
    let first = all.first()?;
    Some(Verification {
        bucket: first.bucket.clone(),
        running: all.iter().any(|verify| verify.running),
        done: all.iter().map(|verify| verify.done as u64).sum(),
        total: all.iter().map(|verify| verify.total as u64).sum(),
        keys: all.iter().map(|verify| verify.keys).sum(),
        corrupt: all.iter().map(|verify| verify.corrupt).sum(),
        mismatches: all.iter().map(|verify| verify.mismatches).sum(),
        failed: all.iter().map(|verify| verify.failed as u64).sum(),
    })
}

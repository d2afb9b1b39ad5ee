//! Handles `/v1/cluster/repair`: how this node's replicas compare with those of the other homes, and the repairs that an operator can
//! start. A repair continues in the background, and the status shows its progress.

use crate::doors::http::failed;
use crate::doors::http::input;
use crate::doors::http::problem::Problem;
use crate::service::Service;
use axum::Json;
use axum::extract::State;
use axum::http::request::Parts;
use gramme_core::limits::REQUEST_MS;
use gramme_core::{Key, NodeId};
use gramme_node::request::{Call, PartitionRepair, PeerRepair, RepairStatus, Request, Response, Verify};
use serde_json::{Value, json};
use std::sync::Arc;

/// `GET /v1/cluster/repair`.
pub(crate) async fn status(
    State(service): State<Arc<Service>>,
    parts: Parts,
) -> Result<Json<Value>, Problem> {
    input::query(&parts.uri, &[])?;
    query_json(&service, Request::Repair).await
}

/// `POST /v1/cluster/repair/now`: starts comparing every partition with all its other homes.
pub(crate) async fn now(State(service): State<Arc<Service>>, parts: Parts) -> Result<Json<Value>, Problem> {
    input::query(&parts.uri, &[])?;
    query_json(&service, Request::RepairNow).await
}

/// `POST /v1/cluster/repair/verify[?bucket=BUCKET]`: starts rereading one bucket, or everything.
pub(crate) async fn verify(
    State(service): State<Arc<Service>>,
    parts: Parts,
) -> Result<Json<Value>, Problem> {
    let bucket = input::query(&parts.uri, &["bucket"])?.pop().map(|(_, bucket)| String::from_utf8(bucket));
    let bucket = bucket.transpose().map_err(|_| gramme_core::id::BadKey::BucketName)?;
    query_json(&service, Request::Verify(bucket)).await
}

/// Queries every shard, and combines the replies.
async fn query_json(service: &Service, request: Request) -> Result<Json<Value>, Problem> {
    Ok(Json(to_json(service, &query_shards(service, request).await?)))
}

/// Returns the number of keys that this node stores as a home, as far as they have been counted.
pub(crate) async fn keys(service: &Service) -> Result<u64, Problem> {
    let shards = query_shards(service, Request::Repair).await?;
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

fn to_json(service: &Service, shards: &[RepairStatus]) -> Value {
    let mut partitions: Vec<&PartitionRepair> = shards.iter().flat_map(|shard| &shard.partitions).collect();
    partitions.sort_by_key(|partition| partition.partition);
    json!({
        "node": service.node().to_string(),
        "name": service.name,
        "audits_waiting": shards.iter().map(|shard| shard.audits_waiting).sum::<usize>(),
        "damaged_rows": shards.iter().map(|shard| shard.damaged_rows).sum::<usize>(),
        "damaged_keys": shards.iter().flat_map(|shard| &shard.damaged_keys).map(key_json).collect::<Vec<_>>(),
        "asked_ms": shards.iter().filter_map(|shard| shard.asked_ms).max(),
        "verify": verify_json(shards),
        "partitions": partitions.into_iter().map(|p| partition_json(service, p)).collect::<Vec<_>>(),
    })
}

fn key_json(key: &Key) -> Value {
    let mut object = json!({ "bucket": key.bucket() });
    crate::doors::http::data::output::put_key(&mut object, key.key());
    object
}

fn partition_json(service: &Service, partition: &PartitionRepair) -> Value {
    let name = |node: NodeId| service.cluster.name_of(node);
    let peer = |peer: &PeerRepair| {
        json!({
            "node": peer.node.to_string(),
            "name": name(peer.node),
            "verified_ms": peer.verified_ms,
            "differs_ms": peer.differs_ms,
            "unseen": peer.unseen,
            "unseen_ms": peer.unseen_ms,
        })
    };
    json!({
        "partition": partition.partition.0,
        "standing": if partition.complete { "continuous" } else { "unproven" },
        "keys": partition.keys,
        "scanned_ms": partition.scanned_ms,
        "corrupt": partition.corrupt,
        "peers": partition.peers.iter().map(peer).collect::<Vec<_>>(),
    })
}

fn verify_json(shards: &[RepairStatus]) -> Value {
    let all: Vec<&Verify> = shards.iter().filter_map(|shard| shard.verify.as_ref()).collect();
    let Some(first) = all.first() else { return Value::Null };
    json!({
        "bucket": first.bucket,
        "running": all.iter().any(|verify| verify.running),
        "done": all.iter().map(|verify| verify.done).sum::<usize>(),
        "of": all.iter().map(|verify| verify.total).sum::<usize>(),
        "keys": all.iter().map(|verify| verify.keys).sum::<u64>(),
        "corrupt": all.iter().map(|verify| verify.corrupt).sum::<u64>(),
        "mismatches": all.iter().map(|verify| verify.mismatches).sum::<u64>(),
        "failed": all.iter().map(|verify| verify.failed).sum::<usize>(),
    })
}

//! Handles `/v1/cluster/transfers`: the data that this node's shards receive and hand over during a ring change. Also pauses and resumes
//! these transfers.

use super::names::Names;
use crate::doors::http::problem::{Problem, unknown};
use crate::doors::http::{failed, input};
use crate::service::Service;
use axum::Json;
use axum::extract::{Request, State};
use axum::http::request::Parts;
use gramme_api::layout::NodeName;
use gramme_api::requests::PauseTransfers;
use gramme_api::transfers::{self as api, Pending, Transfers};
use gramme_core::NodeId;
use gramme_core::limits::REQUEST_MS;
use gramme_node::request::{self, AdminRequest, Call, Incoming, Outgoing, Response, TransfersStatus};
use serde_json::{Map, Value};
use std::collections::BTreeMap;
use std::sync::Arc;

/// `GET`: returns the progress of the transfers.
pub(crate) async fn get(
    State(service): State<Arc<Service>>,
    parts: Parts,
) -> Result<Json<Transfers>, Problem> {
    input::query(&parts.uri, &[])?;
    Ok(Json(own(&service).await?))
}

/// Returns this node's transfers, in the format of the `GET` response.
pub(crate) async fn own(service: &Service) -> Result<Transfers, Problem> {
    query_shards(service, AdminRequest::Transfers.into()).await
}

/// `POST`: pauses or resumes all of this node's transfers, and returns the same as `GET`.
pub(crate) async fn post(
    State(service): State<Arc<Service>>,
    request: Request,
) -> Result<Json<Transfers>, Problem> {
    let (parts, body) = request.into_parts();
    input::query(&parts.uri, &[])?;
    let PauseTransfers { paused } = parse_pause(&input::object(body, EXAMPLE).await?)?;
    Ok(Json(query_shards(&service, AdminRequest::PauseTransfers(paused).into()).await?))
}

fn parse_pause(object: &Map<String, Value>) -> Result<PauseTransfers, Problem> {
    if let Some(name) = object.keys().find(|name| *name != "paused") {
        return Err(unknown("field", name, &["paused"]));
    }
    let paused = &object.get("paused").unwrap_or(&Value::Null);
    paused
        .as_bool()
        .map(|paused| PauseTransfers { paused })
        .ok_or_else(|| Problem::bad_request(format!("paused is {paused}: use true or false")))
}

/// Queries every shard, and combines the replies.
async fn query_shards(service: &Service, request: request::Request) -> Result<Transfers, Problem> {
    let mut shards = Vec::new();
    for shard in 0..service.shards.count() {
        let call = Call::new(REQUEST_MS, request.clone());
        match service.shards.call_on(shard, call).await {
            Response::Transfers(status) => shards.push(*status),
            other => return Err(failed(other)),
        }
    }
    let names = Names::collect(service).await?;
    Ok(combine(service.node(), &service.name, &shards, &names))
}

fn combine(node: NodeId, name: &str, shards: &[TransfersStatus], names: &Names) -> Transfers {
    let mut incoming: Vec<&Incoming> = shards.iter().flat_map(|shard| &shard.incoming).collect();
    incoming.sort_by_key(|one| one.partition);
    let mut outgoing: Vec<&Outgoing> = shards.iter().flat_map(|shard| &shard.outgoing).collect();
    outgoing.sort_by_key(|one| one.partition);
    Transfers {
        node: node.to_string(),
        name: name.to_owned(),
        paused: shards.iter().any(|shard| shard.paused),
        arrived: shards.iter().map(|shard| shard.arrived as u64).sum(),
        bytes: shards.iter().map(|shard| shard.bytes).sum(),
        bytes_per_s: shards.iter().map(|shard| shard.bytes_per_s).sum(),
        from: counted(names, incoming.iter().flat_map(|one| &one.pending)),
        to: counted(names, outgoing.iter().flat_map(|one| &one.pending)),
        incoming: incoming.into_iter().map(|one| describe_incoming(names, one)).collect(),
        outgoing: outgoing.into_iter().map(|one| describe_outgoing(names, one)).collect(),
    }
}

/// Counts, per node, the partitions that are waiting for it.
fn counted<'n>(names: &Names, nodes: impl Iterator<Item = &'n NodeId>) -> Vec<Pending> {
    let mut partitions: BTreeMap<NodeId, u64> = BTreeMap::new();
    nodes.for_each(|node| *partitions.entry(*node).or_default() += 1);
    let entry = |(node, partitions): (NodeId, u64)| {
        let NodeName { node, name } = names.get(node);
        Pending { node, name, partitions }
    };
    partitions.into_iter().map(entry).collect()
}

fn describe_incoming(names: &Names, transfer: &Incoming) -> api::Incoming {
    api::Incoming {
        partition: transfer.partition.0,
        done: names.all(&transfer.done),
        pending: names.all(&transfer.pending),
        records: transfer.records,
        bytes: transfer.bytes,
    }
}

fn describe_outgoing(names: &Names, transfer: &Outgoing) -> api::Outgoing {
    api::Outgoing { partition: transfer.partition.0, pending: names.all(&transfer.pending) }
}

const EXAMPLE: &str = "{\"paused\": true}";

#[cfg(test)]
#[allow(clippy::unwrap_used, reason = "a test that cannot go on should stop where it stands")]
mod tests {
    use super::*;
    use gramme_core::PartitionId;
    use serde_json::json;

    #[test]
    fn what_comes_and_goes_in_all_shards_is_told_together() {
        let mut names = Names::default();
        (1..=3).for_each(|id| names.add(NodeId(id), &format!("n{id}"), ""));
        let coming = |partition: u16, left: &[u64]| Incoming {
            partition: PartitionId(partition),
            done: vec![NodeId(1)],
            pending: left.iter().map(|id| NodeId(*id)).collect(),
            records: 5,
            bytes: 500,
        };
        let shards = [
            TransfersStatus {
                incoming: vec![coming(6, &[2, 3])],
                arrived: 10,
                bytes: 7000,
                bytes_per_s: 70,
                ..TransfersStatus::default()
            },
            TransfersStatus {
                incoming: vec![coming(3, &[3])],
                arrived: 11,
                outgoing: vec![Outgoing { partition: PartitionId(9), pending: vec![NodeId(2)] }],
                paused: true,
                bytes: 3000,
                bytes_per_s: 30,
            },
        ];
        let body = json!(combine(NodeId(4), "n4", &shards, &names));
        let node = |id: u64| json!({ "node": format!("{id:016x}"), "name": format!("n{id}") });
        let awaited = |id: u64, partitions: usize| json!({ "node": format!("{id:016x}"), "name": format!("n{id}"), "partitions": partitions });
        assert_eq!(
            body,
            json!({
                "node": "0000000000000004", "name": "n4", "paused": true, "arrived": 21, "bytes": 10_000,
                "bytes_per_s": 100,
                "from": [awaited(2, 1), awaited(3, 2)],
                "to": [awaited(2, 1)],
                "incoming": [
                    { "partition": 3, "done": [node(1)], "left": [node(3)], "records": 5, "bytes": 500 },
                    { "partition": 6, "done": [node(1)], "left": [node(2), node(3)], "records": 5, "bytes": 500 },
                ],
                "outgoing": [{ "partition": 9, "left": [node(2)] }],
            })
        );
    }

    #[test]
    fn pausing_wants_a_yes_or_no() {
        let read = |json: Value| parse_pause(json.as_object().unwrap()).map(|body| body.paused);
        let refusal = |json: Value| read(json).err().unwrap().json()["detail"].as_str().unwrap().to_owned();
        assert!(read(json!({ "paused": true })).unwrap());
        assert!(!read(json!(PauseTransfers { paused: false })).unwrap());
        assert_eq!(refusal(json!({})), "paused is null: use true or false");
        assert_eq!(refusal(json!({ "pause": true })), "unknown field \"pause\": did you mean paused?");
    }
}

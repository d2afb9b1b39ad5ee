//! Handles `/v1/cluster/upgrade`: reports which release each node runs, and switches the cluster to the newest formats.

use crate::doors::http::problem::Problem;
use crate::doors::http::{failed, input};
use crate::service::Service;
use axum::Json;
use axum::extract::State;
use axum::http::request::Parts;
use gramme_api::settings::{NodeRelease, Upgrade};
use gramme_core::gossip::level::{LEVEL, level_of};
use gramme_core::limits::REQUEST_MS;
use gramme_node::request::{AdminRequest, Health, NodeKnown, Response};
use std::sync::Arc;

/// `GET`: returns the cluster's format level, and each node's release.
pub(crate) async fn get(State(service): State<Arc<Service>>, parts: Parts) -> Result<Json<Upgrade>, Problem> {
    input::query(&parts.uri, &[])?;
    Ok(Json(report(&service).await?))
}

/// `POST`: starts the upgrade, and returns the same as `GET`.
pub(crate) async fn post(
    State(service): State<Arc<Service>>,
    parts: Parts,
) -> Result<Json<Upgrade>, Problem> {
    input::query(&parts.uri, &[])?;
    match service.call(UPGRADE_MS, AdminRequest::Upgrade.into()).await {
        Response::Published => Ok(Json(report(&service).await?)),
        other => Err(failed(other)),
    }
}

async fn report(service: &Service) -> Result<Upgrade, Problem> {
    let known = match service.call(REQUEST_MS, AdminRequest::Nodes.into()).await {
        Response::Nodes(known) => known,
        other => return Err(failed(other)),
    };
    let shards = service.statuses().await;
    let nodes = service.cluster.members().into_iter().map(|member| {
        let fact = known.iter().find(|known| known.node == member.id).map(|NodeKnown { fact, .. }| fact);
        let peer = shards.iter().flat_map(|shard| &shard.peers).find(|peer| peer.node == member.id);
        NodeRelease {
            node: member.id.to_string(),
            name: member.name,
            up: member.id == service.node() || peer.is_some_and(|peer| peer.health != Health::Down),
            release: fact.map(|fact| fact.release.clone()),
            level: fact.map(|fact| level_of(fact.features)),
        }
    });
    Ok(Upgrade { level: service.cluster.users.level(), newest: LEVEL, nodes: nodes.collect() })
}

/// The timeout of the upgrade command, which the node must persist.
const UPGRADE_MS: u64 = 3 * REQUEST_MS;

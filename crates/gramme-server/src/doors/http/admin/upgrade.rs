//! Handles `/v1/cluster/upgrade`: reports which release each node runs, and whether all have migrated their data.

use crate::doors::http::problem::Problem;
use crate::doors::http::{failed, input};
use crate::service::Service;
use axum::Json;
use axum::extract::State;
use axum::http::request::Parts;
use gramme_api::settings::{NodeRelease, Upgrade};
use gramme_core::limits::REQUEST_MS;
use gramme_node::request::{AdminRequest, Health, NodeKnown, Response};
use std::sync::Arc;

/// `GET`: returns each member's release.
pub(crate) async fn get(State(service): State<Arc<Service>>, parts: Parts) -> Result<Json<Upgrade>, Problem> {
    input::query(&parts.uri, &[])?;
    Ok(Json(report(&service).await?))
}

/// `POST`: returns the same as `GET`, but only once every member has migrated.
pub(crate) async fn post(
    State(service): State<Arc<Service>>,
    parts: Parts,
) -> Result<Json<Upgrade>, Problem> {
    input::query(&parts.uri, &[])?;
    let report = report(&service).await?;
    match report.pending() {
        None => Ok(Json(report)),
        Some(pending) => Err(failed(Response::Declined(format!("{pending}: start them with this release")))),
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
            // A node publishes its release only after its migration.
            migrated: fact.is_some_and(|fact| fact.release == env!("CARGO_PKG_VERSION")),
        }
    });
    Ok(Upgrade { nodes: nodes.collect() })
}

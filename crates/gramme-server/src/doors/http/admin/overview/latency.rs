//! Reports the latency history of the past five minutes, for this node or for all. It is too large to include in every status, so the
//! dashboard fetches it when it opens.

use super::fetch;
use crate::doors::http::admin::cluster;
use crate::doors::http::input;
use crate::doors::http::problem::Problem;
use crate::service::Service;
use crate::telemetry::tally;
use axum::Json;
use axum::body::Body;
use axum::extract::State;
use axum::http::Response;
use axum::http::request::Parts;
use futures_util::future::join_all;
use gramme_core::Member;
use serde_json::{Value, json};
use std::sync::Arc;
use std::time::Instant;

/// `GET /v1/cluster/latency`.
pub(in crate::doors::http) async fn for_node(
    State(service): State<Arc<Service>>,
    parts: Parts,
) -> Result<Json<Value>, Problem> {
    input::query(&parts.uri, &[])?;
    Ok(Json(own(&service)))
}

/// `GET /v1/cluster/overview/latency`. Members that do not respond are omitted.
pub(in crate::doors::http) async fn for_cluster(
    State(service): State<Arc<Service>>,
    State(cached): State<Arc<super::Overview>>,
    parts: Parts,
) -> Result<Response<Body>, Problem> {
    input::query(&parts.uri, &[])?;
    let gather = async {
        let members = service.cluster.members();
        let reports = join_all(members.iter().map(|member| for_member(&service, member))).await;
        json!({ "nodes": reports.into_iter().flatten().collect::<Vec<_>>() })
    };
    Ok(cached.latency.get_or_refresh(gather).await)
}

fn own(service: &Service) -> Value {
    let current = tally::latency_json(&service.metrics.tallies());
    let samples = service.metrics.latency_history.all_json(Instant::now(), current);
    json!({ "id": service.node().to_string(), "name": service.name, "looks": samples })
}

async fn for_member(service: &Service, member: &Member) -> Option<Value> {
    if member.id == service.node() {
        return Some(own(service));
    }
    let (id, (address, _)) = (member.id.to_string(), cluster::doors_of(service, member));
    fetch::get(service, &id, &address, "/v1/cluster/latency").await.ok().filter(|report| report["id"] == id)
}

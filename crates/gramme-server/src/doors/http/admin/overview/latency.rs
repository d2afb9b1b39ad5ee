//! Reports the latency history of the past five minutes, for this node or for all. It is too large to include in every status, so the
//! dashboard fetches it when it opens.

use super::{Form, fetch};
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
use gramme_api::traffic::{ClusterLatency, LatencyHistory};
use gramme_core::Member;
use std::sync::Arc;
use std::time::Instant;

/// `GET /v1/cluster/latency`.
pub(in crate::doors::http) async fn for_node(
    State(service): State<Arc<Service>>,
    parts: Parts,
) -> Result<Json<LatencyHistory>, Problem> {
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
        ClusterLatency { nodes: reports.into_iter().flatten().collect() }
    };
    Ok(cached.latency.get_or_refresh(&service, gather).await)
}

fn own(service: &Service) -> LatencyHistory {
    let current = tally::latency(&service.metrics.tallies());
    let samples = service.metrics.latency_history.samples(Instant::now(), current);
    LatencyHistory { id: service.node().to_string(), name: service.name.clone(), samples }
}

async fn for_member(service: &Service, member: &Member) -> Option<LatencyHistory> {
    if member.id == service.node() {
        return Some(own(service));
    }
    let (id, (address, _)) = (member.id.to_string(), cluster::doors_of(service, member));
    let report: LatencyHistory =
        fetch::get(service, &id, &address, "/v1/cluster/latency", Form::Full).await.ok()?;
    (report.id == id).then_some(report)
}

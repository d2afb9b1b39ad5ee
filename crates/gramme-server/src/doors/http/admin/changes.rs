//! Handles ring changes: their progress (`/v1/cluster/layout`), the history, staged changes, commit and abort. [`plan`](super::plan) shows
//! what a commit would do.
//!
//! If the node declines an operation, it responds with 409 and the reason, and nothing has changed.

mod from_json;
mod to_json;

use super::names::Names;
use crate::doors::http::problem::Problem;
use crate::doors::http::{failed, input};
use crate::service::Service;
use axum::Json;
use axum::extract::{Request, State};
use axum::http::request::Parts;
use gramme_api::layout::{Committed, History, Layouts, Votes};
use gramme_core::limits::REQUEST_MS;
use gramme_node::request::{self, AdminRequest, Response, RingStatus};
use std::sync::Arc;

pub(crate) use to_json::{layout_id, layout_number};

/// `GET /v1/cluster/layout`: returns this node's view of the ring.
pub(crate) async fn layout(
    State(service): State<Arc<Service>>,
    parts: Parts,
) -> Result<Json<Layouts>, Problem> {
    input::query(&parts.uri, &[])?;
    layouts(&service, AdminRequest::Ring.into()).await
}

/// Returns the ring in the form of `/v1/cluster/layout`, and the history in the form of `/v1/cluster/history`.
pub(super) async fn with_history(service: &Service) -> Result<(Layouts, History), Problem> {
    let status = ring(service, AdminRequest::Ring.into()).await?;
    let names = Names::collect(service).await?;
    Ok((to_json::layouts(service.node(), &service.name, &status, names), to_json::history(&status)))
}

/// Asks the members whether they can vote on a ring change.
pub(super) async fn votes(service: &Service) -> Option<Votes> {
    let Response::Votes(votes) = service.call(COMMIT_MS, AdminRequest::Votes.into()).await else {
        return None;
    };
    let names = Names::collect(service).await.ok()?;
    let mut abstaining: Vec<String> = votes.abstaining.iter().map(|&node| names.get(node).name).collect();
    abstaining.sort();
    Some(Votes { members: votes.members as u64, voting: votes.voting.len() as u64, abstaining })
}

/// `GET /v1/cluster/history`: returns all layouts, oldest first.
pub(crate) async fn history(
    State(service): State<Arc<Service>>,
    parts: Parts,
) -> Result<Json<History>, Problem> {
    input::query(&parts.uri, &[])?;
    Ok(Json(to_json::history(&ring(&service, AdminRequest::Ring.into()).await?)))
}

/// `POST /v1/cluster/staged`: stages a change, and returns the same as `/v1/cluster/layout`.
pub(crate) async fn stage(
    State(service): State<Arc<Service>>,
    request: Request,
) -> Result<Json<Layouts>, Problem> {
    let (parts, body) = request.into_parts();
    input::query(&parts.uri, &[])?;
    let wanted = from_json::change(input::object(body, from_json::CHANGE_EXAMPLE).await?)?;
    layouts(&service, AdminRequest::Stage(wanted).into()).await
}

/// `DELETE /v1/cluster/staged`: discards all staged changes, and returns the same as `/v1/cluster/layout`.
pub(crate) async fn unstage(
    State(service): State<Arc<Service>>,
    parts: Parts,
) -> Result<Json<Layouts>, Problem> {
    input::query(&parts.uri, &[])?;
    layouts(&service, AdminRequest::Unstage.into()).await
}

/// `POST /v1/cluster/commit`: commits the plan with the given hash, and returns its layouts.
pub(crate) async fn commit(
    State(service): State<Arc<Service>>,
    request: Request,
) -> Result<Json<Committed>, Problem> {
    let (parts, body) = request.into_parts();
    input::query(&parts.uri, &[])?;
    let wanted = from_json::commit(input::object(body, from_json::COMMIT_EXAMPLE).await?)?;
    match service.call(COMMIT_MS, wanted).await {
        Response::Committed(committed) => Ok(Json(to_json::committed(&committed))),
        other => Err(failed(other)),
    }
}

/// `POST /v1/cluster/abort`: commits a rollback to the layout that nodes currently read from, and returns the same as `/v1/cluster/layout`.
pub(crate) async fn abort(
    State(service): State<Arc<Service>>,
    parts: Parts,
) -> Result<Json<Layouts>, Problem> {
    input::query(&parts.uri, &[])?;
    layouts(&service, AdminRequest::Abort.into()).await
}

async fn layouts(service: &Service, request: request::Request) -> Result<Json<Layouts>, Problem> {
    let status = ring(service, request).await?;
    let names = Names::collect(service).await?;
    Ok(Json(to_json::layouts(service.node(), &service.name, &status, names)))
}

/// Returns a word for this node's place in the ring.
pub(super) async fn membership(service: &Service) -> Option<&'static str> {
    let status = ring(service, AdminRequest::Ring.into()).await.ok()?;
    Some(match (status.is_member, status.is_decommissioned) {
        (_, true) => "gone",
        (true, false) => "member",
        (false, false) => "no member",
    })
}

async fn ring(service: &Service, request: request::Request) -> Result<RingStatus, Problem> {
    // An abort needs a Paxos vote, and so does declaring a removed node lost, which is committed immediately.
    let is_vote = match &request {
        request::Request::Admin(AdminRequest::Abort) => true,
        request::Request::Admin(AdminRequest::Stage(wanted)) => {
            matches!(wanted, request::ChangeRequest::Leave { lost: true, .. })
        }
        _ => false,
    };
    let timeout_ms = if is_vote { COMMIT_MS } else { REQUEST_MS };
    match service.call(timeout_ms, request).await {
        Response::Ring(status) => Ok(*status),
        other => Err(failed(other)),
    }
}

/// The timeout of a commit. Each layout of a plan takes two round trips to a majority of the members, and each member syncs before it
/// replies.
const COMMIT_MS: u64 = 20_000;

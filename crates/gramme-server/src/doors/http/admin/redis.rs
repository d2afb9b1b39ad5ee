//! Handles `/v1/redis`: the dashboard's console for Redis commands, and this node's slowest ones.

use crate::doors::http::problem::Problem;
use crate::doors::http::{admit, input};
use crate::doors::resp::console::{Console, Job};
use crate::net::caller;
use crate::service::Service;
use axum::Json;
use axum::body::Body;
use axum::extract::{Request, State};
use axum::http::request::Parts;
use axum::http::{HeaderValue, Response, StatusCode, header};
use gramme_api::redis::SlowCommands;
use std::sync::Arc;

/// `POST /v1/redis`. Each command is checked against the user's permissions, as at the Redis port.
pub(crate) async fn run(
    State(service): State<Arc<Service>>,
    State(console): State<Console>,
    request: Request,
) -> Result<Response<Body>, Problem> {
    let (parts, body) = request.into_parts();
    input::query(&parts.uri, &[])?;
    let (commands, _permit) = input::body_up_to(BODY_BYTES_MAX, &service, &parts.headers, body).await?;
    let revoked = || Problem::refused(StatusCode::FORBIDDEN, "forbidden", "the token is no longer valid");
    let who = admit::authenticate(&service, &parts.headers).ok_or_else(revoked)?;
    let address = caller::address().unwrap_or(service.addresses.http);
    let replies = console.run(Job { who, address, commands }).await.ok_or_else(Problem::overloaded)?;
    let mut response = Response::new(Body::from(replies));
    response.headers_mut().insert(header::CONTENT_TYPE, HeaderValue::from_static("application/octet-stream"));
    crate::doors::http::browsers::sandbox(response.headers_mut());
    Ok(response)
}

/// `GET /v1/redis/slow`.
pub(crate) async fn slowest(
    State(console): State<Console>,
    parts: Parts,
) -> Result<Json<SlowCommands>, Problem> {
    input::query(&parts.uri, &[])?;
    Ok(Json(SlowCommands { commands: console.slowest_commands() }))
}

const BODY_BYTES_MAX: usize = 64 << 10;

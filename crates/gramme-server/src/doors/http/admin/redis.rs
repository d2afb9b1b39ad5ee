//! Handles `/v1/redis`: the dashboard's console for Redis commands, and this node's slowest ones.

use crate::doors::http::data::output;
use crate::doors::http::problem::Problem;
use crate::doors::http::{admit, input};
use crate::doors::resp::console::{Console, Job, Ran};
use crate::net::caller;
use crate::service::Service;
use axum::Json;
use axum::body::Body;
use axum::extract::{Request, State};
use axum::http::request::Parts;
use axum::http::{HeaderValue, Response, header};
use gramme_api::redis::{SlowCommand, SlowCommands};
use gramme_core::limits::DATABASES;
use gramme_wire::{Failure, Reason};
use std::sync::Arc;

/// `POST /v1/redis`. Each command is checked against the user's permissions, as at the Redis port.
pub(crate) async fn run(
    State(service): State<Arc<Service>>,
    State(console): State<Console>,
    request: Request,
) -> Result<Response<Body>, Problem> {
    let (parts, body) = request.into_parts();
    let database =
        input::query(&parts.uri, &["database"])?.pop().map(|(_, number)| database(&number)).transpose()?;
    let (commands, _permit) = input::body_up_to(BODY_BYTES_MAX, &service, &parts.headers, body).await?;
    let who = admit::current_user(&service, &parts.headers)?;
    let address = caller::address().unwrap_or(service.addresses.http);
    let ran = console.run(Job { who, address, commands, database }).await;
    let ran = ran.ok_or_else(|| Problem::from(Failure::maybe_applied(Reason::Unavailable)))?;
    let Ran { replies, database, warning } = ran.map_err(Problem::bad_request)?;
    let mut response = Response::new(Body::from(replies));
    output::put(response.headers_mut(), "gramme-database", &database.to_string());
    if let Some(warning) = warning {
        output::put(response.headers_mut(), "gramme-warning", &warning);
    }
    response.headers_mut().insert(header::CONTENT_TYPE, HeaderValue::from_static("application/octet-stream"));
    crate::doors::http::browsers::sandbox(response.headers_mut());
    Ok(response)
}

fn database(number: &[u8]) -> Result<usize, Problem> {
    let text = String::from_utf8_lossy(number);
    let invalid = || Problem::bad_request(format!("database is {text:?}: use 0 to {}", DATABASES - 1));
    text.parse().ok().filter(|number| *number < DATABASES).ok_or_else(invalid)
}

/// `GET /v1/redis/slow`.
pub(crate) async fn slowest(
    State(service): State<Arc<Service>>,
    parts: Parts,
) -> Result<Json<SlowCommands>, Problem> {
    input::query(&parts.uri, &[])?;
    let mut latest =
        Vec::from_iter(service.metrics.activity.slow_log().latest.iter().map(|(_, command)| command.clone()));
    latest.sort_by_key(|command| std::cmp::Reverse(command.took));
    let commands = latest.iter().take(SLOWEST_MAX).map(|command| SlowCommand {
        time: gramme_text::time::iso(command.at_ms),
        took_us: command.took.as_micros() as u64,
        words: command.words.iter().map(|word| String::from_utf8_lossy(word).into_owned()).collect(),
        client: command.sender.client.clone(),
    });
    Ok(Json(SlowCommands { commands: commands.collect() }))
}

const SLOWEST_MAX: usize = 10;
const BODY_BYTES_MAX: usize = 64 << 10;

//! Handles `/v1/cluster/writes`, by which backups notice that the cluster has lost data (`docs/snapshots.md#losses`).
//!
//! A restore cannot bring back the writes that had been overwritten before its backup. So the cluster remembers under one key which writes
//! restores have made up for. Each value has those writes, and the history of their partitions after the restore: it is void once the
//! cluster has lost some of that too.

use crate::doors::http::problem::Problem;
use crate::doors::http::{failed, input};
use crate::keys;
use crate::service::Service;
use axum::Json;
use axum::extract::{Request, State};
use axum::http::StatusCode;
use axum::http::request::Parts;
use data_encoding::BASE64;
use gramme_api::snapshot::Writes;
use gramme_core::Content;
use gramme_core::history::{self, WriteHistory, restored_key};
use gramme_core::limits::{REQUEST_MS, VALUE_BYTES_MAX};
use gramme_node::request::{Get, Got, History, Response, SnapshotCall};
use gramme_wire::Put;
use std::sync::Arc;

/// `GET /v1/cluster/writes`.
pub(crate) async fn get(State(service): State<Arc<Service>>, parts: Parts) -> Result<Json<Writes>, Problem> {
    input::query(&parts.uri, &[])?;
    let (got, mut history) = read(&service).await?;
    history.former.join(&restored(&got, &history));
    let [held, settled] =
        [history.held, history.former].map(|writes| BASE64.encode(&history::encode(&[&writes])));
    Ok(Json(Writes { time_ms: service.cluster.time_ms(), held, settled }))
}

/// `POST /v1/cluster/writes`.
pub(crate) async fn post(
    State(service): State<Arc<Service>>,
    request: Request,
) -> Result<StatusCode, Problem> {
    let (parts, body) = request.into_parts();
    input::query(&parts.uri, &[])?;
    let (body, _permit) = input::body_up_to(VALUE_BYTES_MAX, &service, &parts.headers, body).await?;
    let [mut writes] = history::decode(&body)
        .map_err(|bad| Problem::bad_request(format!("the body is not a write history: {bad}")))?;
    let (got, history) = read(&service).await?;
    writes.join(&restored(&got, &history));
    let value = history::encode(&[&writes, &history.held.in_partitions_of(&writes)]);
    let put = Put::new(restored_key(), Content::Value(value.into()), crate::os::random::request_id());
    keys::put(&*service, TIMEOUT_MS, Put { context: Some(got.context), ..put }).await?;
    Ok(StatusCode::NO_CONTENT)
}

/// Reads the key first, so that the history is no older than its values.
async fn read(service: &Service) -> Result<(Got, History), Problem> {
    let got = keys::get(service, TIMEOUT_MS, Get::new(restored_key())).await?;
    match service.call(TIMEOUT_MS, SnapshotCall::History.into()).await {
        Response::History(history) => Ok((got, history)),
        other => Err(failed(other)),
    }
}

/// Returns the writes that restores have made up for, as far as the cluster still has what they have brought.
fn restored(got: &Got, history: &History) -> WriteHistory {
    let mut all = WriteHistory::default();
    for value in got.record.values(got.now_ms) {
        if let Content::Value(bytes) = &value.content
            && let Ok([writes, after]) = history::decode(bytes)
            && history.former.covers(&after.beyond(&history.held))
        {
            all.join(&writes);
        }
    }
    all
}

const TIMEOUT_MS: u64 = 2 * REQUEST_MS;

//! Handles `/v1/cluster/snapshot`, which takes and closes snapshots. [`super::records`] and listings read them.

use crate::doors::http::problem::Problem;
use crate::doors::http::{failed, input};
use crate::service::Service;
use axum::Json;
use axum::extract::State;
use axum::http::StatusCode;
use axum::http::request::Parts;
use gramme_api::snapshot::Snapshot;
use gramme_api::status::RestorePoint;
use gramme_core::limits::{REQUEST_MS, SNAPSHOT_MS};
use gramme_node::request::{Response, SnapshotCall};
use gramme_wire::snapshot::Follow;
use std::sync::Arc;
use std::time::Instant;

/// `POST /v1/cluster/snapshot[?follower=ID[&since=ID]]`.
pub(crate) async fn take(
    State(service): State<Arc<Service>>,
    parts: Parts,
) -> Result<Json<Snapshot>, Problem> {
    let query = input::query(&parts.uri, &["follower", "since"])?;
    let id = |wanted| query.iter().find(|(name, _)| name == wanted).map(|(name, id)| input::hex_id(name, id));
    let follow = match (id("follower").transpose()?, id("since").transpose()?) {
        (None, Some(_)) => return Err(Problem::bad_request("since needs follower: send both")),
        (follower, since) => follower.map(|follower| Follow { follower, since }),
    };
    match service.call(SNAPSHOT_MS, SnapshotCall::Take(follow).into()).await {
        Response::Snapshot(snapshot) => Ok(Json(Snapshot {
            id: format!("{:016x}", snapshot.id),
            time: gramme_text::time::iso(snapshot.time_ms),
            hold_ms: snapshot.hold.as_micros() as f64 / 1000.0,
            has_changes: snapshot.has_changes,
        })),
        other => Err(failed(other)),
    }
}

/// `DELETE /v1/cluster/snapshot?id=ID[&age_ms=N&interval_ms=N]`.
pub(crate) async fn close(State(service): State<Arc<Service>>, parts: Parts) -> Result<StatusCode, Problem> {
    let query = input::query(&parts.uri, &["id", "age_ms", "interval_ms"])?;
    let find = |wanted| query.iter().find(|(name, _)| name == wanted);
    let (name, id) =
        find("id").ok_or_else(|| Problem::bad_request("id is missing: write ?id= and the snapshot's id"))?;
    let id = input::hex_id(name, id)?;
    let ms = |wanted| find(wanted).map(|(_, digits)| str::from_utf8(digits).ok()?.parse().ok());
    match (ms("age_ms"), ms("interval_ms")) {
        (None, None) => {}
        (Some(Some(age_ms)), Some(Some(interval_ms))) => {
            service.metrics.restore_points.report(RestorePoint { age_ms, interval_ms }, Instant::now())
        }
        _ => {
            return Err(Problem::bad_request(
                "send both age_ms and interval_ms as whole numbers, or neither",
            ));
        }
    }
    match service.call(REQUEST_MS, SnapshotCall::Close(id).into()).await {
        Response::SnapshotClosed => Ok(StatusCode::NO_CONTENT),
        other => Err(failed(other)),
    }
}

//! Converts buckets to strict ones and back, and handles the routes for strict buckets.

use super::RemovedKeys;
use crate::doors::http::problem::Problem;
use crate::doors::http::{failed, input};
use crate::keys::buckets;
use crate::service::Service;
use crate::telemetry::health;
use axum::Json;
use axum::extract::{Path, State};
use axum::http::request::Parts;
use gramme_api::strict::{Recovered, StrictBuckets};
use gramme_core::bucket::BucketSettings;
use gramme_core::limits::{REQUEST_MS, REQUEST_MS_MAX};
use gramme_node::request::{AdminRequest, Request, Response};
use std::sync::Arc;
use std::time::Duration;

/// Refuses a bucket that cannot be strict with these settings.
pub(super) async fn check(service: &Service, bucket: &str, settings: &BucketSettings) -> Result<(), Problem> {
    if service.store.name() == "memory" {
        return Err(Problem::bad_request(
            "a strict bucket needs a disk, but this node uses the engine memory: set storage.engine to log",
        ));
    }
    if !service.is_strict(bucket) {
        check_regions(service, bucket, settings).await?;
    }
    settings.check_strict().map_err(Problem::bad_request)
}

/// Begins a bucket's conversion, and waits a little for it, which is enough for a small bucket.
pub(super) async fn convert(service: &Service, bucket: &str) -> Result<(), Problem> {
    change(service, AdminRequest::MakeStrict(bucket.to_owned()).into()).await?;
    let opened = async {
        while !matches!(service.call(REQUEST_MS, AdminRequest::Inspect(bucket.to_owned()).into()).await, Response::Inspected(state) if state.stage.is_open())
        {
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    };
    // The conversion goes on by itself.
    let _ = tokio::time::timeout(OPENING_WAIT, opened).await;
    Ok(())
}

async fn check_regions(service: &Service, bucket: &str, settings: &BucketSettings) -> Result<(), Problem> {
    let layout = service.layout();
    if let Some(region) = settings.commands_in.filter(|&region| region != service.region_id()) {
        return Err(Problem::bad_request(format!(
            "a strict bucket runs in the region that makes it strict, but commands_in is {}: convert it at a node there, or add commands_in=null",
            super::regions::name_of(&layout, service.region_id(), region)
        )));
    }
    if layout.regions().current().next().is_some() && buckets::has_keys(service, bucket).await? {
        return Err(Problem::bad_request(format!(
            "with several regions, only an empty bucket can become strict, and {bucket} has keys: export them, delete them, convert the bucket and import them"
        )));
    }
    Ok(())
}

pub(super) async fn convert_back(service: &Service, bucket: &str) -> Result<(), Problem> {
    change(service, AdminRequest::MakeOrdinary(bucket.to_owned()).into()).await
}

async fn change(service: &Service, request: Request) -> Result<(), Problem> {
    match service.call(REQUEST_MS_MAX, request).await {
        Response::Published => Ok(()),
        other => Err(failed(other)),
    }
}

/// `POST /v1/buckets/{bucket}/recover`: founds a strict bucket anew from its best replica.
pub(crate) async fn recover(
    State(service): State<Arc<Service>>,
    Path(bucket): Path<String>,
    parts: Parts,
) -> Result<Json<Recovered>, Problem> {
    gramme_core::id::check_bucket(&bucket)?;
    input::query(&parts.uri, &[])?;
    match service.call(REQUEST_MS_MAX, AdminRequest::Recover(bucket.clone()).into()).await {
        Response::Recovered(node) => Ok(Json(Recovered { bucket, from: service.cluster.name_of(node) })),
        other => Err(failed(other)),
    }
}

/// `POST /v1/buckets/{bucket}/remove-hidden`: deletes the ordinary values under a strict bucket's name.
pub(crate) async fn remove_hidden(
    State(service): State<Arc<Service>>,
    Path(bucket): Path<String>,
    parts: Parts,
) -> Result<Json<RemovedKeys>, Problem> {
    gramme_core::id::check_bucket(&bucket)?;
    input::query(&parts.uri, &[])?;
    match service.call(REQUEST_MS_MAX, AdminRequest::RemoveHidden(bucket).into()).await {
        Response::RemovedHidden(deleted) => Ok(Json(RemovedKeys { deleted, next: None })),
        other => Err(failed(other)),
    }
}

/// `GET /v1/cluster/strict`.
pub(crate) async fn all(
    State(service): State<Arc<Service>>,
    parts: Parts,
) -> Result<Json<StrictBuckets>, Problem> {
    input::query(&parts.uri, &[])?;
    let buckets = gather(&service).await?.into_iter().map(|strict| strict.bucket).collect();
    Ok(Json(StrictBuckets { buckets }))
}

/// Asks the replicas of every strict bucket for their state.
pub(crate) async fn gather(service: &Service) -> Result<Vec<health::strict::Assessed>, Problem> {
    match service.call(REQUEST_MS_MAX, AdminRequest::StrictBuckets.into()).await {
        Response::StrictBuckets(all) => {
            let assess = |status| {
                health::strict::assess(status, service.partitions(), |node| service.cluster.name_of(node))
            };
            Ok(all.into_iter().map(assess).collect())
        }
        other => Err(failed(other)),
    }
}

const OPENING_WAIT: Duration = Duration::from_secs(3);
const POLL_INTERVAL: Duration = Duration::from_millis(50);

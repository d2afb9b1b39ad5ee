//! Handles `/v1/cluster/overview`: the status of every member, and what [`crate::telemetry::health`] concludes from them. The node queries
//! the members through their HTTP doors, like a client.
//!
//! Invariant: the members are queried at most once per [`CACHE_TTL`] for each form, however many clients call this. Only a
//! change of the [`Situation`] ends that time early.

mod change;
mod fetch;
pub(crate) mod latency;
pub(crate) mod sizes;

use super::compact::{self, Form};
use super::{buckets, cluster};
use crate::doors::http::input;
use crate::doors::http::problem::Problem;
use crate::service::Service;
use crate::telemetry::health;
use crate::telemetry::health::{Layouts, Requirements, StatusResult};
use axum::body::Body;
use axum::extract::State;
use axum::http::request::Parts;
use axum::http::{HeaderValue, Response, header};
use bytes::Bytes;
use gramme_api::overview;
use gramme_api::status::{Member, Status};
use gramme_core::LayoutHash;
use gramme_core::limits::REQUEST_MS;
use gramme_node::request::{self, AdminRequest};
use serde::Serialize;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::Mutex;
use tokio::time::Instant;

/// Caches the latest results of querying all members.
#[derive(Default)]
pub(crate) struct Overview {
    full: CachedBody,
    compact: CachedBody,
    latency: CachedBody,
    sizes: sizes::Latest,
}

/// A response body that all clients share while it is fresh.
#[derive(Default)]
struct CachedBody(Mutex<Option<(Instant, Situation, Bytes)>>);

/// What this node notices by itself. A script that restarts a node must not get the verdict from before that restart.
#[derive(PartialEq, Eq)]
struct Situation {
    sessions: Vec<u64>,
    layout: LayoutHash,
    is_draining: bool,
}

impl Situation {
    fn now(service: &Service) -> Situation {
        Situation {
            sessions: service.cluster.roster.sessions(),
            layout: service.cluster.ring().newest.hash(),
            is_draining: service.is_draining(),
        }
    }
}

impl CachedBody {
    async fn get_or_refresh(
        &self,
        service: &Service,
        gather: impl Future<Output = impl Serialize>,
    ) -> Response<Body> {
        // If a refresh is in progress for another client, wait here and share its result.
        let mut latest = self.0.lock().await;
        let situation = Situation::now(service);
        let text = match &*latest {
            Some((at, before, text)) if at.elapsed() < CACHE_TTL && *before == situation => text.clone(),
            _ => {
                let text =
                    Bytes::from(serde_json::to_vec(&gather.await).expect("responses have only string keys"));
                *latest = Some((Instant::now(), situation, text.clone()));
                text
            }
        };
        let mut response = Response::new(Body::from(text));
        response.headers_mut().insert(header::CONTENT_TYPE, HeaderValue::from_static("application/json"));
        response
    }
}

/// `GET /v1/cluster/overview`.
pub(crate) async fn overview(
    State(service): State<Arc<Service>>,
    State(cached): State<Arc<Overview>>,
    parts: Parts,
) -> Result<Response<Body>, Problem> {
    input::query(&parts.uri, &[])?;
    let form = Form::preferred(&parts.headers);
    let cache = if form == Form::Compact { &cached.compact } else { &cached.full };
    Ok(compact::varies(cache.get_or_refresh(&service, gather(&service, form)).await))
}

async fn gather(service: &Service, form: Form) -> overview::Overview {
    let own_status = cluster::local_status(service).await;
    let ring = service.cluster.ring();

    let reports = futures_util::future::join_all(
        own_status.members.iter().map(|member| member_status(service, &own_status, member, form)),
    );
    let (reports, change, strict, settings) = tokio::join!(
        reports,
        change::gather(service),
        buckets::strict::gather(service),
        service.call(REQUEST_MS, AdminRequest::Buckets.into())
    );
    let requirements = match (strict, settings) {
        (Ok(strict), request::Response::Buckets(settings)) => Some(Requirements { strict, settings }),
        _ => None,
    };
    let layouts = Layouts { reads: &ring.reads, newest: &ring.newest };
    let timeout = service.cluster.timeouts.request();
    let mut overview = health::overview(own_status, &reports, change, layouts, requirements, timeout);
    if form == Form::Compact {
        compact::overview(&mut overview);
    }
    overview
}

/// Returns the status of a member.
async fn member_status(service: &Service, own_status: &Status, member: &Member, form: Form) -> StatusResult {
    if member.is_self {
        return Ok(own_status.clone());
    }
    let status: Status = fetch::get(service, &member.id, &member.http, "/v1/cluster/status", form).await?;
    if status.node.id != member.id || status.cluster != own_status.cluster {
        return Err("another node answers there".into());
    }
    Ok(status)
}

const CACHE_TTL: Duration = Duration::from_secs(1);

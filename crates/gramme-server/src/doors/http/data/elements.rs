//! Handles `/v1/elements/{bucket}/{key}`: reads a collection page by page, and changes one element at a time.

mod change;
mod element;
mod page;

use super::exact::require_collections;
use super::kv::{self, Write};
use super::output;
use crate::doors::http::problem::Problem;
use crate::doors::http::{ResponseKind, browsers, input};
use crate::keys;
use crate::service::Service;
use axum::Json;
use axum::body::Body;
use axum::extract::{Request, State};
use axum::http::Response;
use axum::http::request::Parts;
use axum::response::IntoResponse;
use bytes::Bytes;
use change::{Change, Situation};
use gramme_core::collection::{Edits, Expected, elements_of};
use gramme_node::request::Got;
use gramme_wire::{Expect, Op, Put};
use page::Query;
pub(crate) use page::{PARAMETERS, summary};
use std::sync::Arc;

/// Handles `GET`: returns one page of a collection.
pub(crate) async fn get(
    State(service): State<Arc<Service>>,
    parts: Parts,
) -> Result<Response<Body>, Problem> {
    let (key, parameters) = input::key_and_params(&parts.uri, PREFIX, &PARAMETERS)?;
    let query = Query::parse(parameters)?;
    let consistency = input::consistency(&service, &parts.headers)?;
    let min = input::context(&service, &parts.headers, "gramme-min", &key)?;
    let got = kv::read(&service, &key, consistency, min, false).await?;
    let Some(value) = keys::current(&got).sibling() else {
        let mut response = Problem::no_value().response();
        response.extensions_mut().insert(ResponseKind::NotFound);
        return Ok(response);
    };
    let Some(elements) = elements_of(value).cloned() else {
        return Err(Problem::bad_request("the key holds a string, not a collection: read it at /v1/kv/"));
    };
    // A search visits every element, so it runs on another thread while the shard keeps serving.
    let page = match query.is_search() && elements.is_large() {
        true => tokio::task::spawn_blocking(move || query.run(&elements))
            .await
            .map_err(|_| Problem::overloaded())?,
        false => query.run(&elements),
    };
    let mut response = Json(page).into_response();
    let headers = response.headers_mut();
    output::put(headers, "etag", &output::etag(got.etag()));
    output::put(headers, "gramme-context", &output::token(&service, &got.context, &key));
    browsers::sandbox(headers);
    Ok(response)
}

/// Handles `POST`: adds, replaces or removes one element. Concurrent changes of other elements do not make it fail.
pub(crate) async fn post(
    State(service): State<Arc<Service>>,
    request: Request,
) -> Result<Response<Body>, Problem> {
    let (parts, body) = request.into_parts();
    let write = Write::for_key(&service, &parts, input::key_of(&parts.uri, PREFIX)?)?;
    let ttl_ms = input::ttl_ms(&parts.headers)?;
    let (body, _permit) = input::value(&service, &parts.headers, body).await?;
    let change = Change::parse(&body)?;
    require_collections(&service, write.key.bucket()).await?;
    let prepare = |got: &Got| prepare(&write, got, &change, ttl_ms);
    kv::read_modify_write(&service, &write, |record| write.is_in(record), prepare).await
}

/// Returns the conditional put that applies the change to what was read.
fn prepare(write: &Write, got: &Got, change: &Change, ttl_ms: Option<u64>) -> Result<Put, Problem> {
    let value = keys::current(got).sibling();
    let put = |edits: Edits, needs_same_key: bool| {
        let expect = match needs_same_key {
            true => keys::unchanged(got),
            false => {
                Expect::Elements(Expected::new(value.and_then(elements_of).map(Arc::as_ref), &edits, None))
            }
        };
        Put { expect: Some(expect), ..write.put(Op::edit(edits), Bytes::new(), Vec::new(), ttl_ms, None) }
    };
    // If this is a retry whose first attempt was applied, the coordinator only has to replicate that attempt.
    if write.is_in(&got.record) {
        return Ok(put(Edits { kind: change.kind, clears: false, list: Vec::new() }, false));
    }
    let random = write.seed();
    let edits = change.edits(&Situation { key: &write.key, value, now_ms: got.now_ms, random })?;
    Ok(put(edits, change.appends_to_stream() || !write.conditions.is_empty()))
}

pub(crate) const PREFIX: &str = "/v1/elements/";

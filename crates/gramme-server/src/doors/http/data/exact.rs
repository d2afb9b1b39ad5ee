//! Serves requests with `Gramme-Exact: 1`, which read and write values in the [exact form](gramme_text::exact), a lossless JSON encoding. Other
//! reads get a collection as JSON text, with a warning if that text cannot represent all its bytes.

use super::kv::{Write, execute};
use super::output;
use crate::doors::http::input;
use crate::doors::http::problem::Problem;
use crate::keys;
use crate::service::Service;
use axum::body::Body;
use axum::http::{HeaderMap, Response};
use gramme_commands::round::collection_too_large;
use gramme_core::bucket::Mode;
use gramme_core::collection::{self, Kind, elements_of, entries};
use gramme_core::limits::{COLLECTION_ROW_BYTES_MAX, ELEMENT_MEMORY_BYTES, REQUEST_MS_MAX};
use gramme_core::{Record, Sibling};
use gramme_text::exact::groups::StreamState;
use gramme_text::exact::write::{FieldExpiries, View};
use gramme_text::exact::{BASE64, Data, ExactValue, JSON_BYTES_MAX, STRING};
use gramme_wire::{Failure, Op, Reason};
use serde::Serialize;
use std::cell::Cell;
use std::sync::Arc;

pub(super) fn is_requested(headers: &HeaderMap) -> Result<bool, Problem> {
    input::flag(headers, HEADER)
}

/// A sibling in the exact form.
#[derive(Serialize)]
pub(crate) struct ExactSibling<'s> {
    #[serde(flatten)]
    members: serde_json::Value,
    #[serde(skip_serializing_if = "Option::is_none")]
    elements: Option<View<'s>>,
    #[serde(skip_serializing_if = "Option::is_none")]
    fields_expire: Option<FieldExpiries<'s>>,
    #[serde(flatten)]
    stream: Option<StreamState<'s>>,
}

impl ExactSibling<'_> {
    pub(crate) fn new(sibling: &Sibling, now_ms: u64) -> ExactSibling<'_> {
        let mut members = output::sibling_json(sibling, now_ms);
        let elements = elements_of(sibling).filter(|_| sibling.is_live(now_ms));
        let view = elements.map(|elements| View::exact(elements));
        if sibling.is_live(now_ms) {
            members["type"] = elements.map_or(STRING, |elements| elements.kind().name()).into();
        }
        let stream = elements.filter(|elements| elements.kind() == Kind::Stream);
        if let Some(stream) = stream {
            members["last_id"] = entries::last_id(stream).to_string().into();
        }
        if view.as_ref().is_some_and(View::is_base64) {
            members["encoding"] = BASE64.into();
        }
        let fields_expire = view.and_then(View::field_expiries);
        ExactSibling {
            members,
            elements: view,
            fields_expire,
            stream: stream.and(view).map(StreamState::new),
        }
    }
}

/// Replaces the collection in a record with its JSON view. Returns a warning if the view has escaped bytes.
pub(super) fn replace_with_view(record: &mut Record) -> Option<&'static str> {
    let is_escaped = Cell::new(false);
    collection::render(record, |elements| {
        let view = View::new(elements);
        is_escaped.set(is_escaped.get() || view.is_escaped());
        view.to_bytes()
    });
    is_escaped.get().then_some(ESCAPED)
}

/// Handles a `PUT` whose body is a value in the exact form.
pub(crate) async fn put(
    service: &Arc<Service>,
    mut write: Write,
    headers: &HeaderMap,
    body: Body,
) -> Result<Response<Body>, Problem> {
    if let Some(name) = headers.keys().find(|name| name.as_str().starts_with(super::attributes::META_PREFIX))
    {
        return Err(Problem::bad_request(format!(
            "with Gramme-Exact the body carries the metadata: leave out the header {name}"
        )));
    }
    let ttl_ms = input::ttl_ms(headers)?;
    let (body, _permit) = input::body_up_to(JSON_BYTES_MAX, service, headers, body).await?;
    let is_large = body.len() as u64 > COLLECTION_ROW_BYTES_MAX;
    let memory_max = service.memory.limits().collection_bytes();
    let decode = move || {
        let exact = ExactValue::parse(&body).map_err(Problem::bad_request)?;
        let has_room = Cell::new(true);
        let value = exact.decode_with(&|elements| {
            has_room.set((elements * ELEMENT_MEMORY_BYTES) as u64 <= memory_max);
            has_room.get()
        });
        if !has_room.get() {
            return Err(Failure::not_applied(Reason::OutOfMemory(collection_too_large(memory_max))).into());
        }
        value.map_err(Problem::bad_request)
    };
    let value = match is_large {
        true => tokio::task::spawn_blocking(decode).await.map_err(|_| Problem::overloaded())?,
        false => decode(),
    }?;
    let op = match value.data {
        Data::String(bytes) => Op::Set(bytes),
        Data::Collection(edits) => {
            require_collections(service, write.key.bucket()).await?;
            Op::edit(edits)
        }
    };
    let put = write.put(op, value.content_type, value.meta, ttl_ms, write.context.clone());
    let put = match (ttl_ms, value.expires_ms) {
        (None, expires_ms) => keys::expiring_at(service, put, expires_ms),
        (Some(_), None) => put,
        (Some(_), Some(_)) => {
            return Err(Problem::bad_request("the body has an expiry: leave out the header gramme-ttl"));
        }
    };
    write.consistency.timeout_ms = write.consistency.timeout_ms.max((2 * put.work_ms()).min(REQUEST_MS_MAX));
    execute(service, &write, put).await
}

pub(super) async fn require_collections(service: &Service, bucket: &str) -> Result<(), Problem> {
    if service.bucket_settings(bucket).await?.mode != Mode::Lww {
        return Err(Problem::bad_request(format!(
            "the bucket {bucket} keeps siblings, and collections need mode lww: run `gramme bucket set {bucket} mode=lww`"
        )));
    }
    Ok(())
}

pub(crate) const HEADER: &str = "gramme-exact";
const ESCAPED: &str = "this collection has bytes that are not UTF-8, each shown as U+FFFD and two hexadecimal digits: send Gramme-Exact: 1 to get them as base64";

//! Handles `PATCH` with a JSON object: sets and removes fields of a hash, leaving the others unchanged (JSON Merge Patch, RFC 7396).

use super::kv::{PREFIX, Write, execute};
use crate::doors::http::input;
use crate::doors::http::problem::Problem;
use crate::service::Service;
use axum::body::Body;
use axum::extract::{Request, State};
use axum::http::Response;
use bytes::Bytes;
use gramme_core::bucket::Mode;
use gramme_core::collection::{Edit, EditOp, Edits, Kind};
use gramme_wire::Op;
use serde_json::value::RawValue;
use std::collections::BTreeMap;
use std::sync::Arc;

pub(crate) async fn patch(
    State(service): State<Arc<Service>>,
    request: Request,
) -> Result<Response<Body>, Problem> {
    let (parts, body) = request.into_parts();
    let write = Write::for_key(&service, &parts, input::key_of(&parts.uri, PREFIX)?)?;
    let (body, _permit) = input::value(&service, &parts.headers, body).await?;
    let fields: BTreeMap<String, &RawValue> = serde_json::from_slice(&body).map_err(|error| {
        Problem::bad_request(format!(
            "the body is not a JSON object such as {{\"pen\": \"2\", \"ink\": null}}: {error}"
        ))
    })?;
    let list = fields.into_iter().map(edit).collect::<Result<_, _>>()?;
    let bucket = write.key.bucket();
    if service.bucket_settings(bucket).await?.mode != Mode::Lww {
        return Err(Problem::bad_request(format!(
            "the bucket {bucket} keeps siblings, and fields need mode lww: use the bucket default, or run `gramme bucket set {bucket} mode=lww`"
        )));
    }
    let ttl_ms = input::ttl_ms(&parts.headers)?;
    let op = Op::edit(Edits { kind: Kind::Hash, clears: false, list });
    execute(&service, &write, write.put(op, Bytes::new(), Vec::new(), ttl_ms, None)).await
}

/// Converts one JSON member into an edit. A number keeps its original text, since a float would round it.
fn edit((name, value): (String, &RawValue)) -> Result<Edit, Problem> {
    let json = value.get();
    let to = match serde_json::from_str::<Option<String>>(json) {
        Ok(None) => EditOp::Remove,
        Ok(Some(text)) => EditOp::Value(text.into()),
        Err(_) if matches!(json.as_bytes()[0], b'-' | b'0'..=b'9') => EditOp::Value(json.to_owned().into()),
        Err(_) => {
            return Err(Problem::bad_request(format!(
                "the field {name:?} is not a string, a number or null: encode arrays and objects as JSON strings"
            )));
        }
    };
    Ok(Edit { name: name.into(), to })
}

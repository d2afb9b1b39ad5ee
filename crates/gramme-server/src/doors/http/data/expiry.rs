//! Handles `POST` with `?ttl=60`: changes when a key expires, and keeps its value.

use super::kv::{Write, read_modify_write};
use super::output;
use crate::doors::http::problem::Problem;
use crate::keys;
use crate::service::Service;
use axum::body::Body;
use axum::http::{Response, StatusCode};
use gramme_core::Content;
use gramme_core::bucket::Mode;
use gramme_node::request::Got;
use gramme_wire::{Op, Put};

/// Makes the key expire after this many seconds, or never if they are 0.
pub(super) async fn set(service: &Service, write: &Write, seconds: &[u8]) -> Result<Response<Body>, Problem> {
    let seconds = String::from_utf8_lossy(seconds);
    let ttl_ms = seconds.parse::<u32>().map(|seconds| u64::from(seconds) * 1000).map_err(|_| {
        Problem::bad_request(format!(
            "ttl is {seconds:?}: write whole seconds up to {}, or 0 for no expiry",
            u32::MAX
        ))
    })?;
    let prepare = |got: &Got| prepare(write, got, ttl_ms);
    read_modify_write(service, write, |record| write.is_in(record), prepare).await
}

fn prepare(write: &Write, got: &Got, ttl_ms: u64) -> Result<Put, Problem> {
    let sibling = match output::visible_values(&got.record, got.mode, got.now_ms)[..] {
        [] => return Err(Problem::no_value()),
        [sibling] => sibling,
        _ => {
            let detail = "the key has siblings, each with its own expiry: merge them first";
            return Err(Problem::refused(StatusCode::CONFLICT, "siblings", detail));
        }
    };
    let value = if let Content::Value(value) = &sibling.content { value.clone() } else { Default::default() };
    let meta = sibling.meta.iter().filter(|(name, _)| !name.starts_with(b"\0")).cloned().collect();
    // The value keeps its stamp, from which its TTL counts.
    let ttl_ms =
        if ttl_ms == 0 { 0 } else { (got.now_ms + ttl_ms).saturating_sub(sibling.stamp.ms()).max(1) };
    let op = Op::SetTtl { stamp: sibling.stamp, value };
    let put = write.put(op, sibling.content_type.clone(), meta, Some(ttl_ms), Some(got.context.clone()));
    // In an `lww` bucket, a concurrent write has a newer stamp and wins. Elsewhere the old value would come back as its sibling.
    let needs_same_key = got.mode != Mode::Lww || !write.conditions.is_empty();
    Ok(Put { expect: needs_same_key.then(|| keys::unchanged(got)), ..put })
}

/// The query parameter with the seconds.
pub(crate) const TTL: &str = "ttl";

//! Handles `GET /v1/cluster/records`, which returns complete records for backups. [`super::restore`] restores them.

use crate::doors::http::problem::Problem;
use crate::doors::http::{admit, failed, input};
use crate::net::caller::Caller;
use crate::service::Service;
use crate::telemetry::audit;
use crate::users::Principal;
use axum::body::Body;
use axum::extract::State;
use axum::http::request::Parts;
use axum::http::{HeaderValue, Response, header};
use bytes::Bytes;
use data_encoding::{HEXLOWER, HEXLOWER_PERMISSIVE};
use gramme_core::PartitionId;
use gramme_core::backup::write_row;
use gramme_core::codec::{Writer, encode_record};
use gramme_core::history::restored_key;
use gramme_core::limits::{LIST_PAGE_KEYS_MAX, REQUEST_MS, VALUE_BYTES_DEFAULT_MAX};
use gramme_node::request::{self, Call, CopyPage, SnapshotCall};
use std::sync::Arc;
use std::time::Instant;

/// Returns a page of one partition's records, in the row format of `docs/format/backup.md`.
pub(crate) async fn get(
    State(service): State<Arc<Service>>,
    parts: Parts,
) -> Result<Response<Body>, Problem> {
    let (request, only_changes) = parse_request(&parts)?;
    let who = admit::authenticate(&service, &parts.headers);
    let who = who.as_ref().map_or("nobody", Principal::name);
    if service.backups.note_read(who, Instant::now()) {
        audit::log(who, Caller, "GET /v1/cluster/records", "begun");
    }
    let call = Call::new(COPY_MS, request);
    let copied = match service.shards.call(call).await {
        request::Response::Copied(copied) => copied,
        other => return Err(failed(other)),
    };
    let (mut entries, restored) = (copied.entries, restored_key());
    entries.retain(|(key, _)| *key != restored);
    let is_large = entries.iter().any(|(_, record)| record.content_bytes() > VALUE_BYTES_DEFAULT_MAX);
    let mut encode = move || {
        let mut rows = Writer::new();
        for (key, record) in entries.drain(..) {
            let is_gone = only_changes && record.is_empty();
            write_row(&mut rows, &key, &if is_gone { Bytes::new() } else { encode_record(&record) });
        }
        rows.into_bytes()
    };
    // Encoding a large collection here would stall this shard's clients.
    let rows = match is_large {
        true => tokio::task::spawn_blocking(encode).await.map_err(|_| Problem::overloaded())?,
        false => encode(),
    };
    let mut response = Response::new(Body::from(rows));
    let headers = response.headers_mut();
    headers.insert(header::CONTENT_TYPE, HeaderValue::from_static("application/octet-stream"));
    if let Some(next) = &copied.next_after {
        crate::doors::http::data::output::put(headers, "gramme-next", &HEXLOWER.encode(next));
    }
    if let Some(seen) = copied.seen {
        crate::doors::http::data::output::put(headers, "gramme-seen", &format!("{seen:016x}"));
    }
    Ok(response)
}

/// Also returns whether the request asks only for changes.
fn parse_request(parts: &Parts) -> Result<(request::Request, bool), Problem> {
    let (mut partition, mut snapshot, mut only_changes) = (None, None, false);
    let mut page = CopyPage { partition: PartitionId(0), after: None, keys_max: LIST_PAGE_KEYS_MAX as u32 };
    for (name, value) in input::query(&parts.uri, &["after", "changes", "limit", "partition", "snapshot"])? {
        let text = String::from_utf8_lossy(&value);
        let invalid = |advice: &str| Problem::bad_request(format!("{name} is {text:?}: {advice}"));
        match &*name {
            "partition" => {
                partition = Some(text.parse().map_err(|_| invalid("write the number of a partition"))?);
            }
            "snapshot" => snapshot = Some(input::hex_id(&name, &value)?),
            "changes" if matches!(&*text, "0" | "1") => only_changes = text == "1",
            "changes" => return Err(invalid("write 1 or 0")),
            "after" => {
                page.after = Some(unhex(&text).ok_or_else(|| invalid("send back what Gramme-Next said"))?);
            }
            _ => {
                let limit = text.parse().ok().filter(|&limit| limit > 0);
                page.keys_max = limit.ok_or_else(|| invalid("write a number of keys from 1"))?;
            }
        }
    }
    page.partition = PartitionId(
        partition.ok_or_else(|| Problem::bad_request("partition is missing: write ?partition=NUMBER"))?,
    );
    let request = match (snapshot, only_changes) {
        (None, false) => request::Request::Copy(page),
        (None, true) => return Err(Problem::bad_request("changes needs snapshot: send both")),
        (Some(id), false) => SnapshotCall::Copy(id, page).into(),
        (Some(id), true) => SnapshotCall::CopyChanges(id, page).into(),
    };
    Ok((request, only_changes))
}

fn unhex(text: &str) -> Option<Bytes> {
    HEXLOWER_PERMISSIVE.decode(text.as_bytes()).ok().filter(|key| !key.is_empty()).map(Bytes::from)
}

/// The timeout for a page, which the node may have to read from disk.
const COPY_MS: u64 = 5 * REQUEST_MS;

#[cfg(test)]
mod tests {
    use super::{HEXLOWER, unhex};

    #[test]
    fn a_place_to_go_on_survives_the_way_through_a_header() {
        assert_eq!(unhex(&HEXLOWER.encode(b"\x05carts\0\xff")).as_deref(), Some(&b"\x05carts\0\xff"[..]));
        assert_eq!(unhex("0g"), None);
        assert_eq!(unhex("012"), None);
    }
}

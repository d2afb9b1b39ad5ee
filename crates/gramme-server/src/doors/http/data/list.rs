//! Handles `GET /v1/kv/{bucket}`: streams every key of a bucket as one JSON object per line, partition by partition.
//!
//! The list is ordered by partition, then by key. That order is stable across nodes and over time, so a client can resume a listing with
//! `after`.

use super::exact::{self, ExactSibling};
use super::output;
use crate::doors::http::input::Consistency;
use crate::doors::http::problem::Problem;
use crate::doors::http::{input, ndjson};
use crate::keys::{Listing, written_at};
use crate::service::Service;
use axum::body::Body;
use axum::extract::State;
use axum::http::Response;
use axum::http::request::Parts;
use bytes::Bytes;
use futures_util::stream::{self, StreamExt};
use gramme_core::bucket::Mode;
use gramme_core::collection::elements_of;
use gramme_core::limits::{LIST_PAGE_BYTES_MAX, REQUEST_MS};
use gramme_core::{Context, Key, PartitionId, Record, ring};
use gramme_node::request::{AdminRequest, Listed, Request, SnapshotCall};
use gramme_text::time;
use serde::Serialize;
use serde_json::{Value, json};
use std::ops::ControlFlow;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::mpsc;

pub(crate) async fn list(
    State(service): State<Arc<Service>>,
    parts: Parts,
) -> Result<Response<Body>, Problem> {
    if input::names_key(&parts.uri) {
        return super::kv::get(State(service), parts).await;
    }
    let options = ListOptions::parse(&service, &parts)?;
    // If the first page fails, respond with an error rather than a list.
    let first = options.page(&service, options.first, options.after.clone()).await?;
    let (lines, written) = mpsc::channel(CHUNKS_MAX);
    let sends_heartbeats = options.exact;
    tokio::spawn(async move { write_all(service, options, first, lines).await });
    let body = stream::unfold(written, move |mut written| async move {
        let chunk = match sends_heartbeats {
            true => tokio::time::timeout(HEARTBEAT, written.recv()).await.unwrap_or(Some("\n".into())),
            false => written.recv().await,
        };
        Some((chunk?, written))
    });
    Ok(ndjson::response(body))
}

struct ListOptions {
    bucket: String,
    prefix: Bytes,
    /// The partition in which the list starts, and the key after which it starts there.
    first: PartitionId,
    after: Option<Bytes>,
    limit: u64,
    values: bool,
    /// Whether lines have the type and expiry of their key.
    details: bool,
    /// Whether values are in the exact form.
    exact: bool,
    /// Whether to list only keys with siblings.
    conflicts: bool,
    /// Whether to list the ordinary values under a strict bucket's name.
    hidden: bool,
    /// The snapshot to read instead of the current values.
    snapshot: Option<u64>,
    consistency: Consistency,
}

impl ListOptions {
    fn parse(service: &Service, parts: &Parts) -> Result<ListOptions, Problem> {
        let bucket = input::bucket_of(&parts.uri, super::kv::PREFIX)?;
        let mut options = ListOptions {
            bucket,
            prefix: Bytes::new(),
            first: PartitionId(0),
            after: None,
            limit: u64::MAX,
            values: false,
            details: false,
            exact: exact::is_requested(&parts.headers)?,
            conflicts: false,
            hidden: false,
            snapshot: None,
            consistency: input::consistency(service, &parts.headers)?,
        };
        for (name, value) in input::query(&parts.uri, &PARAMETERS)? {
            let text = String::from_utf8_lossy(&value);
            match &*name {
                "prefix" => options.prefix = value.into(),
                "snapshot" => options.snapshot = Some(input::hex_id(&name, &value)?),
                "after" => {
                    let key = Key::new(&options.bucket, &value)?;
                    options.first = ring::partition_of(&key, service.partitions());
                    options.after = Some(value.into());
                }
                "limit" => match text.parse() {
                    Ok(limit) if limit > 0 => options.limit = limit,
                    _ => {
                        return Err(Problem::bad_request(format!(
                            "limit is {text:?}: use an integer of 1 or more"
                        )));
                    }
                },
                flag => {
                    let is_set = match &*text {
                        "1" | "true" => true,
                        "0" | "false" => false,
                        _ => return Err(Problem::bad_request(format!("{flag} is {text:?}: use 1 or 0"))),
                    };
                    match flag {
                        "conflicts" => options.conflicts = is_set,
                        "hidden" => options.hidden = is_set,
                        "details" => options.details = is_set,
                        _ => options.values = is_set,
                    }
                }
            }
        }
        if options.hidden && options.snapshot.is_some() {
            return Err(Problem::bad_request(
                "a snapshot has no hidden values: leave out hidden or snapshot",
            ));
        }
        Ok(options)
    }

    async fn page(
        &self,
        service: &Service,
        partition: PartitionId,
        after: Option<Bytes>,
    ) -> Result<Listed, Problem> {
        // Few keys have siblings, so the limit does not bound the number of keys to scan.
        let keys_max = if self.conflicts { u64::MAX } else { self.limit };
        let listing = Listing {
            bucket: &self.bucket,
            prefix: &self.prefix,
            keys_max: usize::try_from(keys_max).unwrap_or(usize::MAX),
            values: self.values,
            r: self.consistency.r,
            timeout_ms: self.consistency.timeout_ms,
        };
        let request = |page| match self.snapshot {
            Some(id) => SnapshotCall::List(id, page).into(),
            None if self.hidden => AdminRequest::ListHidden(page).into(),
            None => Request::List(page),
        };
        Ok(listing.page_by(request, service, partition, after).await?)
    }

    /// Returns up to `limit` lines of a page, and their number.
    fn lines(&self, service: &Service, listed: Listed, limit: u64) -> (String, u64) {
        let Listed { entries, mode, now_ms, .. } = listed;
        let lines =
            entries.into_iter().filter_map(|(key, record)| self.line(service, &key, record, mode, now_ms));
        let (mut chunk, mut count) = (String::new(), 0);
        for line in lines.take(usize::try_from(limit).unwrap_or(usize::MAX)) {
            chunk.push_str(&line);
            chunk.push('\n');
            count += 1;
        }
        (chunk, count)
    }

    /// Returns the line of a key without a line break, or `None` if the key does not belong to the list.
    fn line(
        &self,
        service: &Service,
        key: &[u8],
        mut record: Record,
        mode: Mode,
        now_ms: u64,
    ) -> Option<String> {
        let values = output::visible_values(&record, mode, now_ms);
        if self.conflicts && values.len() < 2 {
            return None;
        }
        let newest = values.iter().max_by_key(|sibling| sibling.stamp)?;
        let mut line = json!({});
        output::put_key(&mut line, key);
        line["siblings"] = values.len().into();
        line["time"] = written_at(newest).into();
        if self.details {
            if let Some(elements) = elements_of(newest) {
                line["type"] = elements.kind().name().into();
            }
            // A key lives as long as its last value.
            let expiries: Option<Vec<u64>> = values.iter().map(|sibling| sibling.expires_ms()).collect();
            if let Some(at) = expiries.into_iter().flatten().max() {
                line["expires"] = time::iso(at).into();
            }
        }
        if !self.values {
            return Some(line.to_string());
        }
        let full_key = Key::new(&self.bucket, key).ok()?;
        line["context"] = output::token(service, &Context::from_record(&record, None), &full_key).into();
        if self.exact {
            let values = values.iter().map(|sibling| ExactSibling::new(sibling, now_ms)).collect();
            let line = serde_json::to_string(&ExactLine { members: line, values });
            return Some(line.expect("all names in a line are strings"));
        }
        if let Some(elements) = values.iter().find_map(|sibling| elements_of(sibling)) {
            line["type"] = elements.kind().name().into();
        }
        if let Some(warning) = exact::replace_with_view(&mut record) {
            line["warning"] = warning.into();
        }
        let values = output::visible_values(&record, mode, now_ms);
        line["values"] = values.iter().map(|sibling| output::sibling_json(sibling, now_ms)).collect();
        Some(line.to_string())
    }
}

/// The line of a key with its values in the exact form.
#[derive(Serialize)]
struct ExactLine<'r> {
    #[serde(flatten)]
    members: Value,
    values: Vec<ExactSibling<'r>>,
}

/// Writes the lines of all partitions. Stops when the limit is reached, when a page fails (the last line then says
/// why), or when the client has disconnected.
async fn write_all(service: Arc<Service>, options: ListOptions, first: Listed, lines: mpsc::Sender<Bytes>) {
    let options = Arc::new(options);
    let partitions = service.partitions();
    let mut writer =
        ListWriter { service: service.clone(), options: options.clone(), remaining: options.limit, lines };
    if writer.write(options.first, Ok(first)).await.is_break() {
        return;
    }
    let ahead = (usize::from(options.first.0) + 1..partitions).map(move |p| {
        let (service, options, partition) = (service.clone(), options.clone(), PartitionId(p as u16));
        async move { (partition, options.page(&service, partition, None).await) }
    });
    let mut pages = std::pin::pin!(stream::iter(ahead).buffered(PARTITIONS_AHEAD));
    while let Some((partition, page)) = pages.next().await {
        if writer.write(partition, page).await.is_break() {
            return;
        }
    }
}

/// A list that is being written.
struct ListWriter {
    service: Arc<Service>,
    options: Arc<ListOptions>,
    /// How many more keys may be written.
    remaining: u64,
    lines: mpsc::Sender<Bytes>,
}

impl ListWriter {
    /// Writes a partition, whose first page the caller has read. Returns `Break` if the list must end.
    async fn write(&mut self, partition: PartitionId, mut page: Result<Listed, Problem>) -> ControlFlow<()> {
        loop {
            let next_after = page.as_ref().ok().and_then(|listed| listed.next_after.clone());
            let chunk = match self.chunk(page).await {
                Ok(chunk) => chunk,
                Err(problem) => {
                    let line = json!({ "problem": problem.json() });
                    // Ignores an error: the client may have disconnected.
                    let _ = self.lines.send(format!("{line}\n").into()).await;
                    return ControlFlow::Break(());
                }
            };
            if !chunk.is_empty() && self.lines.send(chunk.into()).await.is_err() || self.remaining == 0 {
                return ControlFlow::Break(());
            }
            match next_after {
                Some(after) => page = self.options.page(&self.service, partition, Some(after)).await,
                None => return ControlFlow::Continue(()),
            }
        }
    }

    /// Returns the lines of a page. A large page is rendered on another thread, so that the shard keeps serving.
    async fn chunk(&mut self, page: Result<Listed, Problem>) -> Result<String, Problem> {
        let listed = page?;
        let bytes: usize = listed.entries.iter().map(|(_, record)| record.content_bytes()).sum();
        let (service, options, remaining) = (self.service.clone(), self.options.clone(), self.remaining);
        let render = move || options.lines(&service, listed, remaining);
        let (chunk, count) = match bytes > LIST_PAGE_BYTES_MAX {
            true => tokio::task::spawn_blocking(render).await.map_err(|_| Problem::overloaded())?,
            false => render(),
        };
        self.remaining -= count;
        Ok(chunk)
    }
}

pub(crate) const PARAMETERS: [&str; 8] =
    ["after", "conflicts", "details", "limit", "prefix", "values", "hidden", "snapshot"];
/// How many partitions are read ahead: there are many, and most are small.
const PARTITIONS_AHEAD: usize = 8;
/// A listing in the exact form sends an empty line as a heartbeat after this much silence, since a large collection takes seconds to read.
const HEARTBEAT: Duration = Duration::from_millis(REQUEST_MS / 2);
/// How many pages may wait for a slow reader.
const CHUNKS_MAX: usize = 4;

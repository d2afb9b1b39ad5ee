//! Handles `POST /v1/cluster/records`, which restores the rows of a backup in one of four modes:
//!
//! * **join**: the homes merge the records with their own, but treat them as untrusted. Values that were overwritten or
//!   deleted after the backup do not come back.
//! * **anew**: writes the values as new versions, but only to keys that have no value.
//! * **overwrite**: reads each key, and replaces its values with the row's. Concurrent writes survive as siblings.
//! * **follow**: the rows come repeatedly from another store. Each key is set to its row's value, or deleted, unless
//!   someone else has written it since. To recognise its own writes, this mode relies on their request ids, which share
//!   their first 64 bits with all run ids of the same source store.
//!
//! The client chooses a *run id* for each restore. Each write's request id is derived from the run id and the dot in the backup. So rows
//! that are resent within one restore are written once, while another restore writes them again.

mod new_keys;

use super::names::key_name;
use crate::doors::http::data::output::visible_values;
use crate::doors::http::problem::Problem;
use crate::doors::http::{failed, input};
use crate::keys::{self, Listing};
use crate::service::Service;
use axum::Json;
use axum::extract::{Request, State};
use bytes::Bytes;
use futures_util::stream::{self, StreamExt};
use gramme_api::restore::{FailedRow, RestoreReport};
use gramme_core::backup::Rows;
use gramme_core::bucket::{Level, Mode};
use gramme_core::codec::decode_record;
use gramme_core::collection::entries;
use gramme_core::gossip::level::{HYPERLOGLOGS_FROM, LIFETIMES_FROM};
use gramme_core::limits::{RESTORE_BYTES_MAX, VALUE_BYTES_DEFAULT_MAX, restore_ms};
use gramme_core::record::Content;
use gramme_core::{Context, Dot, Key, Record, RequestId, Sibling, collection, hyperloglog, lww, ring};
use gramme_node::request::{self, Call, Get, Listed, Restore};
use gramme_wire::{Expect, Op, Put};
use std::sync::Arc;

/// A key of a backup, with its encoded record.
#[derive(Clone)]
struct Row {
    key: Key,
    record: Bytes,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum RestoreMode {
    Join,
    Anew,
    Overwrite,
    /// Writes nothing, and counts the keys that `Overwrite` would change.
    DryRun,
    Follow,
}

/// The result for one row.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum RowResult {
    /// The key's visible values changed.
    Changed,
    /// The key's visible values are unchanged.
    Same,
    /// The key has a value, and the row has not replaced it.
    Kept,
}

/// What is known about a row's key before the restore.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum KeyState {
    Unknown,
    /// No home had a record of it. A read would no longer show that, because a batch may have stored the row.
    New,
}

/// Restores the rows in the body. Returns how many keys have changed, and why some rows could not be stored.
pub(crate) async fn post(
    State(service): State<Arc<Service>>,
    request: Request,
) -> Result<Json<RestoreReport>, Problem> {
    let (parts, body) = request.into_parts();
    let mode = parse_mode(&input::query(&parts.uri, &["anew", "overwrite"])?)?;
    let run = input::request_id(&parts.headers)?;
    let (body, _permit) = input::body_up_to(RESTORE_BYTES_MAX, &service, &parts.headers, body).await?;
    let rows: Vec<Row> = Rows::new(body)
        .map(|row| row.map(|(key, record)| Row { key, record }))
        .collect::<Result<_, _>>()
        .map_err(|bad| Problem::bad_request(format!("the row at byte {}: {}", bad.at, bad.error)))?;
    let service = &service;
    let (created, rows) = new_keys::create(service, rows, mode, run).await;
    let restore_row = |row: Row| async move {
        let key = row.key.clone();
        let result = match mode {
            RestoreMode::Join => join(service, row, KeyState::Unknown).await,
            RestoreMode::Anew => write_anew(service, &row, run).await,
            RestoreMode::Overwrite | RestoreMode::DryRun => {
                overwrite(service, &row, run, mode == RestoreMode::Overwrite).await
            }
            RestoreMode::Follow => follow(service, &row, run).await,
        };
        (key, result)
    };
    // Restore large records one at a time. A single one keeps the nodes busy for so long that concurrent rows would fail on every attempt.
    let (large, small): (Vec<Row>, Vec<Row>) = rows.into_iter().partition(is_large);
    let small = stream::iter(small).map(restore_row).buffer_unordered(CONCURRENCY);
    let all: Vec<(Key, Result<RowResult, Problem>)> =
        stream::iter(created).chain(small).chain(stream::iter(large).then(restore_row)).collect().await;
    let count = |wanted| all.iter().filter(|(_, result)| result.as_ref().ok() == Some(&wanted)).count();
    let (changed, kept) = (count(RowResult::Changed), count(RowResult::Kept));
    let failures = all.iter().filter(|(_, result)| result.is_err()).count();
    let failed = all.iter().filter_map(|(key, result)| {
        result.as_ref().err().map(|problem| FailedRow { key: key_name(key), problem: problem.body() })
    });
    let kept_keys = (mode == RestoreMode::Follow).then(|| {
        let kept = all.iter().filter(|(_, result)| result.as_ref().ok() == Some(&RowResult::Kept));
        kept.take(FAILURES_MAX).map(|(key, _)| key_name(key)).collect()
    });
    Ok(Json(RestoreReport {
        stored: (all.len() - kept - failures) as u64,
        changed: Some(changed as u64),
        kept: kept as u64,
        failures: failures as u64,
        failed: failed.take(FAILURES_MAX).collect(),
        kept_keys,
    }))
}

fn parse_mode(query: &[(String, Vec<u8>)]) -> Result<RestoreMode, Problem> {
    let mut mode = RestoreMode::Join;
    for (name, value) in query {
        let wanted = match (&**name, &value[..]) {
            (_, b"0") => continue,
            ("anew", b"1") => RestoreMode::Anew,
            ("overwrite", b"1") => RestoreMode::Overwrite,
            ("overwrite", b"look") => RestoreMode::DryRun,
            ("overwrite", b"own") => RestoreMode::Follow,
            ("anew", _) => return Err(Problem::bad_request("anew is 1 or 0")),
            _ => {
                return Err(Problem::bad_request(
                    "overwrite must be 0, 1, own (keep what others have written) or look (a dry run)",
                ));
            }
        };
        if mode != RestoreMode::Join {
            return Err(Problem::bad_request("anew and overwrite are two ways to restore: send one of them"));
        }
        mode = wanted;
    }
    Ok(mode)
}

/// Merges a row's record unchanged, in join mode. If the key cannot be read before or after the merge, it counts as changed.
async fn join(service: &Service, row: Row, state: KeyState) -> Result<RowResult, Problem> {
    let (key, record, timeout_ms) = (row.key.clone(), decoded(service, &row).await?, timeout_for(&row));
    if hyperloglog::siblings::has_additions(&record) && !service.reaches_level(HYPERLOGLOGS_FROM).await {
        return Err(Problem::bad_request(
            "older releases cannot merge this HyperLogLog: once all nodes are up and run this release, run `gramme cluster upgrade`",
        ));
    }
    if lww::has_timed_formats(&record) && !service.reaches_level(LIFETIMES_FROM).await {
        return Err(Problem::bad_request(
            "older releases cannot merge this value: once all nodes are up and run this release, run `gramme cluster upgrade`, or restore with --anew",
        ));
    }
    let before = match state {
        KeyState::New => Some((Record::new(), service.cluster.time_ms())),
        KeyState::Unknown => {
            peek(service, &key, timeout_ms).await.ok().map(|read| (read.record, read.now_ms))
        }
    };
    let call = Call::new(
        timeout_ms,
        request::Request::Restore(Box::new(Restore { key: key.clone(), record: record.clone() })),
    );
    match service.shards.call(call).await {
        request::Response::Restored(_) => {}
        other => return Err(failed(other)),
    }
    let Some((before, now_ms)) = before else { return Ok(RowResult::Changed) };
    let live = |record: &Record| -> Vec<Dot> { record.values(now_ms).map(|s| s.dot).collect() };
    let was = live(&before);
    if live(&before.join(&record)) == was {
        return Ok(RowResult::Same);
    }
    // Read the key again, because the homes may have rejected the row: they may know more of the key's history than its record shows.
    let after = peek(service, &key, timeout_ms).await.ok();
    Ok(if after.is_some_and(|after| live(&after.record) == was) {
        RowResult::Same
    } else {
        RowResult::Changed
    })
}

/// Writes a row's visible values as new versions, if the key has no value. Skips tombstones and expired values.
async fn write_anew(service: &Service, row: &Row, run: RequestId) -> Result<RowResult, Problem> {
    let mut record = decoded(service, row).await?;
    let now_ms = service.cluster.time_ms();
    record.resolve(now_ms);
    let values = visible_values(&record, service.bucket_settings(row.key.bucket()).await?.mode, now_ms);
    for (number, sibling) in values.iter().enumerate() {
        let mut put = build_put(service, &row.key, sibling, run);
        // The first value is written only if the key has none. The others are added as siblings.
        if number == 0 {
            put.expect = Some(Expect::Absent);
        } else {
            put.context = Some(Context::blind());
        }
        if keys::unless_condition_failed(keys::put(service, timeout_for(row), put).await)?.is_none() {
            return Ok(RowResult::Kept);
        }
    }
    Ok(if values.is_empty() { RowResult::Same } else { RowResult::Changed })
}

/// Replaces a key's values with a row's visible values, if they differ. If the row has none, the key is left unchanged.
async fn overwrite(service: &Service, row: &Row, run: RequestId, writes: bool) -> Result<RowResult, Problem> {
    let mut record = decoded(service, row).await?;
    let VisibleRecord { record: current, mode, now_ms } = peek(service, &row.key, timeout_for(row)).await?;
    record.resolve(now_ms);
    let (then, now) = (visible_values(&record, mode, now_ms), visible_values(&current, mode, now_ms));
    if then.is_empty() {
        return Ok(if now.is_empty() { RowResult::Same } else { RowResult::Kept });
    }
    // If one row of a request fails, the client sends the whole request again, so this row may already be written.
    let is_done = then.iter().all(|s| current.sibling_of(request_of(s.dot, run)).is_some());
    if is_done {
        return Ok(RowResult::Changed);
    }
    if are_same(&then, &now, EXPIRY_TOLERANCE_MS) {
        return Ok(RowResult::Same);
    }
    if !writes {
        return Ok(RowResult::Changed);
    }
    // The first value replaces everything that the key holds, and the others are added as siblings.
    let get = Get { r: Some(Level::Quorum), ..Get::new(row.key.clone()) };
    let mut context = keys::get(service, timeout_for(row), get).await?.context;
    for sibling in then {
        let put = Put { context: Some(context), ..build_put(service, &row.key, sibling, run) };
        keys::put(service, timeout_for(row), put).await?;
        context = Context::blind();
    }
    Ok(RowResult::Changed)
}

/// Sets a key to a row's visible value, or deletes it if there is none. A key that someone else has written is left unchanged.
async fn follow(service: &Service, row: &Row, run: RequestId) -> Result<RowResult, Problem> {
    let (record, key) = (decoded(service, row).await?, &row.key);
    let mut visible = record.clone();
    visible.resolve(service.cluster.time_ms());
    let mode = service.bucket_settings(key.bucket()).await?.mode;
    let get = Get { r: Some(Level::Quorum), ..Get::new(key.clone()) };
    let got = keys::get(service, timeout_for(row), get).await?;
    let (then, now) =
        (visible_values(&visible, mode, got.now_ms), visible_values(&got.record, mode, got.now_ms));
    if are_same(&then, &now, FOLLOW_EXPIRY_TOLERANCE_MS) {
        return Ok(RowResult::Same);
    }
    let is_own = |sibling: &&Sibling| sibling.request.0 >> 64 == run.0 >> 64;
    if !now.iter().all(is_own) {
        return Ok(RowResult::Kept);
    }
    let request = follower_request(&record, run);
    let put = match then.last() {
        Some(sibling) => Put { request, ..build_put(service, key, sibling, run) },
        None => Put::new(key.clone(), Content::Tombstone, request),
    };
    let put = Put { expect: Some(keys::unchanged(&got, service.cluster.users.level())), retry: true, ..put };
    let written = keys::unless_condition_failed(keys::put(service, timeout_for(row), put).await)?;
    Ok(if written.is_some() { RowResult::Changed } else { RowResult::Kept })
}

/// Returns whether readers see no difference between the values of two records.
fn are_same(one: &[&Sibling], other: &[&Sibling], tolerance_ms: u64) -> bool {
    one.len() == other.len()
        && one.iter().all(|one| other.iter().any(|other| is_same(one, other, tolerance_ms)))
}

/// Compares two values. A value restored by an older release expires slightly later than the original, by the duration of the write;
/// `tolerance_ms` allows for that. Collections are compared by their elements, which a restore rewrites.
fn is_same(one: &Sibling, other: &Sibling, tolerance_ms: u64) -> bool {
    let has_same_expiry = match (one.expires_ms(), other.expires_ms()) {
        (Some(one), Some(other)) => one.abs_diff(other) < tolerance_ms,
        (one, other) => one == other,
    };
    let has_same_content = match (collection::elements_of(one), collection::elements_of(other)) {
        (Some(one), Some(other)) => {
            one.kind() == other.kind()
                && one.len() == other.len()
                && one.iter().eq(other.iter())
                && one.expiries().eq(other.expiries())
        }
        _ => one.checksum == other.checksum,
    };
    has_same_expiry
        && has_same_content
        && (&one.content_type, &one.meta) == (&other.content_type, &other.meta)
}

fn build_put(service: &Service, key: &Key, sibling: &Sibling, run: RequestId) -> Put {
    let request = request_of(sibling.dot, run);
    let put = match collection::to_edits(sibling) {
        Some(edits) => Put::with_op(key.clone(), Op::edit(edits), request),
        None => Put {
            content_type: sibling.content_type.clone(),
            meta: sibling.meta.clone(),
            ..Put::new(key.clone(), sibling.content.clone(), request)
        },
    };
    keys::expiring_at(service, Put { retry: true, ..put }, sibling.expires_ms())
}

/// The record of a key, as readers see it.
struct VisibleRecord {
    /// The record; empty if the key has no value.
    record: Record,
    mode: Mode,
    now_ms: u64,
}

/// Reads a key's record through a listing of one key with `key` as the prefix: if `key` exists, it comes first.
async fn peek(service: &Service, key: &Key, timeout_ms: u64) -> Result<VisibleRecord, Problem> {
    let all = Listing::new(key.bucket());
    let listing =
        Listing { prefix: key.key(), keys_max: 1, values: true, r: Some(Level::Quorum), timeout_ms, ..all };
    let partition = ring::partition_of(key, service.partitions());
    let Listed { entries, mode, now_ms, .. } = listing.page(service, partition, None).await?;
    let own = entries.into_iter().find(|(listed, _)| listed == key.key());
    Ok(VisibleRecord { record: own.map(|(_, record)| record).unwrap_or_default(), mode, now_ms })
}

fn timeout_for(row: &Row) -> u64 {
    restore_ms(row.record.len())
}

fn is_large(row: &Row) -> bool {
    row.record.len() > VALUE_BYTES_DEFAULT_MAX
}

/// Decodes a row, on another thread if it is large. Otherwise the shard would stall, take itself for frozen, and refuse the write that
/// follows.
async fn decoded(service: &Service, row: &Row) -> Result<Record, Problem> {
    let record = if is_large(row) {
        let row = row.clone();
        tokio::task::spawn_blocking(move || decode_and_verify(&row))
            .await
            .map_err(|_| Problem::overloaded())??
    } else {
        decode_and_verify(row)?
    };
    if record.siblings().iter().filter_map(collection::elements_of).any(|all| entries::needs_level_3(all)) {
        crate::doors::http::data::exact::require_groups(service).await?;
    }
    if record.siblings().iter().filter_map(collection::elements_of).any(|all| all.next_expiry_ms().is_some())
    {
        crate::doors::http::data::exact::require_field_ttls(service).await?;
    }
    Ok(record)
}

fn decode_and_verify(row: &Row) -> Result<Record, Problem> {
    let bad = |reason: String| Problem::bad_request(format!("the record of {:?}: {reason}", row.key));
    let record = decode_record(&row.record).map_err(|error| bad(error.to_string()))?;
    if record.summaries().next().is_some() {
        return Err(bad("the elements of its collection are missing".to_string()));
    }
    match record.siblings().iter().find(|sibling| !sibling.verifies()) {
        Some(broken) => Err(bad(format!("the value of {} fails its checksum", broken.dot))),
        None => Ok(record),
    }
}

fn request_of(dot: Dot, run: RequestId) -> RequestId {
    RequestId(run.0 ^ (u128::from(dot.incarnation.0) << 64 | u128::from(dot.n)))
}

/// Returns the request id of a write in follow mode. It keeps the first 64 bits of the run id.
fn follower_request(record: &Record, run: RequestId) -> RequestId {
    RequestId(run.0 ^ u128::from(record.siblings().last().map_or(0, |last| last.dot.n)))
}

/// How many rows of one request are written concurrently.
const CONCURRENCY: usize = 32;
/// The maximum number of failures that a response lists.
const FAILURES_MAX: usize = 100;
/// Expiry times that differ by less than this count as equal.
const EXPIRY_TOLERANCE_MS: u64 = 60_000;
/// The expiry tolerance in follow mode.
const FOLLOW_EXPIRY_TOLERANCE_MS: u64 = 500;

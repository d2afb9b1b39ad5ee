//! Handles `POST /v1/cluster/records`, which restores the rows of a backup in one of four modes:
//!
//! * **join**: the homes merge the records with their own, but treat them as untrusted. Values that were overwritten or
//!   deleted after the backup do not come back. See [`join`].
//! * **anew**: writes the values as new versions, but only to keys that have no value.
//! * **overwrite**: reads each key, and replaces its values with the row's. Concurrent writes survive as siblings. With
//!   `exact`, a row without a value deletes its key. See [`overwrite`].
//! * **follow**: the rows come repeatedly from another store. Each key is set to its row's value, or deleted, unless
//!   someone else has written it since. To recognise its own writes, this mode relies on their request ids, which share
//!   their first 64 bits with all run ids of the same source store.
//!
//! The client chooses a *run id* for each restore. Each write's request id is derived from the run id and the dot in the backup. So rows
//! that are resent within one restore are written once, while another restore writes them again.

mod join;
mod new_keys;
mod origin;
mod overwrite;
mod report;
mod strict;

use crate::doors::http::data::output::visible_values;
use crate::doors::http::input;
use crate::doors::http::problem::Problem;
use crate::keys::{self, Listing};
use crate::service::Service;
use axum::Json;
use axum::extract::{Request, State};
use bytes::{Buf, Bytes};
use futures_util::stream::{self, StreamExt};
use gramme_api::restore::RestoreReport;
use gramme_core::backup::Rows;
use gramme_core::bucket::{Level, Mode};
use gramme_core::codec::decode_record;
use gramme_core::limits::{RESTORE_BYTES_MAX, VALUE_BYTES_DEFAULT_MAX, restore_ms};
use gramme_core::record::Content;
use gramme_core::{Context, Dot, Key, Record, RequestId, Sibling, collection, ring};
use gramme_node::request::{Get, Listed, RowResult};
use gramme_node::saved::{self, RowId, are_same};
use gramme_wire::{Expect, Op, Put};
use origin::Origin;
use overwrite::Overwrite;
use std::sync::Arc;

/// A key of a backup, with its encoded record.
#[derive(Clone)]
struct Row {
    key: Key,
    record: Bytes,
    id: Option<RowId>,
    /// The dot that replaces the record's own.
    dot: Option<Dot>,
    /// Whether it deletes its key if it has no value. The restore then makes room for what it writes, so no quota refuses the row.
    is_exact: bool,
    /// The [tag](Record::visible_tag) that the key must still have.
    expected: Option<u64>,
}

type Written = (Key, Result<RowResult, Problem>);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum RestoreMode {
    Join,
    Anew,
    Overwrite,
    /// Writes nothing, and counts the keys that `Overwrite` would change.
    DryRun,
    Follow,
}

/// Restores the rows in the body. Returns how many keys have changed, and why some rows could not be stored.
pub(crate) async fn post(
    State(service): State<Arc<Service>>,
    request: Request,
) -> Result<Json<RestoreReport>, Problem> {
    let (parts, body) = request.into_parts();
    let query = input::query(&parts.uri, &[&MODES[..], &FLAGS, &origin::PARAMETERS].concat())?;
    let (mode, run) = (parse_mode(&query)?, input::request_id(&parts.headers)?);
    let [is_exact, has_tags, has_names] = FLAGS.map(|flag| parse_flag(&query, flag, mode));
    let (is_exact, has_tags, has_names) = (is_exact?, has_tags?, has_names?);
    let (body, _permit) = input::body_up_to(RESTORE_BYTES_MAX, &service, &parts.headers, body).await?;
    let rows: Vec<(Key, Bytes)> = Rows::new(body)
        .collect::<Result<_, _>>()
        .map_err(|bad| Problem::bad_request(format!("the row at byte {}: {}", bad.at, bad.error)))?;
    let origin = Origin::parse(&query, rows.len())?;
    let numbered = |(position, (key, mut record)): (usize, (Key, Bytes))| {
        let expected = has_tags.then(|| record.try_get_u64_le()).transpose();
        let expected =
            expected.map_err(|_| Problem::bad_request(format!("the row of {key:?} has no tag")))?;
        Ok(Row { key, record, id: origin.id_of(position), dot: None, is_exact, expected })
    };
    let rows = rows.into_iter().enumerate().map(numbered).collect::<Result<_, Problem>>()?;
    let is_retry = input::flag(&parts.headers, "gramme-retry")?;
    let overwrite = Overwrite::new(&service, run, mode == RestoreMode::DryRun, is_retry);
    let written = match mode {
        RestoreMode::Join => join::restore(&service, rows, &origin).await?,
        RestoreMode::DryRun => one_by_one(rows, |row| overwrite.row(row)).await,
        _ => write_again(&service, rows, mode, run, &overwrite).await?,
    };
    let report = report::report(written, mode, has_names || mode == RestoreMode::DryRun);
    Ok(Json(RestoreReport { lowered_keys: overwrite.lowered_keys(), ..report }))
}

/// Stores the values of the rows as new writes.
async fn write_again(
    service: &Service,
    rows: Vec<Row>,
    mode: RestoreMode,
    run: RequestId,
    overwrite: &Overwrite<'_>,
) -> Result<Vec<Written>, Problem> {
    let strict_ids = strict::ids_of(service, &rows);
    let (mut written, rest) = new_keys::create(service, rows, mode, run).await;
    let write = |row| async move {
        match mode {
            RestoreMode::Anew => write_anew(service, &row, run).await,
            RestoreMode::Follow => follow(service, &row, run).await,
            _ => overwrite.row(row).await,
        }
    };
    written.extend(one_by_one(rest, write).await);
    strict::mark(service, &strict_ids, &written).await?;
    Ok(written)
}

/// Handles each row with a call of its own. Large records go one at a time, since a single one keeps the nodes busy for so long that
/// concurrent rows would fail on every attempt.
async fn one_by_one<F: Future<Output = Result<RowResult, Problem>>>(
    rows: Vec<Row>,
    handle: impl Fn(Row) -> F,
) -> Vec<Written> {
    let with_key = |row: Row| {
        let (key, result) = (row.key.clone(), handle(row));
        async move { (key, result.await) }
    };
    let (large, small): (Vec<Row>, Vec<Row>) = rows.into_iter().partition(is_large);
    let small = stream::iter(small).map(&with_key).buffer_unordered(CONCURRENCY);
    small.chain(stream::iter(large).then(&with_key)).collect().await
}

fn parse_mode(query: &[(String, Vec<u8>)]) -> Result<RestoreMode, Problem> {
    let mut mode = RestoreMode::Join;
    for (name, value) in query {
        let wanted = match (&**name, &value[..]) {
            (name, _) if !MODES.contains(&name) => continue,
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

fn parse_flag(query: &[(String, Vec<u8>)], flag: &str, mode: RestoreMode) -> Result<bool, Problem> {
    match query.iter().find(|(name, _)| name == flag).map(|(_, value)| &value[..]) {
        None | Some(b"0") => Ok(false),
        Some(b"1") if matches!(mode, RestoreMode::Overwrite | RestoreMode::DryRun) => Ok(true),
        Some(_) => Err(Problem::bad_request(format!("{flag} is 0, or 1 with overwrite=1 or overwrite=look"))),
    }
}

/// Writes a row's visible values as new versions, if the key has no value. Skips tombstones and expired values.
async fn write_anew(service: &Service, row: &Row, run: RequestId) -> Result<RowResult, Problem> {
    let mut record = decoded(row).await?;
    let now_ms = service.cluster.time_ms();
    record.resolve(now_ms);
    let values = visible_values(&record, service.bucket_settings(row.key.bucket()).await?.mode, now_ms);
    for (number, sibling) in values.iter().enumerate() {
        let mut put = build_put(service, row, sibling, run);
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
    Ok(if values.is_empty() { RowResult::Empty } else { RowResult::Changed })
}

/// Sets a key to a row's visible value, or deletes it if there is none. A key that someone else has written is left unchanged.
async fn follow(service: &Service, row: &Row, run: RequestId) -> Result<RowResult, Problem> {
    let (record, key) = (decoded(row).await?, &row.key);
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
        Some(sibling) => Put { request, ..build_put(service, row, sibling, run) },
        None => Put::new(key.clone(), Content::Tombstone, request),
    };
    let put = Put { expect: Some(keys::unchanged(&got)), retry: true, ..put };
    let written = keys::unless_condition_failed(keys::put(service, timeout_for(row), put).await)?;
    Ok(if written.is_some() { RowResult::Changed } else { RowResult::Kept })
}

fn build_put(service: &Service, row: &Row, sibling: &Sibling, run: RequestId) -> Put {
    let (key, request) = (&row.key, request_of(sibling.dot, run));
    let put = match collection::to_edits(sibling) {
        Some(edits) => Put::with_op(key.clone(), Op::edit(edits), request),
        None => Put {
            content_type: sibling.content_type.clone(),
            meta: sibling.meta.clone(),
            ..Put::new(key.clone(), sibling.content.clone(), request)
        },
    };
    keys::expiring_at(service, Put { retry: true, ignores_quota: row.is_exact, ..put }, sibling.expires_ms())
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
async fn decoded(row: &Row) -> Result<Record, Problem> {
    if !is_large(row) {
        return decode_and_verify(row);
    }
    let row = row.clone();
    tokio::task::spawn_blocking(move || decode_and_verify(&row)).await.map_err(|_| Problem::overloaded())?
}

fn decode_and_verify(row: &Row) -> Result<Record, Problem> {
    let bad = |reason: String| Problem::bad_request(format!("the record of {:?}: {reason}", row.key));
    let record = decode_record(&row.record).map_err(|error| bad(error.to_string()))?;
    if record.summaries().next().is_some() {
        return Err(bad("the elements of its collection are missing".to_string()));
    }
    match record.siblings().iter().find(|sibling| !sibling.verifies()) {
        Some(broken) => Err(bad(format!("the value of {} fails its checksum", broken.dot))),
        None => Ok(row.dot.into_iter().fold(record, saved::with_dot)),
    }
}

fn request_of(dot: Dot, run: RequestId) -> RequestId {
    RequestId(run.0 ^ (u128::from(dot.incarnation.0) << 64 | u128::from(dot.n)))
}

/// Returns the request id of a write in follow mode. It keeps the first 64 bits of the run id.
fn follower_request(record: &Record, run: RequestId) -> RequestId {
    RequestId(run.0 ^ u128::from(record.siblings().last().map_or(0, |last| last.dot.n)))
}

const MODES: [&str; 2] = ["anew", "overwrite"];
const FLAGS: [&str; 3] = ["exact", "unchanged", "names"];
/// How many rows of one request are written concurrently.
const CONCURRENCY: usize = 32;
/// In follow mode, expiry times that differ by at most this count as equal.
const FOLLOW_EXPIRY_TOLERANCE_MS: u64 = 500;

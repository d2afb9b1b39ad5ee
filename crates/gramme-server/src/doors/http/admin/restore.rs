//! Answers `POST /v1/cluster/records`, which restores rows of a backup in one of four ways:
//!
//! * **join**: the homes join the records with their own, but do not trust them. Values that were overwritten or
//!   deleted after the backup do not come back.
//! * **anew**: the node writes the values as new ones, to keys that have none.
//! * **over**: the node reads each key, and replaces what the key holds by the values of the row. Values that others
//!   write meanwhile stay as siblings.
//! * **follow**: the rows come from another store, again and again. The node makes each key what its row shows, or deletes it, unless
//!   somebody else has written the key since. The names of the runs of one store begin with the same 64 bits, and so do the request ids
//!   of their writes.
//!
//! The client names its run. The request id of a write follows from that name and from the dot in the backup. So if a
//! client sends rows again in the same run, they are written once, and another run writes them again.

use crate::doors::http::data::output::{put_key, shown};
use crate::doors::http::problem::Problem;
use crate::doors::http::{failed, input};
use crate::keys::{self, Listing};
use crate::service::Service;
use axum::Json;
use axum::extract::{Request, State};
use bytes::Bytes;
use futures_util::stream::{self, StreamExt};
use gramme_core::backup::Rows;
use gramme_core::bucket::{Level, Mode};
use gramme_core::codec::decode_record;
use gramme_core::collection::entries;
use gramme_core::gossip::level::HYPERLOGLOGS_FROM;
use gramme_core::limits::{RESTORE_BYTES_MAX, VALUE_BYTES_DEFAULT_MAX, restore_ms};
use gramme_core::record::Content;
use gramme_core::{Context, Dot, Key, Record, RequestId, Sibling, collection, hyperloglog, ring};
use gramme_node::request::{self, Call, Get, Listed, Restore};
use gramme_wire::Reason;
use gramme_wire::{Expect, Op, Put};
use serde_json::{Value, json};
use std::sync::Arc;

/// A key of a backup, with its encoded record.
#[derive(Clone)]
struct Row {
    key: Key,
    record: Bytes,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Way {
    Join,
    Anew,
    Over,
    /// Writes nothing, and counts the keys that `Over` would change.
    Look,
    Follow,
}

/// The result for one row.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Given {
    /// The key shows other values than before.
    Changed,
    /// The key shows the same as before.
    Same,
    /// The key has a value, and the row has not replaced it.
    Kept,
}

/// Restores the rows in the body. Returns how many keys have changed, and why some rows could not be stored.
pub(crate) async fn post(
    State(service): State<Arc<Service>>,
    request: Request,
) -> Result<Json<Value>, Problem> {
    let (parts, body) = request.into_parts();
    let way = way_of(&input::query(&parts.uri, &["anew", "overwrite"])?)?;
    let run = input::request_id(&parts.headers)?;
    let (body, _room) = input::body_up_to(RESTORE_BYTES_MAX, &service, &parts.headers, body).await?;
    let rows: Vec<Row> = Rows::new(body)
        .map(|row| row.map(|(key, record)| Row { key, record }))
        .collect::<Result<_, _>>()
        .map_err(|bad| Problem::bad_request(format!("the row at byte {}: {}", bad.at, bad.why)))?;
    let service = &service;
    let give = |row: Row| async move {
        let key = row.key.clone();
        let given = match way {
            Way::Join => join(service, row).await,
            Way::Anew => write_anew(service, &row, run).await,
            Way::Over | Way::Look => write_over(service, &row, run, way == Way::Over).await,
            Way::Follow => follow(service, &row, run).await,
        };
        (key, given)
    };
    // A large record keeps nodes busy for so long that the rows beside it would fail, and again in each attempt.
    let (large, small): (Vec<Row>, Vec<Row>) = rows.into_iter().partition(is_large);
    let small = stream::iter(small).map(give).buffer_unordered(AT_ONCE);
    let all: Vec<(Key, Result<Given, Problem>)> = small.chain(stream::iter(large).then(give)).collect().await;
    let count = |wanted| all.iter().filter(|(_, given)| given.as_ref().ok() == Some(&wanted)).count();
    let (changed, kept) = (count(Given::Changed), count(Given::Kept));
    let failures = all.iter().filter(|(_, given)| given.is_err()).count();
    let failed: Vec<Value> = all
        .iter()
        .filter_map(|(key, given)| given.as_ref().err().map(|problem| told(key, problem)))
        .take(FAILURES_MAX)
        .collect();
    let stored = all.len() - kept - failures;
    let mut told =
        json!({ "stored": stored, "changed": changed, "kept": kept, "failures": failures, "failed": failed });
    if way == Way::Follow {
        let kept = all.iter().filter(|(_, given)| given.as_ref().ok() == Some(&Given::Kept));
        told["kept_keys"] = kept.take(FAILURES_MAX).map(|(key, _)| named(key)).collect();
    }
    Ok(Json(told))
}

fn way_of(query: &[(String, Vec<u8>)]) -> Result<Way, Problem> {
    let mut way = Way::Join;
    for (name, value) in query {
        let wanted = match (&**name, &value[..]) {
            (_, b"0") => continue,
            ("anew", b"1") => Way::Anew,
            ("overwrite", b"1") => Way::Over,
            ("overwrite", b"look") => Way::Look,
            ("overwrite", b"own") => Way::Follow,
            ("anew", _) => return Err(Problem::bad_request("anew is 1 or 0")),
            _ => {
                return Err(Problem::bad_request(
                    "overwrite is 1, 0, own to spare what others have written, or look to write nothing",
                ));
            }
        };
        if way != Way::Join {
            return Err(Problem::bad_request("anew and overwrite are two ways to restore: send one of them"));
        }
        way = wanted;
    }
    Ok(way)
}

/// Joins a row as it is. If the key cannot be read before or after the join, it counts as changed.
async fn join(service: &Service, row: Row) -> Result<Given, Problem> {
    let (key, record, timeout_ms) = (row.key.clone(), decoded(service, &row).await?, time_for(&row));
    if hyperloglog::siblings::has_additions(&record) && !service.reaches_level(HYPERLOGLOGS_FROM).await {
        return Err(Problem::bad_request(
            "older releases cannot merge this HyperLogLog: once all nodes are up and run this release, run `gramme cluster upgrade`",
        ));
    }
    let before = glance(service, &key, timeout_ms).await.ok();
    let call = Call::new(
        timeout_ms,
        request::Request::Restore(Box::new(Restore { key: key.clone(), record: record.clone() })),
    );
    match service.shards.call(call).await {
        request::Response::Restored(_) => {}
        other => return Err(failed(other)),
    }
    let Some(before) = before else { return Ok(Given::Changed) };
    let live = |record: &Record| -> Vec<Dot> { record.values(before.now_ms).map(|s| s.dot).collect() };
    let was = live(&before.record);
    if live(&before.record.join(&record)) == was {
        return Ok(Given::Same);
    }
    // Reads the key again, since homes may have refused the row: they may know more of the key's past than its record
    // says.
    let after = glance(service, &key, timeout_ms).await.ok();
    Ok(if after.is_some_and(|after| live(&after.record) == was) { Given::Same } else { Given::Changed })
}

/// Writes the values that a row shows as new ones, if the key has none. Tombstones and expired values are not written.
async fn write_anew(service: &Service, row: &Row, run: RequestId) -> Result<Given, Problem> {
    let mut record = decoded(service, row).await?;
    let now_ms = service.cluster.time_ms();
    record.show(now_ms);
    let values = shown(&record, service.settings_of(row.key.bucket()).await?.mode, now_ms);
    for (number, sibling) in values.iter().enumerate() {
        let mut put = put_of(service, &row.key, sibling, run);
        // The first value is written only if the key has none. The others are added as siblings.
        if number == 0 {
            put.expect = Some(Expect::Absent);
        } else {
            put.context = Some(Context::blind());
        }
        match keys::put(service, time_for(row), put).await {
            Err(failure) if failure.reason == Reason::Unexpected => return Ok(Given::Kept),
            written => _ = written?,
        }
    }
    Ok(if values.is_empty() { Given::Same } else { Given::Changed })
}

/// Replaces the values of a key by those that a row shows, if they differ. If the row shows no value, the key stays as
/// it is.
async fn write_over(service: &Service, row: &Row, run: RequestId, writes: bool) -> Result<Given, Problem> {
    let mut record = decoded(service, row).await?;
    let Seen { record: found, mode, now_ms } = glance(service, &row.key, time_for(row)).await?;
    record.show(now_ms);
    let (then, now) = (shown(&record, mode, now_ms), shown(&found, mode, now_ms));
    if then.is_empty() {
        return Ok(if now.is_empty() { Given::Same } else { Given::Kept });
    }
    // If one row of a request fails, the client sends the whole request again, so this row may already be written.
    let is_done = then.iter().all(|s| found.sibling_of(request_of(s.dot, run)).is_some());
    if is_done {
        return Ok(Given::Changed);
    }
    if are_same(&then, &now, SAME_END_MS) {
        return Ok(Given::Same);
    }
    if !writes {
        return Ok(Given::Changed);
    }
    // The first value replaces everything that the key holds, and the others are added as siblings.
    let get = Get { r: Some(Level::Quorum), ..Get::new(row.key.clone()) };
    let mut context = keys::get(service, time_for(row), get).await?.context;
    for sibling in then {
        let put = Put { context: Some(context), ..put_of(service, &row.key, sibling, run) };
        keys::put(service, time_for(row), put).await?;
        context = Context::blind();
    }
    Ok(Given::Changed)
}

/// Makes a key what a row shows, and deletes it if the row shows nothing. A key that somebody else has written stays as it is.
async fn follow(service: &Service, row: &Row, run: RequestId) -> Result<Given, Problem> {
    let (record, key) = (decoded(service, row).await?, &row.key);
    let mode = service.settings_of(key.bucket()).await?.mode;
    let get = Get { r: Some(Level::Quorum), ..Get::new(key.clone()) };
    let got = keys::get(service, time_for(row), get).await?;
    let (then, now) = (shown(&record, mode, got.now_ms), shown(&got.record, mode, got.now_ms));
    if are_same(&then, &now, SAME_END_OWN_MS) {
        return Ok(Given::Same);
    }
    let is_own = |sibling: &&Sibling| sibling.request.0 >> 64 == run.0 >> 64;
    if !now.iter().all(is_own) {
        return Ok(Given::Kept);
    }
    let dot = record.siblings().last().map_or(Dot::default(), |last| last.dot);
    let request = RequestId(run.0 ^ u128::from(dot.n));
    let put = match then.last() {
        Some(sibling) => Put { request, ..put_of(service, key, sibling, run) },
        None => Put::new(key.clone(), Content::Tombstone, request),
    };
    match keys::put(service, time_for(row), Put { expect: Some(keys::unchanged(&got)), retry: true, ..put })
        .await
    {
        Err(failure) if failure.reason == Reason::Unexpected => Ok(Given::Kept),
        written => {
            written?;
            Ok(Given::Changed)
        }
    }
}

/// Returns whether readers see no difference between the values of two records.
fn are_same(one: &[&Sibling], other: &[&Sibling], end_ms: u64) -> bool {
    one.len() == other.len() && one.iter().all(|one| other.iter().any(|other| is_same(one, other, end_ms)))
}

/// A value that an older release has restored expires a little later than the original, because of the time that the write took.
/// `end_ms` says how much that may be. A collection that was restored has the same elements, written anew.
fn is_same(one: &Sibling, other: &Sibling, end_ms: u64) -> bool {
    let ends_alike = match (one.expires_ms(), other.expires_ms()) {
        (Some(one), Some(other)) => one.abs_diff(other) < end_ms,
        (one, other) => one == other,
    };
    let has_same_content = match (collection::elements_of(one), collection::elements_of(other)) {
        (Some(one), Some(other)) => {
            one.kind() == other.kind() && one.len() == other.len() && one.iter().eq(other.iter())
        }
        _ => one.checksum == other.checksum,
    };
    ends_alike && has_same_content && (&one.content_type, &one.meta) == (&other.content_type, &other.meta)
}

fn put_of(service: &Service, key: &Key, sibling: &Sibling, run: RequestId) -> Put {
    let request = request_of(sibling.dot, run);
    let put = match collection::whole(sibling) {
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
struct Seen {
    /// The record; empty if the key has no value.
    record: Record,
    mode: Mode,
    now_ms: u64,
}

/// Reads a key without the bytes of its values. To do so, it lists one key: of all keys that begin with `key`, `key`
/// itself is the first.
async fn glance(service: &Service, key: &Key, timeout_ms: u64) -> Result<Seen, Problem> {
    let all = Listing::of(key.bucket());
    let listing =
        Listing { prefix: key.key(), keys_max: 1, values: true, r: Some(Level::Quorum), timeout_ms, ..all };
    let partition = ring::partition_of(key, service.partitions());
    let Listed { entries, mode, now_ms, .. } = listing.page(service, partition, None).await?;
    let own = entries.into_iter().find(|(found, _)| found == key.key());
    Ok(Seen { record: own.map(|(_, record)| record).unwrap_or_default(), mode, now_ms })
}

fn time_for(row: &Row) -> u64 {
    restore_ms(row.record.len())
}

fn is_large(row: &Row) -> bool {
    row.record.len() > VALUE_BYTES_DEFAULT_MAX
}

/// Decodes a large record on another thread. If the shard stood still for it, it would refuse the write that follows.
async fn decoded(service: &Service, row: &Row) -> Result<Record, Problem> {
    let record = if is_large(row) {
        let row = row.clone();
        tokio::task::spawn_blocking(move || checked(&row)).await.map_err(|_| Problem::overloaded())??
    } else {
        checked(row)?
    };
    if record.siblings().iter().filter_map(collection::elements_of).any(|all| entries::needs_level_3(all)) {
        crate::doors::http::data::exact::check_takes_groups(service).await?;
    }
    Ok(record)
}

fn checked(row: &Row) -> Result<Record, Problem> {
    let bad = |why: String| Problem::bad_request(format!("the record of {:?}: {why}", row.key));
    let record = decode_record(&row.record).map_err(|why| bad(why.to_string()))?;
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

fn told(key: &Key, problem: &Problem) -> Value {
    let mut object = named(key);
    object["problem"] = problem.json();
    object
}

fn named(key: &Key) -> Value {
    let mut object = json!({ "bucket": key.bucket() });
    put_key(&mut object, key.key());
    object
}

/// How many rows of one request are written at the same time.
const AT_ONCE: usize = 32;
/// How many failures an answer lists.
const FAILURES_MAX: usize = 100;
/// If the times at which two values expire differ by less than this, they count as the same.
const SAME_END_MS: u64 = 60_000;
/// The same for keys that follow another store.
const SAME_END_OWN_MS: u64 = 500;

//! Turns a client's request to a strict bucket into work for the leader, and the leader's output into a response.

use super::door::{self, Options};
use super::serve::WATCH_MS;
use crate::coordinate::check_put;
use crate::env::Mono;
use crate::peers::Arrival;
use crate::probe::Operation;
use crate::request::{Get, Got};
use crate::strict::Strict;
use crate::transact::{Popped, allowed_ms, announce_work};
use bytes::Bytes;
use gramme_commands::round::{is_put_back, route};
use gramme_core::bucket::Mode;
use gramme_core::codec::decode_record;
use gramme_core::limits::{REGIONS_MAX, ROUND_MS, elements_ms};
use gramme_core::{Context, Key, Record};
use gramme_wire::strict::{BucketRow, Output, Work};
use gramme_wire::transact::{Receipt, Run};
use gramme_wire::{Acks, Done, Failure, Put, Reason};
use std::sync::Arc;
use std::time::Duration;

/// Runs Redis commands. Also returns the delivery of what a blocking command has popped.
pub(crate) async fn run(node: &Strict, bucket: &str, mut run: Run, arrival: Arrival) -> Popped {
    let _in_flight = node.track_in_flight();
    run.seed = node.env.random();
    let (route, (words, bytes)) = (route(&run), run.size());
    let work_ms = elements_ms(words, bytes as u64);
    announce_work(node, work_ms).await;
    let began = node.env.now();
    let deadline = began + Duration::from_millis(allowed_ms(node, &route, work_ms));
    // Even a script that only reads may publish.
    let writes = (route.writes || route.has_scripts || is_put_back(&run)).then_some(arrival);
    let options = Options { writes, work_ms, deadline };
    let result = door::submit_popping(node, bucket, Work::Run(Arc::new(run)), options).await;
    node.admission().record_foreground(node.env.now().since(began));
    match result? {
        (Output::Ran(ran, _), delivery) => {
            if let Some(receipt) = ran.receipts.last() {
                await_regions(node, bucket, receipt.last, None, deadline).await?;
            }
            Ok((ran, delivery))
        }
        _ => Err(wrong_output()),
    }
}

/// Waits until enough other regions have the entry `index`: `requested` of them, or else as many as the bucket requires. Returns how many
/// have it. With index 0, the entry is unknown.
async fn await_regions(
    node: &Strict,
    bucket: &str,
    index: u64,
    requested: Option<u8>,
    deadline: Mono,
) -> Result<u8, Failure> {
    let regions = node.regions_needed_in(bucket, requested) as u64;
    if regions == 0 {
        return Ok(0);
    }
    let unconfirmed = || {
        Failure::maybe_applied(Reason::Region(
            "the write is committed, but too few other regions have confirmed it in time: it is sent there as soon as possible".to_owned(),
        ))
    };
    let is_remote = node.strict_buckets().get(bucket).is_some_and(|bucket| bucket.remote.is_some());
    if !is_remote && (node.connected_regions().len() as u64) < regions {
        return Err(unconfirmed());
    }
    let index =
        if index > 0 { index } else { inspect(node, bucket, deadline).await.map_err(|_| unconfirmed())?.1 };
    let options = Options { writes: None, work_ms: WATCH_MS, deadline };
    loop {
        match door::submit(node, bucket, Work::AwaitRegions { index, regions }, options)
            .await
            .map_err(|_| unconfirmed())?
        {
            Output::Number(count) if count < regions => {}
            Output::Number(count) => return Ok(count.min(REGIONS_MAX as u64) as u8),
            _ => return Err(wrong_output()),
        }
    }
}

pub(crate) async fn get(node: &Strict, get: Get, deadline: Mono) -> Result<Got, Failure> {
    let began = node.env.now();
    let result =
        door::submit(node, get.key.bucket(), Work::Get(get.key.clone()), Options::read(deadline)).await;
    node.coordinated(Operation::Get, node.env.now().since(began), result.is_ok());
    let Output::Found { record, now_ms } = result? else { return Err(wrong_output()) };
    let explain = Vec::from_iter(
        get.explain.then(|| "read at the strict bucket's leader, which a majority has confirmed".to_owned()),
    );
    let record = decode(&record)?;
    Ok(Got {
        context: Context::from_record(&record, None),
        record,
        mode: Mode::Lww,
        now_ms,
        acks: majority(node),
        explain,
    })
}

pub(super) fn decode(record: &Bytes) -> Result<Record, Failure> {
    if record.is_empty() { Ok(Record::new()) } else { decode_record(record).map_err(|_| wrong_output()) }
}

pub(crate) async fn put(
    node: &Strict,
    put: Put,
    regions: Option<u8>,
    arrival: Arrival,
    deadline: Mono,
) -> Result<Done, Failure> {
    check_put(node, &put, &node.settings(put.key.bucket())).map_err(Failure::not_applied)?;
    let (began, work_ms, put) = (node.env.now(), put.work_ms(), Arc::new(put));
    announce_work(node, work_ms).await;
    let options =
        Options { writes: Some(arrival), work_ms, deadline: deadline + Duration::from_millis(work_ms) };
    let result = door::submit(node, put.key.bucket(), Work::Put(put.clone()), options).await;
    node.coordinated(Operation::Put, node.env.now().since(began), result.is_ok());
    let Output::Written { dot, sum } = result? else { return Err(wrong_output()) };
    let regions = await_regions(node, put.key.bucket(), dot.n, regions, deadline).await?;
    let mut context = Context::blind();
    if dot.n > 0 {
        context.clock.add_dot(dot);
    }
    let explain = Vec::from_iter(
        put.explain.then(|| format!("committed as entry {} of the strict bucket's log", dot.n)),
    );
    Ok(Done {
        dot,
        context,
        acks: majority(node),
        buffered: false,
        siblings: 1,
        coordinator: node.id(),
        explain,
        number: sum,
        lacks_majority: false,
        regions,
    })
}

/// Returns the tag of a key's record, once it differs from `tag` or at the deadline.
pub(crate) async fn watch(node: &Strict, key: Key, tag: u64, deadline: Mono) -> Result<u64, Failure> {
    let options = Options { writes: None, work_ms: WATCH_MS, deadline };
    while node.env.now() + Duration::from_millis(2 * WATCH_MS) < deadline {
        match door::submit(node, key.bucket(), Work::Watch(key.clone(), tag), options).await? {
            Output::Number(current) if current == tag => {}
            Output::Number(current) => return Ok(current),
            _ => return Err(wrong_output()),
        }
    }
    Ok(tag)
}

/// Returns how many voters have a receipt's writes on disk.
pub(crate) async fn confirm(node: &Strict, receipt: Receipt, deadline: Mono) -> Result<u8, Failure> {
    let bucket = node.strict_buckets().with_incarnation(receipt.incarnation).cloned();
    let bucket = bucket.ok_or_else(|| Failure::not_applied(Reason::Unavailable))?;
    match door::submit(node, &bucket.name, Work::Confirm(receipt.last), Options::read(deadline)).await? {
        Output::Number(voters) => Ok(voters.min(node.layout().n() as u64) as u8),
        _ => Err(wrong_output()),
    }
}

/// Returns the bucket's state, and the index of the last entry of its log.
pub(crate) async fn inspect(
    node: &Strict,
    bucket: &str,
    deadline: Mono,
) -> Result<(BucketRow, u64), Failure> {
    match door::submit(node, bucket, Work::Inspect, Options::read(deadline)).await? {
        Output::State(state, index) => Ok((state, index)),
        _ => Err(wrong_output()),
    }
}

/// Aborts the bucket's conversion, or closes it if it is empty.
pub(crate) async fn close(node: &Strict, bucket: &str) -> Result<(), Failure> {
    let now = node.env.now();
    let options = Options {
        writes: Some(Arrival::from_here(now)),
        work_ms: 0,
        deadline: now + Duration::from_millis(ROUND_MS),
    };
    door::submit(node, bucket, Work::Close, options).await.map(drop)
}

/// How many nodes at least have taken part in a request.
fn majority(node: &Strict) -> Acks {
    Acks { homes: gramme_core::paxos::majority(node.layout().n()) as u8, fallbacks: 0 }
}

pub(super) fn wrong_output() -> Failure {
    Failure::maybe_applied(Reason::Strict(
        "the strict bucket's leader has sent an invalid reply: see its log".to_owned(),
    ))
}

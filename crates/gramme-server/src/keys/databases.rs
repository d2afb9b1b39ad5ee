//! The databases that Redis clients select by number. Each is a bucket in mode `lww`.

use super::{ShardHandle, buckets};
use crate::service::{Service, failure_of};
use crate::telemetry::audit;
pub(crate) use gramme_core::bucket::BUCKETS_OF_DATABASES as BUCKETS;
use gramme_core::bucket::{BucketSettings, Mode};
use gramme_core::limits::{DATABASES, GOSSIP_MS, REQUEST_MS};
use gramme_node::request::{AdminRequest, Response};
use gramme_wire::Failure;
use std::sync::atomic::AtomicUsize;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;
use tokio::sync::Mutex;

/// Why a database cannot be used.
#[derive(Clone)]
pub(crate) enum Closed {
    /// Its bucket is in use for something else.
    Taken,
    /// The cluster could not determine whether the database is usable.
    Failed(Box<Failure>),
}

/// Coalesces the first use of each database: one client prepares the database, and the others wait for the result. After a deployment,
/// thousands of clients may select it at once.
#[derive(Default)]
pub(crate) struct Openings([Opening; DATABASES]);

#[derive(Default)]
struct Opening {
    attempts: AtomicUsize,
    /// The error of the last attempt. Locked during an attempt.
    last: Mutex<Option<Closed>>,
}

/// Prepares a database for use. When it is first selected, its bucket is set to mode `lww` on every node. If a bucket of that name is
/// already in use with siblings, it is left unchanged, and the database cannot be used.
pub(crate) async fn open(shard: &ShardHandle, number: usize) -> Result<(), Closed> {
    let service = &shard.service;
    if number == 0 || is_open(service, number).await == Ok(true) {
        return Ok(());
    }
    let opening = &shard.keys.openings.0[number];
    let attempts = opening.attempts.load(Relaxed);
    let mut last = opening.last.lock().await;
    if opening.attempts.load(Relaxed) == attempts {
        *last = prepare(service, number).await.err();
        opening.attempts.fetch_add(1, Relaxed);
    }
    last.clone().map_or(Ok(()), Err)
}

async fn prepare(service: &Service, number: usize) -> Result<(), Closed> {
    let bucket = BUCKETS[number];
    for _ in 0..CHECKS_MAX {
        if is_open(service, number).await.map_err(Closed::Failed)? {
            return Ok(());
        }
        if !buckets::is_used(service, bucket).await.map_err(Closed::Failed)? {
            let request = AdminRequest::SetBucketDefault(bucket.to_owned(), default_settings(bucket)).into();
            return match service.call(REQUEST_MS, request).await {
                Response::Bucket(settings) if settings.mode != Mode::Lww => Err(Closed::Taken),
                Response::Bucket(_) => {
                    let action = format!("SELECT {number}: give the unused bucket {bucket} the mode lww");
                    audit::log(audit::THIS_NODE, "a Redis client", &action, "done");
                    Ok(())
                }
                other => Err(Closed::Failed(failure_of(other))),
            };
        }
        // Wait for gossip: another node may have just opened the database.
        tokio::time::sleep(Duration::from_millis(GOSSIP_MS)).await;
    }
    Err(Closed::Taken)
}

/// Returns whether a client has selected this database before.
pub(crate) async fn is_open(service: &Service, number: usize) -> Result<bool, Box<Failure>> {
    Ok(service.bucket_settings(BUCKETS[number]).await?.mode == Mode::Lww)
}

/// Returns whether a bucket is that of a database, and has neither keys nor settings.
pub(crate) async fn is_unused(service: &Service, bucket: &str) -> Result<bool, Box<Failure>> {
    let Some(number) = BUCKETS.iter().position(|name| *name == bucket) else { return Ok(false) };
    Ok(!is_open(service, number).await? && !buckets::is_used(service, bucket).await?)
}

pub(crate) fn default_settings(bucket: &str) -> BucketSettings {
    let settings = BucketSettings::default_for(bucket);
    if BUCKETS.contains(&bucket) { BucketSettings { mode: Mode::Lww, ..settings } } else { settings }
}

/// How many times a node checks a bucket before concluding that it is in use for something else.
const CHECKS_MAX: usize = 3;

//! Lists the cluster's buckets, and deletes a bucket's keys. The cluster keeps no list of buckets: their names are part of the keys.

use super::Listing;
use super::cursor::Cursor;
use super::databases;
use crate::service::{Service, failure_of, multi_write_failure};
use bytes::Bytes;
use futures_util::stream::{self, StreamExt, TryStreamExt};
use gramme_core::limits::{KEY_BYTES_MAX, REMOVED_KEYS_MAX, REQUEST_MS};
use gramme_core::record::Content;
use gramme_core::{Context, Key, PartitionId, Record};
use gramme_node::request::{Call, CopyPage, Request, Response};
use gramme_wire::transact::Receipt;
use gramme_wire::{Done, Failure, Put};
use std::collections::BTreeSet;
use std::sync::{Mutex, MutexGuard, PoisonError};

/// Returns the buckets that have a value or non-default settings, sorted by name.
pub(crate) async fn buckets(service: &Service) -> Result<Vec<String>, Box<Failure>> {
    let found = Names(Mutex::new(with_settings(service).await?));
    let partitions = (0..service.partitions()).map(|number| Ok(PartitionId(number as u16)));
    stream::iter(partitions)
        .try_for_each_concurrent(CONCURRENT_PARTITIONS, |partition| found.scan_partition(service, partition))
        .await?;
    Ok(found.lock().iter().cloned().collect())
}

/// Returns the buckets that have non-default settings.
pub(crate) async fn with_settings(service: &Service) -> Result<BTreeSet<String>, Box<Failure>> {
    match service.call(REQUEST_MS, Request::Buckets).await {
        Response::Buckets(all) => {
            let own =
                all.into_iter().filter(|(name, settings)| *settings != databases::default_settings(name));
            Ok(own.map(|(name, _)| name).collect())
        }
        other => Err(failure_of(other)),
    }
}

/// The buckets that have been found so far.
struct Names(Mutex<BTreeSet<String>>);

impl Names {
    fn lock(&self) -> MutexGuard<'_, BTreeSet<String>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Finds the buckets that have a value in a partition. It reads the first key of each bucket and then skips to the
    /// next bucket.
    async fn scan_partition(&self, service: &Service, partition: PartitionId) -> Result<(), Box<Failure>> {
        let mut after = None;
        loop {
            let page = CopyPage { partition, after: after.take(), keys_max: 0 };
            let call = Call::new(REQUEST_MS, Request::Copy(page));
            let copied = match service.shards.call(call).await {
                Response::Copied(copied) => copied,
                other => return Err(failure_of(other)),
            };
            if let Some((key, record)) = copied.entries.first() {
                let bucket = key.bucket();
                if !self.lock().contains(bucket) && has_value(service, partition, bucket, record).await? {
                    self.lock().insert(bucket.to_owned());
                }
            }
            after = match (copied.entries.first(), copied.next_after) {
                (_, None) => return Ok(()),
                (Some((key, _)), _) => Some(end_of(key.bucket())),
                (None, next) => next,
            };
        }
    }
}

/// Returns whether a bucket has a live value in a partition. `first` is the bucket's first record in that partition.
async fn has_value(
    service: &Service,
    partition: PartitionId,
    bucket: &str,
    first: &Record,
) -> Result<bool, Box<Failure>> {
    if first.values(service.cluster.time_ms()).next().is_some() {
        return Ok(true);
    }
    let mut after = None;
    loop {
        let listed = Listing::new(bucket).page(service, partition, after).await?;
        match listed.next_after {
            _ if !listed.entries.is_empty() => return Ok(true),
            None => return Ok(false),
            next => after = next,
        }
    }
}

/// The result of one call of [`remove`].
pub(crate) struct Removed {
    pub(crate) keys: usize,
    /// The cursor for the next call; `None` if the whole bucket was removed.
    pub(crate) next: Option<Cursor>,
}

/// Deletes keys of a bucket, starting at the cursor, up to the limit for one call. After the last key, also resets the bucket's settings to
/// the defaults. Keys that are written concurrently survive.
pub(crate) async fn remove(service: &Service, bucket: &str, from: Cursor) -> Result<Removed, Box<Failure>> {
    let mut removed = Removed { keys: 0, next: Some(from) };
    while let Some(at) = removed.next.take() {
        let cleared = clear_page(service, bucket, at.partition, at.after.clone()).await;
        let (receipts, next_after) =
            cleared.map_err(|failure| multi_write_failure(failure, removed.keys > 0))?;
        removed.keys += receipts.len();
        removed.next = at.advance(next_after, service.partitions());
        if removed.keys >= REMOVED_KEYS_MAX {
            break;
        }
    }
    if removed.next.is_none() && with_settings(service).await?.contains(bucket) {
        let request = Request::SetBucket(bucket.to_owned(), databases::default_settings(bucket));
        match service.call(REQUEST_MS, request).await {
            Response::Bucket(_) => {}
            other => return Err(multi_write_failure(failure_of(other), removed.keys > 0)),
        }
    }
    Ok(removed)
}

/// Deletes the keys of a bucket, and calls `deleted` with the receipts of each page. Keys that are written concurrently survive.
pub(crate) async fn clear(
    service: &Service,
    bucket: &str,
    deleted: &impl Fn(Vec<Receipt>),
) -> Result<(), Box<Failure>> {
    let partitions = (0..service.partitions()).map(|number| Ok(PartitionId(number as u16)));
    stream::iter(partitions)
        .try_for_each_concurrent(CONCURRENT_PARTITIONS, async |partition| {
            let mut after = None;
            loop {
                let (receipts, next) = clear_page(service, bucket, partition, after).await?;
                deleted(receipts);
                match next {
                    Some(_) => after = next,
                    None => return Ok(()),
                }
            }
        })
        .await
}

/// Deletes the keys of one page. Returns a receipt for each, and where the next page starts.
async fn clear_page(
    service: &Service,
    bucket: &str,
    partition: PartitionId,
    after: Option<Bytes>,
) -> Result<(Vec<Receipt>, Option<Bytes>), Box<Failure>> {
    let listed = Listing::new(bucket).page(service, partition, after).await?;
    let deletions = listed.entries.iter().map(|(key, record)| delete(service, bucket, key, record));
    let deleted = stream::iter(deletions.collect::<Vec<_>>()).buffer_unordered(CONCURRENT_KEYS);
    match deleted.map_ok(|done| Receipt::new(partition, &done)).try_collect().await {
        Ok(receipts) => Ok((receipts, listed.next_after)),
        Err(failure) => Err(multi_write_failure(failure, listed.entries.len() > 1)),
    }
}

/// Returns whether a bucket has a value or non-default settings.
pub(crate) async fn is_used(service: &Service, bucket: &str) -> Result<bool, Box<Failure>> {
    if with_settings(service).await?.contains(bucket) {
        return Ok(true);
    }
    let partitions = (0..service.partitions()).map(|number| PartitionId(number as u16));
    let has_value = stream::iter(partitions).map(async |partition| {
        let mut after = None;
        loop {
            let listed = Listing::new(bucket).page(service, partition, after).await?;
            match listed.next_after {
                next @ Some(_) if listed.entries.is_empty() => after = next,
                _ => return Ok::<_, Box<Failure>>(!listed.entries.is_empty()),
            }
        }
    });
    let mut has_value = std::pin::pin!(has_value.buffer_unordered(CONCURRENT_PARTITIONS));
    while let Some(result) = has_value.next().await {
        if result? {
            return Ok(true);
        }
    }
    Ok(false)
}

async fn delete(service: &Service, bucket: &str, key: &[u8], record: &Record) -> Result<Done, Box<Failure>> {
    let key = Key::new(bucket, key).map_err(|bad| {
        Failure::not_applied(gramme_wire::Reason::Invalid(format!("a home sent an invalid key: {bad}")))
    })?;
    let put = Put {
        context: Some(Context::from_record(record, None)),
        // An empty list of events suppresses keyspace notifications, because Redis sends none for FLUSHDB.
        events: service.cluster.channels.notifications().flags.is_on().then(Box::default),
        ..Put::new(key, Content::Tombstone, crate::os::random::request_id())
    };
    super::put(service, REQUEST_MS, put).await
}

/// Returns a position after all keys of a bucket: the bucket's name, and the greatest key that a bucket can have.
fn end_of(bucket: &str) -> Bytes {
    let mut end = vec![bucket.len() as u8];
    end.extend_from_slice(bucket.as_bytes());
    end.resize(end.len() + KEY_BYTES_MAX, u8::MAX);
    end.into()
}

const CONCURRENT_PARTITIONS: usize = 8;
const CONCURRENT_KEYS: usize = 32;

//! Lists the cluster's buckets, and deletes a bucket's keys. The cluster keeps no list of buckets: their names are part of the keys.

use super::cursor::Cursor;
use super::{Listing, databases, siblings};
use crate::service::{Service, failure_of, multi_write_failure};
use bytes::Bytes;
use futures_util::stream::{self, StreamExt, TryStreamExt};
use gramme_core::bucket::Mode;
use gramme_core::history::restored_key;
use gramme_core::limits::{FLUSH_ONE_BY_ONE_KEYS_MAX, KEY_BYTES_MAX, REMOVED_KEYS_MAX, REQUEST_MS, ROUND_MS};
use gramme_core::record::Content;
use gramme_core::{Context, Incarnation, Key, Outcome, PartitionId, Record};
use gramme_node::request::{AdminRequest, Call, CopyPage, Flushed, Listed, Request, Response};
use gramme_wire::transact::Receipt;
use gramme_wire::{Done, Failure, Put, Reason};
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
    match service.call(REQUEST_MS, AdminRequest::Buckets.into()).await {
        Response::Buckets(all) => {
            let own = all.into_iter().filter(|(name, settings)| {
                *settings != databases::default_settings(name) || service.is_strict(name)
            });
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
            if let Some((key, record)) = copied.entries.first().filter(|(key, _)| *key != restored_key()) {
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
        let cleared = clear_step(service, bucket, at.partition, at.after.clone()).await;
        let cleared = cleared.map_err(|failure| multi_write_failure(failure, removed.keys > 0))?;
        removed.keys += cleared.keys;
        removed.next = at.advance(cleared.next_after, service.partitions());
        if removed.keys >= REMOVED_KEYS_MAX {
            break;
        }
    }
    if removed.next.is_none() && service.is_strict(bucket) {
        let failure =
            match service.call(REQUEST_MS, AdminRequest::MakeOrdinary(bucket.to_owned()).into()).await {
                Response::Published => None,
                Response::Declined(reason) => Some(Box::new(Failure::not_applied(Reason::Strict(reason)))),
                other => Some(failure_of(other)),
            };
        failure.map_or(Ok(()), |failure| Err(multi_write_failure(failure, removed.keys > 0)))?;
    }
    if removed.next.is_none() && with_settings(service).await?.contains(bucket) {
        reset(service, bucket).await.map_err(|failure| multi_write_failure(failure, removed.keys > 0))?;
    }
    Ok(removed)
}

/// Gives a bucket the default settings, unless they would hide values that have survived its removal.
async fn reset(service: &Service, bucket: &str) -> Result<(), Box<Failure>> {
    let (settings, defaults) = (service.bucket_settings(bucket).await?, databases::default_settings(bucket));
    if (settings.mode, defaults.mode) == (Mode::Siblings, Mode::Lww)
        && let Some(refusal) = siblings::find_hidden(service, bucket, &settings).await?
    {
        return Err(Box::new(Failure::not_applied(Reason::Invalid(format!("the default {refusal}")))));
    }
    match service.call(REQUEST_MS, AdminRequest::SetBucket(bucket.to_owned(), defaults).into()).await {
        Response::Bucket(_) => Ok(()),
        other => Err(failure_of(other)),
    }
}

/// Deletes the keys of a bucket, and calls `deleted` after each step. Keys that are written concurrently survive.
pub(crate) async fn clear(
    service: &Service,
    bucket: &str,
    deleted: &impl Fn(&Cleared),
) -> Result<(), Box<Failure>> {
    let partitions = (0..service.partitions()).map(|number| Ok(PartitionId(number as u16)));
    stream::iter(partitions)
        .try_for_each_concurrent(CONCURRENT_PARTITIONS, async |partition| {
            let mut after = None;
            loop {
                let cleared = clear_step(service, bucket, partition, after).await?;
                deleted(&cleared);
                match cleared.next_after {
                    None => return Ok(()),
                    next => after = next,
                }
            }
        })
        .await
}

/// The result of one step of emptying a partition.
pub(crate) struct Cleared {
    pub(crate) keys: usize,
    pub(crate) receipts: Vec<Receipt>,
    /// Where the next step starts, unless the partition is done.
    next_after: Option<Bytes>,
}

/// Deletes the next page of a partition's keys. Before the first page, has the homes flush the partition if it has many keys, or if there
/// is no room for tombstones.
async fn clear_step(
    service: &Service,
    bucket: &str,
    partition: PartitionId,
    after: Option<Bytes>,
) -> Result<Cleared, Box<Failure>> {
    let (all, mut has_written) = (Listing::new(bucket), false);
    if after.is_some() {
        return delete_page(service, bucket, partition, all.page(service, partition, after).await?).await;
    }
    let first = Listing { keys_max: FLUSH_ONE_BY_ONE_KEYS_MAX, ..all }.page(service, partition, None).await?;
    if first.next_after.is_none() {
        match delete_page(service, bucket, partition, first).await {
            Err(failure) if matches!(failure.reason, Reason::OutOfMemory(_)) => {
                has_written = failure.outcome != Outcome::NotApplied
            }
            result => return result,
        }
    }
    let flushed = match service.call(REQUEST_MS, Request::Flush(partition, bucket.to_owned())).await {
        Response::Flushed(flushed) => flushed,
        other => return Err(multi_write_failure(failure_of(other), has_written)),
    };
    let rest =
        async { delete_page(service, bucket, partition, all.page(service, partition, None).await?).await };
    let mut cleared =
        rest.await.map_err(|failure| multi_write_failure(failure, has_written || flushed.is_some()))?;
    if let Some(Flushed { keys, homes }) = flushed {
        cleared.keys += keys as usize;
        let incarnation = Incarnation::default();
        cleared.receipts.push(Receipt {
            partition,
            incarnation,
            first: 0,
            last: 0,
            copies: homes,
            durable: homes,
        });
    }
    Ok(cleared)
}

/// Replaces the keys of one page with tombstones.
async fn delete_page(
    service: &Service,
    bucket: &str,
    partition: PartitionId,
    listed: Listed,
) -> Result<Cleared, Box<Failure>> {
    let deletions = listed.entries.iter().map(|(key, record)| delete(service, bucket, key, record));
    let deleted = stream::iter(deletions.collect::<Vec<_>>()).buffer_unordered(CONCURRENT_KEYS);
    match deleted.map_ok(|done| Receipt::new(partition, &done)).try_collect().await {
        Ok(receipts) => Ok(Cleared { keys: listed.entries.len(), receipts, next_after: listed.next_after }),
        Err(failure) => Err(multi_write_failure(failure, listed.entries.len() > 1)),
    }
}

/// Returns whether a bucket has a value or non-default settings.
pub(crate) async fn is_used(service: &Service, bucket: &str) -> Result<bool, Box<Failure>> {
    Ok(with_settings(service).await?.contains(bucket) || has_keys(service, bucket).await?)
}

/// Returns whether a bucket has a value.
pub(crate) async fn has_keys(service: &Service, bucket: &str) -> Result<bool, Box<Failure>> {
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
    let key = Key::new(bucket, key)
        .map_err(|bad| Failure::not_applied(Reason::Invalid(format!("a home sent an invalid key: {bad}"))))?;
    let put = Put {
        context: Some(Context::from_record(record, None)),
        // An empty list of events suppresses keyspace notifications, because Redis sends none for FLUSHDB.
        events: service.cluster.channels.notifications().flags.is_on().then(Box::default),
        ..Put::new(key, Content::Tombstone, crate::os::random::request_id())
    };
    // In a strict bucket, the deletes of all partitions queue at one leader.
    let timeout_ms = if service.is_strict(bucket) { ROUND_MS } else { REQUEST_MS };
    super::put(service, timeout_ms, put).await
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

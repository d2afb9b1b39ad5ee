//! Finds the values that a bucket would hide if it got the mode `lww`.

use super::Listing;
use crate::service::Service;
use bytes::Bytes;
use futures_util::stream::{self, StreamExt, TryStreamExt};
use gramme_core::bucket::{BucketSettings, Level, Mode};
use gramme_core::{PartitionId, Record};
use gramme_wire::Failure;

/// Reads all keys of a bucket with the mode `siblings`, until one has a value that `lww` would hide. Returns the refusal for that key.
pub(crate) async fn find_hidden(
    service: &Service,
    bucket: &str,
    settings: &BucketSettings,
) -> Result<Option<String>, Box<Failure>> {
    // Whatever the bucket's R is, this must see every write that its W has acknowledged.
    let n = service.layout().n();
    let replies = Level::Quorum.count(n).max(n + 1 - settings.w.count(n));
    let listing = Listing { r: Some(Level::Count(replies as u8)), ..Listing::new(bucket) };
    let partitions = (0..service.partitions()).map(|number| PartitionId(number as u16));
    let found = stream::iter(partitions).map(|partition| first_hidden(service, listing, partition));
    let mut found = std::pin::pin!(found.buffer_unordered(CONCURRENT_PARTITIONS));
    while let Some(first) = found.try_next().await? {
        if let Some(key) = first {
            return Ok(Some(format!(
                "mode=lww would hide values of the bucket {bucket}, such as one of the key {:?}: read that key and each of `gramme ls {bucket} --conflicts`, and write one value with the context of the read",
                String::from_utf8_lossy(&key)
            )));
        }
    }
    Ok(None)
}

async fn first_hidden(
    service: &Service,
    listing: Listing<'_>,
    partition: PartitionId,
) -> Result<Option<Bytes>, Box<Failure>> {
    let mut after = None;
    loop {
        let listed = listing.page(service, partition, after).await?;
        let found = listed.entries.into_iter().find(|(_, record)| would_hide(record, listed.now_ms));
        after = listed.next_after;
        if found.is_some() || after.is_none() {
            return Ok(found.map(|(key, _)| key));
        }
    }
}

/// A single value can be hidden too, by a concurrent delete that was written later.
fn would_hide(record: &Record, now_ms: u64) -> bool {
    record.values(now_ms).count() > usize::from(record.has_visible_value(Mode::Lww, now_ms))
}

const CONCURRENT_PARTITIONS: usize = 8;

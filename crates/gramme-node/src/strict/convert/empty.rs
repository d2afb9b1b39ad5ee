//! Checks that a bucket has no ordinary value in any region. Linked regions cannot flush the records of a bucket, so they convert only an
//! empty one.

use super::{is_adopted_by_all, read_ordinary};
use crate::shard::Layer;
use crate::strict::Strict;
use crate::strict::pages::KeyRange;
use crate::strict::remote::ask_remote;
use crate::strict::time::RoundTime;
use futures_util::future::join_all;
use futures_util::stream::{self, StreamExt};
use gramme_core::bucket::Mode;
use gramme_core::limits::{LIST_PAGE_KEYS_MAX, REGION_REQUEST_MS};
use gramme_core::strict::StrictBucket;
use gramme_core::{PartitionId, RegionId};
use gramme_wire::strict::{StrictReply, StrictRequest};
use std::time::Duration;

/// Returns `None` until every region has ended its ordinary requests for the bucket, and has replied.
pub(super) async fn is_empty_everywhere(node: &Strict, bucket: &StrictBucket) -> Option<bool> {
    let regions = all_regions(node);
    let check = async |&region: &RegionId| {
        if region == node.region_id() {
            return is_empty_here(node, bucket, &regions).await;
        }
        let home = node.remote_home(region, node.strict_placement(&bucket.name))?;
        let request = StrictRequest::CheckEmpty { regions: regions.clone() };
        match ask_remote(node, &home, bucket.group, request, Duration::from_millis(REGION_REQUEST_MS)).await?
        {
            StrictReply::Checked { is_empty } => Some(is_empty),
            _ => None,
        }
    };
    let results = join_all(regions.iter().map(check)).await;
    if results.contains(&Some(false)) { Some(false) } else { (!results.contains(&None)).then_some(true) }
}

/// Serves [`StrictRequest::CheckEmpty`].
pub(in crate::strict) async fn is_empty_here(
    node: &Strict,
    bucket: &StrictBucket,
    regions: &[RegionId],
) -> Option<bool> {
    let group = bucket.group;
    let is_adopted = node.on_shard(0, async move |node| is_adopted_by_all(&node, group)).await?;
    if !is_adopted || all_regions(node) != regions {
        return None;
    }
    Some(!has_ordinary_values(node, &bucket.name).await?)
}

/// Returns `None` unless all homes reply.
pub(crate) async fn has_ordinary_values(node: &Strict, bucket: &str) -> Option<bool> {
    let check = |partition: usize| {
        let (partition, name) = (PartitionId(partition as u16), bucket.to_owned());
        node.on_shard(node.shard_of(partition), async move |node| has_values(&node, &name, partition).await)
    };
    let mut results =
        stream::iter(0..node.layout().partitions()).map(check).buffer_unordered(CONCURRENT_PARTITIONS);
    while let Some(has_values) = results.next().await {
        if has_values?? {
            return Some(true);
        }
    }
    Some(false)
}

async fn has_values(node: &Strict, bucket: &str, partition: PartitionId) -> Option<bool> {
    // The first page is small, since it usually belongs to the next bucket.
    let (mut after, mut keys_max) = (Some(KeyRange::new(bucket).start), 1);
    while let Some(position) = after {
        let page = read_ordinary(node, bucket, partition, position, keys_max).await?;
        let now_ms = RoundTime::read(node).now_ms;
        if page.entries.iter().any(|(_, record)| record.has_visible_value(Mode::Lww, now_ms)) {
            return Some(true);
        }
        (after, keys_max) = (page.next_after, LIST_PAGE_KEYS_MAX);
    }
    Some(false)
}

fn all_regions(node: &Strict) -> Vec<RegionId> {
    let mut regions = node.current_regions();
    regions.insert(node.region_id());
    regions.into_iter().collect()
}

const CONCURRENT_PARTITIONS: usize = 16;

//! The last stage of a conversion, which removes the ordinary values that it has [copied](super::copied).
//!
//! Invariant: each removal has a bound, and a step between finding that bound and using it shows that the bucket is still strict. So no
//! bound covers a write of a later, ordinary bucket.

use super::{Conversion, Step, has_records, read_ordinary};
use crate::coordinate::{delete_below, flush_below, flush_bound};
use crate::strict::Strict;
use crate::strict::pages::KeyRange;
use gramme_core::limits::LIST_PAGE_KEYS_MAX;
use gramme_core::strict::StrictBucket;
use gramme_core::{Frontier, PartitionId};
use gramme_wire::strict::Stage;

impl Conversion<'_> {
    /// Cleans the remaining partitions. It does not wait for tombstones: they hide nothing, and a feed may keep them for days.
    pub(super) async fn clean(&self, first: PartitionId) -> Option<Stage> {
        let mut stage = Stage::Cleaning(first);
        for partition in (first.0..self.node.layout().partitions() as u16).map(PartitionId) {
            if self
                .at(partition, async move |node, bucket| has_records(&node, &bucket, partition).await)
                .await?
            {
                self.clean_partition(stage, partition).await?;
                stage = Stage::Cleaning(partition);
            }
        }
        self.take(Step { rows: self.marker_removals(), ..self.step(stage, Stage::Open) }).await
    }

    async fn clean_partition(&self, from: Stage, partition: PartitionId) -> Option<()> {
        let here = Stage::Cleaning(partition);
        let confirm = async |from| (self.take(self.step(from, here.clone())).await? == here).then_some(());
        let copied = self.copied_writes(partition).await?;
        let bound =
            self.at(partition, async move |node, _| Some(flush_bound(&node, partition).await)).await?;
        let bound = match &copied {
            Some(copied) => bound.and_then(|bound| bound.within(copied)),
            None => bound,
        };
        confirm(from).await?;
        if let Some(bound) = bound {
            self.at(partition, async move |node, bucket| {
                flush_below(&node, partition, &bucket.name, bound).await.ok()
            })
            .await?;
        }
        // A flush misses the values above a hole. After a restore that may be all of them, and the hole may stay open for long.
        let find_values = async || {
            let copied = copied.clone();
            self.at(partition, async move |node, bucket| {
                newest_values(&node, &bucket, partition, copied.as_ref()).await
            })
            .await
        };
        let remaining = find_values().await?;
        if remaining.is_none() {
            return Some(());
        }
        confirm(here.clone()).await?;
        self.at(partition, async move |node, bucket| {
            delete_below(&node, partition, &bucket.name, &remaining).await
        })
        .await?;
        find_values().await?.is_none().then_some(())
    }
}

/// Returns the least frontier that covers the bucket's ordinary values in a partition, or those `within` a frontier.
pub(super) async fn newest_values(
    node: &Strict,
    bucket: &StrictBucket,
    partition: PartitionId,
    within: Option<&Frontier>,
) -> Option<Frontier> {
    // The first page is small, since it usually belongs to the next bucket.
    let (mut after, mut keys_max, mut newest) =
        (Some(KeyRange::new(&bucket.name).start), 1, Frontier::none());
    while let Some(position) = after {
        let page = read_ordinary(node, &bucket.name, partition, position, keys_max).await?;
        let now_ms = node.reading_ms();
        let values = page.entries.iter().flat_map(|(_, record)| record.values(now_ms));
        let values = values.filter(|value| within.is_none_or(|within| within.covers(value.dot)));
        newest = newest.join(&Frontier::from_bases(values.map(|value| (value.dot.incarnation, value.dot.n))));
        (after, keys_max) = (page.next_after, LIST_PAGE_KEYS_MAX);
    }
    Some(newest)
}

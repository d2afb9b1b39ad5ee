//! Lists and removes *hidden values*: ordinary values under a strict bucket's name. Only nodes that have lost their directories, and reach
//! no peer that knows the bucket, write them (`docs/strict.md#hidden-values`).

use super::clean::newest_values;
use super::read_ordinary;
use crate::coordinate::delete_below;
use crate::request::{ListPage, Listed};
use crate::shard::Layer;
use crate::strict::pages::KeyRange;
use crate::strict::{Strict, inspect};
use gramme_core::PartitionId;
use gramme_core::bucket::Mode;
use gramme_core::strict::StrictBucket;
use gramme_wire::strict::Stage;
use gramme_wire::{Failure, Reason};

pub(crate) async fn list_hidden(node: &Strict, page: ListPage) -> Result<Listed, Failure> {
    strict_bucket(node, &page.bucket)?;
    let listed = node.on_shard(node.shard_of(page.partition), async move |node| list_page(&node, page).await);
    listed.await.flatten().ok_or_else(|| {
        Failure::not_applied(Reason::Strict(
            "hidden values are read from all homes: start the nodes that are down".to_owned(),
        ))
    })
}

async fn list_page(
    node: &Strict,
    ListPage { partition, bucket, prefix, after, keys_max, .. }: ListPage,
) -> Option<Listed> {
    let start = KeyRange::new(&bucket).start;
    let position = [&start[..], &after.unwrap_or_default()].concat().into();
    let read = read_ordinary(node, &bucket, partition, position, keys_max.max(1) as usize).await?;
    let now_ms = node.reading_ms();
    let entries = read.entries.into_iter().filter(|(key, record)| {
        key.key().starts_with(&prefix) && record.has_visible_value(Mode::Lww, now_ms)
    });
    Some(Listed {
        entries: entries.map(|(key, record)| (key.joined().slice(start.len()..), record)).collect(),
        next_after: read.next_after.map(|next| next.slice(start.len()..)),
        mode: Mode::Lww,
        now_ms,
        stored_keys: None,
    })
}

/// Returns how many keys it has deleted.
pub(crate) async fn remove_hidden(node: &Strict, name: &str) -> Result<u64, Failure> {
    if !node.current_regions().is_empty() {
        return Err(Failure::invalid(
            "hidden values cannot be deleted while other regions are linked: they take only space",
        ));
    }
    let mut keys = 0;
    for partition in (0..node.layout().partitions() as u16).map(PartitionId) {
        let bucket = strict_bucket(node, name)?;
        let removal = node.on_shard(node.shard_of(partition), async move |node| {
            remove_from(&node, &bucket, partition).await
        });
        keys += removal.await.flatten().ok_or_else(|| {
            Failure::maybe_applied(Reason::Strict(format!(
                "hidden values are deleted only while all nodes are up and the bucket {name} is open: see `gramme status`, and try again"
            )))
        })?;
    }
    Ok(keys)
}

async fn remove_from(node: &Strict, bucket: &StrictBucket, partition: PartitionId) -> Option<u64> {
    let values = newest_values(node, bucket, partition, None).await?;
    if values.is_none() {
        return Some(0);
    }
    // Otherwise they may be the values that a conversion has yet to copy, or those of a bucket that is ordinary again.
    let (state, _) = inspect(node, &bucket.name, node.env.now() + node.timeouts().request()).await.ok()?;
    (state.stage == Stage::Open).then_some(())?;
    let keys = delete_below(node, partition, &bucket.name, &values).await?;
    newest_values(node, bucket, partition, None).await?.is_none().then_some(keys)
}

fn strict_bucket(node: &Strict, name: &str) -> Result<StrictBucket, Failure> {
    let bucket = node.strict_buckets().get(name).cloned();
    bucket.ok_or_else(|| {
        Failure::invalid(format!("the bucket {name} is not strict, so it has no hidden values"))
    })
}

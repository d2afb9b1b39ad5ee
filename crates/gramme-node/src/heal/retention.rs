//! Tells the homes which buckets have a change feed, and removes the tombstones of those early if the node needs their room.

use crate::heal::Healer;
use crate::replica::{Replica, Retentions};
use crate::store::rows;
use gramme_core::PartitionId;
use gramme_storage::EngineError;

/// Called before each round of reclaiming. Returns the partitions for which the store has refused a change.
pub(super) async fn follow_feeds(node: &Healer, round: u32) -> Vec<(PartitionId, String)> {
    let (retentions, mut errors) = (retentions(node), Vec::new());
    for (partition, home) in node.homes() {
        let mut result = home.follow_feeds(&retentions, node.is_complete(&home));
        if !retentions.is_empty() && round.is_multiple_of(RELEASE_ROUNDS) && node.store.is_short_of_room() {
            result = result.and(release(node, &home, &retentions).await);
        }
        errors.extend(result.err().map(|error| (partition, error.to_string())));
    }
    errors
}

fn retentions(node: &Healer) -> Retentions {
    let buckets = node.buckets.borrow();
    let with_feed = buckets.facts().filter(|(_, fact)| fact.settings.feed_s > 0);
    Retentions::new(with_feed.map(|(bucket, fact)| (bucket.to_owned(), fact.settings.feed_s)).collect())
}

/// Removes the retained tombstones that all homes have seen. Their entries in the reclaim queue lie in the future.
async fn release(node: &Healer, home: &Replica, retentions: &Retentions) -> Result<(), EngineError> {
    let (partition, now_s) = (home.partition(), (node.env.time_ms() / 1000) as u32);
    let mut entries =
        node.store.due_entries(partition, Some(rows::due_row(partition, now_s + 1, &[])), u32::MAX);
    while let Some(page) = entries.next_page().await? {
        for entry in page.iter().filter(|entry| retentions.contains_key(entry.key.bucket())) {
            home.remove_expired(&entry.row, &entry.key, 0).await?;
        }
        node.env.yield_now().await;
    }
    Ok(())
}

const RELEASE_ROUNDS: u32 = 4;

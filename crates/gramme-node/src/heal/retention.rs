//! Tells the homes which buckets have a change feed, and removes the tombstones of those early if the node needs their room.

use crate::heal::Healer;
use crate::replica::{Replica, Retentions};
use crate::store::Pages;
use crate::store::rows::{self, KIND_DUE};
use gramme_core::limits::RECLAIM_SLICE_BYTES;
use gramme_storage::EngineError;

/// Called before each round of reclaiming. If the store refuses a change, a later round tries again.
pub(super) async fn follow_feeds(node: &Healer, round: u32) {
    let retentions = retentions(node);
    for (_, home) in node.homes() {
        _ = home.follow_feeds(&retentions, node.is_complete(&home));
        if !retentions.is_empty() && round.is_multiple_of(RELEASE_ROUNDS) && node.store.is_short_of_room() {
            _ = release(node, &home, &retentions).await;
        }
    }
}

fn retentions(node: &Healer) -> Retentions {
    let buckets = node.buckets.borrow();
    let with_feed = buckets.facts().filter(|(_, fact)| fact.settings.feed_s > 0);
    Retentions::new(with_feed.map(|(bucket, fact)| (bucket.to_owned(), fact.settings.feed_s)).collect())
}

/// Removes the retained tombstones that all homes have seen. Their entries in the reclaim queue lie in the future.
async fn release(node: &Healer, home: &Replica, retentions: &Retentions) -> Result<(), EngineError> {
    let (partition, now_s) = (home.partition(), (node.env.time_ms() / 1000) as u32);
    let mut pages = Pages::new(rows::row(partition.0, KIND_DUE, &[]), 256, RECLAIM_SLICE_BYTES as usize)
        .after(Some(rows::due_row(partition, now_s + 1, &[])));
    while let Some(page) = pages.next(|scan| node.store.scan(scan)).await? {
        for (entry, _) in &page.rows {
            if let Some((_, key)) =
                rows::parse_due_row(entry).filter(|(_, key)| retentions.contains_key(key.bucket()))
            {
                home.remove_expired(entry, &key, 0).await?;
            }
        }
        node.env.yield_now().await;
    }
    Ok(())
}

const RELEASE_ROUNDS: u32 = 4;

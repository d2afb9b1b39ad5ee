//! Adds the keys that a cache already has to the LRU indexes: after a start, and when a bucket's policy changes. Such a key counts as last
//! used when it was written.

use crate::heal::Healer;
use crate::probe::Work;
use crate::replica::Replica;
use crate::shard::Layer;
use crate::store::rows::{self, KIND_DATA};
use gramme_core::codec::decode_record;
use gramme_core::limits::RECLAIM_SLICE_BYTES;
use gramme_storage::{EngineError, Scan};

/// Starts a task that scans all buckets that need it, unless one is running.
pub(super) fn start_if_needed(node: &Healer) {
    let is_needed =
        node.homes.borrow().values().any(|home| home.with_lru(|lru| lru.is_complete()) == Some(false));
    if !is_needed || node.eviction.is_scanning.replace(true) {
        return;
    }
    node.spawn("index caches", async |node| {
        for (_, home) in node.homes() {
            while let Some((bucket, policies)) = home.with_lru(|lru| lru.next_to_scan()).flatten() {
                if scan(&node, &home, &bucket).await.is_err() {
                    // The next task tries again.
                    node.sleep_with_jitter(RETRY_MS).await;
                    break;
                }
                home.with_lru(|lru| lru.mark_scanned(&bucket, &policies));
            }
        }
        node.eviction.is_scanning.set(false);
    });
}

async fn scan(node: &Healer, home: &Replica, bucket: &str) -> Result<(), EngineError> {
    let prefix =
        rows::row(home.partition().0, KIND_DATA, &[&[bucket.len() as u8], bucket.as_bytes()].concat());
    let mut scan = Scan { prefix, after: None, rows_max: 256, bytes_max: RECLAIM_SLICE_BYTES as usize };
    // The engine must list the keys that were written before the index existed.
    node.store.wait_all().await?;
    loop {
        let page = home.scan(scan.clone()).await?;
        for (key, encoded) in &page.rows {
            // A key that is in the index has changed since the scan began.
            let is_new = home.with_lru(|lru| lru.last_used_ms(key).is_none()) == Some(true);
            if let Some(record) = is_new.then(|| decode_record(encoded).ok()).flatten() {
                home.index_record(key, &record, encoded);
            }
        }
        let Some((last, _)) = page.rows.last() else { return Ok(()) };
        match node.eviction.is_short.get() {
            true => node.env.yield_now().await,
            false => {
                node.admission()
                    .slice(Work::Rebuild, page.rows.iter().map(|(_, encoded)| encoded.len() as u64).sum())
                    .await
            }
        }
        if !page.more {
            return Ok(());
        }
        scan.after = Some(home.row(last));
    }
}

const RETRY_MS: u64 = 100;

//! Scans a partition page by page, to build its Merkle tree and count its buckets if there is no valid checkpoint. A slow periodic scan,
//! the *scrub*, also checks that all rows are readable, that their checksums match, and that the tree is correct.
//!
//! A shard scans one partition at a time, and each page is charged to the background budget. An unreadable row is counted and skipped, so
//! it blocks neither the tree nor the other rows.

use crate::env::Mono;
use crate::heal::runner;
use crate::probe::{Probe, Work};
use crate::replica::Footprint;
use crate::shard::Node;
use crate::store::rows::{self, KIND_DATA};
use bytes::Bytes;
use gramme_core::codec::decode_record;
use gramme_core::limits::{ROW_COST_BYTES, TREE_PAGE_BYTES, TREE_PAGE_ROWS};
use gramme_core::merkle::{FAN_OUT, KEYS_PER_LEAF};
use gramme_core::{Key, PartitionId, Record};
use gramme_storage::{EngineError, Scan};
use std::time::Duration;

/// Scans the partitions that need it, one at a time, forever.
pub(crate) async fn run_loop(node: Node) {
    let env = node.0.env.clone();
    while node.0.store.broken().is_none() {
        let Some((partition, work)) = next(&node) else {
            node.wait_until(env.now() + POLL_INTERVAL, &node.0.trees.added, || next(&node)).await;
            continue;
        };
        let step = async || scan(&node, partition, work).await.map_err(|error| error.to_string());
        if !runner::run(&node, "scan", partition, Duration::ZERO, step).await {
            // The partition is scanned again later, if it is still the most urgent.
            node.0.trees.with(partition, |watched| watched.scan_failed());
            env.sleep_until(env.now() + RETRY).await;
        }
    }
}

/// Chooses the partition to scan next, by priority: one without a tree, one that was marked for a scan, one whose tree has too many keys
/// per leaf, and finally one that is due for the scrub.
fn next(node: &Node) -> Option<(PartitionId, Work)> {
    let trees = &node.0.trees;
    let partitions = trees.partitions();
    let first = |wanted: &dyn Fn(PartitionId) -> bool| partitions.iter().copied().find(|&p| wanted(p));
    let unbuilt = |p| trees.tree(p, |_| ()).is_none();
    let wanted = |p| trees.with(p, |watched| watched.scan_wanted) == Some(true);
    let crowded = |p| {
        let deeper = |keys, depth| {
            trees.depth_for(keys) > depth && keys > CROWDED * (FAN_OUT as u64).pow(depth.into())
        };
        trees.tree(p, |tree| (tree.keys(), tree.depth())).is_some_and(|(keys, depth)| deeper(keys, depth))
    };
    if let Some(partition) = first(&unbuilt).or_else(|| first(&wanted)).or_else(|| first(&crowded)) {
        return Some((partition, Work::Rebuild));
    }
    let now = node.0.env.now();
    let scrub = Duration::from_millis(node.0.options.upkeep.scrub_ms);
    let count = partitions.len().max(1) as u32;
    let due = |index: usize, p| {
        // The first scrubs after startup are staggered by position in the list, so that they are not all due at once.
        let first_due = Mono::default() + scrub / count * (index as u32 + 1);
        let scanned = trees.with(p, |watched| watched.scanned_at).flatten();
        scanned.map_or(first_due, |scanned| scanned + scrub)
    };
    let schedule = partitions.iter().enumerate().map(|(index, &p)| (due(index, p), p));
    schedule.min().filter(|entry| entry.0 <= now).map(|entry| (entry.1, Work::Scrub))
}

/// Reads a partition from end to end, builds a new tree from its rows, and replaces the old tree if the two differ.
pub(crate) async fn scan(node: &Node, partition: PartitionId, work: Work) -> Result<(), EngineError> {
    let trees = &node.0.trees;
    trees.with(partition, |watched| watched.begin_scan());
    let mut after = None;
    let mut corrupt = 0;
    let mut is_intact = true;
    loop {
        trees.with(partition, |watched| watched.begin_page());
        node.0.store.wait_all().await?;
        let page = page(node, partition, after.take()).await?;
        corrupt += page.corrupt.len() as u64;
        is_intact &= page.is_intact;
        let footprint = |((key, record), encoded): (&(Key, Record), &Bytes)| {
            (key.joined(), Footprint::from_record(key, record, encoded))
        };
        let items: Vec<_> = page.rows.iter().zip(&page.encoded).map(footprint).collect();
        let last = page.next.as_ref().map(rows::rest);
        trees.with(partition, |watched| watched.add_page(&items, last));
        if page.next.is_none() {
            break;
        }
        after = page.next;
        // The page is charged to the budget afterwards, when its cost is known.
        node.admission().slice(work, page.cost).await;
    }
    if is_intact {
        node.0.store.mark_intact(partition);
    }
    let keys = trees.with(partition, |watched| watched.keys_scanned()).unwrap_or(0);
    let depth = trees.depth_for(keys);
    let now = node.0.env.now();
    let differed = trees.with(partition, |watched| {
        watched.corrupt = corrupt;
        watched.end_scan(depth, now, is_intact)
    });
    node.0.env.probe(Probe::PartitionScanned);
    if differed == Some(true) {
        // The old tree was wrong, so the results of all audits that used it are dropped.
        node.0.env.probe(Probe::TreeMismatch);
        trees.with(partition, |watched| watched.audits.clear());
        // The cache may have rows that the disk has lost. Another home's audit would read them, and find nothing to repair.
        node.0.store.forget_all_cached(&rows::row(partition.0, KIND_DATA, &[]));
    }
    Ok(())
}

/// A page of a partition's rows, as read from the engine.
pub(crate) struct ScannedPage {
    /// The records that can be read, in order of key.
    pub(crate) rows: Vec<(Key, Record)>,
    /// The same records as they are stored.
    encoded: Vec<Bytes>,
    /// Rows that cannot be read, or that hold a value which fails its checksum.
    pub(crate) corrupt: Vec<Bytes>,
    /// False if an unreadable row is missing from `rows`.
    pub(crate) is_intact: bool,
    /// The cost of reading the page, in bytes of background work.
    pub(crate) cost: u64,
    /// The row after which the next page begins; `None` if this was the last.
    pub(crate) next: Option<Bytes>,
}

/// Reads a page of a home partition. The page may or may not include writes that are not yet durable.
pub(crate) async fn page(
    node: &Node,
    partition: PartitionId,
    after: Option<Bytes>,
) -> Result<ScannedPage, EngineError> {
    page_within(node, rows::row(partition.0, KIND_DATA, &[]), after).await
}

/// Reads a page of the rows that begin with `prefix`.
pub(crate) async fn page_within(
    node: &Node,
    prefix: Bytes,
    after: Option<Bytes>,
) -> Result<ScannedPage, EngineError> {
    let scan = Scan { prefix, after, rows_max: TREE_PAGE_ROWS, bytes_max: TREE_PAGE_BYTES };
    let page = node.0.store.scan(scan).await?;
    let next = page.rows.last().filter(|_| page.more).map(|last| last.0.clone());
    let mut read = ScannedPage {
        rows: Vec::with_capacity(page.rows.len()),
        encoded: Vec::with_capacity(page.rows.len()),
        corrupt: Vec::new(),
        is_intact: !page.damaged,
        cost: 0,
        next,
    };
    for (row, value) in page.rows {
        read.cost += (row.len() + value.len()) as u64 + ROW_COST_BYTES;
        let record = Key::from_joined(rows::rest(&row)).ok().zip(decode_record(&value).ok());
        match record {
            Some((key, record)) => {
                if record.siblings().iter().any(|sibling| !sibling.verifies()) {
                    node.0.env.probe(Probe::Corrupt);
                    read.corrupt.push(row.clone());
                }
                if record.siblings().len() > 1 {
                    node.0.store.scanned(&row, &record);
                }
                read.rows.push((key, record));
                read.encoded.push(value);
            }
            None => {
                // Reads the row through the store, which then remembers it as damaged, so that it is repaired.
                let _ = node.0.store.durable(&row).await;
                read.is_intact = false;
                read.corrupt.push(row);
            }
        }
    }
    Ok(read)
}

/// How often to check whether a partition needs a scan.
const POLL_INTERVAL: Duration = Duration::from_secs(1);
/// The pause after a scan that has failed.
const RETRY: Duration = Duration::from_secs(30);
/// If a tree has more keys per leaf than this, the partition is scanned again to build a deeper tree.
const CROWDED: u64 = 4 * KEYS_PER_LEAF;

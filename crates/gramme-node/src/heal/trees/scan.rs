//! Scans a partition page by page, to build its Merkle tree and count its buckets if there is no valid checkpoint. The
//! [scrub](crate::heal::scrub) uses the same scan to check that all records are readable, and that the tree is correct.
//!
//! A shard scans one partition at a time, and each page is charged to the background budget. An unreadable row is counted and skipped, so
//! it blocks neither the tree nor the other rows.

use crate::heal::Healer;
use crate::heal::runner::{Step, Task};
use crate::probe::{Probe, Work};
use crate::replica::Footprint;
use crate::request::Findings;
use crate::store::page_cost;
use crate::store::rows::{self, KIND_DATA};
use bytes::Bytes;
use gramme_core::codec::decode_record;
use gramme_core::limits::{TREE_PAGE_BYTES, TREE_PAGE_ROWS};
use gramme_core::merkle::{FAN_OUT, KEYS_PER_LEAF};
use gramme_core::{Key, PartitionId, Record};
use gramme_storage::{EngineError, Scan};
use std::time::Duration;

/// Scans the partitions that need it, one at a time, forever.
pub(crate) async fn run_loop(node: Healer) {
    let wait =
        async || node.wait_until(node.env.now() + POLL_INTERVAL, &node.trees.added, || next(&node)).await;
    let step = async |partition: Option<PartitionId>| {
        let Some(partition) = partition else { return Step::Idle };
        let result = scan(&node, partition, Work::Rebuild).await;
        Step::Partition(partition, result.map(drop).map_err(|error| error.to_string()))
    };
    Task::new("scan").pausing(RETRY).run(&node, wait, step).await;
}

/// Chooses the partition to scan next, by priority: one without a tree, one that was marked for a scan, and one whose tree has too many
/// keys per leaf.
fn next(node: &Healer) -> Option<PartitionId> {
    let trees = &node.trees;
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
    first(&unbuilt).or_else(|| first(&wanted)).or_else(|| first(&crowded))
}

/// What a pass over records has found.
#[derive(Default)]
pub(crate) struct Scanned {
    pub(crate) findings: Findings,
    /// The keys whose elements have rows of their own, in order.
    pub(crate) large: Vec<Key>,
}

impl Scanned {
    pub(crate) fn add_page(&mut self, page: &ScannedPage) {
        self.findings.corrupt += page.corrupt.len() as u64 + page.missing;
        page.rows.iter().for_each(|(key, record)| self.add_record(key, record));
    }

    pub(crate) fn add_record(&mut self, key: &Key, record: &Record) {
        self.findings.keys += u64::from(record.siblings().iter().any(|sibling| !sibling.is_dead(0)));
        self.large.extend(record.summaries().next().map(|_| key.clone()));
    }
}

/// Reads a partition's records, builds a new tree from them, and replaces the old tree if the two differ.
pub(crate) async fn scan(node: &Healer, partition: PartitionId, work: Work) -> Result<Scanned, EngineError> {
    let _scanning = node.trees.scanning.lock().await;
    let scanned = build_tree(node, partition, work).await;
    if scanned.is_err() {
        node.trees.with(partition, |watched| watched.scan_failed());
    }
    scanned
}

async fn build_tree(node: &Healer, partition: PartitionId, work: Work) -> Result<Scanned, EngineError> {
    let trees = &node.trees;
    trees.with(partition, |watched| watched.begin_scan());
    let mut after = None;
    let mut scanned = Scanned::default();
    let mut is_intact = true;
    loop {
        trees.with(partition, |watched| watched.begin_page());
        node.store.wait_all().await?;
        let page = page(node, partition, after.take()).await?;
        scanned.add_page(&page);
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
        node.store.mark_intact(partition);
    }
    let keys = trees.with(partition, |watched| watched.keys_scanned()).unwrap_or(0);
    let depth = trees.depth_for(keys);
    let (now, is_first) = (node.env.now(), trees.tree(partition, |_| ()).is_none());
    let differed = trees.with(partition, |watched| {
        watched.corrupt = scanned.findings.corrupt;
        watched.end_scan(depth, now, is_intact)
    });
    node.env.probe(Probe::PartitionScanned);
    if differed == Some(true) {
        // The old tree was wrong, so the results of all audits that used it are dropped.
        node.env.probe(Probe::TreeMismatch);
        trees.with(partition, |watched| watched.audits.clear());
    }
    if is_first || differed == Some(true) {
        // The cache may have rows that the disk has lost. Another home's audit would read them, and find nothing to repair.
        node.store.forget_all_cached(&rows::row(partition.0, KIND_DATA, &[]));
    }
    Ok(scanned)
}

/// A page of a partition's rows, as read from the engine.
pub(crate) struct ScannedPage {
    /// The records that can be read, in order of key.
    pub(crate) rows: Vec<(Key, Record)>,
    /// The same records as they are stored.
    encoded: Vec<Bytes>,
    /// Rows that cannot be read, or that hold a value which fails its checksum.
    pub(crate) corrupt: Vec<Bytes>,
    /// How many rows the engine could not return; 1 if it does not know how many.
    missing: u64,
    /// False if an unreadable row is missing from `rows`.
    pub(crate) is_intact: bool,
    /// The cost of reading the page, in bytes of background work.
    pub(crate) cost: u64,
    /// The row after which the next page begins; `None` if this was the last.
    pub(crate) next: Option<Bytes>,
}

/// Reads a page of a home partition. The page may or may not include writes that are not yet durable.
pub(crate) async fn page(
    node: &Healer,
    partition: PartitionId,
    after: Option<Bytes>,
) -> Result<ScannedPage, EngineError> {
    page_within(node, rows::row(partition.0, KIND_DATA, &[]), after).await
}

/// Reads a page of the rows that begin with `prefix`.
pub(crate) async fn page_within(
    node: &Healer,
    prefix: Bytes,
    after: Option<Bytes>,
) -> Result<ScannedPage, EngineError> {
    let scan = Scan { prefix, after, rows_max: TREE_PAGE_ROWS, bytes_max: TREE_PAGE_BYTES };
    let page = node.store.scan(scan).await?;
    let next = page.rows.last().filter(|_| page.more).map(|last| last.0.clone());
    let mut read = ScannedPage {
        rows: Vec::with_capacity(page.rows.len()),
        encoded: Vec::with_capacity(page.rows.len()),
        corrupt: Vec::new(),
        is_intact: !page.damaged,
        missing: page.damaged_keys.len().max(page.damaged.into()) as u64,
        cost: page_cost(&page),
        next,
    };
    for (row, value) in page.rows {
        let record = Key::from_joined(rows::rest(&row)).ok().zip(decode_record(&value).ok());
        match record {
            Some((key, record)) => {
                if record.siblings().iter().any(|sibling| !sibling.verifies()) {
                    node.env.probe(Probe::Corrupt);
                    read.corrupt.push(row.clone());
                }
                if record.siblings().len() > 1 {
                    node.store.scanned(&row, &record);
                }
                read.rows.push((key, record));
                read.encoded.push(value);
            }
            None => {
                node.store.damaged(&row, "a record that cannot be decoded".to_string());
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

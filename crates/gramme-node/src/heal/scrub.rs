//! The *scrub* rereads all of a partition's data once a week, and on `gramme repair verify`: the records, the elements of large
//! collections, and the hints. So damage is found while the other replicas are intact. [`super::repair_row`] repairs it.
//!
//! Strict buckets scrub their own rows.

use crate::heal::Healer;
use crate::heal::runner::{Step, Task};
use crate::heal::trees::scan::{self, Scanned};
use crate::probe::Work;
use crate::request::Findings;
use crate::store::rows::{self, KIND_DATA, KIND_ELEMENT, KIND_HINT, KIND_HINT_ELEMENT};
use crate::store::{Pages, page_cost};
use bytes::Bytes;
use gramme_core::limits::{ELEMENT_ROW_NAME_BYTES_MAX, TREE_PAGE_BYTES, TREE_PAGE_ROWS};
use gramme_core::{Key, PartitionId};
use gramme_storage::{EngineError, Scan};
use std::collections::BTreeSet;
use std::time::Duration;

/// Scrubs one partition after another, forever. Each has its turn at a fixed time of the period, by the wall clock, so that restarts do not
/// keep the scrub from the last partitions. The times differ from node to node.
pub(crate) async fn run_loop(node: Healer) {
    let (env, options) = (&node.env, &node.options);
    let partitions = options.layout.partitions() as u64;
    let turn_ms = (options.upkeep.scrub_ms / partitions).max(1);
    let clock_ms = || env.wall_ms() + node.id().0 % (turn_ms * partitions);
    let mut last_turn = clock_ms() / turn_ms;
    let wait = async || {
        let now_ms = clock_ms();
        let current_turn = now_ms / turn_ms;
        // The clock may jump either way, and a slow scrub may fall behind.
        last_turn = last_turn.clamp(current_turn.saturating_sub(partitions), current_turn);
        if last_turn == current_turn {
            env.sleep_until(env.now() + Duration::from_millis(turn_ms - now_ms % turn_ms)).await;
            return None;
        }
        last_turn += 1;
        Some(PartitionId((last_turn % partitions) as u16)).filter(|&partition| has_data(&node, partition))
    };
    let step = async |partition: Option<PartitionId>| {
        let Some(partition) = partition else { return Step::Idle };
        let result = scrub(&node, partition, None, Work::Scrub).await;
        Step::Partition(partition, result.map(drop).map_err(|error| error.to_string()))
    };
    Task::new("scrub").retrying_for(RETRY_FOR).run(&node, wait, step).await;
}

/// Whether this shard is a home of the partition, or has hints of it.
pub(super) fn has_data(node: &Healer, partition: PartitionId) -> bool {
    node.trees.with(partition, |_| ()).is_some() || node.hints.get(partition).is_some()
}

/// Rereads a partition's rows, or only those of one bucket.
pub(super) async fn scrub(
    node: &Healer,
    partition: PartitionId,
    bucket: Option<&str>,
    work: Work,
) -> Result<Findings, EngineError> {
    let scrub = Scrub { node, partition, bucket, work };
    let mut findings = Findings::default();
    if node.trees.with(partition, |_| ()).is_some() {
        findings = scrub.elements(KIND_DATA, scrub.records().await?).await?;
    }
    if let Some(_reading) = node.hints.read(partition) {
        findings.corrupt += scrub.elements(KIND_HINT, scrub.hints().await?).await?.corrupt;
    }
    Ok(findings)
}

struct Scrub<'a> {
    node: &'a Healer,
    partition: PartitionId,
    bucket: Option<&'a str>,
    work: Work,
}

impl Scrub<'_> {
    async fn records(&self) -> Result<Scanned, EngineError> {
        if self.bucket.is_none() {
            return scan::scan(self.node, self.partition, self.work).await;
        }
        let (mut scanned, mut after) = (Scanned::default(), None);
        loop {
            let page = scan::page_within(self.node, self.prefix(KIND_DATA), after).await?;
            scanned.add_page(&page);
            if page.next.is_none() {
                return Ok(scanned);
            }
            after = page.next;
            self.node.admission().slice(self.work, page.cost).await;
        }
    }

    async fn hints(&self) -> Result<Scanned, EngineError> {
        let (store, mut scanned) = (&self.node.store, Scanned::default());
        let mut pages = Pages::new(self.prefix(KIND_HINT), TREE_PAGE_ROWS, TREE_PAGE_BYTES);
        while let Some(page) = pages.next(|scan| store.scan(scan)).await? {
            scanned.findings.corrupt += page.damaged_keys.len().max(page.damaged.into()) as u64;
            for (row, value) in &page.rows {
                match Key::from_joined(rows::rest(row)).ok().zip(rows::decode_hint(value).ok()) {
                    Some((key, (_, record, _))) => scanned.add_record(&key, &record),
                    None => {
                        store.damaged(row, "a hint that cannot be decoded".to_string());
                        scanned.findings.corrupt += 1;
                    }
                }
            }
            self.node.admission().slice(self.work, page_cost(&page)).await;
        }
        Ok(scanned)
    }

    /// Checks the element rows of the scanned records, which are of this kind. A collection counts as one corrupt row.
    async fn elements(
        &self,
        kind: u8,
        Scanned { mut findings, large }: Scanned,
    ) -> Result<Findings, EngineError> {
        let mut records: BTreeSet<Bytes> =
            large.iter().map(|key| rows::key_row(self.partition, kind, key)).collect();
        // Elements whose record has vanished would damage the key's next collection.
        if self.bucket.is_none() {
            records.extend(self.records_with_elements(kind).await?);
        }
        for row in records {
            match self.node.store.check_elements(&row, self.work).await {
                Ok(is_intact) => findings.corrupt += u64::from(!is_intact),
                // The record itself is damaged, which its scan has counted.
                Err(EngineError::Corrupt(_)) => {}
                Err(cause) => return Err(cause),
            }
        }
        Ok(findings)
    }

    /// Returns the rows of all records of this kind that have elements on disk. Reads only the first elements of each.
    async fn records_with_elements(&self, kind: u8) -> Result<BTreeSet<Bytes>, EngineError> {
        let prefix = self.prefix(if kind == KIND_HINT { KIND_HINT_ELEMENT } else { KIND_ELEMENT });
        let mut scan = Scan { prefix, after: None, rows_max: FIRST_ELEMENTS, bytes_max: FIRST_ELEMENT_BYTES };
        let mut records = BTreeSet::new();
        loop {
            let page = self.node.env.engine().scan(scan.clone()).await?;
            let elements = page.rows.iter().map(|(row, _)| row).chain(&page.damaged_keys);
            records.extend(elements.filter_map(|element| rows::record_row(element)));
            let Some((last, _)) = page.rows.last().filter(|_| page.more) else { return Ok(records) };
            let end_of_collection =
                |record: Bytes| [&rows::element_row(&record, &[])[..], &LAST_NAME].concat().into();
            scan.after = rows::record_row(last).map(end_of_collection).max(Some(last.clone()));
            self.node.admission().slice(self.work, page_cost(&page)).await;
        }
    }

    fn prefix(&self, kind: u8) -> Bytes {
        let bucket = self.bucket.map(|bucket| [&[bucket.len() as u8], bucket.as_bytes()].concat());
        rows::row(self.partition.0, kind, &bucket.unwrap_or_default())
    }
}

/// For how long a partition is tried again after read errors. Then it waits for its next turn.
const RETRY_FOR: Duration = Duration::from_secs(300);
/// The size of a page that only has to show the next collection.
const FIRST_ELEMENTS: usize = 16;
const FIRST_ELEMENT_BYTES: usize = 4 << 10;
/// Sorts after the name of any element in a row key.
const LAST_NAME: [u8; 2 * ELEMENT_ROW_NAME_BYTES_MAX] = [u8::MAX; 2 * ELEMENT_ROW_NAME_BYTES_MAX];

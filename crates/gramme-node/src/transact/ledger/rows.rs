//! A home's ledgers on disk. A large entry has a row of its own, so that it is written once. Byte tables: `docs/format/rows.md`.

use crate::probe::Probe;
use crate::shard::load::load_entries;
use crate::store::rows::{KIND_LARGE_ENTRY, KIND_LEDGER, node_row};
use crate::store::{BatchId, Pages};
use crate::transact::Transactor;
use bytes::Bytes;
use gramme_core::PartitionId;
use gramme_core::codec::BadBytes;
use gramme_core::locks::Owner;
use gramme_storage::EngineError;
use gramme_wire::strict::RowValue;
use gramme_wire::transact::{Entry, Ledger, LedgerRow};
use std::collections::BTreeMap;
use std::sync::Arc;

/// Replaces a partition's ledger, in one batch.
pub(super) fn store(node: &Transactor, old: &Ledger, row: &LedgerRow) -> Result<BatchId, EngineError> {
    let (partition, new) = (row.partition, &row.ledger);
    let added = only_in(new, old).map(|entry| (entry_row(partition, entry), Some(entry.encode())));
    let removed = only_in(old, new).map(|entry| (entry_row(partition, entry), None));
    let value = LedgerRow { ledger: new.with_references(|_| true), ..*row }.encode();
    let own = (node_row(KIND_LEDGER, &partition.0.to_be_bytes()), Some(value));
    node.store.change_raw(added.chain(removed).chain([own]))
}

/// Returns the large entries of one ledger that another lacks.
fn only_in<'l>(one: &'l Ledger, other: &Ledger) -> impl Iterator<Item = &'l Arc<Entry>> {
    let is_shared = |owner: Owner| other.large_entries().any(|entry| entry.transaction.owner == owner);
    one.large_entries().filter(move |entry| !is_shared(entry.transaction.owner))
}

/// Reads the rows of this shard's partitions. A ledger with a damaged entry counts as lost, but its promise stands.
pub(super) async fn load(node: &Transactor) -> Result<Vec<LedgerRow>, EngineError> {
    let decode =
        |bytes: &[u8]| LedgerRow::decode(&Bytes::copy_from_slice(bytes)).map_err(|_| BadBytes::Malformed);
    let mut rows = load_entries(&node.env, KIND_LEDGER, decode).await?;
    rows.retain(|row| is_own(node, row.partition));
    let mut unused = load_large_entries(node).await?;
    for LedgerRow { partition, ledger, .. } in &mut rows {
        let complete = |entry: &Arc<Entry>| match entry.is_reference() {
            true => Entry::decode(unused.get(&entry_row(*partition, entry))?).ok().map(Arc::new),
            false => Some(entry.clone()),
        };
        match ledger.entries.iter().map(complete).collect() {
            Some(entries) => ledger.entries = entries,
            None => {
                node.env.probe(Probe::Corrupt);
                *ledger = Ledger::default();
            }
        }
        ledger.large_entries().for_each(|entry| _ = unused.remove(&entry_row(*partition, entry)));
    }
    if !unused.is_empty() {
        node.store.change_raw(unused.into_keys().map(|row| (row, None)))?;
    }
    Ok(rows)
}

async fn load_large_entries(node: &Transactor) -> Result<BTreeMap<Bytes, Bytes>, EngineError> {
    let prefix = node_row(KIND_LARGE_ENTRY, &[]);
    let is_wanted = |(row, _): &(Bytes, Bytes)| {
        row[prefix.len()..]
            .first_chunk()
            .is_some_and(|&head| is_own(node, PartitionId(u16::from_be_bytes(head))))
    };
    let (mut found, mut pages) = (BTreeMap::new(), Pages::new(prefix.clone(), 256, 1 << 20));
    while let Some(page) = pages.next(|scan| node.env.engine().scan(scan)).await? {
        found.extend(page.rows.into_iter().filter(is_wanted));
    }
    Ok(found)
}

fn is_own(node: &Transactor, partition: PartitionId) -> bool {
    usize::from(partition.0) < node.live().partitions() && node.shard_of(partition) == node.options.shard
}

fn entry_row(partition: PartitionId, entry: &Entry) -> Bytes {
    let Owner { executor, round, attempt, .. } = entry.transaction.owner;
    let (node, shard) = (executor.node.0.to_be_bytes(), [executor.shard]);
    let parts = [&partition.0.to_be_bytes()[..], &node, &shard, &round.to_be_bytes(), &attempt.to_be_bytes()];
    node_row(KIND_LARGE_ENTRY, &parts.concat())
}

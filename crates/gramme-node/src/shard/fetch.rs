//! Fetches the elements of a large collection whose record arrived from another node with only summaries
//! (`docs/protocol/data-types.md#large-collections`).
//!
//! A *state* is one version of a collection's elements, identified by its checksum. Nearly always this node has the state on which the
//! record is based, and the delta came with the record. Otherwise it asks the sender for the elements that differ from a local state. A
//! shard runs one fetch at a time per key and peer. The writes that queue up meanwhile build on each other, so one fetch serves them all.

use crate::memory::Pressure;
use crate::probe::Probe;
use crate::replica;
use crate::shard::Shard;
use crate::shard::state::Source;
use crate::store::rows::{self, KIND_DATA, KIND_HINT};
use crate::store::{LimitCheck, StoredRecord, disk};
use bytes::Bytes;
use gramme_core::collection::Elements;
use gramme_core::collection::fetch::{self, Fetch, Wanted};
use gramme_core::limits::{BULK_FROM, FETCH_PAGE_MS};
use gramme_core::{Dot, Key, NodeId, PartitionId, Record};
use gramme_wire::{PeerReply, PeerRequest, Reason, RegionRequest};
use std::sync::Arc;
use std::time::Duration;

/// Decodes a record that was sent for a merge, and fetches the elements of the siblings that are new here.
pub(crate) async fn receive(
    standing: LimitCheck,
    node: &Shard,
    from: impl Into<Source>,
    partition: PartitionId,
    key: &Key,
    encoded: &Bytes,
    changes: &[u8],
) -> Result<StoredRecord, Reason> {
    // Records pile up here if the sender does not wait for this node.
    node.store.check_memory(encoded.len()).map_err(disk)?;
    let incoming = replica::receive(&node.env, encoded)?;
    if incoming.record().summaries().next().is_none() {
        return Ok(incoming);
    }
    let row =
        rows::key_row(partition, if node.home(partition).is_some() { KIND_DATA } else { KIND_HINT }, key);
    let local = node.store.latest(&row).await.map_err(disk)?;
    let is_new = |dot| !node.store.cached(&row).unwrap_or_else(|| local.clone()).record().clock.covers(dot);
    if standing == LimitCheck::Requested && incoming.record().summaries().any(|(dot, _)| is_new(dot)) {
        // Elements that the merge would refuse are not fetched.
        node.store.check_merge(local.record(), incoming.record(), Pressure::Critical).map_err(disk)?;
    }
    let mut record = incoming.record().clone();
    complete(node, from, partition, key, &mut record, changes, is_new).await?;
    Ok(StoredRecord::new(&record))
}

/// Replaces the summaries in a record from the node `from` with their elements. Fetches a sibling's elements only if `is_wanted` still
/// holds for its dot when the fetch would start.
pub(crate) async fn complete(
    node: &Shard,
    from: impl Into<Source>,
    partition: PartitionId,
    key: &Key,
    record: &mut Record,
    changes: &[u8],
    is_wanted: impl Fn(Dot) -> bool,
) -> Result<(), Reason> {
    let (store, row) = (&node.store, rows::key_row(partition, KIND_DATA, key));
    let lacking = |record: &mut Record| {
        store.complete(&row, record, changes);
        record.summaries().find(|(dot, _)| is_wanted(*dot)).map(|(_, summary)| summary.clone())
    };
    if lacking(record).is_none() {
        return Ok(());
    }
    let from = from.into();
    let queue = node.tasks.fetches.queue(&row, from.clone());
    let failures = queue.failures.get();
    let _guard = queue.mutex.lock().await;
    while let Some(summary) = lacking(record) {
        // If a fetch failed while this task waited, the state that it needs is probably outdated too. A new request is more likely to
        // succeed.
        if queue.failures.get() != failures {
            return Err(Reason::Unavailable);
        }
        let resolved = match local_state(node, partition, key, summary.checksum()).await {
            None if from != Source::Member(node.id()) => {
                // A fetch that builds on a state in memory shares most elements with it.
                if store.base(&row).is_none_or(|base| base.bytes() < summary.bytes() / 2) {
                    store.check_load([&*summary].into_iter()).map_err(disk)?;
                }
                fetch(node, &from, partition, key, &summary).await
            }
            local => local,
        };
        let Some(elements) = resolved.filter(|elements| *elements == summary) else {
            queue.failures.set(failures + 1);
            return Err(Reason::Unavailable);
        };
        store.keep_state(&row, &elements);
        store.borrow(&row, &elements);
        record.complete(|_| Some(elements.clone()));
    }
    Ok(())
}

/// Replaces all summaries in the join of some replies, by asking their senders one after another.
pub(crate) async fn complete_joined<'a>(
    node: &Shard,
    partition: PartitionId,
    key: &Key,
    joined: &mut Record,
    replies: impl Iterator<Item = (NodeId, &'a Record)>,
) -> Result<(), Reason> {
    for (from, reply) in replies {
        // If this fails, another node may have the same elements.
        _ = complete(node, from, partition, key, joined, &[], |dot| reply.sibling(dot).is_some()).await;
    }
    if joined.summaries().next().is_none() { Ok(()) } else { Err(Reason::Unavailable) }
}

async fn fetch(
    node: &Shard,
    from: &Source,
    partition: PartitionId,
    key: &Key,
    summary: &Elements,
) -> Option<Arc<Elements>> {
    let base = node.store.base(&rows::key_row(partition, KIND_DATA, key));
    let is_bulk = summary.len().max(base.as_ref().map_or(0, |base| base.len())) >= BULK_FROM;
    let pages = async {
        let mut fetch = Fetch::begin(summary, base.as_deref());
        while let wanted = fetch.wanted()
            && !wanted.is_empty()
        {
            let (key, state) = (key.clone(), summary.checksum());
            let page = match from {
                Source::Member(member) => {
                    let request = PeerRequest::Fetch { key, state, wanted };
                    node.routes.ask(*member, partition, request, Duration::from_millis(FETCH_PAGE_MS)).await
                }
                Source::Region(remote) => {
                    Box::pin(node.ask_region(remote, partition, RegionRequest::Fetch { key, state, wanted }))
                        .await
                        .ok()
                }
            };
            let PeerReply::Fetch { page } = page? else { return None };
            let apply = move || fetch.apply_reply(&page).ok().map(|()| fetch);
            fetch = if is_bulk { node.env.offload(apply).await? } else { apply()? };
        }
        fetch.end().ok()
    };
    let fetched = pages.await;
    node.env.probe(Probe::FetchEnded { whole: fetched.is_some() });
    fetched.map(Arc::new)
}

/// Serves one page of another node's fetch.
pub(crate) async fn serve_fetch(
    node: &Shard,
    partition: PartitionId,
    key: &Key,
    state: u64,
    wanted: &[Wanted],
) -> Result<PeerReply, Reason> {
    let Some(elements) = local_state(node, partition, key, state).await else {
        return Ok(PeerReply::Unknown);
    };
    node.store.keep_state(&rows::key_row(partition, KIND_DATA, key), &elements);
    let page = fetch::reply(&elements, wanted);
    page.map(|page| PeerReply::Fetch { page })
        .map_err(|_| Reason::Invalid("the collection has no such range".to_string()))
}

/// Returns the collection state with this checksum, from memory, disk or a snapshot. As a side effect, the state on disk is cached even if it does not
/// match, so that a fetch can build on it.
async fn local_state(
    node: &Shard,
    partition: PartitionId,
    key: &Key,
    checksum: u64,
) -> Option<Arc<Elements>> {
    if let Some(known) = node.store.state(&rows::key_row(partition, KIND_DATA, key), checksum) {
        return Some(known);
    }
    let hints = node.hints.get(partition).map(|hints| hints.replica().clone());
    for replica in [node.home(partition).or_else(|| node.former_home(partition)), hints].into_iter().flatten()
    {
        // Skip an unreadable row. The store has already reported it.
        let Ok(stored) = node.store.latest(&replica.row(key)).await else { continue };
        if let Some(elements) = stored.record().large_collections().find(|state| state.checksum() == checksum)
        {
            return Some(elements.clone());
        }
    }
    Box::pin(node.store.state_in_views(&rows::key_row(partition, KIND_DATA, key), checksum)).await
}

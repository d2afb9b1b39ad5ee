//! Reads, lists and merges the records that this node itself holds, for its peers and for its own coordinators alike.

use crate::env::Mono;
use crate::peers::{merge_reply, refused};
use crate::probe::Probe;
use crate::replica::{Merged, Replica, Sent};
use crate::shard::{Shard, fetch, now_or_later, within};
use crate::store::large::has_summary;
use crate::store::rows::{self, KIND_DATA, KIND_HINT};
use crate::store::{BatchId, Detail, Holding, LimitCheck, StoredRecord, disk};
use bytes::Bytes;
use gramme_core::codec::{Mark, Writer, decode_record, encode_record, mark_of};
use gramme_core::collection::Changes;
use gramme_core::limits::{
    FETCH_PAGE_BYTES_MAX, HANDOFF_MS, LIST_PAGE_BYTES_MAX, LIST_PAGE_KEYS_MAX, READ_ATTEMPTS_MAX,
    READ_CHANGES_MAX,
};
use gramme_core::{Frontier, Key, NodeId, PartitionId};
use gramme_storage::Scan;
use gramme_wire::{Entry, PeerReply, PeerRequest, Reason};
use std::rc::Rc;
use std::time::Duration;

/// Reads this node's record of a key: home data, or a hint if it is a fallback. For a large collection, `base` is the checksum of the state
/// that the reader already has, so that the reply can be a delta.
pub(crate) async fn read(
    node: &Shard,
    partition: PartitionId,
    key: &Key,
    base: Option<u64>,
    holding: Holding,
) -> Result<PeerReply, Reason> {
    let (encoded, frontier, complete) = match node.home(partition) {
        Some(replica) => {
            let read_once = async || match node.store.cached_bytes_for_read(partition, key) {
                Some((encoded, 0)) if encoded.is_empty() => Ok(encoded),
                _ => node
                    .store
                    .durable_bytes(&replica.row(key), holding)
                    .await
                    .map_err(|cause| replica.refusal(cause)),
            };
            let current = || node.vouched_frontier_in(&replica, key.bucket());
            let (encoded, frontier) = at_one_frontier(current, read_once).await?;
            (encoded, frontier, node.is_complete(&replica))
        }
        None => (read_for_homes(node, partition, key).await?, Frontier::none(), false),
    };
    if let Some(changes) =
        base.filter(|_| complete).and_then(|base| changed_since(node, partition, key, &encoded, base))
    {
        return Ok(PeerReply::Changed { record: encoded, changes, frontier });
    }
    let record = (!encoded.is_empty()).then_some(encoded);
    Ok(PeerReply::Read { complete, record, frontier })
}

/// Ends a read at its deadline if others are waiting, since the disk skips a read that is dropped. Without a backlog it goes on, because
/// a large collection may take longer than any one request.
pub(crate) async fn unless_late(
    node: &Shard,
    deadline: Mono,
    reading: impl Future<Output = Result<PeerReply, Reason>>,
) -> Result<PeerReply, Reason> {
    match node.store.has_read_backlog() {
        true => within(node, deadline, reading).await.unwrap_or(Err(Reason::TooLate)),
        false => reading.await,
    }
}

/// Reads what a node that is no home keeps of a key: a hint, the data that it still has as a former home, or both.
async fn read_for_homes(node: &Shard, partition: PartitionId, key: &Key) -> Result<Bytes, Reason> {
    let hints = node.hints.get(partition).map(|hints| hints.replica().clone());
    let mut found: Option<Rc<StoredRecord>> = None;
    for replica in hints.into_iter().chain(node.former_home(partition)) {
        let stored = replica.read(key).await.map_err(disk)?;
        found = Some(match found {
            Some(hint) if stored.encoded.is_empty() => hint,
            Some(hint) if !hint.encoded.is_empty() => {
                Rc::new(StoredRecord::new(&hint.record().join(stored.record())))
            }
            _ => stored,
        });
    }
    Ok(found.map(|stored| stored.encoded.clone()).unwrap_or_default())
}

/// Reads what this home holds of a key. Also returns the frontier that was in force during the read.
pub(crate) async fn read_home(
    node: &Shard,
    replica: &Replica,
    key: &Key,
) -> Result<(Rc<StoredRecord>, Frontier), Reason> {
    let read_once = async || replica.read(key).await.map_err(|cause| replica.refusal(cause));
    at_one_frontier(|| node.vouched_frontier_in(replica, key.bucket()), read_once).await
}

/// Runs a read, and returns the frontier that was in effect throughout it, retrying if that changes. A later frontier would claim writes
/// that the read has not seen. An earlier one would not cover dots pruned from the clock in the meantime, and overwritten values would come
/// back.
async fn at_one_frontier<T, F: PartialEq>(
    current: impl Fn() -> F,
    read_once: impl AsyncFn() -> Result<T, Reason>,
) -> Result<(T, F), Reason> {
    let mut before = current();
    for _ in 0..READ_ATTEMPTS_MAX {
        let result = read_once().await?;
        let after = current();
        if after == before {
            return Ok((result, before));
        }
        before = after;
    }
    Err(Reason::Overloaded)
}

/// Reads a key from this node's own disk for its own coordinator, without holding up the event loop.
pub(crate) fn read_here(
    node: &Shard,
    partition: PartitionId,
    key: &Key,
    deadline: Mono,
    respond: impl FnOnce(PeerReply) + 'static,
) {
    let key = key.clone();
    now_or_later(node, "read here", async move |node| {
        let reading = read(&node, partition, &key, None, Holding::Begins);
        respond(unless_late(&node, deadline, reading).await.unwrap_or_else(refused))
    });
}

/// Joins a record with the local one. Replies once that is durable, or immediately if the write is buffered. `request` is a
/// [`PeerRequest::Merge`] from the node `from`.
pub(crate) fn merge_here(
    node: &Shard,
    from: NodeId,
    partition: PartitionId,
    request: PeerRequest,
    respond: impl FnOnce(PeerReply) + 'static,
) {
    now_or_later(node, "merge", async move |node| merge(&node, from, partition, request, respond).await);
}

async fn merge(
    node: &Shard,
    from: NodeId,
    partition: PartitionId,
    request: PeerRequest,
    respond: impl FnOnce(PeerReply) + 'static,
) {
    let (request, standing) = match request {
        PeerRequest::MergeCommitted { key, record, hint_for, sender_frontier, layout_version, changes } => {
            let sent = Sent { record, after: None, changes };
            (sent.into_merge(key, hint_for, sender_frontier, false, layout_version), LimitCheck::Committed)
        }
        request => (request, LimitCheck::Requested),
    };
    let PeerRequest::Merge {
        key, record, hint_for, sender_frontier, buffered, layout_version, changes, ..
    } = request
    else {
        return respond(refused(Reason::Invalid("a merge was expected".to_string())));
    };
    if node.home(partition).is_none() && hint_for.is_none() {
        return respond(refused(Reason::WrongNode));
    }
    let incoming = match fetch::receive(standing, node, from, partition, &key, &record, &changes).await {
        Ok(incoming) => incoming,
        Err(reason) => return respond(refused(reason)),
    };
    let merged = match (node.home(partition), hint_for) {
        // A home stores the record as its own data, even if the sender meant it as a hint for another home.
        (Some(replica), _) => {
            // Layouts may have changed while the merge waited for the row's lock.
            let is_stale = || layout_version > 0 && layout_version < node.live().layout_version();
            let precheck = || if is_stale() { Err(Reason::StaleLayout) } else { Ok(()) };
            replica.merge(standing, &key, incoming, &sender_frontier, &[], precheck).await
        }
        (None, Some(home)) => {
            let kept = keep_hint(node, partition, &key, incoming, home, standing).await;
            if kept.is_ok() && from != node.id() && !has_summary(&record) {
                forward_hint(node, partition, home, &key, record);
            }
            kept
        }
        (None, None) => Err(Reason::WrongNode),
    };
    match merged {
        // A hint is always durable before this node acknowledges it, because its home is not there to notice a loss.
        Ok(Merged { batch }) => {
            let buffered = buffered && hint_for.is_none();
            acknowledge_merge(node, partition, &key, batch, buffered, respond);
        }
        Err(reason) => respond(refused(reason)),
    }
}

/// Acknowledges a merge once its batch is durable, or immediately if the write is buffered.
pub(crate) fn acknowledge_merge(
    node: &Shard,
    partition: PartitionId,
    key: &Key,
    batch: BatchId,
    buffered: bool,
    respond: impl FnOnce(PeerReply) + 'static,
) {
    if buffered {
        buffer(node, partition, key, batch);
        return respond(PeerReply::Merge);
    }
    node.store.when_durable(batch, move |result| respond(merge_reply(result)));
}

/// Checks whether this node has a complete replica whose record matches the reader's mark. If so, returns the batch that must be durable
/// before it replies.
pub(crate) fn holds(node: &Shard, partition: PartitionId, key: &Key, have: Mark) -> Option<BatchId> {
    node.home(partition).filter(|home| node.is_complete(home))?;
    let (own, batch) = node.store.cached_bytes_for_read(partition, key)?;
    (mark_of(&own) == Some(have)).then_some(batch)
}

/// Returns the delta from a reader's state to the record's large collections, if this node knows that state and the delta is small.
fn changed_since(
    node: &Shard,
    partition: PartitionId,
    key: &Key,
    encoded: &Bytes,
    base: u64,
) -> Option<Bytes> {
    let row = rows::key_row(partition, KIND_DATA, key);
    let (before, mut changes) = (node.store.state(&row, base)?, Writer::new());
    for (_, summary) in decode_record(encoded).ok()?.summaries().filter(|(_, state)| state.checksum() != base)
    {
        Changes::write(
            &mut changes,
            &before,
            &*node.store.state(&row, summary.checksum())?,
            READ_CHANGES_MAX,
        );
    }
    (!changes.is_empty()).then(|| changes.into_bytes())
}

/// The fast path of replication: overwrites this home's record, if the new one was built on it. Returns `None` if the two must be joined
/// instead.
pub(crate) fn take_over(
    node: &Shard,
    partition: PartitionId,
    key: &Key,
    record: &Bytes,
    after: Option<Mark>,
) -> Option<BatchId> {
    node.home(partition)?.take_over(key, record, after)
}

/// Makes a buffered write visible to readers, and measures for how long a crash could still lose it.
pub(crate) fn buffer(node: &Shard, partition: PartitionId, key: &Key, batch: BatchId) {
    let (env, began) = (node.env.clone(), node.env.now());
    node.store.make_visible(&rows::key_row(partition, KIND_DATA, key), batch);
    node.store.once_settled(batch, move |result| {
        if result.is_ok() {
            env.probe(Probe::Buffered { window: env.now().since(began) });
        }
    });
}

async fn keep_hint(
    node: &Shard,
    partition: PartitionId,
    key: &Key,
    incoming: StoredRecord,
    home: NodeId,
    standing: LimitCheck,
) -> Result<Merged, Reason> {
    let live = node.live();
    // A removed node may have reported that it is empty, and then no member talks to it any more.
    let has_left = live.newest().removed().contains(&node.id())
        && !live.members().contains(&node.id())
        && node.former_homes.borrow().is_empty();
    if partition.0 as usize >= live.partitions() || !live.is_home(partition, home) || has_left {
        return Err(Reason::WrongNode);
    }
    let cached = node.store.cached(&rows::key_row(partition, KIND_HINT, key));
    let elements = incoming.element_bytes().saturating_sub(cached.map_or(0, |cached| cached.element_bytes()));
    let bytes = key.as_bytes().len() + incoming.encoded.len() + elements;
    // No node checks the limit on hints before the commit, so it holds here.
    let guard = node.hints.reserve(partition, bytes, LimitCheck::Requested).await?;
    let merged =
        guard.replica().merge(standing, key, incoming, &Frontier::none(), &[home], || Ok(())).await?;
    guard.wanted_by([home]);
    node.env.probe(Probe::HintStored);
    Ok(merged)
}

/// Sends a hint on to its home at once, if only the coordinator has lost touch with that. Readers who reach the home ask no fallback, and
/// would miss the write until the next handoff.
fn forward_hint(node: &Shard, partition: PartitionId, home: NodeId, key: &Key, record: Bytes) {
    if node.reaches(home) && !node.is_silent(home) && !node.is_overloaded() {
        let request = Sent::without_delta(record).into_merge(key.clone(), None, Frontier::none(), false, 0);
        node.routes.send(home, partition, request, node.env.now() + Duration::from_millis(HANDOFF_MS));
    }
}

/// Reads a page of a local replica's rows. `request` is a [`PeerRequest::List`], or a [`PeerRequest::Copy`], which covers all buckets.
pub(crate) async fn rows_here(
    node: &Shard,
    partition: PartitionId,
    request: &PeerRequest,
) -> Result<PeerReply, Reason> {
    let row = |rest: &[u8]| rows::row(partition.0, rows::KIND_DATA, rest);
    let (prefix, after, keys_max, values) = match request {
        PeerRequest::List { bucket, prefix, after, keys_max, values } => {
            gramme_core::id::check_bucket(bucket).map_err(|error| Reason::Invalid(error.to_string()))?;
            let row = |key: &[u8]| row(&[&[bucket.len() as u8], bucket.as_bytes(), key].concat());
            (row(prefix), after.as_deref().map(row), *keys_max, *values)
        }
        PeerRequest::Copy { after, keys_max } => {
            (row(&[]), after.as_deref().map(row), *keys_max, *keys_max > 0)
        }
        _ => return Err(Reason::Invalid("a list was expected".to_string())),
    };
    let replica = node.home(partition).ok_or(Reason::WrongNode)?;
    // The digest is taken before the page is read, so that it covers no write that the page may lack.
    let seen = matches!(request, PeerRequest::Copy { .. }).then(|| replica.seen_digest());
    let rows_max = (keys_max as usize).clamp(1, LIST_PAGE_KEYS_MAX);
    let scan = Scan { prefix, after, rows_max, bytes_max: LIST_PAGE_BYTES_MAX };
    let read_once = async || {
        replica
            .scan_for(Detail::values_if(values), scan.clone())
            .await
            .map_err(|cause| replica.refusal(cause))
    };
    let current = || match request {
        PeerRequest::List { bucket, .. } => (node.vouched_frontier_in(&replica, bucket), Default::default()),
        _ => (node.vouched_frontier(&replica), replica.cache_frontiers().clone()),
    };
    let (page, (frontier, caches)) = at_one_frontier(current, read_once).await?;
    if !page.is_intact && replica.alone.get() {
        return Err(Reason::Damaged);
    }
    let (complete, mut more) = (page.is_intact && node.is_complete(&replica), page.more);
    let (mut entries, mut element_bytes) = (Vec::with_capacity(page.rows.len()), 0);
    for (key, record) in page.rows {
        if element_bytes >= LIST_PAGE_BYTES_MAX {
            more = true;
            break;
        }
        let record = match values {
            false => without_values(node, record),
            true if has_summary(&record) => {
                let stored = replica.read(&key).await.map_err(|cause| replica.refusal(cause))?;
                element_bytes += stored.element_bytes();
                stored.encode_with_elements(FETCH_PAGE_BYTES_MAX)
            }
            true => record,
        };
        if !record.is_empty() {
            let key = if seen.is_some() { key.joined() } else { Bytes::copy_from_slice(key.key()) };
            entries.push(Entry { key, record });
        }
    }
    Ok(match seen {
        Some(seen) => PeerReply::Copy { complete, entries, more, frontier, seen, caches },
        None => PeerReply::List {
            complete,
            entries,
            more,
            frontier,
            stored_keys: stored_keys(node, partition, request),
        },
    })
}

/// Returns how many keys of a listing's bucket this home has in a partition, if it has counted them.
fn stored_keys(node: &Shard, partition: PartitionId, request: &PeerRequest) -> Option<u64> {
    let PeerRequest::List { bucket, .. } = request else { return None };
    let size = node.trees.with(partition, |state| {
        let sizes = state.sizes().filter(|sizes| !sizes.has_overflowed())?;
        Some(sizes.iter().find(|(name, _)| name == bucket).map(|(_, size)| size).unwrap_or_default())
    })??;
    Some(size.visible_keys(node.settings(bucket).mode))
}

/// Strips an encoded record down to what a key listing needs.
fn without_values(node: &Shard, encoded: Bytes) -> Bytes {
    let Ok(mut record) = decode_record(&encoded) else { return encoded };
    // Only merging a collection's siblings shows whether it is empty. Large ones are skipped, since a home soon merges those.
    if record.siblings().len() > 1 && record.summaries().next().is_none() {
        record.resolve_collection(node.reading_ms());
    }
    encode_record(&record.without_values())
}

/// Reads a page from this node's own disk for its own coordinator.
pub(crate) fn page_here(
    node: &Shard,
    partition: PartitionId,
    request: &PeerRequest,
    respond: impl FnOnce(PeerReply) + 'static,
) {
    let request = request.clone();
    now_or_later(node, "list here", async move |node| {
        respond(rows_here(&node, partition, &request).await.unwrap_or_else(refused))
    });
}

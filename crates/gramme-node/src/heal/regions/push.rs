//! Pushes the writes that this shard has coordinated to the linked regions. The store logs the dots of recent writes anyway, so a write
//! does nothing for its push: a few milliseconds later this task reads the log, and sends the current records of the new writes' keys.
//!
//! A push is only a shortcut. If it fails, or the link has no room for it, it is dropped, and the other region pulls what it lacks.
//!
//! A large collection crosses as a delta. If the receiver lacks the state on which that builds, it fetches the elements.
//!
//! Invariant: a record leaves only once it is durable here.

use super::{overwritten, reply};
use crate::coordinate;
use crate::env::Mono;
use crate::heal::Healer;
use crate::probe::Probe;
use crate::replica::Sent;
use crate::request::Restore;
use crate::shard::state::{Remote, Source};
use crate::shard::{Layer, fetch};
use crate::store::LimitCheck::Requested;
use crate::store::{StoredRecord, rows};
use bytes::Bytes;
use futures_util::future::join_all;
use gramme_core::limits::{
    PUSH_BYTES_MAX, PUSH_MS, PUSH_WAIT_MS, PUSHED_RECORD_COST_BYTES, PUSHES_UNCONFIRMED_BYTES_MAX,
    REGION_REQUEST_MS, transfer_ms,
};
use gramme_core::{Dot, Frontier, Key, PartitionId, RegionId};
use gramme_wire::{Deltas, Overwritten, PeerReply, Pulled, Reason, RegionReply, RegionRequest};
use std::collections::BTreeMap;
use std::future::poll_fn;
use std::ops::RangeInclusive;
use std::time::Duration;

/// The record of a key, and the latest write to it that this shard has coordinated.
#[derive(Clone)]
struct Write {
    partition: PartitionId,
    dot: Dot,
    record: Pulled,
    /// The delta of a large collection.
    changes: Bytes,
    overwritten: Option<Overwritten>,
}

/// Rows that this shard's homes have written, each with the dots of those writes, in order.
type WrittenRows = BTreeMap<Bytes, (PartitionId, Vec<Dot>)>;

/// Pushes new writes, forever.
pub(crate) async fn run_loop(node: Healer) {
    let mut position = node.store.recent().end();
    loop {
        poll_fn(|cx| node.store.recent().poll_entry(position, cx)).await;
        let began = node.env.now();
        node.env.sleep_until(began + Duration::from_millis(PUSH_MS)).await;
        let rows = own_writes(&node, &mut position);
        if !rows.is_empty() && !node.awaited_regions().is_empty() {
            node.spawn("push", async move |node| push_rows(&node, rows, began).await);
        }
    }
}

/// Returns the rows that this shard's homes have written since `position` in the log.
fn own_writes(node: &Healer, position: &mut u64) -> WrittenRows {
    let (recent, homes, mut written) = (node.store.recent(), node.homes.borrow(), WrittenRows::new());
    for (dot, row) in recent.since(std::mem::replace(position, recent.end())) {
        if let Some(partition) = rows::partition_of_home_data(row)
            && homes.get(partition).is_some_and(|home| home.incarnation() == dot.incarnation)
        {
            written.entry(Bytes::copy_from_slice(row)).or_insert((partition, Vec::new())).1.push(dot);
        }
    }
    written
}

async fn push_rows(node: &Healer, rows: WrittenRows, began: Mono) {
    let connected = node.connected_regions();
    let memory_share = node.env.memory().limits.limit_bytes / 16 / node.options.shards as u64;
    let bytes_max = memory_share.min(PUSHES_UNCONFIRMED_BYTES_MAX);
    let is_congested = |region: &RegionId| node.regions.pushes.unconfirmed_bytes(*region) > bytes_max;
    let (open, closed): (Vec<RegionId>, Vec<RegionId>) = node
        .awaited_regions()
        .into_iter()
        .partition(|region| connected.contains(region) && !is_congested(region));
    for region in closed {
        note_unpushed(
            node,
            region,
            rows.values().map(|(partition, dots)| (*partition, dots[dots.len() - 1])),
            began,
        );
    }
    if open.is_empty() {
        return;
    }
    let mut writes = Vec::with_capacity(rows.len());
    for (row, (partition, dots)) in rows {
        // If the record cannot be read, a pull brings it once it has been repaired.
        if let (Ok(key), Ok(stored)) = (Key::from_joined(rows::rest(&row)), node.store.durable(&row).await)
            && !stored.encoded.is_empty()
        {
            let Sent { record, changes, .. } = with_delta(node, &row, &stored);
            let record = Pulled { key, record };
            let overwritten = overwritten::find(node, partition, &record, &dots);
            writes.push(Write { partition, dot: dots[dots.len() - 1], record, changes, overwritten });
        }
    }
    let batches = open.into_iter().flat_map(|region| batches(node, region, &writes));
    join_all(batches.map(|(remote, shard, writes)| send(node, remote, shard, writes, began))).await;
}

/// Returns what to push of a record.
pub(super) fn with_delta(node: &Healer, row: &Bytes, stored: &StoredRecord) -> Sent {
    match node.store.replace_push_base(row, stored) {
        Some(bases) => Sent::since(stored, &Vec::from_iter(&bases)),
        None => Sent::without_delta(stored.encoded.clone()),
    }
}

/// Returns a row's record once it is durable. Keeps the state of a large collection for a while, since the receiver will fetch it.
pub(super) async fn durable_record(node: &Healer, row: &Bytes) -> Result<Bytes, gramme_storage::EngineError> {
    let stored = node.store.durable(row).await?;
    if stored.element_bytes() > 0 {
        stored.record().large_collections().for_each(|elements| node.store.keep_state(row, elements));
    }
    Ok(stored.encoded.clone())
}

/// Groups writes by the remote shard that should get them.
fn batches(node: &Healer, region: RegionId, writes: &[Write]) -> Vec<(Remote, PartitionId, Vec<Write>)> {
    let mut open: BTreeMap<(Remote, PartitionId), (usize, Vec<Write>)> = BTreeMap::new();
    let mut full = Vec::new();
    for writes in writes.chunk_by(|one, next| one.partition == next.partition) {
        let Some(remote) = node.push_target(region, writes[0].partition) else {
            continue;
        };
        let shard = node.remote_shard(&remote, writes[0].partition);
        let (bytes, batch) = open.entry((remote.clone(), shard)).or_default();
        for write in writes {
            batch.push(write.clone());
            *bytes += write.record.record.len() + write.changes.len();
            if *bytes > PUSH_BYTES_MAX {
                full.push((remote.clone(), shard, std::mem::take(batch)));
                *bytes = 0;
            }
        }
    }
    let rest = open.into_iter().map(|((remote, shard), (_, batch))| (remote, shard, batch));
    full.into_iter().chain(rest).filter(|(.., batch)| !batch.is_empty()).collect()
}

async fn send(node: &Healer, remote: Remote, shard: PartitionId, writes: Vec<Write>, began: Mono) {
    let cost =
        |write: &Write| (write.record.record.len() + write.changes.len()) as u64 + PUSHED_RECORD_COST_BYTES;
    let (region, bytes) = (remote.region, writes.iter().map(cost).sum::<u64>());
    let records = writes.iter().map(|write| write.record.clone()).collect();
    let overwritten = writes.iter().filter_map(|write| write.overwritten.clone()).collect();
    let changed = writes.iter().filter(|write| !write.changes.is_empty());
    let deltas = changed.map(|write| (write.record.key.clone(), write.changes.clone())).collect();
    let request = RegionRequest::Push { records, sender_frontier: Frontier::none(), overwritten, deltas };
    let (env, pushes) = (&node.env, &node.regions.pushes);
    let (push, mut transfer, mut is_stored) =
        (pushes.begin(region, began, bytes, request.is_bulk()), None, false);
    let give_up_at = env.now() + Duration::from_millis(PUSH_WAIT_MS);
    if node.wait_until(give_up_at, &pushes.room, || pushes.try_send(push).then_some(())).await.is_some() {
        let (sent_at, timeout) = (env.now(), Duration::from_millis(REGION_REQUEST_MS + transfer_ms(bytes)));
        let reply = node.call_region(&remote, shard, request, sent_at + timeout).await;
        (transfer, is_stored) = (
            Some(node.transfer(region, bytes, sent_at)),
            is_confirmed(reply.map_err(|failure| failure.reason)),
        );
    }
    pushes.end(push, transfer, is_stored);
    let now = env.now();
    if !is_stored {
        note_unpushed(node, region, writes.iter().map(|write| (write.partition, write.dot)), began);
    }
    node.env.probe(Probe::RegionPushed { took: is_stored.then(|| now.since(began)) });
}

pub(super) fn is_confirmed(answer: Result<PeerReply, Reason>) -> bool {
    matches!(answer, Ok(PeerReply::Region(answer)) if matches!(*answer, RegionReply::Pushed { is_stored: true, .. }))
}

fn note_unpushed(
    node: &Healer,
    region: RegionId,
    writes: impl Iterator<Item = (PartitionId, Dot)>,
    began: Mono,
) {
    let mut links = node.regions.links_mut();
    for (partition, dot) in writes {
        let (since, last) =
            links.entry((region, partition)).or_default().unpushed.get_or_insert((began, dot));
        *since = began.min(*since);
        if last.incarnation != dot.incarnation || last.n < dot.n {
            *last = dot;
        }
    }
}

/// Stores the records that another region has pushed.
pub(crate) async fn receive(
    node: &Healer,
    from: Remote,
    (records, deltas): (Vec<Pulled>, Deltas),
    sender_frontier: &Frontier,
    overwritten: Vec<Overwritten>,
    deadline: Mono,
) -> PeerReply {
    let (mut is_stored, mut deltas) = (true, BTreeMap::from_iter(deltas));
    let together = (records.len() / 4).clamp(*STORED_TOGETHER.start(), *STORED_TOGETHER.end());
    for records in records.chunks(together) {
        let singles = coordinate::restore_batch(node, records, sender_frontier, deadline).await;
        let stored = singles.into_iter().map(|record| {
            let changes = deltas.remove(&record.key).unwrap_or_default();
            store(node, &from, record.clone(), (sender_frontier, changes), deadline)
        });
        is_stored &= join_all(stored).await.iter().all(Result::is_ok);
    }
    overwritten::spread(node, overwritten, deadline);
    reply(RegionReply::Pushed { shards: node.options.shards as u8, is_stored })
}

/// Replicates a record from another region within this one. Returns once W nodes have it.
pub(super) async fn store(
    node: &Healer,
    from: &Remote,
    pulled: Pulled,
    (sender_frontier, changes): (&Frontier, Bytes),
    deadline: Mono,
) -> Result<(), Reason> {
    let (Pulled { key, record }, options) = (pulled, &node.options);
    let partition = node.partition_of(&key);
    if usize::from(partition.0) % options.shards != options.shard {
        return Err(Reason::WrongNode);
    }
    let incoming =
        fetch::receive(Requested, node, Source::Region(from.clone()), partition, &key, &record, &changes)
            .await?;
    let restore = Restore { key, record: incoming.record().clone() };
    coordinate::restore(node, restore, None, (sender_frontier, changes), deadline)
        .await
        .map(drop)
        .map_err(|failure| failure.reason)
}

/// How many records of a push are stored at the same time. Clients wait while they are merged, and each may need a task's memory.
const STORED_TOGETHER: RangeInclusive<usize> = 8..=128;

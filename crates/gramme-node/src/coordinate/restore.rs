//! Restores the records of a backup or of another region, by merging each into the homes' records of its key.
//!
//! A backup's record is sent without a frontier. So if the homes know that a value was overwritten or deleted after the
//! backup, the value does not come back, however old the backup is (`docs/protocol/deletes.md#late-copies`). The record keeps
//! the dots of its writes, so restoring a backup twice changes nothing. A write that the homes have declared lost gets the
//! [same new dot](crate::saved) in every restore.

use crate::coordinate::batch::{send_records, split_for_peers};
use crate::coordinate::evicted::{counts_as_evicted, without_evicted};
use crate::coordinate::explain::Explain;
use crate::coordinate::fast_path::forces_slow_path;
use crate::coordinate::latest::are_absent;
use crate::coordinate::quorums::{Need, Quorums};
use crate::coordinate::spread::Spread;
use crate::coordinate::{Coordinator, OVERDUE, get};
use crate::env::Mono;
use crate::peers::{PeerOutcome, Step};
use crate::probe::Probe;
use crate::replica::Sent;
use crate::request::{Get, Health, Restore};
use crate::saved::{dots_of, partly_reclaimed, with_valid_dots};
use crate::shard::local;
use crate::store::rows::{self, KIND_DATA};
use crate::store::{Holding, StoredRecord};
use bytes::Bytes;
use futures_util::future::join_all;
use gramme_core::bucket::Level;
use gramme_core::codec::{decode_record, encode_record};
use gramme_core::limits::FETCH_PAGE_BYTES_MAX;
use gramme_core::reclaim::Reply;
use gramme_core::{Dot, Frontier, Key, NodeId, Outcome, PartitionId, Record, Verdict};
use gramme_wire::{Acks, Failure, PeerReply, PeerRequest, Pulled, Reason, Replicated};
use std::collections::BTreeSet;

/// Sends a record to all homes, with a fallback for each home that does not accept it, as in a put. Returns once `w` nodes have the record,
/// by default the bucket's W. `sender_frontier` is the frontier that the record is sent with, and `changes` the delta of a large
/// collection, if it came with one.
pub(crate) async fn restore(
    node: &Coordinator,
    restore: Restore,
    w: Option<Level>,
    (sender_frontier, changes): (&Frontier, Bytes),
    deadline: Mono,
) -> Result<Acks, Failure> {
    let w = w.unwrap_or_else(|| node.settings(restore.key.bucket()).w);
    let live = node.live();
    let partition = node.partition_of(&restore.key);
    let gather = node.routes.open(partition, deadline);
    let quorum = Quorums::new(&live, partition, Need { nodes: w, homes: 0 });
    for elements in restore.record.large_collections().filter(|elements| !elements.is_summary()) {
        node.store.borrow(&rows::key_row(partition, KIND_DATA, &restore.key), elements);
    }
    let inline_bytes_max = if changes.is_empty() { FETCH_PAGE_BYTES_MAX } else { 0 };
    let record = StoredRecord::new(&restore.record).encode_with_elements(inline_bytes_max);
    let parts = (partition, restore.key, Sent { changes, ..Sent::without_delta(record) });
    let is_home = live.is_home(partition, node.id());
    let counted = (live, quorum);
    let mut spread = Spread::new(node, parts, gather, counted, false, Explain::new(node, false));
    if is_home {
        let own = spread.gather.ask_here(node.id());
        local::merge_here(node, node.id(), partition, spread.merge(None, sender_frontier.clone()), own);
    }
    spread.ask_homes(false, sender_frontier);
    loop {
        spread.fill_seats();
        if spread.quorum.verdict() == Verdict::Reached {
            return Ok(spread.quorum.acks());
        }
        if !spread.step(deadline).await {
            let reason = if spread.is_void { Reason::Void } else { spread.shortfall };
            return Err(Failure {
                acks: spread.quorum.acks(),
                needed: spread.quorum.need() as u8,
                outcome: Outcome::MaybeApplied,
                ..Failure::not_applied(reason)
            });
        }
    }
}

/// [Restores](restore) a backup's record. Its lost writes come back too, unless the key's record shows that they were overwritten.
pub(crate) async fn restore_saved(
    node: &Coordinator,
    mut saved: Restore,
    deadline: Mono,
) -> Result<Acks, Failure> {
    let partition = node.partition_of(&saved.key);
    if counts_as_evicted(node, &saved.key, &saved.record).await {
        return Ok(Acks::default());
    }
    if let Some(ended) = node.ended.get(&partition).filter(|ended| ended.has_void_sibling(&saved.record)) {
        let read = Get { r: Some(Level::Quorum), ..Get::new(saved.key.clone()) };
        let got = get(node, partition, read, deadline).await?;
        let is_overwritten = |dot: &Dot| ended.closed().is_void(*dot) && got.record.clock.covers(*dot);
        let rest = saved.record.without(&Vec::from_iter(dots_of(&saved.record).filter(is_overwritten)));
        if rest.siblings().is_empty() {
            return Ok(got.acks);
        }
        saved.record = with_valid_dots(&rest, &ended.closed());
    }
    let send = async |saved| restore(node, saved, None, (&Frontier::none(), Bytes::new()), deadline).await;
    let acks = send(saved.clone()).await?;
    // No home reclaims a tombstone that stands beside a value, so the replies show for good which homes have kept one.
    let homes = read_homes(node, partition, &saved.key, deadline).await;
    let replies = Vec::from_iter(homes.iter().map(|(record, frontier)| Reply { record, frontier }));
    let tombstones = partly_reclaimed(&saved.record, &replies, node.env.time_ms());
    if tombstones.is_empty() {
        return Ok(acks);
    }
    send(Restore { record: tombstones.into_iter().fold(saved.record, Record::with_event), ..saved }).await
}

/// Returns the record and the frontier of each complete home that replies. A restore's own load often makes a home suspect for a moment,
/// so only those are left out that would delay every key.
async fn read_homes(
    node: &Coordinator,
    partition: PartitionId,
    key: &Key,
    deadline: Mono,
) -> Vec<(Record, Frontier)> {
    let timeout = deadline.since(node.env.now()).min(node.timeouts().request());
    let read = async |home| {
        let reply = match home == node.id() {
            true => local::read(node, partition, key, None, Holding::No).await.ok()?,
            false => node.routes.ask(home, partition, PeerRequest::read(key.clone()), timeout).await?,
        };
        let PeerReply::Read { complete: true, record, frontier } = reply else { return None };
        Some((record.map_or(Ok(Record::new()), |encoded| decode_record(&encoded)).ok()?, frontier))
    };
    let homes = node.live().homes(partition).into_iter().filter(|&home| {
        node.health(home) != Health::Down && !node.detector.borrow().is_poor(home, node.env.now())
    });
    join_all(homes.map(read)).await.into_iter().flatten().collect()
}

/// Restores records in batches. Returns those that the caller must still [`restore`] one by one; the others are durable at all their homes.
pub(crate) async fn restore_batch<'r>(
    node: &Coordinator,
    records: &'r [Pulled],
    sender_frontier: &Frontier,
    deadline: Mono,
) -> Vec<&'r Pulled> {
    if records.len() < 2 || forces_slow_path(node) {
        return records.iter().collect();
    }
    let (live, until) = (node.live(), deadline.min(node.env.now() + OVERDUE));
    let is_eligible = |&(partition, pulled): &(PartitionId, &Pulled)| {
        let is_ready = |&home: &NodeId| match home == node.id() {
            true => node.home(partition).is_some(),
            false => node.health(home) == Health::Up,
        };
        live.fast_path_homes(partition).is_some_and(|homes| homes.iter().all(is_ready))
            && decode_record(&pulled.record).is_ok_and(|record| record.summaries().next().is_none())
    };
    let copies = |&(partition, Pulled { key, record }): &(PartitionId, &'r Pulled)| {
        live.reads().homes(partition).iter().map(move |&home| {
            let (key, record, sender_frontier) = (key.clone(), record.clone(), sender_frontier.clone());
            (home, Replicated { partition, key, record, sender_frontier, buffered: false, after: None })
        })
    };
    let send = async |group: Vec<(PartitionId, &'r Pulled)>| {
        let mut gather = node.routes.open(group[0].0, until);
        send_records(node, &gather, live.layout_version(), group.iter().flat_map(copies));
        while gather.is_waiting() {
            if !matches!(gather.next(until).await, Step::Outcome(_, PeerOutcome::Replied(PeerReply::Merge))) {
                node.env.probe(Probe::BatchDissolved);
                return group;
            }
        }
        Vec::new()
    };
    let (batched, singles): (Vec<_>, Vec<_>) =
        records.iter().map(|pulled| (node.partition_of(&pulled.key), pulled)).partition(is_eligible);
    let dissolved =
        join_all(split_for_peers(node, batched, |&(partition, _)| partition).into_iter().map(send)).await;
    dissolved.into_iter().flatten().chain(singles).map(|(_, pulled)| pulled).collect()
}

/// Restores a backup's records in a batch, as far as no home has a record of their keys. The caller [restores](restore) those that
/// are not `Applied` one by one. `MaybeApplied` means that the key was new, but some homes may have its record by now.
pub(crate) async fn restore_new(node: &Coordinator, records: Vec<Pulled>, deadline: Mono) -> Vec<Outcome> {
    let records: Vec<Pulled> = records.into_iter().map(|pulled| with_lost_writes(node, pulled)).collect();
    let new: Vec<Pulled> = with_absence(node, without_evicted(node, &records).await)
        .await
        .filter_map(|(pulled, is_absent)| is_absent.then_some(pulled))
        .cloned()
        .collect();
    let singles = restore_batch(node, &new, &Frontier::none(), deadline).await;
    let singles: BTreeSet<&Key> = singles.into_iter().map(|pulled| &pulled.key).collect();
    let sent: Vec<Pulled> = new.iter().filter(|pulled| !singles.contains(&pulled.key)).cloned().collect();
    // A home acknowledges a late copy too, without storing it.
    let stored: BTreeSet<(&Key, &Bytes)> = with_absence(node, sent.iter().collect())
        .await
        .filter_map(|(pulled, is_absent)| (!is_absent).then_some((&pulled.key, &pulled.record)))
        .collect();
    let outcome = |pulled: &Pulled| match stored.contains(&(&pulled.key, &pulled.record)) {
        true => Outcome::Applied,
        false if singles.contains(&pulled.key) => Outcome::MaybeApplied,
        false => Outcome::NotApplied,
    };
    records.iter().map(outcome).collect()
}

/// Gives the writes of a record that were declared lost their new dots.
fn with_lost_writes(node: &Coordinator, pulled: Pulled) -> Pulled {
    let ended = node.ended.get(&node.partition_of(&pulled.key)).filter(|ended| !ended.closed().is_empty());
    let revived = ended.and_then(|ended| {
        let record = decode_record(&pulled.record).ok().filter(|record| ended.has_void_sibling(record))?;
        Some(encode_record(&with_valid_dots(&record, &ended.closed())))
    });
    Pulled { record: revived.unwrap_or(pulled.record), key: pulled.key }
}

/// Pairs each record with whether all homes say that they have no record of its key.
async fn with_absence<'r>(
    node: &Coordinator,
    records: Vec<&'r Pulled>,
) -> impl Iterator<Item = (&'r Pulled, bool)> {
    let keys: Vec<_> = records.iter().map(|pulled| (node.partition_of(&pulled.key), &pulled.key)).collect();
    let are_absent = are_absent(node, &keys, |partition| node.live().homes(partition)).await;
    records.into_iter().zip(are_absent)
}

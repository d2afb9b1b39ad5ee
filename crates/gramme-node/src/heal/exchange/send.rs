//! The sender's side of a pull session. The sender snapshots its seen clock and frontier, and waits until both are durable. Then it sends,
//! page by page, every record with a write that the receiver has not seen (`docs/protocol/repair.md#anti-entropy`).
//!
//! Each page holds the records' current state. That suffices, because a newer state of a record covers the writes of an older one. But no
//! record may be *removed* while a session is open: see [`Replica::is_serving_session`].
//!
//! Invariant: the number of open sessions is bounded, and an abandoned session times out.

use crate::data_state::DataState;
use crate::heal::Healer;
use crate::heal::exchange::missed;
use crate::heal::exchange::state::Session;
use crate::heal::regions::pace;
use crate::probe::Probe;
use crate::replica::HintGuard;
use crate::store::rows::{self, KIND_DATA, KIND_HINT};
use crate::store::{Detail, disk, open_outline};
use bytes::Bytes;
use gramme_core::cache::Outline;
use gramme_core::codec::decode_record;
use gramme_core::limits::{
    PULL_LARGE_PAGE_RECORDS_MAX, PULL_LEASE_MS, PULL_PAGE_BYTES_MAX, PULL_SCAN_BYTES_MAX, RECENT_DOTS_MAX,
    RECLAIM_AGAIN_MS, transfer_ms,
};
use gramme_core::{Clock, Frontier, Key, NodeId, PartitionId, Record, RegionId, Seen};
use gramme_storage::{EngineError, Scan};
use gramme_wire::{Generation, PeerReply, PeerRequest, PullPage, PullSource, Pulled, Purge, Reason};
use std::collections::BTreeSet;
use std::ops::Bound;
use std::rc::Rc;
use std::time::Duration;

/// Opens a session for a peer. `request` is a [`PeerRequest::Pull`].
pub(crate) async fn begin(
    node: &Healer,
    from: NodeId,
    partition: PartitionId,
    request: PeerRequest,
) -> Result<PeerReply, Reason> {
    let PeerRequest::Pull { generation: theirs, seen, source, full, root } = request else {
        return Err(Reason::WrongNode);
    };
    let live = node.live();
    // Refuse a full copy to a new home until this node has durably adopted the layout that makes it a home. Before that, this node still
    // accepts writes that use only older layouts, and the copy could miss them.
    let is_home =
        || live.is_counted_home(partition, from) && (!full || live.is_home_in_adopted(partition, from));
    if partition.0 as usize >= live.partitions() || !is_home() {
        return Err(Reason::WrongNode);
    }
    // Keeps the hint store from being destroyed during the session. Otherwise the receiver would count hints that it never got as seen.
    let reading = if source == PullSource::Hints { node.hints.read(partition) } else { None };
    let selected = match source {
        // The receiver may still use a cancelled layout in which this node was a home, and then waits for this node's data.
        PullSource::Home if full => node.home(partition).or_else(|| node.former_home(partition)),
        PullSource::Home => node.home(partition),
        PullSource::Hints => reading.as_ref().map(HintGuard::replica).cloned(),
        PullSource::FormerHome if live.drops(partition, node.id()) => node.home(partition),
        PullSource::FormerHome => node.former_home(partition),
    };
    let Some(replica) = selected else {
        let is_all = source == PullSource::Home && full && !node.opens_homes.get();
        return if is_all { Ok(empty_session(node)) } else { Err(Reason::WrongNode) };
    };
    let is_home = source == PullSource::Home && node.home(partition).is_some();
    // After a restart, this home sends no frontier until the other homes have verified its replica. Without a frontier, the receiver could
    // not distinguish records that this home has reclaimed from those that it never had.
    if full && is_home && !node.is_verified(&replica) {
        return Err(Reason::WrongNode);
    }
    let now = node.env.now();
    if !node.exchange.may_serve(now) {
        return Err(Reason::Overloaded);
    }
    let number = node.env.random();
    replica.serve_session(number, now, LEASE);
    if is_home {
        let bases = replica.bases_of(&seen);
        replica.members_mut().note(from, theirs, bases);
    }
    let frontier = match source {
        PullSource::Home if is_home => node.vouched_frontier(&replica),
        // A former home sends the frontier that it had as a home, since it still has every write below that frontier that was not removed.
        PullSource::Home if !replica.is_incomplete() => replica.frontier(),
        _ => Frontier::none(),
    };
    let caches = replica.cache_frontiers().beyond(&replica.bases_of(&seen));
    let has_same_root = full && caches.is_empty() && root.is_some_and(|root| replica.has_root(root));
    let directory = if is_home { node.directory.get() } else { DataState::Unverified };
    // Waits until all appended writes are durable. Only then may they be reported to the receiver, and only then does a scan return them
    // all.
    let (generation, sender_seen) = replica.durably_seen(directory).await.map_err(disk)?;
    let kind = if source == PullSource::Hints { KIND_HINT } else { KIND_DATA };
    let seen = (!full || has_same_root).then_some(seen);
    let mut session = Session {
        receiver: from,
        is_remote: false,
        has_same_root,
        replica,
        _reading: reading,
        partition,
        kind,
        seen,
        rows: None,
        frontier,
        caches,
        generation,
    };
    session.rows = lacking_rows(node, &session, &sender_seen).await;
    node.env.probe(match session.rows {
        _ if has_same_root => Probe::PullServedByRoot,
        Some(_) => Probe::PullServedByKeys,
        None => Probe::PullServedByScan,
    });
    page(node, number, Rc::new(session), None, Some(sender_seen)).await
}

/// Opens a session for a home of another region that has `seen` these writes.
pub(crate) async fn begin_for_region(
    node: &Healer,
    region: RegionId,
    partition: PartitionId,
    seen: Seen,
) -> Result<PeerReply, Reason> {
    let replica =
        node.home(partition).filter(|replica| node.is_complete(replica)).ok_or(Reason::WrongNode)?;
    let (number, now) = (node.env.random(), node.env.now());
    if !node.exchange.may_serve(now) {
        return Err(Reason::Overloaded);
    }
    replica.serve_session(number, now, LEASE);
    let (frontier, caches) = (replica.frontier(), replica.cache_frontiers().beyond(&replica.bases_of(&seen)));
    let (generation, sender_seen) = replica.durably_seen(node.directory.get()).await.map_err(disk)?;
    let mut session = Session {
        receiver: NodeId(region.0),
        is_remote: true,
        has_same_root: false,
        replica,
        _reading: None,
        partition,
        kind: KIND_DATA,
        seen: Some(seen),
        rows: None,
        frontier,
        caches,
        generation,
    };
    session.rows = lacking_rows(node, &session, &sender_seen).await;
    page(node, number, Rc::new(session), None, Some(sender_seen)).await
}

/// Returns the rows that the receiver lacks, if the log of recent writes and the list of missed keys have them all. A full pull and a purge
/// need a scan, and so do the tombstones for a receiver with the same root.
async fn lacking_rows(node: &Healer, session: &Session, sender_seen: &Seen) -> Option<BTreeSet<Bytes>> {
    let may_have_tombstones = || {
        let (due, soon_ms) = (session.replica.due(), node.env.time_ms() + RECLAIM_AGAIN_MS);
        !due.is_complete() || due.has_due((soon_ms / 1000) as u32)
    };
    let needs_scan = !session.caches.is_empty() || session.has_same_root && may_have_tombstones();
    let seen = session.seen.as_ref().filter(|_| !needs_scan)?;
    let prefix = rows::row(session.partition.0, session.kind, &[]);
    let recent = node.store.recent().rows_of(seen.lacking(sender_seen), &prefix, RECENT_DOTS_MAX);
    if recent.is_some() || session.kind != KIND_DATA {
        return recent;
    }
    let listed =
        missed::rows_of(node, session.partition, &Clock::from_intervals(seen.lacking(sender_seen))).await;
    listed.inspect(|_| node.env.probe(Probe::MissedKeysRead))
}

/// Returns an empty session, for a former home that has deleted its data. That is safe, because it deleted the data only after every home,
/// including the receiver, had all of it.
fn empty_session(node: &Healer) -> PeerReply {
    PeerReply::Pull(PullPage {
        session: node.env.random(),
        pulled: Vec::new(),
        next: None,
        sender_seen: Some(Box::default()),
        frontier: Frontier::none(),
        generation: Generation { number: 0, complete: false },
        unreadable: 0,
        purge: None,
        is_sender_idle: node.admission().is_idle(),
        has_same_root: false,
    })
}

/// Returns the next page of a session.
pub(crate) async fn more(node: &Healer, from: NodeId, number: u64, after: Key) -> Result<PeerReply, Reason> {
    match node.exchange.session(number, from, node.env.now()) {
        Some(session) => page(node, number, session, Some(after), None).await,
        None => {
            Err(Reason::Invalid("the pull session is unknown or has expired: start a new one".to_string()))
        }
    }
}

async fn page(
    node: &Healer,
    number: u64,
    session: Rc<Session>,
    after: Option<Key>,
    sender_seen: Option<Seen>,
) -> Result<PeerReply, Reason> {
    let batch = match &session.rows {
        Some(rows) => page_from_rows(node, &session, rows, after.as_ref()).await,
        None => page_from_scan(node, &session, after.as_ref()).await,
    };
    let PageBuilder { pulled, bytes, kept, next, unreadable } = batch.map_err(disk)?;
    let now = node.env.now();
    if next.is_some() {
        let lease =
            LEASE + Duration::from_millis(if session.is_remote { transfer_ms(bytes as u64) } else { 0 });
        session.replica.serve_session(number, now, lease);
        node.exchange.keep_session(number, &session, now + lease);
    } else {
        session.replica.end_session(number);
        node.exchange.end_session(number);
    }
    Ok(PeerReply::Pull(PullPage {
        session: number,
        pulled,
        next,
        sender_seen: sender_seen.map(Box::new),
        frontier: session.frontier.clone(),
        generation: session.generation,
        unreadable,
        purge: (!session.caches.is_empty())
            .then(|| Box::new(Purge { frontiers: session.caches.clone(), kept })),
        is_sender_idle: node.admission().is_idle(),
        has_same_root: session.has_same_root,
    }))
}

fn records_max(node: &Healer, session: &Session) -> usize {
    let records = match node.admission().is_idle() {
        true => PULL_LARGE_PAGE_RECORDS_MAX,
        false => pace::page_records_max(node, session.receiver),
    };
    records.min(node.options.upkeep.page_records_max)
}

#[derive(Default)]
struct PageBuilder {
    pulled: Vec<Pulled>,
    /// The size of the records, with the elements that the receiver may fetch.
    bytes: usize,
    kept: Vec<(Key, Outline)>,
    next: Option<Key>,
    unreadable: u32,
}

/// Makes a page of the records in these rows.
async fn page_from_rows(
    node: &Healer,
    session: &Session,
    rows: &BTreeSet<Bytes>,
    after: Option<&Key>,
) -> Result<PageBuilder, EngineError> {
    let mut page = PageBuilder::default();
    let records_max = records_max(node, session);
    let after = after.map(|key| rows::key_row(session.partition, session.kind, key));
    let mut remaining =
        rows.range((after.map_or(Bound::Unbounded, Bound::Excluded), Bound::Unbounded)).peekable();
    if session.kind == KIND_DATA && rows.len() >= PRELOADED_FROM {
        let keys =
            remaining.clone().take(records_max).filter_map(|row| Key::from_joined(rows::rest(row)).ok());
        node.store.preload(Vec::from_iter(keys).iter().map(|key| (session.partition, key))).await;
    }
    while let Some(row) = remaining.next() {
        let Ok(key) = Key::from_joined(rows::rest(row)) else { continue };
        pace::yield_for_row(node, page.pulled.len()).await;
        match node.store.durable(row).await {
            Ok(stored) if session.wants(stored.record()) => {
                page.bytes += stored.encoded.len() + stored.element_bytes();
                page.pulled.push(Pulled { key: key.clone(), record: stored.encoded.clone() });
            }
            Ok(_) => {}
            Err(EngineError::Corrupt(_)) => page.unreadable += 1,
            Err(cause) => return Err(cause),
        }
        if (page.bytes >= PULL_PAGE_BYTES_MAX || page.pulled.len() >= records_max)
            && remaining.peek().is_some()
        {
            page.next = Some(key);
            break;
        }
    }
    Ok(page)
}

/// Makes a page of the partition's next records.
async fn page_from_scan(
    node: &Healer,
    session: &Session,
    after: Option<&Key>,
) -> Result<PageBuilder, EngineError> {
    let mut page = PageBuilder::default();
    let scan = Scan {
        prefix: rows::row(session.partition.0, session.kind, &[]),
        after: after.map(|key| rows::key_row(session.partition, session.kind, key)),
        rows_max: records_max(node, session),
        // A session that wants every row would read the rest again for its next page.
        bytes_max: if session.seen.is_none() { PULL_PAGE_BYTES_MAX } else { PULL_SCAN_BYTES_MAX },
    };
    let scanned = node.store.scan_for(Detail::values_if(session.seen.is_none()), scan).await?;
    let last = scanned.rows.len();
    let mut last_key = None;
    page.unreadable += u32::from(scanned.damaged);
    for (index, (row, value)) in scanned.rows.into_iter().enumerate() {
        let Ok(key) = Key::from_joined(rows::rest(&row)) else {
            page.unreadable += 1;
            if index + 1 == last && scanned.more {
                // The next page cannot start after a row whose key is corrupt. It starts after the last valid key, reads this row again,
                // and skips it.
                let no_valid_key = || EngineError::Corrupt("no row in the page has a valid key".to_string());
                page.next = Some(last_key.ok_or_else(no_valid_key)?);
                break;
            }
            continue;
        };
        last_key = Some(key.clone());
        pace::yield_for_row(node, index).await;
        let (value, omitted_bytes) = open_outline(value);
        // The engine may have returned a state that is not yet durable. If so, this waits until it is.
        let current = match node.store.once_durable(&row).await? {
            Some(stored) => Some((stored.record().clone(), stored.encoded.clone())),
            None => decode(session.kind, value),
        };
        match current {
            Some((record, encoded)) if !encoded.is_empty() && session.wants(&record) => {
                // The receiver will fetch the elements of a large collection, so they must be readable.
                let loaded = match omitted_bytes > 0 || record.summaries().next().is_some() {
                    true => node
                        .store
                        .durable(&row)
                        .await
                        .map(|stored| (stored.encoded.clone(), stored.element_bytes())),
                    false => Ok((encoded, 0)),
                };
                match loaded {
                    // The record was removed in the meantime.
                    Ok((record, _)) if record.is_empty() => {}
                    Ok((record, elements)) => {
                        page.bytes += record.len() + elements;
                        page.pulled.push(Pulled { key: key.clone(), record });
                    }
                    Err(EngineError::Corrupt(_)) => page.unreadable += 1,
                    Err(cause) => return Err(cause),
                }
            }
            Some((record, _)) if session.caches.get(key.bucket()).is_some() => {
                page.kept.push((key.clone(), Outline::from_record(&record, node.past_ms())));
            }
            Some(_) => {}
            None => {
                node.store.damaged(&row, "a record that was to be sent to a peer".to_string());
                page.unreadable += 1;
            }
        }
        if page.bytes >= PULL_PAGE_BYTES_MAX || index + 1 == last {
            page.next = (scanned.more || index + 1 < last).then_some(key);
            break;
        }
    }
    Ok(page)
}

fn decode(kind: u8, value: Bytes) -> Option<(Record, Bytes)> {
    if kind == KIND_HINT {
        return rows::decode_hint(&value).ok().map(|(_, record, encoded)| (record, encoded));
    }
    decode_record(&value).ok().map(|record| (record, value))
}

/// Fewer rows are probably recent, and in the cache.
const PRELOADED_FROM: usize = 16;
const LEASE: Duration = Duration::from_millis(PULL_LEASE_MS);

//! While a node is away, lists on disk the keys that it may miss, before they fall out of the [log of recent writes](crate::store::Recent).
//! Its pulls then read only those keys (`docs/protocol/repair.md#anti-entropy`).
//!
//! A list is only a shortcut. A session uses it if it names the key of every write that the receiver lacks, and otherwise scans the
//! partition. So lists may be incomplete, and a restart drops them. So does a long absence, since the engine may need memory for each row.

use crate::heal::Healer;
use crate::heal::runner::{Step, Task};
use crate::memory::Pressure;
use crate::store::{Pages, rows};
use bytes::Bytes;
use gramme_core::codec::{BadBytes, Reader, Writer};
use gramme_core::limits::MISSED_WRITES_MAX;
use gramme_core::{Clock, Dot, Frontier, Incarnation, PartitionId};
use gramme_storage::EngineError;
use std::collections::{BTreeMap, BTreeSet};

/// The list of one partition.
#[derive(Default)]
pub(super) struct List {
    /// Its rows are numbered from 0.
    rows: u32,
    /// It stops growing beyond [`MISSED_WRITES_MAX`].
    writes: usize,
    /// The latest of its writes, by incarnation. It is removed once every home has seen them.
    latest: BTreeMap<Incarnation, u64>,
}

/// Positions in the log of recent writes.
#[derive(Default)]
struct Progress {
    listed_until: u64,
    /// Where the log ended when every node was last found to be back.
    missed_until: u64,
    has_removed_leftovers: bool,
    /// Whether the lists have outgrown their memory since every node was last found to be back. They would lack later writes, so all go.
    has_given_up: bool,
}

pub(crate) async fn run_loop(node: Healer) {
    let mut progress = Progress::default();
    let step = async || {
        if !node.keeps_journals() || update(&node, &mut progress).await.is_ok() {
            Step::Idle
        } else {
            Step::Postponed
        }
    };
    Task::new("missed keys").every(&node, POLL_INTERVAL_MS, step).await;
}

async fn update(node: &Healer, progress: &mut Progress) -> Result<(), EngineError> {
    if !progress.has_removed_leftovers {
        remove_leftovers(node).await?;
        progress.has_removed_leftovers = true;
    }
    let is_away = |peer| !node.reaches(peer) || node.is_silent(peer);
    let is_anyone_away =
        node.peers().any(is_away) || node.connected_regions().len() < node.current_regions().len();
    let end = node.store.recent().end();
    let capacity = node.store.recent().capacity();
    progress.missed_until = if is_anyone_away { u64::MAX } else { progress.missed_until.min(end) };
    progress.has_given_up = is_anyone_away && (progress.has_given_up || takes_too_much_memory(node));
    // The newest writes stay out, so that a short absence costs nothing.
    if progress.listed_until < progress.missed_until && end - progress.listed_until > capacity / 2 {
        let until = progress.missed_until.min(end - capacity / 4);
        if !progress.has_given_up {
            extend_lists(node, progress.listed_until, until)?;
        }
        progress.listed_until = until;
    }
    remove_finished(node, progress.has_given_up)
}

fn takes_too_much_memory(node: &Healer) -> bool {
    let rows: u64 = node.exchange.missed.borrow().values().map(|list| u64::from(list.rows)).sum();
    let key_bytes = rows * rows::missed_row(PartitionId(0), 0).len() as u64;
    node.env.engine().memory_bytes(rows, key_bytes, 0)
        > node.env.memory().limits.missed_keys_bytes(node.options.shards)
}

fn extend_lists(node: &Healer, from: u64, until: u64) -> Result<(), EngineError> {
    if node.store.is_full() || node.store.is_under_pressure(Pressure::High) {
        return Ok(());
    }
    let (recent, mut lists) = (node.store.recent(), node.exchange.missed.borrow_mut());
    let mut added = BTreeMap::<PartitionId, Writer>::new();
    let first = from.max(recent.end() - recent.len());
    for (dot, row) in recent.since(first).take(until.saturating_sub(first) as usize) {
        let is_missed =
            |partition: &PartitionId| node.home(*partition).is_some_and(|home| !home.reclaim().covers(dot));
        let Some(partition) = rows::partition_of_home_data(row).filter(is_missed) else { continue };
        let list = lists.entry(partition).or_default();
        if list.writes < MISSED_WRITES_MAX {
            list.writes += 1;
            let latest = list.latest.entry(dot.incarnation).or_default();
            *latest = dot.n.max(*latest);
            let w = added.entry(partition).or_default();
            w.u64(dot.incarnation.0);
            w.varint(dot.n);
            w.slice(&row[3..]);
        }
    }
    let new_rows = added.into_iter().map(|(partition, entries)| {
        let list = lists.entry(partition).or_default();
        list.rows += 1;
        (rows::missed_row(partition, list.rows - 1), rows::encode_journal(entries.as_slice()))
    });
    let new_rows = Vec::from_iter(new_rows);
    if new_rows.is_empty() { Ok(()) } else { node.store.append_raw(new_rows).map(drop) }
}

/// Removes some of the lists that no home needs any more.
fn remove_finished(node: &Healer, has_given_up: bool) -> Result<(), EngineError> {
    let mut lists = node.exchange.missed.borrow_mut();
    let is_finished = |partition: &PartitionId, list: &mut List| {
        let latest = Frontier::from_bases(list.latest.iter().map(|(incarnation, n)| (*incarnation, *n)));
        has_given_up || node.home(*partition).is_none_or(|home| home.frontier().reaches(&latest))
    };
    for (partition, list) in lists.extract_if(.., is_finished).take(LISTS_REMOVED_AT_ONCE) {
        node.store.change_raw((0..list.rows).map(|number| (rows::missed_row(partition, number), None)))?;
    }
    Ok(())
}

async fn remove_leftovers(node: &Healer) -> Result<(), EngineError> {
    let mut pages = Pages::new(rows::node_row(rows::KIND_MISSED, &[]), 1024, 1 << 20);
    while let Some(page) = pages.next(|scan| node.env.engine().scan(scan)).await? {
        let is_own = |row: &Bytes| {
            row[3..].first_chunk().is_some_and(|partition| {
                node.shard_of(PartitionId(u16::from_be_bytes(*partition))) == node.options.shard
            })
        };
        let own = Vec::from_iter(page.rows.into_iter().map(|(row, _)| row).filter(is_own));
        if !own.is_empty() {
            let batch = node.store.change_raw(own.into_iter().map(|row| (row, None)))?;
            node.store.wait(batch).await?;
        }
    }
    Ok(())
}

/// Returns the rows of all `lacking` writes, if the partition's list and the log of recent writes have them between them.
pub(super) async fn rows_of(
    node: &Healer,
    partition: PartitionId,
    lacking: &Clock,
) -> Option<BTreeSet<Bytes>> {
    let listed = node.exchange.missed.borrow().get(&partition).map_or(0, |list| list.writes);
    if listed == 0 || lacking.span() > listed as u64 + node.store.recent().len() {
        return None;
    }
    let (mut dots, mut found) = (BTreeSet::new(), BTreeSet::new());
    let mut add = |dot: Dot, key: &[u8]| {
        if lacking.covers(dot) && dots.insert(dot) {
            found.insert(rows::row(partition.0, rows::KIND_DATA, key));
        }
    };
    // These first: a write that leaves the log while the list is read may be in neither.
    for (dot, row) in node.store.recent().since(0) {
        if rows::partition_of_home_data(row) == Some(partition) {
            add(dot, &row[3..]);
        }
    }
    node.store.wait_all().await.ok()?;
    let mut pages = Pages::new(rows::node_row(rows::KIND_MISSED, &partition.0.to_be_bytes()), 256, 64 << 10);
    while let Some(page) = pages.next(|scan| node.env.engine().scan(scan)).await.ok()? {
        page.rows.iter().try_for_each(|(_, value)| read_entries(value, &mut add)).ok()?;
    }
    (dots.len() as u64 == lacking.span()).then_some(found)
}

fn read_entries(value: &[u8], mut add: impl FnMut(Dot, &[u8])) -> Result<(), BadBytes> {
    let mut r = Reader::new(rows::decode_journal(value)?);
    while r.remaining() > 0 {
        add(Dot::new(Incarnation(r.u64()?), r.varint()?), r.slice()?);
    }
    Ok(())
}

/// The log of recent writes lasts longer than this at any rate that a shard can take.
const POLL_INTERVAL_MS: u64 = 200;
const LISTS_REMOVED_AT_ONCE: usize = 8;

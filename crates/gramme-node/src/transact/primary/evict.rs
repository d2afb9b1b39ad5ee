//! Evicts keys at their primary (`docs/caches.md#how-it-works`).
//!
//! The primary locks the keys, so no eviction comes between a command's read and its write. Each tombstone covers only the record that the
//! primary has, and takes its stamp. So a newer write that the primary has missed survives.

use super::apply::quorum_timeout;
use super::expire::read_majority;
use super::takeover;
use super::takeover::Role;
use crate::coordinate::{self, Origin, within};
use crate::probe::Probe;
use crate::replica::{CommitInfo, Replica};
use crate::shard::state::Held;
use crate::store::StoredRecord;
use crate::transact::{Transactor, announce_work};
use futures_util::future::join_all;
use gramme_core::limits::{EVICTED_TOGETHER_MAX, elements_ms};
use gramme_core::notifications::Event;
use gramme_core::{Context, Key, PartitionId, Record, RequestId};
use gramme_wire::transact::TakeoverPolicy;
use gramme_wire::{Op, Put, Reason};
use std::rc::Rc;
use std::time::Duration;

/// Evicts those of a partition's keys that are not locked, and were last used here at or before `cutoff_ms`.
pub(crate) async fn evict(
    node: &Transactor,
    partition: PartitionId,
    keys: &[Key],
    cutoff_ms: u64,
) -> Result<(), Reason> {
    let home =
        node.home(partition).filter(|_| keys.len() <= EVICTED_TOGETHER_MAX).ok_or(Reason::WrongNode)?;
    node.admit()?;
    let _in_flight = node.track_in_flight();
    // TakeoverPolicy, because a node that is too full for other writes can still delete.
    if takeover::resolve_role(node, partition, TakeoverPolicy::Always, true, node.is_fit())
        == Role::TakingOver
    {
        takeover::await_takeover(node, TAKEOVER_WAIT).await;
    }
    let has_ledger = || (node.has_ledger(partition) || !node.is_primary(partition)).then_some(());
    node.wait_until(node.env.now() + TAKEOVER_WAIT, &node.locks.holds.changed, has_ledger).await;
    check_primary(node, partition)?;
    let (mut victims, mut locks) = (Vec::new(), Vec::new());
    for key in keys {
        let is_idle =
            home.with_lru(|lru| lru.last_used_ms(key)).flatten().is_none_or(|used_ms| used_ms <= cutoff_ms);
        let is_in_use = node.locks.table.borrow().is_locked(partition, key)
            || node.is_held(partition, key, Held::Unsettled);
        if is_idle && !is_in_use {
            locks.push(node.lock_locally(partition, key, node.next_stamp()).await);
            victims.push(key);
        }
    }
    let records = join_all(victims.iter().map(|key| load(node, &home, key))).await;
    let collections = records.iter().flatten().flat_map(|stored| stored.large_collections());
    let work_ms = collections.map(|elements| elements_ms(elements.len(), 0)).sum();
    announce_work(node, work_ms).await;
    check_primary(node, partition)?;
    let puts = victims
        .iter()
        .zip(&records)
        .filter_map(|(key, stored)| tombstone(node, key, stored.as_ref()?.record()));
    write(node, partition, puts.collect(), work_ms, locks).await
}

fn check_primary(node: &Transactor, partition: PartitionId) -> Result<(), Reason> {
    if node.is_primary(partition) { Ok(()) } else { Err(Reason::Locked) }
}

/// Returns a key's record or its outline, with all acknowledged writes, or `None` if it cannot be read. A primary that has just restarted
/// or is being refilled must ask the other homes: if it waited until it has caught up, its partitions would crowd out all others.
async fn load(node: &Transactor, home: &Replica, key: &Key) -> Option<Rc<StoredRecord>> {
    let own = async || node.store.latest(&home.row(key)).await.ok().map(StoredRecord::without_large_value);
    if !node.has_caught_up(home.partition()) {
        let (deadline, before) = (node.env.now() + READ_WAIT, own().await.unwrap_or_default());
        let _share = within(node, deadline, node.primary.removals.share_for(&before)).await?;
        read_majority(node, home.partition(), key, deadline).await?;
    }
    own().await
}

/// Returns the write that evicts a record, or `None` if the key must stay.
fn tombstone(node: &Transactor, key: &Key, record: &Record) -> Option<Put> {
    let (settings, env) = (node.settings(key.bucket()), &node.env);
    let stamp = record.last_written().filter(|_| settings.evict.applies_to(record))?.stamp;
    coordinate::can_reach_w(node, node.partition_of(key), settings.w).ok()?;
    let event = record.has_visible_value(settings.mode, env.time_ms()).then_some(Event::Evicted);
    let request = RequestId::for_removal(false, env.time_ms(), env.random() as u32);
    Some(Put {
        context: Some(Context::from_record(record, None)),
        ttl_ms: Some(0),
        events: Some(event.into_iter().collect()),
        ..Put::with_op(key.clone(), Op::Expire { stamp }, request)
    })
}

/// Stores the tombstones, releases the locks, and waits until W nodes have each tombstone.
async fn write(
    node: &Transactor,
    partition: PartitionId,
    puts: Vec<Put>,
    work_ms: u64,
    locks: impl Sized,
) -> Result<(), Reason> {
    let decided = CommitInfo::new(node.next_stamp(), node.env.time_ms());
    let (deadline, mut writes) = (node.env.now() + quorum_timeout(node, work_ms), Vec::new());
    for put in &puts {
        writes
            .push(coordinate::begin_as_primary(node, partition, put, Origin::Round(decided), deadline).await);
    }
    drop(locks);
    let mut result = Ok(());
    for write in writes {
        match async { write?.finish().await }.await {
            Ok(_) => node.env.probe(Probe::Evicted),
            Err(failure) => result = Err(failure.reason),
        }
    }
    result
}

const TAKEOVER_WAIT: Duration = Duration::from_millis(20);
/// Short, because commands wait for the keys meanwhile.
const READ_WAIT: Duration = Duration::from_millis(250);

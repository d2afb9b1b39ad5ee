//! Publishes the `expired` event for keys that no client touches (`docs/notifications.md#expired`).
//!
//! When a timer fires, the primary locks the key, reads a majority of its homes, and replaces the value with a tombstone unless its TTL has
//! been extended. The tombstone stops other nodes, and later writes, from publishing the event again.
//!
//! Each region sends the event to its own subscribers, even if the tombstone of another has arrived first. With `commands_in`, only the
//! region that it names does.
//!
//! The expired values of a bucket that is close to its quota are replaced in the same way, so that they stop counting. Unlike reclaiming
//! them, that needs only a quorum.
//!
//! The same timers remove expired fields for the `hexpired` event. While clients cache keys, every home keeps them, and reports each expiry.

use super::takeover;
use super::takeover::Role;
use crate::coordinate::{self, within};
use crate::env::Mono;
use crate::peers::Arrival;
use crate::replica::Replica;
use crate::shard::Layer;
use crate::transact::Transactor;
use futures_util::future::join_all;
use gramme_core::collection::{Edits, field_ttls};
use gramme_core::limits::{EXPIRING_TOGETHER_MAX, EXPIRY_TIMERS_MAX};
use gramme_core::notifications::Event;
use gramme_core::{Context, Key, PartitionId, Record};
use gramme_wire::pubsub::Subject;
use gramme_wire::transact::TakeoverPolicy;
use gramme_wire::{Op, Put};
use std::cell::Cell;
use std::rc::Rc;
use std::time::Duration;

#[derive(Default)]
pub(super) struct Expiring {
    /// Whether anything needed timers at the last check.
    is_wanted: Cell<bool>,
    /// Whether a task reads timers from the disk.
    is_loading: Cell<bool>,
    /// Whether a task replaces expired values.
    is_tombstoning: Cell<bool>,
}

/// Called ten times a second.
pub(crate) fn watch_expiry(node: &Transactor) {
    let state = &node.primary.expiring;
    let (flags, is_tracked) = (node.env.notifications().flags, node.env.is_tracked());
    let is_wanted = flags.wants(Event::Expired) || flags.wants(Event::Hexpired) || is_tracked;
    let tight =
        Vec::from_iter(node.env.quotas().tight_buckets().filter(|name| !node.is_strict(name)).cloned());
    let has_timers = is_wanted || !tight.is_empty();
    if !state.is_wanted.replace(has_timers) && !has_timers {
        return;
    }
    let capacity = EXPIRY_TIMERS_MAX / node.layout().partitions();
    for (partition, home) in node.homes() {
        match is_first(node, partition) {
            true => home.keep_timers(capacity, is_wanted, &tight),
            false => home.keep_timers(capacity, is_tracked, &[]),
        }
        publish_replaced(node, &home);
    }
    if !state.is_loading.replace(true) {
        node.spawn("load timers", async |node| {
            join_all(node.homes().iter().map(|(_, home)| home.load_timers())).await;
            node.primary.expiring.is_loading.set(false);
        });
    }
    if !state.is_tombstoning.replace(true) {
        node.spawn("expire", async |node| {
            expire_due(&node).await;
            node.primary.expiring.is_tombstoning.set(false);
        });
    }
}

fn is_first(node: &Transactor, partition: PartitionId) -> bool {
    node.first_reachable(partition, &[]) == Some(node.id()) || node.is_primary(partition)
}

/// Removes the expired fields of a hash, if this node is its first home. The write takes the key's lock, so it waits for any command that
/// has still seen them. After a failure, the reclaim queue tries again.
pub(crate) async fn remove_expired_fields(node: &Transactor, home: &Replica, key: &Key) {
    let (env, partition) = (&node.env, home.partition());
    let own = node.store.latest(&home.row(key)).await.ok();
    let next_ms = own.and_then(|own| field_ttls::next_expiry_ms(own.record()));
    if next_ms.is_some_and(|at_ms| at_ms <= env.past_ms(0)) && is_first(node, partition) {
        let put = Put::with_op(key.clone(), Op::edit(Edits::remove_expired()), env.new_request_id());
        let (put, now) = (Put { context: Some(Context::blind()), ..put }, env.now());
        _ = coordinate::put(node, partition, put, Arrival::from_here(now), now + node.timeouts().request())
            .await;
    }
}

/// Publishes the events of expired values that other regions have replaced. A member publishes those of its own writes.
fn publish_replaced(node: &Transactor, home: &Replica) {
    for (key, author) in home.take_replaced() {
        if node.live().member(author).is_none() && node.commands_region(key.bucket()).is_none() {
            for (channel, message) in node.env.notifications().flags.messages(&key, Event::Expired) {
                node.env.publish(Subject::Channel, &channel, &message);
            }
        }
    }
}

async fn expire_due(node: &Transactor) {
    loop {
        // This is 0 while the node does not trust its system clock: a wrong clock must not delete values.
        let (now_ms, homes) = (node.env.past_ms(0), node.homes());
        let mut due: Vec<(&Rc<Replica>, Key)> = Vec::new();
        // Round-robin over the partitions, so that none waits for another's backlog.
        while due.len() < EXPIRING_TOGETHER_MAX {
            let before = due.len();
            due.extend(homes.iter().filter_map(|(_, home)| Some((home, home.pop_timer(now_ms)?))));
            if due.len() == before {
                break;
            }
        }
        if due.is_empty() {
            return;
        }
        let expire_or_retry = async |(home, key): (&Rc<Replica>, Key)| {
            if expire(node, home, &key, now_ms).await.is_none() {
                home.set_timer(&key, node.env.time_ms() + RETRY_MS);
            }
        };
        join_all(due.into_iter().map(expire_or_retry)).await;
        node.env.yield_now().await;
    }
}

/// Returns `None` if the key must be retried.
async fn expire(node: &Transactor, home: &Replica, key: &Key, now_ms: u64) -> Option<()> {
    let (env, partition, settings) = (&node.env, home.partition(), node.settings(key.bucket()));
    let (row, own) = (home.row(key), node.store.latest(&home.row(key)).await.ok()?.without_large_value());
    let (record, field_ms) = (own.record(), field_ttls::next_expiry_ms(own.record()));
    let times = record.siblings().iter().filter_map(|sibling| sibling.expires_ms());
    let (past, future): (Vec<u64>, Vec<u64>) =
        times.chain(record.expires_ms()).chain(field_ms).partition(|&at_ms| at_ms <= now_ms);
    if !past.is_empty() {
        env.report_change(&row, None);
    }
    let is_tight =
        env.quotas().tight_buckets().any(|name| name == key.bucket()) && !node.is_strict(key.bucket());
    let must_replace = |record: &Record| {
        env.notifications().owes_expired(record, settings.mode, now_ms)
            || is_tight && record.expired(now_ms).is_some()
    };
    if !must_replace(record) || node.commands_region(key.bucket()).is_some() || !is_first(node, partition) {
        future.into_iter().min().into_iter().for_each(|at_ms| home.set_timer(key, at_ms));
        if field_ms.is_some_and(|at_ms| at_ms <= now_ms)
            && record.expires_ms().is_none_or(|at_ms| at_ms > now_ms)
        {
            remove_expired_fields(node, home, key).await;
        }
        return Some(());
    }
    let _share = node.primary.removals.share_for(&own).await;
    if takeover::resolve_role(node, partition, TakeoverPolicy::No, true, node.is_fit()) != Role::Primary {
        return None;
    }
    coordinate::can_reach_w(node, partition, settings.w).ok()?;
    let _in_flight = node.track_in_flight();
    let lock =
        within(node, env.now() + LOCK_WAIT, node.lock_locally(partition, key, node.next_stamp())).await?;
    let deadline = env.now() + node.timeouts().request();
    let record = read_majority(node, partition, key, deadline).await?;
    node.has_all_changes(partition, key).then_some(())?;
    // If another home had a longer TTL, the merge has set the next timer.
    if must_replace(&record) {
        let burial = coordinate::tombstone_expired_as_primary(node, key, now_ms, deadline).await.ok()?;
        drop(lock);
        if let Some(burial) = burial {
            // A tombstone that too few nodes have confirmed reaches the others later.
            _ = burial.finish().await;
        }
    }
    Some(())
}

/// Reads a key into this node's own copy, from a majority of its homes or from all reachable nodes if there are fewer.
pub(crate) async fn read_majority(
    node: &Transactor,
    partition: PartitionId,
    key: &Key,
    deadline: Mono,
) -> Option<Record> {
    let (n, reachable) = (node.layout().n(), 1 + node.peers().filter(|&peer| node.reaches(peer)).count());
    let need = node.settings(key.bucket()).r.resolve(n).unwrap_or(n).max(reachable.min(n / 2 + 1));
    Some(coordinate::read_into_own_copy(node, partition, key, (need, 0), deadline).await.ok()?.0)
}

/// Short, so that a key locked by a slow script does not delay the others.
const LOCK_WAIT: Duration = Duration::from_millis(100);
const RETRY_MS: u64 = 100;

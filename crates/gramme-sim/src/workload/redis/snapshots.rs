//! A client that takes snapshots while the Redis clients work, and reads them as a backup and a follower do.

use super::RedisOptions;
use super::client::Shared;
use crate::world::rng::Rng;
use crate::world::timer::Sleep;
use gramme_core::bucket::{BUCKETS_OF_DATABASES, Mode};
use gramme_core::{Content, Key, PartitionId, Record, View};
use gramme_node::request::{Call, Copied, CopyPage, Response, Snapshot, SnapshotCall};
use gramme_wire::Reason;
use gramme_wire::snapshot::Follow;
use serde::{Deserialize, Serialize};
use std::cell::RefCell;
use std::collections::BTreeMap;
use std::rc::Rc;

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SnapshotOptions {
    /// How many bytes of old values a view keeps in memory.
    pub view_bytes_max: usize,
    pub page_keys_max: u32,
    /// The longest that the client keeps a snapshot, and reads it again and again.
    pub open_ms_max: u64,
}

/// A snapshot that was read completely.
#[derive(Debug)]
pub struct ReadSnapshot {
    /// When the client asked for it, and when it got its id, in microseconds.
    pub invoked: u64,
    pub returned: u64,
    /// The values in the database of the Redis clients.
    pub values: BTreeMap<String, Content>,
    /// A key that differs between two reads of it.
    pub unstable_key: Option<Key>,
    /// A key that differs between the snapshot and the previous one with the changes applied.
    pub missed_change: Option<Key>,
}

pub(super) struct SnapshotClient {
    pub(super) shared: Rc<Shared>,
    pub(super) options: SnapshotOptions,
    pub(super) partitions: usize,
    pub(super) rng: Rng,
    pub(super) results: Rc<RefCell<Vec<ReadSnapshot>>>,
}

type Records = BTreeMap<Key, Record>;

impl SnapshotClient {
    /// Takes snapshots in and between the bursts of the other clients.
    pub(super) async fn run(mut self, clients: RedisOptions) {
        let (world, mut previous) = (self.shared.cluster.world().clone(), None);
        for start_ms in (clients.from_ms..clients.until_ms).step_by(clients.period_ms as usize) {
            Sleep::until(world.clone(), start_ms * 1_000_000).await;
            for _ in 0..SNAPSHOTS_PER_BURST {
                let pause_us = self.rng.pick(&[2_000, 20_000, clients.period_ms * 500]);
                Sleep::span(world.clone(), self.rng.below(pause_us) * 1000).await;
                if world.now() >= clients.until_ms * 1_000_000 {
                    return;
                }
                previous = self.take_and_read(previous.as_ref()).await.or(previous);
            }
        }
    }

    /// Returns the snapshot's id and records, as `previous` has them of the last one.
    async fn take_and_read(&mut self, previous: Option<&(u64, Records)>) -> Option<(u64, Records)> {
        let world = self.shared.cluster.world().clone();
        let (host, invoked) = (self.rng.pick(&self.shared.doors), world.now() / 1000);
        let follow = Follow { follower: 1, since: previous.map(|&(id, _)| id) };
        let Response::Snapshot(snapshot) = self.call(host, SnapshotCall::Take(Some(follow))).await? else {
            return None;
        };
        let (Snapshot { id, time_ms, .. }, returned) = (snapshot, world.now() / 1000);
        let records = self.read(host, |page| SnapshotCall::Copy(id, page)).await;
        let (mut unstable_key, mut missed_change) = (None, None);
        let open_ms = self.rng.pick(&[0, 30, self.options.open_ms_max]);
        let rereads = open_ms.div_ceil(REREAD_MS);
        for records in std::iter::repeat_n(&records, rereads as usize).flatten() {
            Sleep::span(world.clone(), open_ms / rereads * 1_000_000).await;
            let Some(again) = self.read(host, |page| SnapshotCall::Copy(id, page)).await else { break };
            unstable_key = unstable_key.or(difference(records, &again, time_ms));
        }
        if let (Some(records), Some((_, before))) = (&records, previous.filter(|_| snapshot.has_changes))
            && let Some(changes) = self.read(host, |page| SnapshotCall::CopyChanges(id, page)).await
        {
            world.log.borrow_mut().count("snapshot changes read");
            missed_change =
                difference(records, &before.clone().into_iter().chain(changes).collect(), time_ms);
        }
        // A backup that is killed does not close its snapshot.
        if self.rng.chance(800) {
            self.call(host, SnapshotCall::Close(id)).await;
        }
        let (records, bucket) = (records?, BUCKETS_OF_DATABASES[usize::from(self.shared.cluster.database())]);
        let values = records.iter().filter(|(key, _)| key.bucket() == bucket).filter_map(|(key, record)| {
            Some((String::from_utf8_lossy(key.key()).into_owned(), visible(record, time_ms)?))
        });
        world.log.borrow_mut().count("snapshot read");
        self.results.borrow_mut().push(ReadSnapshot {
            invoked,
            returned,
            values: values.collect(),
            unstable_key,
            missed_change,
        });
        Some((id, records))
    }

    async fn read(&mut self, mut host: usize, call: impl Fn(CopyPage) -> SnapshotCall) -> Option<Records> {
        let (mut records, mut failures) = (Records::new(), 0);
        for partition in (0..self.partitions as u16).map(PartitionId) {
            let mut after = None;
            loop {
                let page = CopyPage { partition, after: after.clone(), keys_max: self.options.page_keys_max };
                match self.call(host, call(page)).await {
                    Some(Response::Copied(Copied { entries, next_after, .. })) => {
                        records.extend(entries);
                        after = next_after;
                        if after.is_none() {
                            break;
                        }
                    }
                    Some(Response::Failed(failure)) if matches!(failure.reason, Reason::Invalid(_)) => {
                        return None;
                    }
                    _ if failures == FAILURES_MAX => return None,
                    _ => failures += 1,
                }
                if self.rng.chance(100) {
                    host = self.rng.pick(&self.shared.doors);
                }
            }
        }
        Some(records)
    }

    async fn call(&self, host: usize, call: SnapshotCall) -> Option<Response> {
        let (cluster, call) = (&self.shared.cluster, Call::new(CALL_MS, call.into()));
        cluster.world().within(2 * CALL_MS, cluster.call(host, call)).await?.response()
    }
}

/// Returns a key whose value differs.
fn difference(one: &Records, other: &Records, now_ms: u64) -> Option<Key> {
    let value = |records: &Records, key| records.get(key).and_then(|record| visible(record, now_ms));
    one.keys().chain(other.keys()).find(|&key| value(one, key) != value(other, key)).cloned()
}

/// Returns what a Redis client would read.
fn visible(record: &Record, now_ms: u64) -> Option<Content> {
    let mut record = record.clone();
    record.resolve(now_ms);
    match record.view(Mode::Lww, now_ms) {
        View::One(sibling) => Some(sibling.content.clone()),
        _ => None,
    }
}

const SNAPSHOTS_PER_BURST: usize = 3;
const REREAD_MS: u64 = 250;
const CALL_MS: u64 = 1_500;
const FAILURES_MAX: usize = 2;

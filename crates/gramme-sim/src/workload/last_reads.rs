//! The final requests, after the clients have finished: a read of every key, a listing of every bucket, and the bucket settings.

use crate::harness::cluster::Cluster;
use crate::workload::OWN;
use crate::workload::options::RunOptions;
use crate::world::timer::Sleep;
use crate::world::{host_of, name};
use bytes::Bytes;
use gramme_core::bucket::{BucketSettings, Level, Mode};
use gramme_core::{Key, Layout, PartitionId, Record, ring};
use gramme_node::request::{AdminRequest, Call, Get, ListPage, Listed, Request, Response, Verify};
use gramme_wire::Reason;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

/// Sends the final requests of a run. Simulated time passes meanwhile.
pub struct FinalReader<'a> {
    pub cluster: &'a Cluster,
    pub layout: Arc<Layout>,
    /// The members of that layout, which get the requests.
    pub hosts: Vec<usize>,
    /// The options of the run.
    pub options: &'a RunOptions,
    /// Every key that clients use.
    pub keys: &'a [Key],
}

impl FinalReader<'_> {
    /// Reads every key once from all its homes. Returns the keys that could not be read, with the reason. It pauses before each read,
    /// because coordinators may briefly avoid a host whose slow disk is still repairing the previous key.
    pub fn read_all(&self) -> Vec<(Key, String)> {
        let mut unread = Vec::new();
        for key in 0..self.keys.len() {
            self.pause(PAUSE_NS);
            if let Err(reason) = self.read_one(key) {
                unread.push((self.keys[key].clone(), reason));
            }
        }
        unread
    }

    /// Reads one key from all its homes. The reply of a home whose directory was wiped does not count toward the quorum, so a fallback
    /// takes its place or the read is refused. The home is repaired in both cases. Such a home is not used as the coordinator, because it
    /// would not count its own reply.
    fn read_one(&self, key: usize) -> Result<(), String> {
        let homes = self.layout.homes(ring::partition_of(&self.keys[key], self.options.partitions));
        let unprovable = homes.iter().any(|&home| host_of(home).is_some_and(|h| self.cluster.was_wiped(h)));
        let mut last = "no node could be asked".to_string();
        let intact: Vec<usize> =
            self.hosts.iter().copied().filter(|&host| !self.cluster.was_wiped(host)).collect();
        for attempt in 0..READ_ATTEMPTS {
            let host = intact[(key + attempt) % intact.len()];
            let get =
                Get { key: self.keys[key].clone(), r: Some(Level::All), pr: 0, min: None, explain: true };
            match self.call(host, Request::Get(get)) {
                Some(Response::Got(_)) => return Ok(()),
                Some(Response::Failed(failure))
                    if unprovable && matches!(failure.reason, Reason::Unavailable | Reason::Unproven(_)) =>
                {
                    return Ok(());
                }
                other => last = format!("{other:?}"),
            }
            // Give the nodes time to repair damaged rows before the next attempt.
            self.pause(PAUSE_NS);
        }
        Err(last)
    }

    fn pause(&self, ns: u64) {
        let world = self.cluster.world().clone();
        world.run_for(ns, Sleep::span(world.clone(), ns));
    }

    /// Returns the settings of one bucket as each host reports them.
    pub fn settings(&self) -> BTreeMap<String, Vec<BucketSettings>> {
        let settings_at = |host| match self.call(host, Request::Bucket(OWN.to_string())) {
            Some(Response::Bucket(settings)) => Some(settings),
            _ => None,
        };
        let all = self.hosts.iter().copied().filter_map(settings_at).collect();
        BTreeMap::from([(OWN.to_string(), all)])
    }

    /// Returns the complete listing of each bucket, or `None` if every node refused some page.
    pub fn list_all(&self) -> BTreeMap<String, Option<Vec<Bytes>>> {
        let buckets: BTreeSet<String> = self.keys.iter().map(|key| key.bucket().to_string()).collect();
        buckets.into_iter().map(|bucket| (bucket.clone(), self.list_bucket(&bucket))).collect()
    }

    fn list_bucket(&self, bucket: &str) -> Option<Vec<Bytes>> {
        let mut keys = Vec::new();
        for partition in 0..self.options.partitions {
            let mut after = None;
            loop {
                let page = ListPage {
                    partition: PartitionId(partition as u16),
                    bucket: bucket.to_string(),
                    prefix: Bytes::new(),
                    after: after.take(),
                    keys_max: 2,
                    values: false,
                    r: None,
                };
                // A listing may be the first to find a damaged row. With N=2 it fails until the home has repaired that.
                let after_repair = || {
                    self.pause(REPAIR_NS);
                    self.list_page(&page, 1)
                };
                let listed = match self.list_page(&page, 1).or_else(after_repair) {
                    Some(listed) => listed,
                    // The reply of a wiped home does not count toward the quorum, and with N=2 no other home can replace it.
                    None if self.options.n < 3 => return Some(keys),
                    None => return None,
                };
                keys.extend(listed.entries.into_iter().map(|(key, _)| key));
                match listed.next_after {
                    Some(next) => after = Some(next),
                    None => break,
                }
            }
        }
        Some(keys)
    }

    /// Returns the records of a bucket's keys, with its mode and the time of the last page. `None` if every node refused some page.
    pub fn list_records(&self, bucket: &str) -> Option<(BTreeMap<Bytes, Record>, Mode, u64)> {
        let (mut records, mut mode, mut now_ms) = (BTreeMap::new(), Mode::Lww, 0);
        for partition in (0..self.options.partitions).map(|partition| PartitionId(partition as u16)) {
            let (bucket, prefix) = (bucket.to_owned(), Bytes::new());
            let mut page =
                ListPage { partition, bucket, prefix, after: None, keys_max: 512, values: true, r: None };
            loop {
                let listed = self.list_page(&page, READ_ATTEMPTS)?;
                records.extend(listed.entries);
                (mode, now_ms, page.after) = (listed.mode, listed.now_ms, listed.next_after);
                if page.after.is_none() {
                    break;
                }
            }
        }
        Some((records, mode, now_ms))
    }

    /// Asks the hosts in turn for a page, each at most `attempts` times.
    fn list_page(&self, page: &ListPage, attempts: usize) -> Option<Listed> {
        let mut hosts = self.hosts.iter().cycle().take(attempts * self.hosts.len());
        hosts.find_map(|&host| match self.call(host, Request::List(page.clone()))? {
            Response::Listed(listed) => Some(listed),
            _ => None,
        })
    }

    /// Makes every shard scrub all its rows. Returns a description of each shard whose stored Merkle trees were wrong, or that did not
    /// finish.
    pub fn verify_trees(&self) -> Vec<String> {
        let shards = || self.hosts.iter().flat_map(|&host| (0..self.options.shards).map(move |s| (host, s)));
        for (host, shard) in shards() {
            self.call_shard(host, shard, AdminRequest::Verify(None).into());
        }
        let mut wrong = Vec::new();
        for (host, shard) in shards() {
            let Some(verify) = (0..VERIFY_POLLS).find_map(|_| self.verified(host, shard)) else {
                wrong.push(format!("shard {shard} of {} did not reread what it holds", name(host)));
                continue;
            };
            if verify.mismatches > 0 {
                let text =
                    format!("{} trees of shard {shard} of {} were wrong", verify.mismatches, name(host));
                wrong.push(text);
            }
        }
        wrong
    }

    /// Returns the result of a shard's scrub if it has finished; otherwise waits for a while.
    fn verified(&self, host: usize, shard: usize) -> Option<Verify> {
        let verify = match self.call_shard(host, shard, AdminRequest::Repair.into()) {
            Some(Response::Repair(status)) => status.verify.filter(|verify| !verify.running),
            _ => None,
        };
        if verify.is_none() {
            self.pause(VERIFY_NS);
        }
        verify
    }

    fn call(&self, host: usize, request: Request) -> Option<Response> {
        let shard = request.shard(self.options.partitions, self.options.shards);
        self.call_shard(host, shard, request)
    }

    fn call_shard(&self, host: usize, shard: usize, request: Request) -> Option<Response> {
        let cluster = self.cluster.clone();
        let call = Call::new(REQUEST_MS, request);
        let future = async move { cluster.call_shard(host, shard, call).await };
        self.cluster.world().run_for(2 * REQUEST_MS * 1_000_000, future)?.response()
    }
}

const REQUEST_MS: u64 = 1_000;
/// The time between two checks of whether a shard has finished its scrub.
const VERIFY_NS: u64 = 1_000_000_000;
const VERIFY_POLLS: usize = 30;
/// The time between two attempts to read a key.
const PAUSE_NS: u64 = 150_000_000;
const READ_ATTEMPTS: usize = 6;
/// The time within which a home repairs a damaged row that it has found.
const REPAIR_NS: u64 = 1_000_000_000;

//! A consumer that mirrors buckets from their change feeds, and a client that puts and deletes keys for it. The consumer moves from node to
//! node, stays away, and crashes back to the cursors that it has saved.

use crate::harness::cluster::Cluster;
use crate::workload::Work;
use crate::world::rng::Rng;
use crate::world::timer::Sleep;
use bytes::Bytes;
use gramme_core::bucket::BucketSettings;
use gramme_core::feed::{Cursor, FeedId, Position};
use gramme_core::{Content, Key, PartitionId, Record, RegionId, RequestId};
use gramme_node::feed::{Batch, CALL_MS, Reader};
use gramme_node::request::{AdminRequest, Call, Request, Response};
use gramme_wire::{Put, Reason};
use serde::{Deserialize, Serialize};
use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct FeedOptions {
    /// The buckets that are mirrored. [`MIRRORED`] gets a client of its own.
    pub buckets: Vec<String>,
    pub retention_s: u32,
    pub page_records_max: usize,
    /// The longest time for which the consumer stays away.
    pub away_ms: u64,
    /// Whether the consumer may have to start over.
    pub may_reset: bool,
}

/// What the consumer has of one partition of one bucket.
pub struct Mirror {
    pub bucket: String,
    pub partition: PartitionId,
    pub records: BTreeMap<Bytes, Record>,
    saved: Option<String>,
    /// How often the consumer has had to drop a cursor that it had saved.
    pub resets: usize,
    /// The keys that it has got since it last went back to a saved cursor.
    delivered: BTreeSet<Bytes>,
    /// The keys for which the feed has delivered a value after the write that replaced it.
    pub rolled_back: Vec<Bytes>,
}

pub type Mirrors = Vec<Rc<RefCell<Mirror>>>;

pub fn mirrors(options: &FeedOptions, partitions: usize) -> Mirrors {
    let of_bucket = |bucket: &String| {
        let mirror = |partition| Mirror {
            bucket: bucket.clone(),
            partition: PartitionId(partition as u16),
            records: BTreeMap::new(),
            saved: None,
            resets: 0,
            delivered: BTreeSet::new(),
            rolled_back: Vec::new(),
        };
        Vec::from_iter((0..partitions).map(|partition| Rc::new(RefCell::new(mirror(partition)))))
    };
    options.buckets.iter().flat_map(of_bucket).collect()
}

impl Mirror {
    fn id(&self) -> FeedId<'_> {
        FeedId { region: RegionId(1), bucket: &self.bucket, partition: self.partition }
    }

    fn resume(&mut self, now_ms: u64) -> Reader {
        self.delivered.clear();
        let saved = self
            .saved
            .as_ref()
            .map(|token| Cursor::from_token(token, self.id()).expect("the token is intact"));
        Reader::new(&self.bucket, self.partition, saved, false, now_ms)
    }

    fn apply(&mut self, Batch { is_reset, changes }: Batch, saves: bool) {
        if is_reset {
            self.resets += usize::from(self.saved.take().is_some());
            self.records.clear();
        }
        for (key, record) in changes.entries {
            let before = self.records.get(&key).filter(|_| self.delivered.contains(&key));
            let was_replaced =
                |dot| before.is_some_and(|before| before.clock.covers(dot) && before.sibling(dot).is_none());
            if record.values(0).any(|value| was_replaced(value.dot)) {
                self.rolled_back.push(key.clone());
            }
            self.delivered.insert(key.clone());
            self.records.insert(key, record);
        }
        if saves {
            self.saved = Some(
                changes.cursor.to_token(self.id(), Position { current_ms: 0, mode: Some(changes.mode) }),
            );
        }
    }
}

/// A client of the nodes of the first region.
#[derive(Clone)]
pub struct FeedClient {
    pub cluster: Cluster,
    pub options: FeedOptions,
    pub hosts: Vec<usize>,
}

impl FeedClient {
    pub fn tasks(&self, seed: u64, mirrors: &Mirrors, until_ms: u64) -> Vec<Work> {
        let consumer = |(number, mirror): (usize, &Rc<RefCell<Mirror>>)| {
            Box::pin(self.clone().consume(mirror.clone(), Rng::stream(seed, "feed", number as u64), until_ms))
                as _
        };
        let has_writer = self.options.buckets.iter().any(|bucket| bucket == MIRRORED);
        let writer = has_writer
            .then(|| Box::pin(self.clone().write(Rng::stream(seed, "feed writer", 0), until_ms)) as _);
        mirrors.iter().enumerate().map(consumer).chain(writer).collect()
    }

    async fn write(self, mut rng: Rng, until_ms: u64) {
        while self.now_ms() < until_ms {
            let longest_ms = rng.pick(&[5, 5, 600]);
            self.pause(1 + rng.below(longest_ms)).await;
            let key =
                Key::new(MIRRORED, format!("keys/{}", rng.below(KEYS)).as_bytes()).expect("a valid key");
            let content = if rng.chance(550) {
                Content::Value(rng.draw().to_string().into())
            } else {
                Content::Tombstone
            };
            let (id, ttl_ms) =
                (RequestId(u128::from(rng.draw()) << 64 | 1), rng.pick(&[None, None, None, Some(300)]));
            let put = Put {
                ttl_ms: ttl_ms.filter(|_| content != Content::Tombstone),
                ..Put::new(key, content, id)
            };
            let w = rng.chance(300).then_some(gramme_core::bucket::Level::One);
            self.call(rng.pick(&self.hosts), Call::new(1000, Request::Put(Box::new(Put { w, ..put })))).await;
        }
    }

    async fn consume(self, mirror: Rc<RefCell<Mirror>>, mut rng: Rng, until_ms: u64) {
        let (mut reader, mut host) = (mirror.borrow_mut().resume(0), rng.pick(&self.hosts));
        while self.now_ms() < until_ms {
            if !self.step(&mut reader, &mirror, host, rng.chance(700)).await || rng.chance(400) {
                host = rng.pick(&self.hosts);
            }
            match rng.below(16) {
                0 => reader = mirror.borrow_mut().resume(self.now_ms()),
                1 | 2 => {
                    self.pause(rng.below(self.options.away_ms).min(until_ms.saturating_sub(self.now_ms())))
                        .await
                }
                3..=6 => self.pause(rng.below(400)).await,
                _ => {}
            }
        }
    }

    /// Continues from the saved cursor until the consumer has caught up, and returns whether it has in time.
    pub async fn catch_up(self, mirror: Rc<RefCell<Mirror>>, first_host: usize) -> bool {
        let (mut reader, until_ms) = (mirror.borrow_mut().resume(self.now_ms()), self.now_ms() + CATCH_UP_MS);
        let mut turn = first_host;
        while !reader.is_current() && self.now_ms() < until_ms {
            turn += usize::from(
                !self.step(&mut reader, &mirror, self.hosts[turn % self.hosts.len()], true).await,
            );
        }
        reader.is_current()
    }

    /// Makes one call, and returns whether it has succeeded.
    async fn step(&self, reader: &mut Reader, mirror: &RefCell<Mirror>, host: usize, saves: bool) -> bool {
        let call = Call::new(CALL_MS, Request::Feed(Box::new(reader.next_call(self.now_ms()))));
        match self.call(host, call).await {
            Some(Response::Fed(fed)) => {
                let is_progress = fed.is_progress();
                if let Some(batch) = reader.on_response(*fed, self.now_ms()) {
                    let had_cursor = mirror.borrow().saved.is_some();
                    self.cluster.world().log.borrow_mut().count(if batch.is_reset && had_cursor {
                        "feed reset"
                    } else {
                        "feed page"
                    });
                    mirror.borrow_mut().apply(batch, saves);
                }
                if is_progress {
                    return true;
                }
            }
            Some(Response::Failed(failure)) if matches!(failure.reason, Reason::Invalid(_)) => {
                let bucket = mirror.borrow().bucket.clone();
                self.switch_on(host, bucket).await;
            }
            _ => reader.on_failure(),
        }
        self.pause(200).await;
        false
    }

    /// At first this yields to the settings of the other workloads. Later it adds the feed to those.
    async fn switch_on(&self, host: usize, bucket: String) {
        let Some(Response::Bucket(mut settings)) =
            self.call(host, Call::new(1000, Request::Bucket(bucket.clone()))).await
        else {
            return;
        };
        if bucket == MIRRORED {
            settings.mode = gramme_core::bucket::Mode::Lww;
        }
        let is_default = self.now_ms() < SETTLED_MS || bucket == MIRRORED;
        let settings = BucketSettings { feed_s: self.options.retention_s, ..settings };
        let request = if is_default {
            AdminRequest::SetBucketDefault(bucket, settings).into()
        } else {
            AdminRequest::SetBucket(bucket, settings).into()
        };
        self.call(host, Call::new(1000, request)).await;
    }

    async fn call(&self, host: usize, call: Call) -> Option<Response> {
        self.cluster.world().within(call.timeout_ms + 500, self.cluster.call(host, call)).await?.response()
    }

    async fn pause(&self, ms: u64) {
        Sleep::span(self.cluster.world().clone(), ms * 1_000_000).await;
    }

    fn now_ms(&self) -> u64 {
        self.cluster.world().now() / 1_000_000
    }
}

pub const MIRRORED: &str = "mirrored";
const KEYS: u64 = 32;
/// By this time, the other workloads have made their settings.
const SETTLED_MS: u64 = 2_500;
/// This includes the minute after which a consumer gives up on lost writes.
pub const CATCH_UP_MS: u64 = 90_000;

//! Clients that fill two buckets, while another one flushes them as FLUSHDB does. Each write adds a unique number to its key, as a sibling
//! or as a field of a hash, so a read shows exactly which writes are there. [`crate::check::flush`] checks what they record.

use crate::check::history::History;
use crate::harness::cluster::{CallResult, Cluster};
use crate::workload::Work;
use crate::workload::cache::parse_version;
use crate::workload::client::outcome_of;
use crate::world::rng::Rng;
use crate::world::timer::Sleep;
use bytes::Bytes;
use gramme_core::bucket::{BUCKETS_OF_DATABASES, BucketSettings, Mode};
use gramme_core::limits::REQUEST_MS;
use gramme_core::ring::partition_of;
use gramme_core::{Content, Context, Key, Outcome, PartitionId, Record, RequestId, collection};
use gramme_node::request::{AdminRequest, Call, Get, ListPage, Request, Response};
use gramme_wire::resp::Reply;
use gramme_wire::transact::{Command, Run};
use gramme_wire::{Expect, Put};
use serde::{Deserialize, Serialize};
use std::cell::RefCell;
use std::collections::BTreeSet;
use std::ops::Range;
use std::rc::Rc;

/// The flushes of one run.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct FlushOptions {
    /// How many records a page of a pull or a flush has at most.
    pub page_records_max: usize,
    /// The mean pause between two flushes.
    pub pause_ms: u64,
    /// Whether clients also change hashes, with Redis commands.
    pub has_hashes: bool,
}

/// What the clients did, in the order in which the requests ended. Times are in nanoseconds.
#[derive(Debug, Default)]
pub struct FlushHistory {
    pub writes: Vec<Write>,
    pub removals: Vec<Removal>,
    pub reads: Vec<Read>,
    /// The numbers of the writes that have succeeded on condition that their key had no value.
    pub created: BTreeSet<u64>,
}

/// A write that adds a number to a key.
#[derive(Clone, Debug)]
pub struct Write {
    pub key: Key,
    pub number: u64,
    pub outcome: Outcome,
    /// Whether a second node may have coordinated it too, which makes that copy a late retry.
    pub is_retried: bool,
    pub span: Range<u64>,
}

/// A flush of a partition, or a delete of a key.
#[derive(Clone, Debug)]
pub struct Removal {
    pub bucket: &'static str,
    pub partition: PartitionId,
    pub key: Option<Key>,
    pub has_succeeded: bool,
    pub span: Range<u64>,
}

#[derive(Clone, Debug)]
pub struct Read {
    pub key: Key,
    pub numbers: BTreeSet<u64>,
    pub span: Range<u64>,
}

/// The bucket whose keys have one sibling for each write.
pub const SIBLINGS: &str = "flushed";
/// The bucket whose keys are hashes, with one field for each write.
pub const HASHES: &str = BUCKETS_OF_DATABASES[DATABASE as usize];

/// Returns the numbers that a reader of a record sees.
pub fn numbers_in(key: &Key, record: &Record) -> BTreeSet<u64> {
    if key.bucket() == SIBLINGS {
        return record
            .siblings()
            .iter()
            .filter_map(|sibling| parse_version(sibling.live_value(0)?))
            .collect();
    }
    let hash = collection::visible(record, 0);
    hash.iter().flat_map(|hash| hash.iter()).filter_map(|(field, _)| parse_version(field)).collect()
}

/// Returns the work of each client of a run.
pub fn clients(seed: u64, cluster: &Cluster, history: &Rc<RefCell<History>>) -> Vec<Work> {
    let Some(options) = cluster.options().flush else { return Vec::new() };
    let client = |number: u64| FlushClient {
        options,
        cluster: cluster.clone(),
        history: history.clone(),
        rng: Rng::stream(seed, "flush", number),
        last_number: number << 32,
    };
    let writers = (1..=WRITERS).map(|number| Box::pin(client(number).write_and_read()) as _);
    writers.chain([Box::pin(client(0).flush_now_and_then()) as _]).collect()
}

struct FlushClient {
    options: FlushOptions,
    cluster: Cluster,
    history: Rc<RefCell<History>>,
    rng: Rng,
    last_number: u64,
}

impl FlushClient {
    async fn flush_now_and_then(mut self) {
        let settings = BucketSettings { mode: Mode::Lww, ..BucketSettings::default_for(HASHES) };
        Sleep::until(self.cluster.world().clone(), SETTINGS_MS * 1_000_000).await;
        self.call(AdminRequest::SetBucket(HASHES.to_owned(), settings).into()).await;
        while self.pause(self.options.pause_ms).await {
            let bucket = self.draw_bucket();
            for partition in (0..self.cluster.options().partitions).map(|number| PartitionId(number as u16)) {
                let began = self.now();
                let has_succeeded = self.flush(bucket, partition).await.is_some();
                if !has_succeeded {
                    self.cluster.world().log.borrow_mut().count("flush failed");
                }
                self.record_removal(Removal {
                    bucket,
                    partition,
                    key: None,
                    has_succeeded,
                    span: began..self.now(),
                });
            }
        }
    }

    /// Has the homes flush a partition, and deletes the remaining keys one by one.
    async fn flush(&mut self, bucket: &str, partition: PartitionId) -> Option<()> {
        let Response::Flushed(_) = self.call(Request::Flush(partition, bucket.to_owned())).await? else {
            return None;
        };
        let (bucket, prefix) = (bucket.to_owned(), Bytes::new());
        let page = ListPage { partition, bucket, prefix, after: None, keys_max: 512, values: false, r: None };
        let Response::Listed(listed) = self.call(Request::List(page.clone())).await? else { return None };
        for (name, record) in &listed.entries {
            self.delete(Key::new(&page.bucket, name).ok()?, Context::from_record(record, None)).await?;
        }
        listed.next_after.is_none().then_some(())
    }

    async fn delete(&mut self, key: Key, context: Context) -> Option<()> {
        let put = Put { context: Some(context), ..self.put(key, |_| Content::Tombstone) };
        matches!(self.call(Request::Put(Box::new(put))).await?, Response::Done(_)).then_some(())
    }

    async fn write_and_read(mut self) {
        while self.pause(THINK_MS).await {
            let key = self.draw_key();
            match (self.rng.below(20), key.bucket() == SIBLINGS) {
                (0..9, true) => _ = self.read(key).await,
                (0..9, false) => self.read_hash(key).await,
                (9, true) => self.create().await,
                (10, true) => self.read_and_delete(key).await,
                (_, true) => self.add_sibling(key).await,
                (_, false) => self.add_field(key).await,
            }
        }
    }

    async fn read(&mut self, key: Key) -> Option<Context> {
        let (began, get) = (self.now(), Get { pr: MAJORITY, ..Get::new(key.clone()) });
        let Response::Got(got) = self.call(Request::Get(get)).await? else { return None };
        self.record_read(Read { numbers: numbers_in(&key, &got.record), key, span: began..self.now() });
        Some(got.context)
    }

    async fn read_hash(&mut self, key: Key) {
        let began = self.now();
        if let Ok(Reply::Array(fields)) = self.command("HKEYS", &key, &[]).await {
            let number =
                |field: &Reply| if let Reply::Value(field) = field { parse_version(field) } else { None };
            self.record_read(Read {
                key,
                numbers: fields.iter().filter_map(number).collect(),
                span: began..self.now(),
            });
        }
    }

    async fn read_and_delete(&mut self, key: Key) {
        let (began, partition) = (self.now(), partition_of(&key, self.cluster.options().partitions));
        let Some(context) = self.read(key.clone()).await else { return };
        let has_succeeded = self.delete(key.clone(), context).await.is_some();
        self.record_removal(Removal {
            bucket: SIBLINGS,
            partition,
            key: Some(key),
            has_succeeded,
            span: began..self.now(),
        });
    }

    async fn add_sibling(&mut self, key: Key) {
        let (began, put) = (self.now(), self.put(key.clone(), as_value));
        let (request, number) = (put.request, self.last_number);
        let response = self.call(Request::Put(Box::new(put))).await;
        let is_retried = match &response {
            Some(Response::Done(done)) => {
                self.cluster.world().has_other_coordinator(request, done.coordinator)
            }
            _ => true,
        };
        let outcome = outcome_of(response.as_ref());
        self.record_write(Write { key, number, outcome, is_retried, span: began..self.now() });
    }

    async fn add_field(&mut self, key: Key) {
        self.last_number += 1;
        let (began, number) = (self.now(), self.last_number);
        let outcome =
            self.command("HSET", &key, &[&number.to_string(), "x"]).await.err().unwrap_or(Outcome::Applied);
        self.record_write(Write { key, number, outcome, is_retried: false, span: began..self.now() });
    }

    /// Writes some keys in a batch, as a restore does. Their partitions must belong to one shard.
    async fn create(&mut self) {
        let (began, options) = (self.now(), self.cluster.options().clone());
        let shard_of = |key: &Key| usize::from(partition_of(key, options.partitions).0) % options.shards;
        let mut keys: Vec<Key> = (0..CREATED_KEYS).map(|_| self.key_in(SIBLINGS)).collect();
        let shard = shard_of(&keys[0]);
        keys.retain(|key| shard_of(key) == shard);
        let first = self.last_number + 1;
        let put =
            |key: &Key| Put { expect: Some(Expect::Absent), retry: true, ..self.put(key.clone(), as_value) };
        let puts = keys.iter().map(put).collect();
        let outcomes = match self.call(Request::Create(puts)).await {
            Some(Response::Created(outcomes)) => outcomes,
            _ => vec![Outcome::MaybeApplied; keys.len()],
        };
        if outcomes.contains(&Outcome::Applied) {
            self.cluster.world().log.borrow_mut().count("keys created");
        }
        for ((key, number), outcome) in keys.into_iter().zip(first..).zip(outcomes) {
            let span = began..self.now();
            if outcome == Outcome::Applied {
                self.history.borrow_mut().flush.created.insert(number);
            }
            self.record_write(Write { key, number, outcome, is_retried: false, span });
        }
    }

    /// Returns a put with the next number, which a majority of the homes must acknowledge.
    fn put(&mut self, key: Key, content: fn(u64) -> Content) -> Put {
        self.last_number += 1;
        let request = RequestId(FIRST_REQUEST + u128::from(self.last_number));
        Put { pw: MAJORITY, ..Put::new(key, content(self.last_number), request) }
    }

    /// Runs a Redis command. The error says whether it may have happened.
    async fn command(&mut self, name: &str, key: &Key, args: &[&str]) -> Result<Reply, Outcome> {
        let words = [name.as_bytes(), key.key()].into_iter().chain(args.iter().map(|arg| arg.as_bytes()));
        let run = Run::pipeline(vec![Command::new(DATABASE, words.map(Bytes::copy_from_slice).collect())]);
        match self.call(Request::Run(Box::new(run))).await {
            Some(Response::Ran(mut ran)) => match ran.replies.remove(0) {
                Reply::Failed(failure) => Err(failure.outcome),
                Reply::Error(_) | Reply::Unsupported(_) => Err(Outcome::NotApplied),
                reply => Ok(reply),
            },
            Some(Response::Failed(failure)) => Err(failure.outcome),
            _ => Err(Outcome::MaybeApplied),
        }
    }

    /// Sends a request to a random host that is up, and waits for as long as it takes.
    async fn call(&mut self, request: Request) -> Option<Response> {
        let (machines, first) = (self.cluster.options().machines(), self.rng.draw() as usize);
        for host in (0..machines).map(|step| (first % machines + step) % machines) {
            match self.cluster.call(host, Call::new(REQUEST_MS, request.clone())).await {
                CallResult::Answered(response) => return Some(response),
                CallResult::Unreachable => {}
                CallResult::Broken => break,
            }
        }
        None
    }

    /// Sleeps for about this long. Returns whether the clients are still at work.
    async fn pause(&mut self, ms: u64) -> bool {
        let until = (self.now() + self.rng.spread(ms) * 1_000_000).max(BEGIN_MS * 1_000_000);
        Sleep::until(self.cluster.world().clone(), until).await;
        self.now() < self.cluster.options().length_ms * 1_000_000
    }

    fn draw_bucket(&mut self) -> &'static str {
        if self.options.has_hashes && self.rng.chance(500) { HASHES } else { SIBLINGS }
    }

    fn draw_key(&mut self) -> Key {
        let bucket = self.draw_bucket();
        self.key_in(bucket)
    }

    fn key_in(&mut self, bucket: &str) -> Key {
        Key::new(bucket, format!("flushed/{}", self.rng.below(KEYS)).as_bytes()).expect("the key is valid")
    }

    fn record_write(&self, write: Write) {
        self.cluster.world().note("flush", write.number, 0, || format!("{write:?}"));
        self.history.borrow_mut().flush.writes.push(write);
    }

    fn record_removal(&self, removal: Removal) {
        self.cluster.world().note("flush", removal.partition.0.into(), 1, || format!("{removal:?}"));
        self.history.borrow_mut().flush.removals.push(removal);
    }

    fn record_read(&self, read: Read) {
        self.cluster.world().note("flush", read.numbers.len() as u64, 2, || format!("{read:?}"));
        self.history.borrow_mut().flush.reads.push(read);
    }

    fn now(&self) -> u64 {
        self.cluster.world().now()
    }
}

fn as_value(number: u64) -> Content {
    Content::Value(number.to_string().into())
}

const DATABASE: u8 = 3;
const WRITERS: u64 = 3;
const KEYS: u64 = 40;
const CREATED_KEYS: usize = 8;
const MAJORITY: u8 = 2;
const THINK_MS: u64 = 25;
const SETTINGS_MS: u64 = 400;
const BEGIN_MS: u64 = 600;
/// High enough not to collide with the request ids of other kinds of clients.
const FIRST_REQUEST: u128 = 1 << 100;

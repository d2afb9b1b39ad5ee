//! Performs one command's reads and writes with its connection's options. If the client asked for an explanation, it also records the steps
//! that the nodes took.

use super::call::{self, ShardHandle};
use gramme_commands::Expiry;
use gramme_core::Key;
use gramme_core::bucket::Level;
use gramme_core::limits::REQUEST_MS;
use gramme_core::record::Content;
use gramme_core::ring::partition_of;
use gramme_node::request::{Get, Got};
use gramme_wire::transact::Receipt;
use gramme_wire::{Done, Failure, Put};
use std::cell::RefCell;

pub(crate) struct KeyClient<'s> {
    pub(crate) shard: &'s ShardHandle,
    /// R and W for reads and writes that do not specify them. With `None`, the bucket's settings apply.
    pub(crate) r: Option<Level>,
    pub(crate) w: Option<Level>,
    /// The steps that were taken, one line each; `None` if the client does not want them.
    steps: Option<RefCell<Vec<String>>>,
}

impl KeyClient<'_> {
    /// Makes the client of one command. `explain` says whether to record the steps.
    pub(crate) fn new(
        shard: &ShardHandle,
        r: Option<Level>,
        w: Option<Level>,
        explain: bool,
    ) -> KeyClient<'_> {
        KeyClient { shard, r, w, steps: explain.then(RefCell::default) }
    }

    pub(crate) fn add_steps(&self, steps: Vec<String>) {
        self.steps.iter().for_each(|lines| lines.borrow_mut().extend_from_slice(&steps));
    }

    pub(crate) fn into_steps(self) -> Vec<String> {
        self.steps.map(RefCell::into_inner).unwrap_or_default()
    }

    /// Reads a key with the options in `get`.
    pub(crate) async fn read_as(&self, get: Get, timeout_ms: u64) -> Result<Got, Box<Failure>> {
        let get = Get { r: get.r.or(self.r), explain: self.steps.is_some(), ..get };
        let key = get.explain.then(|| get.key.clone());
        let got = call::get(self.shard, timeout_ms, get).await;
        self.note(key, got.as_ref().map_or_else(|failure| &failure.explain, |got| &got.explain));
        got
    }

    /// Reads a key without options.
    pub(crate) async fn read(&self, key: &Key) -> Result<Got, Box<Failure>> {
        self.read_as(Get::new(key.clone()), REQUEST_MS).await
    }

    /// Writes a key with the options in `put`.
    pub(crate) async fn write_as(&self, put: Put, timeout_ms: u64) -> Result<Done, Box<Failure>> {
        let put = Put { w: put.w.or(self.w), explain: self.steps.is_some(), ..put };
        let key = put.explain.then(|| put.key.clone());
        let partition = partition_of(&put.key, self.shard.service.partitions());
        let done = call::put(self.shard, timeout_ms, put).await;
        self.shard.note_receipts(done.iter().map(|done| Receipt::new(partition, done)));
        self.note(key, done.as_ref().map_or_else(|failure| &failure.explain, |done| &done.explain));
        done
    }

    /// Builds a write with a new request id and the bucket's default options.
    pub(crate) fn put(&self, key: &Key, content: Content) -> Put {
        Put::new(key.clone(), content, self.shard.random.request_id())
    }

    /// Builds a write with the given expiry.
    pub(crate) fn put_until(&self, key: &Key, content: Content, expiry: Expiry) -> Put {
        let cluster = &self.shard.service.cluster;
        let expires_ms = match expiry {
            Expiry::At(at) => Some(at),
            _ => None,
        };
        Put { ttl_ms: expiry.ttl_ms(cluster.time_ms()), expires_ms, ..self.put(key, content) }
    }

    /// Records the steps of a request for a key, if the client wants them.
    fn note(&self, key: Option<Key>, steps: &[String]) {
        if let (Some(lines), Some(key)) = (&self.steps, key) {
            let key = String::from_utf8_lossy(key.key());
            lines.borrow_mut().extend(steps.iter().map(|step| format!("{key}: {step}")));
        }
    }
}

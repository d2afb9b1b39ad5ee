//! Has the shard that owns a key serve a request.

use super::receipts::Receipts;
use crate::os::random::Random;
use crate::peers::Relay;
use crate::service::{Service, failure_of};
use crate::telemetry::metrics::ShardMetrics;
use gramme_core::bucket::Mode;
use gramme_core::gossip::level::NUMBERS_FROM;
use gramme_core::limits::REQUEST_MS;
use gramme_node::Node;
use gramme_node::request::{Call, Get, Got, Request, Response};
use gramme_wire::resp::Reply;
use gramme_wire::transact::Receipt;
use gramme_wire::{Done, Failure, Put};
use std::cell::RefCell;
use std::future::Future;
use std::rc::Rc;
use std::sync::Arc;

/// A way to the shards of this process.
pub(crate) trait Route {
    /// Has the shard that owns the partition of a call serve it.
    fn send(&self, call: Call) -> impl Future<Output = Response>;
}

impl Route for Service {
    async fn send(&self, call: Call) -> Response {
        self.shards.call(call).await
    }
}

/// A shard, for the connections that live on its thread. It serves the calls for its own partitions at once; only the
/// others move to another thread.
#[derive(Clone)]
pub(crate) struct ShardHandle {
    pub(crate) service: Arc<Service>,
    pub(crate) keys: Arc<super::Shared>,
    pub(crate) node: Node,
    pub(crate) index: usize,
    pub(crate) metrics: Rc<ShardMetrics>,
    pub(crate) random: Rc<Random>,
    pub(crate) relay: Rc<Relay>,
    /// The writes that were made through this handle. Each Redis connection has its own.
    pub(crate) receipts: Rc<RefCell<Receipts>>,
}

impl Route for ShardHandle {
    async fn send(&self, mut call: Call) -> Response {
        let owner = self.service.shards.owner(&mut call);
        if owner != self.index {
            return self.service.shards.call_on(owner, call).await;
        }
        self.service.load.count(&call);
        self.node.call(call).await
    }
}

impl ShardHandle {
    /// Whether Redis commands over the keys of this bucket run in rounds. A bucket with siblings keeps Dynamo's rules.
    pub(crate) fn has_rounds(&self, bucket: &str) -> bool {
        self.service.cluster.has_rounds() && self.node.settings(bucket).mode == Mode::Lww
    }

    /// Serves a Redis GET or SET.
    pub(crate) async fn reply_to(&self, request: Request) -> Result<Reply, Box<Failure>> {
        match self.send(Call::new(REQUEST_MS, request)).await {
            Response::Reply(reply) => Ok(reply),
            Response::Stored(receipt) => {
                self.note_receipts(receipt);
                Ok(Reply::Ok)
            }
            other => Err(failure_of(other)),
        }
    }

    /// Returns the handle for a new connection.
    pub(crate) fn for_connection(self) -> ShardHandle {
        ShardHandle { receipts: Rc::default(), ..self }
    }

    pub(crate) fn note_receipts(&self, receipts: impl IntoIterator<Item = Receipt>) {
        receipts.into_iter().for_each(|receipt| self.receipts.borrow_mut().add(receipt));
    }

    /// Asks the homes whether they have the writes of a receipt, until so many have said so.
    pub(crate) async fn confirm(&self, receipt: Receipt, wanted: u8) {
        if let Response::Confirmed(homes) =
            self.send(Call::new(REQUEST_MS, Request::Confirm(receipt, wanted))).await
        {
            self.receipts.borrow_mut().confirmed(receipt, homes);
        }
    }
}

/// Reads a key.
pub(crate) async fn get(route: &impl Route, timeout_ms: u64, get: Get) -> Result<Got, Box<Failure>> {
    match route.send(Call::new(timeout_ms, Request::Get(get))).await {
        Response::Got(mut got) => {
            got.record.show(got.now_ms);
            Ok(*got)
        }
        other => Err(failure_of(other)),
    }
}

/// Makes the value of a write expire at this time, or never. Older releases take only a time to live, and count it from
/// the moment of the write, which is a few milliseconds later.
pub(crate) fn expiring_at(service: &Service, put: Put, expires_ms: Option<u64>) -> Put {
    let ttl_ms = expires_ms.map_or(0, |at| at.saturating_sub(service.cluster.time_ms()).max(1));
    let expires_ms = expires_ms.filter(|_| service.cluster.users.level() >= NUMBERS_FROM);
    Put { ttl_ms: Some(ttl_ms), expires_ms: expires_ms.map(|at| at.max(1)), ..put }
}

/// Writes or deletes a key.
pub(crate) async fn put(route: &impl Route, timeout_ms: u64, put: Put) -> Result<Done, Box<Failure>> {
    match route.send(Call::new(timeout_ms, Request::Put(Box::new(put)))).await {
        Response::Done(done) => Ok(*done),
        other => Err(failure_of(other)),
    }
}

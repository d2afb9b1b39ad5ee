//! Sends a request to the shard that owns its key.

use super::receipts::Receipts;
use crate::os::random::Random;
use crate::peers::Relay;
use crate::service::{Service, failure_of};
use crate::telemetry::metrics::ShardMetrics;
use futures_util::stream::{self, StreamExt, TryStreamExt};
use gramme_core::limits::REQUEST_MS;
use gramme_core::ring::partition_of;
use gramme_core::{Dot, Key, Outcome};
use gramme_node::Node;
use gramme_node::request::{Call, Get, Got, Request, Response};
use gramme_wire::resp::Reply;
use gramme_wire::transact::Receipt;
use gramme_wire::{Done, Failure, Put, Reason};
use std::cell::RefCell;
use std::future::Future;
use std::rc::Rc;
use std::sync::Arc;

/// How many writes of one run wait for other regions at the same time.
const REPLICATED_AT_ONCE: usize = 128;

/// Routes calls to the shards of this process.
pub(crate) trait Route {
    /// Sends a call to the shard that owns its partition.
    fn send(&self, call: Call) -> impl Future<Output = Response>;
}

impl Route for Service {
    async fn send(&self, call: Call) -> Response {
        self.shards.call(call).await
    }
}

/// A shard, as seen by the connections on its thread. Calls for the shard's own partitions are served directly; other calls go to the
/// thread that owns the partition.
#[derive(Clone)]
pub(crate) struct ShardHandle {
    pub(crate) service: Arc<Service>,
    pub(crate) keys: Arc<super::Shared>,
    pub(crate) node: Node,
    pub(crate) index: usize,
    pub(crate) metrics: Rc<ShardMetrics>,
    pub(crate) random: Rc<Random>,
    pub(crate) relay: Rc<Relay>,
    /// The writes that were made through this handle, for WAIT. Each Redis connection has its own set.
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
    /// Serves a Redis GET or SET.
    pub(crate) async fn reply_to(&self, request: Request) -> Result<Reply, Box<Failure>> {
        match self.send(Call::new(REQUEST_MS, request)).await {
            Response::Reply(reply) => Ok(reply),
            Response::Stored(receipt) => {
                receipt.into_iter().for_each(|receipt| self.receipts.borrow_mut().add_own(receipt));
                Ok(Reply::Ok)
            }
            other => Err(failure_of(other)),
        }
    }

    /// Returns the other shard of this node that has a copy of a key, if any.
    pub(crate) fn shard_with_copy(&self, key: &Key) -> Option<usize> {
        let shards = Some(self.service.shards.count()).filter(|&shards| shards > 1)?;
        let layout = self.node.layout();
        let partition = partition_of(key, layout.partitions());
        let shard = usize::from(partition.0) % shards;
        (shard != self.index && layout.homes(partition).contains(&self.service.node())).then_some(shard)
    }

    /// Returns the handle for a new connection.
    pub(crate) fn for_connection(self) -> ShardHandle {
        ShardHandle { receipts: Rc::default(), ..self }
    }

    pub(crate) fn note_receipts(&self, receipts: impl IntoIterator<Item = Receipt>) {
        receipts.into_iter().for_each(|receipt| self.receipts.borrow_mut().add(receipt));
    }

    /// Waits until other regions have confirmed these writes of a run, as their buckets require.
    pub(crate) async fn replicate(&self, writes: Vec<(Key, Dot)>) -> Result<(), Box<Failure>> {
        let replicate =
            async |(key, dot)| match self.send(Call::new(REQUEST_MS, Request::Replicate(key, dot))).await {
                Response::Replicated => Ok(()),
                other => Err(Box::new(Failure { outcome: Outcome::MaybeApplied, ..*failure_of(other) })),
            };
        stream::iter(writes).map(replicate).buffer_unordered(REPLICATED_AT_ONCE).try_collect().await
    }

    /// Asks the homes whether they have a receipt's writes, until `wanted` of them have confirmed.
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
            got.record.resolve(got.now_ms);
            Ok(*got)
        }
        other => Err(failure_of(other)),
    }
}

/// Sets a write's absolute expiry time, or no expiry.
pub(crate) fn expiring_at(service: &Service, put: Put, expires_ms: Option<u64>) -> Put {
    let ttl_ms = expires_ms.map_or(0, |at| at.saturating_sub(service.cluster.time_ms()).max(1));
    Put { ttl_ms: Some(ttl_ms), expires_ms: expires_ms.map(|at| at.max(1)), ..put }
}

/// Writes or deletes a key.
pub(crate) async fn put(route: &impl Route, timeout_ms: u64, put: Put) -> Result<Done, Box<Failure>> {
    put_in_regions(route, timeout_ms, put, None).await
}

/// Like [`put`], for a client that says how many other regions must confirm the write.
pub(crate) async fn put_in_regions(
    route: &impl Route,
    timeout_ms: u64,
    put: Put,
    regions: Option<u8>,
) -> Result<Done, Box<Failure>> {
    match route.send(Call { regions, ..Call::new(timeout_ms, Request::Put(Box::new(put))) }).await {
        Response::Done(done) => Ok(*done),
        other => Err(failure_of(other)),
    }
}

/// Returns `None` if a put's condition has failed, and the put has certainly had no effect.
pub(crate) fn unless_condition_failed<T>(result: Result<T, Box<Failure>>) -> Result<Option<T>, Box<Failure>> {
    match result {
        Ok(done) => Ok(Some(done)),
        Err(failure) if failure.reason != Reason::ConditionFailed => Err(failure),
        Err(failure) if failure.outcome == Outcome::NotApplied => Ok(None),
        // The write that broke the condition may be this one, applied by a home that replied too late.
        Err(failure) => Err(Box::new(Failure { reason: Reason::Unavailable, ..*failure })),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Regression test: such a write got status 412 and `not_applied`, or a null reply.
    #[test]
    fn a_write_that_may_have_been_applied_is_no_failed_condition() {
        let result = |failure| unless_condition_failed::<()>(Err(Box::new(failure)));
        assert!(matches!(result(Failure::not_applied(Reason::ConditionFailed)), Ok(None)));
        let failure = result(Failure::maybe_applied(Reason::ConditionFailed)).unwrap_err();
        assert_eq!((failure.reason, failure.outcome), (Reason::Unavailable, Outcome::MaybeApplied));
    }
}

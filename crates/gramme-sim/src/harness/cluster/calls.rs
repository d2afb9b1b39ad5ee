//! Carries a client's request to a node, and its response back.

use super::{Cluster, OnResponse};
use crate::check::history::Waited;
use crate::world::executor::Owner;
use crate::world::timer::Sleep;
use gramme_core::limits::FREEZE_MS;
use gramme_node::Mono;
use gramme_node::request::{Call, Response};
use tokio::sync::oneshot;

impl Cluster {
    /// Calls a node as a client does.
    pub async fn call(&self, host: usize, call: Call) -> CallResult {
        self.call_shard(host, self.shard_of(&call), call).await
    }

    pub async fn call_shard(&self, host: usize, shard: usize, call: Call) -> CallResult {
        self.call_observed(host, shard, call, Box::new(|_, _| {})).await
    }

    pub fn shard_of(&self, call: &Call) -> usize {
        call.request.shard(self.0.options.partitions, self.0.options.shards)
    }

    /// Calls one shard of a node. `on_response` gets the response even if the client has stopped waiting.
    pub async fn call_observed(
        &self,
        host: usize,
        shard: usize,
        call: Call,
        on_response: OnResponse,
    ) -> CallResult {
        let world = &self.0.world;
        self.travel(host).await;
        // The client ports of a starting node reply LOADING, and the client tries again.
        while world.listens(host) && !self.nodes(host).iter().all(|shard| shard.is_ready_for_clients()) {
            Sleep::span(world.clone(), LOADING_RETRY_NS).await;
        }
        let node = self.0.hosts.borrow()[host].nodes[shard].clone();
        let (Some(boot), Some(node), true) = (world.boot_of(host), node, world.listens(host)) else {
            return CallResult::Unreachable;
        };
        if shard > 0 {
            world.log.borrow_mut().count("both shards");
        }
        let (sender, receiver) = oneshot::channel();
        let arrived = world.now();
        world.charge_call(host);
        let lost = world.hosts.borrow()[host].clock.lost;
        let clock = world.clone();
        // If the node is running, it sees the client's connection as empty right up to the arrival of this call.
        let emptied = (!world.is_frozen(host)).then(|| Mono(world.hosts.borrow()[host].clock.mono(arrived)));
        world.spawn(Owner::Host { host, boot }, "door", async move {
            let slept = clock.hosts.borrow()[host].clock.lost - lost;
            let waited = Waited { ns: clock.now() - arrived, paused_ns: slept };
            if waited.ns > FREEZE_MS * 1_000_000 {
                clock.log.borrow_mut().count("waited through a freeze");
            }
            let client = gramme_node::request::ClientState { emptied, ..call.client.clone() };
            let response = node.call(Call { client, ..call }).await;
            on_response(waited, &response);
            // Sending fails if the client has stopped waiting, which is not an error.
            let _ = sender.send(response);
        });
        match receiver.await {
            Ok(response) => {
                self.travel(host).await;
                CallResult::Answered(response)
            }
            Err(_) => CallResult::Broken,
        }
    }

    async fn travel(&self, host: usize) {
        let span = self.0.world.net_delay(host, host);
        Sleep::span(self.0.world.clone(), span).await;
    }
}

const LOADING_RETRY_NS: u64 = 5_000_000;

/// How a call ended for the client.
#[derive(Debug)]
pub enum CallResult {
    Answered(Response),
    /// The host was down or unreachable, and read none of the request.
    Unreachable,
    /// The connection broke before the response.
    Broken,
}

impl CallResult {
    pub fn response(self) -> Option<Response> {
        match self {
            CallResult::Answered(response) => Some(response),
            CallResult::Unreachable | CallResult::Broken => None,
        }
    }
}

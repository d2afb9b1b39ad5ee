//! Clients that add to one counter at any node, and change its TTL as the Redis door does for EXPIRE and PERSIST. Each addition is a
//! different power of 4, so that the sum shows how often it was applied. In some runs, half of the additions are deduplicated by request
//! id, and sent twice.

use crate::check::history::{Addition, History};
use crate::harness::cluster::Cluster;
use crate::workload::client::{level, outcome_of, response_to};
use crate::workload::{LWW, Work};
use crate::world::rng::Rng;
use crate::world::timer::Sleep;
use gramme_core::record::Content;
use gramme_core::{Key, Outcome, RequestId};
use gramme_node::request::{Get, Request, Response};
use gramme_wire::{Op, Put};
use std::cell::RefCell;
use std::rc::Rc;

struct CounterClient {
    cluster: Cluster,
    history: Rc<RefCell<History>>,
    rng: Rng,
    last_request: u128,
}

/// The key of the counter.
pub fn counter_key() -> Key {
    Key::new(LWW, b"counter").expect("a valid key")
}

/// Returns the work of each client of a run.
pub fn clients(seed: u64, cluster: &Cluster, history: &Rc<RefCell<History>>) -> Vec<Work> {
    let client = |number: usize| CounterClient {
        cluster: cluster.clone(),
        history: history.clone(),
        rng: Rng::stream(seed, "counter", number as u64),
        last_request: (FIRST_CLIENT + number as u128) << 64,
    };
    (0..cluster.options().counter_clients).map(|number| Box::pin(client(number).run()) as _).collect()
}

impl CounterClient {
    /// Changes the counter until the workload ends.
    async fn run(mut self) {
        let until_ms = self.cluster.options().writes_until_ms();
        loop {
            // Pace the additions so that they are spread over the whole run.
            let think_ns = self.rng.below(until_ms / ADDITIONS_MAX as u64) * 1_000_000;
            Sleep::span(self.cluster.world().clone(), think_ns).await;
            if self.cluster.world().now() > until_ms * 1_000_000 {
                return;
            }
            if self.rng.chance(250) { self.add().await } else { self.persist().await }
        }
    }

    async fn add(&mut self) {
        let at = self.history.borrow().additions.len();
        if at == ADDITIONS_MAX {
            return;
        }
        let (by, invoked) = (1 << (2 * at), self.cluster.world().now());
        let named = self.cluster.options().counter_named && self.rng.chance(500);
        let attempts = if named { 2 } else { 1 };
        self.history.borrow_mut().additions.push(Addition {
            by,
            outcome: Outcome::MaybeApplied,
            attempts,
            invoked,
        });
        let mut put = self.put(Op::Add { by, named, sets_ttl: false, expected_sum: None });
        let mut outcome = Outcome::NotApplied;
        // Send the second attempt even after a success, as if the reply had been lost.
        for _ in 0..attempts {
            let result = outcome_of(self.send(Request::Put(Box::new(put.clone()))).await.as_ref());
            if (outcome, result) == (Outcome::Applied, Outcome::Applied) {
                self.cluster.world().log.borrow_mut().count("addition repeated");
            }
            outcome = outcome.max(result);
            put.retry = outcome != Outcome::NotApplied;
        }
        self.history.borrow_mut().additions[at].outcome = outcome;
    }

    /// Reads the counter at one node, and removes its TTL at a random node, whose copy may be stale.
    async fn persist(&mut self) {
        let get = Get { r: level(self.cluster.options().r), ..Get::new(counter_key()) };
        let Some(Response::Got(mut got)) = self.send(Request::Get(get)).await else { return };
        got.record.resolve(got.now_ms);
        let Some(last) = got.record.last_written() else { return };
        let op = match &last.content {
            Content::Value(value) => Op::SetTtl { stamp: last.stamp, value: value.clone() },
            Content::Tombstone | Content::Elements(_) => Op::Expire { stamp: last.stamp },
        };
        let put = Put { context: Some(got.context), ttl_ms: Some(0), ..self.put(op) };
        self.send(Request::Put(Box::new(put))).await;
    }

    fn put(&mut self, op: Op) -> Put {
        self.last_request += 1;
        let w = level(self.cluster.options().w);
        Put { w, ..Put::with_op(counter_key(), op, RequestId(self.last_request)) }
    }

    async fn send(&mut self, request: Request) -> Option<Response> {
        response_to(&self.cluster, self.rng.index(self.cluster.options().machines()), request).await
    }
}

/// How many powers of 4 fit in a counter.
const ADDITIONS_MAX: usize = 31;
/// The client number in the first of these clients' request ids. It is high enough not to collide with other kinds of clients.
const FIRST_CLIENT: u128 = 1 << 33;

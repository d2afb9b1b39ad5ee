//! A client that waits for changes of the keys that other clients write, as a long poll over HTTP or a BLPOP does.

use crate::check::history::History;
use crate::harness::cluster::{CallResult, Cluster};
use crate::workload::options::RunOptions;
use crate::world::node_id;
use crate::world::rng::Rng;
use crate::world::timer::Sleep;
use futures_util::future::{Either, select};
use gramme_core::{Key, NodeId};
use gramme_node::request::{Call, Request, Response};
use std::cell::RefCell;
use std::pin::pin;
use std::rc::Rc;

/// A watch that timed out without seeing the key's tag (its version) change.
#[derive(Clone, Debug)]
pub struct IdleWatch {
    /// The node that the client asked.
    pub node: NodeId,
    pub key: Key,
    pub invoked: u64,
    pub returned: u64,
}

pub struct Watcher {
    cluster: Cluster,
    options: RunOptions,
    keys: Rc<Vec<Key>>,
    history: Rc<RefCell<History>>,
    rng: Rng,
}

impl Watcher {
    pub fn new(
        seed: u64,
        cluster: Cluster,
        options: &RunOptions,
        keys: Rc<Vec<Key>>,
        history: Rc<RefCell<History>>,
    ) -> Watcher {
        Watcher { cluster, options: options.clone(), keys, history, rng: Rng::stream(seed, "watcher", 0) }
    }

    /// Watches one key after another, each at some node, until the workload ends.
    pub async fn run(mut self) {
        let world = self.cluster.world().clone();
        while world.now() < self.options.length_ms * 1_000_000 {
            Sleep::span(world.clone(), (1 + self.rng.spread(self.options.think_ms)) * 1_000_000).await;
            let key = self.keys[self.rng.index(self.keys.len())].clone();
            let host = self.rng.index(self.options.machines());
            // No record has the tag 0, so the first watch returns the current tag at once.
            let Some(tag) = self.watch(host, &key, 0).await else { continue };
            let invoked = world.now();
            let Some(next) = self.watch(host, &key, tag).await else { continue };
            world.log.borrow_mut().count(if next == tag { "watch timed out" } else { "watch woken" });
            if next == tag {
                self.history.borrow_mut().idle_watches.push(IdleWatch {
                    node: node_id(host),
                    key,
                    invoked,
                    returned: world.now(),
                });
            }
        }
    }

    /// Returns the key's tag once it differs from `tag`, or at the timeout. `None` if no home replies.
    async fn watch(&self, host: usize, key: &Key, tag: u64) -> Option<u64> {
        let call = Call::new(WATCH_MS, Request::Watch(key.clone(), tag));
        let called = pin!(self.cluster.call(host, call, Box::new(|_, _| {})));
        let timeout = pin!(Sleep::span(self.cluster.world().clone(), 2 * WATCH_MS * 1_000_000));
        match select(called, timeout).await {
            Either::Left((CallResult::Answered(Response::Watched(tag)), _)) if tag != 0 => Some(tag),
            _ => None,
        }
    }
}

/// The timeout of a watch, in milliseconds.
pub const WATCH_MS: u64 = 400;

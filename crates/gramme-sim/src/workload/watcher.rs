//! A client that waits for changes of the keys that other clients write, as a long poll over HTTP or a BLPOP does.

use crate::check::history::History;
use crate::harness::cluster::Cluster;
use crate::world::node_id;
use crate::world::rng::Rng;
use crate::world::timer::Sleep;
use gramme_core::{Key, NodeId};
use gramme_node::request::{Call, Request, Response};
use std::cell::RefCell;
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

/// Watches one key after another, each at some node, until the workload ends.
pub async fn run(seed: u64, cluster: Cluster, keys: Rc<Vec<Key>>, history: Rc<RefCell<History>>) {
    let (world, options, mut rng) = (cluster.world(), cluster.options(), Rng::stream(seed, "watcher", 0));
    while world.now() < options.length_ms * 1_000_000 {
        Sleep::span(world.clone(), (1 + rng.spread(options.think_ms)) * 1_000_000).await;
        let key = keys[rng.index(keys.len())].clone();
        let host = rng.index(options.machines());
        // No record has the tag 0, so the first watch returns the current tag at once.
        let Some(tag) = watch(&cluster, host, &key, 0).await else { continue };
        let invoked = world.now();
        let Some(next) = watch(&cluster, host, &key, tag).await else { continue };
        world.log.borrow_mut().count(if next == tag { "watch timed out" } else { "watch woken" });
        if next == tag {
            let idle = IdleWatch { node: node_id(host), key, invoked, returned: world.now() };
            history.borrow_mut().idle_watches.push(idle);
        }
    }
}

/// Returns the key's tag once it differs from `tag`, or at the timeout. `None` if no home replies.
async fn watch(cluster: &Cluster, host: usize, key: &Key, tag: u64) -> Option<u64> {
    let call = Call::new(WATCH_MS, Request::Watch(key.clone(), tag));
    match cluster.world().within(2 * WATCH_MS, cluster.call(host, call)).await?.response()? {
        Response::Watched(tag) if tag != 0 => Some(tag),
        _ => None,
    }
}

/// The timeout of a watch, in milliseconds.
pub const WATCH_MS: u64 = 400;

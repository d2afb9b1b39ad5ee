//! The load of the study: one client per node, which in turn writes a new key and reads a key that some client has written.

use super::{SECOND_NS, call};
use crate::harness::cluster::Cluster;
use crate::world::executor::Owner;
use crate::world::rng::Rng;
use crate::world::timer::Sleep;
use bytes::Bytes;
use gramme_core::record::Content;
use gramme_core::{Key, RequestId};
use gramme_node::request::{Get, Request, Response};
use gramme_wire::Put;
use std::cell::{Cell, RefCell};
use std::rc::Rc;

/// The state that the clients share.
pub(super) struct Load {
    cluster: Cluster,
    nodes: usize,
    requests: Cell<u64>,
    /// The numbers of the writes that were acknowledged.
    acknowledged: RefCell<Vec<u64>>,
    is_stopped: Cell<bool>,
}

impl Load {
    pub(super) fn start(seed: u64, cluster: &Cluster, nodes: usize) -> Rc<Load> {
        let (requests, acknowledged, is_stopped) = Default::default();
        let load = Rc::new(Load { cluster: cluster.clone(), nodes, requests, acknowledged, is_stopped });
        for host in 0..nodes {
            let client = load.clone().client(host, Rng::stream(seed, "scale client", host as u64));
            cluster.world().spawn(Owner::Harness, "client", client);
        }
        load
    }

    /// Returns the number of requests so far.
    pub(super) fn requests(&self) -> u64 {
        self.requests.get()
    }

    /// Stops the clients and reads every acknowledged write. Returns how many there are, and how many were not found.
    pub(super) fn stop_and_verify(self: Rc<Load>) -> (usize, usize) {
        let world = self.cluster.world().clone();
        self.is_stopped.set(true);
        world.run_until(world.now() + 2 * SECOND_NS);
        let (writes, found) = (self.acknowledged.take(), Rc::new(Cell::new(0)));
        for (host, chunk) in writes.chunks(writes.len() / self.nodes + 1).enumerate() {
            let (load, found, chunk) = (self.clone(), found.clone(), chunk.to_vec());
            world.spawn(Owner::Harness, "last reads", async move {
                for number in chunk {
                    if load.finds(host, number).await {
                        found.set(found.get() + 1);
                    }
                }
            });
        }
        world.run_until(world.now() + 2 * SECOND_NS);
        (writes.len(), writes.len() - found.get())
    }

    async fn client(self: Rc<Load>, host: usize, mut rng: Rng) {
        while !self.is_stopped.get() {
            Sleep::span(self.cluster.world().clone(), rng.below(2 * SECOND_NS / WRITES_PER_S)).await;
            let number = self.count_request();
            let put = Put::new(key(number), value(number), RequestId(number.into()));
            if let Some(Response::Done(_)) = call(&self.cluster, host, Request::Put(Box::new(put))).await {
                self.acknowledged.borrow_mut().push(number);
                let other = rng.pick(&self.acknowledged.borrow());
                self.count_request();
                self.finds(host, other).await;
            }
        }
    }

    fn count_request(&self) -> u64 {
        self.requests.set(self.requests.get() + 1);
        self.requests.get()
    }

    /// Whether a read at this host returns the value of a write.
    async fn finds(&self, host: usize, number: u64) -> bool {
        let response = call(&self.cluster, host, Request::Get(Get::new(key(number)))).await;
        let Some(Response::Got(got)) = response else { return false };
        got.record.siblings().iter().any(|sibling| sibling.content == value(number))
    }
}

fn key(number: u64) -> Key {
    Key::new("default", number.to_string().as_bytes()).expect("a number is a valid key")
}

fn value(number: u64) -> Content {
    Content::Value(Bytes::from(format!("{number:0100}")))
}

/// The mean rate of each client's writes, and of its reads.
const WRITES_PER_S: u64 = 5;

//! The clients of the study. They send requests at a fixed mean rate, whether or not earlier ones have been answered. Half are writes.

use super::{SECOND_NS, call};
use crate::harness::cluster::Cluster;
use crate::world::executor::Owner;
use crate::world::rng::Rng;
use crate::world::timer::Sleep;
use bytes::Bytes;
use gramme_core::record::Content;
use gramme_core::ring::partition_of;
use gramme_core::{Key, RequestId};
use gramme_node::request::{Get, Request, Response};
use gramme_node::rows;
use gramme_wire::Put;
use serde::Serialize;
use std::cell::{Cell, RefCell};
use std::rc::Rc;

pub(super) const BUCKET: &str = "redis";

/// The state that the clients share.
pub(super) struct Load {
    cluster: Cluster,
    usual_keys: u64,
    /// Whether each write goes to a new key, instead of one of the usual ones.
    pub(super) writes_new_keys: Cell<bool>,
    /// How many new keys have been written, and those that are not known to be at all nodes yet.
    new_keys: Cell<usize>,
    in_transit: RefCell<Vec<u64>>,
    requests: Cell<u64>,
    pub(super) failed: Cell<u64>,
    /// The latencies of the reads and of the writes, in nanoseconds.
    latencies: [RefCell<Vec<u64>>; 2],
}

/// Percentiles of client latency, in microseconds.
#[derive(Clone, Copy, Debug, Serialize)]
pub(super) struct Latency {
    pub(super) read_p50_us: u64,
    pub(super) read_p99_us: u64,
    pub(super) write_p50_us: u64,
    pub(super) write_p99_us: u64,
}

impl Load {
    /// Starts a client at each host.
    pub(super) fn start(cluster: &Cluster, usual_keys: u64, requests_per_s: u64) -> Rc<Load> {
        let (writes_new_keys, new_keys, in_transit, requests, failed, latencies) = Default::default();
        let cluster = cluster.clone();
        let load = Rc::new(Load {
            cluster,
            usual_keys,
            writes_new_keys,
            new_keys,
            in_transit,
            requests,
            failed,
            latencies,
        });
        for host in 0..load.cluster.options().hosts {
            let rng = Rng::stream(0, "region client", host as u64);
            load.cluster.world().spawn(
                Owner::Harness,
                "client",
                load.clone().client(host, rng, requests_per_s),
            );
        }
        load
    }

    /// Returns the latencies since the last call.
    pub(super) fn take_latency(&self) -> Latency {
        let [(read_p50_us, read_p99_us), (write_p50_us, write_p99_us)] =
            self.latencies.each_ref().map(|all| {
                let mut all = all.take();
                all.sort_unstable();
                let percentile =
                    |percent: usize| all.get(all.len() * percent / 100).map_or(0, |ns| ns / 1000);
                (percentile(50), percentile(99))
            });
        Latency { read_p50_us, read_p99_us, write_p50_us, write_p99_us }
    }

    /// Whether all new keys are on the disks of all nodes.
    pub(super) fn has_all_arrived(&self) -> bool {
        let mut in_transit = self.in_transit.borrow_mut();
        while in_transit.pop_if(|number| self.is_everywhere(*number)).is_some() {}
        in_transit.is_empty()
    }

    /// Returns how many new keys were written, and how many of them some node lacks.
    pub(super) fn count_new_keys(&self) -> (usize, usize) {
        (
            self.new_keys.get(),
            self.in_transit.borrow().iter().filter(|&&number| !self.is_everywhere(number)).count(),
        )
    }

    fn is_everywhere(&self, number: u64) -> bool {
        let (options, key) = (self.cluster.options(), key(number));
        let row = rows::key_row(partition_of(&key, options.partitions), rows::KIND_DATA, &key);
        (0..options.hosts).all(|host| !self.cluster.world().with_disk(host, |disk| disk.knows_absent(&row)))
    }

    async fn client(self: Rc<Load>, host: usize, mut rng: Rng, requests_per_s: u64) {
        loop {
            Sleep::span(self.cluster.world().clone(), rng.below(2 * SECOND_NS / requests_per_s)).await;
            let request = self.clone().request(host, rng.below(self.usual_keys), rng.chance(500));
            self.cluster.world().spawn(Owner::Harness, "request", request);
        }
    }

    async fn request(self: Rc<Load>, host: usize, usual_key: u64, is_write: bool) {
        self.requests.set(self.requests.get() + 1);
        let (id, began) = (self.requests.get(), self.cluster.world().now());
        let number = if is_write && self.writes_new_keys.get() { self.usual_keys + id } else { usual_key };
        let value = Content::Value(Bytes::from_static(&[b'v'; VALUE_BYTES]));
        let request = match is_write {
            true => Request::Put(Box::new(Put::new(key(number), value, RequestId(id.into())))),
            false => Request::Get(Get::new(key(number))),
        };
        match call(&self.cluster, host, request).await {
            Some(Response::Done(_)) if number >= self.usual_keys => {
                self.new_keys.set(self.new_keys.get() + 1);
                self.in_transit.borrow_mut().push(number);
            }
            Some(Response::Done(_) | Response::Got(_)) => {}
            _ => self.failed.set(self.failed.get() + 1),
        }
        self.latencies[usize::from(is_write)].borrow_mut().push(self.cluster.world().now() - began);
    }
}

fn key(number: u64) -> Key {
    Key::new(BUCKET, format!("key:{number:012}").as_bytes()).expect("a valid key")
}

const VALUE_BYTES: usize = 1000;

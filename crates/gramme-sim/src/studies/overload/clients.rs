//! Clients that give up on a node after a timeout, close their connection, and try the next node, three times in all.

use super::SECOND_NS;
use crate::harness::cluster::{CallResult, Cluster};
use crate::world::executor::Owner;
use crate::world::timer::Sleep;
use bytes::Bytes;
use clap::ValueEnum;
use gramme_core::record::Content;
use gramme_core::{Key, RequestId};
use gramme_node::request::{Call, ClientState, Departure, Get, Request, Response};
use gramme_wire::Put;
use gramme_wire::resp::Reply;
use gramme_wire::transact::{Command, Run};
use std::cell::{Cell, RefCell};
use std::rc::Rc;

/// Each operation writes a new key.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub(super) enum Workload {
    Set,
    Hset,
    Script,
    /// A put, as from HTTP.
    Put,
    /// SET in a strict bucket.
    Strict,
}

pub(super) struct Clients {
    cluster: Cluster,
    workload: Workload,
    hides_departures: bool,
    started: Cell<u64>,
    running: Cell<u64>,
    failures: Cell<u64>,
    /// The numbers of the operations that have succeeded.
    acknowledged: RefCell<Vec<u64>>,
}

impl Clients {
    pub(super) fn new(cluster: &Cluster, workload: Workload, hides_departures: bool) -> Rc<Clients> {
        let ((started, running, failures, acknowledged), cluster) = (Default::default(), cluster.clone());
        Rc::new(Clients { cluster, workload, hides_departures, started, running, failures, acknowledged })
    }

    pub(super) fn failures(&self) -> u64 {
        self.failures.get()
    }

    /// Runs patient clients that each send a request as soon as the last is done. Returns the successes per second.
    pub(super) fn closed_loop(self: &Rc<Self>, count: usize, seconds: u64) -> u64 {
        let world = self.cluster.world();
        let end = world.now() + (1 + seconds) * SECOND_NS;
        for _ in 0..count {
            let clients = self.clone();
            world.spawn(Owner::Harness, "patient client", async move {
                while clients.cluster.world().now() < end {
                    clients.operation(PATIENT_MS).await;
                }
            });
        }
        self.successes_during(1);
        self.successes_during(seconds)
    }

    /// Starts operations at a fixed rate, as long as one of `count` clients is idle. Returns the successes per second.
    pub(super) fn open_loop(self: &Rc<Self>, rate: u64, count: u64, timeout_ms: u64, seconds: u64) -> u64 {
        let (world, clients) = (self.cluster.world().clone(), self.clone());
        self.cluster.world().spawn(Owner::Harness, "arrivals", async move {
            for _ in 0..rate * seconds {
                if clients.running.get() < count {
                    let client = clients.clone();
                    world.spawn(Owner::Harness, "client", async move { client.operation(timeout_ms).await });
                }
                Sleep::span(world.clone(), SECOND_NS / rate).await;
            }
        });
        self.successes_during(seconds)
    }

    fn successes_during(&self, seconds: u64) -> u64 {
        let (world, before) = (self.cluster.world(), self.acknowledged.borrow().len());
        world.run_until(world.now() + seconds * SECOND_NS);
        (self.acknowledged.borrow().len() - before) as u64 / seconds
    }

    async fn operation(&self, timeout_ms: u64) {
        let number = self.started.get();
        self.started.set(number + 1);
        self.running.update(|running| running + 1);
        for attempt in 0..ATTEMPTS {
            if self.send(number + attempt, self.write(number), timeout_ms).await.is_some_and(is_success) {
                self.acknowledged.borrow_mut().push(number);
                break;
            }
            self.failures.update(|failures| failures + 1);
        }
        self.running.update(|running| running - 1);
    }

    async fn send(&self, turn: u64, request: Request, timeout_ms: u64) -> Option<Response> {
        let (world, departure) = (self.cluster.world(), Departure::default());
        let client = ClientState {
            departure: (!self.hides_departures).then(|| departure.clone()),
            ..ClientState::default()
        };
        let call = Call { client, ..Call::new(1000, request) };
        let call = self.cluster.call(turn as usize % world.host_count(), call);
        if let Some(CallResult::Answered(response)) = world.within(timeout_ms, call).await {
            return Some(response);
        }
        departure.report();
        None
    }

    fn write(&self, number: u64) -> Request {
        let (name, value) = (Bytes::from(number.to_string()), Bytes::from_static(b"value"));
        let put = || {
            Box::new(Put::new(key(number), Content::Value(value.clone()), RequestId(u128::from(number) + 1)))
        };
        let run = |command| Request::Run(Box::new(Run::pipeline(vec![command])));
        match self.workload {
            Workload::Set | Workload::Strict => Request::SetString(put()),
            Workload::Put => Request::Put(put()),
            Workload::Hset => run(Command::new(0, vec!["HSET".into(), name, "field".into(), value])),
            Workload::Script => {
                let script = "redis.call('INCR', KEYS[1]) return redis.call('EXPIRE', KEYS[1], 600)";
                run(Command::new(0, vec!["EVAL".into(), script.into(), "1".into(), name]))
            }
        }
    }

    /// Reads a sample of the acknowledged writes. Returns a complaint if one is missing.
    pub(super) fn verify(self: &Rc<Self>) -> Option<String> {
        let (acknowledged, clients) = (self.acknowledged.take(), self.clone());
        let first_missing = async move {
            for &number in acknowledged.iter().step_by(acknowledged.len() / VERIFIED_KEYS + 1) {
                let response = clients.send(number, Request::Get(Get::new(key(number))), PATIENT_MS).await;
                if !matches!(response, Some(Response::Got(got)) if got.record.values(0).next().is_some()) {
                    return Some(format!("the acknowledged key {number} cannot be read"));
                }
            }
            None
        };
        self.cluster
            .world()
            .run_for(600 * SECOND_NS, first_missing)
            .unwrap_or(Some("the last reads hang".to_owned()))
    }
}

fn is_success(response: Response) -> bool {
    match response {
        Response::Ran(ran) => matches!(ran.replies[..], [Reply::Integer(_)]),
        response => matches!(response, Response::Stored(_) | Response::Done(_)),
    }
}

fn key(number: u64) -> Key {
    Key::new("default", number.to_string().as_bytes()).expect("a number is a valid key")
}

const ATTEMPTS: u64 = 3;
const PATIENT_MS: u64 = 60_000;
const VERIFIED_KEYS: usize = 1000;

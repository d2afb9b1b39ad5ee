//! Clients that use one list or stream as a queue, with the conditional writes behind LPOP, RPOP and XADD.
//!
//! Each client reads the queue, pauses so that others can interleave, and then writes on condition that what it read still holds. Every
//! item has a unique value.

use crate::check::history::History;
use crate::harness::cluster::Cluster;
use crate::workload::client::{level, response_to};
use crate::workload::{LWW, Work};
use crate::world::rng::Rng;
use crate::world::timer::Sleep;
use bytes::Bytes;
use gramme_core::collection::{Edit, EditOp, Edits, Elements, Expected, Kind, entries, items, visible};
use gramme_core::{Incarnation, Key, Outcome, RequestId};
use gramme_node::request::{Get, Got, Request, Response};
use gramme_wire::{Expect, Op, Put, Reason};
use std::cell::RefCell;
use std::rc::Rc;

/// One write to the queue.
#[derive(Clone, Debug)]
pub struct QueueOp {
    pub action: QueueAction,
    /// The item's name, which gives its place in the queue.
    pub name: Bytes,
    /// The item's value, which identifies it.
    pub value: Bytes,
    pub outcome: Outcome,
    /// The incarnation that coordinated the write, if it was acknowledged.
    pub coordinator: Option<Incarnation>,
    /// How many homes acknowledged it.
    pub homes: usize,
    /// Whether it was acknowledged, and no other node was asked to coordinate it.
    pub has_one_coordinator: bool,
    pub invoked: u64,
    pub returned: u64,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum QueueAction {
    /// Adds an item to a list, without a condition.
    Push,
    /// Adds an entry with the next id to a stream, if the stream has not changed.
    Append,
    /// Removes an item if it is still the first.
    PopFront,
    /// Removes an item if it is still the last.
    PopBack,
}

impl QueueOp {
    pub fn is_pop(&self) -> bool {
        matches!(self.action, QueueAction::PopFront | QueueAction::PopBack)
    }
}

pub fn queue_key() -> Key {
    Key::new(LWW, b"queue").expect("a valid key")
}

struct QueueClient {
    number: usize,
    cluster: Cluster,
    history: Rc<RefCell<History>>,
    rng: Rng,
    writes: u32,
}

/// Returns the work of each client of a run.
pub fn clients(seed: u64, cluster: &Cluster, history: &Rc<RefCell<History>>) -> Vec<Work> {
    let client = |number: usize| QueueClient {
        number,
        cluster: cluster.clone(),
        history: history.clone(),
        rng: Rng::stream(seed, "queue", number as u64),
        writes: 0,
    };
    (0..cluster.options().queue_clients).map(|number| Box::pin(client(number).run()) as _).collect()
}

impl QueueClient {
    /// Pushes and pops until the workload ends.
    async fn run(mut self) {
        while self.writes < WRITES_MAX
            && self.cluster.world().now() < self.cluster.options().writes_until_ms() * 1_000_000
        {
            let host = self.rng.index(self.cluster.options().machines());
            let get = Get { r: level(self.cluster.options().r), ..Get::new(queue_key()) };
            let response = response_to(&self.cluster, host, Request::Get(get)).await;
            let pause_ns = self.rng.spread(2 * self.cluster.options().think_ms) * 1_000_000;
            Sleep::span(self.cluster.world().clone(), pause_ns + 1_000_000).await;
            if let Some(Response::Got(got)) = response {
                self.step(host, &got).await;
            }
        }
    }

    async fn step(&mut self, host: usize, got: &Got) {
        self.writes += 1;
        let kind = if self.cluster.options().queue_is_stream { Kind::Stream } else { Kind::List };
        let queue = visible(&got.record, 0).unwrap_or_else(|| Elements::new(kind).into());
        let value = Bytes::from(format!("item {}-{}", self.number, self.writes));
        // A stream keeps its last entry, so that its ids keep increasing.
        let can_pop = queue.len() > usize::from(kind == Kind::Stream);
        let at_front = self.rng.chance(500);
        if can_pop && self.rng.chance(450) {
            self.pop(host, &queue, at_front || kind == Kind::Stream).await;
        } else if kind == Kind::Stream {
            let name = entries::last_id(&queue).next().expect("ids are small").name();
            let is_new = got.record.siblings().is_empty();
            // A home loses its last entry if the client that pops it has read a later one from a hint. The next id is then unknown.
            if !is_new && queue.is_empty() {
                return;
            }
            let expect = if is_new { Expect::Absent } else { Expect::Tag(got.record.tag()) };
            let edits = edits_of(kind, &name, EditOp::Value(value.clone()));
            self.send(host, QueueAction::Append, edits, value, Some(expect)).await;
        } else {
            let name_at = |index| queue.at(index).map(|(name, _)| name);
            let unique = (self.number as u64) << 40 | u64::from(self.writes) << 1;
            let name = match at_front {
                true => items::before(name_at(0).as_deref(), unique),
                false => items::after(name_at(queue.len().saturating_sub(1)).as_deref(), unique),
            };
            let edits = edits_of(kind, &name, EditOp::Value(value.clone()));
            self.send(host, QueueAction::Push, edits, value, None).await;
        }
    }

    async fn pop(&mut self, host: usize, queue: &Elements, at_front: bool) {
        let (action, position, index) = match at_front {
            true => (QueueAction::PopFront, 0, 0),
            false => (QueueAction::PopBack, queue.len() - 1, -1),
        };
        let (name, value) = queue.at(position).expect("the queue is not empty");
        let edits = edits_of(queue.kind(), &name, EditOp::Remove);
        let expect = Expect::Elements(Expected::new(Some(queue), &edits, Some(index)));
        self.send(host, action, edits, value, Some(expect)).await;
    }

    /// Sends a write once, and records it.
    async fn send(
        &self,
        host: usize,
        action: QueueAction,
        edits: Edits,
        value: Bytes,
        expect: Option<Expect>,
    ) {
        let request = RequestId(((FIRST_CLIENT + self.number as u128) << 64) | u128::from(self.writes));
        let name = edits.list[0].name.clone();
        let w = level(self.cluster.options().w);
        let put = Put { expect, w, ..Put::with_op(queue_key(), Op::edit(edits), request) };
        let world = self.cluster.world();
        let (outcome, invoked) = (Outcome::MaybeApplied, world.now());
        let op = QueueOp {
            action,
            name,
            value,
            outcome,
            coordinator: None,
            homes: 0,
            has_one_coordinator: false,
            invoked,
            returned: u64::MAX,
        };
        let at = self.history.borrow().queue.len();
        self.history.borrow_mut().queue.push(op);
        let response = response_to(&self.cluster, host, Request::Put(Box::new(put))).await;
        let op = &mut self.history.borrow_mut().queue[at];
        op.returned = world.now();
        match response {
            Some(Response::Done(done)) => {
                op.outcome = Outcome::Applied;
                op.coordinator = (done.dot.n > 0).then_some(done.dot.incarnation);
                op.homes = done.acks.homes.into();
                op.has_one_coordinator = !world.has_other_coordinator(request, done.coordinator);
                world.log.borrow_mut().count(match action {
                    QueueAction::Push => "item pushed",
                    QueueAction::Append => "entry appended",
                    QueueAction::PopFront | QueueAction::PopBack => "item popped",
                });
            }
            Some(Response::Failed(failure)) => {
                op.outcome = failure.outcome;
                if failure.reason == Reason::ConditionFailed {
                    world.log.borrow_mut().count(if op.is_pop() { "pop refused" } else { "entry refused" });
                }
            }
            _ => {}
        }
    }
}

fn edits_of(kind: Kind, name: &Bytes, to: EditOp) -> Edits {
    Edits { kind, clears: false, list: vec![Edit { name: name.clone(), to }] }
}

/// The maximum number of writes of one client, so that long scenarios stay cheap.
const WRITES_MAX: u32 = 100;
/// The client number in the first of these clients' request ids. It is high enough not to collide with other kinds of clients.
const FIRST_CLIENT: u128 = 1 << 34;

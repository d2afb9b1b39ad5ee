//! Clients that change the fields of one hash, which grows large. Each client has its own fields: it writes some, removes some that it has
//! read, and adds to a counter. Each addition is a different power of 4, so that the sum shows how often it was applied. In some runs the
//! hash is another type of collection, and in some the clients also delete it.

use crate::check::history::{FieldsOp, History};
use crate::harness::cluster::Cluster;
use crate::workload::client::{level, outcome_of, response_to};
use crate::workload::{LWW, Work};
use crate::world::node_id;
use crate::world::rng::Rng;
use crate::world::timer::Sleep;
use bytes::Bytes;
use gramme_core::collection::{Edit, EditOp, Edits, Expected, Kind, visible};
use gramme_core::{Context, Key, Outcome, RegionId, RequestId};
use gramme_node::request::{Get, Request, Response};
use gramme_wire::{Expect, Op, Put};
use std::cell::RefCell;
use std::rc::Rc;

struct FieldsClient {
    number: usize,
    cluster: Cluster,
    history: Rc<RefCell<History>>,
    rng: Rng,
    writes: u32,
    sums: u32,
}

/// How a change depends on the state that its client has read.
enum Precondition {
    Anything,
    Seen(Context),
    /// Like `Seen`, but the change deletes the whole hash.
    All(Context),
    /// The elements that the client read must be unchanged.
    Same(Expected),
}

/// The hash that these clients change.
pub fn hash() -> Key {
    Key::new(LWW, b"hash").expect("a valid key")
}

/// The name of a client's counter field.
pub fn sum_of(client: usize) -> Bytes {
    format!("sum {client}").into()
}

/// Returns the work of each client of a run.
pub fn clients(seed: u64, cluster: &Cluster, history: &Rc<RefCell<History>>) -> Vec<Work> {
    let client = |number: usize| FieldsClient {
        number,
        cluster: cluster.clone(),
        history: history.clone(),
        rng: Rng::stream(seed, "fields", number as u64),
        writes: 0,
        sums: 0,
    };
    (0..cluster.options().fields_clients).map(|number| Box::pin(client(number).run()) as _).collect()
}

impl FieldsClient {
    /// Changes the hash until the workload ends.
    async fn run(mut self) {
        loop {
            let think_ns = self.rng.spread(2 * self.cluster.options().think_ms) * 1_000_000;
            Sleep::span(self.cluster.world().clone(), think_ns).await;
            if self.cluster.world().now() > self.cluster.options().writes_until_ms() * 1_000_000 {
                return;
            }
            let host = self.rng.index(self.cluster.options().machines());
            match self.rng.below(10) {
                0..=6 => self.set(host).await,
                7 => self.remove(host).await,
                _ if matches!(self.kind(), Kind::Set | Kind::List) => self.remove(host).await,
                _ => self.add(host).await,
            }
        }
    }

    fn kind(&self) -> Kind {
        Kind::ALL[self.cluster.options().fields_kind % 4]
    }

    async fn set(&mut self, host: usize) {
        let (number, first) = (self.number, self.writes * FIELDS);
        let text = |n: u32| match self.kind() {
            Kind::Set => Bytes::new(),
            Kind::Sorted => format!("{n:0>60}").into(),
            _ => format!("{n:.>60}").into(),
        };
        // Make some names too long to fit in a row's key, to test that case.
        let name = |n: u32| format!("{number}-{n}{}", ".".repeat(if n % 100 == 99 { 600 } else { 0 }));
        let edit = |n| Edit { name: name(n).into(), to: EditOp::Value(text(n)) };
        let list = (first..first + FIELDS).map(edit).collect();
        self.change(host, list, Precondition::Anything).await;
    }

    /// Reads the hash, and removes one field that it has, or sometimes all.
    async fn remove(&mut self, host: usize) {
        let get = Get { r: level(self.cluster.options().r), ..Get::new(hash()) };
        let Some(Response::Got(got)) = response_to(&self.cluster, host, Request::Get(get)).await else {
            return;
        };
        let Some(fields) = visible(&got.record, 0) else { return };
        let gone = |name: &Bytes| Edit { name: name.clone(), to: EditOp::Remove };
        let choice = if self.cluster.options().fields_cleared { self.rng.below(8) } else { 7 };
        if choice == 0 {
            let set = fields.names().filter(|name| !name.starts_with(b"sum"));
            return self.change(host, set.map(gone).collect(), Precondition::All(got.context)).await;
        }
        let own = format!("{}-", self.number);
        let names: Vec<&Bytes> = fields.names().filter(|name| name.starts_with(own.as_bytes())).collect();
        if !names.is_empty() {
            let edits = Edits {
                kind: self.kind(),
                clears: false,
                list: vec![gone(names[self.rng.index(names.len())])],
            };
            let precondition = if choice < 4 {
                Precondition::Same(Expected::new(Some(&fields), &edits, None))
            } else {
                Precondition::Seen(got.context)
            };
            self.change(host, edits.list, precondition).await;
        }
    }

    async fn add(&mut self, host: usize) {
        if self.sums < SUMS_MAX {
            self.sums += 1;
            let to = EditOp::Sum(1 << (2 * (self.sums - 1)));
            self.change(host, vec![Edit { name: sum_of(self.number), to }], Precondition::Anything).await;
        }
    }

    /// Sends a change, and retries at another node unless it was acknowledged. Additions are never retried.
    async fn change(&mut self, host: usize, list: Vec<Edit>, precondition: Precondition) {
        self.writes += 1;
        let request = RequestId(((FIRST + self.number as u128) << 64) | u128::from(self.writes));
        let attempts = if list.iter().any(|edit| matches!(edit.to, EditOp::Sum(_))) { 1 } else { 2 };
        let (clears, w) = (matches!(precondition, Precondition::All(_)), level(self.cluster.options().w));
        let op = match clears {
            true => Op::Delete { collection: Some(self.kind()) },
            false => Op::edit(Edits { kind: self.kind(), clears: false, list: list.clone() }),
        };
        let mut put = Put { w, ..Put::with_op(hash(), op, request) };
        match precondition {
            Precondition::Anything => {}
            Precondition::Seen(context) | Precondition::All(context) => put.context = Some(context),
            Precondition::Same(expected) => put.expect = Some(Expect::Elements(expected)),
        }
        let invoked = self.cluster.world().now();
        let op = FieldsOp {
            client: self.number,
            request,
            list,
            clears_until: clears.then_some(u64::MAX),
            outcome: Outcome::NotApplied,
            is_single: true,
            spans_unlinked_regions: false,
            invoked,
            returned: invoked,
        };
        let at = self.history.borrow().fields.len();
        self.history.borrow_mut().fields.push(op);
        let options = self.cluster.options();
        let request_ns = options.stretched_ms(options.request_ms) * 1_000_000;
        let first_region = options.region_of(host % options.machines());
        for nth in 0..attempts {
            let host = (host + nth) % options.machines();
            let response = response_to(&self.cluster, host, Request::Put(Box::new(put.clone()))).await;
            let is_forwarded_twice = matches!(&response, Some(Response::Done(done)) if self.cluster.world().has_other_coordinator(request, done.coordinator));
            let outcome = outcome_of(response.as_ref());
            let op = &mut self.history.borrow_mut().fields[at];
            op.returned = self.cluster.world().now();
            op.is_single &= nth == 0 && !is_forwarded_twice;
            op.spans_unlinked_regions |= are_unlinked(&self.cluster, [first_region, options.region_of(host)]);
            let late = if op.is_single && outcome == Outcome::Applied { 0 } else { 2 * request_ns };
            op.clears_until = clears.then_some(op.returned + late);
            op.outcome = op.outcome.max(outcome);
            put.retry = op.outcome == Outcome::MaybeApplied;
            if outcome == Outcome::Applied {
                return;
            }
        }
    }
}

/// Whether a running node of one of two regions has yet to link the other.
fn are_unlinked(cluster: &Cluster, [one, other]: [usize; 2]) -> bool {
    let lacks = |own: usize, region: usize| {
        let hosts = (0..cluster.options().hosts).filter(|&host| cluster.options().region_of(host) == own);
        let mut nodes = hosts.flat_map(|host| cluster.nodes(host));
        nodes.any(|node| node.layout().regions().state(RegionId(node_id(region).0)).is_none())
    };
    one != other && (lacks(one, other) || lacks(other, one))
}

/// How many fields a client writes at once. A dozen such writes make the collection large.
const FIELDS: u32 = 8;
/// How many powers of 4 fit in a counter.
const SUMS_MAX: u32 = 31;
/// The client number in the first of these clients' request ids. It is high enough not to collide with the ordinary clients.
const FIRST: u128 = 1 << 32;

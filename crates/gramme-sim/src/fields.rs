//! Clients that change the fields of one hash, which grows large. Every client uses fields of its own: it writes some, removes
//! some that it has been shown, and adds to a number. Each addition to a number is another power of 4, so that the sum shows how
//! often it counts.

use crate::client::{Attempted, attempt, level};
use crate::cluster::Cluster;
use crate::history::{FieldsOp, History};
use crate::knobs::Knobs;
use crate::rng::Rng;
use crate::timer::Sleep;
use crate::workload::LWW;
use bytes::Bytes;
use gramme_core::collection::{Edit, Edits, Kind, To, elements_of};
use gramme_core::limits::FALLBACK_AFTER_MS_MIN;
use gramme_core::record::Content;
use gramme_core::{Context, Key, Outcome, RequestId};
use gramme_node::request::{Get, Request, Response};
use gramme_wire::Put;
use std::cell::RefCell;
use std::rc::Rc;

pub struct FieldsClient {
    number: usize,
    cluster: Cluster,
    knobs: Knobs,
    history: Rc<RefCell<History>>,
    rng: Rng,
    writes: u32,
    sums: u32,
}

/// The hash that these clients change.
pub fn hash() -> Key {
    Key::new(LWW, b"hash").expect("a sound key")
}

/// The field of a client that counts.
pub fn sum_of(client: usize) -> Bytes {
    format!("sum {client}").into()
}

impl FieldsClient {
    pub fn new(
        number: usize,
        seed: u64,
        cluster: Cluster,
        knobs: &Knobs,
        history: Rc<RefCell<History>>,
    ) -> FieldsClient {
        let rng = Rng::stream(seed, "fields", number as u64);
        FieldsClient { number, cluster, knobs: knobs.clone(), history, rng, writes: 0, sums: 0 }
    }

    /// Changes the hash until the workload ends.
    pub async fn run(mut self) {
        loop {
            let think_ns = self.rng.spread(2 * self.knobs.think_ms) * 1_000_000;
            Sleep::span(self.cluster.world().clone(), think_ns).await;
            if self.cluster.world().now() > self.knobs.length_ms * 1_000_000 {
                return;
            }
            let host = self.rng.index(self.knobs.machines());
            match self.rng.below(10) {
                0..=6 => self.set(host).await,
                7 => self.remove(host).await,
                _ => self.add(host).await,
            }
        }
    }

    async fn set(&mut self, host: usize) {
        let (number, first) = (self.number, self.writes * FIELDS);
        let text = |n: u32| Bytes::from(format!("{n:.>60}"));
        // Some names are too long for the key of a row.
        let name = |n: u32| format!("{number}-{n}{}", ".".repeat(if n % 100 == 99 { 600 } else { 0 }));
        let edit = |n| Edit { name: name(n).into(), to: To::Value(text(n)) };
        self.change(host, (first..first + FIELDS).map(edit).collect(), None).await;
    }

    /// Reads the hash, and removes one field that it has.
    async fn remove(&mut self, host: usize) {
        let get = Get { r: level(self.knobs.r), ..Get::new(hash()) };
        let Some(Response::Got(got)) = self.attempt(host, Request::Get(get)).await else { return };
        let own = format!("{}-", self.number);
        let names = got.record.siblings().iter().filter_map(elements_of).flat_map(|fields| fields.names());
        let names: Vec<&Bytes> = names.filter(|name| name.starts_with(own.as_bytes())).collect();
        if !names.is_empty() {
            let name = names[self.rng.index(names.len())].clone();
            self.change(host, vec![Edit { name, to: To::Gone }], Some(got.context)).await;
        }
    }

    async fn add(&mut self, host: usize) {
        if self.sums < SUMS_MAX {
            self.sums += 1;
            let to = To::Sum(1 << (2 * (self.sums - 1)));
            self.change(host, vec![Edit { name: sum_of(self.number), to }], None).await;
        }
    }

    /// Sends a change, and once more to another node if the first may not have made it. Nobody can repeat an addition.
    async fn change(&mut self, host: usize, list: Vec<Edit>, context: Option<Context>) {
        self.writes += 1;
        let request = RequestId(((FIRST + self.number as u128) << 64) | u128::from(self.writes));
        let attempts = if list.iter().any(|edit| matches!(edit.to, To::Sum(_))) { 1 } else { 2 };
        let edits = Some(Edits { kind: Kind::Hash, clears: false, list: list.clone() });
        let (value, w) = (Content::Value(Bytes::new()), level(self.knobs.w));
        let mut put = Put { edits, context, w, ..Put::new(hash(), value, request) };
        let invoked = self.cluster.world().now();
        let op = FieldsOp {
            client: self.number,
            request,
            list,
            outcome: Outcome::NotApplied,
            is_single: true,
            invoked,
            returned: invoked,
        };
        let at = self.history.borrow().fields.len();
        self.history.borrow_mut().fields.push(op);
        for nth in 0..attempts {
            let (host, began) = ((host + nth) % self.knobs.machines(), self.cluster.world().now());
            let outcome = match self.attempt(host, Request::Put(Box::new(put.clone()))).await {
                Some(Response::Done(_)) => Outcome::Applied,
                Some(Response::Failed(failure)) => failure.outcome,
                _ => Outcome::MaybeApplied,
            };
            let op = &mut self.history.borrow_mut().fields[at];
            op.returned = self.cluster.world().now();
            op.is_single &= nth == 0 && op.returned - began < SILENCE_NS;
            let known = &mut op.outcome;
            *known = if outcome == Outcome::Applied { outcome } else { outcome.max(*known) };
            put.retry = *known == Outcome::MaybeApplied;
            if outcome == Outcome::Applied {
                return;
            }
        }
    }

    async fn attempt(&self, host: usize, request: Request) -> Option<Response> {
        match attempt(&self.cluster, &self.knobs, host, request, Box::new(|_, _| {})).await {
            Attempted::Answered(response) => Some(response),
            Attempted::Unreachable | Attempted::Unknown => None,
        }
    }
}

/// A node never gives up a home sooner than this.
const SILENCE_NS: u64 = FALLBACK_AFTER_MS_MIN * 1_000_000;
/// How many fields a client writes at once. A dozen of such writes make the collection large.
const FIELDS: u32 = 8;
/// The most powers of 4 that a number has room for.
const SUMS_MAX: u32 = 31;
/// The first number in the requests of these clients, above those of all others.
const FIRST: u128 = 1 << 32;

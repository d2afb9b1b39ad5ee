//! Simulated administrators, who change the ring: which changes they make, at which node, and how long they keep trying. Their commands are
//! part of a plan's faults, so that they are saved and shrunk with the plan.
//!
//! An administrator stages one or more changes, and then commits everything that is staged. Two administrators may send commands at the
//! same time to two nodes, even on both sides of a network partition.
//!
//! The administrators do not check whether a command makes sense. Nodes must decline what cannot be done.

use crate::harness::cluster::{Called, Cluster};
use crate::workload::nemesis::{BEGIN_MS, Fault, Timed};
use crate::workload::options::Knobs;
use crate::world::name;
use crate::world::rng::Rng;
use crate::world::timer::Sleep;
use gramme_node::request::{Call, Request, Response, Wanted};
use serde::{Deserialize, Serialize};

/// An admin command. Machines are identified by their numbers.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Order {
    /// Stages the join of a machine.
    Join { node: usize, weight: u32 },
    /// Stages the departure of a member, which hands over its data.
    Leave { node: usize },
    /// Stages declaring a member lost.
    Lost { node: usize },
    /// Stages replacing a member with a machine. This also declares the member lost if it is down.
    Replace {
        /// The member that leaves.
        old: usize,
        /// The machine that joins.
        new: usize,
        /// Whether to replace the member even if it is up.
        force: bool,
    },
    /// Stages a new weight for a member.
    Weight { node: usize, weight: u32 },
    /// Stages a new zone for a member.
    Zone { node: usize, zone: usize },
    /// Removes all staged changes.
    Unstage,
    /// Fetches the plan and commits it.
    Commit,
    /// Fetches the plan and commits it, even if only a minority of the members is reachable.
    Force,
    /// Aborts the change in progress.
    Abort,
}

impl Order {
    /// Returns the request for this command, or `None` for a commit, which needs the hash of the current plan.
    fn request(self) -> Option<Request> {
        let wanted = match self {
            Order::Join { node, weight } => {
                Wanted::Join { node: name(node), weight: Some(weight), zone: None }
            }
            Order::Leave { node } => Wanted::Leave { node: name(node), lost: false },
            Order::Lost { node } => Wanted::Leave { node: name(node), lost: true },
            Order::Replace { old, new, force } => Wanted::Replace { old: name(old), new: name(new), force },
            Order::Weight { node, weight } => Wanted::Weight { node: name(node), weight },
            Order::Zone { node, zone } => Wanted::Zone { node: name(node), zone: format!("z{zone}") },
            Order::Unstage => return Some(Request::Unstage),
            Order::Abort => return Some(Request::Abort),
            Order::Commit | Order::Force => return None,
        };
        Some(Request::Stage(wanted))
    }

    /// Returns the event that the log counts once a node has executed the command.
    fn counted(self) -> &'static str {
        match self {
            Order::Commit => "ring committed",
            Order::Force => "ring forced",
            Order::Abort => "ring aborted",
            Order::Unstage => "ring unstaged",
            _ => "ring staged",
        }
    }
}

/// Sends a command to a host, and retries for a while if the node declines. If the host does not respond, the next attempt goes to the next
/// host.
pub async fn carry_out(cluster: Cluster, first: usize, order: Order) {
    let world = cluster.world().clone();
    let until = world.now() + INSIST_MS * 1_000_000;
    let mut host = first;
    loop {
        let answer = give(&cluster, host, order).await;
        world.note("order", host as u64, 0, || format!("{order:?} at {}: {answer:?}", name(host)));
        match answer {
            Given::Done => {
                world.log.borrow_mut().count(order.counted());
                if matches!(order, Order::Commit | Order::Force | Order::Abort) {
                    world.log.borrow_mut().count(CHANGED);
                }
                return;
            }
            Given::Declined(_) => world.log.borrow_mut().count("ring declined"),
            Given::Nobody => host = (host + 1) % world.host_count(),
        }
        if world.now() >= until {
            return;
        }
        Sleep::span(world.clone(), PAUSE_MS * 1_000_000).await;
    }
}

/// The result of one attempt at a command.
#[derive(Debug)]
enum Given {
    Done,
    Declined(#[allow(dead_code, reason = "for the log")] String),
    Nobody,
}

async fn give(cluster: &Cluster, host: usize, order: Order) -> Given {
    let request = match order.request() {
        Some(request) => request,
        None => match ask(cluster, host, Request::Plan).await {
            Some(Response::Planned(planned)) if order == Order::Force => {
                Request::ForceCommit(planned.plan.hash())
            }
            Some(Response::Planned(planned)) => Request::Commit(planned.plan.hash()),
            Some(Response::Declined(why)) => return Given::Declined(why),
            _ => return Given::Nobody,
        },
    };
    match ask(cluster, host, request).await {
        Some(Response::Ring(_) | Response::Committed(_)) => Given::Done,
        Some(Response::Declined(why)) => Given::Declined(why),
        _ => Given::Nobody,
    }
}

async fn ask(cluster: &Cluster, host: usize, request: Request) -> Option<Response> {
    match cluster.call(host, Call::new(1_000, request), Box::new(|_, _| {})).await {
        Called::Answered(response) => Some(response),
        Called::Unreachable | Called::Broken => None,
    }
}

/// Generates the admin commands, and picks the host that is destroyed, for a run in which the ring changes.
pub fn draw(seed: u64, knobs: &Knobs) -> Vec<Timed> {
    if knobs.spares == 0 {
        return Vec::new();
    }
    let mut it = Drawing { rng: Rng::stream(seed, "admin", 0), knobs, orders: Vec::new(), doomed: None };
    let mut at = BEGIN_MS + it.rng.below(600);
    while at < knobs.length_ms {
        it.episode(at);
        at += it.rng.between(200, 1_800);
    }
    it.orders
}

struct Drawing<'a> {
    rng: Rng,
    knobs: &'a Knobs,
    orders: Vec<Timed>,
    /// The host that is destroyed, if there is one.
    doomed: Option<usize>,
}

impl Drawing<'_> {
    fn episode(&mut self, at: u64) {
        if self.knobs.loses_node && self.doomed.is_none() && self.rng.chance(350) {
            return self.doom(at);
        }
        match self.rng.below(20) {
            0 | 1 => {
                let host = self.machine();
                self.order(at, host, Order::Abort);
            }
            2 => {
                let host = self.machine();
                self.order(at, host, Order::Unstage);
            }
            // Two administrators send commands at the same time.
            3..=5 => {
                for _ in 0..2 {
                    let host = self.machine();
                    let wish = self.wish();
                    self.order(at, host, wish);
                    self.order(at + 40, host, Order::Commit);
                }
            }
            _ => {
                let host = self.machine();
                for _ in 0..self.rng.between(1, 3) {
                    let wish = self.wish();
                    self.order(at, host, wish);
                }
                let later = self.rng.between(20, 400);
                let host = if self.rng.chance(700) { host } else { self.machine() };
                self.order(at + later, host, Order::Commit);
            }
        }
    }

    /// Destroys a member. Some time later an administrator replaces it or declares it lost.
    fn doom(&mut self, at: u64) {
        let node = self.rng.index(self.knobs.hosts);
        self.doomed = Some(node);
        self.orders.push(Timed { at_ms: at, fault: Fault::Destroy { host: node } });
        let later = at + self.rng.between(300, 2_500);
        let host = self.machine();
        let new = self.spare();
        let order = match self.rng.chance(700) {
            true => Order::Replace { old: node, new, force: false },
            false => Order::Lost { node },
        };
        self.order(later, host, order);
        self.order(later + 5_000, host, Order::Commit);
        self.order(later + 7_500, host, Order::Commit);
    }

    fn wish(&mut self) -> Order {
        let (node, weight) = (self.machine(), self.rng.pick(&[1, 1, 2, 3]));
        match self.rng.below(20) {
            0..=7 => Order::Join { node: self.spare(), weight },
            8..=12 => Order::Leave { node },
            13..=15 => Order::Replace { old: node, new: self.spare(), force: self.rng.chance(900) },
            16..=18 => Order::Weight { node, weight },
            _ => Order::Zone { node, zone: self.rng.index(3) },
        }
    }

    fn machine(&mut self) -> usize {
        self.rng.index(self.knobs.machines())
    }

    fn spare(&mut self) -> usize {
        self.knobs.hosts + self.rng.index(self.knobs.spares)
    }

    fn order(&mut self, at_ms: u64, host: usize, order: Order) {
        self.orders.push(Timed { at_ms, fault: Fault::Order { host, order } });
    }
}

/// The name under which the log counts every committed or aborted change of the ring.
pub const CHANGED: &str = "ring changed";
/// How long an administrator retries a command, in milliseconds.
const INSIST_MS: u64 = 6_000;
const PAUSE_MS: u64 = 400;

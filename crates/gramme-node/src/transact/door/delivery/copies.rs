//! The door's side of the copies that protect its deliveries.
//!
//! Invariant: an executor gets the claim for a pop only once a second node has a copy of the elements, unless no other node is reachable.

use super::keeper::remove_rows;
use super::state::{OpenDelivery, RemoteCopy};
use crate::shard::now_or_later;
use crate::transact::Transactor;
use crate::transact::failover::deadlines::TICK;
use crate::transact::send::send;
use futures_util::future::join_all;
use gramme_core::NodeId;
use gramme_core::limits::REQUEST_MS;
use gramme_core::locks::Address;
use gramme_wire::transact::{ClaimReply, DeliveryMessage, Taken, Transact};
use std::time::Duration;

pub(super) fn boot(node: &Transactor) -> u64 {
    *node.door.deliveries.boot.get_or_init(|| node.env.random())
}

/// Sends an executor the reply to its claims, once the pops among them are protected. A remote executor is itself the keeper, which saves a
/// round trip.
pub(in crate::transact) fn reply_to_claim(node: &Transactor, executor: Address, reply: Transact) {
    let deliveries = node.door.deliveries.claimed.take();
    if deliveries.is_empty() {
        send(node, executor, reply);
        return;
    }
    if executor.node != node.id() {
        let (copies, claimed) =
            (assign(node, &deliveries, executor), Some(ClaimReply(Box::new(reply.clone()))));
        if send(node, executor, DeliveryMessage::Keep { boot: boot(node), copies, claimed }.into()) {
            return;
        }
    }
    now_or_later(node, "place copies", async move |node| {
        place(&node, deliveries).await;
        send(&node, executor, reply);
    });
}

/// Asks one peer after another to keep copies of these deliveries, until one confirms or none is reachable.
pub(super) async fn place(node: &Transactor, deliveries: Vec<u64>) {
    if deliveries.is_empty() {
        return;
    }
    let mut timeout = FIRST_TIMEOUT;
    loop {
        let mut peers: Vec<NodeId> = node.peers().filter(|&peer| node.reaches(peer)).collect();
        let (now, mut has_asked) = (node.env.now(), false);
        peers.sort_by_cached_key(|&peer| (node.is_silent(peer), node.detector.borrow().cost(peer, now)));
        for peer in peers {
            let keeper = Address { node: peer, ..node.address() };
            let copies = assign(node, &deliveries, keeper);
            let Some(&(number, _)) = copies.first() else { return };
            if send(node, keeper, DeliveryMessage::Keep { boot: boot(node), copies, claimed: None }.into()) {
                if is_acknowledged(node, peer, number, timeout).await {
                    return;
                }
                has_asked = true;
            }
        }
        if !has_asked || timeout >= LAST_TIMEOUT {
            return;
        }
        timeout *= 2;
    }
}

/// Makes a shard the keeper of the deliveries that are still open, and returns the copies to send to it.
fn assign(node: &Transactor, deliveries: &[u64], keeper: Address) -> Vec<(u64, Taken)> {
    let state = &node.door.deliveries;
    state.keepers.borrow_mut().insert(keeper);
    let mut open = state.open.borrow_mut();
    let copies = deliveries.iter().filter_map(|delivery| {
        let delivery = open.get_mut(delivery)?;
        let number = match delivery.copy {
            Some(RemoteCopy { keeper: current, number }) if current == keeper => number,
            _ => {
                // A fresh number, so that no earlier `Discard` or `Needed` covers this copy.
                let number = state.next_number();
                discard(node, delivery.copy.replace(RemoteCopy { keeper, number }));
                number
            }
        };
        Some((number, delivery.taken.clone()))
    });
    copies.collect()
}

async fn is_acknowledged(node: &Transactor, keeper: NodeId, number: u64, timeout: Duration) -> bool {
    let state = &node.door.deliveries;
    state.unacknowledged.borrow_mut().insert(number);
    let has_reply = || (!state.unacknowledged.borrow().contains(&number)).then_some(());
    node.wait_until(node.env.now() + timeout, &state.acknowledged, has_reply).await;
    let is_missing = state.unacknowledged.borrow_mut().remove(&number);
    if is_missing {
        node.probe(keeper);
    }
    !is_missing
}

pub(super) fn acknowledged(node: &Transactor, door_boot: u64, number: u64) {
    if door_boot == boot(node) && node.door.deliveries.unacknowledged.borrow_mut().remove(&number) {
        node.door.deliveries.acknowledged.notify();
    }
}

/// Ends a delivery whose elements are with their client, or in their collection.
pub(super) fn close(node: &Transactor, delivery: u64) {
    let closed = node.door.deliveries.open.borrow_mut().remove(&delivery);
    let Some(OpenDelivery { copy, row, .. }) = closed else { return };
    discard(node, copy);
    remove_rows(node, row);
}

/// If the message is lost, the keeper inquires.
fn discard(node: &Transactor, copy: Option<RemoteCopy>) {
    if let Some(RemoteCopy { keeper, number }) = copy {
        send(node, keeper, DeliveryMessage::Discard { boot: boot(node), number }.into());
    }
}

/// Lists the copies that a peer must go on keeping. `below` must be a fresh number.
pub(super) fn needed(node: &Transactor, peer: NodeId, below: u64) -> DeliveryMessage {
    let open = node.door.deliveries.open.borrow();
    let numbers = open.values().filter_map(|delivery| match delivery.copy {
        Some(RemoteCopy { keeper, number }) if keeper.node == peer => Some(number),
        _ => None,
    });
    DeliveryMessage::Needed { boot: boot(node), below, numbers: numbers.collect() }
}

/// Before this node stops, gives its deliveries time to end, and makes sure that the keepers know which have.
pub(crate) async fn finish_deliveries(node: &Transactor) {
    let (env, state) = (&node.env, &node.door.deliveries);
    let end = env.now() + FINISH_TIMEOUT;
    while !state.open.borrow().is_empty() && env.now() < end {
        env.sleep_until(env.now() + TICK).await;
    }
    let inform = async |keeper: Address| {
        let mut timeout = FIRST_TIMEOUT;
        while timeout <= FINISH_TIMEOUT / 2 {
            let below = state.next_number();
            let is_sent = send(node, keeper, needed(node, keeper.node, below).into());
            if !is_sent || is_acknowledged(node, keeper.node, below, timeout).await {
                return;
            }
            timeout *= 2;
        }
    };
    join_all(state.keepers.take().into_iter().map(inform)).await;
}

/// How long a door waits for a keeper's reply at first. The time doubles once all peers were asked.
const FIRST_TIMEOUT: Duration = Duration::from_millis(25);
const LAST_TIMEOUT: Duration = Duration::from_millis(REQUEST_MS);
const FINISH_TIMEOUT: Duration = Duration::from_millis(REQUEST_MS);

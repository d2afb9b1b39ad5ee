//! Keeps copies of the elements that other doors are delivering, and takes them over if their door dies.
//!
//! A door counts as dead once its successor says so, or once a majority of the members has been unable to reach it for [`DELIVERY_MS`] and
//! no member could. That time is counted in polls, so a keeper that was paused or cut off does not blame the door.

use super::Delivery;
use super::state::{DoorId, WatchedDoor};
use crate::probe::Probe;
use crate::shard::Layer;
use crate::transact::Transactor;
use crate::transact::send::send;
use gramme_core::NodeId;
use gramme_core::limits::DELIVERY_MS;
use gramme_core::locks::Address;
use gramme_wire::transact::{DeliveryMessage, Taken};
use std::collections::BTreeSet;
use std::time::Duration;

pub(super) fn keep(node: &Transactor, door: DoorId, copies: Vec<(u64, Taken)>) {
    let mut kept = node.door.deliveries.kept.borrow_mut();
    if !copies.is_empty() && !kept.doors.contains_key(&door) {
        node.spawn("watch a door", async move |node| watch(&node, door).await);
    }
    copies.into_iter().for_each(|(number, taken)| kept.insert(door, number, taken));
}

/// Polls a door for as long as this shard has copies for it.
async fn watch(node: &Transactor, door: DoorId) {
    loop {
        node.env.sleep_until(node.env.now() + Duration::from_millis(POLL_MS)).await;
        let mut kept = node.door.deliveries.kept.borrow_mut();
        let watched = kept.doors.get_mut(&door).expect("only this task removes the door");
        if watched.copies.is_empty() {
            kept.doors.remove(&door);
            return;
        }
        poll(node, door, watched);
        if u64::from(watched.absent_polls) >= DELIVERY_MS / POLL_MS {
            take_over(node, kept.extract(door, |_| true));
        }
    }
}

/// Counts the result of the last poll, and starts the next.
fn poll(node: &Transactor, (door, boot): DoorId, watched: &mut WatchedDoor) {
    let others: Vec<NodeId> = node.peers().filter(|&peer| peer != door.node).collect();
    let witnesses = std::mem::take(&mut watched.witnesses).len();
    // With two members, there is nobody to ask.
    let is_majority = 2 * (witnesses + 1) > node.live().members().len() || others.is_empty();
    watched.absent_polls += u32::from(is_majority);
    send(node, door, DeliveryMessage::Inquire { boot }.into());
    watched.unanswered_polls = watched.unanswered_polls.saturating_add(1);
    for peer in others.into_iter().filter(|_| watched.unanswered_polls > 1) {
        let question = DeliveryMessage::AskWitness { door: door.node };
        send(node, Address { node: peer, ..node.address() }, question.into());
    }
}

pub(super) fn witnessed(node: &Transactor, witness: NodeId, door: NodeId, is_reachable: bool) {
    let mut kept = node.door.deliveries.kept.borrow_mut();
    for (_, watched) in kept.doors.iter_mut().filter(|((address, _), _)| address.node == door) {
        match is_reachable {
            true => watched.mark_alive(),
            false => _ = watched.witnesses.insert(witness),
        }
    }
}

/// Handles a door's list of the copies that it still needs.
pub(super) fn retain(node: &Transactor, door: DoorId, below: u64, needed: BTreeSet<u64>) {
    let mut kept = node.door.deliveries.kept.borrow_mut();
    kept.extract(door, |number| number < below && !needed.contains(&number));
    if let Some(watched) = kept.doors.get_mut(&door) {
        watched.unanswered_polls = 0;
        watched.mark_alive();
    }
}

pub(super) fn door_restarted(node: &Transactor, peer: NodeId, boot: u64) {
    let mut kept = node.door.deliveries.kept.borrow_mut();
    // The reply comes from another shard if the node now has fewer.
    if let Some(&door) = kept.doors.keys().find(|door| (door.0.node, door.1) == (peer, boot)) {
        take_over(node, kept.extract(door, |_| true));
    }
}

/// Turns a dead door's copies into failed deliveries of this shard.
fn take_over(node: &Transactor, copies: Vec<Taken>) {
    for taken in copies {
        node.env.probe(Probe::DeliveryTakenOver);
        drop(Delivery::begin(node, taken));
    }
}

const POLL_MS: u64 = 250;

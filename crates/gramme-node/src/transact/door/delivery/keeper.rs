//! Keeps copies of the elements that other doors are delivering, and takes them over if their door has lost them.
//!
//! That is so once the door's successor says so, or once its process has been known to be gone, or its node has been no member, for
//! [`DELIVERY_MS`]. Silence proves nothing, since a paused door still delivers what it has. It can last for days, so the copies of a silent
//! door go to the disk.

use super::Delivery;
use super::state::KeptCopy;
use crate::probe::Probe;
use crate::shard::Layer;
use crate::shard::load::load_entries;
use crate::store::rows::{self, DoorId, KIND_DELIVERY};
use crate::transact::Transactor;
use crate::transact::send::send;
use bytes::Bytes;
use gramme_core::NodeId;
use gramme_core::limits::DELIVERY_MS;
use gramme_storage::EngineError;
use gramme_wire::transact::{DeliveryMessage, Taken};
use std::collections::BTreeSet;
use std::time::Duration;

pub(super) fn keep(node: &Transactor, door: DoorId, copies: Vec<(u64, Taken)>) {
    copies.into_iter().for_each(|(number, taken)| insert(node, door, number, KeptCopy { taken, row: None }));
}

/// Resumes watching the doors whose copies this node has stored before its start.
pub(crate) async fn load_copies(node: &Transactor) -> Result<(), EngineError> {
    for (door, number, taken) in load_entries(&node.env, KIND_DELIVERY, rows::decode_delivery).await? {
        insert(node, door, number, KeptCopy { taken, row: Some(rows::delivery_row(door, number)) });
    }
    Ok(())
}

/// Whether this shard may have the only copy of an element. Its node must not be decommissioned then.
pub(crate) fn has_stored_copies(node: &Transactor) -> bool {
    let deliveries = &node.door.deliveries;
    let kept = deliveries.kept.borrow();
    kept.doors.values().flat_map(|watched| watched.copies.values()).any(|copy| copy.row.is_some())
        || deliveries.open.borrow().values().any(|delivery| delivery.row.is_some())
}

fn insert(node: &Transactor, door: DoorId, number: u64, copy: KeptCopy) {
    let mut kept = node.door.deliveries.kept.borrow_mut();
    if !kept.doors.contains_key(&door) {
        node.spawn("watch a door", async move |node| watch(&node, door).await);
    }
    kept.insert(door, number, copy);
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
        if std::mem::replace(&mut watched.is_asked, true) {
            watched.copies.iter_mut().for_each(|(&number, copy)| store(node, door, number, copy));
        }
        send(node, door.0, DeliveryMessage::Inquire { boot: door.1 }.into());
        watched.absent_polls = if is_gone(node, door.0.node) { watched.absent_polls + 1 } else { 0 };
        if u64::from(watched.absent_polls) >= DELIVERY_MS / POLL_MS {
            take_over(node, kept.extract(door, |_| true));
        }
    }
}

/// Whether a node's process has exited, or the node was removed or declared lost.
fn is_gone(node: &Transactor, door: NodeId) -> bool {
    !node.reaches(door)
        && (node.reach.borrow().has_stopped(door) || !node.live().participants().contains(&door))
}

/// If the store refuses the row, the next poll tries again.
fn store(node: &Transactor, door: DoorId, number: u64, copy: &mut KeptCopy) {
    if copy.row.is_none() {
        let row = rows::delivery_row(door, number);
        let appended =
            node.store.append_raw([(row.clone(), rows::encode_delivery(door, number, &copy.taken))]);
        copy.row = appended.ok().map(|_| row);
    }
}

/// If the store refuses this, the door is asked about the copies again after this node's next start.
pub(super) fn remove_rows(node: &Transactor, rows: impl IntoIterator<Item = Bytes>) {
    rows.into_iter().for_each(|row| _ = node.store.change_raw([(row, None)]));
}

pub(super) fn discard(node: &Transactor, door: DoorId, number: u64) {
    let removed = node.door.deliveries.kept.borrow_mut().remove(door, number);
    remove_rows(node, removed.and_then(|copy| copy.row));
}

/// Handles a door's list of the copies that it still needs.
pub(super) fn retain(node: &Transactor, door: DoorId, below: u64, needed: BTreeSet<u64>) {
    let mut kept = node.door.deliveries.kept.borrow_mut();
    let removed = kept.extract(door, |number| number < below && !needed.contains(&number));
    remove_rows(node, removed.into_iter().filter_map(|copy| copy.row));
    if let Some(watched) = kept.doors.get_mut(&door) {
        (watched.is_asked, watched.absent_polls) = (false, 0);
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
fn take_over(node: &Transactor, copies: Vec<KeptCopy>) {
    for KeptCopy { taken, row } in copies {
        node.env.probe(Probe::DeliveryTakenOver);
        let delivery = Delivery::begin(node, taken);
        node.door.deliveries.open.borrow_mut().entry(delivery.number).and_modify(|open| open.row = row);
    }
}

const POLL_MS: u64 = 250;

//! Protects the elements of blocking pops in the way of release 0.2.0: another node gets a copy, and puts the elements back unless delivery
//! is confirmed in time. This serves peers of that release. All other pops use [`gramme_node::Delivery`].

use super::Links;
use crate::os::random;
use gramme_core::NodeId;
use gramme_core::limits::{DELIVERIES_BYTES_MAX, DELIVERY_MS};
use gramme_wire::pubsub::PubSub;
use gramme_wire::transact::Taken;
use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::rc::Rc;
use std::time::Duration;
use tokio::sync::mpsc;
use tokio::task::{AbortHandle, spawn_local};
use tokio::time::sleep;

/// A shard's own deliveries, and the copies that it keeps for other nodes.
pub(super) struct Deliveries {
    links: Rc<Links>,
    /// The sequence number of this shard's last delivery. It starts at a random value, because other nodes may still hold deliveries from
    /// before a restart.
    last: Cell<u64>,
    kept: RefCell<BTreeMap<(NodeId, u64), Kept>>,
    kept_bytes: Cell<usize>,
    overdue: mpsc::UnboundedSender<Taken>,
}

/// Elements of another node's delivery.
struct Kept {
    bytes: usize,
    timer: AbortHandle,
}

/// A copy of popped elements at another node.
pub(crate) struct TimedCopy {
    links: Rc<Links>,
    /// The node that keeps a copy of the elements.
    keeper: NodeId,
    /// Whether the copy went through shard 0. The confirmation must take the same way, to reach the same shard of the keeper.
    is_by_trunk: bool,
    number: u64,
}

impl TimedCopy {
    /// Confirms that the client has the elements, or that they are still in their collection.
    pub(crate) fn end(self) {
        self.send(PubSub::Delivered { number: self.number });
    }

    fn send(&self, frame: PubSub) -> bool {
        match self.is_by_trunk {
            true => self.links.trunks.send_pubsub(self.keeper, frame),
            false => self.links.send_pubsub(self.keeper, &frame),
        }
    }
}

impl Deliveries {
    /// Elements whose delivery was not confirmed in time are sent to `overdue`, to be put back.
    pub(super) fn new(links: Rc<Links>, overdue: mpsc::UnboundedSender<Taken>) -> Rc<Deliveries> {
        let (last, kept, kept_bytes) = (Cell::new(random::word()), RefCell::default(), Cell::new(0));
        Rc::new(Deliveries { links, last, kept, kept_bytes, overdue })
    }

    /// Sends another node a copy of the elements that this one is about to pop. Returns `None` if no other node is available.
    pub(super) fn begin(&self, taken: Taken) -> Option<TimedCopy> {
        let number = self.last.get().wrapping_add(1);
        self.last.set(number);
        let Taken { key, kind, elements } = taken;
        let frame = PubSub::Taken { number, key, kind, elements };
        // Prefer this shard's own connections: the pop could overtake a copy that waits for shard 0.
        let direct = self.links.directly_connected();
        let is_by_trunk = direct.is_empty() && self.links.uses_trunks();
        let mut peers = if is_by_trunk { self.links.trunks.peers() } else { direct };
        let first = (number % peers.len().max(1) as u64) as usize;
        peers.rotate_left(first);
        let to = |keeper| TimedCopy { links: self.links.clone(), keeper, is_by_trunk, number };
        peers.into_iter().map(to).find(|copy| copy.send(frame.clone()))
    }

    /// Keeps the elements of another node's delivery until it is confirmed or overdue.
    pub(super) fn keep(self: &Rc<Self>, from: NodeId, number: u64, taken: Taken) {
        let bytes = taken.bytes();
        if self.kept_bytes.get() + bytes > DELIVERIES_BYTES_MAX {
            return;
        }
        let (deliveries, taken) = (self.clone(), taken.detached());
        let timer = spawn_local(async move {
            sleep(Duration::from_millis(DELIVERY_MS)).await;
            deliveries.forget(from, number);
            // An error means that the node is stopping.
            let _ = deliveries.overdue.send(taken);
        });
        self.kept_bytes.set(self.kept_bytes.get() + bytes);
        let kept = Kept { bytes, timer: timer.abort_handle() };
        self.kept.borrow_mut().insert((from, number), kept);
    }

    /// Records that a delivery has been confirmed.
    pub(super) fn end(&self, from: NodeId, number: u64) {
        if let Some(timer) = self.forget(from, number) {
            timer.abort();
        }
    }

    fn forget(&self, from: NodeId, number: u64) -> Option<AbortHandle> {
        let kept = self.kept.borrow_mut().remove(&(from, number))?;
        self.kept_bytes.set(self.kept_bytes.get() - kept.bytes);
        Some(kept.timer)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::runtime::inbox::Inbox;
    use crate::runtime::mailbox::Shards;
    use bytes::Bytes;
    use gramme_core::Key;
    use gramme_core::collection::Kind;
    use tokio::task::LocalSet;
    use tokio::time::Instant;

    fn taken(item: &'static [u8]) -> Taken {
        let elements = vec![(Bytes::from_static(b"name"), Bytes::from_static(item))];
        Taken { key: Key::new("default", b"jobs").unwrap(), kind: Kind::List, elements }
    }

    #[tokio::test(start_paused = true)]
    async fn elements_come_back_unless_their_client_has_them_in_time() {
        let (overdue, mut back) = mpsc::unbounded_channel();
        let deliveries =
            Deliveries::new(Links::new(Rc::new(Inbox::default()), 0, Shards::new(1, 1), None), overdue);
        let test = async {
            let began = Instant::now();
            deliveries.keep(NodeId(1), 1, taken(b"read"));
            deliveries.keep(NodeId(1), 2, taken(b"not read"));
            deliveries.keep(NodeId(2), 1, taken(b"of another node"));
            deliveries.end(NodeId(1), 1);
            assert_eq!(back.recv().await, Some(taken(b"not read")));
            assert_eq!(back.recv().await, Some(taken(b"of another node")));
            assert_eq!(began.elapsed().as_millis() as u64, DELIVERY_MS);
            assert!(back.try_recv().is_err() && deliveries.kept.borrow().is_empty());
            assert_eq!(deliveries.kept_bytes.get(), 0);
        };
        LocalSet::new().run_until(test).await;
    }
}

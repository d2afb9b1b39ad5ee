//! Ensures that the elements of a blocking pop reach their client or return to their collection (`docs/redis.md#queues`).
//!
//! ```text
//! copies    as a door: places a copy at a second node, the keeper, before the pop may commit
//! keeper    keeps the copies of other doors, and takes over those of a door that has died
//! put_back  returns the elements of failed deliveries
//! regions   hands a delivery to a door in another region
//! ```
//!
//! Invariant: while a door is alive, it alone decides whether its elements are put back. A keeper never acts on a missing message.

mod copies;
mod keeper;
mod put_back;
mod regions;
pub(in crate::transact) mod state;

pub(crate) use copies::finish_deliveries;
pub(in crate::transact) use copies::reply_to_claim;
pub(crate) use keeper::{has_stored_copies, load_copies};
pub(crate) use put_back::put_back_loop;
pub(crate) use regions::pop_received;
pub(in crate::transact) use regions::{hand_over, take_from_region};

use super::state::Guard;
use crate::peers::Arrival;
use crate::transact::Transactor;
use gramme_core::Outcome;
use gramme_core::locks::Address;
use gramme_wire::Failure;
use gramme_wire::transact::{DeliveryMessage, Ran, Run, Taken};
use state::OpenDelivery;
use std::cell::RefCell;
use std::rc::Rc;

/// Popped elements on their way to a client. If this is dropped before [`Delivery::end`], they are put back.
#[must_use]
pub struct Delivery {
    node: Transactor,
    number: u64,
    /// Learns whether the client has the elements, and returns whether it takes care of them.
    guard: Option<Box<dyn FnOnce(bool) -> bool>>,
}

impl Delivery {
    pub(crate) fn begin(node: &Transactor, taken: Taken) -> Delivery {
        let number = node.door.deliveries.next_number();
        node.door.deliveries.open.borrow_mut().insert(number, OpenDelivery { taken, copy: None, row: None });
        Delivery { node: node.clone(), number, guard: None }
    }

    /// Leaves the elements to a strict bucket's log.
    pub(crate) fn guarded_by(mut self, guard: impl FnOnce(bool) -> bool + 'static) -> Delivery {
        self.guard = Some(Box::new(guard));
        self
    }

    /// Confirms that the client has the elements, or that they were not popped after all.
    pub fn end(mut self) {
        self.guard.take().into_iter().for_each(|guard| _ = guard(true));
        copies::close(&self.node, self.number);
    }

    pub(in crate::transact) fn taken(&self) -> Taken {
        self.node.door.deliveries.open.borrow()[&self.number].taken.clone()
    }
}

impl Drop for Delivery {
    fn drop(&mut self) {
        if self.guard.take().is_some_and(|guard| guard(false)) {
            return copies::close(&self.node, self.number);
        }
        let deliveries = &self.node.door.deliveries;
        if deliveries.open.borrow().contains_key(&self.number) {
            deliveries.failed.borrow_mut().push(self.number);
            deliveries.has_failures.notify();
        }
    }
}

/// The replies of a blocking command, and the delivery of what it has popped.
pub type Popped = Result<(Ran, Option<Delivery>), Failure>;

/// Submits a run whose pops are guarded. The future must not be dropped: a put-back could then overtake the pop.
pub(crate) async fn submit_guarded(node: &Transactor, run: Run, arrival: Arrival) -> Popped {
    let current = Rc::new(RefCell::new(None::<Delivery>));
    let guard: Guard = Rc::new({
        let (node, current) = (node.clone(), current.clone());
        move |taken| {
            let mut current = current.borrow_mut();
            if current.as_ref().map(Delivery::taken) != taken {
                current.take().into_iter().for_each(Delivery::end);
                *current = taken.map(|taken| Delivery::begin(&node, taken));
            }
            node.door
                .deliveries
                .claimed
                .borrow_mut()
                .extend(current.as_ref().map(|delivery| delivery.number));
        }
    });
    let result = crate::transact::submit(node, run, arrival, Some(guard)).await;
    let delivery = current.take();
    match result {
        Ok(ran) => Ok((ran, delivery)),
        Err(failure) => {
            delivery.filter(|_| failure.outcome == Outcome::NotApplied).into_iter().for_each(Delivery::end);
            Err(failure)
        }
    }
}

pub(in crate::transact) fn receive(node: &Transactor, from: Address, message: DeliveryMessage) {
    let reply = |message: DeliveryMessage| _ = crate::transact::send::send(node, from, message.into());
    match message {
        DeliveryMessage::Keep { boot, copies, claimed } => {
            let number = copies.first().map_or(u64::MAX, |(number, _)| *number);
            keeper::keep(node, (from, boot), copies);
            match claimed {
                Some(claimed) => crate::transact::receive(node, from, *claimed.0, node.env.now()),
                None => reply(DeliveryMessage::Acknowledged { boot, number }),
            }
        }
        DeliveryMessage::Acknowledged { boot, number } => copies::acknowledged(node, boot, number),
        DeliveryMessage::Discard { boot, number } => keeper::discard(node, (from, boot), number),
        DeliveryMessage::Inquire { boot } if boot != copies::boot(node) => {
            reply(DeliveryMessage::Restarted { boot })
        }
        DeliveryMessage::Inquire { .. } => {
            reply(copies::needed(node, from.node, node.door.deliveries.next_number()))
        }
        DeliveryMessage::Needed { boot, below, numbers } => {
            keeper::retain(node, (from, boot), below, numbers.into_iter().collect());
            reply(DeliveryMessage::Acknowledged { boot, number: below });
        }
        DeliveryMessage::Restarted { boot } => keeper::door_restarted(node, from.node, boot),
    }
}

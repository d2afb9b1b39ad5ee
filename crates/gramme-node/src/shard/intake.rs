//! Makes new client requests take turns with the work in flight while the shard is overloaded.
//!
//! The event loop runs its tasks in order. If thousands of clients start requests at once, every message from a peer waits behind all of
//! them, at each step of a request. Then requests time out after most of their work is done. So a busy shard starts only a few new requests
//! between two looks at its sockets, and fewer still while those do not complete. The rest wait where they cost nothing.

use crate::probe::Probe;
use crate::shard::Node;
use crate::signal::Signal;
use gramme_core::limits::{IN_FLIGHT_BUSY, INTAKE_PER_TURN, INTAKE_WAITING_MAX};
use gramme_wire::Reason;
use std::cell::{Cell, RefCell};
use std::collections::VecDeque;
use std::time::Duration;
use tokio::sync::oneshot;

/// With this many operations in flight, starting more only makes each slower.
const IN_FLIGHT_SATURATED: usize = 2 * IN_FLIGHT_BUSY;
/// The longest pause between two turns. The operations in flight may be waiting for a silent peer, which the next ones do not need.
const PAUSE_MAX: Duration = Duration::from_millis(50);

#[derive(Default)]
pub(super) struct Intake {
    waiting: RefCell<VecDeque<oneshot::Sender<()>>>,
    /// Stays set until the last waiting request has started, so that no new request overtakes it.
    is_queueing: Cell<bool>,
    has_room: Signal,
}

impl Intake {
    /// Notes that an operation has completed, and how many remain.
    pub(super) fn completed(&self, in_flight: usize) {
        if in_flight == IN_FLIGHT_SATURATED - 1 {
            self.has_room.notify();
        }
    }
}

impl Node {
    /// Whether a new client request has to call [`Node::wait_for_intake`] first.
    pub(crate) fn is_busy(&self) -> bool {
        self.0.intake.is_queueing.get() || self.0.in_flight.get() >= IN_FLIGHT_BUSY
    }

    /// Waits until the requests that came earlier have started.
    pub(crate) async fn wait_for_intake(&self) -> Result<(), Reason> {
        let intake = &self.0.intake;
        if intake.waiting.borrow().len() >= INTAKE_WAITING_MAX {
            return Err(self.shed());
        }
        let (sender, turn) = oneshot::channel();
        intake.waiting.borrow_mut().push_back(sender);
        if !intake.is_queueing.replace(true) {
            self.0.env.spawn("intake", self.clone().start_waiting_requests());
        }
        turn.await.map_err(|_| Reason::Unavailable)
    }

    /// Counts a request that is refused because of overload, and returns that reason.
    pub(crate) fn shed(&self) -> Reason {
        self.0.env.probe(Probe::Shed);
        Reason::Overloaded
    }

    async fn start_waiting_requests(self) {
        let intake = &self.0.intake;
        while intake.is_queueing.get() {
            self.0.env.yield_now().await;
            let has_room = || (self.0.in_flight.get() < IN_FLIGHT_SATURATED).then_some(());
            self.wait_until(self.0.env.now() + PAUSE_MAX, &intake.has_room, has_room).await;
            let mut waiting = intake.waiting.borrow_mut();
            let count = waiting.len().min(INTAKE_PER_TURN);
            // Sending fails if the client has disconnected.
            waiting.drain(..count).for_each(|turn| _ = turn.send(()));
            intake.is_queueing.set(count > 0);
        }
    }
}

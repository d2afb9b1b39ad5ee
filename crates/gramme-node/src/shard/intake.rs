//! Admits the requests of clients, so that a shard works on no more of them than it can complete quickly (`docs/overload.md`).
//!
//! The event loop runs its tasks in order. If thousands of clients start requests at once, every message from a peer waits behind all of
//! them, at each step of a request. Then requests time out after most of their work is done. So each request needs one of the [`slots`].
//! The others wait in a queue, where they cost nothing and can still be refused as `not_applied`.

mod overload;
mod queue;
mod slots;
mod timeouts;

pub use slots::LIMIT_AT_REST;

use crate::env::Mono;
use crate::peers::Arrival;
use crate::probe::Probe;
use crate::request::{ClientState, Departure, OverloadStatus};
use crate::shard::{Shard, within};
use crate::signal::Signal;
use futures_util::future::{Either, select};
use gramme_core::NodeId;
use gramme_core::limits::{IN_FLIGHT_MAX, INTAKE_WAITING_MAX};
use gramme_wire::Reason;
use gramme_wire::transact::Run;
use overload::Overload;
use queue::{Charge, Place, Queue};
use slots::{Conditions, Slot, Slots};
use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::future::pending;
use std::pin::pin;
use std::time::Duration;
use timeouts::ClientTimeouts;
use tokio::sync::oneshot;

#[derive(Default)]
pub(super) struct Intake {
    slots: RefCell<Slots>,
    queue: RefCell<Queue<oneshot::Sender<Permit>>>,
    /// Stays set until the last waiting request has started, so that no new request overtakes it.
    is_queueing: Cell<bool>,
    has_room: Signal,
    client_timeouts: RefCell<ClientTimeouts>,
    overload: RefCell<Overload>,
    /// The clients of all runs, and of the other requests that have started during an overload, by ticket.
    watched: RefCell<BTreeMap<u64, Departure>>,
    last_ticket: Cell<u64>,
}

/// A request that asks to start.
pub(crate) struct Applicant<'a> {
    pub(crate) client: &'a ClientState,
    /// `None` if the request reads all buckets.
    pub(crate) bucket: Option<&'a str>,
    /// The client's own timeout, if it has sent one. The request must start within half of it, so that it can finish.
    pub(crate) timeout: Option<Duration>,
    /// Whether it handles a whole page of keys. Its latency then says nothing about the load.
    pub(crate) is_bulk: bool,
    /// A run may wait at its executor for seconds, so an overload can begin before it is committed.
    pub(crate) run: Option<&'a Run>,
    /// The size of the value, if it is a single write.
    pub(crate) value_bytes: usize,
}

impl Applicant<'_> {
    /// Estimates the work, in simple requests.
    fn cost(&self) -> u64 {
        let (commands, (words, bytes)) =
            self.run.map_or((1, (0, self.value_bytes)), |run| (run.commands.len(), run.size()));
        let pages = if self.is_bulk { PAGE_COST } else { 0 };
        (commands + pages + words / WORDS_PER_COST + bytes / BYTES_PER_COST) as u64
    }
}

/// Allows a request to run, until it is dropped.
pub(crate) struct Permit {
    node: Shard,
    slot: Slot,
    /// See [`Arrival::ticket`].
    pub(super) ticket: u64,
    is_measured: bool,
    /// The request's place, if its client is watched.
    watched: Option<Place>,
    has_started_under_load: bool,
}

impl Permit {
    pub(crate) fn started_at(&self) -> Mono {
        self.slot.taken_at
    }

    /// A request that fails long after the others have completed has waited in vain, which says nothing about the load. If it were
    /// measured, the next such requests would keep their slots until their timeouts, and block all others.
    pub(crate) fn record_failure(&mut self) {
        let (node, slots) = (&self.node, self.node.intake.slots.borrow());
        self.is_measured &= node.store.has_read_backlog()
            || !slots.is_overdue(&self.slot, node.env.now(), node.store.sync_latency());
    }
}

impl Drop for Permit {
    fn drop(&mut self) {
        let (node, intake, now) = (&self.node, &self.node.intake, self.node.env.now());
        let mut slots = intake.slots.borrow_mut();
        slots.release(&self.slot);
        if self.is_measured && slots.measure(&self.slot, now) {
            let risk =
                intake.client_timeouts.borrow().risk(now, Duration::ZERO).filter(|risk| risk.is_common);
            let conditions = Conditions {
                has_queue: intake.is_queueing.get(),
                is_contended: intake.overload.borrow().is_contended(now),
                has_read_backlog: node.store.has_read_backlog(),
                sync_latency: node.store.sync_latency(),
                client_timeout: risk.map(|risk| *risk.waits.start()),
            };
            slots.adapt(now, conditions);
        }
        if let Some((arrived, ticket)) = self.watched
            && intake.watched.borrow_mut().remove(&ticket).is_some_and(|departure| departure.has_left())
            && (self.has_started_under_load || node.drops_departed_at(now))
        {
            // The client has left at some time while the request ran. Counting all of it would overestimate the timeout, and so cause
            // more late replies.
            let waited = now.since(arrived) - now.since(self.slot.taken_at) / 2;
            intake.client_timeouts.borrow_mut().record_departure(now, waited);
            node.env.probe(Probe::ServedTooLate);
        }
        if intake.is_queueing.get() {
            intake.has_room.notify();
        }
    }
}

/// Removes a request from the queue when it is dropped.
struct Queued<'i>(&'i Intake, Place);

impl Drop for Queued<'_> {
    fn drop(&mut self) {
        self.0.queue.borrow_mut().remove(self.1);
    }
}

impl Shard {
    /// Waits until a client's request may start. A refused one has had no effect.
    pub(crate) async fn enter_intake(&self, applicant: Applicant<'_>) -> Result<(Permit, Arrival), Reason> {
        let (intake, now) = (&self.intake, self.env.now());
        let mut arrival = Arrival::from_client(now, applicant.client.emptied);
        let departure = applicant.client.departure.as_ref();
        if let Some(departure) = departure.filter(|departure| departure.has_left())
            && (departure.is_cancelled() || self.drops_departed())
        {
            return Err(self.cancel(departure));
        }
        arrival.ticket = intake.last_ticket.get() + 1;
        intake.last_ticket.set(arrival.ticket);
        let place = (now, arrival.ticket);
        let mut permit = match !intake.is_queueing.get() && self.free_slots(now) > 0 {
            true => self.issue_permit(now),
            false => Box::pin(self.wait_in_queue(&applicant, place)).await?,
        };
        self.admit()?;
        (permit.ticket, permit.is_measured) = (arrival.ticket, !applicant.is_bulk);
        // Slow requests can outlast their clients although none has to queue.
        permit.has_started_under_load =
            self.drops_departed_at(permit.started_at()) || intake.slots.borrow().is_congested();
        if let Some(departure) =
            departure.filter(|_| applicant.run.is_some() || permit.has_started_under_load)
        {
            intake.watched.borrow_mut().insert(arrival.ticket, departure.clone());
            permit.watched = Some(place);
        }
        Ok((permit, arrival))
    }

    async fn wait_in_queue(&self, applicant: &Applicant<'_>, place: Place) -> Result<Permit, Reason> {
        let (env, intake, (arrived, _)) = (&self.env, &self.intake, place);
        let bucket = applicant.bucket.unwrap_or_default();
        if !intake.queue.borrow().has_room(bucket, INTAKE_WAITING_MAX) {
            return Err(self.shed());
        }
        applicant.bucket.iter().for_each(|bucket| intake.overload.borrow_mut().count_queued(bucket, arrived));
        let charge = Charge { bucket, shares: self.settings(bucket).shares, cost: applicant.cost() };
        let ((sender, turn), queued) = (oneshot::channel(), Queued(intake, place));
        intake.queue.borrow_mut().insert(place, charge, sender);
        if !intake.is_queueing.replace(true) {
            env.spawn("intake", self.clone().start_waiting_requests());
        }
        let abandoned = async {
            let Some(departure) = &applicant.client.departure else { return pending().await };
            departure.wait().await;
            // A client may close its sending half, and still wait for the reply.
            if !self.drops_departed() {
                env.sleep_until(arrived + self.timeouts().scale(DELAY_MAX)).await;
            }
            departure
        };
        let mut abandoned = pin!(abandoned);
        let (waiting, start_by) =
            (select(abandoned.as_mut(), turn), applicant.timeout.map(|timeout| arrived + timeout / 2));
        let ended = match start_by {
            Some(start_by) => within(self, start_by, waiting).await,
            None => Some(waiting.await),
        };
        drop(queued);
        let is_in_time = start_by.is_none_or(|start_by| env.now() <= start_by);
        let outcome = ended.and_then(|ended| match ended {
            Either::Left((departure, _)) => Some(Err(Some(departure))),
            Either::Right((Ok(permit), _)) => is_in_time.then_some(Ok(permit)),
            Either::Right((Err(_), _)) => Some(Err(None)),
        });
        let departure = match outcome {
            Some(Ok(permit)) => return Ok(permit),
            Some(Err(departure)) => departure,
            None => {
                // A refused client retries at once. So beyond the budget, its refusal takes the whole timeout.
                let timeout = applicant.timeout.filter(|_| !intake.queue.borrow_mut().try_refuse());
                within(self, arrived + timeout.unwrap_or_default(), abandoned).await
            }
        };
        let Some(departure) = departure else { return Err(self.shed()) };
        intake.client_timeouts.borrow_mut().record_departure(env.now(), env.now().since(arrived));
        Err(self.cancel(departure))
    }

    async fn start_waiting_requests(self) {
        let (env, intake) = (&self.env, &self.intake);
        while intake.is_queueing.get() {
            env.yield_now().await;
            let has_room = || (self.free_slots(env.now()) > 0).then_some(());
            let until = intake.slots.borrow().period_end().min(env.now() + TURN_MAX);
            self.wait_until(until, &intake.has_room, has_room).await;
            intake.is_queueing.set(self.start_turn(env.now()));
        }
    }

    /// Starts the requests of one turn of the event loop. Returns `false` if none was waiting.
    fn start_turn(&self, now: Mono) -> bool {
        let intake = &self.intake;
        let Some(delay) = self.queueing_delay() else { return false };
        if delay >= self.timeouts().scale(DELAY_MAX) {
            intake.overload.borrow_mut().note_delay(now);
        }
        let risk = intake.client_timeouts.borrow().risk(now, intake.slots.borrow().latency());
        for _ in 0..self.free_slots(now).min(STARTS_PER_TURN) {
            let Some(((arrived, _), turn)) = intake.queue.borrow_mut().pop_next(now, risk.as_ref()) else {
                break;
            };
            intake.client_timeouts.borrow_mut().record_start(now.since(arrived));
            // A request leaves the queue before it stops listening.
            let _ = turn.send(self.issue_permit(now));
        }
        risk.iter().for_each(|risk| intake.queue.borrow_mut().drop_late(now, risk));
        true
    }

    fn free_slots(&self, now: Mono) -> usize {
        let free = self.intake.slots.borrow_mut().free(now);
        // Requests that have lost their slots still take memory. The other half is for the work of peers.
        free.min((IN_FLIGHT_MAX / 2).saturating_sub(self.tasks.in_flight.get()))
    }

    fn issue_permit(&self, now: Mono) -> Permit {
        self.intake.overload.borrow_mut().count_start();
        let slot = self.intake.slots.borrow_mut().take(now);
        Permit {
            node: self.clone(),
            ticket: 0,
            slot,
            is_measured: false,
            watched: None,
            has_started_under_load: false,
        }
    }

    fn cancel(&self, departure: &Departure) -> Reason {
        departure.cancel();
        self.env.probe(Probe::Abandoned);
        Reason::Overloaded
    }

    /// Counts a request that is refused because of overload, and returns that reason.
    pub(crate) fn shed(&self) -> Reason {
        self.env.probe(Probe::Shed);
        Reason::Overloaded
    }

    /// How long the oldest request in the queue has waited.
    pub(crate) fn queueing_delay(&self) -> Option<Duration> {
        self.intake.queue.borrow().oldest().map(|(arrived, _)| self.env.now().since(arrived))
    }

    /// How long a request takes while this shard is overloaded, as its peers probably are; zero at other times.
    pub(crate) fn latency_under_overload(&self) -> Duration {
        if self.is_overloaded() { self.intake.slots.borrow().latency() } else { Duration::ZERO }
    }

    pub(crate) fn is_overloaded(&self) -> bool {
        self.intake.overload.borrow().is_active(self.env.now())
    }

    /// Whether a client that has closed its connection has probably given up, rather than closed only its sending half.
    pub fn drops_departed(&self) -> bool {
        self.drops_departed_at(self.env.now())
    }

    fn drops_departed_at(&self, now: Mono) -> bool {
        self.intake.overload.borrow().is_active(now) || self.intake.client_timeouts.borrow().are_known(now)
    }

    /// Whether the shard is overloaded, and clients have lately given up on it.
    pub fn are_clients_timing_out(&self) -> bool {
        self.intake.client_timeouts.borrow().are_known(self.env.now())
            && (self.is_overloaded() || !self.has_room_for_clients())
    }

    /// Whether the queue is so short that further clients would not make others time out.
    pub fn has_room_for_clients(&self) -> bool {
        let (intake, slots) = (&self.intake, self.intake.slots.borrow());
        let risk = intake.client_timeouts.borrow().risk(self.env.now(), slots.latency());
        risk.filter(|risk| risk.is_common)
            .is_none_or(|risk| intake.queue.borrow().len() <= slots.completions_in(*risk.waits.start() / 2))
    }

    /// Records that a client has closed its connection before the door served it.
    pub fn note_abandoned_connection(&self) {
        // Otherwise a stream of half-closed connections could keep a healthy shard dropping them.
        if self.are_clients_timing_out() {
            self.intake.client_timeouts.borrow_mut().confirm(self.env.now());
        }
        self.env.probe(Probe::Abandoned);
    }

    /// Whether the shard is overloaded, and the client of a running request has left.
    pub(crate) fn is_abandoned(&self, arrival: Arrival) -> bool {
        let watched = self.intake.watched.borrow();
        let departure = watched.get(&arrival.ticket).filter(|departure| departure.has_left());
        departure.filter(|_| self.drops_departed()).map(Departure::cancel).is_some()
    }

    /// Whether a request may be sent again, or to another node, because these peers have not replied. Under overload they are probably just
    /// busy, and all such messages share one budget. It does not apply if one of them is silent.
    pub(crate) fn may_resend(&self, awaited: impl IntoIterator<Item = NodeId>) -> bool {
        self.may_resend_many(1, awaited)
    }

    /// Like [`Self::may_resend`], for this many requests at once.
    pub(crate) fn may_resend_many(&self, count: usize, awaited: impl IntoIterator<Item = NodeId>) -> bool {
        !self.is_overloaded()
            || awaited.into_iter().any(|peer| self.is_silent(peer) || !self.reaches(peer))
            || self.intake.overload.borrow_mut().try_resend(count)
    }

    /// Returns `None` unless the shard has been overloaded for some time.
    pub(crate) fn overload(&self) -> Option<OverloadStatus> {
        let (overload, store) = (self.intake.overload.borrow(), &self.store);
        overload.is_lasting(self.env.now()).then(|| OverloadStatus {
            is_disk_bound: store.has_read_backlog()
                || store.stalls_for() > Duration::ZERO
                || 4 * store.sync_latency() > self.intake.slots.borrow().latency(),
            bucket: overload.busiest_bucket(),
        })
    }
}

/// A shard is overloaded while a request has queued for this long.
const DELAY_MAX: Duration = Duration::from_millis(100);
/// Even if no slot is free, the queue is checked for late requests so often.
const TURN_MAX: Duration = Duration::from_millis(10);
/// How many requests start between two looks at the sockets.
const STARTS_PER_TURN: usize = 64;
/// What costs about as much as a simple request; and how many of those a page of keys costs.
const WORDS_PER_COST: usize = 32;
const BYTES_PER_COST: usize = 16 << 10;
const PAGE_COST: usize = 32;

//! Counts and limits a shard's work in flight.

use crate::env::Mono;
use crate::peers::Arrival;
use crate::probe::{Operation, Probe};
use crate::shard::Shard;
use crate::shard::state::Fetches;
use crate::signal::Signal;
use gramme_core::limits::IN_FLIGHT_MAX;
use gramme_core::{Content, Record};
use gramme_wire::Reason;
use std::cell::Cell;
use std::future::poll_fn;
use std::pin::pin;
use std::task::Poll;
use std::time::Duration;

#[derive(Default)]
pub(super) struct Tasks {
    pub(super) in_flight: Cell<usize>,
    /// The requests that continue after their client has its response.
    late: Cell<usize>,
    /// The requests of peers that wait for the disk.
    pub(super) served: Cell<usize>,
    pub(super) draining: Cell<bool>,
    pub(super) fetches: Fetches,
    idle: Signal,
}

impl Shard {
    /// Calls `check` immediately and after every notification of `signal`, until it returns `Some`. Returns `None` if the time `until`
    /// comes first.
    pub(crate) async fn wait_until<T>(
        &self,
        until: Mono,
        signal: &Signal,
        check: impl FnMut() -> Option<T>,
    ) -> Option<T> {
        signal.wait_or(self.env.sleep_until(until), check).await
    }

    /// Refuses a request if the node is stopping, is not a member, or has reached its limit of operations in flight.
    pub(crate) fn admit(&self) -> Result<(), Reason> {
        if self.is_leaving() {
            return Err(Reason::WrongNode);
        }
        if self.tasks.in_flight.get() >= IN_FLIGHT_MAX {
            return Err(self.shed());
        }
        Ok(())
    }

    /// Whether the node is stopping, or is not a member. In that state it cannot even forward requests to the homes.
    pub(crate) fn is_leaving(&self) -> bool {
        self.tasks.draining.get()
            || self.cluster.rejected.get()
            || !self.live.borrow().members().contains(&self.id())
    }

    /// Records a completed client operation and its latency.
    pub(crate) fn coordinated(&self, operation: Operation, took: Duration, ok: bool) {
        if operation != Operation::List {
            self.admission.record_foreground(took);
        }
        self.env.probe(Probe::Coordinated { operation, took, ok });
    }

    /// Counts the values that a get has found (the paper, 6.3).
    pub(crate) fn count_versions(&self, record: &Record) {
        let values = record.siblings().iter().filter(|sibling| sibling.content != Content::Tombstone);
        match values.count() {
            0 => {}
            versions => self.env.probe(Probe::Found { versions }),
        }
    }

    /// Refuses new calls, and resolves once those in flight have completed.
    pub(crate) async fn finish_calls(&self) {
        self.tasks.draining.set(true);
        self.tasks.idle.wait_for(|| (self.tasks.in_flight.get() == 0).then_some(())).await;
    }

    /// Sleeps for about `ms` milliseconds. The jitter keeps nodes that started together from working in lockstep.
    pub(crate) async fn sleep_with_jitter(&self, ms: u64) {
        let (env, ms) = (&self.env, ms - ms / 4 + self.env.random() % (ms / 2));
        env.sleep_until(env.now() + Duration::from_millis(ms)).await;
    }

    /// Whether the client of a write may have given up and written elsewhere: it has left an overloaded node, or the write may have been queued
    /// while the event loop was frozen.
    pub(crate) fn may_have_waited(&self, arrival: Arrival) -> bool {
        self.beat();
        self.pulse.borrow().refuses(arrival, self.env.now()) || self.is_abandoned(arrival)
    }

    /// Admits requests that continue after their clients have the responses; `None` if there are too many already.
    pub(crate) fn linger(&self, requests: usize) -> Option<LingerGuard> {
        let late = &self.tasks.late;
        (late.get() < IN_FLIGHT_MAX).then(|| {
            late.set(late.get() + requests);
            LingerGuard { shard: self.clone(), requests }
        })
    }

    /// Counts a request as in flight until the returned guard is dropped.
    pub(crate) fn track_in_flight(&self) -> InFlightGuard {
        self.enter();
        InFlightGuard(self.clone())
    }

    pub(crate) fn requests_in_flight(&self) -> usize {
        self.tasks.in_flight.get()
    }

    /// The number of peers' requests that wait for the disk.
    pub(crate) fn waiting_peer_requests(&self) -> usize {
        self.tasks.served.get()
    }

    pub(crate) fn enter(&self) {
        self.tasks.in_flight.set(self.tasks.in_flight.get() + 1);
    }

    pub(crate) fn leave(&self) {
        self.tasks.in_flight.set(self.tasks.in_flight.get().checked_sub(1).expect("a request leaves once"));
        if self.tasks.in_flight.get() == 0 {
            self.tasks.idle.notify();
        }
    }
}

/// Counts a request as in flight until it is dropped.
pub(crate) struct InFlightGuard(Shard);

impl Drop for InFlightGuard {
    fn drop(&mut self) {
        self.0.leave();
    }
}

/// Counts requests that continue after their clients have the responses, until it is dropped.
pub(crate) struct LingerGuard {
    shard: Shard,
    requests: usize,
}

impl Drop for LingerGuard {
    fn drop(&mut self) {
        self.shard.tasks.late.update(|late| late - self.requests);
    }
}

/// Returns the result of `work`, or `None` if `work` is not finished at the deadline. The unfinished work is then
/// dropped.
pub(crate) async fn within<T>(node: &Shard, deadline: Mono, work: impl Future<Output = T>) -> Option<T> {
    let mut work = pin!(work);
    // Poll once without a timer, since most work finishes immediately.
    if let Poll::Ready(done) = poll_fn(|cx| Poll::Ready(work.as_mut().poll(cx))).await {
        return Some(done);
    }
    let mut timer = pin!(node.env.sleep_until(deadline));
    poll_fn(|cx| match work.as_mut().poll(cx) {
        Poll::Ready(done) => Poll::Ready(Some(done)),
        Poll::Pending => timer.as_mut().poll(cx).map(|()| None),
    })
    .await
}

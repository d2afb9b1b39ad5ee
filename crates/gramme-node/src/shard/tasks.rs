//! Spawns a shard's tasks, and counts and limits the work in flight.

use crate::env::{Fact, Mono, ShardTask};
use crate::peers::Arrival;
use crate::probe::{Operation, Probe};
use crate::shard::Node;
use crate::signal::Signal;
use gramme_core::limits::IN_FLIGHT_MAX;
use gramme_core::{Content, Record};
use gramme_wire::{Failure, Reason};
use std::future::poll_fn;
use std::pin::pin;
use std::task::{Context, Poll, Waker};
use std::time::Duration;
use tokio::sync::oneshot;

impl Node {
    /// Calls `check` immediately and after every notification of `signal`, until it returns `Some`. Returns `None` if the time `until`
    /// comes first.
    pub(crate) async fn wait_until<T>(
        &self,
        until: Mono,
        signal: &Signal,
        check: impl FnMut() -> Option<T>,
    ) -> Option<T> {
        signal.wait_or(self.0.env.sleep_until(until), check).await
    }

    /// Refuses a request if the node is stopping, is not a member, or has reached its limit of operations in flight.
    pub(crate) fn admit(&self) -> Result<(), Reason> {
        if self.is_leaving() {
            return Err(Reason::Unsuitable);
        }
        if self.0.in_flight.get() >= IN_FLIGHT_MAX {
            return Err(self.shed());
        }
        Ok(())
    }

    /// Whether the node is stopping, or is not a member. In that state it cannot even forward requests to the homes.
    pub(crate) fn is_leaving(&self) -> bool {
        self.0.draining.get() || self.0.rejected.get() || !self.0.live.borrow().members().contains(&self.id())
    }

    /// Records a completed client operation and its latency.
    pub(crate) fn coordinated(&self, operation: Operation, took: Duration, ok: bool) {
        if operation != Operation::List {
            self.0.admission.record_foreground(took);
        }
        self.0.env.probe(Probe::Coordinated { operation, took, ok });
    }

    /// Counts the values that a get has found (the paper, 6.3).
    pub(crate) fn count_versions(&self, record: &Record) {
        let values = record.siblings().iter().filter(|sibling| sibling.content != Content::Tombstone);
        match values.count() {
            0 => {}
            versions => self.0.env.probe(Probe::Found { versions }),
        }
    }

    /// Refuses new calls, and resolves once those in flight have completed.
    pub(crate) async fn finish_calls(&self) {
        self.0.draining.set(true);
        self.0.idle.wait_for(|| (self.0.in_flight.get() == 0).then_some(())).await;
    }

    /// Sleeps for about `ms` milliseconds. The jitter keeps nodes that started together from working in lockstep.
    pub(crate) async fn sleep_with_jitter(&self, ms: u64) {
        let (env, ms) = (&self.0.env, ms - ms / 4 + self.0.env.random() % (ms / 2));
        env.sleep_until(env.now() + Duration::from_millis(ms)).await;
    }

    /// Runs this work on a task of its own, in the background.
    pub(crate) fn spawn(&self, name: &'static str, work: impl AsyncFnOnce(Node) + 'static) {
        let node = self.clone();
        self.0.env.spawn(name, async move { work(node).await });
    }

    /// Runs a request on a task of its own and resolves with its result.
    pub(crate) async fn task<T: 'static>(
        &self,
        name: &'static str,
        work: impl AsyncFnOnce(&Node) -> Result<T, Failure> + 'static,
    ) -> Result<T, Failure> {
        let (sender, receiver) = oneshot::channel();
        self.enter();
        self.spawn(name, async move |node| {
            // This fails if the client has disconnected. Then nobody needs the result.
            let _ = sender.send(work(&node).await);
            node.leave();
        });
        receiver.await.unwrap_or_else(|_| Err(Failure::not_applied(Reason::Unavailable)))
    }

    /// Runs work on a shard of this node, which may be this one. Returns `None` if that shard stops first.
    pub(crate) async fn on_shard<T: Send + 'static>(
        &self,
        shard: usize,
        work: impl AsyncFnOnce(Node) -> T + Send + 'static,
    ) -> Option<T> {
        if shard == self.0.options.shard {
            return Some(work(self.clone()).await);
        }
        let (sender, receiver) = oneshot::channel();
        let start = |node: &Node| {
            now_or_later(node, "for another shard", async |node| _ = sender.send(work(node).await))
        };
        self.0.env.notify_shard(shard, Fact::Task(ShardTask::new(start)));
        receiver.await.ok()
    }

    /// Whether the client of a write may have given up and written elsewhere: it has left an overloaded node, or the write may have been queued
    /// while the event loop was frozen.
    pub(crate) fn may_have_waited(&self, arrival: Arrival) -> bool {
        self.beat();
        self.0.pulse.borrow().refuses(arrival, self.0.env.now()) || self.is_abandoned(arrival)
    }

    /// Admits a task that continues after the client has its response; `None` if there are too many already.
    pub(crate) fn linger(&self) -> Option<LingerGuard> {
        let late = &self.0.late;
        (late.get() < IN_FLIGHT_MAX).then(|| {
            late.set(late.get() + 1);
            LingerGuard(self.clone())
        })
    }

    /// Counts a request as in flight until the returned guard is dropped.
    pub(crate) fn track_in_flight(&self) -> InFlightGuard {
        self.enter();
        InFlightGuard(self.clone())
    }

    pub(crate) fn enter(&self) {
        self.0.in_flight.set(self.0.in_flight.get() + 1);
    }

    pub(crate) fn leave(&self) {
        self.0.in_flight.set(self.0.in_flight.get() - 1);
        if self.0.in_flight.get() == 0 {
            self.0.idle.notify();
        }
    }
}

/// Counts a request as in flight until it is dropped.
pub(crate) struct InFlightGuard(Node);

impl Drop for InFlightGuard {
    fn drop(&mut self) {
        self.0.leave();
    }
}

/// Counts a task that continues after the client has its response, until it is dropped.
pub(crate) struct LingerGuard(Node);

impl Drop for LingerGuard {
    fn drop(&mut self) {
        self.0.0.late.set(self.0.0.late.get() - 1);
    }
}

/// Returns the result of `work`, or `None` if `work` is not finished at the deadline. The unfinished work is then
/// dropped.
pub(crate) async fn within<T>(node: &Node, deadline: Mono, work: impl Future<Output = T>) -> Option<T> {
    let mut work = pin!(work);
    // Poll once without a timer, since most work finishes immediately.
    if let Poll::Ready(done) = poll_fn(|cx| Poll::Ready(work.as_mut().poll(cx))).await {
        return Some(done);
    }
    let mut timer = pin!(node.0.env.sleep_until(deadline));
    poll_fn(|cx| match work.as_mut().poll(cx) {
        Poll::Ready(done) => Poll::Ready(Some(done)),
        Poll::Pending => timer.as_mut().poll(cx).map(|()| None),
    })
    .await
}

/// Starts work inline, and moves it to its own task only if it has to wait.
pub(crate) fn now_or_later(node: &Node, name: &'static str, work: impl AsyncFnOnce(Node) + 'static) {
    let server = node.clone();
    let mut work = Box::pin(async move { work(server).await });
    let ready = work.as_mut().poll(&mut Context::from_waker(Waker::noop())).is_ready();
    if !ready {
        node.0.served.set(node.0.served.get() + 1);
        // The first poll used a no-op waker. The new task polls the work again, which registers its real waker.
        node.spawn(name, async move |node| {
            work.await;
            node.0.served.set(node.0.served.get() - 1);
        });
    }
}

//! Delays a shard's writes for the moment in which the cluster takes a snapshot (`docs/snapshots.md#the-barrier`).
//!
//! Invariant: a hold that has ended never resumes. So if it is still in place, no write has begun since it was.

use crate::env::{Env, Mono};
use crate::signal::Signal;
use std::cell::Cell;
use std::rc::Rc;
use std::time::Duration;

pub(crate) struct Barrier {
    env: Env,
    hold: Cell<Option<Hold>>,
    /// The last snapshot that has had a hold, or must not get one any more.
    last_snapshot: Cell<Option<u64>>,
    /// How many writes have begun and not ended.
    writes: Cell<usize>,
    failover_at: Cell<Option<Mono>>,
    /// Notified when the hold ends early, and when the last write ends during it.
    changed: Signal,
}

#[derive(Clone, Copy, PartialEq, Eq)]
struct Hold {
    snapshot: u64,
    until: Mono,
}

/// Keeps a snapshot from being taken until it is dropped.
pub(crate) struct WriteGuard(Rc<Barrier>);

impl Drop for WriteGuard {
    fn drop(&mut self) {
        self.0.writes.update(|writes| writes - 1);
        if self.0.writes.get() == 0 && self.0.hold.get().is_some() {
            self.0.changed.notify();
        }
    }
}

/// For writes.
impl Barrier {
    pub(super) fn new(env: Env) -> Rc<Barrier> {
        let (hold, last_snapshot, writes, failover_at, changed) = Default::default();
        Rc::new(Barrier { env, hold, last_snapshot, writes, failover_at, changed })
    }

    pub(crate) fn is_holding(&self) -> bool {
        self.current().is_some()
    }

    /// Begins a write, unless it would have to wait.
    pub(crate) fn try_enter(self: &Rc<Self>) -> Option<WriteGuard> {
        (!self.is_holding()).then(|| self.count_write())
    }

    /// Begins a write once there is no hold.
    pub(crate) async fn enter(self: &Rc<Self>, deadline: Mono) -> WriteGuard {
        if self.is_holding() {
            Box::pin(self.wait(deadline)).await;
        }
        self.count_write()
    }

    /// Waits until there is no hold. Halfway to the deadline it ends the hold, so that the snapshot fails instead of the request.
    pub(crate) async fn wait(&self, deadline: Mono) {
        let give_up_at = self.env.now() + deadline.since(self.env.now()) / 2;
        while let Some(hold) = self.current() {
            if self.env.now() >= give_up_at {
                return self.end_hold();
            }
            let has_ended = || (self.hold.get() != Some(hold)).then_some(());
            self.changed.wait_or(self.env.sleep_until(hold.until.min(give_up_at)), has_ended).await;
        }
    }

    /// Notes that changes of a commit are resent or in doubt. Those pass no barrier, and may be on their way for a while.
    pub(crate) fn note_failover(&self) {
        self.failover_at.set(Some(self.env.now()));
        self.end_hold();
    }

    fn count_write(self: &Rc<Self>) -> WriteGuard {
        self.writes.update(|writes| writes + 1);
        WriteGuard(self.clone())
    }

    fn current(&self) -> Option<Hold> {
        let hold = self.hold.get().filter(|hold| self.env.now() < hold.until);
        self.hold.set(hold);
        hold
    }

    fn end_hold(&self) {
        if self.hold.take().is_some() {
            self.changed.notify();
        }
    }
}

/// For snapshots.
impl Barrier {
    pub(crate) fn had_failover_within(&self, span: Duration) -> bool {
        self.failover_at.get().is_some_and(|at| self.env.now().since(at) < span)
    }

    /// Lets no write begin until the hold is released, or at most until `until`. Returns `false` if another snapshot has a hold.
    pub(crate) fn hold(&self, snapshot: u64, until: Mono) -> bool {
        let may_hold = !self.is_holding() && self.last_snapshot.replace(Some(snapshot)) != Some(snapshot);
        if may_hold {
            self.hold.set(Some(Hold { snapshot, until }));
        }
        may_hold
    }

    /// Returns when a snapshot's hold ends by itself, if it is still in place.
    pub(crate) fn held_until(&self, snapshot: u64) -> Option<Mono> {
        self.current().filter(|hold| hold.snapshot == snapshot).map(|hold| hold.until)
    }

    /// Waits until the writes that have begun have ended, or the hold has.
    pub(crate) async fn drain(&self, snapshot: u64) {
        let Some(until) = self.held_until(snapshot) else { return };
        let is_over = || (self.writes.get() == 0 || self.held_until(snapshot).is_none()).then_some(());
        self.changed.wait_or(self.env.sleep_until(until), is_over).await;
    }

    /// Ends a snapshot's hold. Returns whether it was still in place.
    pub(crate) fn release(&self, snapshot: u64) -> bool {
        let was_held = self.held_until(snapshot).is_some();
        if was_held {
            self.end_hold();
        }
        // The request for the hold may still be on its way.
        self.last_snapshot.set(Some(snapshot));
        was_held
    }
}

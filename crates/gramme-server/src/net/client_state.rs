//! Records when a client's connection was last found empty, whether the client has left, and where the time of its requests goes.
//!
//! A node that resumes after a stall refuses the writes that were waiting in its sockets. If the connection was found empty after the stall,
//! with nothing to read and no partial request, its later requests are fresh. An overloaded node drops the requests of clients that have left.
//!
//! The state is task-local, since a connection and all its requests run in one task.

use crate::os::clock::mono;
use gramme_node::Mono;
use gramme_node::request::{ClientState, Departure, Timesheet};
use gramme_wire::transact::Waits;
use std::cell::Cell;
use std::future::Future;
use std::time::Duration;

struct State {
    /// The time when this process started.
    start: Duration,
    emptied: Cell<Option<Mono>>,
    departure: Departure,
    timesheet: Timesheet,
}

/// The requests that a connection has sent to other tasks outlive it.
impl Drop for State {
    fn drop(&mut self) {
        self.departure.report();
    }
}

tokio::task_local! {
    static STATE: State;
}

/// Serves a connection of a process that started at `start`.
pub(crate) fn serve<F: Future>(start: Duration, connection: F) -> impl Future<Output = F::Output> {
    let (emptied, departure, timesheet) = Default::default();
    STATE.scope(State { start, emptied, departure, timesheet }, connection)
}

/// Records that this task's connection is empty now.
pub(crate) fn note_empty() {
    // Ignore the error: tests read connections in tasks that do not have this task-local.
    let _ = STATE.try_with(|state| state.emptied.set(Some(mono(state.start))));
}

/// Records that this task's client has closed its connection, or at least its sending half.
pub(crate) fn note_departure() {
    let _ = STATE.try_with(|state| state.departure.report());
}

/// Whether this task's client has closed its connection, or at least its sending half.
pub(crate) fn has_left() -> bool {
    STATE.try_with(|state| state.departure.has_left()).unwrap_or(false)
}

/// Resolves once [`has_left`] is true.
pub(crate) async fn departure() {
    current().departure.unwrap_or_default().wait().await;
}

/// Whether a request of this task's client was dropped, because the client had left.
pub(crate) fn is_cancelled() -> bool {
    STATE.try_with(|state| state.departure.is_cancelled()).unwrap_or(false)
}

/// Returns the waits of this task's requests since [`clear_waits`].
pub(crate) fn waits() -> Waits {
    STATE.try_with(|state| state.timesheet.read()).unwrap_or_default()
}

pub(crate) fn clear_waits() {
    let _ = STATE.try_with(|state| state.timesheet.clear());
}

/// Returns the state of this task's connection.
pub(crate) fn current() -> ClientState {
    let read = |state: &State| ClientState {
        emptied: state.emptied.get(),
        departure: Some(state.departure.clone()),
        timesheet: Some(state.timesheet.clone()),
    };
    STATE.try_with(read).unwrap_or_default()
}

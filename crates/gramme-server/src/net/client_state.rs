//! Records when a client's connection was last found empty, with nothing to read and no partial request. A node that resumes after a stall
//! refuses the writes that were waiting in its sockets. If the connection was found empty after the stall, its later requests are fresh and
//! need not be refused.
//!
//! The time is task-local, since a connection and all its requests run in one task.

use crate::os::clock::mono;
use gramme_node::Mono;
use std::cell::Cell;
use std::future::Future;
use std::time::Duration;

struct Emptied {
    /// The time when this process started.
    start: Duration,
    at: Cell<Option<Mono>>,
}

tokio::task_local! {
    static EMPTIED: Emptied;
}

/// Serves a connection of a process that started at `start`.
pub(crate) fn serve<F: Future>(start: Duration, connection: F) -> impl Future<Output = F::Output> {
    EMPTIED.scope(Emptied { start, at: Cell::new(None) }, connection)
}

/// Records that this task's connection is empty now.
pub(crate) fn note() {
    // Ignore the error: tests read connections in tasks that do not have this task-local.
    let _ = EMPTIED.try_with(|emptied| emptied.at.set(Some(mono(emptied.start))));
}

/// Returns when the connection of this task was last found empty.
pub(crate) fn last() -> Option<Mono> {
    EMPTIED.try_with(|emptied| emptied.at.get()).ok().flatten()
}

//! Notes when a client's connection was last found empty: there was nothing to read, and no request had arrived in part.
//! Whatever comes later is new, so a node that stood still before that need not refuse it. A connection and all of its
//! requests run in one task, and the task keeps the time.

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

/// Notes that the connection of this task is empty now.
pub(crate) fn note() {
    // Ignores an error: tests read connections outside of such a task.
    let _ = EMPTIED.try_with(|emptied| emptied.at.set(Some(mono(emptied.start))));
}

/// Returns when the connection of this task was last found empty.
pub(crate) fn last() -> Option<Mono> {
    EMPTIED.try_with(|emptied| emptied.at.get()).ok().flatten()
}

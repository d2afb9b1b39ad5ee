//! What a door knows about the client of a request.

use crate::env::Mono;
use gramme_wire::transact::Waits;
use std::sync::atomic::AtomicBool;
use std::sync::atomic::Ordering::SeqCst;
use std::sync::{Arc, Mutex, PoisonError};
use tokio::sync::Notify;

/// The state of a client's connection. The default is that of a client which never leaves.
#[derive(Clone, Debug, Default)]
pub struct ClientState {
    /// When the client's socket was last drained, if known. The request arrived after that.
    pub emptied: Option<Mono>,
    pub departure: Option<Departure>,
    pub timesheet: Option<Timesheet>,
}

/// Collects where the time of a connection's requests goes. Clones share their state.
#[derive(Clone, Debug, Default)]
pub struct Timesheet(Arc<(AtomicBool, Mutex<Waits>)>);

impl Timesheet {
    pub(crate) fn add(&self, waits: Waits) {
        let (is_used, sum) = &*self.0;
        *sum.lock().unwrap_or_else(PoisonError::into_inner) += waits;
        is_used.store(true, SeqCst);
    }

    /// Returns the sum since the last [`Timesheet::clear`].
    pub fn read(&self) -> Waits {
        *self.0.1.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub fn clear(&self) {
        let (is_used, sum) = &*self.0;
        if is_used.load(SeqCst) {
            is_used.store(false, SeqCst);
            *sum.lock().unwrap_or_else(PoisonError::into_inner) = Waits::default();
        }
    }
}

/// Tells the requests of one connection that its client has closed it, or at least its sending half. Clones share their state.
#[derive(Clone, Debug, Default)]
pub struct Departure(Arc<Flags>);

#[derive(Debug, Default)]
struct Flags {
    has_left: AtomicBool,
    is_cancelled: AtomicBool,
    left: Notify,
}

impl Departure {
    /// Reports that the client has left.
    pub fn report(&self) {
        if !self.0.has_left.swap(true, SeqCst) {
            self.0.left.notify_waiters();
        }
    }

    pub fn has_left(&self) -> bool {
        self.0.has_left.load(SeqCst)
    }

    /// Resolves once the client has left.
    pub async fn wait(&self) {
        let left = self.0.left.notified();
        if !self.has_left() {
            left.await;
        }
    }

    /// Records that a request was dropped because its client had left. The rest of its pipeline must not run either.
    pub(crate) fn cancel(&self) {
        self.0.is_cancelled.store(true, SeqCst);
    }

    /// Whether a request was dropped because its client had left.
    pub fn is_cancelled(&self) -> bool {
        self.0.is_cancelled.load(SeqCst)
    }
}
